//! Password logins: lockout, user enumeration and invalid passwords.

use std::collections::BTreeSet;

use anyhow::ensure;
use conclave_testkit::Response;
use serde_json::json;

use super::{TestCase, approle};
use crate::response::ResponseExt;

/// CVE-2025-6004: case and white space variants of a username had separate lockout counters.
pub(super) async fn username_variants_share_one_lockout_counter(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.user(&mount, "bob", json!({"password": "right"})).await?;
    case.user(&mount, "carl", json!({"password": "right"})).await?;
    let wrong = json!({"password": "wrong"});
    for (number, variant) in ["bob", "BOB", "%20bob", "bob%20", "Bob"].into_iter().enumerate() {
        let response = case.log_in(case.round_robin(number), &mount, variant, &wrong).await?;
        response.check(&[400, 403], &format!("a wrong password of {variant}"))?;
    }
    let correct = json!({"password": "right"});
    for node in &case.nodes {
        let sixth = case.log_in(node, &mount, "bob", &correct).await?;
        sixth.check(&[400], "the right password after five failures")?;
        let other = case.log_in(node, &mount, "carl", &correct).await?;
        other.check(&[200], "another user's right password")?;
    }
    Ok(())
}

/// CVE-2025-6010: lockout responses revealed whether a user exists.
pub(super) async fn lockout_does_not_reveal_users(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    let mut sequences = Vec::new();
    for user in ["anna", "nobody"] {
        let mut responses = Vec::new();
        for number in 0..8 {
            let body = json!({"password": "wrong"});
            responses.push(
                case.log_in(case.round_robin(number), &mount, user, &body).await?.normalized(),
            );
        }
        let body = json!({"password": "right"});
        responses.push(case.log_in(&case.node, &mount, user, &body).await?.normalized());
        sequences.push(responses);
    }
    ensure!(sequences[0] == sequences[1], "anna: {:?}\nnobody: {:?}", sequences[0], sequences[1]);
    ensure!(sequences[0].iter().all(|response| response.status == 400), "{:?}", sequences[0]);
    Ok(())
}

/// CVE-2020-35177 and CVE-2023-3462: login errors revealed whether a user exists.
pub(super) async fn login_errors_are_identical(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    case.user(&mount, "locked", json!({"password": "right"})).await?;
    let elsewhere = json!({"password": "right", "token_bound_cidrs": "192.0.2.0/24"});
    case.user(&mount, "elsewhere", elsewhere).await?;
    let (correct, wrong) = (json!({"password": "right"}), json!({"password": "wrong"}));
    for number in 0..5 {
        case.log_in(case.round_robin(number), &mount, "locked", &wrong)
            .await?
            .check_4xx("a failure")?;
    }
    let long = json!({"password": "right".repeat(40)});
    let tries = [
        ("a wrong password", "anna", &wrong),
        ("an unknown user", "nobody", &correct),
        ("an invalid user name", "an%20na", &correct),
        ("a user who is locked out", "locked", &correct),
        ("a user of another network", "elsewhere", &correct),
        ("a password that is too long", "anna", &long),
    ];
    let mut first: Option<Response> = None;
    for (what, user, body) in tries {
        for node in &case.nodes {
            let response = case.log_in(node, &mount, user, body).await?.normalized();
            ensure!(response.status == 400, "{what}: {response}");
            let first = first.get_or_insert_with(|| response.clone());
            ensure!(response == *first, "{what}: {response:?}, not {first:?}");
        }
    }
    approle::check_errors_are_identical(case).await
}

/// CVE-2025-13357: an empty password logged in.
pub(super) async fn empty_passwords_are_rejected(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    let bodies = [
        json!({"password": ""}),
        json!({"password": null}),
        json!({}),
        json!({"password": "   "}),
        json!({"password": "\t\n"}),
        json!({"password": []}),
        json!({"password": false}),
    ];
    for body in &bodies {
        for user in ["anna", "nobody"] {
            let response = case.log_in(&case.node, &mount, user, body).await?;
            response.check(&[400], &format!("{user} logs in by {body}"))?;
        }
        // As in Vault, a boolean is converted to a string, which is not empty.
        if body["password"].is_boolean() {
            continue;
        }
        for path in ["users/new", "users/anna/password"] {
            let response = case.root().post(&format!("auth/{mount}/{path}"), body).await?;
            response.check(&[400], &format!("{path} with {body}"))?;
        }
    }
    let path = format!("auth/{mount}/login/anna");
    let without = case.anonymous().call("POST", &path, &[], b"").await?;
    without.check(&[400], "a login without a body")?;
    let correct = case.log_in(&case.node, &mount, "anna", &json!({"password": "right"})).await?;
    correct.check(&[200], "the right password afterwards")?;
    Ok(())
}

/// RUSTSEC-2026-0199: bcrypt panicked on a malformed hash. It also truncates passwords to 72 bytes.
pub(super) async fn bad_hashes_and_long_passwords_are_handled(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    let hashes = [
        "",
        "x",
        "$2b$10$",
        "$2b$10$\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}\u{e4}",
        "$2b$31$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/2",
        "$2b$00$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/2",
        "$1$abc$def",
        "$2b$10$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/\u{e4}",
    ];
    for hash in hashes {
        let (path, body) =
            (format!("auth/{mount}/users/foreign"), json!({ "password_hash": hash }));
        case.root().post(&path, &body).await?.check(&[400], &format!("the hash {hash:?}"))?;
    }
    let long = |last: char| format!("{}{last}{}", "p".repeat(74), "q".repeat(5));
    let body = json!({"password": long('a')});
    let created = case.root().post(&format!("auth/{mount}/users/long"), &body).await?;
    let created = created.check(&[204, 400], "a password of 80 bytes")?;
    let other = json!({"password": long('b')});
    if created.status == 204 {
        case.log_in(&case.node, &mount, "long", &body)
            .await?
            .check(&[200], "the password itself")?;
    }
    let response = case.log_in(&case.node, &mount, "long", &other).await?;
    response.check(&[400, 403], "a password that differs at byte 75")?;
    case.user(&mount, "most", json!({"password": "m".repeat(72)})).await?;
    let correct = json!({"password": "m".repeat(72)});
    case.log_in(&case.node, &mount, "most", &correct).await?.check(&[200], "72 bytes")?;
    let more = json!({"password": "m".repeat(73)});
    case.log_in(&case.node, &mount, "most", &more).await?.check(&[400, 403], "73 bytes")?;
    Ok(())
}

/// CVE-2026-46405: a failed login stored a token that was never returned.
pub(super) async fn failed_login_creates_no_token(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.disable_lockout(&mount).await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    case.user(&mount, "rooted", json!({"password": "right", "token_policies": "root"})).await?;
    let away = json!({"password": "right", "token_bound_cidrs": "192.0.2.1"});
    case.user(&mount, "away", away).await?;
    let before = accessors(case).await?;
    let (correct, wrong) = (json!({"password": "right"}), json!({"password": "wrong"}));
    for _ in 0..FAILURES {
        for (user, body) in
            [("anna", &wrong), ("nobody", &wrong), ("rooted", &correct), ("away", &correct)]
        {
            let failed = case.log_in(&case.node, &mount, user, body).await?;
            failed.check_4xx(&format!("a login of {user}"))?;
        }
    }
    check_no_new_token(case, &mount, &before).await?;
    check_no_new_token(case, &approle::fail_logins(case, CHEAP_FAILURES).await?, &before).await?;
    let correct =
        case.log_in(&case.node, &mount, "anna", &correct).await?.check(&[200], "a login")?;
    let accessor = correct.string("/auth/accessor")?;
    ensure!(accessors(case).await?.contains(&accessor), "the token of a login is not listed");
    Ok(())
}

/// GHSA-rh46-vc3j-w2w3: inline authentication headers could invoke internal operations.
pub(super) async fn internal_operations_are_unreachable(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    let before = accessors(case).await?;
    let (path, body) = (format!("auth/{mount}/login/anna"), br#"{"password":"right"}"#);
    let internal =
        ["RENEW", "REVOKE", "ROLLBACK", "RESOLVE-ROLE", "ALIAS-LOOKAHEAD", "LOGIN", "post"];
    for operation in internal {
        for caller in [case.anonymous(), case.root()] {
            let response = caller.call(operation, &path, &[], body).await?;
            response.check(&[405], &format!("the method {operation}"))?;
        }
        let headers = [
            ("X-HTTP-Method-Override", operation),
            ("X-Vault-Inline-Auth-Path", path.as_str()),
            ("X-Vault-Inline-Auth-Operation", operation),
            ("X-Vault-Inline-Auth-Parameter-password", "InJpZ2h0Ig"),
        ];
        for path in [path.as_str(), "sys/mounts"] {
            let response = case.anonymous().call("GET", path, &headers, b"").await?;
            response.check_4xx(&format!("{path} with a login by {operation} in its headers"))?;
        }
    }
    check_no_new_token(case, &mount, &before).await
}

/// Checks that `mount` has issued no token that is not in `before`.
async fn check_no_new_token(
    case: &TestCase,
    mount: &str,
    before: &BTreeSet<String>,
) -> anyhow::Result<()> {
    for accessor in accessors(case).await?.difference(before) {
        let body = json!({ "accessor": accessor });
        let found = case.root().post("auth/token/lookup-accessor", &body).await?;
        // Other checks create and revoke tokens meanwhile.
        if found.status == 200 {
            let path = found.string("/data/path")?;
            ensure!(!path.contains(mount), "a failed login left a token created at {path}");
        }
    }
    Ok(())
}

async fn accessors(case: &TestCase) -> anyhow::Result<BTreeSet<String>> {
    let list = case.root().list("auth/token/accessors").await?.check_ok("the accessors")?;
    Ok(list.strings("/data/keys")?.into_iter().collect())
}

/// Few, because each costs a password hash.
const FAILURES: usize = 4;
/// AppRole logins, which hash no password.
const CHEAP_FAILURES: usize = 1000;
