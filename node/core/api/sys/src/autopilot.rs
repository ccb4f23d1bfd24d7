//! The routes of autopilot and of scheduled backups. The node runtime does the work of both.

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::{Context, Endpoint, get, list, post};
use conclave_kernel::internal::{Data, typed};
use conclave_kernel::{Error, Response, rows};
use conclave_mount::effects::{CHANGES, SHOWS};
use conclave_mount::fields::{Boolean, DurationMs, Integer};
use conclave_mount::format_duration;
use conclave_routes::status::{AUTOPILOT_STATE, ClusterState};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        typed(AUTOPILOT_STATE, "Read member health and failure tolerance.", state).does(SHOWS),
        get(CONFIGURATION, "Read the autopilot configuration.", read).does(SHOWS),
        post(CONFIGURATION, "Configure autopilot.", write).does(CHANGES).controls(),
        list("sys/storage/raft/snapshot-auto/config", "List the backup schedules.", list_backups)
            .does(SHOWS),
        get(
            "sys/storage/raft/snapshot-auto/status/:name",
            "Read the status of a backup schedule.",
            backup_status,
        )
        .does(SHOWS),
    ]
}

/// The autopilot configuration, as it is stored. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct AutopilotConfig {
    /// Whether the leader removes dead members.
    #[prost(bool, tag = "1")]
    pub cleanup_dead_servers: bool,
    /// A member is unhealthy after this long without contact.
    #[prost(uint64, required, tag = "2", default = "10000")]
    pub last_contact_threshold_ms: u64,
    /// A member is dead after this long without contact.
    #[prost(uint64, required, tag = "3", default = "86400000")]
    pub dead_server_threshold_ms: u64,
    /// A member is unhealthy if it lags by more log entries.
    #[prost(uint64, required, tag = "4", default = "1000")]
    pub max_trailing_logs: u64,
    /// Removing dead members leaves at least this many voters.
    #[prost(uint64, tag = "5")]
    pub min_quorum: u64,
    /// How long a learner must be healthy before it is promoted.
    #[prost(uint64, tag = "6")]
    pub stabilization_ms: u64,
    /// It has no effect, and is stored only for clients that read it back.
    #[prost(bool, tag = "7")]
    pub disable_upgrade_migration: bool,
}

async fn state(cx: &mut Context<'_>) -> Result<Data<ClusterState>, Error> {
    let state = serde_json::from_value(cx.kernel.operator.autopilot_state().await?);
    Data::new(&state.map_err(|_| Error::internal("autopilot's state has an unexpected form"))?)
}

fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let config = autopilot_config(cx.tx)?;
    Response::json(&json!({
        "cleanup_dead_servers": config.cleanup_dead_servers,
        "last_contact_threshold": format_duration(config.last_contact_threshold_ms),
        "dead_server_last_contact_threshold": format_duration(config.dead_server_threshold_ms),
        "max_trailing_logs": config.max_trailing_logs,
        "min_quorum": config.min_quorum,
        "server_stabilization_time": format_duration(config.stabilization_ms),
        "disable_upgrade_migration": config.disable_upgrade_migration,
    }))
}

fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let mut config = body.apply_to(&autopilot_config(cx.tx)?);
    config.disable_upgrade_migration &= cx.kernel.operator.feature_level() >= MIGRATION_FLAG_LEVEL;
    validate(&config)?;
    rows::write(cx.tx, &rows::autopilot(), &config)?;
    let warning = (body.disable_upgrade_migration == Some(Boolean(true)))
        .then(|| "disable_upgrade_migration has no effect: there is no upgrade migration".into());
    Ok(Response { warnings: Vec::from_iter(warning), ..Response::empty() })
}

fn validate(config: &AutopilotConfig) -> Result<(), Error> {
    if config.cleanup_dead_servers && config.min_quorum < 3 {
        return Err(Error::invalid("min_quorum must be at least 3 with cleanup_dead_servers"));
    }
    if config.dead_server_threshold_ms < config.last_contact_threshold_ms.max(DEAD_MS_MIN) {
        return Err(Error::invalid(format!(
            "dead_server_last_contact_threshold must be at least last_contact_threshold, and at \
             least {}",
            format_duration(DEAD_MS_MIN)
        )));
    }
    Ok(())
}

/// Reads the stored configuration, or the default.
pub fn autopilot_config(tx: &mut Transaction) -> Result<AutopilotConfig, Error> {
    Ok(rows::read(tx, &rows::autopilot())?.unwrap_or_default())
}

fn list_backups(cx: &mut Context<'_>) -> Result<Response, Error> {
    let schedules = cx.kernel.operator.backup_statuses()?;
    if schedules.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": Vec::from_iter(schedules.keys()), "key_info": schedules}))
}

fn backup_status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let schedules = cx.kernel.operator.backup_statuses()?;
    Response::json(schedules.get(cx.name()).ok_or_else(Error::not_found)?)
}

#[derive(Deserialize, JsonSchema)]
struct Body {
    /// Whether to remove dead members. Requires `min_quorum`.
    cleanup_dead_servers: Option<Boolean>,
    /// Time without contact after which a member is unhealthy.
    last_contact_threshold: Option<DurationMs>,
    /// Time without contact after which a member is dead.
    dead_server_last_contact_threshold: Option<DurationMs>,
    /// Log entries by which a healthy member may lag.
    max_trailing_logs: Option<Integer>,
    /// Number of voters that must remain when a dead one is removed.
    min_quorum: Option<Integer>,
    /// Time for which a new member must be healthy to vote.
    server_stabilization_time: Option<DurationMs>,
    /// Has no effect: there is no upgrade migration.
    disable_upgrade_migration: Option<Boolean>,
}

impl Body {
    /// Go clients send 0 for fields that they do not set, so a limit of 0 keeps its value.
    fn apply_to(&self, old: &AutopilotConfig) -> AutopilotConfig {
        let limit = |new: Option<u64>, old| new.filter(|new| *new > 0).unwrap_or(old);
        let ms = |field: Option<DurationMs>| field.map(|duration| duration.0);
        let count = |field: Option<Integer>| field.map(|number| number.0);
        let contact = ms(self.last_contact_threshold);
        let dead = ms(self.dead_server_last_contact_threshold);
        let cleanup = self.cleanup_dead_servers.map(|flag| flag.0);
        AutopilotConfig {
            cleanup_dead_servers: cleanup.unwrap_or(old.cleanup_dead_servers),
            last_contact_threshold_ms: limit(contact, old.last_contact_threshold_ms),
            dead_server_threshold_ms: limit(dead, old.dead_server_threshold_ms),
            max_trailing_logs: limit(count(self.max_trailing_logs), old.max_trailing_logs),
            min_quorum: limit(count(self.min_quorum), old.min_quorum),
            stabilization_ms: ms(self.server_stabilization_time).unwrap_or(old.stabilization_ms),
            disable_upgrade_migration: self
                .disable_upgrade_migration
                .map_or(old.disable_upgrade_migration, |flag| flag.0),
        }
    }
}

const CONFIGURATION: &str = "sys/storage/raft/autopilot/configuration";
/// Several health checks must fail before a member counts as dead.
const DEAD_MS_MIN: u64 = 5000;
const MIGRATION_FLAG_LEVEL: u32 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let config = AutopilotConfig {
            cleanup_dead_servers: true,
            last_contact_threshold_ms: 2,
            dead_server_threshold_ms: 3,
            max_trailing_logs: 4,
            min_quorum: 5,
            stabilization_ms: 6,
            disable_upgrade_migration: true,
        };
        assert_eq!(hex::encode(config.encode_to_vec()), "0801100218032004280530063801");
    }
}
