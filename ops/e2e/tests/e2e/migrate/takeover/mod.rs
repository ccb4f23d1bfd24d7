//! `conclaved import-vault` takes over a real Vault.
//!
//! Each area fills Vault and registers its checks. `CONCLAVE_TEST_AREAS=keys,tokens` selects areas.

mod applications;
mod cut_over;
mod identity;
mod keys;
mod oddities;
mod providers;
mod scenario;
mod seal;
mod storage;
mod system;
mod tokens;
mod verify;
mod way_back;

use std::io::Write;
use std::mem::take;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{Command, Stdio};

use conclave_e2e::{Api, Node, built, run};
use conclave_testkit::{save_snapshot, start_raft_vault};
use serde_json::{Value, json};

use crate::migrate::text;
use scenario::{Check, Scenario};

type Fill = fn(&mut Scenario);

const AREAS: [(&str, Fill); 7] = [
    ("agent", applications::fill_agent),
    ("identity", identity::fill),
    ("keys", keys::fill),
    ("providers", providers::fill),
    ("system", system::fill),
    ("terraform", applications::fill_terraform),
    ("tokens", tokens::fill),
];

#[test]
#[ignore = "needs certbot, moto, openssl, postgres, slapd, terraform, vault"]
fn applications_keep_working_after_a_takeover() {
    let directory = tempfile::tempdir().unwrap();
    let (base, snapshot) = (directory.path(), directory.path().join("vault.snap"));
    let (mut vault, shares) = start_raft_vault(&base.join("vault"), &json!({}));
    let mut areas = Areas::select(&vault, base);
    areas.each(|area| area.attempt(area.fill));
    areas.each(|area| {
        while !area.scenario.last_steps.is_empty() {
            take(&mut area.scenario.last_steps).into_iter().for_each(|step| area.attempt(step));
        }
    });
    save_snapshot(&vault.api, &snapshot);
    vault.kill().unwrap();

    let addresses = [vault.api.authority().to_owned(), vault.cluster_address.clone()];
    let node = Node::with_addresses(&built("conclaved"), &base.join("conclave"), "one", addresses);
    let mut node = node.unwrap();
    node.configure(&json!({"api_addr": node.api.address, "acme": {"allow_loopback": true}}))
        .unwrap();
    let result = import(&node, &snapshot, &[], &shares[1..].join("\n"));
    let mut failures = areas.compare_findings(&result["report"]);
    assert_eq!((&result["unseal_shares"], &result["unseal_threshold"]), (&json!(3), &json!(2)));

    node.api = node.api.with_token(text(&result["root_token"]));
    node.start().unwrap();
    node.unseal(&serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].clone()).unwrap());
    node.wait_until_active();
    areas.each(|area| area.check(|scenario| &mut scenario.while_paused, &node.api));
    // Some connections lead nowhere.
    node.api.post("sys/resume", json!({"force": true}));
    areas.each(|area| area.check(|scenario| &mut scenario.after_resume, &node.api));

    node.stop().unwrap();
    let failed = areas.0.iter().filter(|area| area.has_failed).map(|area| area.name.to_owned());
    failures.extend(failed.map(|name| format!("the area {name} panicked; see above")));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let search = r#"! grep --recursive --files-with-matches canary "$0" >&2"#;
    run(Command::new("sh").args(["-c", search]).arg(node.directory()));
}

/// Imports with `shares` as standard input, and returns the JSON output.
fn import(node: &Node, snapshot: &Path, flags: &[&str], shares: &str) -> Value {
    let mut command = Command::new(&node.program);
    command.args(["import-vault", "--format=json", "--config"]).arg(&node.config_file);
    command.args(flags).arg(snapshot).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("conclaved starts");
    child.stdin.take().expect("a pipe").write_all(shares.as_bytes()).expect("it fits the pipe");
    let output = child.wait_with_output().expect("conclaved ends");
    let result: Value = serde_json::from_slice(&output.stdout).expect("the import prints JSON");
    assert!(!result["report"].to_string().contains("canary"), "{:#}", result["report"]);
    result
}

struct Areas(Vec<Area>);

struct Area {
    name: &'static str,
    fill: Fill,
    scenario: Scenario,
    has_failed: bool,
}

impl Areas {
    fn select(vault: &Node, base: &Path) -> Self {
        let wanted = std::env::var("CONCLAVE_TEST_AREAS").ok();
        let is_wanted =
            |name| wanted.as_ref().is_none_or(|all| all.split(',').any(|it| it == name));
        let areas = AREAS.into_iter().filter(|(name, _)| is_wanted(*name)).map(|(name, fill)| {
            let scenario = Scenario::new(vault.api.clone(), base.join(name));
            Area { name, fill, scenario, has_failed: false }
        });
        let areas = Vec::from_iter(areas);
        assert!(!areas.is_empty(), "CONCLAVE_TEST_AREAS names no area");
        Self(areas)
    }

    /// Runs `stage` for all areas at once.
    fn each(&mut self, stage: impl Fn(&mut Area) + Sync) {
        std::thread::scope(|scope| {
            for area in &mut self.0 {
                let thread = std::thread::Builder::new().name(area.name.to_owned());
                thread.spawn_scoped(scope, || stage(area)).expect("a thread starts");
            }
        });
    }

    /// The differences between the report's findings and the expected ones.
    fn compare_findings(&self, report: &Value) -> Vec<String> {
        let common = [
            ("auth/token/", "batch tokens"),
            ("configuration", "emulate_vault"),
            ("configuration", "--vault-config"),
        ];
        let common = common.map(|(path, message)| (path.to_owned(), message.to_owned()));
        let expected = self.0.iter().flat_map(|area| &area.scenario.findings);
        let expected: Vec<_> = expected.chain(&common).collect();
        let findings = report["findings"].as_array().expect("a list");
        let is_match = |finding: &Value, (path, message): &(String, String)| {
            finding["path"] == *path && text(&finding["message"]).contains(message)
        };
        let unexpected = findings.iter().filter(|it| !expected.iter().any(|one| is_match(it, one)));
        let missing = expected.iter().filter(|one| !findings.iter().any(|it| is_match(it, one)));
        let unexpected = unexpected.map(|finding| format!("unexpected finding {finding}"));
        unexpected.chain(missing.map(|finding| format!("missing finding {finding:?}"))).collect()
    }
}

impl Area {
    fn check(&mut self, checks: fn(&mut Scenario) -> &mut Vec<Check>, conclave: &Api) {
        for check in take(checks(&mut self.scenario)) {
            self.attempt(|_| check(conclave));
        }
    }

    /// A step that panics does not stop the others, so that one run shows every failure.
    fn attempt(&mut self, step: impl FnOnce(&mut Scenario)) {
        self.has_failed |= catch_unwind(AssertUnwindSafe(|| step(&mut self.scenario))).is_err();
    }
}
