//! JWT and OIDC logins on real nodes, against the certified provider `oidc-provider`.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, ensure};
use conclave_sdk::Operation;
use conclave_testkit::{
    Cluster, Service, Signal, built, free_port, program, run, tools_directory, wait_for,
};
use serde_json::{Value, json};

use crate::grpc::{connect, new_cluster};
use crate::nodes::dev;

#[test]
#[ignore = "needs node, npm"]
fn people_and_machines_log_in_through_any_node() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let provider = Provider::start(directory.path(), free_port())?;
    let mut world = World { directory: directory.path(), provider, cluster: dev(directory.path()) };
    world.configure();
    browser_logins(&world)?;
    world = machine_logins(world)?;
    a_callback_works_once_after_a_failover(&world)
}

fn browser_logins(world: &World<'_>) -> anyhow::Result<()> {
    for (node, mount) in [(0, "oidc"), (1, "oidc"), (2, "oidc"), (0, "implicit")] {
        let arguments = ["-method=oidc", &format!("-path={mount}"), "port=0"];
        let auth = auth_of(&world.login(node, "sign-in", &arguments)?)?;
        assert_eq!(auth["metadata"], json!({"role": "people", "email": "anna@example.com"}));
        assert_eq!(auth["token_policies"], json!(["default", "reader"]));
        let by_group = auth["identity_policies"].as_array().cloned().unwrap_or_default();
        assert_eq!(by_group, if mount == "oidc" { vec!["operator"] } else { vec![] });
        assert!(world.last_page().contains("Signed in."));

        let token = auth["client_token"].as_str().context("a token")?;
        let user = world.cluster.nodes[2 - node].api.with_token(token);
        user.expect(200, "POST", "auth/token/renew-self", Value::Null);
    }
    let declined = world.login(0, "decline", &["-method=oidc", "port=0"])?;
    assert!(errors_of(&declined).contains("access_denied"), "{declined:?}");
    assert!(world.last_page().contains("The login failed."));
    let elsewhere =
        world.login(0, "sign-in", &["-method=oidc", "port=0", "callbackhost=127.0.0.2"])?;
    assert!(errors_of(&elsewhere).contains("allowed_redirect_uris"), "{elsewhere:?}");
    Ok(())
}

/// The provider restarts with a new key between two logins.
fn machine_logins(mut world: World<'_>) -> anyhow::Result<World<'_>> {
    let login = |world: &World<'_>, jwt: &str| {
        std::fs::write(world.directory.join("jwt"), format!("{jwt}\r\n"))?;
        world.login(1, "", &["-method=jwt", "role=ci", "jwt=@jwt"])
    };
    let old = world.provider.browse("token", &format!("{}/token", world.provider.url()));
    assert_eq!(auth_of(&login(&world, &old)?)?["metadata"], json!({"role": "ci"}));

    let port = world.provider.port;
    drop(world.provider);
    world.provider = Provider::start(world.directory, port)?;
    let new = world.provider.browse("token", &format!("{}/token", world.provider.url()));
    assert_eq!(auth_of(&login(&world, &new)?)?["token_policies"], json!(["default", "deployer"]));
    let refused = login(&world, &old)?;
    assert!(errors_of(&refused).contains("no known key"), "{refused:?}");
    Ok(world)
}

fn a_callback_works_once_after_a_failover(world: &World<'_>) -> anyhow::Result<()> {
    let (nodes, leader) = (&world.cluster.nodes, world.cluster.leader());
    let [first, second] = [1, 2].map(|offset| nodes[(leader + offset) % 3].api.with_token(""));
    let (auth_url, body) = ("auth/oidc/oidc/auth_url", json!({"redirect_uri": REDIRECT}));
    let mut callbacks = Vec::new();
    for _ in 0..2 {
        let url = first.expect(200, "POST", auth_url, body.clone())["data"]["auth_url"].take();
        let query = world.provider.browse("stop", url.as_str().context("a URL")?);
        callbacks.push(format!("auth/oidc/oidc/callback?{query}"));
    }
    nodes[leader].signal(Signal::KILL)?;
    first.retrying(&[503]).until("POST", auth_url, body, |response| response.status == 200);

    // A second exchange of the code would fail with the provider's error instead.
    let responses = std::thread::scope(|scope| {
        let racers = [&first, &second, &first, &second]
            .map(|api| scope.spawn(|| api.send_raw("GET", &callbacks[0], &[], b"").unwrap()));
        racers.map(|racer| racer.join().unwrap())
    });
    let (granted, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|one| one.status == 200);
    ensure!(granted.len() == 1 && granted[0].text().contains("anna@example.com"), "{responses:?}");
    ensure!(refused.iter().all(|one| one.text().contains(UNKNOWN_STATE)), "{refused:?}");

    let script = "%3Cscript%3Ealert(1)%3C/script%3E";
    let path = callbacks[1].replace("code=", &format!("error_description={script}&code={script}"));
    let failed = second.send_raw("GET", &path, &[], b"")?;
    assert!(failed.status == 400 && failed.text().contains("invalid_grant"), "{failed:?}");
    assert!(!failed.text().contains("script"), "{failed:?}");
    assert_eq!(failed.header("content-type"), Some("application/json"));
    let spent = first.send_raw("GET", &callbacks[1], &[], b"")?;
    assert!(spent.text().contains(UNKNOWN_STATE), "{spent:?}");
    Ok(())
}

/// The node is its own key server here, over TLS.
#[tokio::test]
async fn a_node_obeys_its_allow_list_and_audits_no_credential() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let extra = json!({
        "outbound_allow": ["127.0.0.1"], "audit": {"file": {"options": {"file_path": "audit.log"}}},
    });
    let (node, token) = new_cluster(directory.path(), &extra).await?;
    let logical = connect(&node.api, &token).await?.logical();
    let write = async |path: &str, body: Value| {
        logical.call(Operation::Write, path, Some(&body)).await.map_err(|error| error.to_string())
    };
    write("sys/auth/jwt", json!({"type": "jwt"})).await.map_err(anyhow::Error::msg)?;
    let url = format!("{}/v1/identity/oidc/.well-known/keys", node.api.address);
    let trusted = std::fs::read_to_string(node.api.ca_file().context("a CA")?)?;
    for (url, ca_pem, error) in [
        (url.replace("127.0.0.1", "127.0.0.2"), &*trusted, "outbound_allow"),
        (url.clone(), "", "certificate"),
        (url, &*trusted, ""),
    ] {
        let result =
            write("auth/jwt/config", json!({"jwks_url": url, "jwks_ca_pem": ca_pem})).await;
        let actual = result.err().unwrap_or_default();
        assert!(actual.contains(error) && actual.is_empty() == error.is_empty(), "{actual}");
    }

    assert!(write("auth/jwt/login", json!({"jwt": "canary-jwt"})).await.is_err());
    let query =
        ["state", "code", "id_token", "client_nonce"].map(|name| (name.into(), "canary".into()));
    let path = "auth/jwt/oidc/callback";
    assert!(logical.call_with_text(Operation::Read, path, &query.into(), None).await.is_err());
    let log = wait_for("the audit log", || {
        std::fs::read_to_string(directory.path().join("audit.log"))
            .ok()
            .filter(|log| log.contains(path))
    });
    assert!(!log.contains("canary"), "{log}");
    Ok(())
}

struct World<'a> {
    directory: &'a Path,
    provider: Provider,
    cluster: Cluster,
}

impl World<'_> {
    fn configure(&self) {
        let api = self.cluster.api();
        for (mount, response_type) in [("oidc", "code"), ("implicit", "id_token")] {
            api.post(&format!("sys/auth/{mount}"), json!({"type": "oidc"}));
            let config = json!({
                "oidc_discovery_url": self.provider.url(), "default_role": "people",
                "oidc_client_id": "conclave", "oidc_client_secret": "the client's secret",
                "oidc_response_types": response_type,
                "oidc_response_mode": if mount == "implicit" { "form_post" } else { "" },
            });
            api.post(&format!("auth/{mount}/config"), config);
            let role = json!({
                "user_claim": "sub", "groups_claim": "groups", "claim_mappings": {"email": "email"},
                "oidc_scopes": "profile", "allowed_redirect_uris": REDIRECT, "max_age": "1h",
                "token_policies": "reader",
            });
            api.post(&format!("auth/{mount}/role/People"), role);
        }
        let group = json!({"name": "operators", "type": "external", "policies": ["operator"]});
        let group = api.expect(200, "POST", "identity/group", group)["data"].take();
        let mounts = api.expect(200, "GET", "sys/auth", Value::Null)["data"].take();
        let alias = json!({
            "name": "operators", "canonical_id": group["id"], "mount_accessor": mounts["oidc/"]["accessor"],
        });
        api.post("identity/group-alias", alias);

        api.post("sys/auth/jwt", json!({"type": "jwt"}));
        api.post("auth/jwt/config", json!({"oidc_discovery_url": self.provider.url()}));
        let role = json!({
            "role_type": "jwt", "user_claim": "sub", "bound_audiences": "ci",
            "bound_claims": {"client_id": "conclave"}, "token_policies": "deployer",
        });
        api.post("auth/jwt/role/ci", role);
    }

    /// Runs `conclave login` with a browser that performs `action`. A browser that fails ends the command.
    fn login(&self, node: usize, action: &str, arguments: &[&str]) -> anyhow::Result<Output> {
        let browser = self.directory.join("browser");
        let script =
            format!("#!/bin/sh\n\"$NODE\" browser.js {action} \"$1\" > page 2>&1 || kill $PPID\n");
        std::fs::write(&browser, script)?;
        std::fs::set_permissions(&browser, PermissionsExt::from_mode(0o700))?;
        std::fs::write(self.directory.join("page"), "")?;
        let mut command = Command::new(built("conclave"));
        command.env_clear().env("HOME", self.directory).current_dir(self.directory);
        command.env("BROWSER", browser).env("NODE", program("node"));
        command.env("CONCLAVE_ADDR", &self.cluster.nodes[node].api.address);
        command.env("CONCLAVE_CACERT", self.cluster.ca_file.as_ref().context("no CA")?);
        Ok(command.args(["login", "-format=json"]).args(arguments).output()?)
    }

    fn last_page(&self) -> String {
        let read = || std::fs::read_to_string(self.directory.join("page")).ok();
        wait_for("the browser's page", || read().filter(|page| !page.is_empty()))
    }
}

struct Provider {
    directory: PathBuf,
    port: u16,
    _service: Service,
}

impl Provider {
    fn start(directory: &Path, port: u16) -> anyhow::Result<Self> {
        let modules = directory.join("node_modules");
        if !modules.exists() {
            std::os::unix::fs::symlink(install()?, modules)?;
        }
        for name in ["package.json", "provider.js", "browser.js"] {
            std::fs::copy(Path::new(SOURCES).join(name), directory.join(name))?;
        }
        let mut command = Command::new(program("node"));
        command.args(["provider.js", &port.to_string()]).current_dir(directory);
        let service = Service::start(&mut command, port, &directory.join("provider.log"));
        Ok(Self { directory: directory.to_owned(), port, _service: service })
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn browse(&self, action: &str, url: &str) -> String {
        let mut command = Command::new(program("node"));
        run(command.args(["browser.js", action, url]).current_dir(&self.directory))
            .trim()
            .to_owned()
    }
}

/// Installs the locked packages unless they are there, and returns their `node_modules`.
fn install() -> anyhow::Result<PathBuf> {
    let directory = tools_directory().join("oidc-provider");
    std::fs::create_dir_all(&directory)?;
    let lock = File::create(directory.join("install.lock"))?;
    lock.lock()?;
    let locked = std::fs::read(Path::new(SOURCES).join("package-lock.json"))?;
    if std::fs::read(directory.join("installed")).ok().as_ref() != Some(&locked) {
        ensure!(
            std::env::var_os("CONCLAVE_TEST_INSTALL").is_some(),
            "oidc-provider is missing; set CONCLAVE_TEST_INSTALL=1 or run `cargo xtask ci --install`"
        );
        for name in ["package.json", "package-lock.json"] {
            std::fs::copy(Path::new(SOURCES).join(name), directory.join(name))?;
        }
        let mut npm = Command::new(program("npm"));
        run(npm.args(["ci", "--ignore-scripts", "--no-audit"]).current_dir(&directory));
        std::fs::write(directory.join("installed"), locked)?;
    }
    Ok(directory.join("node_modules").canonicalize()?)
}

fn auth_of(output: &Output) -> anyhow::Result<Value> {
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice::<Value>(&output.stdout)?["auth"].take())
}

fn errors_of(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/oidc");
const REDIRECT: &str = "http://localhost:8250/oidc/callback";
const UNKNOWN_STATE: &str = "Expired or missing OAuth state";
