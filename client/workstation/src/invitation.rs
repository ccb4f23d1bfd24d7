//! Invitation links.

use conclave_sdk::Address;

use crate::Error;

/// The parts of `ADDRESS/ui/#/invitation?token=TOKEN&ca=FINGERPRINT&namespace=NAMESPACE`.
#[non_exhaustive]
pub struct Invitation {
    /// The server's address, with the port that a browser would use.
    pub address: String,
    /// The invitation's single-use token.
    pub token: String,
    /// The SHA-256 fingerprint of the server's CA, unless that is a public one.
    pub ca_fingerprint: Option<String>,
    /// Empty for the root namespace.
    pub namespace: String,
}

impl Invitation {
    /// Returns `None` if `text` is not a URL.
    pub fn parse(text: &str) -> Result<Option<Self>, Error> {
        // Mail programs add angle brackets, and zsh escapes a pasted URL.
        let text = text.trim().trim_matches(['<', '>']).replace('\\', "");
        if !text.starts_with("https://") && !text.starts_with("http://") {
            return Ok(None);
        }
        let invalid = || {
            let advice = "put the whole link in quotes, or specify a server with -address";
            Error(format!("this is not an invitation link; {advice}"))
        };
        let (address, query) = text.split_once("/ui/#/invitation?").ok_or_else(invalid)?;
        let get = |name: &str| {
            let mut pairs = url::form_urlencoded::parse(query.as_bytes());
            pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
        };
        Ok(Some(Self {
            address: Address::from_url(address).map_err(|it| Error(it.to_string()))?.to_string(),
            token: get("token").filter(|token| !token.is_empty()).ok_or_else(invalid)?,
            ca_fingerprint: get("ca"),
            namespace: get("namespace").unwrap_or_default(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_read_as_a_browser_reads_it() {
        let text = "<https://a/ui/#/invitation?token=t&ca=ff&namespace=b%2Fc>\n";
        let link = Invitation::parse(text).unwrap().unwrap();
        let parts = [link.address, link.token, link.ca_fingerprint.unwrap(), link.namespace];
        assert_eq!(parts, ["https://a:443", "t", "ff", "b/c"]);
        assert!(Invitation::parse("hvs.token").unwrap().is_none());
        assert!(Invitation::parse("https://a/ui/").is_err());
    }
}
