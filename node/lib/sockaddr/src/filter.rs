//! `include`, `exclude` and `sort`.

use std::net::IpAddr;

use ipnet::IpNet;
use regex::Regex;

use crate::{Interface, UNSUPPORTED, ranges};

/// Keeps the interfaces that match, or with `matching` false the others.
pub(crate) fn select(
    interfaces: Vec<Interface>,
    selector: &str,
    value: &str,
    matching: bool,
) -> Result<Vec<Interface>, &'static str> {
    let mut kept = Vec::new();
    for interface in interfaces {
        if is_selected(&interface, &selector.to_lowercase(), value)? == matching {
            kept.push(interface);
        }
    }
    Ok(kept)
}

fn is_selected(interface: &Interface, selector: &str, value: &str) -> Result<bool, &'static str> {
    let matches = |attribute: &str| -> Result<bool, &'static str> {
        let pattern = Regex::new(value).map_err(|_| BAD_PATTERN)?;
        Ok(pattern.is_match(&interface.attribute(attribute).unwrap_or_default()))
    };
    let lower = value.to_lowercase();
    let results = || {
        let results = lower.split('|').map(|item| has_property(interface, selector, item));
        results.collect::<Result<Vec<_>, _>>()
    };
    match selector {
        "name" | "port" => matches(selector),
        "address" => Ok(matches("string")? || matches("address")?),
        "flag" | "flags" => Ok(!results()?.contains(&false)),
        _ => Ok(results()?.contains(&true)),
    }
}

fn has_property(interface: &Interface, selector: &str, item: &str) -> Result<bool, &'static str> {
    let (network, address) = (interface.network, interface.address());
    let within = |blocks| ranges::contain(blocks, network);
    Ok(match (selector, item) {
        ("network", _) => {
            let block = item.parse::<IpNet>().or_else(|_| item.parse::<IpAddr>().map(IpNet::from));
            block.map_err(|_| "a CIDR block is invalid")?.contains(&address)
        }
        ("type", "ip") => true,
        ("type", "ipv4") => address.is_ipv4(),
        ("type", "ipv6") => address.is_ipv6(),
        ("type", "unix") => false,
        ("size", bits) => bits.parse::<u8>().map_err(|_| UNSUPPORTED)? == network.prefix_len(),
        ("rfc" | "rfcs", number) => within(ranges::of_rfc(number).ok_or(UNSUPPORTED)?),
        ("flag" | "flags", flag) => match flag {
            "up" | "broadcast" | "loopback" | "multicast" | "point-to-point" => {
                interface.flags().contains(&flag.replace('-', "").as_str())
            }
            "down" => !interface.is_up,
            "forwardable" => interface.is_forwardable(),
            "global unicast" => !within(ranges::NOT_GLOBAL_UNICAST),
            "link-local unicast" => within("169.254.0.0/16 fe80::/10"),
            "link-local multicast" => within("224.0.0.0/24 ff02::/16"),
            "interface-local multicast" => within("ff01::/16"),
            "unspecified" => address.is_unspecified(),
            _ => return Err(UNSUPPORTED),
        },
        _ => return Err(UNSUPPORTED),
    })
}

/// Sorts by keys such as `default,-size`.
pub(crate) fn sort(mut found: Vec<Interface>, keys: &str) -> Result<Vec<Interface>, &'static str> {
    for key in keys.to_lowercase().rsplit(',').map(str::trim) {
        let compare: fn(&Interface, &Interface) -> _ = match key.trim_start_matches(['+', '-']) {
            "address" => |a, b| a.address().cmp(&b.address()),
            "default" => |a, b| b.has_default_route.cmp(&a.has_default_route),
            "name" => |a, b| a.name.cmp(&b.name),
            "port" => continue,
            "private" => |a, b| a.is_public().cmp(&b.is_public()),
            "size" => |a, b| a.network.prefix_len().cmp(&b.network.prefix_len()),
            "type" => |a, b| a.address().is_ipv6().cmp(&b.address().is_ipv6()),
            _ => return Err(UNSUPPORTED),
        };
        found.sort_by(|a, b| if key.starts_with('-') { compare(b, a) } else { compare(a, b) });
    }
    Ok(found)
}

const BAD_PATTERN: &str = "a regular expression in the template is invalid";
