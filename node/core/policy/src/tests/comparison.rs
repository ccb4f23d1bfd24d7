//! Compares the compiled matcher with the reference model, and checks that the comparison detects
//! mutated matchers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::oracle::{self, Case, Stanza, Verdict};
use super::random::{self, Random};
use crate::acl::{MergedRule, RuleId};
use crate::grant::Grant;
use crate::parameters::ParameterRules;
use crate::pattern::{Pattern, Precedence};
use crate::{AccessRequest, Acl, Capabilities, Capability, Decision, PageLimit, Policy};

/// The number of cases for each set of policies.
const CASES_PER_SET: u64 = 20;

/// Each of these must decide at least 1 % of the cases.
const MUST_DECIDE: [&str; 23] = [
    "kind: exact",
    "kind: prefix",
    "kind: segment",
    "preferred: exact",
    "preferred: first wildcard",
    "preferred: glob",
    "preferred: segments",
    "preferred: length",
    "preferred: text",
    "decided by: deny",
    "decided by: capability",
    "decided by: sudo",
    "decided by: wrapping",
    "decided by: required",
    "decided by: denied",
    "decided by: allowed",
    "decided by: paging",
    "decided by: granted",
    "decided by: age",
    "decided by: older wrapping",
    "decided by: older allowed",
    "filtered by: newer",
    "filtered by: older",
];

type Counts = BTreeMap<String, u64>;

#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    allowed: bool,
    sudo: bool,
    page: Option<u64>,
    filter: Option<String>,
}

impl From<&Verdict> for Outcome {
    fn from(verdict: &Verdict) -> Self {
        let filter = verdict.filter.clone();
        Self { allowed: verdict.allowed, sudo: verdict.sudo, page: verdict.page, filter }
    }
}

impl From<Decision<'_>> for Outcome {
    fn from(decision: Decision<'_>) -> Self {
        let filter = decision.list_filter.map(|filter| filter.path_for("", ""));
        Self { allowed: decision.allowed, sudo: decision.sudo, page: decision.names_max, filter }
    }
}

fn case_set(seed: u64) -> (Vec<Stanza>, Vec<Case>) {
    let mut random = Random::new(seed);
    let base_paths = random.base_paths();
    let stanzas = random.stanzas(&base_paths);
    let cases = (0..CASES_PER_SET).map(|_| random.case(&base_paths)).collect();
    (stanzas, cases)
}

#[test]
fn the_matcher_decides_like_the_model() {
    check_cases(100_000);
}

#[test]
#[ignore = "faults: a million cases"]
fn the_matcher_decides_a_million_cases_like_the_model() {
    check_cases(1_000_000);
}

/// Checks that random cases agree, and that together they exercise every documented rule.
fn check_cases(cases: u64) {
    let half = cases / CASES_PER_SET / 2;
    let counts = std::thread::scope(|scope| {
        let one = scope.spawn(|| compare(0..half));
        let mut counts = compare(half..2 * half);
        for (label, count) in one.join().unwrap() {
            *counts.entry(label).or_default() += count;
        }
        counts
    });
    for label in MUST_DECIDE {
        let count = counts.get(label).copied().unwrap_or_default();
        assert!(count >= cases / 100, "{label} decided {count} of {cases}: {counts:#?}");
    }
}

fn compare(seeds: std::ops::Range<u64>) -> Counts {
    let mut counts = BTreeMap::new();
    for seed in seeds {
        let (stanzas, cases) = case_set(seed);
        let acl = Acl::compile(&random::policies(&stanzas), None, 0);
        for case in cases {
            let verdict = oracle::decide(&stanzas, &case);
            let decision = acl.decide(&random::access_request(&case));
            let path = decision.rule.map(|id| acl.rule(id).pattern.text());
            let same = Outcome::from(&verdict) == decision.into() && path == verdict.path;
            assert!(
                same,
                "seed {seed}: {case:#?}\n{verdict:#?}\n{decision:#?}\n{path:?}\n{stanzas:#?}"
            );
            assert_eq!(decision.allowed, decision.denied_because.is_none(), "seed {seed}");
            count(&mut counts, &verdict);
        }
    }
    counts
        .into_iter()
        .map(|(label, count): ((&str, &str), u64)| (label.0.to_owned() + label.1, count))
        .collect()
}

fn count(counts: &mut BTreeMap<(&'static str, &'static str), u64>, verdict: &Verdict) {
    let Some(path) = &verdict.path else { return };
    let kind = match (path.split('/').any(|s| s.starts_with('+')), path.ends_with('*')) {
        (true, _) => "segment",
        (false, true) => "prefix",
        (false, false) => "exact",
    };
    *counts.entry(("kind: ", kind)).or_default() += 1;
    *counts.entry(("preferred: ", verdict.preferred_by)).or_default() += 1;
    *counts.entry(("decided by: ", verdict.decided_by)).or_default() += 1;
    *counts.entry(("filtered by: ", verdict.filtered_by)).or_default() += 1;
}

/// The same comparison for policies parsed from source, alternately HCL and JSON.
#[test]
fn parsed_policies_decide_like_the_model() {
    for seed in 0..1_000 {
        let (stanzas, cases) = case_set(seed);
        let parse = |number: usize| {
            let text = if seed % 2 == 0 {
                random::hcl(&stanzas, number)
            } else {
                random::json_text(&stanzas, number)
            };
            Policy::parse("p", &text).unwrap_or_else(|error| panic!("{error}\n{text}"))
        };
        let acl = Acl::compile(&random::in_namespace(parse), None, 0);
        for case in cases {
            let verdict = oracle::decide(&stanzas, &case);
            let decision = acl.decide(&random::access_request(&case));
            assert_eq!(
                Outcome::from(&verdict),
                decision.into(),
                "seed {seed}: {case:#?} {stanzas:#?}"
            );
        }
    }
}

/// `capabilities`, `shows_mount` and explanations agree with decisions.
#[test]
fn capabilities_and_explanations_agree_with_decisions() {
    for seed in 0..2_000 {
        let (stanzas, cases) = case_set(seed);
        let acl = Acl::compile(&random::policies(&stanzas), None, 0);
        for case in cases {
            let request = random::access_request(&case);
            let decision = acl.decide(&request);
            let explanation = acl.explain(&request);
            assert_eq!(explanation.allowed, decision.allowed);
            let verdict = oracle::decide(&stanzas, &case);
            assert_eq!(explanation.decided_by.map(|rule| rule.path), verdict.path, "seed {seed}");
            let reaches = |mount: &str, id| {
                let pattern = &acl.rule(id).pattern;
                pattern.has_wildcard() || pattern.literal().starts_with(mount)
            };
            if decision.allowed {
                let mount = case.path.split_inclusive('/').next().unwrap();
                let shown =
                    acl.shows_mount(mount) || !decision.rule.is_some_and(|id| reaches(mount, id));
                assert!(shown, "seed {seed}: {mount} {stanzas:#?}");
            }
            if request.capability.lists() {
                let plain =
                    AccessRequest { needs_sudo: false, wrap_ttl_ms: Some(7_000), ..request };
                let granted = acl.capabilities(&case.path).contains(&case.capability);
                assert!(granted || !acl.decide(&plain).allowed, "seed {seed}: {case:#?}");
            }
        }
    }
}

type Mutant = Box<dyn Fn(&AccessRequest<'_>) -> Outcome>;

/// Rebuilds the matcher after changing its rules.
fn with_rules(policies: &[Arc<Policy>], edit: impl Fn(&mut MergedRule)) -> Mutant {
    let mut rules = Acl::compile(policies, None, 0).rules.to_vec();
    rules.iter_mut().for_each(edit);
    let acl = ranked(rules, |p| {
        (p.first_wildcard, p.has_no_glob, p.segments, p.length, p.text.to_string())
    });
    Box::new(move |request| acl.decide(request).into())
}

fn with_grants(policies: &[Arc<Policy>], edit: impl Fn(&mut Grant)) -> Mutant {
    with_rules(policies, |rule| edit(&mut rule.grant))
}

/// Edits each grant that has constraints from older policies. `edit` receives those second.
fn with_unmerged(policies: &[Arc<Policy>], edit: impl Fn(&mut Grant, &mut Grant)) -> Mutant {
    with_grants(policies, |grant| {
        if let Some(mut older) = grant.unmerged.take() {
            edit(grant, &mut older);
            grant.unmerged = Some(older);
        }
    })
}

fn ranked<'k, K: Ord>(rules: Vec<MergedRule>, key: impl Fn(Precedence<'_>) -> K + 'k) -> Acl {
    let mut by_rank: Vec<RuleId> = (0..).map(RuleId).take(rules.len()).collect();
    by_rank.retain(|id| !rules[id.0 as usize].pattern.is_exact());
    by_rank.sort_by_key(|id| key(rules[id.0 as usize].pattern.precedence()));
    Acl::ranked(rules, by_rank, Vec::new())
}

/// Ranks the rules by another key. The pattern is copied, because a key cannot borrow.
fn reranked<K: Ord>(
    policies: &[Arc<Policy>],
    key: impl Fn(usize, bool, Reverse<usize>, usize, String) -> K,
) -> Mutant {
    let rules = Acl::compile(policies, None, 0).rules.to_vec();
    let acl = ranked(rules, |p| {
        key(p.first_wildcard, p.has_no_glob, p.segments, p.length, p.text.to_string())
    });
    Box::new(move |request| acl.decide(request).into())
}

fn with_request(
    policies: &[Arc<Policy>],
    change: impl Fn(&mut AccessRequest<'_>) + 'static,
) -> Mutant {
    let acl = Acl::compile(policies, None, 0);
    Box::new(move |request| {
        let mut request = *request;
        change(&mut request);
        acl.decide(&request).into()
    })
}

fn any_value(rules: &ParameterRules) -> ParameterRules {
    let mut any = ParameterRules::default();
    rules.names().for_each(|name| any.add(name, &[]));
    any
}

fn repattern(rule: &mut MergedRule, change: impl Fn(String) -> String) {
    rule.pattern = Pattern::new(&change(rule.pattern.text())).unwrap();
}

fn bare(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

type Build = fn(&[Arc<Policy>]) -> Mutant;

/// Matchers with one injected bug each.
#[expect(clippy::too_many_lines, reason = "a list")]
fn mutants() -> Vec<(&'static str, Build)> {
    vec![
        ("no first-wildcard rule", |p| reranked(p, |_, w, s, l, t| (w, s, l, t))),
        ("no glob rule", |p| reranked(p, |f, _, s, l, t| (f, s, l, t))),
        ("no segment rule", |p| reranked(p, |f, w, _, l, t| (f, w, l, t))),
        ("no length rule", |p| reranked(p, |f, w, s, _, t| (f, w, s, t))),
        ("lexicographic order is reversed", |p| {
            reranked(p, |f, w, s, l, t| (f, w, s, l, Reverse(t)))
        }),
        ("glob before first wildcard", |p| reranked(p, |f, w, s, l, t| (w, f, s, l, t))),
        ("more segments win", |p| reranked(p, |f, w, s, l, t| (f, w, s.0, l, t))),
        ("the least specific wins", |p| reranked(p, |f, w, s, l, t| Reverse((f, w, s, l, t)))),
        ("deny does not win", |p| {
            with_rules(p, |rule| {
                let granted = rule.sources.iter().filter(|s| s.capabilities.grants_any());
                let granted = granted.fold(Capabilities::default(), |a, s| a.union(s.capabilities));
                if rule.grant.denies() && granted.grants_any() {
                    rule.grant.capabilities = granted;
                }
            })
        }),
        ("deny is ignored", |p| {
            let mut rules = Acl::compile(p, None, 0).rules.to_vec();
            rules.retain(|rule| !rule.grant.denies());
            let acl = ranked(rules, |precedence| precedence.length);
            Box::new(move |request| acl.decide(request).into())
        }),
        ("+ crosses /", |p| {
            with_rules(p, |rule| {
                if !rule.pattern.is_glob() && rule.pattern.literal().ends_with("/+") {
                    repattern(rule, |text| text.replace('+', "") + "*");
                }
            })
        }),
        ("* stops at /", |p| {
            with_rules(p, |rule| {
                if rule.pattern.is_glob() && rule.pattern.literal().ends_with('/') {
                    repattern(rule, |text| text.replace('*', "+"));
                }
            })
        }),
        ("exact is a prefix", |p| {
            with_rules(p, |rule| {
                if rule.pattern.is_exact() {
                    repattern(rule, |text| text + "*");
                }
            })
        }),
        ("prefix before exact", |p| {
            let all = Acl::compile(p, None, 0);
            let mut rules = all.rules.to_vec();
            rules.retain(|rule| !rule.pattern.is_exact());
            let wild = ranked(rules, |p| (p.first_wildcard, p.has_no_glob, p.segments, p.length));
            Box::new(move |request| match wild.decide(request) {
                decision if decision.rule.is_some() => decision.into(),
                _ => all.decide(request).into(),
            })
        }),
        ("LIST only without its slash", |p| with_request(p, |q| q.path = bare(q.path))),
        ("LIST misses the deny of everything below", |p| {
            let acl = Acl::compile(p, None, 0);
            Box::new(move |request| {
                let short = AccessRequest { path: bare(request.path), ..*request };
                match acl.decide(&short) {
                    decision if decision.rule.is_some() => decision.into(),
                    _ => acl.decide(request).into(),
                }
            })
        }),
        ("only the first policy", |p| {
            let acl = Acl::compile(&p[..1], None, 0);
            Box::new(move |request| acl.decide(request).into())
        }),
        ("update grants create", |p| {
            with_request(p, |q| {
                if q.capability == Capability::Create {
                    q.capability = Capability::Update;
                }
            })
        }),
        ("sudo is not required", |p| with_request(p, |q| q.needs_sudo = false)),
        ("everybody has sudo", |p| {
            with_grants(p, |g| g.capabilities = g.capabilities.with(Capability::Sudo))
        }),
        ("no denied_parameters", |p| with_grants(p, |g| g.denied = ParameterRules::default())),
        ("no allowed_parameters", |p| with_grants(p, |g| g.allowed = ParameterRules::default())),
        ("no required_parameters", |p| with_grants(p, |g| g.required.clear())),
        ("denied values are any", |p| with_grants(p, |g| g.denied = any_value(&g.denied))),
        ("allowed values are any", |p| with_grants(p, |g| g.allowed = any_value(&g.allowed))),
        ("allowed is denied", |p| {
            with_grants(p, |g| std::mem::swap(&mut g.allowed, &mut g.denied))
        }),
        ("no minimum wrap TTL", |p| with_grants(p, |g| g.wrap_ttl_ms_min = None)),
        ("no maximum wrap TTL", |p| with_grants(p, |g| g.wrap_ttl_ms_max = None)),
        ("wrapping off by one", |p| {
            with_grants(p, |g| g.wrap_ttl_ms_max = g.wrap_ttl_ms_max.map(|ms| ms + 1000))
        }),
        ("no page limit", |p| with_grants(p, |g| g.page_max = None)),
        ("limit 0 passes", |p| {
            with_request(p, |q| {
                if q.limit == PageLimit::Count(0) {
                    q.limit = PageLimit::Count(1);
                }
            })
        }),
        ("no filter", |p| with_grants(p, |g| g.list_filter = None)),
        ("no older allowed_parameters", |p| {
            with_unmerged(p, |_, o| o.allowed = ParameterRules::default())
        }),
        ("no older minimum wrap TTL", |p| with_unmerged(p, |_, o| o.wrap_ttl_ms_min = None)),
        ("no older filter", |p| with_unmerged(p, |_, o| o.list_filter = None)),
        ("older allowed_parameters merge with newer", |p| {
            with_unmerged(p, |g, o| g.allowed.merge(&std::mem::take(&mut o.allowed)))
        }),
        ("an older minimum wrap TTL lowers a newer", |p| {
            with_unmerged(p, |g, o| {
                let both = [g.wrap_ttl_ms_min, o.wrap_ttl_ms_min.take()];
                g.wrap_ttl_ms_min = both.into_iter().flatten().min();
            })
        }),
        ("an older filter goes first", |p| {
            with_unmerged(p, |g, o| std::mem::swap(&mut g.list_filter, &mut o.list_filter))
        }),
    ]
}

#[test]
fn every_mutant_is_caught() {
    for (name, build) in mutants() {
        let caught = (0..20_000).any(|seed| {
            let (stanzas, cases) = case_set(seed);
            let mutant = build(&random::policies(&stanzas));
            cases.iter().any(|case| {
                Outcome::from(&oracle::decide(&stanzas, case))
                    != mutant(&random::access_request(case))
            })
        });
        assert!(caught, "{name} was not caught");
    }
}

/// The mutation helpers introduce no difference of their own.
#[test]
fn an_unchanged_matcher_is_not_caught() {
    for seed in 0..2_000 {
        let (stanzas, cases) = case_set(seed);
        let policies = random::policies(&stanzas);
        for same in [
            reranked(&policies, |f, w, s, l, t| (f, w, s, l, t)),
            with_grants(&policies, |_| ()),
            with_unmerged(&policies, |_, _| ()),
            with_request(&policies, |_| ()),
        ] {
            for case in &cases {
                let verdict = oracle::decide(&stanzas, case);
                assert_eq!(
                    Outcome::from(&verdict),
                    same(&random::access_request(case)),
                    "seed {seed}"
                );
            }
        }
    }
}
