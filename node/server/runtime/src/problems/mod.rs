//! This node's part in the list of problems.
//!
//! Every node runs the checks in `checks.rs` on itself, and publishes its findings as a metric. The
//! node that makes the list collects those of all members. The leader also does that in the
//! background, and then publishes the whole list instead.

mod causes;
mod checks;
mod cluster;
mod renewal;
mod resources;
mod space;
mod tracker;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_core::Core;
use conclave_core::internal::problems::{FirstSeen, Host, Monitor};
use conclave_core::internal::tend_problems;
use conclave_peer::internal::{ChecksError, run_checks};
use conclave_proto::v1;
use conclave_raft::Target;
use conclave_routes::problems::{Counts, Kind, Problem, Problems, Severity};
use futures::future::{BoxFuture, join_all};

use crate::base::pause;
use crate::failure_streak::FailureStreak;
use crate::phase::Phase;
use crate::running::Running;
pub(crate) use checks::Services;
use tracker::{Tracker, unchecked};

/// Runs this node's checks, and collects those of the other members.
pub(crate) struct ProblemReporter {
    services: Services,
    own: Tracker,
    cluster: Tracker,
    first_seen: FirstSeen,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The whole list, while this node leads. It names stored objects.
    whole: Option<Problems>,
    /// This node's dismissed problems, as the leader last sent them, and until when that applies.
    dismissed: (Vec<v1::DismissedProblem>, Duration),
    /// The size of the whole list as the leader last sent it, and until when that applies.
    leader_counts: (v1::ProblemCounts, Duration),
    /// The size of the list as far as this node knows it; `None` until the checks have run.
    counts: Option<Counts>,
}

impl ProblemReporter {
    pub(crate) fn new(services: Services) -> Arc<Self> {
        Arc::new(Self {
            own: Tracker::new(checks::CHECKS, services.base.node_name()),
            cluster: Tracker::new(checks::CLUSTER_CHECKS, ""),
            services,
            first_seen: FirstSeen::default(),
            state: Mutex::default(),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        let base = &self.services.base;
        base.spawn_periodic("problems", self, INTERVAL, Vec::new(), |this, published| {
            Box::pin(async move { this.publish(published) })
        });
        base.spawn_periodic("list of problems", self, INTERVAL, (), |this, ()| {
            Box::pin(this.run_while_leading())
        });
    }

    /// Serves a member's request for this node's problems.
    pub(crate) fn serve_peer(&self, request: v1::ChecksRequest) -> v1::ChecksReply {
        if let Some(notes) = request.notes {
            *self.first_seen.lock() = notes.first_seen_ms;
            let until = self.services.base.ports.clock.monotonic() + NOTES_LIFETIME;
            self.state().dismissed = (notes.dismissed, until);
            self.state().leader_counts = (notes.counts.unwrap_or_default(), until);
        }
        let list = serde_json::to_vec(&self.own.run(&self.services));
        v1::ChecksReply { list_json: list.expect("the list has no maps").into() }
    }

    /// The size of the list after the latest round of checks. It runs none, so it needs no token.
    pub(crate) fn counts(&self) -> Option<Counts> {
        self.state().counts
    }

    /// Runs the checks, and sets the gauges if the counts differ from those last `published`.
    fn publish(&self, published: &mut Vec<usize>) {
        // A follower shows none of these, but knows since when they last once it leads.
        self.cluster.run(&self.services);
        let (mut own, mut state) = (self.own.run(&self.services), self.state());
        let (dismissed, until) = &state.dismissed;
        if self.services.base.ports.clock.monotonic() < *until {
            own.problems.retain(|problem| !dismissed.contains(&name_of(problem)));
        }
        state.counts = Some(state.count(&own, self.services.base.ports.clock.monotonic()));
        let list = state.whole.as_ref().unwrap_or(&own);
        let count = |kind: &Kind| list.problems.iter().filter(|it| it.id == kind.id()).count();
        let counts = Vec::from_iter(Kind::ALL.iter().map(count).chain([list.unchecked.len()]));
        if counts == *published {
            return;
        }
        for (kind, count) in Kind::ALL.iter().zip(&counts) {
            let labels = [("id", kind.id()), ("severity", label(kind.severity()))];
            metrics::gauge!("conclave_problems", &labels).set(*count as f64);
        }
        metrics::gauge!("conclave_problems_unchecked").set(list.unchecked.len() as f64);
        *published = counts;
    }

    /// Keeps the whole list current until this node is sealed or no longer leads.
    async fn run_while_leading(&self) {
        let base = &self.services.base;
        let Phase::Unsealed(running, core) = base.phase() else { return };
        let deposed = async {
            while running.raft.leads() {
                pause(&*base.ports.clock, INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = base.wait_for_phase(|phase| !phase.has_core(&core)) => {}
            () = deposed => {}
            () = self.keep_listing(&running, &core) => {}
        }
        self.state().whole = None;
    }

    async fn keep_listing(&self, running: &Running, core: &Core) {
        let (mut monitor, mut failures) = (Monitor::default(), FailureStreak::default());
        loop {
            let stamped_ms = || running.state.applied().stamped_ms;
            let now_ms = running.raft.cluster_time_ms().unwrap_or_else(stamped_ms);
            let outcome = tend_problems(core, &mut monitor, now_ms).await;
            failures.report("checking for problems", &outcome);
            let list = outcome.unwrap_or_else(|error| {
                let mut own = self.own.run(&self.services);
                own.unchecked.push(unchecked("", &error.message));
                own
            });
            self.state().whole = Some(list);
            pause(&*self.services.base.ports.clock, LIST_INTERVAL).await;
        }
    }

    async fn collect_all(&self) -> Problems {
        let mut list = self.cluster.run(&self.services);
        let Some(status) = self.services.base.phase().running().map(|it| it.raft.status()) else {
            list.unchecked.push(unchecked("", "this node has stopped replicating"));
            return list;
        };
        let polls = status.members.iter().map(|view| self.poll(status.node_id, &view.member));
        for (view, outcome) in status.members.iter().zip(join_all(polls).await) {
            let name = &view.member.name;
            if !matches!(outcome, Err(ChecksError::Unreachable | ChecksError::Refused)) {
                // It has returned since autopilot's latest check.
                let id = Kind::MemberUnreachable.id();
                list.problems.retain(|problem| problem.id != id || problem.subject != *name);
            }
            match outcome {
                Ok(own) => {
                    list.problems.extend(own.problems);
                    list.unchecked.extend(own.unchecked);
                    list.unchecked.extend(self.services.settings.unchecked(&view.member));
                }
                Err(error) => list.unchecked.push(unchecked(name, &error.to_string())),
            }
        }
        list
    }

    async fn poll(&self, from: u64, member: &v1::Member) -> Result<Problems, ChecksError> {
        if member.node_id == from {
            return Ok(self.own.run(&self.services));
        }
        let request = v1::ChecksRequest { from, notes: self.notes_for(&member.name) };
        let target = Target { node_id: member.node_id, member: member.clone() };
        let limit = POLL_TIME_MIN.max(self.services.base.config.raft.election_timeout_max / 2);
        let reply = run_checks(&self.services.health.transport, &target, request, limit).await?;
        Ok(serde_json::from_slice(&reply.list_json).unwrap_or_else(|_| {
            let unchecked = vec![unchecked(&member.name, "its response cannot be decoded")];
            Problems { unchecked, ..Problems::default() }
        }))
    }

    /// What the leader sends to a member. A sealed one cannot read the dismissals itself.
    fn notes_for(&self, node: &str) -> Option<v1::LeaderNotes> {
        let state = self.state();
        let own = state.whole.as_ref()?.dismissed.iter().filter(|problem| problem.node == node);
        let (dismissed, first_seen_ms) =
            (own.map(name_of).collect(), self.first_seen.lock().clone());
        let Counts { critical, warning, setup, unchecked } = state.whole.as_ref()?.counts();
        let counts = Some(v1::ProblemCounts { critical, warning, setup, unchecked });
        Some(v1::LeaderNotes { first_seen_ms, dismissed, counts })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The leader's counts, but no less than this node's `own`, which the leader may not have seen.
    fn count(&self, own: &Problems, now: Duration) -> Counts {
        let (own, (leader, until)) = (own.counts(), &self.leader_counts);
        match &self.whole {
            Some(whole) => whole.counts(),
            None if now >= *until => Counts { unchecked: own.unchecked + 1, ..own },
            None => Counts {
                critical: own.critical.max(leader.critical),
                warning: own.warning.max(leader.warning),
                setup: own.setup.max(leader.setup),
                unchecked: own.unchecked.max(leader.unchecked),
            },
        }
    }
}

impl Host for ProblemReporter {
    fn collect(&self) -> BoxFuture<'_, Problems> {
        Box::pin(self.collect_all())
    }

    fn first_seen(&self) -> &FirstSeen {
        &self.first_seen
    }
}

fn name_of(problem: &Problem) -> v1::DismissedProblem {
    v1::DismissedProblem { id: problem.id.clone(), subject: problem.subject.clone() }
}

fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
        Severity::Setup => "setup",
        Severity::Unknown => "unknown",
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
const LIST_INTERVAL: Duration = Duration::from_secs(3);
/// How long a member has to respond, unless the election timeout allows for slower links.
const POLL_TIME_MIN: Duration = Duration::from_secs(1);
/// Outlasts a failover. Without a leader, a node then shows its dismissed problems again.
const NOTES_LIFETIME: Duration = Duration::from_secs(60);
