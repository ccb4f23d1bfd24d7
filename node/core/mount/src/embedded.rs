//! Finds the credentials within a longer value, so that changing its host is no rotation.

/// The passwords in URLs, connection strings and lines of settings, and the private keys in PEM.
pub fn credentials(text: &str) -> impl Iterator<Item = &str> {
    let in_urls = text.split_whitespace().filter_map(|word| {
        let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
        let (user, _) = rest.rsplit_once('@')?;
        let token = scheme.contains("http").then_some(user);
        user.split_once(':').map(|(_, password)| password).or(token)
    });
    let assignments = text.split([';', '&', '?', ' ', '\n']).filter_map(|it| it.split_once('='));
    let lines = text.lines().filter_map(|it| it.split_once(": ").or_else(|| it.split_once(" = ")));
    let settings = assignments.chain(lines).filter(|(name, _)| names_a_secret(name));
    let in_settings = settings.map(|(_, value)| value.trim().trim_matches(['"', '\'', ',']));
    let blocks = text.split("PRIVATE KEY-----").skip(1).step_by(2);
    let keys = blocks.filter_map(|block| Some(block.split_once("-----")?.0.trim()));
    in_urls.chain(in_settings).chain(keys).filter(|it| it.contains(char::is_alphanumeric))
}

fn names_a_secret(name: &str) -> bool {
    ["pass", "pwd", "secret", "token", "key"].iter().any(|word| {
        name.as_bytes().windows(word.len()).any(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_credential_is_found_without_its_surroundings() {
        for text in [
            "postgres://user:found@host/db",
            "user:found@tcp(host)/db",
            "https://found@host/repository",
            "Server=host;Password=found",
            "HOST=host\r\nAPI_KEY='found'\r\n",
            "host: host\npassword: found",
            "token = \"found\"",
            "key: |\n-----BEGIN EC PRIVATE KEY-----\nfound\n-----END EC PRIVATE KEY-----\n",
        ] {
            assert_eq!(Vec::from_iter(super::credentials(text)), ["found"], "{text}");
        }
        for text in ["name@example.com", "ssh://git@host", "a2V5key=="] {
            assert_eq!(super::credentials(text).count(), 0, "{text}");
        }
    }
}
