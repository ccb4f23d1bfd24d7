//! Setting up the first node.

use std::fs;
use std::process::{Command, Stdio};

use conclave_e2e::{Api, built, repository, run};
use conclave_testkit::{program, wait_until};
use serde_json::{Value, json};

use super::machine::{Machine, check_no_root_token, fails, input, notes, text};

#[test]
fn a_server_is_complete_and_survives_a_restart() {
    let machine = Machine::new();
    let printed = machine.set_up("--admin Anna --safeguards");
    let server = machine.start();
    let anna = machine.accept(text(&printed["link"]));
    assert!(text(&printed["link"]).ends_with(text(&anna.get("sys/tls")["ca_fingerprint"])));
    anna.post("secret/data/app", json!({"data": {"key": "value"}}));
    check_no_root_token(&anna);
    assert_eq!(anna.get("sys/config/safeguards")["data"]["enabled"], true);
    let report = anna.post("sys/access/leak/report", json!({"entity": "anna"}));
    assert_eq!(report["data"]["unknown"], json!([]));
    wait_until("both backups", || {
        let files = fs::read_dir(machine.path("backups")).unwrap().flatten();
        files.filter(|file| file.path().extension().is_some_and(|it| it == "snap")).count() == 2
    });
    assert_eq!(machine.set_up("--admin anna")["changed"], false);
    drop(server);

    machine.check_not_stored(&printed);
    let (before, audit) = (machine.files(), machine.path("logs/audit.log"));
    assert!(fs::read_to_string(audit).unwrap().contains("sys/people/anna/invite"));
    assert_eq!(machine.set_up("--seal key-file --tls-cert auto")["changed"], false);
    for flag in ["--seal shares", "--backup-dir other", "--listen 127.0.0.2", "--tls-cert a"] {
        fails(machine.setup(flag), "never overwrites");
    }
    fails(machine.setup(&format!("--join {}", text(&printed["join_code"]))), "of its own");
    assert!(machine.files() == before);

    let _server = machine.start();
    assert_eq!(anna.retrying(&[503]).get("secret/data/app")["data"]["data"]["key"], "value");
}

#[test]
fn a_second_destination_gets_a_schedule_of_its_own() {
    let machine = Machine::new();
    let directory = machine.home.path().join("elsewhere");
    let flags = format!("--admin anna --offsite-backups {}", directory.display());
    let printed = notes(&mut machine.setup(&flags));
    assert!(printed.contains("is not on NFS") && printed.contains("conclave doctor"), "{printed}");
    assert_eq!(machine.set_up(&flags)["changed"], false);
    for other in ["none", "s3://bucket"] {
        fails(machine.setup(&format!("--offsite-backups {other}")), "never overwrites");
    }
    let _server = machine.start();
    wait_until("the backup", || fs::read_dir(&directory).unwrap().next().is_some());

    for (url, expected) in [
        (
            "S3://b/a/z?region=eu-west-1",
            r#"aws_s3_bucket="b"path_prefix="a/z"aws_s3_region="eu-west-1""#,
        ),
        ("azure://a/c/", r#"azure_account_name="a"azure_container_name="c"}"#),
    ] {
        let machine = Machine::new();
        machine.set_up(&format!("--admin anna --offsite-backups {url}"));
        let config = fs::read_to_string(machine.path("conclave.hcl")).unwrap();
        assert!(config.replace([' ', '\n'], "").contains(expected), "{config}");
    }
}

#[test]
fn invalid_settings_and_other_files_stop_it_before_it_writes() {
    let machine = Machine::new();
    for (flags, message) in [
        ("", "--admin is required"),
        ("--admin ../root", "use a name"),
        ("--admin a --shares 0", "from 1 to 255"),
        ("--admin a --threshold 4", "from 2 to 3"),
        ("--admin a --seal none", "key-file, shares or service"),
        ("--admin a --seal service", "--seal-config is required"),
        ("--admin a --tls-cert missing", "cannot read missing"),
        ("--admin a --backup-dir s3://bucket", "name a directory"),
        ("--admin a --offsite-backups ftp://host", "expected an absolute path"),
        ("--admin a --offsite-backups azure://account", "expected an absolute path"),
        ("--admin a --offsite-backups s3://user:key@bucket", "aws_s3_bucket"),
        ("--admin a --offsite-backups s3://bucket?acl=public", "`region` and `endpoint`"),
        ("--admin a --join code", "cannot be used with"),
        ("--join https://127.0.0.1:1#cut", "incomplete"),
    ] {
        fails(machine.setup(flags), message);
    }
    for address in ["0.0.0.0", "http://localhost", "localhost:65535", "127.0.1", "a\"b"] {
        fails(machine.conclaved(&format!("setup --admin a --address {address}")), "--address: ");
    }
    let mut unseen = machine.setup("--admin a");
    unseen.stdout(Stdio::null());
    fails(unseen, "would be lost");
    assert!(machine.files().is_empty());

    fs::create_dir(machine.path("data")).unwrap();
    for name in ["conclave.hcl", "seal.hcl", "package.json", "data/notes"] {
        fs::write(machine.path(name), "mine").unwrap();
        fails(machine.setup("--admin a"), name.trim_start_matches("data/"));
        assert_eq!(Vec::from_iter(machine.files().into_values()), [b"mine"]);
        fs::remove_file(machine.path(name)).unwrap();
    }
}

#[test]
#[ignore = "needs curl"]
fn an_uninitialized_node_names_setup_which_takes_over_from_the_packaged_example() {
    let machine = Machine::new();
    let example = fs::read_to_string(repository("ops/packaging/conclave.hcl")).unwrap();
    let moved = example.replace("8200", &machine.port.to_string());
    fs::create_dir(machine.path("")).unwrap();
    let moved = moved.replace("/var/lib/conclave", "data").replace("/var/log/conclave", ".");
    fs::write(machine.path("conclave.hcl"), moved.replace("/var/backups/conclave", "backups"))
        .unwrap();
    let server = machine.start();
    let console = format!("https://127.0.0.1:{}/ui/", machine.port);
    let page = run(Command::new(program("curl")).args(["-sSk", "--noproxy", "*", &console]));
    let log = fs::read_to_string(machine.home.path().join("log")).unwrap();
    assert!(page.contains("`conclaved setup`") && log.contains(&page), "{page}\n{log}");
    let mut init = Command::new(built("conclave"));
    init.env_clear().args(["operator", "init", "-address", console.trim_end_matches("/ui/")]);
    fails(init, "`conclaved setup`");

    fs::write(machine.path("conclave.hcl"), &example).unwrap();
    fails(machine.setup("--admin anna"), "stop it first");
    drop(server);
    assert_eq!(machine.set_up("--admin anna")["changed"], true);
    assert_eq!(fs::read_to_string(machine.path("conclave.hcl.example")).unwrap(), example);
}

#[test]
fn setup_takes_over_from_the_example_that_an_upgrade_has_kept() {
    let machine = Machine::new();
    fs::create_dir(machine.path("")).unwrap();
    let example = repository("node/server/setup/src/earlier-example.hcl");
    fs::copy(example, machine.path("conclave.hcl")).unwrap();
    machine.set_up("--admin anna");
    assert!(machine.path("conclave.hcl.example").exists());
}

#[test]
fn a_node_that_lost_its_data_needs_the_init_token_and_respects_its_cluster_id() {
    let machine = Machine::new();
    machine.set_up("--admin anna");
    fs::remove_dir_all(machine.path("data")).unwrap();
    let id = "cluster_id = \"0b5e1a52-7c1d-4f0e-9a39-5d1c8f6e2b47\"";
    fs::write(machine.path("id.hcl"), id).unwrap();
    fails(machine.setup("--admin anna"), "`cluster_id` names one");

    let _server = machine.start();
    let address = format!("-address=https://127.0.0.1:{}", machine.port);
    let init = machine.conclave(&format!("operator init -new-cluster -tls-skip-verify {address}"));
    fails(init, "-init-token-file");
}

#[test]
#[ignore = "needs script"]
fn the_questions_yield_the_same_configuration_as_the_flags() {
    let asked = Machine::new();
    let answers = format!(
        "0.0.0.0\n127.0.0.1:{}\n\nno\n Shares \n\nbucket\ngs://b/site\n5\n\nanna\n\n",
        asked.port
    );
    let mut script = Command::new(program("script"));
    script.args(["-qec", r#""$SERVER" setup --dir "$DIR""#, "/dev/null"]).stdin(input(&answers));
    let screen = run(script.env("SERVER", built("conclaved")).env("DIR", asked.path("")));
    for expected in ["cannot connect to", "A stolen disk", "Unseal share 5", "Setup is complete"] {
        assert!(screen.contains(expected), "{screen}");
    }
    assert!(screen.contains("Safeguards are on") && screen.contains("conclave doctor"), "{screen}");
    let flagged = Machine { port: asked.port, ..Machine::new() };
    assert_eq!(
        flagged.set_up("--seal shares --admin anna --offsite-backups gs://b/site")["safeguards"],
        false
    );
    let config = |machine: &Machine| fs::read_to_string(machine.path("conclave.hcl")).unwrap();
    assert_eq!(config(&asked), config(&flagged));
}

#[test]
#[ignore = "needs openssl"]
fn a_server_uses_the_operators_certificate_and_key_service() {
    let (machine, service) = (Machine::new(), conclave_e2e::Cluster::start(1));
    let transit: Api = service.api();
    transit.post("sys/mounts/transit", json!({"type": "transit"}));
    transit.post("transit/keys/seal", Value::Null);
    let seal = format!(
        r#"seal "transit" {{ address = "http://{}" token = "{}" mount_path = "transit" key_name = "seal" }}"#,
        transit.authority(),
        transit.token()
    );
    fs::write(machine.home.path().join("kms.hcl"), seal).unwrap();
    let certify = |name: &str| {
        let request = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own -out own.crt \
             -keyout own.key -addext basicConstraints=CA:FALSE -addext subjectAltName={name}"
        );
        run(Command::new(program("openssl")).current_dir(&machine.home).args(request.split(' ')))
    };
    let flags = "--admin anna --tls-cert own.crt --tls-key own.key --seal-config kms.hcl";
    certify("DNS:other.example");
    fails(machine.setup(flags), "127.0.0.1");
    certify("IP:127.0.0.1");
    let printed = machine.set_up(flags);
    assert_eq!(machine.set_up(flags)["changed"], false);
    let _server = machine.start();
    machine.wait_until_ready();
    let anna = machine.accept(&run(&mut machine.recover_admin("anna", &printed)));
    assert_eq!(anna.get("sys/seal-status")["type"], "transit");

    let (second, join) = (Machine::new(), format!("--join {}", machine.join_code()));
    fails(second.setup(&join), "--tls-cert is required");
    let own = machine.home.path().join("own");
    second.set_up(&format!("{join} --tls-cert {0}.crt --tls-key {0}.key", own.display()));
    let _second = second.start();
    super::joining::wait_for_voters(&anna, 2);
}
