//! The kernel's services to engines: issued credentials, login details, templates and workload
//! identity.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use conclave_core::testing::{Bench, assert_invalid, client_token, code, parsed};
use conclave_kernel::request::Wrap;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Token};
use conclave_mount::{
    Client, Context, Issued, IssuedLogin, Json, Lease, Login, NewLease, Renewal, Reply, Router,
    TokenFields, get, post,
};
use futures::FutureExt;
use serde_json::{Value, json};

thread_local! {
    static REVOKED: RefCell<Vec<Bytes>> = RefCell::default();
}

async fn issue(mut cx: Context<'_>) -> Result<Reply<Value>, Error> {
    let issued =
        Issued::new(json!({"key": "k"})).with_private("id").with_ttl(Duration::from_secs(60));
    let outcome = if cx.param("name") == "down" { Err(Error::invalid("down")) } else { Ok(issued) };
    let lease = NewLease { private: "intent".into(), ..NewLease::default() };
    Ok(cx.issue(lease, Duration::from_secs(1), async { outcome }))
}

async fn revoke(_: Context<'_>, lease: &Lease) -> Result<(), Error> {
    REVOKED.with_borrow_mut(|revoked| revoked.push(lease.private.clone()));
    Ok(())
}

async fn token(mut cx: Context<'_>) -> Result<Json<String>, Error> {
    Ok(Json(cx.identity_token("cloud", Duration::ZERO).await?.to_string()))
}

async fn team(mut cx: Context<'_>) -> Result<Json<Option<String>>, Error> {
    let accessor = &cx.request.mount.accessor;
    cx.render(&format!("{{{{identity.entity.aliases.{accessor}.metadata.team}}}}.test")).map(Json)
}

async fn login(mut cx: Context<'_>) -> Result<Login, Error> {
    cx.set_alias_metadata([("team".into(), "blue".into())].into());
    cx.set_alias_custom_metadata([("site".into(), "north".into())].into());
    cx.keep_with_token("certificate");
    Ok(Login { alias: "a".into(), policies: vec!["p".into()], ..Login::default() })
}

async fn renew(cx: Context<'_>, login: &IssuedLogin) -> Result<Renewal, Error> {
    assert!(cx.request.body.is_empty());
    let is_same = cx.client_certificates() == [login.private.to_vec()];
    let policies = Vec::from_iter(is_same.then(|| "P".into()));
    Ok(TokenFields { policies, ttl_ms: 7000, ..TokenFields::default() }.into())
}

async fn rotate(mut cx: Context<'_>) -> Result<(), Error> {
    cx.will_write()?;
    cx.effect("rotate")
}

async fn certify(mut cx: Context<'_>) -> Result<Reply<Value>, Error> {
    cx.will_write()?;
    Ok(Reply::new(&json!({}))?.with_lease(NewLease::default()))
}

async fn report(mut cx: Context<'_>) -> Result<(), Error> {
    cx.set_reply(&"rotated")
}

fn bench() -> Bench {
    let routes = [
        post("creds/:name", "Issue.", issue),
        get("token", "Sign.", token),
        get("rotate", "Rotate.", rotate),
        post("concurrent", "Issue.", certify).read_only().concurrent(),
        post("serial", "Issue.", certify).read_only(),
    ];
    let engine = Router::secrets("e").serving(routes).on_revoke(revoke).job("rotate", report);
    let routes = [post("login", "Log in.", login).public(), get("team", "Render.", team).head()];
    let method = Router::auth("e").serving(routes).on_renew_login(renew);
    let bench = Bench::new().with_engine(Arc::new(engine)).with_engine(Arc::new(method));
    bench.write("sys/mounts/e", &json!({"type": "e"})).unwrap();
    bench.write("sys/auth/e", &json!({"type": "e"})).unwrap();
    bench
}

#[test]
fn a_read_restarts_as_a_write_and_returns_the_reply_of_its_job() {
    assert_eq!(bench().read("e/rotate").unwrap(), "rotated");
}

#[test]
fn a_concurrent_route_takes_no_lock_when_it_restarts_as_a_write() {
    let bench = bench();
    for (path, expected) in [("e/concurrent", Some(true)), ("e/serial", None)] {
        let request = bench.request(Operation::Write, path, b"");
        bench.ledger.faults.lock().unwrap().hang_commit = true;
        let mut first = Box::pin(bench.core.execute(&request));
        assert!(first.as_mut().now_or_never().is_none());
        let second = bench.core.execute(&request).now_or_never();
        assert_eq!(second.map(|result| result.is_ok()), expected, "{path}");
    }
}

#[test]
fn an_action_supplies_the_data_and_updates_the_lease() {
    let bench = bench();
    let request =
        bench.session_request(Operation::Write, "e/creds/a", &json!({}), &bench.open_session(), 1);
    let response = bench.send(&request).unwrap();
    assert_eq!((parsed(response.data), response.lease_duration_s), (json!({"key": "k"}), 60));
    assert_eq!(code(bench.send(&request)), ErrorCode::Conflict, "a retry has no data");
    bench.tend_after(62);
    assert_eq!(REVOKED.take(), ["id"]);
    assert_invalid(bench.write("e/creds/down", &json!({})));
    bench.tend_after(1);
    assert_eq!(REVOKED.take()[0], "intent");
}

#[test]
fn issued_data_can_be_wrapped() {
    let bench = bench();
    let wrap = Wrap::parse("30s", "").unwrap();
    let response =
        bench.send(&Request { wrap, ..bench.request(Operation::Write, "e/creds/a", b"") }).unwrap();
    assert!(response.data.is_none() && response.lease_id.is_empty());
    let body = json!({"token": parsed(response.wrap_info)["token"]});
    assert_eq!(bench.write("sys/wrapping/unwrap", &body).unwrap(), json!({"key": "k"}));
}

#[test]
fn login_details_reach_templates_and_the_renewal_hook() {
    let bench = bench();
    bench.write_policy("p", r#"path "auth/e/team" { capabilities = ["read"] }"#);
    let auth =
        parsed(bench.send(&bench.request(Operation::Write, "auth/e/login", b"")).unwrap().auth);
    assert!(!auth.to_string().contains("blue"));
    let send = |operation, path, client: Client| {
        let token = Some(Token::new(client_token(&auth)));
        let request = Request { token, ..bench.request(operation, path, b"{}") };
        let request = conclave_core::ClientRequest::new(request, client);
        let served = conclave_kernel::testing::finish(bench.core.serve(&request, None));
        served.map(|reply| reply.response).map_err(|reply| reply.error)
    };
    let head = Client { is_head: true, ..Client::default() };
    assert_eq!(
        parsed(send(Operation::Read, "auth/e/team", head.clone()).unwrap().data),
        "blue.test"
    );
    assert_eq!(code(send(Operation::Read, "e/token", head)), ErrorCode::UnsupportedOperation);
    let renew = |certificates| {
        send(
            Operation::Write,
            "auth/token/renew-self",
            Client { certificates, ..Client::default() },
        )
    };
    assert!(renew(Vec::new()).unwrap_err().message.contains("policies have changed"));
    assert_eq!(parsed(renew(vec!["certificate".into()]).unwrap().auth)["lease_duration"], 7);
}

#[test]
fn custom_metadata_is_set_only_by_the_login_that_creates_the_alias() {
    let bench = bench();
    let log_in = || {
        let response = bench.send(&bench.request(Operation::Write, "auth/e/login", b""));
        let auth = parsed(response.unwrap().auth);
        let entity = format!("identity/entity/id/{}", auth["entity_id"].as_str().unwrap());
        bench.read(&entity).unwrap()["aliases"][0].clone()
    };
    let alias = log_in();
    assert_eq!(alias["custom_metadata"], json!({"site": "north"}));
    let path = format!("identity/entity-alias/id/{}", alias["id"].as_str().unwrap());
    bench.write(&path, &json!({"custom_metadata": {"site": "south"}})).unwrap();
    assert_eq!(log_in()["custom_metadata"], json!({"site": "south"}));
}

#[test]
fn the_published_key_verifies_a_workload_token() {
    let bench = bench();
    let token = bench.read("e/token").unwrap();
    let decode = |text: &str| BASE64_URL_SAFE_NO_PAD.decode(text).unwrap();
    let (signed, signature) = token.as_str().unwrap().rsplit_once('.').unwrap();
    let keys = bench.read("identity/oidc/plugins/.well-known/keys").unwrap();
    let [n, e] = ["n", "e"].map(|part| decode(keys["keys"][0][part].as_str().unwrap()));
    RsaPublicKeyComponents { n, e }
        .verify(&RSA_PKCS1_2048_8192_SHA256, signed.as_bytes(), &decode(signature))
        .unwrap();
    let claims = parsed(Some(decode(signed.split_once('.').unwrap().1).into()));
    let discovery = bench.read("identity/oidc/plugins/.well-known/openid-configuration").unwrap();
    assert_eq!((&claims["iss"], &claims["aud"]), (&discovery["issuer"], &json!(["cloud"])));
    assert!(claims["sub"].as_str().unwrap().starts_with("plugin-identity:root:secret:e_"));
}

#[test]
fn a_mount_chooses_the_key_of_its_workload_tokens() {
    let bench = bench();
    let choose = |key| bench.write("sys/mounts/e/tune", &json!({"identity_token_key": key}));
    assert_invalid(choose("own"));
    let key = json!({"algorithm": "ES256", "allowed_client_ids": "cloud"});
    bench.write("identity/oidc/key/own", &key).unwrap();
    choose("own").unwrap();
    assert_eq!(bench.read("sys/mounts/e").unwrap()["config"]["identity_token_key"], "own");
    let token = bench.read("e/token").unwrap();
    let header = token.as_str().unwrap().split('.').next().unwrap();
    let header = parsed(Some(BASE64_URL_SAFE_NO_PAD.decode(header).unwrap().into()));
    assert_eq!(header["alg"], "ES256");
    let keys = bench.read("identity/oidc/plugins/.well-known/keys").unwrap();
    assert!(keys["keys"].as_array().unwrap().iter().any(|key| key["kid"] == header["kid"]));
    assert_invalid(bench.delete("identity/oidc/key/own"));
    bench.delete("sys/mounts/e").unwrap();
    bench.delete("identity/oidc/key/own").unwrap();
}
