//! `login`, `logout` and `profile`.

use super::*;

#[test]
#[ignore = "needs script"]
fn a_profile_has_the_ca_and_method_and_outlives_its_first_server() {
    let mut desk = Desk::at(Cluster::start_with(3, &[], ""));
    let token = desk.ok("cat .vault-token");
    desk.ok(&format!("conclave logout; test ! -e .vault-token; ! grep -r {token} .config"));
    desk.0.api().with_token(&token).expect(403, "GET", "auth/token/lookup-self", Value::Null);
    desk.fails("conclave run -- true", "conclave login");
    assert_eq!(desk.terminal("conclave login").on("Password", "pw\n").exit_code(), Some(0));

    // As if the cluster had grown since the login.
    let file = ".config/conclave/profiles.json";
    let mut stored: Value = desk.ok(&format!("cat {file}")).parse().unwrap();
    stored["profiles"]["127.0.0.1"]["members"] = json!([]);
    desk.write(file, &stored.to_string());
    assert_eq!(desk.ok(&format!("conclave run -- stat -c %a {file}")), "600");
    desk.0.nodes.remove(0).signal(Signal::KILL).unwrap();
    desk.0.leader();
    assert_eq!(desk.ok("conclave set A=b >&2; conclave run -- printenv A"), "b");
    assert_eq!(desk.ok("conclave run -address=$SERVER -- printenv A"), "b");
}

#[test]
fn a_token_goes_only_to_the_server_of_its_profile() {
    let (desk, other) = (Desk::start(), Cluster::start(1));
    let (address, anna) = (other.api().address, desk.ok("conclave print token"));
    for variable in ["CONCLAVE_ADDR", "VAULT_ADDR", "VAULT_AGENT_ADDR"] {
        assert_eq!(desk.ok(&format!("{variable}={address} conclave print token")), "");
    }
    assert_eq!(desk.ok(&format!("conclave print token -profile=127.0.0.1 -address={address}")), "");
    assert_eq!(desk.ok("VAULT_ADDR=$SERVER conclave print token"), anna);
    assert_eq!(desk.ok("VAULT_TOKEN=given conclave print token"), "given");

    desk.ok(&format!("conclave login -profile=other -address={address} $ROOT"));
    desk.fails("conclave run -- true", "expects the server");
    desk.ok("CONCLAVE_PROFILE=127.0.0.1 conclave run -- true");
    desk.fails("conclave logout", "-force");
    desk.fails("conclave profile remove other", "is logged in");
    desk.ok("conclave logout -no-revoke; conclave profile remove other");
    desk.fails("conclave profile use other", "no profile");

    // A script's login neither replaces the profile nor gives it a token.
    desk.ok("conclave profile use 127.0.0.1");
    desk.ok(&format!("export VAULT_ADDR={address}; conclave login $ROOT; conclave secrets list"));
    assert_eq!(desk.ok("conclave print token"), anna);
}

#[test]
fn a_token_helper_has_the_only_copy() {
    let desk = Desk::start();
    desk.write(
        "helper",
        "#!/bin/sh\ncase $1 in store) cat > kept;; get) cat kept;; erase) : > kept;; esac",
    );
    desk.ok(r#"chmod +x helper; : > kept; echo "token_helper = \"$HOME/helper\"" > .conclave"#);
    desk.ok("echo pw | conclave login; conclave run -- true; ! grep -rf kept .config .vault-token");
    desk.ok("conclave logout; test ! -s kept");
    assert_eq!(desk.ok("echo foreign > kept; conclave print token"), "");
}

#[test]
fn a_profile_has_the_namespace() {
    let desk = Desk::start();
    desk.0.api().post("sys/namespaces/team", json!({}));
    desk.ok("conclave login -address=$SERVER -profile=team -namespace=team $ROOT");
    assert!(!desk.ok("conclave secrets list").contains("secret/"));
    assert!(desk.ok("conclave secrets list -namespace=").contains("secret/"));
}

#[test]
fn removing_the_token_file_logs_out_every_login_that_wrote_it() {
    let (desk, other) = (Desk::start(), Cluster::start(1));
    let (anna, print) = (desk.ok("cat .vault-token"), "conclave print token -profile=127.0.0.1");
    let login = format!("conclave login -no-print -address={} $ROOT", other.api().address);
    desk.ok("! grep -rf .vault-token .config");
    desk.ok(&format!("{login}; conclave logout -no-revoke"));
    assert_eq!(desk.ok(print), anna);
    desk.ok(&format!("{login}; rm .vault-token"));
    for line in
        [print, "conclave print token", "VAULT_ADDR=$SERVER conclave print token", &login, print]
    {
        assert_eq!(desk.ok(line), "", "{line}");
    }
}
