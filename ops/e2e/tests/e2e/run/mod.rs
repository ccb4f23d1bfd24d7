//! `conclave run`, `kv import` and `kv export`.

mod import_export;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use conclave_e2e::{Cluster, run};
use conclave_testkit::{Postgres, Signal, signal, wait_for};
use serde_json::{Value, json};

fn start() -> Cluster {
    let cluster = Cluster::shared();
    cluster.api().post("secret/data/ci", json!({"data": {"key": "old"}}));
    let data = json!({"key": "canary $HOME", "pem": "first line\nsecond line\n", "port": 5432});
    cluster.api().post("secret/data/ci", json!({"data": data}));
    cluster
}

fn script(cluster: &Cluster, flags: &str, script: &str) -> Command {
    let mut command = cluster.cli(&["run"]);
    command
        .args(flags.split(' '))
        .args(["--", "sh", "-c", script])
        .env("TMPDIR", cluster.directory());
    command
}

/// Starts a script that prints `words` and then runs until its input closes.
fn hold(cluster: &Cluster, flags: &str, words: &str) -> (Child, Vec<String>) {
    let mut command = script(cluster, flags, &format!("echo {words}; exec cat"));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().expect("a pipe")).read_line(&mut line).expect("a line");
    (child, line.split_whitespace().map(String::from).collect())
}

/// Returns the exit code and standard error.
fn fail(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("it starts");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.stdout.is_empty() && !error.contains("canary"), "{output:?}");
    (output.status.code().expect("an exit code"), error)
}

#[test]
fn the_command_gets_every_secret_or_does_not_start() {
    let cluster = start();
    let list = "\u{feff}# CI\r\nA=secret/missing#key\r\nB=file:secret/data/ci#key # note\r\n";
    fs::write(cluster.directory().join("list"), list).unwrap();
    let flags = "-secrets list -env A=secret/ci?version=1#key -env secret/ci";
    let output = run(&mut script(&cluster, flags, r#"echo "$A|$(cat $B)|$key|$port""#));
    assert_eq!(output, "old|canary $HOME|canary $HOME|5432");

    for (flags, expected) in [
        ("-secrets list", "secret/missing"),
        ("-env A=secret/ci#typo", "no field \"typo\""),
        ("-env A=secret/ci", "needs a #FIELD"),
        ("-env A=canary", "invalid reference"),
        ("-file ..=secret/ci#key", "not a valid variable name"),
        ("-env secret/ci -token=wrong", "permission denied"),
        ("-env secret/ci -method=jwt jwt=canary rolle=ci", "unknown setting \"rolle\""),
        ("-env secret/ci -method=jwt jwt_env=canary", "is not set"),
    ] {
        let (code, error) = fail(&mut script(&cluster, flags, "echo started"));
        assert!(code != 0 && error.contains(expected), "{flags}: {error}");
    }
    assert_eq!(fail(&mut script(&cluster, "-env secret/ci", "exit 42")).0, 42);
    assert_eq!(fail(&mut cluster.cli(&["run", "-env=secret/ci", "--", "./missing"])).0, 127);
}

#[test]
fn masking_covers_both_streams_and_split_writes() {
    let cluster = start();
    let masked = |text| script(&cluster, "-mask -env secret/ci#key -file secret/ci#pem", text);
    let text =
        r#"printf can; sleep 0.2; echo 'ary $HOME' $VAULT_TOKEN; sed 's/^/> /' $pem; printf can"#;
    assert_eq!(run(&mut masked(text)), "*** ***\n> ***\n> ***\ncan");
    assert_eq!(fail(&mut masked("echo $key >&2; exit 3")), (3, "***\n".into()));
    assert_eq!(run(&mut masked("seq 100000")).lines().count(), 100_000);
    // This background process holds the output open until `conclave run` has exited.
    assert_eq!(run(&mut masked("while [ -e $pem ]; do sleep 0.1; done & echo done")), "done");
}

#[test]
fn files_are_in_memory_and_do_not_survive_a_kill() {
    let cluster = start();
    for flags in ["-file secret/ci#pem", "-file secret/ci#pem -no-mount-namespace"] {
        let report = "$pem $(stat -f -c %T $pem) $(stat -L -c %a $pem) $(cat $pem $pem | wc -c)";
        let (mut child, words) = hold(&cluster, flags, report);
        assert!(["ramfs", "tmpfs"].contains(&&*words[1]), "{words:?}");
        assert_eq!(words[2..], ["400", "46"]);
        let path = Path::new(&words[0]);
        assert!(path.starts_with("/proc") || !path.exists(), "visible outside the namespace");
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!path.exists());
    }
}

#[test]
#[ignore = "needs postgres"]
fn one_lease_is_renewed_and_then_revoked() {
    let (cluster, postgres) = (start(), Postgres::shared());
    let api = cluster.api();
    cluster.mount_database(&postgres, "20s");
    let leases = || api.request("LIST", "sys/leases/lookup/database/creds/app/", Value::Null);
    let flags = "-env U=database/creds/app#username -env P=/database/creds/app#password";
    let (mut child, account) = hold(&cluster, flags, "$U $P");
    let log_in = |account: &[String]| postgres.query_as(&account[0], &account[1], "SELECT 1");
    assert!(log_in(&account).is_ok());
    let [id]: [String; 1] = serde_json::from_value(leases().1["data"]["keys"].take()).unwrap();
    wait_for("a renewal", || {
        let lease =
            api.post("sys/leases/lookup", json!({"lease_id": format!("database/creds/app/{id}")}));
        lease["data"]["last_renewal"].as_str().map(drop)
    });
    let _input = child.stdin.take();
    signal(child.id(), Signal::TERM).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(143));
    assert!(log_in(&account).is_err());

    api.post("database/roles/app", json!({"default_ttl": "1h"}));
    fail(&mut script(&cluster, &format!("{flags} -env secret/missing"), "echo started"));
    assert_eq!(leases().0, 404, "a failed start leaves no lease");

    // A login's leases end with its token, so its policy need not allow revocation.
    api.post("sys/policies/acl/app", json!({"policy": r#"path "database/*" { policy = "read" }"#}));
    api.post("sys/auth/userpass", json!({"type": "userpass"}));
    api.post("auth/userpass/users/ada", json!({"password": "x", "token_policies": "app"}));
    let flags = format!("{flags} -token-env T -method=userpass username=ada password=x");
    let (mut child, words) = hold(&cluster, &flags, "$U $P $T");
    let lookup =
        || api.with_token(&words[2]).request("GET", "auth/token/lookup-self", Value::Null).0;
    assert!(lookup() == 200 && log_in(&words).is_ok());
    assert!(child.wait().unwrap().success());
    assert_eq!(lookup(), 403);
    wait_for("the account to be dropped", || log_in(&words).err());
}
