//! A Salt master that issues tokens, and a minion that applies a state with one.

use conclave_e2e::run;
use conclave_testkit::{Service, python_environment};
use serde_json::json;

use super::{MARKER, Machine, PASSWORD, assert_is_installed, commands};
use crate::integrations::example;

#[test]
#[ignore = "compatibility: needs salt"]
fn a_minion_keeps_a_password_file_current() {
    let packages = ["salt==3008.4", "saltext-vault==1.8.0"];
    let salt = python_environment("salt-3008.4-vault-1.8.0", &packages).join("bin");
    Machine::run(|machine| {
        let secret_id = machine.administer(&["Set up the examples", "Salt"].map(commands).concat());
        configure(machine, &secret_id);
        let command = |name: &str| {
            let mut command = machine.command(salt.join(name));
            command.arg("--config-dir").arg(machine.path("salt"));
            command
        };
        let _master = Service::start(&mut command("salt-master"), 4506, &machine.path("salt.log"));
        let apply = || run(command("salt-call").args(["state.apply", "app"]));

        assert!(!apply().contains("s3cr3t"));
        assert_is_installed("s3cr3t");
        machine.set_password("deploy", PASSWORD);
        assert!(!apply().contains(MARKER));
        assert_is_installed(PASSWORD);
        machine.cluster.api().post("secret/data/deploy", json!({"data": {"password": null}}));
        let refused = command("salt-call").args(["state.apply", "app"]).output().unwrap();
        assert!(String::from_utf8_lossy(&refused.stdout).contains("is null"), "{refused:?}");
        assert_is_installed(PASSWORD);

        machine.set_password("other", PASSWORD);
        let other = command("salt-call").args(["vault.read_secret", "secret/other"]).output();
        let error = String::from_utf8(other.unwrap().stderr).unwrap();
        assert!(error.contains("permission denied"), "{error}");
    });
}

fn configure(machine: &Machine, secret_id: &str) {
    let [root, states] = ["root", "states"].map(|name| machine.path(name).display().to_string());
    let common = format!("root_dir: {root}\nuser: tester\n{NO_NETWORK_GRAINS}");
    let master = "interface: 127.0.0.1\nauto_accept: true\nworker_threads: 3";
    machine.write("salt/master", &format!("{common}{master}\nfile_roots: {{base: [{states}]}}\n"));
    machine.write("salt/minion", &format!("{common}id: web\nmaster: 127.0.0.1\n"));
    let vault = example("salt/master.yml").replace("SECRET_ID", secret_id);
    machine.write("salt/master.d/vault.conf", &vault);
    machine.write("states/app.sls", &example("salt/app.sls"));
}

const NO_NETWORK_GRAINS: &str = "metadata_server_grains: false\nenable_fqdns_grains: false\n";
