//! `config/client`, `config/identity` and `config/sts`.

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use conclave_provider::{List, MetadataFields, Setting, View, read_row, require, settings};

use super::accounts::Accounts;
use crate::access::{Access, Client};
use crate::keys::RootConfig;

settings! {
    pub(crate) struct Config, ConfigRequest {
        /// A custom EC2 endpoint.
        endpoint: String = 1,
        /// How often a throttled call is retried; -1 retries for five seconds.
        max_retries: i64 = 2,
        /// The value that logins must sign in the `X-Vault-AWS-IAM-Server-ID` header.
        iam_server_id_header_value: String = 3,
        /// Additional `X-Amz-` headers that a login may contain.
        #[schemars(transform = Meaning::Bound)]
        allowed_sts_header_values: List = 4,
        /// Send each login to the STS endpoint of the region that it was signed for.
        use_sts_region_from_client: bool = 5,
    }
    flatten {
        access: Access = 6,
    }
}

settings! {
    pub(crate) struct IdentityConfig, IdentityRequest {
        /// The alias of IAM logins: `role_id`, `unique_id`, `canonical_arn` or `full_arn`.
        #[schemars(transform = Hint::OneOf(&["role_id", "unique_id", "canonical_arn", "full_arn"]))]
        iam_alias: String = 1,
        /// The metadata of IAM logins.
        iam_metadata: List = 2,
        /// The alias of EC2 logins: `role_id`, `instance_id` or `image_id`.
        #[schemars(transform = Hint::OneOf(&["role_id", "instance_id", "image_id"]))]
        ec2_alias: String = 3,
        /// The metadata of EC2 logins.
        ec2_metadata: List = 4,
    }
}

settings! {
    pub(crate) struct StsRole, StsRoleRequest {
        /// The role to assume for lookups in this account.
        sts_role: String = 1,
        /// The external ID that the role requires.
        external_id: String = 2,
    }
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: ConfigRequest,
) -> Result<Response, EngineError> {
    let old = Accounts::load(&mut cx)?;
    let mut config = old.config.clone();
    config.update(body)?;
    for name in &mut config.allowed_sts_header_values.0 {
        *name = canonical_header_name(name);
    }
    let response = config.access.accept(&mut cx, &old.config.access).await?;
    cx.store(Config::ROW, &config).map(|()| response)
}

/// `X-Amz-Date` for `x-amz-DATE`.
fn canonical_header_name(name: &str) -> String {
    let mut words = Vec::from_iter(name.split('-').map(str::to_ascii_lowercase));
    words.iter_mut().filter_map(|word| word.get_mut(..1)).for_each(str::make_ascii_uppercase);
    words.join("-")
}

pub(crate) async fn read_sts(cx: Context<'_>) -> Result<Json<View<StsRole>>, EngineError> {
    let Json(role) = read_row(cx).await?;
    Ok(Json(View::of(&role).without_empty(&["external_id"])))
}

pub(crate) async fn write_sts(
    mut cx: Context<'_>,
    body: StsRoleRequest,
) -> Result<(), EngineError> {
    let mut role: StsRole = cx.load(&cx.request.path)?.unwrap_or_default();
    role.update(body)?;
    require!(!role.sts_role.is_empty(), "'sts_role' is required");
    cx.store(&cx.request.path, &role)
}

pub(crate) async fn read_identity(
    mut cx: Context<'_>,
) -> Result<Json<IdentityConfig>, EngineError> {
    IdentityConfig::load(&mut cx).map(Json)
}

pub(crate) async fn write_identity(
    mut cx: Context<'_>,
    body: IdentityRequest,
) -> Result<(), EngineError> {
    let mut config = IdentityConfig::load(&mut cx)?;
    config.update(body)?;
    require!(
        matches!(&*config.iam_alias, "role_id" | "unique_id" | "canonical_arn" | "full_arn"),
        "'iam_alias' must be role_id, unique_id, canonical_arn or full_arn, not \"{:.64}\"",
        config.iam_alias
    );
    require!(
        matches!(&*config.ec2_alias, "role_id" | "instance_id" | "image_id"),
        "'ec2_alias' must be role_id, instance_id or image_id, not \"{:.64}\"",
        config.ec2_alias
    );
    IAM_METADATA.resolve("iam_metadata", &mut config.iam_metadata)?;
    EC2_METADATA.resolve("ec2_metadata", &mut config.ec2_metadata)?;
    cx.store(&cx.request.path, &config)
}

impl IdentityConfig {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        Ok(cx.load("config/identity")?.unwrap_or_else(|| Self {
            iam_alias: "role_id".into(),
            iam_metadata: IAM_METADATA.defaults(),
            ec2_alias: "role_id".into(),
            ec2_metadata: EC2_METADATA.defaults(),
        }))
    }
}

impl RootConfig for Config {
    const ROW: &str = "config/client";

    fn access(&mut self) -> &mut Access {
        &mut self.access
    }

    async fn client(cx: &mut Context<'_>) -> Result<Client, EngineError> {
        Accounts::load(cx)?.own_client(cx).await
    }
}

const IAM_METADATA: MetadataFields = MetadataFields {
    default: &["account_id", "auth_type"],
    optional: &[
        "canonical_arn",
        "client_arn",
        "client_user_id",
        "inferred_aws_region",
        "inferred_entity_id",
        "inferred_entity_type",
    ],
};

const EC2_METADATA: MetadataFields = MetadataFields {
    default: &["account_id", "auth_type"],
    optional: &["ami_id", "instance_id", "region"],
};
