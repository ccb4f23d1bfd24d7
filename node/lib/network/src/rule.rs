//! Which addresses a node may connect to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use conclave_base::EngineError;
use ipnet::IpNet;

use crate::ValidationRule;

/// Decides which addresses engines may connect to.
///
/// Link-local and cloud metadata addresses are always refused, because they hand out the machine's
/// own credentials. The default permits every other address; an allow-list narrows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressRule {
    pub(crate) networks: Vec<IpNet>,
    /// Lower case. A name that starts with a dot matches every subdomain.
    pub(crate) names: Vec<String>,
    pub(crate) validation: ValidationRule,
}

impl AddressRule {
    /// Parses an allow-list of networks (`10.0.0.0/8`), addresses, host names (`db.example.com`) and
    /// wildcards (`*.example.com`). An empty list yields the default rule.
    ///
    /// # Errors
    /// A message that names the first invalid entry.
    pub fn parse<S: AsRef<str>>(entries: impl IntoIterator<Item = S>) -> Result<Self, String> {
        let mut rule = Self::default();
        for entry in entries {
            let entry = entry.as_ref().trim();
            let address =
                || unbracketed(entry).parse::<IpAddr>().map(|ip| ip.to_canonical().into());
            if let Ok(network) = entry.parse::<IpNet>().or_else(|_| address()) {
                rule.networks.push(network);
                continue;
            }
            let name = normalized(entry);
            let domain = name.strip_prefix("*.");
            if !is_host_name(domain.unwrap_or(&name)) {
                return Err(format!(
                    "{entry:?} is not a network, an address or a host name; write 10.0.0.0/8, \
                     db.example.com or *.example.com, without a scheme or a port"
                ));
            }
            rule.names.push(domain.map_or_else(|| name.clone(), |domain| format!(".{domain}")));
        }
        Ok(rule)
    }

    /// Sets the further restrictions on ACME validation.
    #[must_use]
    pub fn with_validation(self, validation: ValidationRule) -> Self {
        Self { validation, ..self }
    }

    /// Checks one address that `host` resolved to. `None` stands for a name that only a proxy can
    /// resolve: an allow-list must then contain the name.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the host and the reason.
    pub fn check(&self, host: &str, address: Option<IpAddr>) -> Result<(), EngineError> {
        let name = normalized(host);
        let address = address.map(|address| address.to_canonical());
        if address.is_some_and(is_metadata) || METADATA_NAMES.contains(&name.as_str()) {
            return Err(EngineError::invalid(format!(
                "connection to {host} refused: link-local and cloud metadata addresses are not allowed"
            )));
        }
        let unrestricted = self.networks.is_empty() && self.names.is_empty();
        let in_network = |address| self.networks.iter().any(|network| network.contains(&address));
        let named =
            |entry: &String| *entry == name || entry.starts_with('.') && name.ends_with(entry);
        if unrestricted || address.is_some_and(in_network) || self.names.iter().any(named) {
            return Ok(());
        }
        Err(EngineError::invalid(format!(
            "connection to {host} refused: the node's outbound_allow does not include it"
        )))
    }
}

/// Removes the brackets that URLs put around an IPv6 address.
pub(crate) fn unbracketed(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn normalized(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

fn is_host_name(name: &str) -> bool {
    let label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    // A name of digits and dots is a mistyped address.
    name.split('.').all(label) && !name.bytes().all(|b| b.is_ascii_digit() || b == b'.')
}

fn is_metadata(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local() || METADATA_V4.contains(&v4),
        IpAddr::V6(v6) => match v6.segments() {
            // NAT64 (RFC 6052) forwards to the IPv4 address in the last 32 bits.
            [0x64, 0xff9b, .., high, low] => {
                is_metadata(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into())
            }
            _ => v6.is_unicast_link_local() || METADATA_V6.contains(&v6),
        },
    }
}

/// Metadata services outside 169.254.0.0/16: Alibaba Cloud, Azure and Oracle Cloud.
const METADATA_V4: [Ipv4Addr; 3] = [
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];
/// Metadata services outside fe80::/10: EC2, EKS Pod Identity, Google Cloud and Oracle Cloud.
const METADATA_V6: [Ipv6Addr; 4] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe),
];
/// Refused by name too, because a proxy may resolve what this node cannot.
const METADATA_NAMES: [&str; 2] = ["metadata.google.internal", "metadata.goog"];

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(rule: &AddressRule, host: &str, address: &str) -> bool {
        rule.check(host, Some(address.parse().unwrap())).is_ok()
    }

    #[test]
    fn the_default_permits_ordinary_addresses() {
        let rule = AddressRule::default();
        for address in
            ["127.0.0.1", "::1", "10.1.2.3", "203.0.113.9", "fd00::1", "64:ff9b::a01:203"]
        {
            assert!(permits(&rule, "db", address), "{address}");
        }
        assert!(rule.check("db.example.com", None).is_ok());
        assert_eq!(AddressRule::parse([""; 0]), Ok(rule));
    }

    #[test]
    fn no_rule_permits_link_local_or_metadata_addresses() {
        let wide = AddressRule::parse(["0.0.0.0/0", "::/0", "db", "*.internal"]).unwrap();
        for rule in [AddressRule::default(), wide] {
            for address in [
                "169.254.169.254",
                "169.254.0.1",
                "::ffff:169.254.169.254",
                "64:ff9b::a9fe:a9fe",
                "fe80::1",
                "febf::1",
                "fd00:ec2::254",
                "100.100.100.200",
                "168.63.129.16",
            ] {
                assert!(!permits(&rule, "db", address), "{address}");
            }
            assert!(rule.check("Metadata.Google.Internal.", None).is_err());
        }
    }

    #[test]
    fn an_allow_list_matches_by_address_or_by_name() {
        let entries = ["10.0.0.0/8", " [2001:db8::1] ", "DB.example.com", "*.corp.example"];
        let rule = AddressRule::parse(entries).unwrap();
        assert!(permits(&rule, "anything", "10.9.9.9"));
        assert!(permits(&rule, "anything", "::ffff:10.9.9.9"));
        assert!(permits(&rule, "anything", "2001:db8::1"));
        for host in ["db.example.com", "Db.Example.Com.", "a.b.corp.example"] {
            assert!(
                permits(&rule, host, "203.0.113.9") && rule.check(host, None).is_ok(),
                "{host}"
            );
        }
        for host in ["xdb.example.com", "a.db.example.com", "corp.example", "notcorp.example"] {
            assert!(
                !permits(&rule, host, "127.0.0.1") && rule.check(host, None).is_err(),
                "{host}"
            );
        }
    }

    #[test]
    fn invalid_entries_are_named() {
        for entry in ["", "*", "10.0.0.0/33", "10.0.0", "db:5432", "https://db", "a.*.b", "a b"] {
            let message = AddressRule::parse(["db", entry]).unwrap_err();
            assert!(message.starts_with(&format!("{entry:?}")), "{message}");
        }
    }
}
