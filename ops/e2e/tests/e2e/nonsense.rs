//! The CLI against a server that answers every request with a success that has no meaning.

use std::process::Command;

use conclave_fakes::Fake;
use conclave_testkit::built;
use serde_json::json;

#[test]
fn a_response_without_its_routes_fields_is_no_success_and_no_all_clear() {
    let home = tempfile::tempdir().unwrap();
    for body in [json!({}), json!({"data": {}}), json!({"data": [1]}), json!({"data": {"a": 1}})] {
        let server = Fake::start(body.clone(), |body, _| (200, body.clone()));
        for command in COMMANDS {
            let mut cli = Command::new(built("conclave"));
            cli.env_clear()
                .env("HOME", home.path())
                .env("CONCLAVE_TOKEN", "token")
                .env("VAULT_MAX_RETRIES", "0");
            let output = cli.env("CONCLAVE_ADDR", &server.url).args(command.split(' ')).output();
            let output = output.unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(
                error.contains("not the one that this path returns"),
                "{command}, {body}: {output:?}"
            );
            assert!(
                output.status.code() == Some(2) && output.stdout.is_empty(),
                "{command}, {body}"
            );
        }
    }
}

const COMMANDS: [&str; 14] = [
    "people remove -yes ben",
    "people invite zoe",
    "people grant ben shop:read",
    "people list",
    "project create shop",
    "project revoke shop ben",
    "trash restore secret/a",
    "trash list",
    "access leak report -entity=ben",
    "access leak revoke -yes -entity=ben",
    "sync status",
    "sync block secret/a",
    "operator region lost-writes",
    "operator members",
];
