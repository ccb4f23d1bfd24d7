//! The tasks for synced copies that the search for leaked values cannot cover.

use conclave_kernel::Error;
use conclave_routes::leaks::Reason;
use conclave_routes::tasks::Kind;

use super::task_list::task;
use super::{Report, Section};
use crate::History;
use crate::journal::yield_now;
use crate::leak::trace::Trace;

impl Report<'_> {
    /// Adds a task for each destination whose copies may have the values of discarded writes. Any
    /// of those values may be a leaked one, even if the leak began after the restore.
    pub(super) async fn add_newer_copies(&mut self, trace: &Trace<'_, '_>) -> Result<(), Error> {
        let (kernel, call) = (trace.kernel, trace.call);
        let epoch = kernel.transaction().view().epoch();
        // With these reasons, the leak may have read values that `leaked` lacks.
        let gaps = [Reason::HistoryGap, Reason::DiscardedWrites, Reason::SecretsSkipped];
        let may_have_read =
            !self.leaked.is_empty() || gaps.iter().any(|it| trace.unknown.contains(it));
        let sync = History::sync_holds(kernel).filter(|_| may_have_read);
        let Some(sync) = sync else { return Ok(()) };
        for namespace in trace.namespaces.iter().filter(|it| call.is_granted_in(kernel, it)) {
            let prefix = namespace.below(&call.location.namespace.path).unwrap_or_default();
            // Users choose the names of namespaces, and operators paste the command.
            let (flag, place) = match namespace.path.as_str() {
                "" => ("", String::new()),
                path => (" -namespace=NAMESPACE", format!(", where NAMESPACE is {path:?}")),
            };
            for (id, names) in (sync.newer_copies)(kernel, namespace.id()?).await? {
                let path = format!("{prefix}sys/sync/destinations/{id}");
                let action = format!(
                    "Replace or delete these held or orphaned copies, unless you know that they \
                     have no leaked value: {names}. A restore, recovery or promotion may have \
                     discarded their writes, so their values were not searched. Run `conclave sync \
                     reconcile{flag} -release-held -delete-orphaned {id}`{place}."
                );
                let (key, task) =
                    (Section::Secret.key(prefix, &[&path]), task(Kind::Secret, &path, action));
                self.manual.add_occurrence(&key, epoch, task, String::new())?;
            }
            yield_now().await;
        }
        Ok(())
    }
}
