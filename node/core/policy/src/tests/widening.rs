//! Checks [`compare`] against the decisions of real ACLs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::random::{self, Random};
use crate::grant::Grant;
use crate::internal::{Change, Comparison, Example, Options, Rule, compare, may_uncover};
use crate::{AccessRequest, Acl, Capability, IdentityView, Policy};

#[test]
fn a_comparison_agrees_with_the_decisions_of_random_requests() {
    let mut counts = BTreeMap::<_, u64>::new();
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let base_paths = random.base_paths();
        let [kept, removed, added] = &random_change(&mut random, &base_paths);
        let (before, after) = (acl([kept, removed], None), acl([kept, added], None));
        let [kept, removed, added] = &[kept, removed, added].map(Rule::all_of);
        let comparison = compare(&Change::new(kept, removed, added), Options::default());
        let loss = compare(&Change::new(kept, removed, &[]), Options::default());
        assert_eq!(may_uncover(removed, kept, Options::default()), loss.may_widen(), "seed {seed}");
        let allowed =
            |request: &AccessRequest<'_>| [&before, &after].map(|it| it.decide(request).allowed);
        for case in (0..CASES_PER_SEED).map(|_| random.case(&base_paths)) {
            match allowed(&random::access_request(&case)) {
                [false, true] => assert!(comparison.may_widen(), "seed {seed}: {case:?}"),
                [true, false] => assert_ne!(comparison, Comparison::Same, "seed {seed}: {case:?}"),
                _ => {}
            }
        }
        let label = match &comparison {
            Comparison::Wider(example) => {
                assert_eq!(allowed(&example.request()), [false, true], "seed {seed}: {example:?}");
                "wider"
            }
            Comparison::Same => "same",
            Comparison::Narrower => "narrower",
            Comparison::Unknown => "unknown",
        };
        *counts.entry(label).or_default() += 1;
    }
    assert!(counts.len() == 4 && counts.values().all(|it| *it > SEEDS / 25), "{counts:?}");
}

#[test]
fn removing_a_rule_that_only_allows_uncovers_a_wider_one() {
    let kept = &rules(r#"path "a/*" { capabilities = ["read", "update"] }"#);
    let narrow = &rules(r#"path "a/b" { capabilities = ["read"] }"#);
    let example = Example { path: "a/b".into(), capability: Capability::Update };
    let of = |removed, added| compare(&Change::new(kept, removed, added), Options::default());
    assert_eq!(of(narrow, &[]), Comparison::Wider(example));
    assert_eq!(of(&rules(r#"path "b" { capabilities = ["deny"] }"#), &[]), Comparison::Same);
}

#[test]
fn a_template_behind_a_wildcard_may_lose_to_the_removed_rule() {
    let kept = &policy(r#"path "a/+/+/{{identity.entity.name}}*" { capabilities = ["update"] }"#);
    let removed = &policy(r#"path "a/+/*" { capabilities = ["read"] }"#);
    let caller = IdentityView { id: "i".into(), name: "n".into(), ..IdentityView::default() };
    let request = AccessRequest::new("a/b/c/n", Capability::Update);
    let allowed = [removed, kept].map(|it| acl([kept, it], Some(&caller)).decide(&request).allowed);
    assert_eq!(allowed, [false, true]);
    assert!(may_uncover(&Rule::all_of(removed), &Rule::all_of(kept), Options::default()));
}

#[test]
fn each_exception_applies_only_if_it_is_named() {
    let (everything, none) = (&[Rule::everything()], Options::default());
    let administrator = Options { is_administrator: true, ..none };
    let delegating = Options { exempts_delegations: true, ..administrator };
    let area = ["b/*".to_owned()];
    let all = [none, administrator, delegating, Options { area: Some(&area), ..none }];
    let constrained = r#"capabilities = ["update"] required_parameters = ["a"]"#;
    for (path, grant, expected) in [
        ("a", r#"capabilities = ["read"]"#, [true, false, false, false]),
        ("auth/a", constrained, [true, true, false, false]),
        ("b/a", constrained, [true, true, true, true]),
    ] {
        let removed = rules(&format!("path {path:?} {{ {grant} }}"));
        assert_eq!(
            all.map(|options| may_uncover(&removed, everything, options)),
            expected,
            "{path}"
        );
    }
}

#[test]
fn the_default_policy_and_the_limit_are_exceptions_too() {
    let text = r#"path "a" { capabilities = ["deny"] } path "b" { capabilities = ["deny"] }"#;
    let (everything, none) = (&[Rule::everything()], Options::default());
    let (default, other) = (&Rule::all_of(&Policy::parse("default", text).unwrap()), &rules(text));
    let exempting = Options { exempts_default: true, ..none };
    assert!(may_uncover(default, everything, none) && may_uncover(other, everything, exempting));
    assert!(!may_uncover(default, everything, exempting));
    let limited = |max| may_uncover(other, &[], Options { removed_max: Some(max), ..none });
    assert_eq!([1, 2].map(limited), [true, false]);
}

#[test]
fn with_grants_exempted_an_example_lifts_a_restriction() {
    let kept = &policy(r#"path "a/*" { capabilities = ["update"] required_parameters = ["a"] }"#);
    let lifted = Example { path: "a/b".into(), capability: Capability::Update };
    for (path, expected) in [("a/b", Comparison::Wider(lifted)), ("b", Comparison::Unknown)] {
        let added = &policy(&format!(r#"path {path:?} {{ capabilities = ["update"] }}"#));
        let (before, after) = (acl([kept, kept], None), acl([kept, added], None));
        let [kept, added] = &[kept, added].map(Rule::all_of);
        let change = Change { kept, removed: &[], added, acls: Some([&before, &after]) };
        let options = Options { exempts_grants: true, ..Options::default() };
        assert_eq!(compare(&change, options), expected);
    }
}

/// The kept, removed and added rules. In half of the changes, no rule has constraints.
fn random_change(random: &mut Random, base_paths: &[Vec<&'static str>]) -> [Policy; 3] {
    let mut parts = [(); 3].map(|()| Policy { name: "p".into(), rules: Vec::new() });
    let (is_plain, odds) = (random.below(2) == 0, 3 + random.below(12));
    for (line, stanza) in (1..).zip(random.stanzas(base_paths)) {
        let mut rule = random::rule(line, &stanza);
        if is_plain {
            rule.grant = Grant { capabilities: rule.grant.capabilities, ..Grant::default() };
        }
        let part = random.below(odds);
        parts[if part < 3 { part } else { 0 }].rules.push(rule);
    }
    parts
}

fn acl(policies: [&Policy; 2], caller: Option<&IdentityView>) -> Acl {
    Acl::compile(&policies.map(|policy| Arc::new(policy.clone())), caller, 0)
}

fn policy(text: &str) -> Policy {
    Policy::parse("p", text).unwrap()
}

fn rules(text: &str) -> Vec<Rule> {
    Rule::all_of(&policy(text))
}

const SEEDS: u64 = 2000;
const CASES_PER_SEED: usize = 40;
