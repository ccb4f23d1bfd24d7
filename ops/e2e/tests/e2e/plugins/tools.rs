//! Both command lines and Terraform manage plugins.

use std::fs;
use std::os::unix::fs::symlink;

use conclave_testkit::plugins::test_plugin;
use conclave_testkit::{built, program, run, tools_directory};
use serde_json::Value;

use crate::plugins::fixture::Fixture;

#[test]
#[ignore = "needs go, vault"]
fn our_command_line_prints_what_vaults_does() {
    let fixture = Fixture::start(1);
    let (command, sha256) = fixture.install(&test_plugin());
    let register = format!(
        "plugin register -command={command} -sha256={sha256} -args=secret -version=1.0.0 secret test"
    );
    let [ours, theirs] = [built("conclave"), program("vault")].map(|cli| {
        [
            &register,
            "plugin list -detailed",
            "plugin list secret",
            "plugin info -version=1.0.0 secret test",
            "secrets enable -plugin-version=1.0.0 test",
            "plugin reload -plugin=test",
            "secrets disable test",
            "plugin deregister -version=1.0.0 secret test",
        ]
        .map(|line| (line, run(fixture.cluster.command(&cli).args(line.split(' ')))))
    });
    for (ours, theirs) in ours.iter().zip(&theirs).filter(|(ours, _)| ours.0.starts_with("plugin"))
    {
        assert_eq!(ours, theirs);
    }

    let conclave = |line: &str| run(fixture.cluster.cli(&[]).args(line.split(' ')));
    conclave(&register);
    conclave("plugin pin -version=1 secret test");
    assert_eq!(fixture.api.get("sys/plugins/pins/secret/test")["data"]["version"], "v1.0.0");
    conclave("plugin unpin secret test");
    fixture.api.expect(404, "GET", "sys/plugins/pins/secret/test", Value::Null);
}

#[test]
#[ignore = "needs go, terraform, terraform-provider-vault"]
fn terraform_registers_pins_mounts_and_destroys() {
    let fixture = Fixture::start(1);
    let (command, sha256) = fixture.install(&test_plugin());
    let directory = fixture.cluster.directory();
    program("terraform-provider-vault");
    let providers = tools_directory().join("terraform-provider-vault/plugins");
    symlink(providers.canonicalize().unwrap(), directory.join("providers")).unwrap();
    fs::write(directory.join("main.tf"), include_str!("main.tf")).unwrap();
    let terraform = |line: &str| {
        let mut terraform = fixture.cluster.command(program("terraform"));
        terraform.envs([("TF_VAR_command", &command), ("TF_VAR_sha256", &sha256)]);
        run(terraform.env("CHECKPOINT_DISABLE", "1").args(line.split(' ')))
    };
    terraform("init -plugin-dir=providers");
    terraform("apply -auto-approve");
    terraform("plan -detailed-exitcode");
    assert_eq!(fixture.api.get("sys/mounts/test")["data"]["running_plugin_version"], "v1.0.0");
    terraform("destroy -auto-approve");
    fixture.api.expect(404, "GET", "sys/plugins/catalog/secret/test?version=v1.0.0", Value::Null);
}
