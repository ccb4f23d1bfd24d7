//! Builds a returned node's report from the data that it set aside, and delivers it to the leader.

use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::Route;
use conclave_core::Error;
use conclave_lost_writes::{Report, compare};
use conclave_promotion::Transport;
use conclave_proto::v1;
use conclave_proto::v1::promotion_request::Step;
use conclave_store::disk::{Disk, RealDisk};
use prost::Message as _;

use super::stored_state;
use crate::base::Base;
use crate::config::Storage;
use crate::data_dir::Returning;
use crate::errors::{internal, sealed, with_detail};
use crate::recovery::read_files;

/// Compares the old data with this node's state, which must have caught up. It blocks. Old data that
/// cannot be read yields a report with a warning.
pub(super) fn build(base: &Base, returning: &Returning) -> Result<Report, Error> {
    let core = Arc::downgrade(&base.core()?);
    let new_report = |entries| Report::new(base.node_name(), returning.successor.epoch, entries);
    let mut report = new_report(0);
    let mut fill = || -> anyhow::Result<()> {
        let path = returning.old_data(&base.config.storage.path);
        anyhow::ensure!(path.is_dir(), "{} was deleted", path.display());
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&path)?);
        let files = read_files(&disk, &Storage { path, ..base.config.storage.clone() })?;
        let (state, shared) = files.replay(&returning.successor)?;
        let entries = state.applied_id().map_or(0, |id| id.index.saturating_sub(shared));
        if entries > 0 {
            report = new_report(entries);
            let current = base.core().map_err(with_detail)?.barrier().clone();
            let old = Arc::new(stored_state::open(&state, &current, &base.ports)?);
            let until_sealed = Arc::downgrade(&current);
            drop(current);
            compare(&old, until_sealed, shared, &mut report).map_err(with_detail)?;
        }
        Ok(state.close()?)
    };
    if let Err(error) = fill() {
        report.warn("the old data", &format!("{error:#}"));
    }
    // Sealing cuts the comparison short.
    core.upgrade().map(|_| report).ok_or_else(sealed)
}

pub(super) async fn send(base: &Base, peers: &dyn Transport, report: &Report) -> Result<(), Error> {
    let phase = base.phase();
    let (running, core) = phase.serving()?;
    let from = running.node_id;
    let Some(leader) = running.remote_leader() else {
        return report.store(core.kernel(), from).await;
    };
    let (route, plaintext) = (Route { from, to: leader.node_id }, report.encode_to_vec());
    let encrypted =
        core.barrier().peer_cipher().encrypt_request(route, &[LABEL, &plaintext].concat());
    let step = Some(Step::LostWrites(encrypted.map_err(internal)?.0));
    let reply = peers.send(&leader, v1::PromotionRequest { from, step }, SEND_WAIT_MAX).await;
    reply.map(drop).map_err(super::retried)
}

/// Stores the report of member `from`. Runs on the leader.
pub(super) async fn receive(base: &Base, from: u64, envelope: &[u8]) -> Result<(), Error> {
    let phase = base.phase();
    let (running, core) = phase.serving()?;
    let route = Route { from, to: running.node_id };
    let decrypted = core.barrier().peer_cipher().decrypt_request(route, envelope);
    let (plaintext, _) = decrypted.map_err(internal)?;
    let report = plaintext.strip_prefix(LABEL).and_then(|bytes| Report::decode(bytes).ok());
    let report = report.ok_or_else(|| Error::invalid("the report is malformed"))?;
    report.store(core.kernel(), from).await
}

/// Forwarded requests use the same key. No protobuf message starts with a zero byte.
const LABEL: &[u8] = b"\0lost writes";
const SEND_WAIT_MAX: Duration = Duration::from_secs(30);
