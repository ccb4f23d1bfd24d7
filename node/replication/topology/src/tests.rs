//! A member is written as its region, its zone (`-` for none) and its role: voter, standby, replica
//! or tiebreaker. A `!` marks it unhealthy. IDs count from 1, and the first member leads.

use prost::Message;

use super::*;

fn parse(text: &str) -> (Cluster, Record) {
    let mut record = Record::default();
    let member = |(id, word): (u64, &str)| {
        let (region, zone, role) = (word[..1].into(), word[1..2].replace('-', ""), &word[2..3]);
        if role == "S" {
            record.add_standby(id);
        }
        let health = if word.ends_with('!') { Health::Unhealthy } else { Health::Steady };
        Member::new(
            id,
            Labels { region, zone, tiebreaker: role == "T" },
            "VT".contains(role),
            health,
        )
    };
    (Cluster::new((1..).zip(text.split(' ')).map(member).collect(), Some(1), 0), record)
}

/// Takes one step as the leader does, and returns it.
fn step(cluster: &mut Cluster, record: &mut Record) -> Option<Step> {
    cluster.update(record);
    let step = cluster.next_step(record)?;
    match &step {
        Step::Transfer(id) => cluster.leader = Some(*id),
        Step::SetVoters(ids) => {
            for member in &mut cluster.members {
                assert!(member.voter || member.is_healthy() || !ids.contains(&member.id));
                member.voter = ids.contains(&member.id);
            }
        }
    }
    assert!(cluster.member(cluster.leader.unwrap()).unwrap().can_lead());
    Some(step)
}

/// Takes all steps, and returns the voters.
fn settle(cluster: &mut Cluster, record: &mut Record) -> Vec<u64> {
    assert!((0..6).any(|_| step(cluster, record).is_none()), "no end of changes: {cluster:?}");
    cluster.voters().into_iter().collect()
}

#[test]
fn each_zone_has_one_voter_and_standbys_replace_failed_ones() {
    for (members, voters) in [
        ("e-V e-V e-V! e-V e-R", &[1, 2, 3, 4][..]),
        ("eaV eaV ebV ebV ecV", &[1, 3, 5]),
        ("eaV eaS eaS eaS", &[1, 2, 3]),
        ("eaV eaS ebV ecV! ecS", &[1, 3, 5]),
        ("eaV eaS ebV ecV! ecS!", &[1, 2, 3]),
        ("eaV eaV ebV ecS", &[1, 3, 4]),
        ("eaV ebV ecV! ecR", &[1, 2, 3]),
        ("eaV ebV ecV! waS", &[1, 2, 3]),
        ("eaV ebV ebS waV! wbV t-T", &[1, 2, 4, 5, 6]),
    ] {
        let (mut cluster, mut record) = parse(members);
        assert_eq!(settle(&mut cluster, &mut record), voters, "{members}");
    }
}

#[test]
fn surviving_the_loss_of_a_region_comes_before_one_voter_per_zone() {
    for (members, voters) in [
        ("eaV ebV waV waV t-T", &[1, 2, 3, 4, 5][..]),
        ("eaV ebV waV waV! t-T", &[1, 2, 3, 4, 5]),
        ("e-V e-V waV waS waS t-T", &[1, 2, 3, 4, 6]),
        ("eaV eaV waV waV t-T", &[1, 3, 5]),
        ("eaV ebV waV waS waS", &[1, 2, 3]),
        ("eaV eaV ebV waV wbV", &[1, 2, 3, 4, 5]),
        ("eaV eaV ebV waV wbV! wbS", &[1, 2, 3, 4, 6]),
    ] {
        let (mut cluster, mut record) = parse(members);
        assert_eq!(settle(&mut cluster, &mut record), voters, "{members}");
    }
}

#[test]
fn two_sites_and_a_tiebreaker_all_vote_whatever_the_join_order() {
    for mut order in 0..120 {
        let mut waiting = parse("eaV ebV waV waV t-T").0.members;
        let (mut cluster, mut record) = (Cluster::new(Vec::new(), Some(1), 0), Record::default());
        // A tiebreaker cannot found a cluster.
        if waiting[order % 5].labels.tiebreaker {
            continue;
        }
        for id in 1..=5 {
            let left = waiting.len();
            let labels = waiting.remove(order % left).labels;
            order /= left;
            let is_spare = cluster.members.iter().any(|one| one.labels.shares_zone(&labels));
            if is_spare {
                record.add_standby(id);
            }
            cluster.members.push(Member::new(id, labels, !is_spare, Health::Steady));
            settle(&mut cluster, &mut record);
        }
        assert_eq!(cluster.voters().len(), 5, "{cluster:?}");
    }
}

#[test]
fn no_failures_move_votes_between_regions_and_recovery_restores_the_zones() {
    for members in [
        "eaV eaS ebV ebS waV waS wbV t-T",
        "eaV eaV eaS waV waS waS e-R w-R",
        "eaV eaS ebV ebS waV waV waS t-T",
    ] {
        let (mut cluster, mut record) = parse(members);
        let places = |cluster: &Cluster, length: usize| {
            let words = cluster.members.iter().zip(members.split(' '));
            Vec::from_iter(words.filter(|(one, _)| one.voter).map(|(_, word)| &word[..length]))
        };
        let before = cluster.clone();
        for (failed, length) in (0..256).flat_map(|failed| [(failed, 1), (0, 2)]) {
            for (bit, member) in cluster.members.iter_mut().enumerate() {
                member.health = [Health::Steady, Health::Unhealthy][(failed >> bit) & 1_usize];
            }
            settle(&mut cluster, &mut record);
            assert_eq!(places(&cluster, length), places(&before, length), "{failed:b}");
        }
    }
}

#[test]
fn leadership_moves_only_to_a_steady_voter_of_the_preferred_region() {
    let (mut cluster, mut record) = parse("e-V w-T w-R w-V");
    record.preferred_region = "w".into();
    assert_eq!(cluster.next_step(&record), Some(Step::Transfer(4)));
    cluster.members[3].health = Health::Stable;
    assert_eq!(cluster.next_step(&record), None);
}

#[test]
fn a_switchover_adds_a_voter_hands_over_and_replaces_the_rest() {
    let (mut cluster, mut record) = parse("eaV ebV ecV ecS waR waR wbR wcR");
    record.preferred_region = "e".into();
    cluster.start_switchover(&mut record, "w", false).unwrap();
    assert_eq!(
        Vec::from_iter(std::iter::from_fn(|| step(&mut cluster, &mut record))),
        [
            Step::SetVoters([1, 2, 3, 5].into()),
            Step::Transfer(5),
            Step::SetVoters([5, 7, 8].into())
        ]
    );
    assert_eq!((&*record.voter_region, &*record.preferred_region), ("w", "w"));
    assert!(!record.admits_voter(&cluster.members[0].labels));
    assert_eq!((record.standbys, record.switchover), (vec![6], None));
}

#[test]
fn a_switchover_waits_for_a_failed_member_and_can_be_reversed_at_any_step() {
    for steps in 0..3 {
        let (mut cluster, mut record) = parse("e-V e-V e-V w-R w-R w-R");
        cluster.start_switchover(&mut record, "w", false).unwrap();
        (0..steps).for_each(|_| drop(step(&mut cluster, &mut record)));
        cluster.members[5].health = Health::Unhealthy;
        assert_eq!(step(&mut cluster, &mut record), None);
        assert_eq!(record.clone().into_epoch(2).switchover, None);
        cluster.start_switchover(&mut record, "e", false).unwrap();
        assert_eq!(settle(&mut cluster, &mut record), [1, 2, 3]);
    }
}

#[test]
fn a_switchover_that_weakens_the_cluster_needs_force() {
    for (members, error, forced) in [
        ("e-V e-V w-T w-R!", SwitchError::NoMember, &[1, 2, 3][..]),
        ("e-V e-V e-V w-R w-R!", SwitchError::TooFew { healthy: 1, voters: 3 }, &[4]),
        ("e-V e-V w-V w-V t-T", SwitchError::LosesRedundancy, &[3, 4, 5]),
    ] {
        let (mut cluster, mut record) = parse(members);
        assert_eq!(cluster.start_switchover(&mut record, "w", false), Err(error));
        _ = cluster.start_switchover(&mut record, "w", true);
        assert_eq!(settle(&mut cluster, &mut record), forced);
    }
}

#[test]
fn a_forced_switchover_waits_for_a_voter_that_has_just_recovered() {
    let (mut cluster, mut record) = parse("e-V e-V w-V w-V t-T");
    cluster.members[3].health = Health::Healthy;
    cluster.start_switchover(&mut record, "w", true).unwrap();
    assert_eq!(step(&mut cluster, &mut record), None);
    cluster.members[3].health = Health::Stable;
    assert_eq!(settle(&mut cluster, &mut record), [3, 4, 5]);
}

#[test]
fn an_unknown_region_is_distinguished_from_an_unhealthy_one() {
    let (cluster, _) = parse("e-V e-V w-R! t-T");
    assert_eq!(cluster.check_region("w"), Ok(()));
    let error = cluster.check_region("x").unwrap_err();
    assert_eq!(error.to_string(), "no member has this 'region'; known regions: e, t, w");
}

#[test]
fn survival_needs_a_healthy_quorum_with_a_key() {
    for (members, survives) in [
        ("e-V e-V w-V w-V t-T", true),
        ("e-V e-V w-V w-V! t-T", false),
        ("e-V e-V w-V w-V w-R", false),
        ("e-V w-T t-T", false),
    ] {
        assert_eq!(parse(members).0.survives_loss(|one| one.serves_in("e")), survives, "{members}");
    }
}

#[test]
fn the_stored_format_is_stable() {
    let record = Record {
        epoch: 1,
        labels: [(2, Labels { region: "r".into(), zone: "z".into(), tiebreaker: true })].into(),
        tiebreakers: Vec::new(),
        key_holders: Vec::new(),
        standbys: vec![3],
        preferred_region: "p".into(),
        voter_region: "v".into(),
        switchover: Some(Switchover { region: "s".into(), voters: vec![4] }),
    };
    let golden = b"\x08\x01\x12\x0c\x08\x02\x12\x08\x0a\x01r\x12\x01z\x18\x01\x1a\x01\x03\
        \x22\x01p\x2a\x01v\x32\x06\x0a\x01s\x12\x01\x04";
    assert_eq!(record.encode_to_vec(), golden);
}

#[test]
fn leadership_settles_on_a_voter_that_has_the_plugins() {
    let (none, first, second): (&[u32], &[u32], &[u32]) = (&[], &[0], &[1]);
    for (case, region, missing, leader) in [
        ("one node has it", "", [(7, first), (7, first), (7, none)], 3),
        ("all lack it", "", [(7, first); 3], 1),
        ("all lack it, so the region decides", "w", [(7, first); 3], 3),
        ("the preferred region lacks it", "w", [(7, first), (7, none), (7, first)], 2),
        ("the preferred region has it too", "w", [(7, first), (7, none), (7, none)], 3),
        ("the others lack another", "w", [(7, first), (7, second), (7, second)], 1),
        ("the others have not checked it yet", "w", [(7, first), (6, none), (0, none)], 1),
    ] {
        let (mut cluster, mut record) = parse("e-V e-V w-V");
        record.preferred_region = region.into();
        for (member, (catalog, positions)) in cluster.members.iter_mut().zip(missing) {
            member.missing_plugins = MissingPlugins::new(catalog, positions.into());
        }
        settle(&mut cluster, &mut record);
        assert_eq!(cluster.leader, Some(leader), "{case}");
    }
}

#[test]
fn the_wire_format_of_missing_plugins_is_stable() {
    assert_eq!(MissingPlugins::new(7, vec![1, 3]).encode_to_vec(), [8, 7, 18, 2, 1, 3]);
}

#[test]
fn the_names_of_tiebreakers_have_a_stable_layout() {
    let mut record = Record::default();
    for (name, is_tiebreaker) in [("a", true), ("b", true), ("b", true), ("a", false)] {
        record.set_tiebreaker(name, is_tiebreaker);
    }
    assert_eq!(prost::Message::encode_to_vec(&record), b"\x3a\x01b");
    record.restrict_key_holders(["b", "c"]);
    assert_eq!(prost::Message::encode_to_vec(&record), b"\x3a\x01b\x42\x01c");
}

#[test]
fn new_names_need_consent_from_the_restriction_until_no_tiebreaker_is_left() {
    let refused = |record: &Record| -> String {
        ["a", "b", "c", "t"].into_iter().filter(|name| record.expects_tiebreaker(name)).collect()
    };
    let mut record = Record::default();
    record.set_tiebreaker("t", true);
    record.set_tiebreaker("a", false);
    assert_eq!(refused(&record), "t");
    record.restrict_key_holders(["a", "t"]);
    assert_eq!(refused(&record), "bct");
    record.set_tiebreaker("b", false);
    record.restrict_key_holders(["a"]);
    assert_eq!(refused(&record), "ct");
    record.set_tiebreaker("t", false);
    assert!(refused(&record).is_empty() && record.is_empty());
}
