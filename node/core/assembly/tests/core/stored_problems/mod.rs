//! The checks of the stored state for the list of problems. Those of syncs are in `sync::problems`.

mod external;
mod hygiene;
mod large;
mod readiness;

use std::sync::Arc;

use conclave_barrier::NamespaceId;
use conclave_core::internal::problems::findings;
use conclave_core::testing::Bench;
use conclave_kernel::testing::finish;
use conclave_mount::testing::Inline;
use conclave_routes::problems::{Finding, Severity};
use serde_json::json;

use crate::cheap_hashes;

/// What a namespace sees.
pub(crate) struct Listed {
    findings: Vec<(String, Finding)>,
    /// Each as `NAMESPACE: CHECK`.
    pub(crate) unchecked: Vec<String>,
}

impl Listed {
    /// Runs the checks in the namespace with this path.
    pub(crate) fn of(bench: &Bench, namespace: &str) -> Self {
        let table = bench.kernel().namespaces.at(&mut bench.transaction()).unwrap();
        let id = match namespace {
            "" => NamespaceId::ROOT,
            path => table.get(path).unwrap().id().unwrap(),
        };
        let (findings, unchecked) = finish(findings(bench.kernel(), id));
        let unchecked = unchecked.iter().map(|it| format!("{}: {}", it.namespace, it.check));
        Self { findings, unchecked: unchecked.collect() }
    }

    /// The findings that are not about readiness, each as `ID NAMESPACE:SUBJECT`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let faults = self.findings.iter().filter(|it| it.1.kind.severity() != Severity::Setup);
        faults.map(|(path, it)| format!("{} {path}:{}", it.kind.id(), it.subject)).collect()
    }

    /// The IDs of the findings about readiness.
    fn setup(&self) -> Vec<&'static str> {
        let kinds = self.findings.iter().map(|it| it.1.kind);
        kinds.filter(|it| it.severity() == Severity::Setup).map(|it| it.id()).collect()
    }

    /// The first finding with this ID.
    #[track_caller]
    pub(crate) fn get(&self, id: &str) -> &Finding {
        &self.findings.iter().find(|it| it.1.kind.id() == id).expect(id).1
    }

    /// The last argument of that finding's command.
    #[track_caller]
    fn argument(&self, id: &str) -> String {
        self.get(id).remedy.advice("").command.rsplit(' ').next().unwrap().to_owned()
    }
}

/// [`Listed::lines`], after checking that every check has run.
#[track_caller]
pub(crate) fn listed(bench: &Bench, namespace: &str) -> Vec<String> {
    let listed = Listed::of(bench, namespace);
    assert_eq!(listed.unchecked, NONE);
    listed.lines()
}

pub(crate) const NONE: [&str; 0] = [];

/// A cluster with PKI and userpass, and the namespaces `team/`, `team/dev/` and `other/`.
fn bench() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))));
    for path in ["sys/namespaces/team", "team/sys/namespaces/dev", "sys/namespaces/other"] {
        bench.write(path, &json!({})).unwrap();
    }
    bench
}

/// Gives a new KV mount secrets that are older than its maximum age.
fn add_old_secrets(bench: &Bench, namespace: &str, mount: &str, count: usize) {
    let settings = json!({"type": "kv", "options": {"version": "2", "max_age": "1h"}});
    bench.write(&format!("{namespace}sys/mounts/{mount}"), &settings).unwrap();
    for number in 0..count {
        let path = format!("{namespace}{mount}/data/{number}");
        bench.write(&path, &json!({"data": {"password": "old"}})).unwrap();
    }
    bench.advance_clock_s(3601);
}

#[test]
fn a_sealed_or_locked_namespace_is_unchecked_with_those_below_it() {
    let bench = bench();
    let seal = json!({"seal": r#"seal "shamir" { shares = 1 threshold = 1 }"#});
    let created = bench.write("team/sys/namespaces/vault", &seal).unwrap();
    bench.write("team/vault/sys/namespaces/inner", &json!({})).unwrap();
    add_old_secrets(&bench, "team/vault/inner/", "kv", 1);
    assert_eq!(listed(&bench, ""), ["old_secret team/vault/inner/:kv/"]);

    bench.write("team/sys/namespaces/vault/seal", &json!({})).unwrap();
    for namespace in ["", "team/"] {
        let listed = Listed::of(&bench, namespace);
        assert_eq!(listed.lines(), NONE);
        assert_eq!(listed.unchecked, ["team/vault/: the stored state"]);
    }
    assert_eq!(listed(&bench, "other/"), NONE);
    let share = json!({"key": created["key_shares"][0]});
    bench.write("team/sys/namespaces/vault/unseal", &share).unwrap();
    assert_eq!(listed(&bench, "").len(), 1);

    bench.write("sys/namespaces/api-lock/lock/team", &json!({})).unwrap();
    let listed = Listed::of(&bench, "");
    assert_eq!(listed.lines(), NONE);
    assert_eq!(listed.unchecked, ["team/: the stored state"]);
}

#[test]
fn the_findings_of_one_kind_are_bounded() {
    let bench = bench();
    (0..53).for_each(|number| add_old_secrets(&bench, "team/", &format!("kv{number}"), 1));
    let listed = Listed::of(&bench, "");
    assert_eq!(listed.lines().len(), 51);
    let rest = listed.findings.iter().find(|it| it.1.subject == "others").unwrap();
    assert_eq!((&*rest.0, &*rest.1.detail), ("", "further problems with this ID: 3"));
}

#[test]
fn commands_in_a_remedy_run_in_the_namespace_of_its_problem() {
    let remedy = conclave_routes::problems::Remedy::RetrySync { destination: "file/a".into() };
    let advice = remedy.advice("team/");
    assert!(advice.text.contains("`CONCLAVE_NAMESPACE=team/ conclave sync status file/a`"));
    assert_eq!(advice.command, "CONCLAVE_NAMESPACE=team/ conclave sync reconcile file/a");
    assert!(remedy.advice("").text.contains("`conclave sync status file/a`"));
}
