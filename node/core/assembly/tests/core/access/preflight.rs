//! `sys/access/preflight` predicts the outcomes of real requests, and runs none.

use conclave_core::testing::{client_token, code, entity_id};
use conclave_kernel::{ErrorCode, Operation};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::{bench, review, rule};

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn verdicts_agree_with_real_requests(
        rules in vec((select(PATTERNS), select(CAPABILITIES), select(CONSTRAINTS)), 1..6),
    ) {
        let rules = rules.iter().map(|(path, capabilities, constraint)| {
            rule(path, capabilities).replace("] }", &format!("]\n{constraint} }}"))
        });
        compare(&rules.collect::<String>());
    }
}

#[test]
fn it_needs_sudo_in_the_root_namespace() {
    let (bench, body) = (bench(), json!({"requests": []}));
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    assert_eq!(code(bench.post("team/sys/access/preflight", &body)), ErrorCode::InvalidRequest);
    bench.write_policy("reviewer", &rule("sys/access/*", "update"));
    let token = bench.create_token(&json!({"policies": ["reviewer"]}));
    assert_eq!(
        code(bench.post_as(&token, "sys/access/preflight", &body)),
        ErrorCode::PermissionDenied
    );
}

fn compare(policy: &str) {
    let bench = bench();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    for path in ["sys/mounts/kv", "team/sys/mounts/kv"] {
        bench.write(path, &json!({"type": "kv"})).unwrap();
    }
    bench.write_policy("random", policy);
    let auth = bench.log_in("a", &json!({}));
    let entity = json!({"id": entity_id(&auth), "name": "a", "policies": ["random"]});
    bench.write("identity/entity", &entity).unwrap();
    let token = json!({"policies": auth["token_policies"], "entity_id": entity_id(&auth)});
    for (operation, path) in REQUESTS {
        let is_write = operation == Operation::Write;
        let name = if is_write && bench.get(path).is_err() { "create" } else { operation.name() };
        let data = |value| if is_write { json!({"token_ttl": value}) } else { json!({}) };
        let requests = ["1h", "hmac-sha256:00"].map(|value| {
            json!({"operation": name, "path": path, "token": token, "data": data(value), "body_bytes": 18})
        });
        let commits = bench.commits();
        let verdicts =
            review(&bench, "preflight", &json!({"requests": requests}))["verdicts"].take();
        assert_eq!(bench.commits(), commits);

        let mut request = bench.json_request(operation, path, &data("1h"));
        request.token = Some(conclave_kernel::Token::new(client_token(&auth)));
        let is_denied =
            bench.send(&request).is_err_and(|it| it.code == ErrorCode::PermissionDenied);
        let expected = if is_denied { json!(true) } else { Value::Null };
        assert_eq!(verdicts[0]["refused"], expected, "{name} {path}: {verdicts}");
        // A hashed value can make the verdict unknown, but never wrong.
        assert!(
            [expected, json!(false)].contains(&verdicts[1]["refused"]),
            "{name} {path}: {verdicts}"
        );
    }
}

const PATTERNS: &[&str] =
    &["*", "*", "kv/*", "kv/{{identity.entity.name}}", "+/kv/*", "auth/approle/role/Web", "sys/*"];
const CAPABILITIES: &[&str] =
    &["read list", "create", "create update delete", "create update read sudo", "deny"];
const CONSTRAINTS: &[&str] = &[
    "",
    "",
    r#"allowed_parameters = { token_ttl = ["1h"] }"#,
    r#"allowed_parameters = { token_ttl = ["2h"] }"#,
    r#"denied_parameters = { token_ttl = ["60m"] }"#,
    r#"required_parameters = ["owner"]"#,
    r#"min_wrapping_ttl = "1s""#,
];
const REQUESTS: [(Operation, &str); 10] = [
    (Operation::Write, "kv/a"),
    (Operation::Write, "kv/a"),
    (Operation::Read, "kv/a"),
    (Operation::List, "kv"),
    (Operation::Delete, "kv/a"),
    (Operation::Write, "team/kv/a"),
    (Operation::Read, "team/auth/token/lookup-self"),
    (Operation::Write, "auth/approle/role/WEB"),
    (Operation::Write, "auth/approle/role/web"),
    (Operation::Read, "sys/config/cors"),
];
