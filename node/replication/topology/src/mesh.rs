//! Which losses a cluster survives while some of its links need a relay.

use std::collections::BTreeMap;

/// The healthy members and their broken links.
#[derive(Debug, Default)]
pub struct Mesh<'a> {
    /// Whether each member votes, and the members that it cannot call directly.
    members: BTreeMap<u64, (bool, &'a [u64])>,
    quorum: usize,
}

impl<'a> Mesh<'a> {
    /// `voters` also counts the unhealthy ones.
    pub fn new(voters: usize) -> Self {
        Self { members: BTreeMap::new(), quorum: voters / 2 + 1 }
    }

    /// Adds a healthy member, with the members that it calls through a relay.
    pub fn add(&mut self, id: u64, is_voter: bool, relayed: &'a [u64]) {
        self.members.insert(id, (is_voter, relayed));
    }

    /// Whether a remaining voter reaches a quorum, directly or through one remaining member.
    pub fn survives_loss(&self, is_lost: impl Fn(u64) -> bool) -> bool {
        let left = Vec::from_iter(self.members.keys().copied().filter(|id| !is_lost(*id)));
        let calls = |from: u64, to: u64| !self.members[&from].1.contains(&to);
        let reaches = |from, to| left.iter().any(|&via| calls(from, via) && calls(via, to));
        let voters = || left.iter().copied().filter(|id| self.members[id].0);
        voters().any(|from| voters().filter(|to| reaches(from, *to)).count() >= self.quorum)
    }

    /// How many members can fail, whichever they are. With a broken link, at most two are promised,
    /// which bounds the search.
    pub fn failure_tolerance(&self) -> usize {
        let voters = || self.members.values().filter(|(is_voter, _)| *is_voter);
        let spare = voters().count().saturating_sub(self.quorum);
        let votes = |id: &u64| self.members.get(id).is_some_and(|member| member.0);
        if !voters().any(|(_, relayed)| relayed.iter().any(votes)) {
            return spare;
        }
        let ids = || self.members.keys().copied();
        let survives = |one, two| self.survives_loss(|id| id == one || id == two);
        if spare >= 2 && ids().all(|one| ids().all(|two| survives(one, two))) {
            return 2;
        }
        usize::from(ids().all(|one| survives(one, one)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters<'a>(relayed: &[&'a [u64]]) -> Mesh<'a> {
        let mut mesh = Mesh::new(relayed.len());
        (0..).zip(relayed).for_each(|(id, relayed)| mesh.add(id, true, relayed));
        mesh
    }

    #[test]
    fn a_quorum_that_depends_on_a_relay_does_not_survive_its_loss() {
        assert_eq!(voters(&[&[], &[], &[]]).failure_tolerance(), 1);
        assert_eq!(voters(&[&[1], &[0], &[], &[], &[]]).failure_tolerance(), 2);
        let mut three = voters(&[&[1], &[0], &[]]);
        assert_eq!(three.failure_tolerance(), 0);
        three.add(3, false, &[]);
        assert_eq!(three.failure_tolerance(), 1, "a replica relays too");

        let two_sites = voters(&[&[2, 3], &[2, 3], &[0, 1], &[0, 1], &[]]);
        assert!(two_sites.survives_loss(|id| id < 2) && !two_sites.survives_loss(|id| id == 4));
    }
}
