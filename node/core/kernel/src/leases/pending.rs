//! Lets operators list, retry and discard pending revocations.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_mount::Engine;

use super::origin::Origin;
use super::record::OutgoingRecord;
use super::revoke::{self, Attempts, DISCARDED};
use super::{outbox, store};
use crate::expiration::{LeaseId, lease_prefix};
use crate::mounts::MountRecord;
use crate::pause::Trigger;
use crate::transaction::{self, update};
use crate::{Error, Kernel, errors, rows};

impl Origin {
    /// Calls `each` for every revocation that has not succeeded yet.
    pub async fn visit(
        &self,
        kernel: &Kernel,
        mut each: impl FnMut(OutgoingRecord) + Send,
    ) -> Result<(), Error> {
        let outstanding = |_, outgoing: OutgoingRecord, _| {
            if outgoing.is_outstanding() {
                each(outgoing);
            }
        };
        outbox::visit(kernel, &self.id, outstanding).await
    }

    /// Attempts the selected revocations now, despite their backoff. It gives up on a connection
    /// after a batch in which all failed, and counts the rest as failed.
    pub async fn retry(
        &self,
        kernel: &Kernel,
        is_selected: impl Fn(&OutgoingRecord) -> bool + Sync,
    ) -> Result<Attempts, Error> {
        let mut queues = BTreeMap::<_, Vec<_>>::new();
        outbox::visit(kernel, &self.id, |name, outgoing, _| {
            if outgoing.is_outstanding() && is_selected(&outgoing) {
                let connection = self.credential(kernel, &outgoing).connection;
                queues.entry(connection).or_default().push((outgoing.failures, name));
            }
        })
        .await?;
        let runs = queues.into_values().map(|mut queue| async move {
            queue.sort_unstable();
            let names: Vec<_> = queue.into_iter().map(|(_, name)| name).collect();
            let mut attempts =
                revoke::revoke_all(kernel, self, &names, 0, Trigger::Request).await?;
            attempts.failed = names.len() - attempts.revoked - attempts.held;
            Ok::<_, Error>(attempts)
        });
        let all = futures::future::try_join_all(runs).await?;
        Ok(all.into_iter().fold(Attempts::default(), Attempts::merge))
    }

    /// Deletes the selected revocations without calling the engine. Logs each, and passes it to
    /// `each`.
    pub async fn discard(
        &self,
        kernel: &Kernel,
        is_selected: impl Fn(&OutgoingRecord) -> bool + Sync,
        mut each: impl FnMut(OutgoingRecord) + Send,
    ) -> Result<(), Error> {
        let mut after = None;
        loop {
            let (mut tx, _) = transaction::begin(&kernel.barrier).await?;
            let (mut found, end) = outbox::page(&mut tx, &self.id, after.as_ref())?;
            drop(tx);
            found.retain(|(_, outgoing)| is_selected(outgoing));
            if !found.is_empty() {
                let names = || found.iter().map(|(name, _)| name);
                update(&kernel.barrier, |tx, _| delete(tx, &self.id, names())).await?;
            }
            for (_, outgoing) in found.into_iter().filter(|(_, one)| one.is_outstanding()) {
                self.warn(kernel, &outgoing, DISCARDED);
                each(outgoing);
            }
            match end {
                Some(end) => after = Some(end),
                None => return Ok(()),
            }
        }
    }
}

/// Fails if any lease still needs this connection of `mount`. Otherwise cancels, in `tx`, the
/// precautionary second revocations of provisional leases, which would fail without it.
///
/// The leases are not conditions of the commit, which would always conflict on a busy mount. A
/// lease that is issued concurrently shows up as a failing revocation.
pub(crate) async fn release_connection(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &MountRecord,
    connection: &str,
) -> Result<(), Error> {
    let engine: &dyn Engine = &**kernel.engines.of(mount)?;
    let needs_it = |id: &LeaseId, lease: &_| {
        let credential = engine.credential(&store::view_for(kernel, id, lease, mount, 0));
        credential.is_some_and(|credential| credential.connection == connection)
    };
    let subject = match connection {
        "" => "the configuration".to_owned(),
        name => format!("connection {name:?}"),
    };
    let prefix = lease_prefix(tx.namespace(), mount.path.trim_end_matches('/'));
    // Check active leases before pending revocations, so that one being revoked is not missed.
    if let Some(id) = store::find_below(kernel, prefix, needs_it).await? {
        return Err(Error::invalid(format!(
            "{subject} is needed to revoke active leases; revoke them first with `conclave lease \
             revoke -sync -prefix {}`, or disable the mount, which revokes them",
            id.path()
        )));
    }
    let (mut outstanding, mut repeats) = (0_u64, Vec::new());
    outbox::visit(kernel, &mount.id().0, |name, outgoing, _| {
        if !LeaseId::parse(&outgoing.id).is_some_and(|id| needs_it(&id, &outgoing.lease)) {
            return;
        }
        if outgoing.is_outstanding() {
            outstanding += 1;
        } else if repeats.len() < outbox::BATCH_NAMES {
            repeats.push(name);
        }
    })
    .await?;
    if outstanding > 0 {
        return Err(Error::invalid(format!(
            "{subject} is needed for pending revocations ({outstanding}); try again, or see \
             `conclave lease failing`"
        )));
    }
    delete(tx, &mount.id().0, repeats.iter())
}

fn delete<'a>(
    tx: &mut Transaction,
    mount: &[u8; 16],
    mut names: impl Iterator<Item = &'a String>,
) -> Result<(), Error> {
    names
        .try_for_each(|name| tx.delete(&rows::lease_outgoing(mount, name)))
        .map_err(errors::from_barrier)
}
