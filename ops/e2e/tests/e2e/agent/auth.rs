//! Auto-auth, sinks, and where the configuration comes from.

use super::*;

#[test]
fn a_wrapped_secret_id_serves_for_every_login() {
    let cluster = cluster(1);
    let api = cluster.api();
    api.post("auth/approle/role/app", json!({"token_ttl": 3, "token_explicit_max_ttl": 3}));
    let path = "auth/approle/role/app/secret-id";
    let wrapped =
        run(&mut cluster.cli(&["write", "-f", "-wrap-ttl=1h", "-field=wrapping_token", path]));
    fs::write(cluster.directory().join("secret-id"), wrapped).unwrap();
    let setting = format!("secret_id_response_wrapping_path = {path:?}");
    let config = AUTH.replace("remove_secret_id_file_after_reading = false", &setting)
        + "pid_file = \"pid\"\nauto_auth { revoke_on_exit = true }";
    let mut agent = Agent::start(&cluster, &config);
    agent.next("token", "");
    assert!(!cluster.directory().join("secret-id").exists());
    assert_eq!(agent.mode("token"), 0o640);
    assert_eq!(agent.read("pid"), agent.process.as_ref().unwrap().id().to_string());

    api.post("auth/approle/role/app", json!({"token_ttl": 3600, "token_explicit_max_ttl": 3600}));
    let look_up = |token: String| {
        api.with_token(&token).request("GET", "auth/token/lookup-self", Value::Null)
    };
    wait_for("a second login", || {
        (look_up(agent.read("token")).1["data"]["creation_ttl"] == 3600).then_some(())
    });
    agent.signal(Signal::TERM);
    assert_eq!(agent.exit_code(), 0);
    assert_eq!(look_up(agent.read("token")).0, 403);
    assert!(!agent.path("pid").exists());
}

#[test]
#[ignore = "needs vault"]
fn wrapped_and_encrypted_sinks_have_the_formats_of_vault_agent() {
    use aws_lc_rs::{aead, agreement, hkdf};
    use data_encoding::BASE64;

    let cluster = cluster(1);
    let private = agreement::PrivateKey::generate(&agreement::X25519).unwrap();
    let ours = private.compute_public_key().unwrap().as_ref().to_vec();
    let key_file = json!({"curve25519_public_key": BASE64.encode(&ours)});
    fs::write(cluster.directory().join("dh"), key_file.to_string()).unwrap();
    let encrypted = r#"sink "file" {
        wrap_ttl = "1h" dh_type = "curve25519" dh_path = "../dh" derive_key = true aad = "context""#;
    let unwrap = |info: Value| {
        cluster
            .api()
            .with_token(info["token"].as_str().unwrap())
            .post("sys/wrapping/unwrap", json!({}))
    };
    for program in [program("vault"), built("conclave")] {
        let sink = |from, to| -> Value {
            let config = AUTH.replace(from, to) + "exit_after_auth = true";
            let mut agent = Agent::new(&cluster, &program, "agent", &config).spawn();
            assert_eq!(agent.exit_code(), 0);
            serde_json::from_str(&agent.read("token")).unwrap()
        };
        let login = unwrap(sink("\"approle\" {", "\"approle\" { wrap_ttl = 3600"));
        assert_eq!(login["auth"]["metadata"]["role_name"], "app");

        let envelope = sink("sink \"file\" {", encrypted);
        let [theirs, nonce, mut payload] = ["curve25519_public_key", "nonce", "encrypted_payload"]
            .map(|name| BASE64.decode(envelope[name].as_str().unwrap().as_bytes()).unwrap());
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, (&ours).min(&theirs));
        let peer = agreement::UnparsedPublicKey::new(&agreement::X25519, &theirs);
        let secret = agreement::agree(&private, peer, (), |it| Ok(salt.extract(it))).unwrap();
        let key = secret.expand(&[(&ours).max(&theirs)], &aead::AES_256_GCM).unwrap().into();
        let nonce = aead::Nonce::try_assume_unique_for_key(&nonce).unwrap();
        let info = aead::LessSafeKey::new(key).open_in_place(
            nonce,
            aead::Aad::from("context"),
            &mut payload,
        );
        let token = unwrap(serde_json::from_slice(info.unwrap()).unwrap())["data"]["token"].take();
        cluster.api().with_token(token.as_str().unwrap()).get("auth/token/lookup-self");
    }
}

#[test]
fn the_configuration_comes_from_a_variable_or_a_directory() {
    let cluster = Cluster::start_with(1, &[], "");
    let path = |name| cluster.directory().join(name);
    put(&cluster, "app", json!({"key": "é"}));
    fs::write(path("token"), Cluster::TOKEN).unwrap();
    fs::write(path("a.tpl"), "\u{feff}{{ (secret `secret/app`).Data.data.key }}\r\n").unwrap();
    let config = json!({
        "vault": {"address": "unix://overridden-by-the-environment", "ca_cert": cluster.ca_file},
        "auto_auth": {"method": {"type": "token_file", "config": {"token_file_path": "token"}}},
        "template": [{"source": "a.tpl", "destination": "a"}],
    });
    let mut agent =
        cluster.cli(&["agent", "-exit-after-auth", "-log-format=json", "-log-file=logs"]);
    agent.args(["-log-rotate-bytes=1", "-log-rotate-max-files=1"]).env_remove("VAULT_CACERT");
    fs::create_dir(path("logs")).unwrap();
    run(agent.env("CONCLAVE_AGENT_CONFIG", config.to_string()));
    assert_eq!(fs::read_to_string(path("a")).unwrap(), "é\r\n");

    fs::remove_file(path("a")).unwrap();
    fs::create_dir(path("conf.d")).unwrap();
    let utf16: Vec<_> =
        format!("\u{feff}{config}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(path("conf.d/agent.json"), utf16).unwrap();
    run(agent.env_remove("CONCLAVE_AGENT_CONFIG").arg("-config=conf.d"));
    let line: Value = serde_json::from_slice(&fs::read(path("logs/agent.log")).unwrap()).unwrap();
    assert_eq!(line["message"], "rendered a");
    assert_eq!(path("logs").read_dir().unwrap().count(), 2);
}

#[test]
fn a_token_that_may_not_look_itself_up_is_replaced_only_when_revoked() {
    let cluster = cluster(1);
    let api = cluster.api();
    let role = json!({"token_policies": "nothing", "token_no_default_policy": true});
    api.post("auth/approle/role/app", role);
    let config = AUTH.to_owned() + &template("a", "{{ secret `secret/denied` }}", "");
    let agent = Agent::start(&cluster, &config);
    let token = agent.next("token", "");
    let count = |text| agent.read("output").matches(text).count();
    wait_for("several denied reads", || (count("permission denied") >= 4).then_some(()));
    assert_eq!(count("authentication successful"), 1);
    api.post("auth/token/revoke", json!({"token": token}));
    agent.next("token", &token);
}

#[test]
fn a_credential_file_is_read_and_removed_between_logins() {
    let cluster = Cluster::shared();
    let (api, file) = (cluster.api(), cluster.directory().join("password"));
    api.post("sys/auth/people", json!({"type": "userpass"}));
    let set_password = |password: &str| {
        api.post("auth/people/users/ada", json!({"password": password}));
        fs::write(&file, password).unwrap();
    };
    for logs_in_again in [false, true] {
        set_password("first");
        let config = json!({"auto_auth": {
            "enable_reauth_on_new_credentials": logs_in_again,
            "method": {"type": "ldap", "mount_path": "auth/people", "config": {
                "username": "ada", "password_file_path": file, "password_read_period": "100ms",
            }},
            "sink": {"type": "file", "config": {"path": "token"}},
        }});
        let mut agent = Agent::new(&cluster, &built("conclave"), "agent", "");
        fs::write(agent.path("auth.json"), config.to_string()).unwrap();
        agent.command.arg("-config=auth.json");
        let agent = agent.spawn();
        let token = agent.next("token", "");
        for password in ["second", "third"] {
            set_password(password);
            wait_for("the file's removal", || (!file.exists()).then_some(()));
        }
        wait_for("the token", || ((agent.read("token") != token) == logs_in_again).then_some(()));
        assert!(!agent.read("output").contains("not supported"));
    }
}
