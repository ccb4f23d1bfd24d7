//! The auth method's configuration and roles.

use conclave_cloud::Cloud;
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json};
use conclave_provider::{
    AliasMetadata, List, Seconds, Setting, TokenSettings, View, read_row, require, settings,
};

use crate::access::{Access, Config, ROW, cloud};

settings! {
    pub(crate) struct AuthConfig, ConfigRequest {
        /// The audience that tokens must have, such as `https://management.azure.com/`.
        #[schemars(transform = Hint::Essential(4))]
        resource: String = 1,
        /// How often a throttled call is retried. Defaults to 3.
        max_retries: i64 = 2,
        /// The delay before the first retry. Defaults to 4 seconds; it is read in nanoseconds.
        retry_delay: Seconds = 3,
        /// The longest delay between retries. Defaults to one minute; it is read in nanoseconds.
        max_retry_delay: Seconds = 4,
    }
    flatten {
        access: Access = 5,
    }
}

settings! {
    pub(crate) struct Role, RoleRequest {
        /// The object IDs of the allowed service principals, or `*`.
        #[schemars(transform = Hint::Essential(1), transform = Meaning::Bound)]
        bound_service_principal_ids: List = 1,
        /// The caller must be in one of these groups; `*` allows any.
        #[schemars(transform = Hint::Essential(2), transform = Meaning::Bound)]
        bound_group_ids: List = 2,
        /// The allowed subscriptions of the caller's resource.
        #[schemars(transform = Meaning::Bound)]
        bound_subscription_ids: List = 3,
        /// The allowed resource groups of the caller's resource.
        #[schemars(transform = Meaning::Bound)]
        bound_resource_groups: List = 4,
        /// The allowed locations of the caller's resource.
        #[schemars(transform = Meaning::Bound)]
        bound_locations: List = 5,
        /// The allowed scale sets of the caller's virtual machine. Names may contain `*`.
        #[schemars(transform = Meaning::Bound)]
        bound_scale_sets: List = 6,
    }
    flatten {
        token: TokenSettings = 7,
        alias: AliasMetadata = 8,
    }
}

pub(crate) async fn read_config(cx: Context<'_>) -> Result<Json<View<AuthConfig>>, EngineError> {
    let Json(config) = read_row::<AuthConfig>(cx).await?;
    let [first, longest] = [config.retry_delay, config.max_retry_delay]
        .map(|delay| delay.0.saturating_mul(NANOSECONDS));
    Ok(Json(View::of(&config).with("retry_delay", first).with("max_retry_delay", longest)))
}

pub(crate) async fn write_config(
    mut cx: Context<'_>,
    body: ConfigRequest,
) -> Result<(), EngineError> {
    let old = cx.load(ROW)?.unwrap_or(AuthConfig {
        max_retries: 3,
        retry_delay: Seconds(4),
        max_retry_delay: Seconds(60),
        access: Access::new(),
        ..AuthConfig::default()
    });
    let mut config = old.clone();
    config.update(body)?;
    // A client that writes back what it has read sends nanoseconds.
    for Seconds(delay) in [&mut config.retry_delay, &mut config.max_retry_delay] {
        if *delay >= NANOSECONDS {
            *delay /= NANOSECONDS;
        }
    }
    require!(!config.access.tenant_id.is_empty(), "'tenant_id' is required");
    require!(!config.resource.is_empty(), "'resource' is required");
    config.access.accept(&mut cx, &old.access).await?;
    cx.store(ROW, &config)
}

pub(crate) async fn write_role(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let mut role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    role.update(body)?;
    let identities = [&role.bound_service_principal_ids, &role.bound_group_ids];
    require!(
        role.binds_resource() || identities.iter().any(|list| !list.is_empty()),
        "must have at least one bound constraint when creating/updating a role"
    );
    require!(
        !identities.iter().all(|list| list.has("*")),
        "'bound_service_principal_ids' and 'bound_group_ids' cannot both be *"
    );
    cx.store(&cx.request.path, &role)
}

impl Config for AuthConfig {
    fn access(&mut self) -> &mut Access {
        &mut self.access
    }

    fn cloud(&self, cx: &Context<'_>) -> Cloud {
        let cloud = cloud(cx).with_max_retries(self.max_retries.max(0));
        cloud.with_backoff(self.retry_delay.duration(), self.max_retry_delay.duration())
    }
}

impl Role {
    pub(crate) fn binds_resource(&self) -> bool {
        !(self.bound_subscription_ids.is_empty()
            && self.bound_resource_groups.is_empty()
            && self.bound_locations.is_empty()
            && self.bound_scale_sets.is_empty())
    }
}

/// In one second.
const NANOSECONDS: u64 = 1_000_000_000;
