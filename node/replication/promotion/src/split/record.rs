//! Changes to a branch's stored record. Its facts only accumulate, so copies merge in any order.

use conclave_proto::v1::lost_member::Stage;
use conclave_proto::v1::{LostMember, Member, ProvenPromotion, SplitNotice, SplitRecord};

use super::branch;

/// Adds what another member of the branch knows.
pub(super) fn merge(own: &mut SplitRecord, other: &SplitRecord) {
    other.promotions.iter().for_each(|proven| add_promotion(own, proven.clone()));
    other.lost.iter().for_each(|lost| add_lost(own, lost.clone()));
    other.absorbed.iter().for_each(|branch| add(&mut own.absorbed, *branch));
    other.copies.iter().for_each(|term| add(&mut own.copies, *term));
    if own.branch == other.branch {
        own.yields_to = own.yields_to.max(other.yields_to);
        add_successors(own, &other.successors);
    }
    prune(own);
}

/// Adds a committed promotion, whose lost members count from now on.
pub(super) fn add_promotion(own: &mut SplitRecord, proven: ProvenPromotion) {
    let term = term_of(&proven);
    match own.promotions.binary_search_by_key(&term, term_of) {
        Ok(at) if own.promotions[at].proof.is_empty() => own.promotions[at] = proven,
        Err(at) if term <= own.branch => own.promotions.insert(at, proven),
        _ => {}
    }
    for lost in own.lost.iter_mut().filter(|lost| lost.term == term) {
        lost.set_stage(lost.stage().max(Stage::NotFenced));
    }
}

pub(super) fn add_lost(own: &mut SplitRecord, lost: LostMember) {
    match own.lost.iter_mut().find(|known| known.term == lost.term && pin(known) == pin(&lost)) {
        Some(known) => known.stage = known.stage.max(lost.stage),
        None => add(&mut own.lost, lost),
    }
}

pub(super) fn add_successors(own: &mut SplitRecord, members: &[Member]) {
    members.iter().for_each(|member| add(&mut own.successors, member.clone()));
}

/// Records a notice from another branch, if its sender is a lost member.
pub(super) fn hear_from(own: &mut SplitRecord, sender: &[u8], notice: &SplitNotice) {
    let lost = own.lost.iter().find(|lost| is_called(lost) && pin(lost) == sender);
    let Some(term) = lost.map(|lost| lost.term) else { return };
    // A node's ID is the log index at which it joined.
    let promotion = own.promotions.iter().find(|proven| term_of(proven) == term);
    let shared = promotion.and_then(|it| it.record.as_ref()?.committed).map_or(0, |id| id.index);
    for member in notice.members.iter().filter(|member| member.node_id > shared) {
        let stage = Stage::NotFenced.into();
        add_lost(own, LostMember { member: Some(member.clone()), term, stage });
    }
    if notice.fenced {
        advance(own, Stage::Fenced, |member| member.spki_pin == sender);
        if notice.record.as_ref().is_some_and(|record| record.yields_to == own.branch) {
            add(&mut own.absorbed, branch::id(notice));
        }
    }
}

/// Raises the stage of the selected lost members.
pub(super) fn advance(own: &mut SplitRecord, stage: Stage, selects: impl Fn(&Member) -> bool) {
    for lost in &mut own.lost {
        if is_called(lost) && lost.member.as_ref().is_some_and(&selects) {
            lost.set_stage(lost.stage().max(stage));
        }
    }
}

/// Returns the lost members that have neither rejoined nor been given up, up to this stage.
pub(super) fn lost(own: &SplitRecord, stage_max: Stage) -> impl Iterator<Item = &Member> {
    let lost = own.lost.iter().filter(move |lost| is_called(lost) && lost.stage() <= stage_max);
    lost.filter_map(|lost| lost.member.as_ref())
}

/// Drops old promotions, but no member that is still called.
pub(super) fn prune(own: &mut SplitRecord) {
    own.promotions.drain(..own.promotions.len().saturating_sub(PROMOTIONS_MAX));
    if own.promotions.len() == PROMOTIONS_MAX {
        let oldest = term_of(&own.promotions[0]);
        own.lost.retain(|lost| lost.term >= oldest || is_called(lost));
    }
}

pub(super) fn add<T: PartialEq>(set: &mut Vec<T>, item: T) {
    if set.len() < ITEMS_MAX && !set.contains(&item) {
        set.push(item);
    }
}

pub(super) fn term_of(proven: &ProvenPromotion) -> u64 {
    proven.record.as_ref().map_or(0, |record| record.term)
}

fn is_called(lost: &LostMember) -> bool {
    matches!(lost.stage(), Stage::NotFenced | Stage::Fenced)
}

fn pin(lost: &LostMember) -> &[u8] {
    lost.member.as_ref().map_or(&[], |member| &member.spki_pin)
}

const PROMOTIONS_MAX: usize = 8;
/// Bounds each list, because other branches contribute to them.
const ITEMS_MAX: usize = 512;
