//! What the leader does about keys and codes from time to time.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::Computed;

use super::key::{KeyRecord, NewPair};
use super::{config, store};
use crate::update::update;
use crate::{Core, Error, call, errors};

/// How often keys are looked at: the shortest rotation period is a minute.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// When this node looks next at the keys of each namespace.
#[derive(Default)]
pub(crate) struct KeyUpkeep {
    due: Mutex<BTreeMap<NamespaceId, Duration>>,
}

/// Rotates one key of a namespace whose time has come, if there is one.
pub(crate) async fn step(core: &Core, namespace: NamespaceId) -> Result<(), Error> {
    let now = core.ports.clock.monotonic();
    if !core.key_upkeep.begin(namespace, now) {
        return Ok(());
    }
    let ledger = core.barrier.ledger();
    let mut tx = core.barrier.transaction(ledger.view());
    core.enter(&mut tx, namespace)?;
    let keys = in_use(&mut tx)?;
    if keys.is_empty() {
        return Ok(());
    }
    // Keys from earlier versions have no stored issuer yet. This transaction is never committed.
    config::store_default(core, &mut tx)?;
    if !tx.is_empty() {
        update(&core.barrier, |tx, _| {
            core.enter(tx, namespace)?;
            config::store_default(core, tx)
        })
        .await?;
    }
    let point = ledger.read_barrier().await.map_err(errors::from_ledger)?;
    let now_ms = call::now_ms(&point, &tx);
    if let Some((name, key)) = keys.iter().find(|(_, key)| key.is_due(now_ms)) {
        rotate(core, namespace, name, key).await?;
        // There may be more.
        core.key_upkeep.look_again(namespace, now);
    }
    Ok(())
}

impl KeyUpkeep {
    /// Whether it is time to look. What fails then is tried again only after a while.
    fn begin(&self, namespace: NamespaceId, now: Duration) -> bool {
        let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
        let due = due.entry(namespace).or_default();
        let is_time = *due <= now;
        if is_time {
            *due = now + LOOK_INTERVAL;
        }
        is_time
    }

    fn look_again(&self, namespace: NamespaceId, now: Duration) {
        self.due.lock().unwrap_or_else(PoisonError::into_inner).insert(namespace, now);
    }
}

/// The keys that sign, with their names.
fn in_use(tx: &mut Transaction) -> Result<Vec<(String, KeyRecord)>, Error> {
    let mut keys = Vec::new();
    for name in store::names::<KeyRecord>(tx)? {
        let key: Option<KeyRecord> = store::load(tx, &name)?;
        keys.extend(key.filter(|key| key.signing.is_some()).map(|key| (name, key)));
    }
    Ok(keys)
}

/// Decides again where it counts: somebody may have rotated the key meanwhile, or removed it.
async fn rotate(
    core: &Core,
    namespace: NamespaceId,
    name: &str,
    key: &KeyRecord,
) -> Result<(), Error> {
    let fresh = NewPair::make(core, &Computed::default(), key.algorithm(), 0).await?;
    update(&core.barrier, |tx, now_ms| {
        core.enter(tx, namespace)?;
        let now: Option<KeyRecord> = store::load(tx, name)?;
        let is_same = |now: &KeyRecord| now.is_due(now_ms) && now.algorithm == key.algorithm;
        let Some(mut now) = now.filter(is_same) else { return Ok(()) };
        now.rotate(tx, &fresh, None, now_ms)?;
        store::put(tx, name, &now)
    })
    .await
}
