//! Counts the credentials that a new epoch ends, because their use counts may be outdated.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use conclave_kernel::mounts::MountStorage;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::transaction::READ_BATCH;
use conclave_kernel::{Error, Kernel, errors, rows};
use serde::Serialize;

/// The valid credentials with a use limit. The default stands for an unknown number.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct EndedCredentials {
    /// The counts above 0 of `limited_use_secret_ids`, `limited_use_tokens` and `wrapping_tokens`.
    pub counts: BTreeMap<&'static str, u64>,
    /// Whether every namespace could be read.
    pub is_complete: bool,
}

impl EndedCredentials {
    /// Counts the credentials with a use limit in all namespaces. It reads this node's state
    /// without a quorum, and blocks the thread. If a read fails, `is_complete` is false in the
    /// result.
    pub fn count(kernel: &Kernel) -> Self {
        let (mut this, mut tx) = (Self::default(), kernel.transaction());
        let now_ms = tx.view().stamped_ms().max(kernel.wall_ms());
        let Ok(table) = kernel.namespaces.at(&mut tx) else { return this };
        this.is_complete = this.add_tokens(kernel, now_ms).is_ok();
        let children = table.all().filter(|it| !it.is_root() && !it.removed).map(|it| it.id());
        for id in children.chain([Ok(NamespaceId::ROOT)]) {
            this.is_complete &= id.and_then(|id| this.add_mounts(kernel, id, now_ms)).is_ok();
        }
        this.counts.retain(|_, count| *count > 0);
        this
    }

    /// Returns a warning with the number of credentials of each kind that a promotion ends. `None`
    /// if the count is complete and zero.
    pub fn warning(&self) -> Option<String> {
        let kinds = [
            (SECRET_IDS, "secret IDs with a use limit"),
            (TOKENS, "tokens with a use limit"),
            (WRAPPING_TOKENS, "wrapping tokens and invitations"),
        ];
        let parts =
            kinds.iter().filter_map(|(key, name)| match (self.counts.get(key), self.is_complete) {
                (Some(count), true) => Some(format!("{name} ({count})")),
                (Some(count), false) => Some(format!("{name} (at least {count})")),
                (None, is_complete) => (!is_complete).then(|| (*name).to_owned()),
            });
        let list = Vec::from_iter(parts).join(", ");
        (!list.is_empty())
            .then(|| format!("a promotion ends these credentials, so issue them again: {list}"))
    }

    fn add_tokens(&mut self, kernel: &Kernel, now_ms: u64) -> Result<(), Error> {
        let mut cursor = None;
        loop {
            let tx = &mut kernel.transaction();
            let page = tx.scan_page(&rows::tokens(), cursor.as_ref(), READ_BATCH);
            let (names, next) = page.map_err(errors::from_barrier)?;
            for hash in names.iter().filter_map(|name| rows::decode_hash(name)) {
                if let Some(token @ TokenRecord { uses_left: 1.., .. }) = tokens::load(tx, &hash)?
                    && tokens::is_valid(tx, &token, now_ms)?
                {
                    let kind = if token.wraps() { WRAPPING_TOKENS } else { TOKENS };
                    *self.counts.entry(kind).or_default() += 1;
                }
            }
            cursor = next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    fn add_mounts(&mut self, kernel: &Kernel, id: NamespaceId, now_ms: u64) -> Result<(), Error> {
        let tx = &mut kernel.transaction();
        kernel.enter(tx, id)?;
        for mount in kernel.mounts.at(tx)?.mounts().filter(|mount| mount.is_auth()) {
            let Ok(engine) = kernel.engines.of(mount) else { continue };
            let count =
                engine.limited_use_credentials(now_ms, &mut MountStorage::new(tx, mount))?;
            *self.counts.entry(SECRET_IDS).or_default() += count;
        }
        Ok(())
    }
}

const SECRET_IDS: &str = "limited_use_secret_ids";
const TOKENS: &str = "limited_use_tokens";
const WRAPPING_TOKENS: &str = "wrapping_tokens";
