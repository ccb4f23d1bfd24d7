//! `puppet apply` with the manifest that needs no module.

use conclave_e2e::repository;
use conclave_testkit::program;
use serde_json::json;

use super::{MARKER, Machine, PASSWORD, assert_is_installed, commands};

#[test]
#[ignore = "compatibility: needs puppet"]
fn puppet_keeps_a_password_file_current() {
    let puppet = program("puppet");
    Machine::run(|machine| {
        machine.write("/etc/facter/facter.conf", NO_CLOUD_FACTS);
        let setup = commands("Set up the examples") + r#"echo "$ROLE_ID $SECRET_ID""#;
        let credentials = machine.administer(&setup);
        let (role_id, secret_id) = credentials.split_once(' ').unwrap();
        let apply = |secret_id: &str, status: i32| {
            let mut command = machine.command(&puppet);
            command.args(["apply", "--debug", "--detailed-exitcodes"]);
            command.arg(repository("ops/integrations/puppet/app.pp"));
            command.env("ROLE_ID", role_id).env("SECRET_ID", secret_id);
            let output = command.output().unwrap();
            let log = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(output.status.code(), Some(status), "{log}");
            assert!(!log.contains(MARKER) && !log.contains(secret_id), "{log}");
        };

        apply(secret_id, CHANGED);
        assert_is_installed("s3cr3t");
        apply(secret_id, UNCHANGED);
        machine.set_password("deploy", PASSWORD);
        apply(secret_id, CHANGED);
        assert_is_installed(PASSWORD);
        apply("a-wrong-secret-id", FAILED);
        machine.cluster.api().post("secret/data/deploy", json!({"data": {"password": null}}));
        apply(secret_id, FAILED);
        assert_is_installed(PASSWORD);
    });
}

/// Blocks every fact that queries a metadata service.
const NO_CLOUD_FACTS: &str = "facts: { blocklist: [EC2, GCE, az_metadata, cloud] }\n";

const UNCHANGED: i32 = 0;
const CHANGED: i32 = 2;
const FAILED: i32 = 4;
