//! Identity tokens stay valid, and relying parties keep their keys and credentials.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use conclave_e2e::Api;
use serde_json::{Value, json};

use super::Scenario;
use crate::migrate::text;

pub(super) fn fill(scenario: &mut Scenario, user: &Api, entity_id: &str) {
    let vault = scenario.vault.clone();
    vault.post("identity/oidc/config", json!({"issuer": "https://vault.example.com"}));
    scenario.same("identity/oidc/config", &[]);
    let mut tokens = Vec::new();
    for algorithm in ["RS256", "ES256", "ES384", "ES512", "EdDSA"] {
        let name = format!("identity-{algorithm}");
        let key = json!({"algorithm": algorithm, "allowed_client_ids": ["*"]});
        let role = json!({"key": name, "ttl": "2h", "template": TEMPLATE});
        write(scenario, &format!("key/{name}"), key);
        write(scenario, &format!("role/{name}"), role);
        if algorithm == "ES256" {
            tokens.push((None, issue(user, &name)));
            vault.post(&format!("identity/oidc/key/{name}/rotate"), json!({}));
        }
        tokens.push((Some(name.clone()), issue(user, &name)));
    }
    let (keys, client) = (published(&vault), user.clone());
    scenario.check(move |conclave| {
        let published = published(conclave);
        // Each key has two pairs, and one has a retired pair. Vault also lists keys without a role.
        assert!(keys.iter().filter(|key| published.contains(key)).count() >= 11);
        for (role, old) in tokens {
            let new = role.map(|role| issue(&client, &role));
            for token in new.iter().chain([&old]) {
                let status = conclave.post("identity/oidc/introspect", json!({"token": token}));
                assert_eq!(status["active"], true, "{status}");
                assert_eq!(part(token, 0)["kid"], part(&old, 0)["kid"]);
                assert_eq!(part(token, 1)["aud"], part(&old, 1)["aud"]);
            }
        }
    });
    fill_provider(scenario, user.clone(), entity_id);
}

fn fill_provider(scenario: &mut Scenario, user: Api, entity_id: &str) {
    write(scenario, "scope/identity", json!({"template": TEMPLATE, "description": "The name"}));
    write(scenario, "assignment/identity", json!({"entity_ids": [entity_id]}));
    let client =
        json!({"key": "identity-ES256", "assignments": ["identity"], "redirect_uris": [CALLBACK]});
    write(scenario, "client/identity", client);
    write(
        scenario,
        "client/identity-app",
        json!({"key": "identity-ES256", "client_type": "public"}),
    );
    let client = scenario.vault.get("identity/oidc/client/identity")["data"].take();
    let provider = json!({
        "issuer": "https://login.example.com",
        "allowed_client_ids": [client["client_id"]],
        "scopes_supported": ["identity"],
    });
    write(scenario, "provider/identity", provider);
    // The default provider has no issuer.
    scenario.expect_finding("identity/oidc/config", "api_addr");

    scenario.check(move |_| {
        let request = json!({
            "client_id": client["client_id"], "redirect_uri": CALLBACK, "response_type": "code",
            "scope": "openid identity", "state": "s", "nonce": "n",
        });
        let grant = user.post("identity/oidc/provider/identity/authorize", request);
        let exchange = json!({
            "client_id": client["client_id"], "client_secret": client["client_secret"],
            "redirect_uri": CALLBACK, "grant_type": "authorization_code", "code": grant["code"],
        });
        let tokens = user.with_token("").post("identity/oidc/provider/identity/token", exchange);
        assert_eq!(part(text(&tokens["id_token"]), 1)["name"], "identity-Ada");
    });
}

fn write(scenario: &mut Scenario, path: &str, body: Value) {
    let path = format!("identity/oidc/{path}");
    scenario.vault.post(&path, body);
    scenario.same(&path, &[]);
}

fn issue(user: &Api, role: &str) -> String {
    text(&user.get(&format!("identity/oidc/token/{role}"))["data"]["token"]).to_owned()
}

fn published(api: &Api) -> Vec<Value> {
    api.get("identity/oidc/.well-known/keys")["keys"].as_array().expect("a key set").clone()
}

/// The header or the claims of a token.
fn part(token: &str, index: usize) -> Value {
    let json = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(index).expect("three parts"));
    serde_json::from_slice(&json.expect("base64")).expect("JSON")
}

const TEMPLATE: &str = r#"{"name": {{identity.entity.name}}}"#;
const CALLBACK: &str = "https://app.example.com/callback";
