//! Custom request headers.

use tonic::metadata::{Ascii, MetadataKey, MetadataMap, MetadataValue};

use crate::error::Error;

/// An additional request header, for a proxy or the audit log. Its `Debug` output hides the value,
/// which may be a credential.
#[derive(Debug, Clone)]
pub struct Header {
    name: MetadataKey<Ascii>,
    value: MetadataValue<Ascii>,
}

impl Header {
    /// Creates a header. Fails if the name or value is invalid, or if the client sets this header
    /// itself.
    pub fn new(name: &str, value: &str) -> Result<Self, Error> {
        let refused = |message: String| Error::Config { message };
        // The name is not quoted, because it may be a misplaced secret value.
        let name: MetadataKey<Ascii> = name
            .parse()
            .map_err(|_| refused("invalid header name; use letters, digits and dashes".into()))?;
        let is_reserved = RESERVED.contains(&name.as_str())
            || RESERVED_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix));
        if is_reserved {
            return Err(refused(format!("the header {name} is reserved")));
        }
        let mut value: MetadataValue<Ascii> = value.parse().map_err(|_| {
            refused(format!("the value of the header {name} contains invalid characters"))
        })?;
        value.set_sensitive(true);
        Ok(Self { name, value })
    }

    /// In lower case.
    pub(crate) fn name(&self) -> &str {
        self.name.as_str()
    }

    pub(crate) fn add_to(&self, metadata: &mut MetadataMap) {
        metadata.append(self.name.clone(), self.value.clone());
    }
}

/// Headers that HTTP/2 forbids or that gRPC sets.
const RESERVED: [&str; 9] = [
    "connection",
    "content-length",
    "content-type",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
const RESERVED_PREFIXES: [&str; 2] = ["grpc-", "x-vault-"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_and_reserved_headers_are_refused() {
        for name in ["", "a b", "a-bin", "X-Vault-Token", "grpc-timeout", "Host"] {
            assert!(Header::new(name, "v").is_err(), "{name}");
        }
        assert!(Header::new("a", "b\r\nc: d").is_err());
    }

    #[test]
    fn debug_hides_the_value() {
        let header = Header::new("Proxy-Authorization", "canary").expect("valid");
        assert!(!format!("{header:?}").contains("canary"));
    }
}
