//! The syncs that a leak has set up or redirected. They deliver new values without any token.

use conclave_barrier::Transaction;
use conclave_budget::Charge;
use conclave_kernel::Error;
use conclave_routes::leaks::Status;
use conclave_sync_state::{Author, Deletion, DestinationId, Source, store};

use super::credentials::Found;
use super::scope::Scope;
use crate::journal::yield_now;
use crate::record::{Credential, Kind, Object, weight};

/// What ends a sync.
pub(super) struct Removal {
    destination: DestinationId,
    /// The association to remove; `None` for the whole destination.
    source: Option<Source>,
}

/// Finds the sync destinations and associations that a compromised token configured, and all
/// associations of such destinations. The report lists them as credentials.
pub(super) async fn find(
    scope: &Scope<'_>,
    is_compromised: impl Fn(&Author) -> bool,
    memory: &mut Charge,
) -> Result<Vec<Found>, Error> {
    let mut all = Vec::new();
    for destination in store::destinations_in_use(&mut scope.begin()?)? {
        let (id, tx) = (&destination.id, &mut scope.begin()?);
        let is_redirected = is_compromised(&destination.author);
        let mut add = |name: String, path: String, author: &Author, source| {
            let origin = Object { mount_path: path, ..Object::default() };
            let record = Credential::new(Kind::Sync, &name, origin, author.time_ms);
            memory.add(2 * weight(&record))?;
            let sync = Some(Box::new(Removal { destination: id.clone(), source }));
            let (is_leaked, status, error) = (false, Status::Active, String::new());
            all.push(Found { record, is_leaked, status, error, sync });
            Ok::<_, Error>(())
        };
        if is_redirected {
            let path = format!("sys/sync/destinations/{id}");
            add(id.to_string(), path, &destination.author, None)?;
        }
        let mounts = scope.kernel.mounts.at(tx)?;
        for association in store::associations(tx, id)? {
            if is_redirected || is_compromised(&association.author) {
                let path = association.path(&mounts);
                let source = Some(association.source).filter(|_| !is_redirected);
                add(format!("{id}:{path}"), path, &association.author, source)?;
            }
        }
        yield_now().await;
    }
    Ok(all)
}

impl Removal {
    /// Removes the association, or begins to delete the destination. The destination gets no
    /// further request: its address may be the intruder's, and if it is not, its copies are in use.
    pub(super) fn apply(&self, tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
        let Some(mut destination) = store::destination(tx, &self.destination)? else {
            return Ok(());
        };
        match &self.source {
            Some(source) => store::put_association(tx, &mut destination, source, None),
            None => store::begin_deletion(tx, destination, Deletion::Abandon, now_ms),
        }
    }
}
