//! Address templates in the syntax of go-sockaddr, such as `{{ GetPrivateIP }}:8201`.
//!
//! An action is a pipeline: one source of interface addresses, any number of filters, and `attr` or
//! `join`. It must yield exactly one address.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use regex::Regex;

/// One address of a network interface.
#[derive(Debug, Clone)]
struct Interface {
    name: String,
    network: IpNet,
    is_up: bool,
    has_default_route: bool,
}

/// Evaluates every action in `text`. The error is a reason that does not quote `text`.
pub(crate) fn render(text: &str) -> Result<String, &'static str> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    render_with(text, &interfaces().map_err(|_| "the network interfaces cannot be listed")?)
}

/// This machine's first private address, or the loopback address if it has none.
pub(crate) fn own_ip() -> IpAddr {
    let private = interfaces().unwrap_or_default().into_iter().find(is_private);
    private.map_or(Ipv4Addr::LOCALHOST.into(), |interface| interface.network.addr())
}

/// The interface with the default route comes first, and IPv4 before IPv6.
fn interfaces() -> std::io::Result<Vec<Interface>> {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let mut all = Vec::new();
    for found in if_addrs::get_if_addrs()? {
        let prefix = match &found.addr {
            if_addrs::IfAddr::V4(address) => address.prefixlen,
            if_addrs::IfAddr::V6(address) => address.prefixlen,
        };
        let default_route = format!("{}\t00000000\t", found.name);
        all.push(Interface {
            network: IpNet::new(found.ip(), prefix).map_err(std::io::Error::other)?,
            is_up: found.is_oper_up(),
            has_default_route: routes.lines().any(|line| line.starts_with(&default_route)),
            name: found.name,
        });
    }
    all.sort_by_key(|interface| (!interface.has_default_route, interface.network.addr().is_ipv6()));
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
    let mut found = Vec::new();
    let only = |keep: &dyn Fn(&Interface) -> bool| -> Vec<&Interface> {
        all.iter().filter(|interface| keep(interface)).collect()
    };
    for command in split(action)? {
        match command.as_slice() {
            ["GetAllInterfaces"] => found = only(&|_| true),
            ["GetDefaultInterfaces"] => found = only(&|interface| interface.has_default_route),
            ["GetPrivateInterfaces" | "GetPrivateIP" | "GetPrivateIPs"] => {
                found = only(&is_private)
            }
            ["GetPublicInterfaces" | "GetPublicIP" | "GetPublicIPs"] => found = only(&is_public),
            ["GetInterfaceIP" | "GetInterfaceIPs", name] => {
                let name = Regex::new(name).map_err(|_| BAD_PATTERN)?;
                found = only(&|interface| name.is_match(&interface.name));
                found.sort_by_key(|interface| !is_forwardable(interface));
            }
            [filter @ ("include" | "exclude"), selector, value] => {
                let mut kept = Vec::new();
                for interface in found {
                    if is_selected(interface, selector, value)? == (*filter == "include") {
                        kept.push(interface);
                    }
                }
                found = kept;
            }
            ["sort", keys] => keys.rsplit(',').try_for_each(|key| sort(&mut found, key.trim()))?,
            ["limit", count] => found.truncate(count.parse().map_err(|_| UNSUPPORTED)?),
            ["offset", count] => {
                found.drain(..found.len().min(count.parse().map_err(|_| UNSUPPORTED)?));
            }
            ["unique", "name"] => found.dedup_by_key(|interface| interface.name.clone()),
            ["unique", "address"] => found.dedup_by_key(|interface| interface.network.addr()),
            ["attr", "address"] | ["join", "address", _] => {}
            _ => return Err(UNSUPPORTED),
        }
        if matches!(command[0], "attr" | "GetPrivateIP" | "GetPublicIP" | "GetInterfaceIP") {
            found.truncate(1);
        }
    }
    match found.as_slice() {
        [interface] => Ok(interface.network.addr()),
        [] => Err("the template matches no address of this machine"),
        _ => Err("the template matches more than one address"),
    }
}

/// Splits a pipeline into commands, and each into its name and arguments.
fn split(action: &str) -> Result<Vec<Vec<&str>>, &'static str> {
    let (mut commands, mut words) = (Vec::new(), Vec::new());
    let mut rest = action.trim();
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        rest = match first {
            '|' => {
                commands.push(std::mem::take(&mut words));
                after
            }
            '"' | '`' => {
                let (keyword, after) = after.split_once(first).ok_or("a quote is not closed")?;
                words.push(keyword);
                after
            }
            _ => {
                let end = rest.find(|c: char| c.is_whitespace() || c == '|');
                let (keyword, after) = rest.split_at(end.unwrap_or(rest.len()));
                words.push(keyword);
                after
            }
        }
        .trim_start();
    }
    commands.push(words);
    Ok(commands)
}

fn is_selected(interface: &Interface, selector: &str, value: &str) -> Result<bool, &'static str> {
    let address = interface.network.addr();
    let matches = |text: &str| Ok(Regex::new(value).map_err(|_| BAD_PATTERN)?.is_match(text));
    let test = |item: &str| match (selector.to_ascii_lowercase().as_str(), item) {
        ("network", network) => {
            let network = network.parse::<IpNet>().map_err(|_| "a CIDR block is invalid")?;
            Ok(network.contains(&address))
        }
        ("type", "ip") => Ok(true),
        ("type", "ipv4") => Ok(address.is_ipv4()),
        ("type", "ipv6") => Ok(address.is_ipv6()),
        ("size", bits) => Ok(bits.parse() == Ok(interface.network.prefix_len())),
        ("rfc", "1918") => Ok(matches!(address, IpAddr::V4(address) if address.is_private())),
        ("rfc", "6890") => Ok(!is_public(interface)),
        ("flag" | "flags", "up") => Ok(interface.is_up),
        ("flag" | "flags", "loopback") => Ok(address.is_loopback()),
        ("flag" | "flags", "forwardable") => Ok(is_forwardable(interface)),
        _ => Err(UNSUPPORTED),
    };
    let lower = value.to_ascii_lowercase();
    let results = || lower.split('|').map(test).collect::<Result<Vec<_>, _>>();
    match selector {
        "name" => matches(&interface.name),
        "address" => matches(&address.to_string()),
        "flag" | "flags" => Ok(!results()?.contains(&false)),
        _ => Ok(results()?.contains(&true)),
    }
}

fn sort(found: &mut [&Interface], key: &str) -> Result<(), &'static str> {
    let compare: fn(&Interface, &Interface) -> _ = match key.trim_start_matches(['+', '-']) {
        "address" => |a, b| a.network.addr().cmp(&b.network.addr()),
        "default" => |a, b| b.has_default_route.cmp(&a.has_default_route),
        "name" => |a, b| a.name.cmp(&b.name),
        "private" => |a, b| is_private(b).cmp(&is_private(a)),
        "size" => |a, b| a.network.prefix_len().cmp(&b.network.prefix_len()),
        "type" => |a, b| a.network.addr().is_ipv6().cmp(&b.network.addr().is_ipv6()),
        _ => return Err(UNSUPPORTED),
    };
    found.sort_by(|a, b| if key.starts_with('-') { compare(b, a) } else { compare(a, b) });
    Ok(())
}

fn is_forwardable(interface: &Interface) -> bool {
    match interface.network.addr() {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    }
}

fn is_private(interface: &Interface) -> bool {
    match interface.network.addr() {
        // 100.64.0.0/10 is shared address space (RFC 6598), which overlay networks use.
        IpAddr::V4(address) => address.is_private() || address.to_bits() >> 22 == 0x191,
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

fn is_public(interface: &Interface) -> bool {
    is_forwardable(interface) && !is_private(interface)
}

const UNSUPPORTED: &str = "the template uses an unsupported function or argument";
const BAD_PATTERN: &str = "a regular expression in the template is invalid";

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str) -> Result<String, &'static str> {
        let all = [
            ("eth0", "10.1.2.3/16"),
            ("eth0", "fd00::3/64"),
            ("lo", "127.0.0.1/8"),
            ("eth1", "203.0.113.9/24"),
            ("wg0", "100.64.0.7/32"),
        ];
        let all = all.map(|(name, network)| Interface {
            name: name.to_owned(),
            network: network.parse().unwrap(),
            is_up: true,
            has_default_route: name == "eth0",
        });
        render_with(text, &all)
    }

    #[test]
    fn pipelines_select_one_address() {
        for (action, expected) in [
            ("GetPrivateIP", "10.1.2.3"),
            ("GetPublicIP", "203.0.113.9"),
            ("GetInterfaceIP `eth1`", "203.0.113.9"),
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
