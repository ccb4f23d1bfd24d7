//! The auth method's configuration.

use conclave_mount::{Context, EngineError};
use conclave_provider::{List, MetadataFields, Setting, require, settings};

use crate::access::{Access, Config, ROW};

settings! {
    pub(crate) struct AuthConfig, ConfigRequest {
        /// The alias of IAM logins: `role_id` or `unique_id`.
        iam_alias: String = 1,
        /// The metadata of IAM logins.
        iam_metadata: List = 2,
        /// The alias of GCE logins: `role_id` or `instance_id`.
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

pub(crate) async fn write(mut cx: Context<'_>, body: ConfigRequest) -> Result<(), EngineError> {
    let mut config = cx.load(ROW)?.unwrap_or_else(AuthConfig::new);
    config.update(body)?;
    require!(
        matches!(&*config.iam_alias, "role_id" | "unique_id"),
        "'iam_alias' must be role_id or unique_id"
    );
    require!(
        matches!(&*config.gce_alias, "role_id" | "instance_id"),
        "'gce_alias' must be role_id or instance_id"
    );
    IAM_METADATA.resolve("iam_metadata", &mut config.iam_metadata)?;
    GCE_METADATA.resolve("gce_metadata", &mut config.gce_metadata)?;
    config.access.accept(&mut cx).await?;
    cx.store(ROW, &config)
}

impl AuthConfig {
    pub(crate) fn new() -> Self {
        Self {
            iam_alias: "role_id".into(),
            iam_metadata: IAM_METADATA.defaults(),
            gce_alias: "role_id".into(),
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
