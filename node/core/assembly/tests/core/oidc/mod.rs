//! Identity tokens and the OIDC provider, tested through a whole core.

mod identity_tokens;
mod provider;

use conclave_core::testing::{Bench, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::tokens::{self, NewToken};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Operation, Response, Token};
use conclave_oidc::testing;
use serde_json::{Value, json};

const ISSUER: &str = "https://127.0.0.1:8200/v1/identity/oidc";

struct Caller {
    entity_id: String,
    token: String,
}

/// Creates an entity, and a token for it that may read and update everything.
fn new_caller(bench: &Bench, name: &str) -> Caller {
    let entity = json!({"name": name, "metadata": {"team": "blue"}});
    let created = bench.write("identity/entity", &entity).unwrap();
    let entity_id = created["id"].as_str().unwrap().to_owned();
    bench.write_policy("any", "path \"*\" { capabilities = [\"read\", \"update\"] }");
    let created = finish(update(&bench.barrier, |tx, now_ms| {
        let new = NewToken {
            policies: vec!["any".into()],
            path: "auth/test/login".into(),
            entity_id: entity_id.clone(),
            ..NewToken::default()
        };
        tokens::create(&bench.barrier, &bench.ports, tx, new, now_ms)
    }));
    Caller { entity_id, token: created.unwrap().text.to_string() }
}

fn send_fields(
    bench: &Bench,
    token: Option<&str>,
    operation: Operation,
    path: &str,
    fields: &Value,
) -> Result<Response, Error> {
    let reads = operation == Operation::Read;
    let body = if reads { String::new() } else { fields.to_string() };
    let mut request = bench.request(operation, path, body.as_bytes());
    request.token = token.map(|token| Token::new(token.to_owned()));
    for (name, value) in fields.as_object().filter(|_| reads).into_iter().flatten() {
        request.query.insert(name.clone(), value.as_str().unwrap().to_owned());
    }
    bench.send(&request)
}

/// Reads a path without a token.
fn read_public(bench: &Bench, path: &str) -> Value {
    data(send_fields(bench, None, Operation::Read, path, &json!({})).unwrap())
}

fn key_ids(bench: &Bench, path: &str) -> Vec<String> {
    let set = read_public(bench, path);
    let keys = set["keys"].as_array().unwrap().iter();
    keys.map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

/// Runs maintenance on a new node, which checks the keys at once because it has no schedule
/// yet.
fn maintain_on_new_node(bench: &Bench) {
    finish(bench.peer().maintain()).unwrap();
}

pub(crate) fn data(response: Response) -> Value {
    parsed(response.data)
}

/// Verifies a token with the published key pairs of `key`, and returns its claims.
fn claims(bench: &Bench, key: &str, token: &str) -> Value {
    let claims = testing::verify(&mut bench.transaction(), key, token, bench.now_ms());
    Value::Object(claims.expect("a published key signed it"))
}
