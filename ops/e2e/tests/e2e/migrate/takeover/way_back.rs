//! `conclave migrate back`: after random changes, each is in Vault or named in the report.
//!
//! `PROPTEST_RNG_SEED` selects the sequence.

use std::process::Command;

use conclave_e2e::{Api, Node, built};
use conclave_testkit::{program, start_raft_vault};
use serde_json::Value::{self, Null};
use serde_json::json;

use super::cut_over::{back, cli, message, take_over};
use crate::migrate::{findings, get, output, put, report, text};

#[test]
#[ignore = "needs vault"]
fn every_change_is_in_vault_or_named() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("PROPTEST_RNG_SEED={seed}");
    let (directory, mut dice) = (tempfile::tempdir().unwrap(), Dice(seed));
    let large = json!({"storage": {"raft": {"max_entry_size": "8000000"}}});
    let (vault, shares) = start_raft_vault(directory.path(), &large);
    let old = &vault.api;
    fill(old);
    let [revoked, kept] = [(); 2].map(|()| Grants::issue(old));
    (0..150).for_each(|_| change(old, &mut dice));
    let node = take_over(&vault, &shares);
    let new = &node.api;
    assert!(output(back(&node, &vault, ""), 2)[1].contains("rehearsal"));
    new.post("sys/resume", json!({"force": true}));
    assert!(output(back(&node, &vault, ""), 2)[1].contains("operator pause"));
    new.post("sys/pause", Null);
    let untouched = report(back(&node, &vault, ""), 0);
    assert_eq!(
        (&untouched["changes"], findings(&untouched, "extra")),
        (&json!({}), vec!["kv/too-large"]),
        "{untouched:#}"
    );

    (0..200).for_each(|_| change(new, &mut dice));
    let later = Grants::issue(new);
    revoked.revoke(new);
    later.revoke(new);
    let (named, ciphertext) = change_the_rest(new);
    let advice = change_authorities(new);
    for name in ["both", "deleted", "vault", "added"] {
        put(old, name, json!({"v": "canary of Vault"}));
    }
    old.post("auth/approle/role/app", json!({"token_num_uses": 7}));

    let before = state(old);
    let listed = report(cli(&node, "migrate back -dry-run"), 0);
    let plan = report(back(&node, &vault, "-dry-run"), 2);
    assert_eq!(state(old), before);
    let done = report(back(&node, &vault, ""), 2);
    assert_eq!(findings(&done, "failed"), [""; 0], "{done:#}");
    let conflicts = ["secret/metadata/both", "secret/metadata/deleted"];
    assert_eq!(
        [findings(&plan, "conflict"), findings(&done, "conflict")],
        [conflicts; 2],
        "{done:#}"
    );
    for path in done["changes"].as_object().unwrap().keys() {
        assert!(listed["changes"][path].is_string() && plan["changes"][path].is_string(), "{path}");
    }
    for (theirs, ours) in state(old).iter().zip(state(new)) {
        assert_eq!(*theirs, ours, "{done:#}");
    }
    assert!(
        named.iter().all(|path| findings(&done, "manual").contains(&path.as_str())),
        "{done:#}"
    );
    assert_eq!([revoked, later, kept].map(|it| it.work(old)), [[false; 3], [false; 3], [true; 3]]);
    check_the_rest(old, &ciphertext);
    for (path, expected) in advice {
        assert!(message(&done, &path).contains(expected), "{path}: {done:#}");
    }

    check_later_runs(&node, &vault, &mut dice);
    assert!(output(back(&node, &node, ""), 2)[1].contains("is not the Vault"));
    new.ok("DELETE", "sys/import", Null);
    assert!(output(back(&node, &vault, ""), 2)[1].contains("baseline"));
}

/// What a run has copied can be changed, undone or deleted, unless Vault has changed it too.
fn check_later_runs(node: &Node, vault: &Node, dice: &mut Dice) {
    let (new, old) = (&node.api, &vault.api);
    let run = |flags: &str, code| {
        let flags = format!("-exclude=secret/both -exclude=secret/deleted {flags}");
        report(back(node, vault, &flags), code)
    };
    let (entity, user) = ("identity/entity/name/later", "auth/people/users/bob");
    let id = new.post(entity, json!({}))["data"]["id"].take();
    let by_id = format!("identity/entity/id/{}", text(&id));
    let versions = json!({"versions": [2]});
    let rounds = [
        vec![
            ("fresh/data/a", json!({"data": {"v": "canary 2"}})),
            ("fresh/delete/a", versions.clone()),
        ],
        vec![(&*by_id, json!({"name": "renamed"})), ("fresh/undelete/a", versions)],
        vec![("auth/approle/role/app", json!({"token_ttl": 0})), (user, json!({"token_ttl": 60}))],
    ];
    for round in rounds {
        (0..80).for_each(|_| change(new, dice));
        round.into_iter().for_each(|(path, body)| drop(new.post(path, body)));
        new.post("transit/keys/open/rotate", Null);
        let ttl = 100 + dice.roll(1000);
        new.post("sys/mounts/fresh/tune", json!({"max_lease_ttl": ttl}));
        delete_refused_secrets(node, vault);
        let (plan, done) = (run("-dry-run", 0), run("", 0));
        for path in done["changes"].as_object().unwrap().keys() {
            assert!(plan["changes"][path].is_string(), "{path}");
        }
        for (theirs, ours) in state(old).iter().zip(state(new)) {
            assert_eq!(*theirs, ours, "{done:#}");
        }
        assert_eq!(data(old, "sys/mounts/fresh/tune")["max_lease_ttl"], ttl);
        assert!(findings(&done, "manual").contains(&user), "{done:#}");
    }
    assert_eq!(data(old, "fresh/data/a")["data"]["v"], "canary 2");
    assert_eq!(data(old, "auth/approle/role/app")["token_ttl"], 0);
    assert!(data(old, entity).is_null());
    let again = run("", 0);
    assert_eq!(again["changes"], json!({}));
    let own = ["added", "vault"].map(|it| format!("secret/metadata/{it}"));
    let expected = ["auth/approle/role/app", "kv/too-large", &own[0], &own[1]];
    let mut extra = findings(&again, "extra");
    extra.sort_unstable();
    assert_eq!(extra, expected, "{again:#}");

    // Vault changed the role's field before the first run, and changes the others after the last.
    new.post("auth/approle/role/app", json!({"token_num_uses": 8}));
    for (api, number) in [(old, 70), (new, 80)] {
        api.post(user, json!({"token_ttl": number}));
        api.post("fresh/data/a", json!({"data": {"v": number}}));
    }
    old.get("identity/entity/name/renamed");
    new.ok("DELETE", &by_id, Null);
    let last = run("", 2);
    let mut conflicts = findings(&last, "conflict");
    conflicts.sort_unstable();
    assert_eq!(conflicts, ["auth/approle/role/app", user, "fresh/metadata/a"], "{last:#}");
    assert!(data(old, "identity/entity/name/renamed").is_null());
    for page in [0, 999] {
        new.expect(400, "POST", &format!("sys/import/baseline/{page}"), json!({"entries": ""}));
    }
}

/// Random undeletions can ask for a rewrite that would lose another version.
fn delete_refused_secrets(node: &Node, vault: &Node) {
    // The conflicts of the first run remain.
    let plan = report(back(node, vault, "-dry-run"), 2);
    for path in findings(&plan, "conflict") {
        if message(&plan, path).contains("Vault may still recover") {
            node.api.ok("DELETE", path, Null);
        }
    }
}

#[test]
#[ignore = "needs script, vault"]
fn a_run_loses_no_version_and_no_record() {
    let directory = tempfile::tempdir().unwrap();
    let (vault, shares) = start_raft_vault(directory.path(), &json!({}));
    let old = &vault.api;
    old.post("sys/mounts/secret", json!({"type": "kv-v2"}));
    old.retrying(&[400]).get("secret/config");
    let names = ["early", "late"];
    for name in names {
        put(old, name, json!({"v": "canary 1"}));
    }
    let client = "identity/oidc/client/app";
    old.post(client, json!({"redirect_uris": ["https://a.example"]}));
    let node = take_over(&vault, &shares);
    let new = &node.api;
    new.post("sys/resume", json!({"force": true}));
    new.post("sys/pause", Null);
    new.post(client, json!({"redirect_uris": ["https://b.example"]}));
    let set = |api: &Api, route: &str, name: &str, number: u64| {
        api.post(&format!("secret/{route}/{name}"), json!({"versions": [number]}));
    };
    for name in names {
        put(new, name, json!({"v": "canary 2"}));
        set(new, "delete", name, 2);
    }
    set(new, "delete", "early", 1);
    check_weak_tokens(&node, &vault);
    check_terminal(&node, &vault);
    let first = report(back(&node, &vault, ""), 0);
    assert!(message(&first, client).contains("OIDC clients are not copied"), "{first:#}");

    // Vault's version 1 is soft-deleted in one secret, and still readable in the other.
    set(new, "delete", "late", 1);
    names.iter().for_each(|name| set(new, "undelete", name, 2));
    for flags in ["-dry-run", ""] {
        let found = report(back(&node, &vault, flags), 2);
        for path in names.map(|name| format!("secret/metadata/{name}")) {
            assert!(message(&found, &path).contains("may still recover (1)"), "{found:#}");
        }
    }
    let value = |name, number| data(old, &format!("secret/data/{name}?version={number}"));
    set(old, "undelete", "early", 1);
    assert_eq!(names.map(|name| value(name, 1)["data"]["v"].take()), ["canary 1"; 2]);

    set(new, "undelete", "late", 1);
    report(back(&node, &vault, "-exclude=secret/early"), 0);
    assert_eq!([1, 2].map(|it| value("late", it)["data"]["v"].take()), ["canary 1", "canary 2"]);
}

/// A terminal gets the plan and a question, and nothing reaches Vault before the answer.
fn check_terminal(node: &Node, vault: &Node) {
    program("script");
    node.api.post("secret/metadata/asked", json!({"max_versions": 3}));
    for (answer, expected, is_copied) in [("n", "not confirmed", false), ("y", "1 copied", true)] {
        let (conclave, source) = (built("conclave"), &vault.api.address);
        let line = format!(
            "echo {answer} | script -qc '{} migrate back -source={source} -exclude=secret/early \
             -exclude=secret/late' /dev/null",
            conclave.display()
        );
        let settings = back(node, vault, "");
        let variables = settings.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let printed = Command::new("sh").args(["-c", &line]).envs(variables).output().unwrap();
        let printed = String::from_utf8(printed.stdout).unwrap();
        for part in ["Plan: 1 to copy", "secret/metadata/asked: create", "[y/N]", expected] {
            assert!(printed.contains(part), "{printed}");
        }
        assert_eq!(data(&vault.api, "secret/metadata/asked").is_object(), is_copied);
    }
}

/// A token that lacks a permission is told which, and nothing reaches Vault.
fn check_weak_tokens(node: &Node, vault: &Node) {
    let run = |variable: &str, api: &Api, path: &str| {
        let policy = format!(r#"path "{path}" {{ capabilities = ["read", "list", "sudo"] }}"#);
        api.post("sys/policies/acl/weak", json!({"policy": policy}));
        let token = api.post("auth/token/create", json!({"policies": ["weak"]}));
        let mut command = back(node, vault, "");
        command.env(variable, text(&token["auth"]["client_token"]));
        let printed = output(command, 2).concat();
        api.ok("DELETE", "sys/policies/acl/weak", Null);
        printed
    };
    for (variable, api, path, expected) in [
        ("CONCLAVE_TOKEN", &node.api, "*", "the copies cannot be recorded"),
        ("CONCLAVE_TOKEN", &node.api, "secret/*", "Conclave: permission denied for sys/import;"),
        ("CONCLAVE_SOURCE_TOKEN", &vault.api, "secret/*", "sys/mounts; check Vault's token"),
    ] {
        let printed = run(variable, api, path);
        assert!(printed.contains(expected), "{printed}");
        assert_eq!(data(&vault.api, "secret/metadata/early")["current_version"], 1);
    }
}

#[test]
#[ignore = "needs vault"]
fn the_plan_names_each_difference_in_access() {
    let directory = tempfile::tempdir().unwrap();
    let (vault, shares) = start_raft_vault(directory.path(), &json!({}));
    let old = &vault.api;
    old.post("sys/mounts/secret", json!({"type": "kv-v2"}));
    old.post("sys/auth/u", json!({"type": "userpass"}));
    for name in ["same", "other"] {
        old.post(&format!("auth/u/users/{name}"), json!({"password": "canary"}));
    }
    let create = |api: &Api| api.post("auth/token/create", json!({}))["auth"].take();
    let parent = create(old);
    let child = create(&old.with_token(text(&parent["client_token"])));
    let grandchild = create(&old.with_token(text(&child["client_token"])));
    let [child, grandchild] =
        [child, grandchild].map(|it| format!("auth/token/accessors/{}", text(&it["accessor"])));
    old.retrying(&[400]).get("secret/config");
    let node = take_over(&vault, &shares);
    let guarded = r#"path "a" { capabilities = ["read"]
        control_group { factor "f" { identity { group_names = ["g"], approvals = 1 } } } }"#;
    let withheld = ["sys/policies/acl/guarded", "sys/policies/acl/temporary"];
    for (path, body) in [
        ("sys/resume", json!({"force": true})),
        (withheld[0], json!({"policy": guarded})),
        (withheld[1], json!({"policy": r#"path "a" { policy = "read" }"#, "ttl": "1h"})),
        ("auth/u/users/same", json!({"token_policies": "wide"})),
        ("auth/u/users/other", json!({"token_policies": "wide", "password": "canary 2"})),
        ("auth/token/revoke-orphan", json!({"token": parent["client_token"]})),
        ("secret/metadata/a", json!({"delete_version_after": "1h"})),
        ("secret/data/a", json!({"data": {"v": "canary"}})),
        ("sys/pause", Null),
    ] {
        node.api.post(path, body);
    }
    for flags in ["-dry-run", ""] {
        let found = report(back(&node, &vault, flags), 2);
        assert_eq!(findings(&found, "conflict"), withheld, "{found:#}");
        let named =
            ["auth/u/users/other", "auth/u/users/same", "secret/metadata/a", &child, &grandchild]
                .map(|path| findings(&found, "manual").contains(&path));
        assert_eq!(named, [true, false, true, true, flags.is_empty()], "{found:#}");
    }
    assert_eq!(withheld.map(|path| data(old, path)), [Null, Null]);
    let password = json!({"password": "canary"});
    let logs_in =
        |name| old.request("POST", &format!("auth/u/login/{name}"), password.clone()).0 == 200;
    assert_eq!(["same", "other"].map(logs_in), [true, false]);
    old.post("auth/u/users/other/password", password.clone());
    report(back(&node, &vault, ""), 2);
    assert!(logs_in("other"), "a repetition keeps the password that was set since");
}

fn fill(api: &Api) {
    api.post("sys/mounts/secret", json!({"type": "kv-v2"}));
    for kind in ["kv", "pki", "transit", "totp", "ssh", "database"] {
        api.post(&format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    for kind in ["approle", "userpass", "jwt", "cert", "ldap"] {
        api.post(&format!("sys/auth/{kind}"), json!({"type": kind}));
    }
    api.post("pki/root/generate/internal", json!({"common_name": "CA", "key_type": "ec"}));
    let spare = json!({"common_name": "Spare", "key_type": "ec", "issuer_name": "spare"});
    api.post("pki/root/generate/internal", spare);
    api.post("ssh/config/ca", json!({"key_type": "ed25519"}));
    api.post("pki/roles/app", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}));
    api.post("auth/approle/role/app", json!({}));
    api.post("auth/userpass/users/ann", json!({"password": "canary"}));
    api.post("transit/keys/open", json!({"exportable": true, "allow_plaintext_backup": true}));
    api.post("transit/keys/closed", Null);
    for kind in ["ed25519", "ecdsa-p256"] {
        api.post(&format!("transit/keys/{kind}"), json!({"type": kind}));
    }
    api.post("transit/restore/restored", api.get("transit/backup/open")["data"].take());
    api.post("sys/quotas/rate-limit/q", json!({"path": "ssh/", "rate": 9000}));
    api.post("kv/too-large", (0..5).map(|it| (it.to_string(), "x".repeat(900_000))).collect());
    api.retrying(&[400]).get("secret/config");
    for name in ["both", "deleted", "vault"] {
        put(api, name, json!({"v": "canary"}));
    }
}

/// Returns the paths that cannot go back, and a ciphertext of a new key version.
fn change_the_rest(api: &Api) -> (Vec<String>, Value) {
    put(api, "both", json!({"v": "canary of Conclave"}));
    api.ok("DELETE", "secret/metadata/deleted", Null);
    api.post("auth/approle/role/app", json!({"token_ttl": 60}));
    api.post("sys/mounts/fresh", json!({"type": "kv-v2"}));
    api.post("fresh/config", json!({"max_versions": 3}));
    api.post("fresh/data/a", json!({"data": {"v": "canary"}}));
    api.post("sys/mounts/new-ca", json!({"type": "pki"}));
    api.post("sys/auth/people", json!({"type": "userpass"}));
    api.post("auth/people/users/bob", json!({"password": "canary"}));
    api.post("auth/people/login/bob", json!({"password": "canary"}));
    api.post("auth/userpass/users/ann/password", json!({"password": "canary 2"}));
    api.post("transit/keys/open/rotate", Null);
    api.post("transit/keys/closed/rotate", Null);
    api.post("sys/quotas/rate-limit/q", json!({"path": "ssh/", "rate": 8000}));
    api.ok("DELETE", "sys/mounts/totp", Null);
    let Grants { token, secret_id, serial } = Grants::issue(api);
    let named = vec![
        "auth/people/users/bob".into(),
        "auth/userpass/users/ann".into(),
        "transit/keys/closed".into(),
        "sys/mounts/totp".into(),
        format!("auth/token/accessors/{}", text(&token["accessor"])),
        format!("auth/approle/role/app/secret-id/{}", text(&secret_id["secret_id_accessor"])),
        format!("pki/certs/{serial}"),
    ];
    (
        named,
        api.post("transit/encrypt/open", json!({"plaintext": "eA=="}))["data"]["ciphertext"].take(),
    )
}

/// Adds and revokes CAs. Returns the paths that the report must name, with a part of the advice.
fn change_authorities(api: &Api) -> Vec<(String, &'static str)> {
    let post = |path: &str, body: Value| api.post(path, body)["data"].take();
    let revoke = |issuer: &str, ttl: &str| {
        let request = json!({"common_name": "app", "ttl": ttl});
        let serial =
            post(&format!("pki/issuer/{issuer}/issue/app"), request)["serial_number"].take();
        post("pki/revoke", json!({"serial_number": serial}));
        format!("pki/certs/revoked/{}", text(&serial))
    };
    // It expires during the test, and then Vault no longer revokes it.
    revoke("default", "2s");
    let ca = post("pki/root/generate/internal", json!({"common_name": "New", "key_type": "ec"}));
    let (issuer, key) = (text(&ca["issuer_id"]), text(&ca["key_id"]));
    let spare = post("pki/issuer/spare/revoke", Null);
    let further = post("ssh/issuers/import", json!({"key_type": "ed25519"}));
    vec![
        (format!("pki/key/{key}"), "Vault lacks this CA key"),
        (format!("pki/issuer/{issuer}"), "Vault lacks this issuer"),
        (revoke(issuer, "1h"), "Vault lacks the CA"),
        (format!("pki/issuer/{}", text(&spare["issuer_id"])), "revoked in Conclave"),
        (format!("ssh/issuer/{}", text(&further["issuer_id"])), "Vault lacks this CA key"),
    ]
}

/// Vault has those changes, and has kept its own data.
fn check_the_rest(old: &Api, ciphertext: &Value) {
    old.get("kv/too-large");
    old.post("transit/decrypt/open", json!({"ciphertext": ciphertext}));
    assert_eq!(old.get("fresh/data/a")["data"]["data"]["v"], "canary");
    let role = &old.get("auth/approle/role/app")["data"];
    assert_eq!([&role["token_num_uses"], &role["token_ttl"]], [7, 60]);
    for name in ["both", "deleted", "vault", "added"] {
        assert_eq!(get(old, name)["v"], "canary of Vault");
    }
}

/// Sends a random request. Some are refused, such as those for a missing object.
fn change(api: &Api, dice: &mut Dice) {
    let (name, other, number) = (dice.roll(NAMES), dice.roll(NAMES), dice.roll(4));
    let id = |kind| data(api, &format!("identity/{kind}/name/n{other}"))["id"].take();
    let (ttl, value) = (number * 600, json!({"v": format!("canary <{}>", dice.roll(1000))}));
    let policies = Vec::from_iter((0..number).map(|it| format!("n{it}")));
    let (directory, body) = match dice.roll(22) {
        0..=3 => {
            let directory = OBJECTS[dice.roll(OBJECTS.len())];
            return drop(api.request("DELETE", &format!("{directory}/n{name}"), Null));
        }
        4..=6 => ("secret/data", json!({"data": value})),
        7..=9 => {
            let route = ["secret/delete", "secret/undelete", "secret/destroy"][dice.roll(3)];
            (route, json!({"versions": [number + 1]}))
        }
        10 => {
            (OBJECTS[0], json!({"custom_metadata": {"k": format!("{number}")}, "max_versions": 20}))
        }
        11 => (OBJECTS[1], value),
        12 => (
            OBJECTS[2],
            json!({"policy": format!("path \"p{number}\" {{ capabilities = [\"read\"] }}")}),
        ),
        13 => (OBJECTS[3], json!({"token_policies": policies, "token_ttl": ttl})),
        14 => (OBJECTS[4], json!({"allowed_policies": policies, "token_period": ttl})),
        15 => (OBJECTS[5], json!({"allowed_domains": policies, "ttl": ttl})),
        16 => {
            (OBJECTS[6], json!({"db_name": "d", "creation_statements": policies, "max_ttl": ttl}))
        }
        17 => (OBJECTS[7], json!({"policies": policies, "disabled": number == 0})),
        18 | 19 => {
            let [entities, groups] =
                ["entity", "group"].map(|it| Vec::from_iter(id(it).as_str().map(String::from)));
            let groups = if other < name { groups } else { Vec::new() };
            (OBJECTS[8], json!({"member_entity_ids": entities, "member_group_ids": groups}))
        }
        20 => (OBJECTS[9], json!({"key_type": "otp", "default_user": format!("u{number}")})),
        _ => return drop(api.post("sys/mounts/kv/tune", json!({"default_lease_ttl": ttl + 60}))),
    };
    api.request("POST", &format!("{directory}/n{name}"), body);
}

/// What [`change`] can affect, without times and with names in place of IDs.
fn state(api: &Api) -> Vec<(String, Value)> {
    let mut state =
        vec![("tuning".into(), data(api, "sys/mounts/kv/tune")["default_lease_ttl"].take())];
    for path in OBJECTS.iter().flat_map(|it| (0..NAMES).map(move |name| format!("{it}/n{name}"))) {
        let mut object = data(api, &path);
        for kind in ["entity", "group"] {
            let ids = object.get(format!("member_{kind}_ids")).and_then(Value::as_array);
            let name = |id| data(api, &format!("identity/{kind}/id/{}", text(id)))["name"].take();
            state.push((
                path.clone(),
                ids.into_iter().flatten().map(name).filter(Value::is_string).collect(),
            ));
        }
        for number in 1..=object["current_version"].as_u64().unwrap_or(0) {
            let version = format!("{}?version={number}", path.replace("metadata", "data"));
            let destroyed = object["versions"][number.to_string()]["destroyed"].clone();
            state.push((version.clone(), json!([data(api, &version)["data"], destroyed])));
        }
        if let Some(fields) = object.as_object_mut() {
            // Only Conclave always repeats `token_policies` under its old name.
            if fields.contains_key("token_policies") {
                fields.remove("policies");
            }
            fields.retain(|name, value| {
                COMPARED.split(' ').any(|it| it == name) && !value.is_null() && *value != json!([])
            });
        }
        state.push((path, object));
    }
    state
}

fn data(api: &Api, path: &str) -> Value {
    api.request("GET", path, Null).1["data"].take()
}

/// A token, a secret ID and a certificate.
struct Grants {
    token: Value,
    secret_id: Value,
    serial: String,
}

impl Grants {
    fn issue(api: &Api) -> Self {
        let token = api.post("auth/token/create", json!({"policies": ["default"]}));
        let secret_id = &api.post("auth/approle/role/app/secret-id", Null)["data"];
        let certificate = api.post("pki/issue/app", json!({"common_name": "app"}));
        Self {
            token: json!({"accessor": token["auth"]["accessor"]}),
            secret_id: json!({"secret_id_accessor": secret_id["secret_id_accessor"]}),
            serial: text(&certificate["data"]["serial_number"]).into(),
        }
    }

    fn revoke(&self, api: &Api) {
        api.post("auth/token/revoke-accessor", self.token.clone());
        api.post("auth/approle/role/app/secret-id-accessor/destroy", self.secret_id.clone());
        api.post("pki/revoke", json!({"serial_number": self.serial}));
    }

    fn work(self, api: &Api) -> [bool; 3] {
        let exists = |path, body| api.request("POST", path, body).0 == 200;
        [
            exists("auth/token/lookup-accessor", self.token),
            exists("auth/approle/role/app/secret-id-accessor/lookup", self.secret_id),
            api.get(&format!("pki/cert/{}", self.serial))["data"]["revocation_time"] == 0,
        ]
    }
}

struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % sides
    }
}

const NAMES: usize = 6;
const OBJECTS: [&str; 10] = [
    "secret/metadata",
    "kv/deep",
    "sys/policies/acl",
    "auth/approle/role",
    "auth/token/roles",
    "pki/roles",
    "database/roles",
    "identity/entity/name",
    "identity/group/name",
    "ssh/roles",
];
const COMPARED: &str = "v custom_metadata max_versions current_version policy policies disabled \
    token_policies token_ttl token_period allowed_policies allowed_domains ttl max_ttl \
    creation_statements default_user";
