//! Address templates in the syntax of go-sockaddr, such as `{{ GetPrivateIP }}:8201`. Each action
//! must yield exactly one address.

use std::net::{IpAddr, Ipv4Addr};

use conclave_sockaddr::Interface;

/// Evaluates every action in `text`. The error is a reason that does not quote `text`.
pub(crate) fn render(text: &str) -> Result<String, &'static str> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    render_with(text, &interfaces().map_err(|_| "the network interfaces cannot be listed")?)
}

/// This machine's first private address, or the loopback address if it has none.
pub(crate) fn own_ip() -> IpAddr {
    let private = evaluate("GetPrivateIP", &interfaces().unwrap_or_default());
    private.unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// The interface with the default route comes first, and IPv4 before IPv6. A link-local IPv6
/// address is unusable without its zone.
fn interfaces() -> std::io::Result<Vec<Interface>> {
    let mut all = Interface::all()?;
    all.retain(
        |it| !matches!(it.address(), IpAddr::V6(address) if address.is_unicast_link_local()),
    );
    all.sort_by_key(|interface| (!interface.has_default_route(), interface.address().is_ipv6()));
    Ok(all)
}

fn render_with(mut text: &str, all: &[Interface]) -> Result<String, &'static str> {
    let mut rendered = String::new();
    while let Some((before, rest)) = text.split_once("{{") {
        let (action, after) = rest.split_once("}}").ok_or("`}}` is missing")?;
        let address = evaluate(action.trim_matches('-'), all)?;
        rendered += before;
        rendered += &match address.is_ipv6() && !before.ends_with('[') {
            true => format!("[{address}]"),
            false => address.to_string(),
        };
        text = after;
    }
    Ok(rendered + text)
}

fn evaluate(action: &str, all: &[Interface]) -> Result<IpAddr, &'static str> {
    let selection = conclave_sockaddr::evaluate(action, all)?;
    match (selection.interfaces.as_slice(), selection.text.as_deref()) {
        ([], _) => Err("the template matches no address of this machine"),
        ([interface], None | Some("")) => Ok(interface.address()),
        ([_], Some(text)) => text.parse().map_err(|_| "the template does not yield an IP address"),
        _ => Err("the template matches more than one address"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str) -> Result<String, &'static str> {
        let all = [
            ("eth0", "10.1.2.3/16"),
            ("eth0", "fd00::3/64"),
            ("lo", "127.0.0.1/8"),
            ("eth1", "93.184.216.9/24"),
            ("wg0", "100.64.0.7/32"),
        ];
        let all = all.map(|(name, it)| Interface::new(name, it.parse().unwrap(), name == "eth0"));
        render_with(text, &all)
    }

    #[test]
    fn pipelines_select_one_address() {
        for (action, expected) in [
            ("GetPrivateIP", "10.1.2.3"),
            ("GetPublicIP", "93.184.216.9"),
            ("GetInterfaceIP `lo`", "127.0.0.1"),
            ("GetInterfaceIP `eth1`", "93.184.216.9"),
            (r#"GetAllInterfaces|include "network" "127.0.0.0/8"|attr "address""#, "127.0.0.1"),
            (r#"GetPrivateInterfaces | exclude "name" "eth0|lo" | attr "address""#, "100.64.0.7"),
            (r#"GetDefaultInterfaces | include "type" "IPv6" | join "address" " ""#, "[fd00::3]"),
            (r#"GetAllInterfaces | sort "type,-size" | limit 1 | attr "address""#, "100.64.0.7"),
            (r#"GetAllInterfaces | include "flags" "up|loopback" | attr "address""#, "127.0.0.1"),
        ] {
            let rendered = render(&format!("https://{{{{ {action} }}}}:8201"));
            assert_eq!(rendered, Ok(format!("https://{expected}:8201")), "{action}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, cause) in [
            ("{{ GetPrivateIP", "is missing"),
            ("{{}}", "unsupported"),
            ("{{ GetPrivateIP | }}", "unsupported"),
            ("{{ é }}", "unsupported"),
            ("{{ GetInterfaceIP \"eth9\" }}", "no address"),
            ("{{ GetInterfaceIP \"(\" }}", "regular expression"),
            ("{{ GetInterfaceIP \"a }}", "not closed"),
            ("{{ GetPrivateIPs }}", "more than one"),
        ] {
            assert!(render(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
