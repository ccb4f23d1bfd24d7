//! The ancestor tokens whose restrictions a token inherits.
//!
//! They are copied into [`TokenRecord::login_private`], so the restrictions outlive the ancestors
//! and are included in batch tokens.

use bytes::Bytes;
use prost::Message;

use super::TokenRecord;
use crate::Error;

/// The inputs from which an ancestor's ACL is compiled. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AncestorRecord {
    /// The namespace ID; empty for the root namespace.
    #[prost(bytes = "vec", tag = "1")]
    pub namespace: Vec<u8>,
    /// Policy names, sorted and deduplicated.
    #[prost(string, repeated, tag = "2")]
    pub policies: Vec<String>,
    /// The entity ID, or empty.
    #[prost(string, tag = "3")]
    pub entity_id: String,
    /// Whether the descendant also inherits the denials of this ancestor's rules.
    #[prost(bool, tag = "4")]
    pub keeps_denials: bool,
}

/// A token's ancestors, oldest first.
#[derive(Clone, PartialEq, Eq, Message)]
struct AncestorsRecord {
    #[prost(message, repeated, tag = "1")]
    ancestors: Vec<AncestorRecord>,
}

/// Decodes a token's ancestors. A token from a login has none.
pub fn of(token: &TokenRecord) -> Result<Vec<AncestorRecord>, Error> {
    if !token.inherits() {
        return Ok(Vec::new());
    }
    let record = AncestorsRecord::decode(&token.login_private[..]);
    Ok(record.map_err(|_| Error::internal("a token's ancestors are corrupt"))?.ancestors)
}

/// The tokens whose restrictions a token inherits, with only their namespace, policies and entity.
pub fn creators(token: &TokenRecord) -> Result<Vec<TokenRecord>, Error> {
    let creator = |AncestorRecord { namespace, policies, entity_id, .. }| TokenRecord {
        namespace,
        policies,
        entity_id,
        ..TokenRecord::default()
    };
    Ok(of(token)?.into_iter().map(creator).collect())
}

/// Encodes a new token's ancestors for [`TokenRecord::login_private`].
pub fn encode(ancestors: Vec<AncestorRecord>) -> Result<Bytes, Error> {
    if ancestors.len() > super::ANCESTORS_MAX {
        return Err(Error::invalid(format!(
            "a token may inherit the restrictions of at most {} tokens; create it from an earlier one",
            super::ANCESTORS_MAX
        )));
    }
    Ok(AncestorsRecord { ancestors }.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let ancestors = vec![AncestorRecord {
            namespace: vec![9],
            policies: vec!["p".into()],
            entity_id: "e".into(),
            keeps_denials: true,
        }];
        let login_private = encode(ancestors.clone()).unwrap();
        assert_eq!(hex::encode(&login_private), "0a0b0a01091201701a01652001");
        assert_eq!(
            of(&TokenRecord { login_private, ..TokenRecord::default() }).unwrap(),
            ancestors
        );
    }
}
