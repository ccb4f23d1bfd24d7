//! Both halves change access at random. Real requests then show who can do what.

use std::collections::BTreeSet;

use conclave_core::testing::Bench;
use conclave_kernel::{ErrorCode, Operation};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{assert_repaired, cluster, log_in, put, rule, unrepaired};

/// An action, and two numbers that select its objects.
type Step = (u8, usize, usize);
/// The actions below this number only delete or take away.
const REMOVALS: u8 = 14;
const ACTIONS: u8 = 20;
const PEOPLE: usize = 3;
const POLICIES: usize = 6;

fn steps(actions: u8) -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec((0..actions, 0..PEOPLE, 0..POLICIES), 0..7)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn removals_of_both_halves_add_up(old in steps(REMOVALS), new in steps(REMOVALS), cut in 0..7_usize) {
        let Outcome { old, before, after, report, .. } = run(&[], &old, &new, cut);
        assert_eq!(after, &old & &before, "{:#}", report["findings"]);
    }

    #[test]
    fn a_repair_never_grants(shared in grants(), old in steps(ACTIONS), new in steps(ACTIONS), cut in 0..7_usize) {
        let Outcome { before, after, report, .. } = run(&shared, &old, &new, cut);
        assert!(after.is_subset(&before), "{:?} {:#}", &after - &before, report["findings"]);
    }

    #[test]
    fn what_was_revoked_fails_or_is_critical(shared in grants(), old in steps(ACTIONS), cut in 0..7_usize) {
        let Outcome { old, after, report, .. } = run(&shared, &old, &[], cut);
        if !after.is_subset(&old) {
            assert!(!unrepaired(&report).is_empty(), "{:?} {:#}", &after - &old, report["findings"]);
        }
    }
}

fn grants() -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec((REMOVALS - 1..ACTIONS, 0..PEOPLE, 0..POLICIES), 4..12)
}

#[test]
fn each_removal_is_repaired_alone() {
    for action in 0..REMOVALS {
        let Outcome { old, before, after, report } = run(&[], &[(action, 1, 1)], &[], 0);
        assert_repaired(&report);
        assert!(after == old && after != before, "{action}: {:#}", report["findings"]);
    }
}

/// The requests that succeed in the old half, and in the promoted one before and after the repair.
struct Outcome {
    old: BTreeSet<String>,
    before: BTreeSet<String>,
    after: BTreeSet<String>,
    report: Value,
}

/// A node with the first `cut` steps of the old half returns first, and again last.
fn run(shared: &[Step], old: &[Step], new: &[Step], cut: usize) -> Outcome {
    let east = cluster();
    let people = populate(&east);
    apply(&east, &people, shared);
    let west = east.fork();
    let (early, late) = old.split_at(cut.min(old.len()));
    apply(&east, &people, early);
    let short = east.freeze();
    apply(&east, &people, late);
    apply(&west, &people, new);
    for person in &people {
        _ = west.post_as(&person.token, "auth/token/renew-self", &json!({}));
    }
    let before = allowed(&west, &people);
    let [_, _, report] = [&short, &east, &short].map(|node| west.repair_from(node));
    assert_eq!(report["complete"], true, "{report:#}");
    Outcome { old: allowed(&east, &people), before, after: allowed(&west, &people), report }
}

struct Person {
    login: Value,
    token: String,
    alias: String,
}

/// Each person has one policy from a role, one from an entity, and one from a group.
fn populate(bench: &Bench) -> Vec<Person> {
    for n in 0..POLICIES {
        let rules = ["a", "b"].map(|it| rule(&format!("secret/data/{n}/{it}"), "read"));
        bench.write_policy(&format!("p{n}"), &rules.concat());
    }
    let person = |n: usize| {
        let (role, name) = (format!("auth/approle/role/r{n}"), format!("r{n}"));
        let policy = |offset: usize| format!("p{}", (n + offset) % POLICIES);
        put(bench, &role, json!({"role_id": name, "token_policies": policy(0)}));
        let id = bench
            .create("identity/entity", &json!({"name": format!("e{n}"), "policies": policy(2)}));
        let group =
            json!({"name": format!("g{n}"), "policies": policy(4), "member_entity_ids": [id]});
        put(bench, "identity/group", group);
        let alias = json!({"name": name, "canonical_id": id, "mount_accessor": bench.auth_accessor("approle")});
        let alias = bench.create("identity/entity-alias", &alias);
        let issued = put(bench, &format!("{role}/secret-id"), json!({}));
        let login = json!({"role_id": name, "secret_id": issued["secret_id"]});
        Person { token: log_in(bench, "auth/approle/login", &login).unwrap(), login, alias }
    };
    (0..PEOPLE).map(person).collect()
}

fn apply(bench: &Bench, people: &[Person], steps: &[Step]) {
    for &(action, n, p) in steps {
        bench.wait_ms(1000);
        let (role, policy) =
            (&format!("auth/approle/role/r{n}"), &format!("sys/policies/acl/p{p}"));
        let (entity, group) =
            (&format!("identity/entity/name/e{n}"), &format!("identity/group/name/g{n}"));
        let update =
            |path: &str, body: Value| bench.read(path).and_then(|_| bench.write(path, &body));
        let text = bench
            .read(policy)
            .map(|it| it["policy"].as_str().unwrap().to_owned())
            .unwrap_or_default();
        let append = |path: &str, capability| {
            update(policy, json!({"policy": text.clone() + &rule(path, capability)}))
        };
        let attach = |path: &str, field: &str| {
            let mut names = bench.read(path)?[field].as_array().cloned().unwrap_or_default();
            names.push(format!("p{p}").into());
            bench.write(path, &json!({field: names}))
        };
        let members = |field: &str, n: usize| {
            bench.call(Operation::Patch, group, &json!({field: format!("e{n}")}))
        };
        // An earlier step may have deleted the object.
        _ = match action {
            0 => bench.write("auth/token/revoke", &json!({"token": people[n].token})),
            1 => bench.write(&format!("{role}/secret-id/destroy"), &people[n].login),
            2 => bench.delete(role),
            3 => bench.delete(policy),
            4 => bench.delete(group),
            5 => bench.delete(entity),
            6 => bench.delete(&format!("identity/entity-alias/id/{}", people[n].alias)),
            7 => update(role, json!({"token_policies": []})),
            8 => update(entity, json!({"policies": []})),
            9 => update(group, json!({"policies": []})),
            10 => members("remove_entity_names", n),
            11 => update(policy, json!({"policy": rule(&format!("secret/data/{p}/a"), "read")})),
            12 => bench.write("sys/leases/revoke-prefix/auth/approle", &json!({})),
            13 => append(&format!("secret/data/{p}/b"), "deny"),
            14 => append(["secret/data/*", "secret/data/+/a", "secret/data/1/*"][n], "read"),
            15 => append(&format!("secret/data/{n}/*"), ["deny", "list"][p % 2]),
            16 => attach(role, "token_policies"),
            17 => attach([entity, group][p % 2], "policies"),
            18 => members("add_entity_names", p % PEOPLE),
            _ => update(entity, json!({"disabled": p < 3})),
        };
    }
}

/// Tries each person's old token, and a new login, on a copy of the cluster.
fn allowed(bench: &Bench, people: &[Person]) -> BTreeSet<String> {
    let (bench, mut allowed) = (bench.freeze(), BTreeSet::new());
    for (n, person) in people.iter().enumerate() {
        let fresh = log_in(&bench, "auth/approle/login", &person.login);
        for (kind, token) in [("token", Some(&person.token)), ("login", fresh.as_ref())] {
            let Some(token) = token else { continue };
            for path in (0..POLICIES)
                .flat_map(|p| ["a", "b", "c"].map(|it| format!("secret/data/{p}/{it}")))
            {
                if bench.get_as(token, &path).is_err_and(|error| error.code == ErrorCode::NotFound)
                {
                    allowed.insert(format!("{kind} {n} {path}"));
                }
            }
        }
    }
    allowed
}
