//! The operations that change an entry (RFC 4511, sections 4.6 to 4.9).

use zeroize::ZeroizeOnDrop;

use super::ber::{self, Encoded, SEQUENCE, constructed, primitive, string};
use super::{Client, Error};

pub(crate) enum Change {
    Add(Vec<Attribute>),
    Modify(Vec<(Edit, Attribute)>),
    Rename { rdn: String, delete_old: bool, parent: Option<String> },
    Delete,
}

#[derive(Clone, Copy)]
pub(crate) enum Edit {
    Add = 0,
    Delete = 1,
    Replace = 2,
}

#[derive(ZeroizeOnDrop)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) values: Vec<Vec<u8>>,
}

impl Client {
    pub(crate) async fn change(&mut self, dn: &str, change: &Change) -> Result<(), Error> {
        match change {
            Change::Add(attributes) => attributes.iter().for_each(|one| self.conceal_values(one)),
            Change::Modify(edits) => edits.iter().for_each(|(_, one)| self.conceal_values(one)),
            Change::Rename { .. } | Change::Delete => {}
        }
        self.call(change.encode(dn)).await
    }

    fn conceal_values(&mut self, attribute: &Attribute) {
        let name = attribute.name.to_ascii_lowercase();
        if name.contains("pass") || name.contains("pwd") {
            for value in &attribute.values {
                // Active Directory takes a password in quotes, as UTF-16.
                let unquoted = value.strip_prefix(b"\"\0").and_then(|v| v.strip_suffix(b"\"\0"));
                self.conceal(unquoted.unwrap_or(value));
            }
        }
    }
}

impl Change {
    fn encode(&self, dn: &str) -> Encoded {
        let list =
            |tag, items: Vec<_>| constructed(tag, &[string(dn), constructed(SEQUENCE, &items)]);
        match self {
            Self::Add(attributes) => list(ADD, attributes.iter().map(Attribute::encode).collect()),
            Self::Modify(edits) => {
                let edits = edits.iter().map(|(edit, attribute)| {
                    let edit = primitive(ber::ENUMERATED, [*edit as u8]);
                    constructed(SEQUENCE, &[edit, attribute.encode()])
                });
                list(MODIFY, edits.collect())
            }
            Self::Rename { rdn, delete_old, parent } => {
                let delete = primitive(ber::BOOLEAN, [if *delete_old { 0xff } else { 0 }]);
                let parent = parent.as_ref().map(|parent| primitive(ber::FIELD, parent));
                constructed(RENAME, &[string(dn), string(rdn), delete, parent.unwrap_or_default()])
            }
            Self::Delete => primitive(DELETE, dn),
        }
    }
}

impl Attribute {
    fn encode(&self) -> Encoded {
        let values: Vec<_> = self.values.iter().map(string).collect();
        constructed(SEQUENCE, &[string(&self.name), constructed(ber::SET, &values)])
    }
}

const MODIFY: u8 = 0x66;
const ADD: u8 = 0x68;
const DELETE: u8 = 0x4a;
const RENAME: u8 = 0x6c;
