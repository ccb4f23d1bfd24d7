//! Secrets engines and auth methods that run as plugins.

mod callbacks;
mod failures;
mod kerberos;
mod leases;
mod logins;
mod published;
mod requests;
mod vault;

use conclave_testkit::{Api, wait_until};
use serde_json::{Value, json};

use crate::plugins::fixture::Fixture;

/// A cluster with the test plugin's secrets engine at `p/`.
fn start(nodes: u8) -> Fixture {
    let fixture = Fixture::start_with(nodes, r#"hand_over_timeout = "1s""#);
    fixture.register("secret", "test", &["secret"]);
    fixture.api.retrying(&[503]).post("sys/mounts/p", json!({"type": "test"}));
    fixture
}

/// Makes the test plugin call its storage, and returns the keys of a listing.
fn storage(api: &Api, mount: &str, action: &str, key: &str) -> Value {
    let body = json!({"do": action, "key": key});
    api.retrying(&[503]).post(&format!("{mount}/storage"), body)["data"]["keys"].take()
}

/// How often the test plugin has logged a call.
fn calls(api: &Api, mount: &str, name: &str) -> usize {
    storage(api, mount, "list", &format!("log/{name}/")).as_array().unwrap().len()
}

#[track_caller]
fn wait_for_calls(api: &Api, name: &str, count: usize) {
    wait_until(&format!("{count} calls of {name}"), || calls(api, "p", name) >= count);
}

/// A client with these capabilities on `p/*`. A `num_uses` of 0 is unlimited.
fn client(root: &Api, capabilities: &[&str], num_uses: u32) -> Api {
    let name = capabilities.join("-");
    let policy = format!("path \"p/*\" {{ capabilities = {capabilities:?} }}");
    root.post(&format!("sys/policy/{name}"), json!({"policy": policy}));
    logged_in(
        root,
        &root.post("auth/token/create", json!({"policies": [name], "num_uses": num_uses})),
    )
}

fn logged_in(api: &Api, login: &Value) -> Api {
    api.with_token(login["auth"]["client_token"].as_str().unwrap())
}

/// Runs `work` on eight threads at once.
fn concurrently<T: Send>(work: impl Fn() -> T + Sync) -> [T; 8] {
    std::thread::scope(|scope| [(); 8].map(|()| scope.spawn(&work)).map(|one| one.join().unwrap()))
}
