//! Actions that exchange one credential for another.

use serde_json::{Value, json};

use crate::model::cluster::{Call, get, post};
use crate::model::record::{Credential, Kind, Origin};
use crate::model::setup::{
    BOUND_ROLE, NAMESPACES, Namespace, OPEN_ROLES, PASSWORD, PASSWORD_HASH, USER,
};
use crate::model::timeline::Revocation;
use crate::model::world::World;

/// Like [`World::obtain`], but sometimes asks for a wrapped response.
pub(super) fn request(
    world: &mut World,
    token: Option<&Credential>,
    call: Call,
    origin: Origin,
) -> Option<()> {
    let is_wrapped = world.dice.one_in(4);
    world.obtain(token, Call { is_wrapped, ..call }, origin).map(drop)
}

fn token_settings(world: &World) -> Value {
    json!({
        "policies": [world.dice.pick(&["admin", "admin", "admin", "office-admin", "readers"])],
        "type": world.dice.pick(&["service", "service", "service", "batch"]),
        "ttl": world.dice.pick(&["700h", "700h", "700h", "1h"]),
    })
}

pub(super) fn issue_token(world: &mut World) -> Option<()> {
    world.issue(world.dice.pick(&NAMESPACES), token_settings(world)).map(drop)
}

pub(super) fn create_token(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let route = world.dice.pick(&["create", "create-orphan"]);
    let call = post(format!("{namespace}auth/token/{route}"), token_settings(world));
    request(world, Some(&actor), call, Origin::new(namespace, ""))
}

/// Removes a link from a chain of descendants.
pub(super) fn revoke_token(world: &mut World) -> Option<()> {
    let token = world.choose(|it| it.kind == Kind::Token)?;
    let route = world.dice.pick(&["revoke", "revoke-orphan"]);
    let path = format!("{}auth/token/{route}", token.origin.namespace);
    world.record.spent.insert(token.id);
    world.operate(post(path, json!({"token": token.secret})))?;
    record_end(world, &token)
}

pub(super) fn destroy_secret_id(world: &mut World) -> Option<()> {
    let secret_id = world.choose(|it| it.kind == Kind::SecretId)?;
    let path = world.path(secret_id.origin.namespace, "auth/approle", "role/ci/secret-id/destroy");
    world.record.spent.insert(secret_id.id);
    world.operate(post(path, json!({"secret_id": secret_id.secret})))?;
    record_end(world, &secret_id)
}

/// Records that a credential was revoked or used up.
pub(super) fn record_end(world: &mut World, credential: &Credential) -> Option<()> {
    world.record.acknowledged.revocations.insert(Revocation::Credential(credential.id));
    Some(())
}

pub(super) fn create_secret_id(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let path = world.path(namespace, "auth/approle", "role/ci/secret-id");
    let call = post(path, json!({"num_uses": world.dice.pick(&[0, 0, 1])}));
    request(world, Some(&actor), call, Origin::new(namespace, BOUND_ROLE))
}

pub(super) fn read_role_id(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let role = world.dice.pick(&OPEN_ROLES);
    let call = get(world.path(namespace, "auth/approle", &format!("role/{role}/role-id")));
    request(world, Some(&actor), call, Origin::new(namespace, role))
}

pub(super) fn set_password(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    set_password_as(world, &actor, namespace)
}

pub(crate) fn set_password_as(
    world: &mut World,
    actor: &Credential,
    namespace: Namespace,
) -> Option<()> {
    let path = world.path(namespace, "auth/userpass", "users/ada/password");
    let response = world.send(Some(actor), post(path, json!({"password_hash": PASSWORD_HASH})))?;
    let origin = Origin { namespace, role: USER, sources: vec![actor.id] };
    world.add(Kind::SharedLogin, PASSWORD, origin, &response);
    Some(())
}

pub(super) fn issue_certificate(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let role = world.dice.pick(&["stored", "stored", "unstored"]);
    let call = certificate_call(world, namespace, role);
    request(world, Some(&actor), call, Origin::new(namespace, role))
}

pub(crate) fn certificate_call(world: &World, namespace: Namespace, role: &str) -> Call {
    let route = world.dice.pick(&["issue", "issuer/default/issue"]);
    let body = json!({"common_name": "web", "ttl": "400h", "format": "der"});
    post(world.path(namespace, "pki", &format!("{route}/{role}")), body)
}

pub(super) fn create_lease(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let call = get(world.path(namespace, "db", "keys/2000000"));
    request(world, Some(&actor), call, Origin::new(namespace, ""))
}

pub(super) fn log_in(world: &mut World) -> Option<()> {
    let credential = world.choose(|it| login_call(world, it).is_some())?;
    if credential.kind == Kind::MfaRequest {
        world.record.spent.insert(credential.id);
        // A code is accepted only once.
        world.cluster.bench.wait_ms(30_000);
    }
    request(world, None, login_call(world, &credential)?, credential.exchanged())
}

/// The request that exchanges a credential for a token, if there is one.
pub(crate) fn login_call(world: &World, credential: &Credential) -> Option<Call> {
    let (Origin { namespace, role, .. }, secret) = (&credential.origin, &credential.secret);
    Some(match credential.kind {
        Kind::SharedLogin => login_as(world, namespace, role),
        Kind::SecretId => {
            let body = json!({"role_id": role, "secret_id": secret});
            post(world.path(namespace, "auth/approle", "login"), body)
        }
        Kind::Certificate => {
            let call = post(world.path(namespace, "auth/cert", "login"), json!({}));
            Call { certificate: Some(secret.clone()), ..call }
        }
        Kind::MfaRequest => {
            let person = world.people.get(&(namespace, role))?;
            let codes = person.mfa_payload(world.cluster.bench.kernel().wall_ms());
            let body = json!({"mfa_request_id": secret, "mfa_payload": codes});
            post(format!("{namespace}sys/mfa/validate"), body)
        }
        Kind::Token | Kind::BatchToken | Kind::WrappingToken | Kind::Lease => return None,
    })
}

/// The login of the user, or of a role without secret IDs.
pub(crate) fn login_as(world: &World, namespace: Namespace, name: &str) -> Call {
    if name == USER {
        post(world.path(namespace, "auth/userpass", "login/ada"), json!({"password": PASSWORD}))
    } else {
        post(world.path(namespace, "auth/approle", "login"), json!({"role_id": name}))
    }
}

pub(super) fn unwrap(world: &mut World) -> Option<()> {
    let wrapping = world.choose(|it| it.kind == Kind::WrappingToken)?;
    let namespace = wrapping.origin.namespace;
    let path = format!("{namespace}sys/wrapping/unwrap");
    let (token, call) = match world.dice.roll() % 4 {
        0 => (wrapping.clone(), get(format!("{namespace}cubbyhole/response"))),
        1 => (wrapping.clone(), post(path, json!({}))),
        _ => (world.actor_in(namespace)?, post(path, json!({"token": wrapping.secret}))),
    };
    world.record.spent.insert(wrapping.id);
    world.obtain(Some(&token), call, wrapping.exchanged())?;
    record_end(world, &wrapping)
}

pub(super) fn rewrap(world: &mut World) -> Option<()> {
    let wrapping = world.choose(|it| it.kind == Kind::WrappingToken)?;
    let namespace = wrapping.origin.namespace;
    let actor = world.actor_in(namespace)?;
    let call = post(format!("{namespace}sys/wrapping/rewrap"), json!({"token": wrapping.secret}));
    world.record.spent.insert(wrapping.id);
    world.obtain(Some(&actor), call, wrapping.exchanged())?;
    record_end(world, &wrapping)
}
