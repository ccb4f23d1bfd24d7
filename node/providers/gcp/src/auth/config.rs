//! The auth method's configuration.

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use conclave_provider::{List, MetadataFields, Setting, View, require, settings};
use prost::Message;

use crate::access::{Access, Config, KEY_FIELDS, ROW};

settings! {
    pub(crate) struct AuthConfig, ConfigRequest {
        /// The alias of IAM logins: `role_id`, the default, or `unique_id`.
        #[schemars(transform = Hint::OneOf(&["role_id", "unique_id"]))]
        iam_alias: String = 1,
        /// The metadata of IAM logins.
        iam_metadata: List = 2,
        /// The alias of GCE logins: `role_id`, the default, or `instance_id`.
        #[schemars(transform = Hint::OneOf(&["role_id", "instance_id"]))]
        gce_alias: String = 3,
        /// The metadata of GCE logins.
        gce_metadata: List = 4,
        /// The URL of Google's signing keys. Deprecated; use `custom_endpoint`.
        google_certs_endpoint: String = 5,
    }
    flatten {
        access: Access = 6,
    }
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<View<AuthConfig>>, EngineError> {
    let view = View::of(&cx.load(ROW)?.unwrap_or_else(AuthConfig::new)).without_empty(&KEY_FIELDS);
    Ok(Json(view.without_empty(&[
        "custom_endpoint",
        "gce_alias",
        "google_certs_endpoint",
        "iam_alias",
        "service_account_email",
    ])))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: ConfigRequest,
) -> Result<Response, EngineError> {
    let old = cx.load(ROW)?.unwrap_or_else(AuthConfig::new);
    let mut config = old.clone();
    config.update(body)?;
    require!(
        matches!(&*config.iam_alias, "" | "role_id" | "unique_id"),
        "'iam_alias' must be role_id or unique_id, not \"{:.64}\"",
        config.iam_alias
    );
    require!(
        matches!(&*config.gce_alias, "" | "role_id" | "instance_id"),
        "'gce_alias' must be role_id or instance_id, not \"{:.64}\"",
        config.gce_alias
    );
    IAM_METADATA.resolve("iam_metadata", &mut config.iam_metadata)?;
    GCE_METADATA.resolve("gce_metadata", &mut config.gce_metadata)?;
    let response = config.access.accept(&mut cx, &old.access).await?;
    cx.store(ROW, &config).map(|()| response)
}

/// Adopts the default configuration, which the old cluster stored with its first role. Logins need
/// the row, and the core cannot offer it for a restore, because a read shows the same without it.
pub(crate) fn adopt_default(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), EngineError> {
    let default = AuthConfig::new();
    let is_default = lost.value.as_deref() == Some(&default.encode_to_vec()[..]);
    if is_default && !cx.storage().contains(ROW)? {
        cx.store(ROW, &default)?;
        lost.ignore();
    }
    Ok(())
}

impl AuthConfig {
    pub(crate) fn new() -> Self {
        Self {
            iam_metadata: IAM_METADATA.defaults(),
            gce_metadata: GCE_METADATA.defaults(),
            ..Self::default()
        }
    }
}

impl Config for AuthConfig {
    fn access(&mut self) -> &mut Access {
        &mut self.access
    }
}

const IAM_METADATA: MetadataFields = MetadataFields {
    default: &["project_id", "role", "service_account_id", "service_account_email"],
    optional: &[],
};

const GCE_METADATA: MetadataFields = MetadataFields {
    default: &[
        "instance_creation_timestamp",
        "instance_id",
        "instance_name",
        "project_id",
        "project_number",
        "role",
        "service_account_id",
        "service_account_email",
        "zone",
    ],
    optional: &[],
};
