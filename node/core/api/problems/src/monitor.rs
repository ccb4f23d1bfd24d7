//! Keeps the leader's list current without a request, for the metric and for notifications.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_barrier::NamespaceId;
use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::{Problem, Problems};

use crate::dismissals::Dismissals;
use crate::list;

/// What the leader remembers between rounds. It names stored objects, so drop it with the core.
#[derive(Default)]
pub struct Monitor {
    /// The result of the last check of the stored state, and when the next is due.
    stored: Problems,
    due: Duration,
    /// The problems of recent rounds by their identity, and when each was last found.
    known: BTreeMap<[String; 4], (Problem, Duration)>,
}

/// The result of [`Monitor::run_round`].
pub struct Round {
    /// The whole list of the root namespace.
    pub list: Problems,
    /// Each namespace's own problems that it has not dismissed, for its notification channels.
    pub by_namespace: BTreeMap<NamespaceId, Vec<Problem>>,
}

impl Monitor {
    /// Collects the members' problems, and checks the stored state if that is due. `now_ms` is the
    /// cluster time.
    ///
    /// # Errors
    /// The namespaces or the root's dismissals cannot be read.
    pub async fn run_round(&mut self, kernel: &Kernel, now_ms: u64) -> Result<Round, Error> {
        let began = kernel.ports.clock.monotonic();
        if began >= self.due {
            self.stored = list::of_stored_state(kernel, NamespaceId::ROOT).await;
            let took = kernel.ports.clock.monotonic().saturating_sub(began);
            self.due = began + SCAN_INTERVAL.max(took * SCAN_SHARE);
        }
        let mut list = list::join(list::of_members(kernel).await, self.stored.clone());
        self.remember(&list, began);
        let dismissals = Dismissals::load(&mut kernel.transaction(), now_ms)?;
        dismissals.apply(&mut list, kernel.wall_time(now_ms));
        Ok(Round { list, by_namespace: self.by_namespace(kernel, now_ms)? })
    }

    /// Keeps a problem for a while if its check did not run, so that a member's restart is not
    /// announced as the end of its problems.
    fn remember(&mut self, list: &Problems, now: Duration) {
        self.known.retain(|_, (problem, found)| {
            let mut unchecked = list.unchecked.iter();
            now < *found + UNCHECKED_MAX
                && unchecked.any(|it| it.node == problem.node && it.namespace == problem.namespace)
        });
        for problem in &list.problems {
            self.known.insert(list::identity(problem).map(str::to_owned), (problem.clone(), now));
        }
    }

    fn by_namespace(
        &self,
        kernel: &Kernel,
        now_ms: u64,
    ) -> Result<BTreeMap<NamespaceId, Vec<Problem>>, Error> {
        let tx = &mut kernel.transaction();
        let (table, mut by_namespace) = (kernel.namespaces.at(tx)?, BTreeMap::new());
        let known = Vec::from_iter(self.known.values().map(|(problem, _)| problem));
        for problems in known.chunk_by(|one, next| one.namespace == next.namespace) {
            let id = match table.get(&problems[0].namespace) {
                Some(namespace) => namespace.id()?,
                None if problems[0].namespace.is_empty() => NamespaceId::ROOT,
                None => continue,
            };
            // A namespace that has been sealed meanwhile runs no channels.
            let Ok(dismissals) = kernel.in_namespace(tx, id, |tx| Dismissals::load(tx, now_ms))
            else {
                continue;
            };
            let own = problems.iter().map(|&it| Problem { namespace: String::new(), ..it.clone() });
            by_namespace.insert(id, own.filter(|it| dismissals.of(it).is_none()).collect());
        }
        Ok(by_namespace)
    }
}

const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// The checks of the stored state take at most this fraction of the time.
const SCAN_SHARE: u32 = 50;
const UNCHECKED_MAX: Duration = Duration::from_secs(600);
