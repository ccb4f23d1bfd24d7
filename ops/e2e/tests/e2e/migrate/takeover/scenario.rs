//! What one area of the takeover test puts into Vault, and checks in Conclave.

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_e2e::Api;
use serde_json::Value;

/// Conclave takes over Vault's address, so a client that was made for Vault needs no change.
pub(super) struct Scenario {
    /// A client with Vault's root token.
    pub(super) vault: Api,
    /// A directory of this area's own, which exists until the test ends.
    pub(super) directory: PathBuf,
    pub(super) last_steps: Vec<Step>,
    pub(super) while_paused: Vec<Check>,
    pub(super) after_resume: Vec<Check>,
    pub(super) findings: Vec<(String, String)>,
}

type Step = Box<dyn FnOnce(&mut Scenario) + Send>;

/// Gets a client with the new cluster's root token.
pub(super) type Check = Box<dyn FnOnce(&Api) + Send>;

impl Scenario {
    pub(super) fn new(vault: Api, directory: PathBuf) -> Self {
        std::fs::create_dir(&directory).expect("a new directory");
        let (last_steps, while_paused, after_resume, findings) = Default::default();
        Self { vault, directory, last_steps, while_paused, after_resume, findings }
    }

    /// Runs `step` directly before the snapshot, for credentials with a short lifetime.
    pub(super) fn before_snapshot(&mut self, step: impl FnOnce(&mut Self) + Send + 'static) {
        self.last_steps.push(Box::new(step));
    }

    /// Adds a check of the imported cluster, which is still paused.
    pub(super) fn check(&mut self, check: impl FnOnce(&Api) + Send + 'static) {
        self.while_paused.push(Box::new(check));
    }

    /// Adds a check that runs after `operator resume`.
    pub(super) fn check_resumed(&mut self, check: impl FnOnce(&Api) + Send + 'static) {
        self.after_resume.push(Box::new(check));
    }

    /// Reads `path` before the snapshot, and checks that Conclave returns the same value for each
    /// field of `data`, except those in `ignored`. Empty values, such as null and `[]`, are equal.
    pub(super) fn same(&mut self, path: &str, ignored: &'static [&'static str]) {
        let path = path.to_owned();
        self.before_snapshot(move |scenario| {
            let before = scenario.vault.get(&path)["data"].take();
            let check = move |conclave: &Api| {
                let after = conclave.get(&path)["data"].take();
                let fields = before.as_object().expect("an object").iter();
                let differences: Vec<_> = fields
                    .filter(|(name, value)| {
                        !ignored.contains(&name.as_str()) && !is_same(value, &after[name])
                    })
                    .map(|(name, value)| format!("{name}: {value} became {}", after[name]))
                    .collect();
                assert!(differences.is_empty(), "{path}: {differences:#?}");
            };
            // Comparisons run before the checks that may change what they read.
            scenario.while_paused.insert(0, Box::new(check));
        });
    }

    /// Expects a finding at `path` whose message contains `text`. Any other finding fails the test.
    pub(super) fn expect_finding(&mut self, path: &str, text: &str) {
        self.findings.push((path.into(), text.into()));
    }

    /// A program whose home is [`directory`](Self::directory), with the server's address and
    /// Vault's root token.
    pub(super) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.directory).env_clear().env("HOME", &self.directory);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("CHECKPOINT_DISABLE", "1").env("AWS_EC2_METADATA_DISABLED", "true");
        command.env("VAULT_ADDR", &self.vault.address).env("VAULT_TOKEN", self.vault.token());
        command
    }
}

fn is_same(before: &Value, after: &Value) -> bool {
    let is_empty = |value: &Value| match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        other => other.is_null() || other == "" || other == false || other == 0,
    };
    let is_same_number = before.is_f64() != after.is_f64()
        && before.as_f64().is_some_and(|number| Some(number) == after.as_f64());
    before == after || is_same_number || (is_empty(before) && is_empty(after))
}
