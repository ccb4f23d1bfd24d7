//! The handover record, which lets unsealed nodes stay unsealed when the root key is rotated.
//!
//! For two minutes after a rotation, the record holds a *link*: the new root key encrypted with the
//! previous one. A node that does not read it in time must seal itself (decision 0022).
//!
//! A *view* is a snapshot of the stored rows.

use prost::Message;

use crate::aead::RecordKind;
use crate::barrier::Barrier;
use crate::error::{BarrierError, damaged};
use crate::keyring::KeyringKey;
use crate::ledger::{Batch, Condition, LedgerView, Write};
use crate::records::handover::HandoverRow;
use crate::root::Root;
use crate::seal_record::{RootKey, root_key};
use crate::system_rows;

/// How long the record is kept after the last rotation.
pub(crate) const RETENTION_MS: u64 = 120_000;
/// How many consecutive rotations a node can miss and still obtain the newest root key.
pub(crate) const LINKS_MAX: usize = 8;

impl Barrier {
    /// `link = AES-256-GCM(HKDF(old root key), A = the row's context, P = new root key)`.
    ///
    /// Returns a write that appends this link to the view's handover record.
    pub(crate) fn handover_write(
        &self,
        view: &dyn LedgerView,
        (old, new): (&Root, &RootKey),
        made_ms: u64,
    ) -> Result<Write, BarrierError> {
        let mut links = read(view)?.map(|(row, _)| row.links).unwrap_or_default();
        let Write { key, value: link } = self.system_write(
            old,
            system_rows::handover(),
            RecordKind::Handover,
            new.danger_expose(),
        );
        links.extend(link);
        links.drain(..links.len().saturating_sub(LINKS_MAX));
        Ok(Write { key, value: Some(HandoverRow { made_ms, links }.encode_to_vec().into()) })
    }

    /// Deletes the handover record once it has expired.
    pub(crate) async fn expire_handover(&self) -> Result<(), BarrierError> {
        let Some((row, revision)) = read(&*self.ledger.view())? else { return Ok(()) };
        let Some(now) = self.ledger.write_point() else { return Ok(()) };
        // `abs_diff`, because a record restored from a backup may have a timestamp in the future.
        if now.leader_ms.abs_diff(row.made_ms) < RETENTION_MS {
            return Ok(());
        }
        let batch = Batch {
            conditions: vec![Condition::Key { key: system_rows::handover(), revision }],
            writes: vec![Write { key: system_rows::handover(), value: None }],
            ..Batch::default()
        };
        self.ledger.commit(batch).await?;
        Ok(())
    }
}

/// Follows the view's handover links from the root key `known`. Returns the newest key that they
/// lead to, or `None` if `known` decrypts no link.
pub(crate) fn newest_root_key(
    view: &dyn LedgerView,
    known: &RootKey,
    cluster_id: &[u8; 16],
) -> Result<Option<RootKey>, BarrierError> {
    let mut newest = None;
    for link in read(view)?.iter().flat_map(|(row, _)| &row.links) {
        let key = KeyringKey::derive(newest.as_ref().unwrap_or(known), cluster_id);
        if let Ok(next) =
            key.decrypt(cluster_id, &system_rows::handover(), RecordKind::Handover, link)
        {
            newest = root_key(&next);
        }
    }
    Ok(newest)
}

/// The handover record and its revision.
fn read(view: &dyn LedgerView) -> Result<Option<(HandoverRow, u64)>, BarrierError> {
    let Some(row) = view.get(&system_rows::handover())? else { return Ok(None) };
    let wrong = |_| damaged("the root key handover record; remove this node and join again");
    Ok(Some((HandoverRow::decode(row.value).map_err(wrong)?, row.revision)))
}
