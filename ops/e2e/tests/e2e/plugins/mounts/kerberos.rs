//! The published Kerberos plugin, with MIT's KDC, OpenLDAP and curl's SPNEGO.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_testkit::plugins::{Published, published};
use conclave_testkit::{Api, Service, Slapd, free_port, program, run};
use serde_json::{Value, json};

use super::logged_in;
use super::vault::{Pair, normalize};

#[test]
#[ignore = "compatibility: builds a published plugin and needs a KDC"]
fn the_published_kerberos_plugin_survives_a_leader_kill() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (_kdc, slapd) = (start_kdc(directory), Slapd::start(directory));
    let mut pair = Pair::start("auth", &published(Published::Kerberos), &[]);
    let headers = json!({"passthrough_request_headers": ["Authorization"], "allowed_response_headers": ["www-authenticate"]});
    pair.both("POST", "sys/auth/kerberos", json!({"type": "external", "config": headers}));
    let keytab = BASE64_STANDARD.encode(fs::read(directory.join("keytab")).unwrap());
    pair.both(
        "POST",
        "auth/kerberos/config",
        json!({"keytab": keytab, "service_account": "HTTP/127.0.0.1"}),
    );
    pair.both("POST", "auth/kerberos/config/ldap", slapd.config());
    pair.both("POST", "auth/kerberos/groups/ops", json!({"policies": "ops"}));
    compare_logins(&pair, directory);
    pair.fixture.cluster.kill_leader();
    pair.both("GET", "auth/kerberos/config", Value::Null);
    compare_logins(&pair, directory);
}

fn compare_logins(pair: &Pair, directory: &Path) {
    pair.compare(
        r#"GET auth/kerberos/config
           GET auth/kerberos/config/ldap
           LIST auth/kerberos/groups
           GET auth/kerberos/login
           PUT auth/kerberos/login {}
           PUT auth/kerberos/login {"authorization": "Negotiate AAAA"}"#,
    );
    let [ours, theirs] = pair.apis().map(|api| log_in(&api, directory));
    assert_eq!(ours["auth"]["policies"], json!(["default", "ops"]), "{ours}");
    logged_in(&pair.apis()[0], &ours).get("auth/token/lookup-self");
    assert_eq!(normalize(ours)["auth"], normalize(theirs)["auth"]);
}

fn log_in(api: &Api, directory: &Path) -> Value {
    let mut curl = command(directory, "curl", "-sS --negotiate -u : -X POST");
    serde_json::from_str(&run(curl.arg(format!("{}/v1/auth/kerberos/login", api.address)))).unwrap()
}

/// Starts a KDC, and obtains a ticket for the LDAP server's user `alice`.
fn start_kdc(directory: &Path) -> Service {
    let port = free_port();
    let config = CONFIG.replace("ADDRESS", &format!("127.0.0.1:{port}"));
    fs::write(directory.join("krb5.conf"), config).unwrap();
    run(&mut command(directory, "kdb5_util", "create -s -P master-password"));
    for principal in ["alice", "HTTP/127.0.0.1"] {
        run(command(directory, "kadmin.local", "addprinc -randkey").arg(principal));
        run(command(directory, "kadmin.local", "ktadd -k keytab").arg(principal));
    }
    let kdc =
        Service::start(&mut command(directory, "krb5kdc", "-n"), port, &directory.join("kdc.log"));
    run(&mut command(directory, "kinit", "-k -t keytab alice"));
    kdc
}

fn command(directory: &Path, name: &str, arguments: &str) -> Command {
    let mut command = Command::new(program(name));
    command.env_clear().current_dir(directory).args(arguments.split(' '));
    command.envs([
        ("KRB5_CONFIG", "krb5.conf"),
        ("KRB5_KDC_PROFILE", "krb5.conf"),
        ("KRB5CCNAME", "tickets"),
    ]);
    command
}

const CONFIG: &str = "\
[libdefaults]
default_realm = EXAMPLE.ORG
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
udp_preference_limit = 1
[realms]
EXAMPLE.ORG = {
  kdc = ADDRESS
  kdc_listen = ADDRESS
  kdc_tcp_listen = ADDRESS
  database_name = ./principals
  key_stash_file = ./stash
  disable_pac = true
}
[logging]
default = STDERR
";
