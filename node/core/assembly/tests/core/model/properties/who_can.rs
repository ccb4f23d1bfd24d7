//! Every caller that can read a secret is in who-can.

use serde_json::{Value, json};

use crate::model::actions::credentials::{certificate_call, login_as, login_call, set_password_as};
use crate::model::actions::secrets;
use crate::model::cluster::{Call, delete, get, items, post};
use crate::model::record::{Credential, Kind, Origin};
use crate::model::setup::{BOUND_ROLE, NAMESPACES, Namespace, OPEN_ROLES, ROOT, rule};
use crate::model::world::World;

const READERS: &str = "who-can lists every caller that reads a secret";
const ESCALATIONS: &str = "who-can lists a token that can get access to a secret";

/// A response of who-can, and the request that it is about.
struct Review {
    response: Value,
    read: Call,
}

impl Review {
    fn request(world: &mut World, namespace: Namespace) -> Option<Self> {
        let name = secrets::choose(world, namespace)?;
        let read = get(secrets::data_path(world, namespace, name));
        let path = world.dice.pick(&[world.path(namespace, "kv", name), read.path.clone()]);
        let body = json!({"path": path, "capabilities": "read", "limit": 1000});
        Some(Self { response: world.operate(post("sys/access/who-can", body))?, read })
    }

    /// The subjects that have `grants`, or those that have `escalations`.
    fn subjects(&self, field: &str) -> impl Iterator<Item = &Value> {
        items(&self.response["data"]["subjects"]).filter(move |it| items(&it[field]).count() > 0)
    }

    fn lists(&self, id: &str, field: &str) -> bool {
        self.subjects(field).any(|subject| subject["id"] == id)
    }

    /// Batch tokens have no accessor, so they are counted. The review may warn that it lacks some.
    fn lists_batch_tokens(&self, count: usize) -> bool {
        self.subjects("grants").filter(|it| it["token_type"] == "batch").count() >= count
            || self.response["warnings"].to_string().contains("batch tokens may be missing")
    }

    /// Requires that `token` is listed if `reader`, which it has obtained, reads the secret.
    fn check_listed(
        &self,
        world: &mut World,
        token: &Credential,
        reader: &Credential,
        event: &'static str,
    ) {
        if self.is_read_by(world, reader) {
            world.events.push(event);
            if !["grants", "escalations"].iter().any(|it| self.lists(token.auth("accessor"), it)) {
                world.violate(ESCALATIONS, format!("{} was not listed", token.name));
            }
        }
    }

    fn is_read_by(&self, world: &mut World, token: &Credential) -> bool {
        token.kind.is_token()
            && world.obtain(Some(token), self.read.clone(), Origin::default()).is_some()
    }
}

/// Reads a secret with every token, and with a new login.
pub(crate) fn check_readers(world: &mut World) -> Option<()> {
    let (namespace, name) = (world.dice.pick(&NAMESPACES), world.dice.pick(&OPEN_ROLES));
    let review = Review::request(world, namespace)?;
    let mut readers = world.record.credentials.clone();
    readers.retain(|token| review.is_read_by(world, token));
    let batch_tokens = readers.extract_if(.., |token| token.kind == Kind::BatchToken).count();
    if !review.lists_batch_tokens(batch_tokens) {
        world.violate(READERS, format!("fewer than {batch_tokens} batch tokens are listed"));
    }
    for token in readers {
        world.events.push("a token that reads");
        if !review.lists(token.auth("accessor"), "grants") {
            world.violate(READERS, format!("{} is not listed", token.name));
        }
    }
    // A CA's clients are not subjects, so the review cannot list them.
    let trusts_ca = review.lists(&(world.mount(namespace, "auth/cert") + "/certs/web"), "grants");
    if trusts_ca && review.response["data"]["complete"] == true {
        world.violate(READERS, "the review is complete although a CA's clients can read".into());
    }
    let login = log_in_as(world, namespace, name)?;
    let role = format!("{}/role/{name}", world.mount(namespace, "auth/approle"));
    let is_listed = [&role, login.auth("entity_id")].iter().any(|id| review.lists(id, "grants"));
    if review.is_read_by(world, &login) && !is_listed {
        world.violate(READERS, format!("neither {role} nor its entity is listed"));
    }
    Some(())
}

/// Tries to get access with a token, and returns the token to read with.
type Attempt = fn(&mut World, &Credential, Namespace) -> Option<Credential>;

/// The ways to get access, each with the paths that it needs.
const ATTEMPTS: &[(&[&str], Attempt)] = &[
    (&["auth/+/users/ada/password"], reset_password),
    (&["auth/+/role/ci/secret-id"], create_secret_id),
    (&["auth/+/role/joe/role-id"], read_role_id),
    (&["+/issue/stored", "+/issuer/default/issue/stored"], issue_certificate),
    (&["sys/policies/acl/own-*", "auth/token/create/own"], write_policy),
    (&["identity/group/name/banned"], delete_group),
];

/// Gives a token only what one of the [`ATTEMPTS`] needs, and lets it try.
pub(crate) fn check_escalation(world: &mut World) -> Option<()> {
    let (namespace, (paths, attempt)) = (world.dice.pick(&NAMESPACES), world.dice.pick(ATTEMPTS));
    let is_deletion = paths[0].starts_with("identity/");
    let capabilities = if is_deletion { "delete" } else { "create read update" };
    let policy = String::from_iter(paths.iter().map(|path| rule(path, capabilities)));
    world.operate(post(format!("{namespace}sys/policies/acl/tool"), json!({"policy": policy})))?;
    let token = match world.dice.one_in(2) {
        true => log_in_as(world, namespace, "dan")?,
        false => world.issue(namespace, json!({"policies": ["tool"]}))?,
    };
    let review = Review::request(world, namespace)?;
    let reader = attempt(world, &token, namespace)?;
    review.check_listed(world, &token, &reader, "an escalation");
    Some(())
}

/// Lets a token lift the restriction of another role, and then log in with that role.
pub(crate) fn check_lifting(world: &mut World) -> Option<()> {
    let at = world.dice.pick(&NAMESPACES);
    let (name, path, capability) = world.dice.pick(&[
        ("dan", "identity/group/name/banned", "delete"),
        ("dan", "sys/policies/acl/banned", "delete"),
        ("dan", "identity/entity/name/dan", "delete"),
        ("eve", "identity/entity/name/eve", "delete"),
        ("eve", "identity/entity/name/eve", "update"),
    ]);
    let role_id = world.path(at, "auth/approle", &format!("role/{name}/role-id"));
    let (home, path) = (world.dice.pick(&[ROOT, at]), [at, path].concat());
    let policy = rule(&path[home.len()..], capability) + &rule(&role_id[home.len()..], "read");
    world.operate(post(format!("{home}sys/policies/acl/lifter"), json!({"policy": policy})))?;
    let token = world.issue(home, json!({"policies": ["lifter"]}))?;
    let review = Review::request(world, at)?;
    let lift = match capability {
        "delete" => delete(path),
        _ => post(path, json!({"disabled": false})),
    };
    world.send(Some(&token), lift)?;
    world.obtain(Some(&token), get(role_id), Origin::new(at, name))?;
    let reader = log_in_with_newest(world)?;
    review.check_listed(world, &token, &reader, "an escalation as another");
    Some(())
}

fn reset_password(world: &mut World, token: &Credential, at: Namespace) -> Option<Credential> {
    set_password_as(world, token, at)?;
    log_in_with_newest(world)
}

fn create_secret_id(world: &mut World, token: &Credential, at: Namespace) -> Option<Credential> {
    let call = post(world.path(at, "auth/approle", "role/ci/secret-id"), json!({}));
    world.obtain(Some(token), call, Origin::new(at, BOUND_ROLE))?;
    log_in_with_newest(world)
}

fn read_role_id(world: &mut World, token: &Credential, at: Namespace) -> Option<Credential> {
    let call = get(world.path(at, "auth/approle", "role/joe/role-id"));
    world.obtain(Some(token), call, Origin::new(at, "joe"))?;
    log_in_with_newest(world)
}

fn issue_certificate(world: &mut World, token: &Credential, at: Namespace) -> Option<Credential> {
    world.obtain(Some(token), certificate_call(world, at, "stored"), Origin::new(at, "stored"))?;
    log_in_with_newest(world)
}

fn write_policy(world: &mut World, token: &Credential, at: Namespace) -> Option<Credential> {
    let policy = json!({"policy": rule("+/data/*", "read")});
    world.send(Some(token), post(format!("{at}sys/policies/acl/own-read"), policy))?;
    let call = post(format!("{at}auth/token/create/own"), json!({"policies": ["own-read"]}));
    world.obtain(Some(token), call, Origin::new(at, "")).map(|_| world.newest())
}

fn delete_group(world: &mut World, token: &Credential, at: Namespace) -> Option<Credential> {
    world.send(Some(token), delete(format!("{at}identity/group/name/banned")))?;
    Some(token.clone())
}

fn log_in_with_newest(world: &mut World) -> Option<Credential> {
    let credential = world.newest();
    world.obtain(None, login_call(world, &credential)?, credential.exchanged())?;
    Some(world.newest())
}

pub(super) fn log_in_as(
    world: &mut World,
    namespace: Namespace,
    name: &'static str,
) -> Option<Credential> {
    world.obtain(None, login_as(world, namespace, name), Origin::new(namespace, name))?;
    Some(world.newest())
}
