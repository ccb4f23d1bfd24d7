//! Pipelines in the syntax of go-sockaddr, which select addresses of this machine.
//!
//! A pipeline has one source, such as `GetAllInterfaces`, any number of filters, and `attr` or
//! `join`. Only [`Interface::all`] reads the machine. An error never quotes the pipeline.

mod filter;
mod interface;
mod ranges;

pub use interface::Interface;

/// The result of a pipeline.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The addresses that remain.
    pub interfaces: Vec<Interface>,
    /// What the pipeline prints, if its last command returns a string.
    pub text: Option<String>,
}

/// Runs a pipeline, which is given without its delimiters.
///
/// # Errors
/// The pipeline is malformed, or has an unknown function or argument.
pub fn evaluate(pipeline: &str, all: &[Interface]) -> Result<Selection, &'static str> {
    let mut selection = Selection::default();
    for command in split(pipeline)? {
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        selection = match source(&command, all)? {
            Some(selection) => selection,
            None => apply(&command, selection.interfaces)?,
        };
    }
    Ok(selection)
}

/// `None` if the command is not a source.
fn source(command: &[&str], all: &[Interface]) -> Result<Option<Selection>, &'static str> {
    let only = |keep: fn(&Interface) -> bool, order: &str| {
        filter::sort(all.iter().filter(|interface| keep(interface)).cloned().collect(), order)
    };
    let interfaces = match command {
        ["GetAllInterfaces" | "."] => all.to_vec(),
        ["GetDefaultInterfaces"] => only(|it| it.has_default_route, "default")?,
        ["GetPrivateInterfaces" | "GetPrivateIP"] => {
            only(|it| it.is_up && it.is_private(), "default,type,size")?
        }
        ["GetPublicInterfaces" | "GetPublicIP"] => {
            only(|it| it.is_up && it.is_public(), "default,type,size")?
        }
        ["GetPrivateIPs"] => only(Interface::is_private, "type,size")?,
        ["GetPublicIPs"] => only(Interface::is_public, "type,size")?,
        ["GetInterfaceIP" | "GetInterfaceIPs", name] => {
            filter::sort(filter::select(all.to_vec(), "name", name, true)?, "type,size")?
        }
        _ => return Ok(None),
    };
    Ok(Some(match command[0] {
        "GetInterfaceIP" => first_forwardable(interfaces),
        name if name.ends_with("IP") => apply(&["attr", "address"], interfaces)?,
        name if name.ends_with("IPs") => apply(&["join", "address", " "], interfaces)?,
        _ => Selection { interfaces, text: None },
    }))
}

/// Another address, such as that of the loopback interface, is selected but not printed.
fn first_forwardable(mut interfaces: Vec<Interface>) -> Selection {
    interfaces.sort_by_key(|interface| !interface.is_forwardable());
    interfaces.truncate(1);
    let printed = interfaces.iter().filter(|interface| interface.is_forwardable());
    Selection { text: Some(printed.map(|it| it.address().to_string()).collect()), interfaces }
}

fn apply(command: &[&str], mut interfaces: Vec<Interface>) -> Result<Selection, &'static str> {
    let mut text = None;
    let values = |interfaces: &[Interface], name: &str| {
        let values = interfaces.iter().map(|interface| interface.attribute(&name.to_lowercase()));
        values.collect::<Option<Vec<_>>>().ok_or(UNSUPPORTED)
    };
    match command {
        [mode @ ("include" | "exclude"), selector, value] => {
            interfaces = filter::select(interfaces, selector, value, *mode == "include")?;
        }
        ["sort", keys] => interfaces = filter::sort(interfaces, keys)?,
        ["limit", count] => interfaces.truncate(count.parse().map_err(|_| UNSUPPORTED)?),
        ["offset", count] => {
            let count: isize = count.parse().map_err(|_| UNSUPPORTED)?;
            let from_end = interfaces.len().saturating_add_signed(count);
            interfaces.drain(..usize::try_from(count).unwrap_or(from_end).min(interfaces.len()));
        }
        ["unique", "name"] => interfaces.dedup_by_key(|interface| interface.name.clone()),
        ["unique", "address"] => interfaces.dedup_by_key(|interface| interface.network),
        ["math", operation, value] => {
            for interface in &mut interfaces {
                interface.calculate(&operation.to_lowercase(), value).ok_or(UNSUPPORTED)?;
            }
        }
        ["attr", name] => {
            interfaces.truncate(1);
            text = Some(values(&interfaces, name)?.concat());
        }
        ["join", name, separator] => text = Some(values(&interfaces, name)?.join(separator)),
        _ => return Err(UNSUPPORTED),
    }
    Ok(Selection { interfaces, text })
}

/// Splits a pipeline into commands, and each into its name and arguments.
fn split(pipeline: &str) -> Result<Vec<Vec<String>>, &'static str> {
    let (mut commands, mut words) = (Vec::new(), Vec::new());
    let mut rest = pipeline.trim();
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        rest = match first {
            '|' => {
                commands.push(std::mem::take(&mut words));
                after
            }
            '"' | '`' => {
                let (word, after) = after.split_once(first).ok_or("a quote is not closed")?;
                words.push(if first == '"' { unescape(word) } else { word.to_owned() });
                after
            }
            _ => {
                let end = rest.find(|c: char| c.is_whitespace() || c == '|');
                let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
                words.push(word.to_owned());
                after
            }
        }
        .trim_start();
    }
    commands.push(words);
    Ok(commands)
}

fn unescape(text: &str) -> String {
    let parts = text.split(r"\\").map(|part| part.replace(r"\n", "\n").replace(r"\t", "\t"));
    parts.collect::<Vec<_>>().join(r"\")
}

const UNSUPPORTED: &str = "the template uses an unsupported function or argument";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelines_select_order_and_print_addresses() {
        let all = [
            ("lo", "127.0.0.1/8"),
            ("wg0", "100.64.0.7/32"),
            ("eth0", "fd00::3/64"),
            ("eth0", "fe80::1/64"),
            ("eth0", "10.1.2.3/16"),
            ("eth1", "93.184.216.9/24"),
        ]
        .map(|(name, network)| Interface::new(name, network.parse().unwrap(), name == "eth0"));
        let eth0 = r#"GetDefaultInterfaces | include "type" "IPv4""#;
        for (pipeline, expected) in [
            ("GetPrivateIP", "10.1.2.3"),
            ("GetPrivateIPs", "10.1.2.3 100.64.0.7 fd00::3"),
            ("GetPublicIP", "93.184.216.9"),
            ("GetInterfaceIP `lo`", ""),
            (r#"GetInterfaceIPs "eth\\d""#, "10.1.2.3 93.184.216.9 fd00::3 fe80::1"),
            (r#". | include "rfc" "1918|6598" | join "name" "\n""#, "wg0\neth0"),
            (r#". | include "flags" "link-local unicast" | attr "string""#, "fe80::1/64"),
            (r#". | sort "-name,address" | unique "name" | offset -1 | attr "name""#, "eth0"),
            (&format!("{eth0} | math `network` `-2` | attr `address`"), "10.1.255.254"),
            (&format!("{eth0} | math `address` `+256` | attr `string`"), "10.1.3.3/16"),
            (&format!("{eth0} | math `mask` `8` | attr `string`"), "10.0.0.0/8"),
            (&format!("{eth0} | attr `netmask`"), "255.255.0.0"),
        ] {
            let text = evaluate(pipeline, &all).unwrap().text;
            assert_eq!(text.as_deref(), Some(expected), "{pipeline}");
        }
    }
}
