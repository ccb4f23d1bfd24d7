//! Lists of CIDR blocks, such as those that a token is bound to.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::EngineError;

/// A list of CIDR blocks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Networks(Vec<IpNet>);

impl Networks {
    /// Parses entries such as `10.0.0.0/8`, `2001:db8::/32` or a single address.
    ///
    /// # Errors
    /// `InvalidRequest` for an invalid entry.
    pub fn parse(strings: &[String]) -> Result<Self, EngineError> {
        strings.iter().map(|text| parse_one(text)).collect::<Result<_, _>>().map(Self)
    }

    /// Writes each block of a single address without its prefix length, as Vault does.
    #[must_use]
    pub fn shorten(mut strings: Vec<String>) -> Vec<String> {
        for text in &mut strings {
            if let Ok(net) = text.parse::<IpNet>()
                && net.prefix_len() == net.max_prefix_len()
            {
                *text = net.addr().to_string();
            }
        }
        strings
    }

    /// Whether the list is empty or contains `address`. Only an empty list admits an unknown
    /// address.
    #[must_use]
    pub fn admit(&self, address: Option<IpAddr>) -> bool {
        self.0.is_empty() || address.is_some_and(|address| self.contain(address))
    }

    /// Whether a block contains `address`. It is false for an empty list.
    #[must_use]
    pub fn contain(&self, address: IpAddr) -> bool {
        // An IPv4 client of an IPv6 socket has an IPv4-mapped address.
        self.0.iter().any(|net| net.contains(&address.to_canonical()))
    }

    /// Whether each block of `narrower` is within a block of this list. It is true if either list
    /// is empty, because an empty list imposes no restriction.
    #[must_use]
    pub fn cover(&self, narrower: &Self) -> bool {
        let covered = |net: &IpNet| self.0.iter().any(|wide| wide.contains(net));
        self.0.is_empty() || narrower.0.iter().all(covered)
    }
}

fn parse_one(text: &str) -> Result<IpNet, EngineError> {
    let single = || text.parse::<IpAddr>().map(IpNet::from);
    text.parse().or_else(|_| single()).map_err(|_| {
        EngineError::invalid("invalid IP address or CIDR block; use a form such as 10.1.0.0/16")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(nets: &[&str], address: &str) -> bool {
        let nets: Vec<String> = nets.iter().map(|net| (*net).to_owned()).collect();
        Networks::parse(&nets).unwrap().admit(Some(address.parse().unwrap()))
    }

    #[test]
    fn only_addresses_inside_are_admitted() {
        assert!(admits(&[], "1.2.3.4"));
        assert!(admits(&["10.0.0.0/8"], "10.9.9.9") && !admits(&["10.0.0.0/8"], "11.0.0.1"));
        assert!(admits(&["1.1.1.1", "2001:db8::/32"], "2001:db8::5"));
        assert!(admits(&["127.0.0.1/32"], "::ffff:127.0.0.1"), "an IPv4 client of an IPv6 socket");
        assert!(!Networks::parse(&["127.0.0.1".to_owned()]).unwrap().admit(None));
    }

    #[test]
    fn a_block_covers_its_subnets() {
        let cover = |wide: &[&str], narrow: &[&str]| {
            let parse = |nets: &[&str]| {
                let nets: Vec<String> = nets.iter().map(|net| (*net).to_owned()).collect();
                Networks::parse(&nets).unwrap()
            };
            parse(wide).cover(&parse(narrow))
        };
        assert!(cover(&["10.0.0.0/8"], &["10.1.0.0/16", "10.2.3.4"]));
        assert!(cover(&[], &["10.1.0.0/16"]) && cover(&["10.0.0.0/8"], &[]));
        assert!(!cover(&["10.1.0.0/16"], &["10.0.0.0/8"]));
        assert!(!cover(&["10.0.0.0/8"], &["10.1.0.0/16", "11.0.0.0/16"]));
        assert!(!cover(&["0.0.0.0/0"], &["::/0"]));
    }

    #[test]
    fn invalid_entries_are_rejected() {
        for text in ["", "x", "10.0.0.0/33", "10.0.0/8", "::/129", "010.0.0.1", "fe80::1%eth0"] {
            assert!(Networks::parse(&[text.to_owned()]).is_err(), "{text}");
        }
    }
}
