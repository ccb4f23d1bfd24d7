//! The logins that another party vouches for: JWT, OIDC, GitHub and certificates.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_fakes::{Fake, Request, Signer};
use serde_json::{Value, json};

use super::{Scenario, enable, log_in, look_up, renew, text};

pub(super) fn fill(scenario: &mut Scenario) {
    oidc(scenario);
    github(scenario);
    cert(scenario);
}

#[derive(Default)]
struct Provider {
    url: String,
    signer: Signer,
    requests: usize,
}

impl Provider {
    fn sign(&self, team: &str, nonce: &str) -> String {
        self.signer.sign(&json!({
            "iss": self.url, "aud": "app", "sub": "tokens-ada", "team": team, "nonce": nonce,
            "iat": 1, "exp": 4_000_000_000_u64,
        }))
    }

    /// An authorization code is the nonce of its login.
    fn respond(&mut self, request: &Request) -> (u16, Value) {
        self.requests += 1;
        let basic = format!("Basic {}", BASE64_STANDARD.encode("app:canary"));
        let is_client =
            request.get("authorization") == basic || request.get("client_secret") == "canary";
        let url = &self.url;
        let body = match request.path.as_str() {
            ".well-known/openid-configuration" => json!({
                "issuer": url, "jwks_uri": format!("{url}/keys"),
                "authorization_endpoint": format!("{url}/authorize"),
                "token_endpoint": format!("{url}/token"),
                "id_token_signing_alg_values_supported": ["RS256"],
            }),
            "keys" => self.signer.jwks(),
            "token" if is_client => json!({"id_token": self.sign("web", request.get("code"))}),
            _ => return (404, Value::Null),
        };
        (200, body)
    }
}

fn oidc(scenario: &mut Scenario) {
    let (vault, provider) =
        (scenario.vault.clone(), Fake::start(Provider::default(), Provider::respond));
    provider.state().url.clone_from(&provider.url);
    enable(&vault, "oidc");
    let config = json!({
        "oidc_discovery_url": provider.url, "oidc_client_id": "app", "oidc_client_secret": "canary",
    });
    vault.post("auth/tokens-oidc/config", config);
    enable(&vault, "jwt");
    let config = json!({"oidc_discovery_url": provider.url, "default_role": "job"});
    vault.post("auth/tokens-jwt/config", config);
    let job = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": "app", "ttl": "40m",
        "bound_claims_type": "glob", "bound_claims": {"team": ["w*", "db"]}, "policies": "tokens-app",
        "claim_mappings": {"team": "team"}, "expiration_leeway": -1, "clock_skew_leeway": 30,
    });
    vault.post("auth/tokens-jwt/role/job", job);
    let browser =
        json!({"user_claim": "sub", "allowed_redirect_uris": REDIRECT, "oidc_scopes": "email"});
    vault.post("auth/tokens-oidc/role/browser", browser);
    for path in ["jwt/config", "jwt/role/job", "oidc/config", "oidc/role/browser"] {
        scenario.same(&format!("auth/tokens-{path}"), &[]);
    }
    let [jwt, foreign] = ["web", "ops"].map(|team| json!({"jwt": provider.state().sign(team, "")}));
    let session = log_in(&vault, "auth/tokens-jwt/login", jwt.clone());
    let requests = provider.state().requests;
    scenario.check(move |conclave| {
        assert_eq!(provider.state().requests, requests, "the import contacts no provider");
        assert_eq!(renew(&session, "0"), 40 * 60);
        assert_eq!(look_up(&log_in(conclave, "auth/tokens-jwt/login", jwt))["meta"]["team"], "web");
        let anonymous = conclave.with_token("");
        anonymous.expect(400, "POST", "auth/tokens-jwt/login", foreign);

        let start = json!({"role": "browser", "redirect_uri": REDIRECT});
        let url =
            text(&anonymous.post("auth/tokens-oidc/oidc/auth_url", start)["data"]["auth_url"]);
        let parameter =
            |name| url.split(['?', '&']).find_map(|pair| pair.strip_prefix(name)).expect(name);
        let query = format!("state={}&code={}", parameter("state="), parameter("nonce="));
        let auth = anonymous.get(&format!("auth/tokens-oidc/oidc/callback?{query}"))["auth"].take();
        assert_eq!(auth["metadata"]["role"], "browser");
    });
}

const REDIRECT: &str = "http://localhost:8250/oidc/callback";

fn github(scenario: &mut Scenario) {
    let github = Fake::start((), |(), request| {
        let organization = json!({"id": 7, "login": "acme"});
        match (request.path.as_str(), request.get("authorization")) {
            ("orgs/acme", _) => (200, organization),
            ("user", "Bearer canary") => (200, json!({"login": "ada"})),
            ("user/orgs", _) => (200, json!([organization])),
            ("user/teams", _) => {
                (200, json!([{"name": "Web", "slug": "web", "organization": organization}]))
            }
            _ => (401, Value::Null),
        }
    });
    let vault = scenario.vault.clone();
    enable(&vault, "github");
    let config = json!({"organization": "acme", "base_url": github.url, "ttl": "50m"});
    vault.post("auth/tokens-github/config", config);
    vault.post("auth/tokens-github/map/teams/Web", json!({"value": "tokens-app"}));
    vault.post("auth/tokens-github/map/users/ada", json!({"value": "tokens-a,tokens-b"}));
    for path in ["config", "map/teams/web", "map/users/ada"] {
        scenario.same(&format!("auth/tokens-github/{path}"), &[]);
    }
    let session = log_in(&vault, "auth/tokens-github/login", json!({"token": "canary"}));
    scenario.check(move |conclave| {
        assert_eq!(renew(&session, "0"), 50 * 60);
        let fresh = log_in(conclave, "auth/tokens-github/login", json!({"token": "canary"}));
        assert_eq!(look_up(&fresh)["policies"], look_up(&session)["policies"]);
    });
}

/// Vault's own PKI engine supplies the CA and the CRL. Logins need TLS, and have unit tests.
fn cert(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    vault.post("sys/mounts/tokens-pki", json!({"type": "pki"}));
    let root = json!({"common_name": "tokens", "key_type": "ec"});
    let ca = vault.post("tokens-pki/root/generate/internal", root)["data"]["certificate"].take();
    vault.post(
        "tokens-pki/roles/any",
        json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}),
    );
    let issued = vault.post("tokens-pki/issue/any", json!({"common_name": "lost"}));
    vault.post("tokens-pki/revoke", json!({"serial_number": issued["data"]["serial_number"]}));
    let crl = vault.get("tokens-pki/cert/crl")["data"]["certificate"].take();
    vault.ok("DELETE", "sys/mounts/tokens-pki", Value::Null);

    enable(&vault, "cert");
    vault.post("auth/tokens-cert/config", json!({"enable_identity_alias_metadata": true}));
    vault.post("auth/tokens-cert/crls/tokens", json!({"crl": crl}));
    let role = json!({
        "certificate": ca, "allowed_common_names": "*.web", "allowed_dns_sans": "a,b", "ttl": "1h",
        "allowed_email_sans": "*@web", "allowed_uri_sans": "spiffe://*", "policies": "tokens-app",
        "allowed_organizational_units": "ops", "required_extensions": "1.2.3:x*",
        "allowed_metadata_extensions": "1.2.3", "ocsp_this_update_max_age": "1h",
        "ocsp_max_retries": 2, "token_bound_cidrs": "192.0.2.0/24",
    });
    vault.post("auth/tokens-cert/certs/web", role);
    for path in ["config", "crls/tokens", "certs/web"] {
        scenario.same(&format!("auth/tokens-cert/{path}"), &[]);
    }
}
