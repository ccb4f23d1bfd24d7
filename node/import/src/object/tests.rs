use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_mount::{ErrorCode, Operation};
use serde_json::{Value, json};

use crate::testing::{Imported, Vault};

const HOUR: i64 = 3_600_000_000_000;

/// Each mount type with its directories in Vault's storage and in the API, and a valid record.
fn samples() -> Vec<(&'static str, &'static str, &'static str, Value)> {
    let login = |mut own: Value| {
        let token = json!({
            "token_policies": ["a"], "token_bound_cidrs": ["10.0.0.0/8"], "token_ttl": HOUR,
            "token_max_ttl": 2 * HOUR, "token_num_uses": 3, "token_type": 1,
            "token_explicit_max_ttl": 3 * HOUR,
        });
        own.as_object_mut().unwrap().extend(token.as_object().unwrap().clone());
        own
    };
    let approle = json!({
        "hmac_key": "key", "bind_secret_id": true, "secret_id_bound_cidrs": ["10.0.0.0/8"],
        "secret_id_num_uses": 2, "secret_id_ttl": HOUR,
    });
    let jwt = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": ["a"], "bound_subject": "s",
        "bound_claims_type": "glob", "groups_claim": "g", "clock_skew_leeway": HOUR,
    });
    let pods = json!({
        "bound_service_account_names": ["a"], "bound_service_account_namespaces": ["n"],
        "audience": "a", "alias_name_source": "serviceaccount_name",
    });
    let token = json!({
        "allowed_policies": ["a"], "disallowed_policies": ["b"], "path_suffix": "suffix",
        "token_bound_cidrs": ["10.0.0.0/8"], "token_period": HOUR, "token_num_uses": 2,
    });
    let pki = json!({
        "key_type": "ec", "key_bits": 384, "allowed_other_sans": ["1.2.3;UTF8:a"], "ttl": "1h",
        "max_ttl": "2h", "ext_key_usage_oids": ["1.2.3"], "cn_validations": ["hostname"],
        "not_before_duration": HOUR, "allowed_uri_sans": ["spiffe://a"],
    });
    let ssh = json!({
        "key_type": "otp", "default_user": "a", "cidr_list": "10.0.0.0/8", "port": 22,
        "exclude_cidr_list": "10.1.0.0/16",
    });
    let kubernetes = json!({
        "allowed_kubernetes_namespaces": ["n"], "kubernetes_role_name": "r", "name_template": "a",
        "kubernetes_role_type": "Role", "token_default_ttl": HOUR, "token_max_ttl": 2 * HOUR,
    });
    let totp = json!({"key": "JBSWY3DPEHPK3PXP", "account_name": "a", "period": 30, "digits": 6});
    vec![
        ("auth/userpass", "user", "users", login(json!({"PasswordHash": password_hash()}))),
        ("auth/approle", "role", "role", login(approle)),
        ("auth/jwt", "role", "role", login(jwt)),
        ("auth/kubernetes", "role", "role", login(pods)),
        ("auth/token", "roles", "roles", token),
        ("pki", "role", "roles", pki),
        ("ssh", "roles", "roles", ssh),
        ("kubernetes", "roles", "roles", kubernetes),
        ("totp", "key", "keys", totp),
    ]
}

/// Values that Go decodes into the field's type.
fn odd_values(valid: &Value) -> Vec<Value> {
    let texts = ["{{", "a//b", "10.0.0.0/33", &"x".repeat(5000)].map(Value::from);
    match valid {
        Value::Number(_) => [-HOUR, -1, 77, 9 * HOUR, i64::MAX].map(Value::from).into(),
        Value::String(_) => texts.into(),
        Value::Array(all) => {
            texts.iter().flat_map(|it| [json!([it]), json!([it, all[0]])]).collect()
        }
        _ => Vec::new(),
    }
}

/// Every odd value of every field: alone, and with another one that the seed selects.
fn cases(record: &Value, seed: &str) -> Vec<Vec<(String, Value)>> {
    let fields = record.as_object().unwrap().iter();
    let fields =
        fields.filter(|(name, _)| !["PasswordHash", "hmac_key", "key"].contains(&name.as_str()));
    let all = fields
        .flat_map(|(name, valid)| odd_values(valid).into_iter().map(|odd| (name.clone(), odd)));
    let all = Vec::from_iter(all);
    let cases = all.iter().enumerate().flat_map(|(index, one)| {
        let other = usize::from(digest(&SHA256, format!("{seed} {index}").as_bytes()).as_ref()[0]);
        [vec![one.clone()], vec![one.clone(), all[other % all.len()].clone()]]
    });
    cases.collect()
}

#[test]
fn an_odd_field_costs_no_object_and_no_restriction() {
    let seed = std::env::var("PROPTEST_RNG_SEED").unwrap_or_default();
    let mut faults = Vec::new();
    for (mount, stored, directory, record) in samples() {
        let mut vault = Vault::default();
        let prefix = match mount {
            "auth/token" => "sys/token/".into(),
            _ => vault.mount(&format!("{mount}/"), mount.trim_start_matches("auth/")),
        };
        vault.put(&format!("{prefix}{stored}/valid"), record.clone());
        let cases = cases(&record, &seed);
        for (index, case) in cases.iter().enumerate() {
            let mut record = record.clone();
            record.as_object_mut().unwrap().extend(case.clone());
            vault.put(&format!("{prefix}{stored}/r{index}"), record);
        }
        let imported = vault.import();
        assert!(imported.findings().concat().contains("closed until"), "{mount}");
        let valid = imported.read(&format!("{mount}/{directory}/valid"));
        for (index, case) in cases.iter().enumerate() {
            let path = format!("{mount}/{directory}/r{index}");
            let names = Vec::from_iter(case.iter().map(|(name, _)| name.as_str()));
            let fault = check(&imported, &path, &names, (&record, &valid)).err();
            faults.extend(
                fault.map(|it| {
                    format!("{path} {names:?}: {it}: {:.400}", finding(&imported, &path))
                }),
            );
        }
    }
    assert!(faults.is_empty(), "seed {seed:?}: {faults:#?}");
}

/// `valid` is what a read of the unchanged `record` returns.
fn check(
    imported: &Imported,
    path: &str,
    odd: &[&str],
    (record, valid): (&Value, &Value),
) -> Result<(), String> {
    let read = || imported.send(&imported.bench.root_token, Operation::Read, path, Value::Null);
    let require = |holds: bool, fault: &str| holds.then_some(()).ok_or(fault.to_owned());
    let finding = finding(imported, path);
    let is_closed = || read().is_ok_and(|it| it["data"]["closed_by_import"] == true);
    if is_closed() {
        require(!read().unwrap().to_string().contains("JBSWY3DP"), "it shows its key")?;
        require(odd.iter().any(|name| finding.contains(name)), "no odd field is named")?;
        let (directory, name) = path.rsplit_once('/').unwrap();
        require(finding.contains("sys/import"), "the report does not say how to list it")?;
        require(!imported.bench.keys(directory).contains(&name.into()), "its engine has it")?;
        require(imported.write(path, json!({})).is_err() && is_closed(), "any write opens it")?;
        let repair = odd.iter().map(|name| (*name, valid[name].clone())).collect();
        imported.write(path, repair).map_err(|error| error.message)?;
    }
    let now = &read().map_err(|error| error.message)?["data"];
    for name in record.as_object().unwrap().keys() {
        let is_reported = [format!("{name} lowered"), format!("without {name}")]
            .iter()
            .any(|it| finding.contains(it));
        let may_differ = is_reported || odd.contains(&name.as_str());
        require(may_differ || now[name] == valid[name], &format!("{name} has changed"))?;
        let is_empty = [json!([]), json!(""), json!(0)].contains(&now[name]);
        let may_be_empty =
            is_reported && ["token_policies", "account_name"].contains(&name.as_str());
        require(!is_empty || may_be_empty, &format!("{name} is dropped"))?;
    }
    Ok(())
}

fn finding(imported: &Imported, path: &str) -> String {
    let findings = imported.report.findings.iter().filter(|it| it.path == path);
    findings.map(|it| it.message.as_str()).collect()
}

/// The hash of `U*U`.
fn password_hash() -> String {
    STANDARD.encode("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW")
}

fn token(imported: &Imported, policies: &[&str]) -> String {
    let token = imported.write("auth/token/create", json!({"policies": policies})).unwrap();
    token["auth"]["client_token"].as_str().unwrap().into()
}

#[test]
fn users_keep_their_passwords() {
    let mut vault = Vault::default();
    let (prefix, hash) = (vault.mount("auth/u/", "userpass"), password_hash());
    let many = Vec::from_iter((0..2000).map(|number| format!("p{number}")));
    let long =
        json!({"PasswordHash": hash, "TTL": 30 * HOUR, "MaxTTL": 20 * HOUR, "Policies": many});
    vault.put(&format!("{prefix}user/long"), long);
    for name in ["bound", "deleted"] {
        vault.put(
            &format!("{prefix}user/{name}"),
            json!({"PasswordHash": hash, "BoundCIDRs": ["a/b"]}),
        );
    }
    vault.put("sys/policy/p1", json!({"Raw": r#"path "auth/u/*" { capabilities = ["create"] }"#}));
    let imported = vault.import();
    let password = json!({"password": "U*U"});
    let log_in = |name| {
        imported.send("", Operation::Write, &format!("auth/u/login/{name}"), password.clone())
    };
    let auth = &log_in("long").unwrap()["auth"];
    assert_eq!(auth["lease_duration"], 20 * 3600);
    let create = |path| {
        imported.send(
            auth["client_token"].as_str().unwrap(),
            Operation::Write,
            path,
            password.clone(),
        )
    };
    create("auth/u/users/new").unwrap();
    assert_eq!(create("auth/u/users/bound").unwrap_err().code, ErrorCode::PermissionDenied);

    assert!(log_in("bound").is_err());
    imported.write("auth/u/users/Bound", json!({"bound_cidrs": ""})).unwrap();
    log_in("bound").unwrap();
    imported.bench.delete("auth/u/users/deleted").unwrap();
    assert!(imported.write("auth/u/users/deleted", json!({"bound_cidrs": ""})).is_err());
    assert!(!imported.read("sys/trash").to_string().contains("users/deleted"));
}

#[test]
fn approles_keep_their_secret_ids() {
    let mut vault = Vault::default();
    let (prefix, key) =
        (vault.mount("auth/a/", "approle"), hmac::Key::new(hmac::HMAC_SHA256, b"k"));
    let hash = |text: &str| hex::encode(hmac::sign(&key, text.as_bytes()));
    vault.put(&format!("{prefix}accessor/a"), json!({"secret_id_hmac": hash("s")}));
    for (name, id, uses) in [("a", "jenkins", 0), ("b", "Jenkins", 0), ("c", "odd", -1)] {
        let role =
            json!({"role_id": id, "hmac_key": "k", "bind_secret_id": true, "token_num_uses": uses});
        vault.put(&format!("{prefix}role/{name}"), role);
        let secret_id = json!({"secret_id_accessor": "00000000-0000-0000-0000-000000000000"});
        vault.put(&format!("{prefix}secret_id/{}/{}", hash(name), hash("s")), secret_id);
    }
    let imported = vault.import();
    let role_of = |id| {
        let body = json!({"role_id": id, "secret_id": "s"});
        let login = imported.send("", Operation::Write, "auth/a/login", body);
        login.unwrap_or_default()["auth"]["metadata"]["role_name"].take()
    };
    assert_eq!(json!(["jenkins", "Jenkins", "odd"].map(role_of)), json!(["a", "b", null]));
    assert!(finding(&imported, "auth/a/role/b").contains("letter case"));
    imported.bench.tend_after(7200);
    imported.write("auth/a/role/c", json!({"token_num_uses": 1})).unwrap();
    assert_eq!(role_of("odd"), "c");
}

#[test]
fn a_secret_id_with_too_much_metadata_logs_in() {
    let many = Value::from_iter((0..100).map(|key| (format!("k{key}"), "v")));
    let large = |bytes| json!({"large": "x".repeat(bytes), "k0": "v"});
    for (token_type, mut metadata, kept) in
        [(1, many, 64), (1, large(20_000), 3), (1, large(5000), 4), (2, large(5000), 3)]
    {
        let mut vault = Vault::default();
        let (prefix, key) =
            (vault.mount("auth/a/", "approle"), hmac::Key::new(hmac::HMAC_SHA256, b"k"));
        let hash = |text: &str| hex::encode(hmac::sign(&key, text.as_bytes()));
        let rule = r#"path "{{identity.entity.aliases.a.metadata.team}}" { policy = "read" }"#;
        vault.put("sys/policy/p", json!({"Raw": rule}));
        vault.put(&format!("{prefix}accessor/a"), json!({"secret_id_hmac": hash("s")}));
        let role = json!({"role_id": "r", "hmac_key": "k", "bind_secret_id": true, "token_type": token_type});
        vault.put(&format!("{prefix}role/r"), role);
        metadata["team"] = "payments".into();
        let accessor = "00000000-0000-0000-0000-000000000000";
        let secret_id = json!({"secret_id_accessor": accessor, "metadata": metadata});
        vault.put(&format!("{prefix}secret_id/{}/{}", hash("r"), hash("s")), secret_id);
        let imported = vault.import();
        let body = json!({"role_id": "r", "secret_id": "s"});
        let login = imported.send("", Operation::Write, "auth/a/login", body).unwrap();
        let found = login["auth"]["metadata"].as_object().unwrap();
        assert!(found.len() == kept && found["team"] == "payments", "{:?}", found.keys());
        let finding = finding(&imported, &format!("auth/a/role/r/secret-id/{accessor}"));
        assert_eq!(finding.contains("metadata keys"), kept != 4, "{finding}");
    }
}

#[test]
fn an_odd_address_costs_no_other_address() {
    let mut vault = Vault::default();
    let prefix = vault.mount("pki/", "pki");
    let points = ["127.0.0.1:8200/v1/pki/crl", "http://a/crl"];
    vault.put(&format!("{prefix}urls"), json!({"crl_distribution_points": points}));
    let imported = vault.import();
    assert_eq!(imported.read("pki/config/urls")["crl_distribution_points"], json!([points[1]]));
    assert!(finding(&imported, "pki/config/urls").contains("entry 1 of crl_distribution_points"));
}

#[test]
fn a_closed_configuration_closes_its_mount() {
    let mut vault = Vault::default();
    let prefix = vault.mount("auth/jwt/", "jwt");
    let config = json!({"jwks_url": "http://127.0.0.1:9/", "jwt_supported_algs": ["odd"]});
    vault.put(&format!("{prefix}config"), config);
    let role = json!({"user_claim": "sub", "bound_subject": "s", "bound_novelty": "a"});
    vault.put(&format!("{prefix}role/r"), role);
    let imported = vault.import();
    assert!(imported.write("auth/jwt/role/r", json!({"token_ttl": 60})).is_err());
    imported.write("auth/jwt/role/r", json!({"bound_novelty": ""})).unwrap();
    let login = imported.write("auth/jwt/login", json!({"role": "r", "jwt": "a"}));
    let refusal = login.unwrap_err().message;
    assert!(refusal.contains("closed this mount") && refusal.contains("sys/import"), "{refusal}");
}

#[cfg(feature = "database")]
#[test]
fn an_unusable_connection_keeps_its_leases() {
    let mut vault = Vault::default();
    let prefix = vault.mount("db/", "database");
    for (name, url) in [
        ("postgresql", "postgresql://{{username}}:{{password}}@/app?host=/run/postgresql"),
        ("mongodb", "mongodb://{{username}}:{{password}}@a/?ssl=true&ssl_ca_certs=rds.pem"),
        ("elasticsearch", "/some/ca.crt"),
    ] {
        let details = json!({"connection_url": url, "username": "root", "password": "canary"});
        let plugin = format!("{name}-database-plugin");
        vault.put(
            &format!("{prefix}config/{name}"),
            json!({"plugin_name": plugin, "connection_details": details}),
        );
        let secret = json!({"internal_data": {"role": "r", "username": "u", "db_name": name}});
        let lease = json!({"secret": secret, "expire_time": "2100-01-01T00:00:00Z"});
        vault.put(&format!("sys/expire/id/db/creds/r/{name:0<24}"), lease);
    }
    let imported = vault.import();
    assert_eq!(
        imported.bench.keys("sys/leases/lookup/db/creds/r").len(),
        3,
        "{:#?}",
        imported.findings()
    );
    assert!(finding(&imported, "db/config/postgresql").contains("unusable until"));
    assert!(finding(&imported, "db/config/mongodb").contains("ssl_ca_certs"));
    assert!(finding(&imported, "db/config/elasticsearch").contains("connection_url names a file"));
    assert!(!imported.findings().concat().contains("canary"));
    let repair = json!({"connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1/app"});
    imported.write("db/config/postgresql", repair).unwrap();
    assert_eq!(imported.read("db/config/postgresql")["connection_details"]["username"], "root");
}

#[test]
fn a_refused_rule_denies_only_its_path() {
    let (open, guarded) = (
        json!({"capabilities": ["read"]}),
        json!({"capabilities": ["read"], "mfa_methods": ["m"]}),
    );
    let hcl = "# é\r\npath \"kv/*\" { capabilities = [\"read\"] } path \"kv/b\" {\r\n\
               capabilities = [\"read\"]\nmfa_methods = [\"m\"] }";
    for text in [
        hcl.to_owned(),
        json!({"path": {"kv/*": open, "kv/b": guarded}}).to_string(),
        json!({"path": [{"kv/*": open}, {"kv/b": guarded}]}).to_string(),
    ] {
        let mut vault = Vault::default();
        let prefix = vault.mount("kv/", "kv");
        vault.put(&format!("{prefix}a"), json!({"a": 1}));
        vault.put(&format!("{prefix}b"), json!({"a": 1}));
        vault.put("sys/policy/p", json!({"Raw": text}));
        let imported = vault.import();
        let token = token(&imported, &["p"]);
        let reads = |path| imported.send(&token, Operation::Read, path, Value::Null).is_ok();
        assert_eq!(["kv/a", "kv/b"].map(reads), [true, false], "{text}");
    }
}

#[test]
fn the_report_names_changed_behavior() {
    let mut vault = Vault::default();
    vault.state.remove("core/versions/2.0.1");
    vault.put("core/versions/1.9.0", json!({}));
    vault.put("core/versions/1.17.5", json!({}));
    let [pki, kv, ..] =
        ["pki", "kv", "ssh", "transit"].map(|it| vault.mount(&format!("{it}/"), it));
    vault.put(&format!("{pki}role/year"), json!({"ttl": "8760h"}));
    vault.put(&format!("{kv}wide"), (0..12_000).map(|key| (key.to_string(), 1)).collect());
    vault.put(&format!("{kv}large"), json!({"a": "x".repeat(1_500_000)}));
    vault.mount_with("long/", "kv", json!({"config": {"default_lease_ttl": 8760 * HOUR}}));
    vault.mount_with("sys/", "system", json!({"config": {"audit_non_hmac_request_keys": ["a"]}}));
    let role =
        json!({"hmac_key": "k", "bind_secret_id": true, "token_type": 2, "token_ttl": 700 * HOUR});
    let approle = vault.mount("auth/a/", "approle");
    vault.put(&format!("{approle}role/r"), role);
    vault.put(
        "sys/token/id/s",
        json!({"id": "t", "accessor": "a", "policies": ["p"], "creation_time": 1}),
    );
    let lease = json!({"expire_time": "2100-01-01T00:00:00Z", "auth": {"renewable": true}});
    vault.put("sys/expire/id/auth/token/create/s", lease);
    vault.put(
        &format!("{}oidc_tokens/roles/r", crate::testing::IDENTITY),
        json!({"key": "default"}),
    );
    let max_lease_ttl = std::time::Duration::from_secs(87_600 * 3600);
    let settings = conclave_kernel::Settings { max_lease_ttl, ..Default::default() };
    vault.file = Some((settings, "https://vault.example".into()));
    let imported = vault.import();
    for (path, text) in [
        ("configuration", "emulate_vault = true"),
        ("configuration", "max_lease_ttl = \"87600h"),
        ("pki/roles/year", "its ttl exceeds"),
        ("auth/token/accessors/a", "its lifetime exceeds"),
        ("long/", "its own max_lease_ttl of 87600h"),
        ("auth/a/role/r", "a TTL of 700h"),
        ("kv/wide", "max_json_token"),
        ("kv/large", "before the cut-over"),
        ("ssh/", "valid_principals"),
        ("sys/", "audit_non_hmac_request_keys"),
        ("identity/oidc/config", "https://vault.example"),
    ] {
        assert!(finding(&imported, path).contains(text), "{path}: {:#?}", imported.report.findings);
    }
    assert!(!finding(&imported, "sys/").contains("1.10"));
    imported.write("transit/keys/k", json!({})).unwrap();
    let plaintext = STANDARD.encode(vec![0; 3 << 20]);
    let encrypted = imported.write("transit/encrypt/k", json!({"plaintext": plaintext})).unwrap();
    let decrypted = imported.write("transit/decrypt/k", encrypted["data"].clone()).unwrap();
    assert!(decrypted["data"]["plaintext"] == plaintext);
}
