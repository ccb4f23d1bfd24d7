//! Reads an object in a form that is the same on Vault and Conclave.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::fields::{self, is_unset, pick, text};
use crate::{Kind, mounts};

/// One namespace of a server. A path or route that it lacks reads as absent.
pub trait Server {
    /// Whether it is Conclave, which reports the revisions of hidden data.
    fn is_conclave(&self) -> bool;

    /// The `data` of a response.
    fn read(&self, path: &str) -> impl Future<Output = Result<Option<Box<RawValue>>, Refusal>>;

    /// All names in a directory.
    fn list(&self, path: &str) -> impl Future<Output = Result<Vec<String>, Refusal>>;
}

/// Why a read failed.
#[derive(Debug)]
pub enum Refusal {
    /// The status was 400, which some routes return until they are configured.
    Invalid(String),
    /// Any other failure.
    Failed(String),
}

impl Refusal {
    /// The cause.
    pub fn into_message(self) -> String {
        let (Self::Invalid(message) | Self::Failed(message)) = self;
        message
    }
}

/// The field of a view that stands for the data that cannot be read.
pub const HIDDEN: &str = "stored data";

/// The fields of an object that only a change affects; `None` if it does not exist.
///
/// # Errors
/// The server refuses a read.
pub async fn view(server: &impl Server, kind: Kind, path: &str) -> Result<Option<Value>, Refusal> {
    let object = match kind {
        Kind::Token
        | Kind::SecretId
        | Kind::Lease
        | Kind::Certificate
        | Kind::Revocation
        | Kind::Storage => Some(json!({})),
        // With the path, equal secrets have different digests.
        Kind::Value => {
            let secret = server.read(path).await?;
            secret.map(|secret| json!({"value": format!("{path} {}", exact(&secret))}))
        }
        _ => match read(server, path).await {
            Err(Refusal::Invalid(_)) if kind == Kind::Opaque => None,
            object => object?,
        },
    };
    let Some(object) = object else { return Ok(None) };
    let mut view = select(kind, &object);
    if kind == Kind::AppRole {
        let id = read(server, &format!("{path}/role-id")).await?;
        view["role_id"] = id.unwrap_or_default()["role_id"].take();
    }
    let has_credentials = WITH_CREDENTIALS.iter().any(|field| !is_unset(&object[field]));
    if has_credentials || matches!(kind, Kind::User | Kind::Opaque | Kind::Storage) {
        let path = format!("sys/import/revision/{}", path.trim_end_matches('/'));
        view[HIDDEN] = match server.is_conclave() {
            true => read(server, &path).await?.unwrap_or_default(),
            false => true.into(),
        };
    }
    Ok(Some(view))
}

pub(crate) async fn read(server: &impl Server, path: &str) -> Result<Option<Value>, Refusal> {
    let Some(data) = server.read(path).await? else { return Ok(None) };
    let object = serde_json::from_str(data.get()).ok().filter(Value::is_object);
    // Its view can lack a restriction, so it must not be copied.
    if object.as_ref().is_some_and(|object| object["closed_by_import"] == true) {
        return Err(Refusal::Invalid("the import closed this object".into()));
    }
    object.map(Some).ok_or_else(|| Refusal::Failed("the response is not an object".into()))
}

pub(crate) fn select(kind: Kind, object: &Value) -> Value {
    let mut view = match kind {
        Kind::Namespace => pick(object, &["id", "custom_metadata"]),
        Kind::Mount => fields::writable(&object["config"]),
        Kind::Policy => pick(object, &["policy"]),
        Kind::Secret => pick(
            object,
            &["max_versions", "cas_required", "delete_version_after", "custom_metadata"],
        ),
        Kind::Entity => pick(object, &["name", "policies", "metadata", "disabled"]),
        Kind::Group => pick(object, &["name", "policies", "metadata", "type"]),
        Kind::Alias => pick(object, &["name", "mount_accessor", "canonical_id", "custom_metadata"]),
        _ => fields::writable(object),
    };
    match kind {
        Kind::Mount => {
            view["type"] = json!([mounts::kind(object), mounts::kv_version(object)]);
            view["description"] = object["description"].clone();
            // The import gives the token mount another accessor.
            if mounts::kind(object) != "token" {
                view["accessor"] = object["accessor"].clone();
            }
        }
        Kind::Policy => {
            if let Ok(time) = text(object, "expiration").parse::<Timestamp>() {
                view["expiration"] = format!("{time:.0}").into();
            }
        }
        Kind::Secret => add_versions(&mut view, object),
        // Logins decide the members of an external group.
        Kind::Group if object["type"] == "internal" => {
            for field in ["member_entity_ids", "member_group_ids"] {
                view[field] = object[field].clone();
            }
        }
        // A static role counts down to its next rotation.
        Kind::Opaque if object["username"].is_string() => view["ttl"] = Value::Null,
        Kind::TransitKey => {
            view["backup_info"] = Value::Null;
            for (number, key) in fields::entries(&object["keys"]).filter(|it| it.1.is_object()) {
                view["keys"][number] = public_version(key);
            }
        }
        _ => {}
    }
    view
}

/// A version of an asymmetric key. The servers differ in the precision of times and in empty fields.
fn public_version(key: &Value) -> Value {
    let created = text(key, "creation_time").parse().ok().map(Timestamp::as_second);
    json!([created, text(key, "public_key").trim(), text(key, "certificate_chain").trim()])
}

/// The data of a version never changes, so the time of its creation identifies it.
fn add_versions(view: &mut Value, metadata: &Value) {
    let time = |object: &Value, field: &str| -> Value {
        text(object, field).parse().ok().map(Timestamp::as_millisecond).into()
    };
    view["created_time"] = time(metadata, "created_time");
    for (number, version) in fields::entries(&metadata["versions"]) {
        view[format!("version {number}")] = json!([time(version, "created_time")]);
        view[format!("deletion of {number}")] =
            if version["destroyed"] == true { true.into() } else { time(version, "deletion_time") };
    }
}

/// JSON text without differences in layout. Numbers keep all their digits.
fn exact(secret: &RawValue) -> String {
    fn nested(text: &str, depth: usize) -> String {
        let inner = |value: &RawValue| nested(value.get(), depth + 1);
        if depth > DEPTH_MAX {
            text.to_owned()
        } else if let Ok(object) = serde_json::from_str::<BTreeMap<String, &RawValue>>(text) {
            let pairs = object.into_iter().map(|(key, it)| format!("{}:{}", json!(key), inner(it)));
            format!("{{{}}}", Vec::from_iter(pairs).join(","))
        } else if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
            format!("[{}]", Vec::from_iter(items.into_iter().map(inner)).join(","))
        } else {
            let string = serde_json::from_str::<String>(text);
            string.map_or_else(|_| text.to_owned(), |string| json!(string).to_string())
        }
    }
    nested(secret.get(), 0)
}

/// An object that sets one of these has credentials that cannot be read.
const WITH_CREDENTIALS: [&str; 3] = ["oidc_client_id", "token_reviewer_jwt_set", "persist_app"];
const DEPTH_MAX: usize = 32;
