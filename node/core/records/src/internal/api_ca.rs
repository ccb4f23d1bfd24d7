//! The cluster secrets that hold the CA of the API's certificates, and its replacement.

/// The certificate and the key of the CA that issues.
pub const CURRENT: &str = "api-ca";
/// Those of the second CA during a replacement, and otherwise empty.
pub const OTHER: &str = "api-ca-other";
/// A [`Replacement`].
pub const REPLACEMENT: &str = "api-ca-replacement";

/// The public facts of the CA's replacements.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Replacement {
    /// After the switch, the current CA's certificate from the other one, in PEM. Otherwise empty.
    #[prost(string, tag = "1")]
    pub cross_signed: String,
    /// The fingerprints of the latest CAs that were erased, which clients stop trusting.
    #[prost(string, repeated, tag = "2")]
    pub retired: Vec<String>,
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn golden_layout() {
        let stored = Replacement { cross_signed: "a".into(), retired: vec!["b".into()] };
        assert_eq!(hex::encode(stored.encode_to_vec()), "0a0161120162");
    }
}
