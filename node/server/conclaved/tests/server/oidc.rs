//! JWT and OIDC logins on real nodes, against the certified provider `oidc-provider`.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, ensure};
use conclave_sdk::Operation;
use conclave_testkit::{Service, free_port, program, tools_directory, wait_for};
use serde_json::{Value, json};

use crate::cluster::{Answer, Cluster, POLLS_MAX, pause};
use crate::node::Node;

#[tokio::test]
async fn people_and_machines_log_in_through_any_node() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let provider = Provider::start(directory.path(), free_port())?;
    let cluster = Cluster::start(directory.path()).await?;
    let mut world = World { directory: directory.path(), provider, cluster };
    world.configure().await?;
    browser_logins(&world).await?;
    world = machine_logins(world).await?;
    a_callback_works_once_after_a_failover(&world).await
}

async fn browser_logins(world: &World<'_>) -> anyhow::Result<()> {
    for (node, mount) in [(0, "oidc"), (1, "oidc"), (2, "oidc"), (0, "implicit")] {
        let arguments = ["-method=oidc", &format!("-path={mount}"), "port=0"];
        let auth = auth_of(&world.login(node, "sign-in", &arguments)?)?;
        assert_eq!(auth["metadata"], json!({"role": "people", "email": "anna@example.com"}));
        assert_eq!(auth["token_policies"], json!(["default", "reader"]));
        let by_group = auth["identity_policies"].as_array().cloned().unwrap_or_default();
        assert_eq!(by_group, if mount == "oidc" { vec!["operator"] } else { vec![] });
        assert!(world.last_page().contains("Signed in."));

        let token =
            format!("x-vault-token: {}\r\n", auth["client_token"].as_str().context("token")?);
        let renewal =
            world.cluster.ask(2 - node, "POST /v1/auth/token/renew-self", &token, "").await?;
        assert_eq!(renewal.status, 200, "{renewal:?}");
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
async fn machine_logins(mut world: World<'_>) -> anyhow::Result<World<'_>> {
    let login = |world: &World<'_>, jwt: &str| {
        std::fs::write(world.directory.join("jwt"), format!("{jwt}\r\n"))?;
        world.login(1, "", &["-method=jwt", "role=ci", "jwt=@jwt"])
    };
    let old = world.provider.browse("token", &format!("{}/token", world.provider.url()))?;
    assert_eq!(auth_of(&login(&world, &old)?)?["metadata"], json!({"role": "ci"}));

    let port = world.provider.port;
    drop(world.provider);
    world.provider = Provider::start(world.directory, port)?;
    let new = world.provider.browse("token", &format!("{}/token", world.provider.url()))?;
    assert_eq!(auth_of(&login(&world, &new)?)?["token_policies"], json!(["default", "deployer"]));
    let refused = login(&world, &old)?;
    assert!(errors_of(&refused).contains("no known key"), "{refused:?}");
    Ok(world)
}

async fn a_callback_works_once_after_a_failover(world: &World<'_>) -> anyhow::Result<()> {
    let cluster = &world.cluster;
    let leader = cluster.leader()?;
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    let body = json!({"redirect_uri": REDIRECT}).to_string();
    let start = || cluster.ask(first, "POST /v1/auth/oidc/oidc/auth_url", "", &body);
    let mut callbacks = Vec::new();
    for _ in 0..2 {
        let url = data_of(&start().await?)?["auth_url"].as_str().context("no URL")?.to_owned();
        let query = world.provider.browse("stop", &url)?;
        callbacks.push(format!("GET /v1/auth/oidc/oidc/callback?{query}"));
    }
    cluster.kill(leader)?;
    for _ in 0..POLLS_MAX {
        if start().await?.status == 200 {
            break;
        }
        pause().await;
    }

    // A second exchange of the code would fail with the provider's error instead.
    let send = |node| cluster.ask(node, &callbacks[0], "", "");
    let responses = futures::future::try_join_all([first, second, first, second].map(send)).await?;
    let (granted, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|one| one.status == 200);
    ensure!(granted.len() == 1 && granted[0].body.contains("anna@example.com"), "{responses:?}");
    ensure!(refused.iter().all(|one| one.body.contains(UNKNOWN_STATE)), "{refused:?}");

    let script = "%3Cscript%3Ealert(1)%3C/script%3E";
    let line = callbacks[1].replace("code=", &format!("error_description={script}&code={script}"));
    let failed = cluster.ask(second, &line, "", "").await?;
    assert!(failed.status == 400 && failed.body.contains("invalid_grant"), "{failed:?}");
    assert!(!failed.body.contains("script"), "{failed:?}");
    assert!(failed.headers.iter().any(|header| header == "content-type: application/json"));
    let spent = cluster.ask(first, &callbacks[1], "", "").await?;
    assert!(spent.body.contains(UNKNOWN_STATE), "{spent:?}");
    Ok(())
}

/// The node is its own key server here, over TLS.
#[tokio::test]
async fn a_node_obeys_its_allow_list_and_audits_no_credential() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let extra = json!({
        "outbound_allow": ["127.0.0.1"], "audit": {"file": {"options": {"file_path": "audit.log"}}},
    });
    let (node, token) = Node::found_with(directory.path(), &extra).await?;
    let logical = node.client(&token).await?.logical();
    let write = async |path: &str, body: Value| {
        logical.call(Operation::Write, path, Some(&body)).await.map_err(|error| error.to_string())
    };
    write("sys/auth/jwt", json!({"type": "jwt"})).await.map_err(anyhow::Error::msg)?;
    let url = format!("https://{}/v1/identity/oidc/.well-known/keys", node.address);
    for (url, ca_pem, error) in [
        (url.replace("127.0.0.1", "127.0.0.2"), &*node.ca_pem, "outbound_allow"),
        (url.clone(), "", "certificate"),
        (url, &*node.ca_pem, ""),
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
    async fn configure(&self) -> anyhow::Result<()> {
        for (mount, response_type) in [("oidc", "code"), ("implicit", "id_token")] {
            self.write(&format!("sys/auth/{mount}"), json!({"type": "oidc"})).await?;
            let config = json!({
                "oidc_discovery_url": self.provider.url(), "default_role": "people",
                "oidc_client_id": "conclave", "oidc_client_secret": "the client's secret",
                "oidc_response_types": response_type,
                "oidc_response_mode": if mount == "implicit" { "form_post" } else { "" },
            });
            self.write(&format!("auth/{mount}/config"), config).await?;
            let role = json!({
                "user_claim": "sub", "groups_claim": "groups", "claim_mappings": {"email": "email"},
                "oidc_scopes": "profile", "allowed_redirect_uris": REDIRECT, "max_age": "1h",
                "token_policies": "reader",
            });
            self.write(&format!("auth/{mount}/role/People"), role).await?;
        }
        let group = json!({"name": "operators", "type": "external", "policies": ["operator"]});
        let group = data_of(&self.write("identity/group", group).await?)?;
        let mounts = data_of(&self.cluster.as_root(0, "GET /v1/sys/auth", "").await?)?;
        let alias = json!({
            "name": "operators", "canonical_id": group["id"], "mount_accessor": mounts["oidc/"]["accessor"],
        });
        self.write("identity/group-alias", alias).await?;

        self.write("sys/auth/jwt", json!({"type": "jwt"})).await?;
        self.write("auth/jwt/config", json!({"oidc_discovery_url": self.provider.url()})).await?;
        let role = json!({
            "role_type": "jwt", "user_claim": "sub", "bound_audiences": "ci",
            "bound_claims": {"client_id": "conclave"}, "token_policies": "deployer",
        });
        self.write("auth/jwt/role/ci", role).await.map(drop)
    }

    async fn write(&self, path: &str, body: Value) -> anyhow::Result<Answer> {
        let response =
            self.cluster.as_root(0, &format!("POST /v1/{path}"), &body.to_string()).await?;
        ensure!(response.status < 300, "{path}: {response:?}");
        Ok(response)
    }

    /// Runs `conclave login` with a browser that performs `action`. A browser that fails ends the command.
    fn login(&self, node: usize, action: &str, arguments: &[&str]) -> anyhow::Result<Output> {
        let cli = Path::new(env!("CARGO_BIN_EXE_conclaved")).with_file_name("conclave");
        ensure!(cli.exists(), "{} is missing: cargo build -p conclave-cli", cli.display());
        let browser = self.directory.join("browser");
        let script =
            format!("#!/bin/sh\n\"$NODE\" browser.js {action} \"$1\" > page 2>&1 || kill $PPID\n");
        std::fs::write(&browser, script)?;
        std::fs::set_permissions(&browser, PermissionsExt::from_mode(0o700))?;
        std::fs::write(self.directory.join("page"), "")?;
        let mut command = Command::new(cli);
        command.env_clear().env("HOME", self.directory).current_dir(self.directory);
        command.env("BROWSER", browser).env("NODE", program("node"));
        command.env("CONCLAVE_ADDR", &self.cluster.ready.nodes[node].api_addr);
        command.env("CONCLAVE_CACERT", self.cluster.ready.ca_file.as_ref().context("no CA")?);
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

    fn browse(&self, action: &str, url: &str) -> anyhow::Result<String> {
        let mut command = Command::new(program("node"));
        let output =
            command.args(["browser.js", action, url]).current_dir(&self.directory).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }
}

/// Installs the locked packages unless they are there, and returns their `node_modules`.
fn install() -> anyhow::Result<PathBuf> {
    let place = tools_directory().join("oidc-provider");
    std::fs::create_dir_all(&place)?;
    let lock = File::create(place.join("install.lock"))?;
    lock.lock()?;
    let locked = std::fs::read(Path::new(SOURCES).join("package-lock.json"))?;
    if std::fs::read(place.join("installed")).ok().as_ref() != Some(&locked) {
        ensure!(
            std::env::var_os("CONCLAVE_TEST_INSTALL").is_some(),
            "oidc-provider is missing; set CONCLAVE_TEST_INSTALL=1 or run `cargo xtask ci --install`"
        );
        for name in ["package.json", "package-lock.json"] {
            std::fs::copy(Path::new(SOURCES).join(name), place.join(name))?;
        }
        let mut npm = Command::new(program("npm"));
        let output =
            npm.args(["ci", "--ignore-scripts", "--no-audit"]).current_dir(&place).output()?;
        ensure!(output.status.success(), "{output:?}");
        std::fs::write(place.join("installed"), locked)?;
    }
    Ok(place.join("node_modules").canonicalize()?)
}

fn auth_of(output: &Output) -> anyhow::Result<Value> {
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice::<Value>(&output.stdout)?["auth"].take())
}

fn errors_of(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn data_of(response: &Answer) -> anyhow::Result<Value> {
    ensure!(response.status == 200, "{response:?}");
    Ok(serde_json::from_str::<Value>(&response.body)?["data"].take())
}

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/oidc");
const REDIRECT: &str = "http://localhost:8250/oidc/callback";
const UNKNOWN_STATE: &str = "Expired or missing OAuth state";
