//! The contents of audit lines: hashing, options and size limits.

use std::collections::BTreeMap;

use super::*;
use crate::testing::check_golden;

/// A record with every field set. Each secret starts with `mark`.
struct Full {
    strings: BTreeMap<&'static str, String>,
    policies: Vec<String>,
    granting: Vec<GrantingPolicy>,
    metadata: BTreeMap<String, String>,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, Vec<String>>,
    rules: HeaderRules,
    warnings: Vec<String>,
    body: Vec<u8>,
    data: Vec<u8>,
}

const HIDDEN: [&str; 8] = [
    "token",
    "accessor",
    "login-token",
    "login-accessor",
    "wrap-token",
    "wrap-accessor",
    "wrapped-accessor",
    "header",
];

impl Full {
    fn new(mark: &str) -> Self {
        let mut rules = HeaderRules::default();
        rules.allow("X-Team", false);
        rules.allow("Cookie", true);
        let headers =
            [("x-team", "blue"), ("cookie", &format!("{mark}header")), ("x-vault-token", mark)];
        Self {
            strings: HIDDEN.iter().map(|name| (*name, format!("{mark}{name}"))).collect(),
            policies: vec!["default".into(), "app".into()],
            granting: vec![GrantingPolicy {
                name: "app".into(),
                namespace_id: "root".into(),
                kind: "acl",
            }],
            metadata: [("username".into(), "anna".into())].into(),
            query: [("version".into(), format!("{mark}query"))].into(),
            headers: headers.map(|(name, value)| (name.into(), vec![value.to_owned()])).into(),
            rules,
            warnings: vec!["a hint".into()],
            body: format!(
                r#"{{"options":{{"cas":3}},"data":{{"password":"{mark}a","deep":[{{"x":["{mark}b",true,null,1.5]}}]}}}}"#
            )
            .into_bytes(),
            data: format!(r#"{{"version":4,"keys":["{mark}c","{mark}d"],"value":"{mark}e"}}"#).into_bytes(),
        }
    }

    fn text(&self, name: &str) -> &str {
        &self.strings[name]
    }

    fn token(&self, prefix: &str) -> TokenPart<'_> {
        let text = |name| self.text(&format!("{prefix}{name}"));
        TokenPart { text: text("token"), accessor: text("accessor"), hash: None }
    }

    fn record(&self) -> Record<'_> {
        Record {
            time_ms: 1_521_685_466_945,
            auth: Some(AuthPart {
                token: self.token(""),
                display_name: "userpass-anna",
                policies: &self.policies,
                token_policies: &self.policies,
                metadata: Some(&self.metadata),
                entity_id: "entity",
                token_type: "service",
                token_ttl_s: 3600,
                token_issue_time_ms: 1_521_685_400_000,
                num_uses: 3,
                remaining_uses: 2,
                policy_results: Some(PolicyResults {
                    allowed: true,
                    granting_policies: &self.granting,
                }),
                ..AuthPart::default()
            }),
            request: RequestPart {
                id: "00000000-0000-0000-0000-000000000001",
                client_id: "entity",
                operation: "list",
                mount: MountPart {
                    point: "secret/",
                    kind: "kv",
                    accessor: "kv_1a2b3c4d",
                    class: "secret",
                    ..MountPart::default()
                },
                token: self.token(""),
                namespace: NamespacePart { id: "root", path: "" },
                path: "secret/data/app",
                body: &self.body,
                query: Some(&self.query),
                remote_address: "192.0.2.7",
                remote_port: 40_000,
                wrap_ttl_s: 60,
                headers: Some(&self.headers),
                header_rules: Some(&self.rules),
                client_certificate_serial_number: "17",
            },
            error: "",
            alarm: "",
            forwarded_from: "node-2",
            told: None,
        }
    }

    fn response(&self) -> ResponsePart<'_> {
        ResponsePart {
            auth: Some(AuthPart { token: self.token("login-"), ..AuthPart::default() }),
            data: &self.data,
            lease_id: "database/creds/app/1",
            warnings: &self.warnings,
            redirect: "",
            wrap: Some(WrapPart {
                ttl_s: 60,
                token: self.text("wrap-token"),
                accessor: self.text("wrap-accessor"),
                creation_time: "2018-03-22T02:24:26.945Z",
                creation_path: "secret/data/app",
                wrapped_accessor: self.text("wrapped-accessor"),
            }),
        }
    }
}

fn written(full: &Full, options: DeviceOptions) -> String {
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    let audit = audit(&executor, &sink, options);
    executor.run(async {
        audit.request(&full.record()).await.unwrap();
        audit.response(&full.record(), &full.response()).await.unwrap();
    });
    sink.text()
}

/// Users' tools parse these lines. The record has no route, so the names in its bodies are hashed.
#[test]
fn golden_lines() {
    let text = written(&Full::new("!"), options("file/"));
    check_golden("lines.txt", &text);
}

/// Uses two devices, to check that neither reuses the other's cached fields.
#[test]
fn the_field_cache_does_not_change_the_lines() {
    let full = Full::new("!");
    let lines_with = |cache: Option<&FieldCache>| {
        let executor = Arc::new(Executor::default());
        let (plain, hashed) = (MemorySink::default(), MemorySink::default());
        let hides_paths = DeviceOptions { hash_paths: true, ..options("hashed/") };
        let devices = [(&plain, options("file/")), (&hashed, hides_paths)];
        let devices = devices.map(|(sink, options)| (sink.start(options, &executor), key()));
        let audit = Audit::new(devices.into(), executor.ports());
        let record = Record { told: cache, ..full.record() };
        executor.run(audit.request(&record)).unwrap();
        let late = Record { time_ms: record.time_ms + 7, error: "late", ..record };
        executor.run(audit.response(&late, &full.response())).unwrap();
        executor.sleep(std::time::Duration::from_secs(1));
        (plain.text(), hashed.text())
    };
    let once = lines_with(Some(&FieldCache::default()));
    assert_eq!(once, lines_with(None));
    assert_eq!(records(&once.1).len(), 2);
}

#[test]
fn the_token_cache_does_not_change_the_lines() {
    let full = Full::new("!");
    let lines_with = |hash: Option<[u8; 32]>, options: &DeviceOptions| {
        let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
        let audit = audit(&executor, &sink, options.clone());
        let mut record = full.record();
        record.request.token.hash = hash;
        record.auth = record.auth.map(|auth| AuthPart { token: record.request.token, ..auth });
        for _ in 0..2 {
            executor.run(audit.request(&record)).unwrap();
        }
        record.request.token.accessor = "";
        executor.run(audit.request(&record)).unwrap();
        sink.text()
    };
    for options in [
        options("file/"),
        DeviceOptions { hmac_accessor: false, ..options("file/") },
        DeviceOptions { danger_log_raw: true, ..options("file/") },
    ] {
        assert_eq!(lines_with(Some([7; 32]), &options), lines_with(None, &options));
    }
}

/// CVE-2024-8365.
#[test]
fn no_secret_appears_in_any_line() {
    const CANARY: &str = "canary-4711-";
    let full = Full::new(CANARY);
    for elide_list_responses in [false, true] {
        let options = DeviceOptions { elide_list_responses, ..options("file/") };
        let text = written(&full, options);
        assert!(!text.contains(CANARY), "{text}");
        assert!(records(&text)[0]["auth"]["accessor"].as_str().unwrap().starts_with("hmac-"));
    }
    let text = written(&full, DeviceOptions { hmac_accessor: false, ..options("file/") });
    let record = &records(&text)[0];
    assert_eq!(record["request"]["client_token_accessor"], format!("{CANARY}accessor"));
    assert!(!text.contains(&format!("{CANARY}token")));
}

/// CVE-2024-0831.
#[test]
fn a_raw_device_does_not_affect_other_devices() {
    let full = Full::new("canary");
    let executor = Arc::new(Executor::default());
    let (raw, hashed) = (MemorySink::default(), MemorySink::default());
    let raw_options = DeviceOptions { danger_log_raw: true, ..options("raw/") };
    let devices = [(&raw, raw_options), (&hashed, options("file/"))];
    let devices = devices.map(|(sink, options)| (sink.start(options, &executor), key()));
    let audit = Audit::new(devices.into(), executor.ports());
    executor.run(async {
        audit.request(&full.record()).await.unwrap();
        audit.response(&full.record(), &full.response()).await.unwrap();
    });
    executor.sleep(std::time::Duration::from_secs(1));
    assert!(records(&raw.text())[0]["request"]["data"]["data"]["password"] == "canarya");
    assert_eq!(records(&hashed.text()).len(), 2);
    assert!(!hashed.text().contains("canary"));
}

/// CVE-2025-4166.
#[test]
fn a_malformed_body_becomes_one_hash() {
    let mut full = Full::new("canary");
    for body in ["{\"password\": canary}", "canary", "{\"a\":\"canary\"", "[\"canary\"]}"] {
        full.body = body.into();
        full.data = body.into();
        let text = written(&full, options("file/"));
        assert!(!text.contains("canary"), "{text}");
        let record = &records(&text)[1];
        assert_eq!(record["request"]["data_form"], "not JSON");
        assert_eq!(record["response"]["data"]["body"], key().hash(body.as_bytes()));
    }
}

#[test]
fn non_hmac_keys_stay_readable() {
    let full = Full::new("!");
    let readable = ["value".to_owned(), "options".to_owned(), "version".to_owned()];
    let mut record = full.record();
    record.request.mount.readable_request_keys = &readable;
    record.request.mount.readable_response_keys = &readable;
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    let audit = audit(&executor, &sink, options("file/"));
    executor.run(audit.response(&record, &full.response())).unwrap();
    let line = &records(&sink.text())[0];
    assert_eq!(line["response"]["data"]["value"], "!e");
    assert_eq!(line["response"]["data"]["version"], 4);
    assert_eq!(line["request"]["query"]["version"], "!query");
    assert_eq!(line["request"]["data"]["options"][key().hash(b"cas")], key().hash(b"3"));
}

#[test]
fn options_change_what_is_readable() {
    let full = Full::new("!");
    let options = DeviceOptions {
        hash_paths: true,
        elide_list_responses: true,
        prefix: "@cee: ".into(),
        ..options("file/")
    };
    let text = written(&full, options);
    let lines: Vec<_> = text.lines().map(|line| line.strip_prefix("@cee: ").unwrap()).collect();
    let line: serde_json::Value = serde_json::from_str(lines[2]).unwrap();
    assert_eq!(line["request"]["path"], key().hash(b"secret/data/app"));
    assert_eq!(line["response"]["wrap_info"]["creation_path"], line["request"]["path"]);
    assert_eq!(line["response"]["data"]["keys"], 2);
    assert!(!text.contains("secret/"));
    let prefix = Prefix::Exactly("@cee: ".into());
    for (prefix, is_valid) in [(prefix, true), (Prefix::Any, true), (Prefix::default(), false)] {
        let expectation = Expectation { prefix, from_start: true, ..Expectation::default() };
        let report = verify(&mut text.as_bytes(), expectation).unwrap();
        assert_eq!(report.fault.is_none(), is_valid);
    }
}

#[test]
fn a_line_that_would_be_too_long_has_one_hash_for_each_body() {
    let mut full = Full::new("!");
    full.body = format!("{{\"a\":[{}1]}}", "1,".repeat(100)).into_bytes();
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    sink.change(|memory| memory.line_bytes_max = 4096);
    let device = audit(&executor, &sink, options("file/"));
    executor.run(device.request(&full.record())).unwrap();
    let record = &records(&sink.text())[0];
    assert_eq!(record["request"]["data"]["body"], key().hash(&full.body));
    assert_eq!(record["request"]["data_form"], "too long for one line");
    assert_eq!(record["request"]["query"]["body"], key().hash(br#"{"version":"!query"}"#));
    let path = "x".repeat(5000);
    let mut long = full.record();
    long.request.path = &path;
    executor.run(device.request(&long)).unwrap();
    assert_eq!(records(&sink.text())[1]["request"]["path"], key().hash(path.as_bytes()));
    // Not even a brief record fits into this limit.
    let sink = MemorySink::default();
    sink.change(|memory| memory.line_bytes_max = 512);
    let device = audit(&executor, &sink, options("file/"));
    assert_eq!(executor.run(device.request(&long)), Err(Blocked), "it could not be logged");
}

#[test]
fn caller_input_cannot_make_a_line_exceed_a_datagram() {
    let (long, path) = ("\u{1}".repeat(20_000), "\"".repeat(conclave_mount::path::PATH_BYTES_MAX));
    let mut full = Full::new("!");
    full.metadata.insert("k".into(), long.clone());
    full.query = (0..2000).map(|name| (name.to_string(), String::new())).collect();
    full.headers.insert("x-team".into(), vec![long.clone(); 64]);
    (full.policies, full.warnings) = (vec![long.clone()], vec![long.clone(); 64]);
    full.granting[0].name.clone_from(&long);
    let (mut record, mut response) = (Record { error: &long, ..full.record() }, full.response());
    record.auth = record.auth.map(|auth| AuthPart { display_name: &long, ..auth });
    (record.request.path, response.lease_id, response.auth) = (&path, &path, record.auth);
    response.wrap = response.wrap.map(|wrap| WrapPart { creation_path: &path, ..wrap });
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    sink.change(|memory| memory.line_bytes_max = 60 << 10);
    let audit = audit(&executor, &sink, options("file/"));
    executor.run(audit.response(&record, &response)).unwrap();
    let line = &records(&sink.text())[0];
    assert!(line["brief"] == true && line["request"]["path"] == path);
    assert_eq!(line["auth"]["accessor"], key().hash(b"!accessor"));
}

#[test]
fn a_long_error_is_truncated() {
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    let audit = audit(&executor, &sink, options("file/"));
    let error = "permission denied".repeat(1000);
    let record = Record { error: &error, ..record("1") };
    executor.run(audit.response(&record, &ResponsePart::default())).unwrap();
    let line = &records(&sink.text())[0];
    assert_eq!(line["type"], "response");
    assert_eq!(line["error"].as_str().unwrap().len(), 4096);
}

#[test]
fn audit_hash_matches_logged_values() {
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    let audit = audit(&executor, &sink, options("file/"));
    let record = Record {
        request: RequestPart { body: b"{\"a\":\"x\",\"b\":7}", ..record("1").request },
        ..record("1")
    };
    executor.run(audit.request(&record)).unwrap();
    let data = &records(&sink.text())[0]["request"]["data"];
    for path in ["file/", "file"] {
        let hash = |text: &[u8]| audit.hash(path, text).unwrap();
        assert_eq!(data[hash(b"a")], hash(b"x"));
        assert_eq!(data[hash(b"b")], hash(b"7"));
    }
    assert_eq!(audit.hash("other", b"x"), Err(UnknownDevice));
}
