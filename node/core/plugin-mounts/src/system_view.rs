//! What a plugin can learn about its mount, its namespace and the cluster.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use conclave_kernel::identity::{self, ENTITY_ALIASES, alias_metadata, membership};
use conclave_kernel::transaction::{self, ATTEMPTS_MAX};
use conclave_kernel::{Error, ids, namespaces, password_policy, wrapping};
use prost::Message;
use serde_json::Value;

use crate::scope::{Scope, too_many_conflicts};
use crate::wire::{self, Expiring, Text, decode, to_ms, to_ns};

/// Vault's flags for "performance replication is disabled" and "disaster recovery is disabled".
const REPLICATION_DISABLED: i64 = 1 << 12 | 1 << 13;

const IDENTITY_TOKEN_TTL_S: u64 = 3600;

/// Serves a method of the system view; `None` if it is unknown.
pub(crate) async fn serve(
    scope: &Scope,
    api_version: &str,
    method: &str,
    request: Bytes,
) -> Result<Option<Vec<u8>>, Error> {
    let kernel = scope.kernel()?;
    let table = kernel.mounts.at(&mut scope.begin()?)?;
    let enabled = table.by_id(&scope.mount.id);
    let mount = enabled.unwrap_or(&scope.mount);
    let number = |value: i64| wire::Number { value }.encode_to_vec();
    Ok(Some(match method {
        "DefaultLeaseTTL" => number(to_ns(mount.default_ttl_ms(&kernel.settings))),
        "MaxLeaseTTL" => number(to_ns(mount.max_ttl_ms(&kernel.settings))),
        "Tainted" => number(enabled.is_none().into()),
        "CachingDisabled" => number(mount.force_no_cache.into()),
        "LocalMount" => number(mount.local.into()),
        "MlockEnabled" => number(0),
        "ReplicationState" => number(REPLICATION_DISABLED),
        "ClusterInfo" => {
            wire::Cluster { id: ids::format_uuid(&kernel.barrier.cluster_id()) }.encode_to_vec()
        }
        "PluginEnv" => {
            let (version, build) = api_version.split_once('+').unwrap_or((api_version, ""));
            let environment = wire::Environment { version: version.into(), build: build.into() };
            wire::EnvironmentReply { environment: Some(environment) }.encode_to_vec()
        }
        "EntityInfo" => {
            wire::EntityReply { entity: entity(scope, decode(request)?)? }.encode_to_vec()
        }
        "GroupsForEntity" => {
            wire::Groups { groups: groups(scope, decode(request)?)? }.encode_to_vec()
        }
        "GeneratePasswordFromPolicy" => password(scope, decode(request)?)?.encode_to_vec(),
        "GenerateIdentityToken" => identity_token(scope, decode(request)?).await?.encode_to_vec(),
        "ResponseWrapData" => {
            wire::Wrapped { info: Some(wrap(scope, decode(request)?).await?) }.encode_to_vec()
        }
        // Plugins call this whenever a configuration has no schedule.
        "DeregisterRotationJob" => Vec::new(),
        "RegisterRotationJob" | "RegisterRotationJobWithResponse" | "GetRotationInformation" => {
            return Err(Error::invalid("Vault Enterprise's rotation manager is not supported"));
        }
        _ => return Ok(None),
    }))
}

fn entity(scope: &Scope, Text { text: id }: Text) -> Result<Option<wire::Entity>, Error> {
    let tx = &mut scope.begin()?;
    let Some(entity) = identity::entity(tx, &id)? else { return Ok(None) };
    let (table, mut aliases) = (scope.kernel()?.mounts.at(tx)?, Vec::new());
    for id in entity.alias_ids {
        let Some(alias) = ENTITY_ALIASES.load(tx, &id)? else { continue };
        aliases.push(wire::Alias {
            mount_type: table.by_accessor(&alias.accessor).unwrap_or_default().1.to_owned(),
            mount_accessor: alias.accessor,
            name: alias.name,
            metadata: alias_metadata::load(tx, &id)?.metadata,
            id,
            namespace_id: namespace_id(scope),
            custom_metadata: alias.custom_metadata,
        });
    }
    Ok(Some(wire::Entity {
        id: entity.id,
        name: entity.name,
        aliases,
        metadata: entity.metadata,
        is_disabled: entity.disabled,
        namespace_id: namespace_id(scope),
    }))
}

fn groups(scope: &Scope, Text { text: id }: Text) -> Result<Vec<wire::Group>, Error> {
    let tx = &mut scope.begin()?;
    let Some(entity) = identity::entity(tx, &id)? else { return Ok(Vec::new()) };
    let above = membership::above(tx, &entity.id)?;
    let groups = above.direct.into_iter().chain(above.inherited).map(|group| wire::Group {
        id: group.id,
        name: group.name,
        metadata: group.metadata,
        namespace_id: namespace_id(scope),
    });
    Ok(groups.collect())
}

fn namespace_id(scope: &Scope) -> String {
    namespaces::display_id(&namespaces::stored_id(scope.namespace))
}

fn password(scope: &Scope, Text { text: name }: Text) -> Result<Text, Error> {
    let missing = || Error::invalid(format!("password policy {name:?} does not exist"));
    let policy = password_policy::load(&mut scope.begin()?, &name)?.ok_or_else(missing)?;
    Ok(Text { text: policy.generate(scope.kernel()?.ports.rng.as_ref())?.to_string() })
}

async fn identity_token(scope: &Scope, request: Expiring) -> Result<Expiring, Error> {
    scope.check_owner(&mut scope.begin()?)?;
    let ttl_s = u64::try_from(request.ttl).ok().filter(|ttl| *ttl > 0);
    let (kernel, ttl) =
        (scope.kernel()?, Duration::from_secs(ttl_s.unwrap_or(IDENTITY_TOKEN_TTL_S)));
    let token =
        kernel.sign_workload_token(scope.namespace, &scope.mount, &request.text, ttl).await?;
    Ok(Expiring { ttl: lifetime_s(&token).unwrap_or(request.ttl), text: token.to_string() })
}

/// The TTL of a signed token, which its key may have shortened.
fn lifetime_s(token: &str) -> Option<i64> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    Some(claims["exp"].as_i64()? - claims["iat"].as_i64()?)
}

async fn wrap(scope: &Scope, request: Expiring) -> Result<wire::WrapInfo, Error> {
    let (kernel, data, ttl_ms) = (scope.kernel()?, Bytes::from(request.text), to_ms(request.ttl));
    if ttl_ms == 0 {
        return Err(Error::invalid("the wrapping TTL must be positive"));
    }
    for _ in 0..ATTEMPTS_MAX {
        let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
        kernel.enter(&mut tx, scope.namespace)?;
        scope.check_owner(&mut tx)?;
        let info = wrapping::wrap_data(&kernel, data.clone(), ttl_ms, now_ms, &mut tx).await?;
        if scope.commit(tx).await? {
            let info: Value = serde_json::from_slice(&info).unwrap_or_default();
            let text = |name: &str| info[name].as_str().unwrap_or_default().to_owned();
            return Ok(wire::WrapInfo {
                ttl_ns: to_ns(info["ttl"].as_u64().unwrap_or(0) * 1000),
                token: text("token"),
                accessor: text("accessor"),
                created: Some(wire::Time::from_ms(kernel.wall_ms())),
                format: String::new(),
                path: text("creation_path"),
            });
        }
    }
    Err(too_many_conflicts())
}
