//! Compares the audit records that both servers write for each request of the scripts.
//!
//! Every field that Vault fills must be there with the same JSON type, and must be hashed in both
//! logs or in neither. Fields by which parsers classify a record must be equal.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};

use serde_json::{Value, json};

use crate::differential::compare::is_zero;
use crate::differential::script::Step;
use crate::differential::server::Server;

const EQUAL: [&str; 9] = [
    "/allowed",
    "/auth/display_name",
    "/auth/token_type",
    "/mount_class",
    "/mount_point",
    "/mount_type",
    "/namespace/id",
    "/remote_address",
    "/request/operation",
];

/// The audit logs of Vault and Conclave.
pub(super) struct Logs {
    files: [BufReader<File>; 2],
    pub(super) differences: BTreeSet<String>,
}

impl Logs {
    pub(super) fn enable(servers: &[Server; 2]) -> anyhow::Result<Self> {
        let [vault, conclave] = servers.each_ref().map(|server| {
            let path = server.node.directory().join("audit/log");
            let device = json!({"type": "file", "options": {"file_path": path}});
            server.node.api.post("sys/audit/compared", device);
            server.node.api.get("sys/audit");
            File::open(path).map(BufReader::new)
        });
        Ok(Self { files: [vault?, conclave?], differences: BTreeSet::new() })
    }

    /// Compares the last request and response records that were written since the previous step.
    pub(super) fn compare(&mut self, step: &Step) -> anyhow::Result<()> {
        let [vault, conclave] = self.files.each_mut().map(|file| {
            let mut records = json!({});
            for line in file.lines() {
                let record: Value = line?.parse()?;
                if let Some(kind @ ("request" | "response")) = record["type"].as_str() {
                    records[kind] = record.clone();
                }
            }
            anyhow::Ok(records)
        });
        if step.differs.is_none() {
            self.compare_field(step, "", &vault?, &conclave?);
        }
        Ok(())
    }

    fn compare_field(&mut self, step: &Step, pointer: &str, vault: &Value, conclave: &Value) {
        if step.ignored.iter().any(|ignored| pointer.ends_with(ignored)) {
            return;
        }
        let is_hash = |text: &str| text.starts_with("hmac-sha256:");
        let hashed = [vault, conclave].map(|value| value.as_str().is_some_and(is_hash));
        let kind = match (vault, conclave) {
            (Value::Object(theirs), Value::Object(ours)) => {
                let hides_names = ours.keys().any(|key| is_hash(key));
                let hidden = |key: &str| hides_names && !ours.contains_key(key);
                for key in
                    theirs.keys().map(String::as_str).chain(["error"]).filter(|key| !hidden(key))
                {
                    self.compare_field(
                        step,
                        &format!("{pointer}/{key}"),
                        &vault[key],
                        &conclave[key],
                    );
                }
                if !theirs.keys().any(|key| hidden(key)) {
                    return;
                }
                "hashed-names"
            }
            (Value::Array(theirs), Value::Array(ours)) => {
                for (theirs, ours) in theirs.iter().zip(ours) {
                    self.compare_field(step, pointer, theirs, ours);
                }
                return;
            }
            (Value::Null, Value::String(_)) if pointer.ends_with("/error") => "extra",
            (Value::Null, _) => return,
            (_, Value::Null) if is_zero(vault) => return,
            (_, Value::Null) => "missing",
            _ if hashed == [false, true] => "hashed",
            _ if hashed == [true, false] && !is_zero(conclave) => "readable",
            _ if std::mem::discriminant(vault) != std::mem::discriminant(conclave) => "type",
            _ if vault != conclave
                && !hashed[0]
                && EQUAL.iter().any(|end| pointer.ends_with(end)) =>
            {
                "value"
            }
            _ => return,
        };
        let (Step { status, method, path, .. }, [vault, conclave]) =
            (step, [vault, conclave].map(Value::to_string));
        self.differences.insert(format!(
            "{kind} {pointer} in {status} {method} {path}: Vault {vault:.120}, Conclave {conclave:.120}"
        ));
    }
}
