//! Checks what both halves of a split acknowledged against the observations after the repair.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::matrix::history::{Event, Kind, operations};

/// Names every violated property with an example. A missing observation is a violation.
pub(in crate::matrix) fn check(events: &[Event]) -> anyhow::Result<()> {
    let all = |f, holds: fn(&Value) -> bool| violations_of(events, f, holds);
    let properties = [
        ("a ciphertext does not decrypt", undecryptable(events)),
        ("a revoked credential works", wrong_credentials(events, true)),
        ("a credential that nobody revoked fails", wrong_credentials(events, false)),
        ("a write is neither present nor restorable", lost_writes(events)),
        ("a write of the promoted half was replaced", replaced_writes(events)),
        ("a user outlives its lease", all("list-users", |it| it["users"] == json!([]))),
        ("a static credential does not log in", all("log-in", |it| it["error"].is_null())),
        ("the root credential is lost", all("use-root", is_success)),
        ("the report is incomplete", all("report", |it| it["data"]["complete"] == true)),
    ];
    let violated = Vec::from_iter(properties.iter().filter_map(|(property, examples)| {
        let example = examples.first()?.to_string();
        Some(format!("{property} ({}, such as {example:.120})", examples.len()))
    }));
    ensure!(violated.is_empty(), "{}", violated.join("; "));
    Ok(())
}

fn undecryptable(events: &[Event]) -> Vec<&Value> {
    let failed = results(events, "encrypt").filter_map(|(sent, encrypted)| {
        let ciphertext = &encrypted["data"]["ciphertext"];
        let attempts = results(events, "decrypt").filter(|(it, _)| it["ciphertext"] == *ciphertext);
        let decrypts = always(attempts.map(|(_, it)| it["data"]["plaintext"] == sent["plaintext"]));
        (!decrypts).then_some(ciphertext)
    });
    failed.collect()
}

fn wrong_credentials(events: &[Event], revoked: bool) -> Vec<&Value> {
    let is_right = |check: &Value| {
        let is_listed = check["data"]["revocation_time"].as_u64().is_some_and(|time| time > 0);
        let is_refused = check["status"] == 400 || check["status"] == 403;
        if revoked { is_listed || is_refused } else { is_success(check) && !is_listed }
    };
    let mut names = Vec::from_iter(results(events, "issue").map(|(it, _)| &it["name"]));
    names.dedup();
    names.retain(|name| {
        let of = |f| results(events, f).filter(|(it, _)| it["name"] == **name);
        of("revoke").next().is_some() == revoked && !always(of("check").map(|(_, it)| is_right(it)))
    });
    names
}

fn lost_writes(events: &[Event]) -> Vec<&Value> {
    let writes = results(events, "write").map(|(write, _)| write);
    writes.filter(|write| !returns(events, "read", write)).collect()
}

/// The promoted half's last write to each secret must be the latest version until a restore.
fn replaced_writes(events: &[Event]) -> Vec<&Value> {
    let mut last = Vec::<&Value>::new();
    for (write, _) in results(events, "write").filter(|(it, _)| it["half"] == "promoted") {
        last.retain(|earlier| earlier["path"] != write["path"]);
        last.push(write);
    }
    last.retain(|write| !returns(events, "read-latest", write));
    last
}

fn returns(events: &[Event], f: &'static str, write: &Value) -> bool {
    results(events, f).any(|(read, it)| {
        read["path"] == write["path"] && it["data"]["data"]["value"] == write["value"]
    })
}

/// The results of `f` for which a condition fails, or `null` if `f` has none.
fn violations_of<'a>(
    events: &'a [Event],
    f: &'static str,
    holds: fn(&Value) -> bool,
) -> Vec<&'a Value> {
    if results(events, f).next().is_none() {
        return vec![&Value::Null];
    }
    results(events, f).map(|(_, result)| result).filter(|result| !holds(result)).collect()
}

/// The arguments and result of each completed `f`.
fn results<'a>(
    events: &'a [Event],
    f: &'static str,
) -> impl Iterator<Item = (&'a Value, &'a Value)> {
    let completed = operations(events).filter(move |(_, end)| end.kind == Kind::Ok && end.f == f);
    completed.map(|(start, end)| (&start.value, &end.value))
}

/// Whether there is an observation, and all are true.
fn always(observations: impl Iterator<Item = bool>) -> bool {
    observations.min() == Some(true)
}

fn is_success(result: &Value) -> bool {
    result["status"] == 200 || result["status"] == 204
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wrong_or_missing_observation_is_rejected() {
        let (secret, none) = (json!({"data": {"data": {"value": "v"}}}), Value::Null);
        let valid = [
            ("encrypt", json!({"plaintext": "p"}), json!({"data": {"ciphertext": "c"}}), ""),
            ("write", json!({"path": "a", "value": "v", "half": "promoted"}), none.clone(), ""),
            ("issue", json!({"name": 1}), none.clone(), ""),
            ("issue", json!({"name": 2}), none.clone(), ""),
            ("revoke", json!({"name": 1}), none.clone(), ""),
            ("decrypt", json!({"ciphertext": "c"}), json!({"data": {"plaintext": "p"}}), "decrypt"),
            ("check", json!({"name": 1}), json!({"status": 403}), "a revoked credential"),
            ("check", json!({"name": 2}), json!({"status": 200}), "nobody revoked"),
            ("read", json!({"path": "a"}), secret.clone(), "restorable"),
            ("read-latest", json!({"path": "a"}), secret, "replaced"),
            ("list-users", none.clone(), json!({"users": []}), "outlives"),
            ("log-in", none.clone(), json!({}), "static"),
            ("use-root", none.clone(), json!({"status": 204}), "root"),
            ("report", none, json!({"data": {"complete": true}}), "incomplete"),
        ];
        let events = Vec::from_iter(valid.iter().cloned().flat_map(|(f, arguments, result, _)| {
            [(Kind::Invoke, arguments), (Kind::Ok, result)].map(|(kind, value)| Event {
                f: f.into(),
                kind,
                value,
                ..Event::default()
            })
        }));
        check(&events).unwrap();
        for (index, (.., property)) in valid.iter().enumerate().filter(|(_, it)| !it.3.is_empty()) {
            let (mut wrong, mut missing) = (events.clone(), events.clone());
            wrong[2 * index + 1].value = json!({"status": 500, "error": "refused"});
            missing[2 * index + 1].kind = Kind::Info;
            for events in [wrong, missing] {
                assert!(check(&events).unwrap_err().to_string().contains(property), "{property}");
            }
        }
    }
}
