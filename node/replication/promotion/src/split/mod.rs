//! Finds and ends splits. A promotion starts a *branch* of the history, and others may keep running.
//!
//! Every member calls the members that its branch has lost, and both sides send a notice that
//! describes their branch. Members share their findings with the same message. Nothing goes through
//! Raft, so this works on sealed nodes and without a quorum, and no restore undoes it.
//!
//! # Invariants
//!
//! - A notice fences a node only if a member sent it or vouches for its sender, or if it has a proof
//!   under the root key. A node with that key can become a member anyway.
//! - Only an operator decides between rivals. A promoted copy of the members' data is a rival.

mod copies;
mod succession;

mod branch;
mod host;
mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_proto::v1::lost_member::Stage;
use conclave_proto::v1::{
    LostMember, Member, PromotionRecord, ProvenPromotion, SplitNotice, SplitRecord,
};
use conclave_store::identity::{IdentityError, IdentityStore};
use futures::future::join_all;

use crate::host::{RESPONSE_WAIT_MAX, lists};
use branch::{Relation, has_key, is_active, relation};
pub use host::{NodeView, SplitError, SplitHost};

/// One node's knowledge of the other branches of its cluster.
pub struct SplitMonitor {
    identities: IdentityStore,
    state: Mutex<State>,
    /// Held while an operator's request to yield is checked with the rival.
    yielding: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Changed only after it is on disk.
    record: SplitRecord,
    /// The record in each member's last notice, by ID.
    shared: BTreeMap<u64, SplitRecord>,
    /// The recent notices of newer and rival branches and their times, by the sender's pin.
    sightings: BTreeMap<Vec<u8>, (Duration, SplitNotice)>,
    /// Whether a newer branch may be a copy, and counts as a rival until that is known.
    is_in_doubt: bool,
}

impl SplitMonitor {
    /// Creates a monitor. Call [`Self::load`] before anything else.
    #[must_use]
    pub fn new(identities: IdentityStore) -> Self {
        Self { identities, state: Mutex::default(), yielding: tokio::sync::Mutex::new(()) }
    }

    /// Reads the stored record.
    ///
    /// # Errors
    /// The file cannot be read or is corrupt.
    pub fn load(&self) -> Result<(), IdentityError> {
        self.state().record = self.identities.split()?;
        Ok(())
    }

    /// Forgets everything, and stores nothing while `leave` moves the node's files away.
    pub fn reset<T>(&self, leave: impl FnOnce() -> T) -> T {
        let mut state = self.state();
        *state = State::default();
        leave()
    }

    /// Stores the members that the promotion in `term` is about to exclude.
    ///
    /// # Errors
    /// The disk failed.
    pub fn prepare(&self, term: u64, lost: Vec<Member>) -> io::Result<()> {
        self.update(&mut self.state(), |record| {
            for member in lost {
                let stage = Stage::Prepared.into();
                record::add_lost(record, LostMember { member: Some(member), term, stage });
            }
        })
    }

    /// Returns the names of the lost members that may still be serving.
    #[must_use]
    pub fn not_fenced(&self) -> BTreeSet<String> {
        record::lost(&self.state().record, Stage::NotFenced).map(|it| it.name.clone()).collect()
    }

    /// Calls the lost members, and the members that lack some of this node's record. Call it
    /// periodically. It sends nothing if there is no split.
    pub async fn call_peers(&self, host: &dyn SplitHost) {
        let peers = self.current(host).filter(|(_, view)| !view.fenced).map(|(state, view)| {
            let lost = record::lost(&state.record, Stage::Fenced);
            let behind = view.members.iter().filter(|member| state.has_news_for(member));
            Vec::from_iter(lost.chain(&state.record.successors).chain(behind).cloned())
        });
        self.call(host, &peers.unwrap_or_default()).await;
    }

    /// Exchanges notices with `peers` concurrently, and returns their replies in the same order.
    pub async fn call(&self, host: &dyn SplitHost, peers: &[Member]) -> Vec<Option<SplitNotice>> {
        join_all(peers.iter().map(|peer| self.exchange(host, peer))).await
    }

    /// Records a notice, and returns this node's own. **The transport must have checked that the
    /// sender owns the key with this pin, and that the cluster once admitted it.**
    pub fn receive(
        &self,
        host: &dyn SplitHost,
        sender: &[u8],
        notice: &SplitNotice,
    ) -> Option<SplitNotice> {
        let (mut state, view) = self.current(host)?;
        if !view.members.is_empty() {
            log_failure(self.observe(&mut state, host, &view, sender, notice));
        } else if view.fenced && is_active(notice) {
            state.sightings.insert(sender.to_vec(), (host.now(), notice.clone()));
        }
        Some(self.notice(&state, &view, sender))
    }

    /// Stops calling and reporting a lost member.
    ///
    /// # Errors
    /// No lost member has this name, or the disk failed.
    pub async fn forget(&self, host: &dyn SplitHost, name: &str) -> Result<(), SplitError> {
        let members = {
            let (mut state, view) = self.current(host).ok_or(SplitError::NotLost)?;
            let is_named = |member: &Member| member.name == name;
            if !record::lost(&state.record, Stage::Fenced).any(is_named) {
                return Err(SplitError::NotLost);
            }
            self.update(&mut state, |record| record::advance(record, Stage::Settled, is_named))?;
            view.members
        };
        tracing::warn!(name, "an operator has given up on a lost member");
        self.call(host, &members).await;
        Ok(())
    }

    async fn exchange(&self, host: &dyn SplitHost, peer: &Member) -> Option<SplitNotice> {
        let notice = {
            let (state, view) = self.current(host)?;
            let own = view.members.iter().find(|member| member.node_id == view.lineage.node_id);
            if own.is_some_and(|own| own.spki_pin == peer.spki_pin) {
                return None;
            }
            self.notice(&state, &view, &peer.spki_pin)
        };
        let reply = host.exchange(peer, notice, RESPONSE_WAIT_MAX).await?;
        self.receive(host, &peer.spki_pin, &reply);
        Some(reply)
    }

    fn observe(
        &self,
        state: &mut State,
        host: &dyn SplitHost,
        view: &NodeView,
        sender: &[u8],
        notice: &SplitNotice,
    ) -> io::Result<()> {
        let relation = relation(&self.notice(state, view, &[]), notice);
        let has_survived = relation == Relation::Newer
            && branch::promotions(notice)
                .last()
                .is_none_or(|last| lists(&last.membership, view.lineage.node_id));
        state.sightings.remove(sender);
        if matches!(relation, Relation::Newer | Relation::Rival)
            && is_active(notice)
            && !has_survived
        {
            state.sightings.insert(sender.to_vec(), (host.now(), notice.clone()));
        }
        if relation != Relation::Same {
            return self.update(state, |record| {
                record::hear_from(record, sender, notice);
                copies::check_marks(record, host, notice);
                settle_members(record, view);
            });
        }
        let member = view.members.iter().find(|member| member.spki_pin == sender);
        let Some((member, theirs)) = member.zip(notice.record.as_ref()) else { return Ok(()) };
        state.shared.insert(member.node_id, theirs.clone());
        self.update(state, |record| record::merge(record, theirs))
    }

    /// Builds this node's notice. Only a member gets the lists of other nodes.
    fn notice(&self, state: &State, view: &NodeView, recipient: &[u8]) -> SplitNotice {
        let mut record = state.record.clone();
        if !has_key(&view.members, recipient) {
            (record.lost, record.successors) = Default::default();
        }
        SplitNotice {
            fenced: view.fenced,
            origin: view.lineage.origin,
            members: view.members.clone(),
            labels: view.labels.clone().into(),
            yielding: record.yields_to != 0 || self.yielding.try_lock().is_err(),
            record: Some(record),
        }
    }

    /// Locks the state, and brings it up to date with the node.
    fn current(&self, host: &dyn SplitHost) -> Option<(MutexGuard<'_, State>, NodeView)> {
        let mut state = self.state();
        let (view, now) = (host.view()?, host.now());
        state.sightings.retain(|_, (at, _)| now < *at + SIGHTING_AGE_MAX);
        if !view.fenced && !view.members.is_empty() {
            let branch = view.lineage.origin.map_or(0, |id| id.term);
            if state.record.branch != branch {
                state.sightings.clear();
            }
            log_failure(self.update(&mut state, |record| {
                if std::mem::replace(&mut record.branch, branch) != branch {
                    (record.yields_to, record.successors) = Default::default();
                }
                view.lineage.decided.iter().for_each(|decided| add_own(record, decided, host));
                settle_members(record, &view);
                record::prune(record);
            }));
        }
        Some((state, view))
    }

    fn update(&self, state: &mut State, change: impl FnOnce(&mut SplitRecord)) -> io::Result<()> {
        let mut record = state.record.clone();
        change(&mut record);
        let is_empty = |it: &SplitRecord| *it == empty_record(it.branch);
        if record != state.record && !(is_empty(&record) && is_empty(&state.record)) {
            self.identities.save_split(&record)?;
        }
        state.record = record;
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn has_news_for(&self, member: &Member) -> bool {
        let branch = self.record.branch;
        let known = self.shared.get(&member.node_id).filter(|known| known.branch == branch);
        let known = known.cloned().unwrap_or_else(|| empty_record(branch));
        let mut merged = known.clone();
        record::merge(&mut merged, &self.record);
        merged != known
    }
}

/// A node proves only the promotions in which it took part. The proof is stored, so it stays valid
/// for the old branch after a rekey of the new one.
fn add_own(record: &mut SplitRecord, decided: &PromotionRecord, host: &dyn SplitHost) {
    let known = record.promotions.iter().find(|proven| record::term_of(proven) == decided.term);
    let proof = known.map(|known| known.proof.clone()).filter(|proof| !proof.is_empty());
    let proof = proof.unwrap_or_else(|| host.prove(decided).unwrap_or_default().into());
    record::add_promotion(record, ProvenPromotion { record: Some(decided.clone()), proof });
}

/// A lost member keeps its key when it rejoins.
fn settle_members(record: &mut SplitRecord, view: &NodeView) {
    record::advance(record, Stage::Settled, |lost| has_key(&view.members, &lost.spki_pin));
}

fn empty_record(branch: u64) -> SplitRecord {
    SplitRecord { branch, ..SplitRecord::default() }
}

/// The next notice or round repeats the change.
fn log_failure(stored: io::Result<()>) {
    if let Err(error) = stored {
        tracing::warn!(%error, "cannot store the record of the lost members");
    }
}

/// Several rounds of calls, each of which may wait for an unreachable member.
const SIGHTING_AGE_MAX: Duration = Duration::from_secs(10);
