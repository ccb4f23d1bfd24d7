//! The environment that makes a program serve as a plugin, and the line that it prints in response.
//!
//! ```text
//! 1|PROTOCOL VERSION|unix|SOCKET|grpc|CERTIFICATE IN BASE64
//! ```

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use conclave_mount::catalog::PluginType;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Handshake {
    pub(crate) socket: PathBuf,
    pub(crate) certificate: Vec<u8>,
}

pub(crate) fn environment(
    kind: PluginType,
    directory: &Path,
    certificate: &str,
) -> [(String, String); 7] {
    let (cookie, versions) = match kind {
        PluginType::Database => (DATABASE_COOKIE, "5,6"),
        _ => (BACKEND_COOKIE, "5"),
    };
    [
        cookie,
        ("PLUGIN_CLIENT_CERT", certificate),
        ("PLUGIN_PROTOCOL_VERSIONS", versions),
        ("PLUGIN_UNIX_SOCKET_DIR", &directory.to_string_lossy()),
        ("VAULT_PLUGIN_AUTOMTLS_ENABLED", "true"),
        ("VAULT_PLUGIN_METADATA_MODE", "false"),
        // The SDK reads it only to choose gRPC.
        ("VAULT_VERSION", "1.21.0"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Whether a variable belongs to the protocol.
pub(crate) fn is_reserved(name: &str) -> bool {
    let variables = PluginType::ALL.iter().flat_map(|kind| environment(*kind, Path::new(""), ""));
    name == "PLUGIN_MULTIPLEX_GRPC" || variables.into_iter().any(|(own, _)| own == name)
}

impl Handshake {
    /// Parses the first line of a process whose temporary directory is `directory`.
    pub(crate) fn parse(line: &str, directory: &Path) -> Result<Self, &'static str> {
        match line.trim().split('|').collect::<Vec<_>>()[..] {
            ["1", "5" | "6", "unix", socket, "grpc", certificate, ..]
                if !certificate.is_empty() =>
            {
                if Path::new(socket).parent() != Some(directory) {
                    return Err("its socket is not in its temporary directory");
                }
                let certificate = BASE64_STANDARD_NO_PAD.decode(certificate.trim_end_matches('='));
                let certificate = certificate.map_err(|_| "its certificate is not base64")?;
                Ok(Self { socket: socket.into(), certificate })
            }
            ["1", _, _, _, ..] => Err(OLD_SDK),
            _ => Err("its first line of output is not a plugin's handshake"),
        }
    }
}

pub(crate) const OLD_SDK: &str = "its protocol is not version 5 with automatic mutual TLS; build it \
    with the SDK of Vault 1.12 or later (vault/sdk 0.6.0 and vault/api 1.8.0)";

const BACKEND_COOKIE: (&str, &str) =
    ("VAULT_BACKEND_PLUGIN", "6669da05-b1c8-4f49-97d9-c8e5bed98e20");
const DATABASE_COOKIE: (&str, &str) =
    ("VAULT_DATABASE_PLUGIN", "926a0820-aea2-be28-51d6-83cdf00e8edb");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handshake_needs_tls_on_a_socket_of_its_own() {
        let parse = |line| Handshake::parse(line, Path::new("/t"));
        let expected = Handshake { socket: "/t/s".into(), certificate: b"a".into() };
        assert_eq!(parse("1|6|unix|/t/s|grpc|YQ|true\n"), Ok(expected));
        for (line, problem) in [
            ("usage: tool", "not a plugin's handshake"),
            ("1|4|unix|/t/s|grpc|YQ", "Vault 1.12"),
            ("1|5|unix|/t/s|grpc|", "Vault 1.12"),
            ("1|5|unix|/t/../s|grpc|YQ", "socket"),
            ("1|5|unix|/t/s|grpc|?", "base64"),
        ] {
            assert!(parse(line).unwrap_err().contains(problem), "{line}");
        }
    }
}
