//! The status of each schedule, which is stored in the cluster for the next leader.

use conclave_core::Error;
use conclave_core::internal::BACKUP_STATUS_PREFIX;
use conclave_core::reserve::{self, Claim};
use prost::Message as _;

use crate::backup::ScheduleStatus;
use crate::base::Base;
use crate::config::Schedule;

pub(super) fn load(base: &Base, schedule: &Schedule) -> Result<ScheduleStatus, Error> {
    decode(base.core()?.cluster_secret(&record_name(schedule))?.unwrap_or_default().as_slice())
}

pub(super) async fn store(
    base: &Base,
    schedule: &Schedule,
    status: &ScheduleStatus,
) -> Result<(), Error> {
    let (core, name) = (base.core()?, record_name(schedule));
    let value = status.encode_to_vec().into();
    // On a full disk, the status must still report that backups fail.
    reserve::scope(Claim::Unlimited, Box::pin(core.put_cluster_secret(&name, &value))).await
}

/// Closes an attempt that this leader is not running. Its node died or was sealed, or the status
/// was restored from a scheduled backup, which always contains its own start.
pub(super) async fn abandon_attempt(base: &Base, schedule: &Schedule) -> Result<(), Error> {
    let (core, name) = (base.core()?, record_name(schedule));
    // A new leader may not have applied the attempt's end yet, and must not overwrite it.
    let update = core.update_cluster_secret(&name, |stored| {
        let mut status = decode(stored)?;
        status.abandon();
        Ok(status.encode_to_vec())
    });
    reserve::scope(Claim::Unlimited, Box::pin(update)).await
}

fn decode(stored: &[u8]) -> Result<ScheduleStatus, Error> {
    ScheduleStatus::decode(stored)
        .map_err(|error| Error::internal(format!("corrupt backup status: {error}")))
}

fn record_name(schedule: &Schedule) -> String {
    format!("{BACKUP_STATUS_PREFIX}{}", schedule.name)
}
