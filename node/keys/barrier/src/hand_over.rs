//! The hand-over: for a short while a new root key stands sealed under the one before it, so that nodes
//! that are unsealed stay so. A node that has not looked by then seals itself (decision 0022).

use prost::Message;

use crate::aead::RecordKind;
use crate::barrier::Barrier;
use crate::error::{BarrierError, damaged};
use crate::keyring::KeyringKey;
use crate::ledger::{Batch, Condition, LedgerView, Write};
use crate::places;
use crate::records::hand_over::HandOverRow;
use crate::root::Root;
use crate::seal_record::{RootKey, root_key};

/// How long it stays after the last rotation.
pub(crate) const KEPT_MS: u64 = 120_000;
/// Rotations in a row that a node may have missed.
pub(crate) const LINKS_MAX: usize = 8;

impl Barrier {
    /// The hand-over of this view with one more link:
    /// `AES-256-GCM(HKDF(old root key), A = the row's place, P = new root key)`.
    pub(crate) fn hand_over_write(
        &self,
        view: &dyn LedgerView,
        (old, new): (&Root, &RootKey),
        made_ms: u64,
    ) -> Result<Write, BarrierError> {
        let mut links = read(view)?.map(|(row, _)| row.links).unwrap_or_default();
        let Write { key, value: link } =
            self.own_write(old, places::hand_over(), RecordKind::HandOver, new.danger_expose());
        links.extend(link);
        links.drain(..links.len().saturating_sub(LINKS_MAX));
        Ok(Write { key, value: Some(HandOverRow { made_ms, links }.encode_to_vec().into()) })
    }

    /// Takes the hand-over away once its time is over.
    pub(crate) async fn end_hand_over(&self) -> Result<(), BarrierError> {
        let Some((row, revision)) = read(&*self.ledger.view())? else { return Ok(()) };
        let Some(now) = self.ledger.write_point() else { return Ok(()) };
        // One that a backup brought may be of a clock that was ahead.
        if now.leader_ms.abs_diff(row.made_ms) < KEPT_MS {
            return Ok(());
        }
        let batch = Batch {
            conditions: vec![Condition::Key { key: places::hand_over(), revision }],
            writes: vec![Write { key: places::hand_over(), value: None }],
            ..Batch::default()
        };
        self.ledger.commit(batch).await?;
        Ok(())
    }
}

/// The newest root key that the hand-over of this view leads to from `known`, if it leads anywhere.
pub(crate) fn take(
    view: &dyn LedgerView,
    known: &RootKey,
    cluster_id: &[u8; 16],
) -> Result<Option<RootKey>, BarrierError> {
    let mut newest = None;
    for link in read(view)?.iter().flat_map(|(row, _)| &row.links) {
        let key = KeyringKey::derive(newest.as_ref().unwrap_or(known), cluster_id);
        if let Ok(next) = key.open(cluster_id, &places::hand_over(), RecordKind::HandOver, link) {
            newest = root_key(&next);
        }
    }
    Ok(newest)
}

/// The row and its revision.
fn read(view: &dyn LedgerView) -> Result<Option<(HandOverRow, u64)>, BarrierError> {
    let Some(row) = view.get(&places::hand_over())? else { return Ok(None) };
    let wrong = |_| damaged("the hand-over of the root key; remove this node and join again");
    Ok(Some((HandOverRow::decode(row.value).map_err(wrong)?, row.revision)))
}
