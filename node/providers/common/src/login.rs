//! Roles and token metadata of the auth methods.

use std::collections::BTreeMap;

use conclave_mount::{
    AliasMetadataBody, Context, DeprecatedTokenFields, EngineError, Request, Storage, TokenFields,
    TokenFieldsBody, TokenFieldsView,
};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

use crate::{List, Setting, decode, require};

/// A role's token fields, which are also accepted under their deprecated names.
#[derive(Clone, PartialEq, Message, JsonSchema)]
#[schemars(with = "TokenFieldsView<'static>")]
pub struct TokenSettings(
    #[prost(message, required, tag = "1")] pub TokenFields,
    /// The deprecated names that have been used, which responses repeat.
    #[prost(string, repeated, tag = "2")]
    Vec<String>,
);

#[derive(Deserialize, JsonSchema)]
pub struct TokenRequest {
    #[serde(flatten)]
    deprecated: DeprecatedTokenFields,
    #[serde(flatten)]
    current: TokenFieldsBody,
}

impl Setting for TokenSettings {
    type Input = TokenRequest;

    fn update(&mut self, request: TokenRequest) -> Result<(), EngineError> {
        request.deprecated.apply(&mut self.0, &mut self.1)?;
        request.current.apply(&mut self.0)
    }
}

impl Serialize for TokenSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serde_json::json!({});
        self.0.extend_response(&mut fields, &self.1);
        fields.serialize(serializer)
    }
}

/// The custom metadata of the entity aliases that a role's logins create. List it under `flatten`.
#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub struct AliasMetadata {
    /// Custom metadata of the entity aliases that logins create.
    #[prost(btree_map = "string, string", tag = "1")]
    alias_metadata: BTreeMap<String, String>,
}

impl AliasMetadata {
    /// Attaches the metadata to the current login.
    pub fn attach(&self, cx: &mut Context<'_>) {
        cx.set_alias_custom_metadata(self.alias_metadata.clone());
    }
}

impl Setting for AliasMetadata {
    type Input = AliasMetadataBody;

    fn update(&mut self, body: AliasMetadataBody) -> Result<(), EngineError> {
        body.apply(&mut self.alias_metadata)
    }
}

/// The row of an auth method's role. Role names are case-insensitive.
pub fn role_row(name: &str) -> String {
    format!("role/{}", name.to_lowercase())
}

/// The `role` field of a login request.
pub fn login_role(request: &Request, _: &mut dyn Storage) -> Option<String> {
    #[derive(Deserialize)]
    struct Body {
        role: String,
    }
    Some(request.parse::<Body>().ok()?.role.to_lowercase())
}

/// The role that a token's metadata names, if it still exists.
///
/// # Errors
/// As a read.
pub fn role_of_token<R: Message + Default>(
    metadata: &BTreeMap<String, String>,
    storage: &mut dyn Storage,
) -> Result<Option<R>, EngineError> {
    let Some(name) = metadata.get("role") else { return Ok(None) };
    storage.get(&role_row(name))?.map(|row| decode(&row.value)).transpose()
}

/// The facts about a caller that an operator can select as token metadata.
pub struct MetadataFields {
    /// What `default` stands for.
    pub default: &'static [&'static str],
    /// The other fields.
    pub optional: &'static [&'static str],
}

impl MetadataFields {
    /// The default selection.
    pub fn defaults(&self) -> List {
        List(self.default.iter().map(|&field| field.to_owned()).collect())
    }

    /// Expands `default` in the selection named `setting`, and sorts any other selection.
    ///
    /// # Errors
    /// The selection has an unknown field.
    pub fn resolve(&self, setting: &str, selection: &mut List) -> Result<(), EngineError> {
        if selection.0 == ["default"] {
            *selection = self.defaults();
        } else if *selection != self.defaults() {
            selection.normalize();
        }
        let available = [self.default, self.optional].concat();
        require!(
            selection.iter().all(|field| available.contains(&field.as_str())),
            "invalid '{setting}': \"{:.200}\" contains an unavailable field, please select from '{}'",
            selection.0.join(","),
            available.join(", ")
        );
        Ok(())
    }

    /// The selected `facts` that are not empty, and the role's name.
    pub fn select(
        selection: &List,
        role: &str,
        facts: &[(&str, &str)],
    ) -> BTreeMap<String, String> {
        let selected =
            facts.iter().filter(|(name, value)| selection.has(name) && !value.is_empty());
        let selected = selected.map(|&(name, value)| (name.to_owned(), value.to_owned()));
        selected.chain([("role".to_owned(), role.to_lowercase())]).collect()
    }
}
