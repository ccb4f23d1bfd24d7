//! The health of the members over time, and autopilot's decisions. Times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_core::AutopilotConfig;
use conclave_proto::v1;
use conclave_raft::{MemberView, RaftStatus};
use conclave_topology::{
    Cause, Cluster, CommitHistory, HandBack, Health, HealthReport, Labels, Member, Mesh,
    MissingPlugins, Reachability,
};

/// The members as of the latest check.
#[derive(Default)]
pub(super) struct ClusterHealth {
    pub(super) servers: BTreeMap<u64, Server>,
    pub(super) checked_at: Duration,
    /// The cluster's feature level. A member below it has been downgraded.
    pub(super) feature_level: u32,
    /// While this node is the leader and has a quorum: the Raft term, and when that period began.
    leading: Option<(u64, Duration)>,
    membership_index: u64,
    /// Whether a membership change is under way. The earlier voters then still need a quorum too.
    pub(super) is_changing: bool,
    /// When a member last reported other plugins. An update of the files reaches one node after
    /// another, and leadership should not follow it.
    plugins_changed_at: Duration,
    commits: CommitHistory,
    pub(super) last_leader: Option<u64>,
    pub(super) hand_back: HandBack,
}

/// The result of checking one member.
#[derive(Default)]
pub(super) struct Check {
    pub(super) reply: Option<v1::StatusReply>,
    /// A member without Raft sends only this. One before version 0.3.0 sends only `reply`.
    pub(super) verdict: Option<HealthReport>,
    pub(super) labels: Labels,
    pub(super) missing_plugins: MissingPlugins,
    pub(super) sent_at: Duration,
    pub(super) round_trip: Duration,
}

#[derive(Default)]
pub(super) struct Server {
    pub(super) member: v1::Member,
    pub(super) voter: bool,
    pub(super) labels: Labels,
    pub(super) missing_plugins: MissingPlugins,
    /// The member's latest status response.
    pub(super) report: Option<v1::StatusReply>,
    /// The member's own health report, from its latest response.
    pub(super) verdict: Option<HealthReport>,
    /// When the member last responded, or else when it was first checked.
    pub(super) contact_at: Duration,
    /// When the member's current run of checks without any response began.
    pub(super) silent_since: Option<Duration>,
    /// Whether the latest check returned the status of a running Raft node.
    is_running: bool,
    /// The number of committed entries that the member has not applied.
    pub(super) lag: Option<u64>,
    /// For how long the oldest of them has been committed.
    pub(super) lag_time: Option<Duration>,
    /// The duration of the latest check, if it succeeded.
    pub(super) round_trip: Option<Duration>,
    /// When a check last failed.
    failed_at: Duration,
    pub(super) healthy: bool,
    /// When `healthy` last changed.
    pub(super) stable_since: Duration,
}

impl ClusterHealth {
    /// Records one check. `checks` are in the order of `status.members`.
    pub(super) fn record(
        &mut self,
        status: &RaftStatus,
        is_settled: bool,
        checks: Vec<Check>,
        config: &AutopilotConfig,
        now: Duration,
    ) {
        // Checks can overlap. Ignore a slow one whose membership is older than the recorded one.
        if status.membership_index < self.membership_index
            && self.leading.is_some_and(|(term, _)| term == status.term)
        {
            return;
        }
        let leading = self.leading.filter(|(term, _)| *term == status.term);
        self.leading =
            (status.is_leader && status.has_quorum).then(|| leading.unwrap_or((status.term, now)));
        (self.checked_at, self.membership_index) = (now, status.membership_index);
        self.is_changing = !is_settled;
        let mut known = std::mem::take(&mut self.servers);
        for (MemberView { member, voter }, check) in status.members.iter().cloned().zip(checks) {
            let Check { reply, verdict, labels, missing_plugins, sent_at, round_trip } = check;
            let round_trip = reply.is_some().then_some(round_trip);
            let new = || Server { contact_at: now, stable_since: now, ..Server::default() };
            let before = known.remove(&member.node_id).unwrap_or_else(new);
            if missing_plugins != before.missing_plugins {
                self.plugins_changed_at = now;
            }
            let mut server =
                Server { member, voter, labels, missing_plugins, round_trip, ..before };
            server.record_response(reply, verdict, now);
            if status.is_leader && voter && server.member.node_id != status.node_id {
                let age = round_trip.unwrap_or(now.saturating_sub(server.contact_at));
                metrics::histogram!("conclave_autopilot_last_contact_seconds").record(age);
            }
            server.assess(status.committed_index, self.feature_level, config, now);
            server.lag_time = server.applied_index().map(|index| self.commits.lag(index, sent_at));
            self.servers.insert(server.member.node_id, server);
        }
        self.count_state_ages(status.node_id);
        let replaced =
            status.leader_id.and_then(|id| self.last_leader.replace(id).filter(|last| *last != id));
        if let Some(lost) =
            replaced.and_then(|id| self.servers.get(&id)).filter(|it| !it.is_running)
        {
            self.hand_back.record_loss(&lost.labels.region, now);
        }
    }

    /// A member that is out of sync lags by the age of its state. If this node is such a member, it
    /// cannot tell the lag of those that it does not reach.
    fn count_state_ages(&mut self, own: u64) {
        let age = |server: &Server| server.verdict.as_ref()?.stale_ms.map(Duration::from_millis);
        let is_stale = self.servers.get(&own).and_then(age).is_some();
        for server in self.servers.values_mut() {
            let is_known = !is_stale || server.silent_since.is_none();
            server.lag_time = server.lag_time.max(age(server)).filter(|_| is_known);
        }
    }

    pub(super) fn record_commit(&mut self, index: u64, now: Duration) {
        self.commits.record(index, now, self.servers.values().filter_map(Server::applied_index));
    }

    /// The members, for decisions about regions and zones.
    pub(super) fn cluster(&self, leader: Option<u64>, config: &AutopilotConfig) -> Cluster {
        let members = self.servers.iter().map(|(id, server)| {
            let health = self.grade(server, config);
            let mut member = Member::new(*id, server.labels.clone(), server.voter, health);
            member.missing_plugins.clone_from(&server.missing_plugins);
            member
        });
        Cluster::new(members.collect(), leader, config.min_quorum)
    }

    fn grade(&self, server: &Server, config: &AutopilotConfig) -> Health {
        // A new leader waits too, or it would hand leadership back to a node that is shutting down.
        let leading_since = self.leading.map_or(self.checked_at, |(_, since)| since);
        let quiet_since = leading_since
            .max(server.stable_since)
            .max(server.failed_at)
            .max(self.plugins_changed_at);
        if !server.healthy {
            Health::Unhealthy
        } else if !server.is_running || !self.is_stable(server.member.node_id, config) {
            Health::Healthy
        } else if self.checked_at
            >= quiet_since + self.hand_back.wait(&server.labels.region, self.checked_at)
            && self.reachability().is_callable(server.member.node_id)
        {
            Health::Steady
        } else {
            Health::Stable
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.is_changing && self.servers.values().all(Server::is_dependable)
    }

    /// How many healthy voters can fail before the quorum is lost.
    pub(super) fn failure_tolerance(&self) -> usize {
        if self.is_changing {
            return 0;
        }
        self.mesh().failure_tolerance()
    }

    pub(super) fn mesh(&self) -> Mesh<'_> {
        let mut mesh = Mesh::new(self.voters().count());
        for (id, server) in self.servers.iter().filter(|(_, server)| server.is_dependable()) {
            mesh.add(*id, server.voter, server.verdict.as_ref().map_or(&[], |it| &it.relayed));
        }
        mesh
    }

    /// Whether a learner has been healthy for long enough to vote.
    pub(super) fn is_stable(&self, node_id: u64, config: &AutopilotConfig) -> bool {
        let is_stable = |server: &Server| {
            server.healthy && self.has_elapsed(server.stable_since, config.stabilization_ms)
        };
        config.stabilization_ms == 0 || self.servers.get(&node_id).is_some_and(is_stable)
    }

    /// A dead member to remove. Its downtime counts only while this node was the leader with a
    /// quorum, because otherwise this node may have been the partitioned one.
    pub(super) fn next_removal(&self, config: &AutopilotConfig) -> Option<&v1::Member> {
        let (_, leading_since) = self.leading.filter(|_| config.cleanup_dead_servers)?;
        let has_spare_voter = self.voters().count() as u64 > config.min_quorum;
        let is_dead = |server: &&Server| {
            let since = server.silent_since.map(|since| since.max(leading_since));
            since.is_some_and(|since| self.has_elapsed(since, config.dead_server_threshold_ms))
        };
        // A silent region may only be cut off, and its members may be promoted.
        let region_responds = |server: &&Server| {
            let mut responding = self.servers.values().filter(|other| other.silent_since.is_none());
            let region = &server.labels.region;
            region.is_empty() || responding.any(|other| other.labels.region == *region)
        };
        let mut dead = self.servers.values().filter(is_dead).filter(region_responds);
        dead.find(|server| has_spare_voter || !server.voter).map(|server| &server.member)
    }

    /// The voter to replace a leader that its followers cannot call, and whether it is fit to lead.
    pub(super) fn successor(&self, leader: u64) -> Option<(u64, bool)> {
        self.leading.filter(|(_, since)| self.has_elapsed(*since, STEADY_MS))?;
        let rank = |id| {
            let server = self.servers.get(&id)?;
            let report = server.report.as_ref().filter(|report| !report.sealed)?;
            Some((report.unfit, server.missing_plugins.count(), server.lag, id))
        };
        let best = self.reachability().successors(leader).into_iter().filter_map(rank).min();
        best.map(|(unfit, .., id)| (id, !unfit))
    }

    /// The highest feature level that all members support. An unresponsive member counts as level
    /// 0, because it may return with an older version.
    pub(super) fn lowest_feature_level(&self) -> u32 {
        let level = |server: &Server| {
            let info = server.info().filter(|_| server.is_running);
            info.map_or(0, |info| info.feature_level)
        };
        self.servers.values().map(level).min().unwrap_or(0)
    }

    /// Whether the member with this name passed its latest check, and not before `since`.
    pub(super) fn is_working(&self, name: &[u8], since: Duration) -> bool {
        let mut working =
            self.servers.values().filter(|it| it.is_running && it.contact_at >= since);
        working.any(|server| server.member.name.as_bytes() == name)
    }

    /// A running member whose version is too old for the cluster's data.
    pub(super) fn downgraded(&self) -> Option<&v1::Member> {
        let mut running = self.servers.values().filter(|server| server.is_running);
        running.find(|server| server.is_below(self.feature_level)).map(|server| &server.member)
    }

    fn reachability(&self) -> Reachability<'_> {
        let running = self.voters().filter(|server| server.is_running);
        let reports = running.map(|server| (server.member.node_id, server.verdict.as_ref()));
        Reachability::new(reports.collect(), self.voters().count())
    }

    fn voters(&self) -> impl Iterator<Item = &Server> {
        self.servers.values().filter(|server| server.voter)
    }

    fn has_elapsed(&self, since: Duration, ms: u64) -> bool {
        self.checked_at.saturating_sub(since) >= Duration::from_millis(ms)
    }
}

impl Server {
    /// The member's version, feature level and free space. Level 0 does not report them.
    pub(super) fn info(&self) -> Option<&v1::NodeInfo> {
        self.report.as_ref()?.info.as_ref()
    }

    fn applied_index(&self) -> Option<u64> {
        self.report.as_ref().map(|report| report.applied_index)
    }

    fn is_below(&self, feature_level: u32) -> bool {
        self.report.is_some() && self.info().map_or(0, |info| info.feature_level) < feature_level
    }

    /// Whether it is healthy and, as a voter, could take part in replacing the leader.
    fn is_dependable(&self) -> bool {
        let is_joining = |own: &HealthReport| own.has(Cause::LEARNER) || own.has(Cause::CONNECTING);
        self.healthy && !(self.voter && self.verdict.as_ref().is_some_and(is_joining))
    }

    fn record_response(
        &mut self,
        reply: Option<v1::StatusReply>,
        verdict: Option<HealthReport>,
        now: Duration,
    ) {
        self.is_running = reply.is_some();
        if reply.is_some() || verdict.is_some() {
            (self.verdict, self.contact_at, self.silent_since) = (verdict, now, None);
        } else {
            self.silent_since.get_or_insert(now);
        }
        match reply {
            Some(_) => self.report = reply,
            None => self.failed_at = now,
        }
    }

    fn assess(
        &mut self,
        committed_index: u64,
        feature_level: u32,
        config: &AutopilotConfig,
        now: Duration,
    ) {
        let report = self.report.as_ref();
        self.lag = report.map(|report| committed_index.saturating_sub(report.applied_index));
        let silence = now.saturating_sub(self.contact_at);
        let healthy = report
            .is_some_and(|report| (!report.sealed || self.labels.tiebreaker) && !report.unfit)
            && self.verdict.as_ref().is_none_or(HealthReport::is_healthy)
            && !self.is_below(feature_level)
            && self.lag.is_some_and(|lag| lag <= config.max_trailing_logs)
            && silence <= Duration::from_millis(config.last_contact_threshold_ms);
        if healthy != self.healthy {
            (self.healthy, self.stable_since) = (healthy, now);
        }
    }
}

/// How long a node leads before it gives way to a voter that more members can call.
const STEADY_MS: u64 = 5000;

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> AutopilotConfig {
        let mut config = AutopilotConfig::default();
        (config.cleanup_dead_servers, config.min_quorum) = (true, 3);
        (config.dead_server_threshold_ms, config.stabilization_ms) = (60_000, 10_000);
        config
    }

    /// One letter per member, a capital for a voter: up, down, sealed, lagging, old, joining,
    /// halted, firewalled from the leader, or waiting for its promotion.
    fn check(health: &mut ClusterHealth, second: u64, term: u64, members: &str) {
        let view = |(node_id, letter): (u64, char)| MemberView {
            member: v1::Member { node_id, ..Default::default() },
            voter: letter.is_uppercase(),
        };
        let reply = |letter| {
            (!matches!(letter, 'd' | 'h')).then(|| v1::StatusReply {
                sealed: letter == 's',
                applied_index: if letter == 'l' { 1 } else { 5000 },
                info: (letter != 'o')
                    .then(|| v1::NodeInfo { feature_level: 1, ..Default::default() }),
                ..Default::default()
            })
        };
        let status = RaftStatus {
            term,
            is_leader: true,
            has_quorum: members.matches('D').count() * 2 < members.len(),
            committed_index: 5000,
            members: (1..).zip(members.chars()).map(view).collect(),
            ..RaftStatus::default()
        };
        let verdict = |letter| {
            let cause = match letter {
                'h' => Cause::HALTED,
                'f' => Cause::LEADER_UNREACHABLE,
                'w' => Cause::LEARNER,
                _ => return None,
            };
            Some(HealthReport::new(vec![cause.into()], Vec::new()))
        };
        let check =
            |letter| Check { reply: reply(letter), verdict: verdict(letter), ..Check::default() };
        let checks = members.to_lowercase().chars().map(check).collect();
        let is_settled = !members.contains('J');
        health.record(&status, is_settled, checks, &config(), Duration::from_secs(second));
    }

    fn after(checks: &[(u64, u64, &str)]) -> ClusterHealth {
        let mut health = ClusterHealth::default();
        for (second, term, members) in checks {
            check(&mut health, *second, *term, members);
        }
        health
    }

    fn removal(checks: &[(u64, u64, &str)]) -> Option<u64> {
        after(checks).next_removal(&config()).map(|member| member.node_id)
    }

    #[test]
    fn dead_voters_are_removed_only_above_min_quorum() {
        for (members, removed) in [
            ("UUUD", Some(4)),
            ("UUD", None),
            ("UUDu", None),
            ("UUDud", Some(5)),
            ("UUSL", None),
            ("UUUHFh", None),
        ] {
            assert_eq!(removal(&[(0, 1, members), (59, 1, members)]), None);
            assert_eq!(removal(&[(0, 1, members), (60, 1, members)]), removed, "{members}");
        }
    }

    #[test]
    fn a_dead_member_is_removed_only_while_its_region_responds() {
        for (members, removed) in [("UUUdd", None), ("UUUD", None), ("UUUud", Some(5))] {
            let mut health = after(&[(0, 1, members), (60, 1, members)]);
            health.servers.range_mut(4..).for_each(|(_, it)| it.labels.region = "west".into());
            assert_eq!(health.next_removal(&config()).map(|it| it.node_id), removed, "{members}");
        }
    }

    #[test]
    fn contact_an_election_or_a_lost_quorum_restarts_the_dead_timer() {
        for (term, members) in [(1, "UUUU"), (2, "UUUD"), (1, "UDDD")] {
            assert_eq!(removal(&[(0, 1, "UUUD"), (30, term, members), (80, term, "UUUD")]), None);
        }
        assert_eq!(removal(&[(0, 1, "UUUU"), (900, 1, "UUUD")]), None, "the leader was paused");
    }

    #[test]
    fn stabilization_needs_uninterrupted_health() {
        for (members, stable) in
            [("Uu", true), ("Us", false), ("Ul", false), ("Uw", true), ("Uf", false), ("Uh", false)]
        {
            let health = after(&[(0, 1, "Uu"), (5, 1, members), (6, 1, "Uu"), (10, 1, "Uu")]);
            assert_eq!(health.is_stable(2, &config()), stable, "{members}");
        }
    }

    #[test]
    fn a_failed_check_or_an_election_delays_a_preferred_leader() {
        for (term, members, expected) in
            [(1, "UUU", Health::Steady), (1, "UUD", Health::Stable), (2, "UUU", Health::Stable)]
        {
            let health =
                after(&[(0, 1, "UUU"), (19, 1, "UUU"), (20, term, members), (24, term, "UUU")]);
            assert_eq!(health.grade(&health.servers[&3], &config()), expected);
        }
    }

    #[test]
    fn a_member_below_the_clusters_feature_level_is_unhealthy_and_named() {
        let mut health = ClusterHealth { feature_level: 1, ..ClusterHealth::default() };
        for (members, expected) in
            [("UUO", (false, Some(3))), ("UUD", (false, None)), ("UUU", (true, None))]
        {
            check(&mut health, 0, 1, members);
            let downgraded = health.downgraded().map(|member| member.node_id);
            assert_eq!((health.is_healthy(), downgraded), expected, "{members}");
        }
    }

    #[test]
    fn tolerance_counts_voters_and_the_feature_level_counts_everyone() {
        for (members, expected) in [
            ("UUUu", (true, 1, 1)),
            ("UUUo", (true, 1, 0)),
            ("UUUd", (false, 1, 0)),
            ("UUSu", (false, 0, 1)),
            ("UUJ", (false, 0, 1)),
            ("UFF", (false, 0, 1)),
            ("UUW", (false, 0, 1)),
            ("UUH", (false, 0, 0)),
            ("UUUw", (true, 1, 1)),
        ] {
            let health = after(&[(0, 1, members)]);
            let level = health.lowest_feature_level();
            assert_eq!((health.is_healthy(), health.failure_tolerance(), level), expected);
        }
    }
}
