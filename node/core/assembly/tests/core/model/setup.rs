//! What exists when a case begins. Both namespaces have the same contents.

use conclave_otp::{Algorithm, Totp, decode_key};
use serde_json::{Value, json};

use super::cluster::text;
use super::record::Password;
use super::world::World;

/// A namespace's path prefix.
pub(super) type Namespace = &'static str;
pub(super) const ROOT: Namespace = "";
pub(super) const TEAM: Namespace = "team/";
pub(super) const NAMESPACES: [Namespace; 2] = [ROOT, TEAM];

pub(super) const MOUNTS: [&str; 6] =
    ["kv", "db", "pki", "auth/approle", "auth/userpass", "auth/cert"];
/// The first two exist at the start. `config` is also the name of a route.
pub(super) const SECRETS: [&str; 4] = ["a", "config", "b", "dir/c"];

/// The userpass user. She has no policies apart from those of her groups.
pub(super) const USER: &str = "ada";
pub(super) const PASSWORD: &str = "secret";
pub(super) const PASSWORD_HASH: &str =
    "$2a$04$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/2";
/// The AppRole that requires a secret ID.
pub(super) const BOUND_ROLE: &str = "ci";
/// AppRoles without secret IDs. They replace further users, whose password hashing is slow.
/// At the start, `bob` needs MFA, `dan` is in the group `banned`, and `eve` is disabled.
pub(super) const OPEN_ROLES: [&str; 4] = ["bob", "dan", "eve", "joe"];
/// Each has an entity of the same name.
pub(super) const PEOPLE: [&str; 6] = [USER, BOUND_ROLE, "bob", "dan", "eve", "joe"];

/// A policy that is only ever narrowed.
pub(super) const INVENTORY: &str = "inventory";
/// What it may read at the start. These paths depend on no mount.
pub(super) const INVENTORY_PATHS: [&str; 3] = ["sys/mounts", "sys/auth", "sys/policies/acl/admin"];

/// An entity with its authenticator.
pub(super) struct Person {
    pub(super) entity_id: String,
    pub(super) alias_id: String,
    pub(super) mfa_method_id: String,
    totp_url: String,
}

impl Person {
    pub(super) fn mfa_payload(&self, now_ms: u64) -> Value {
        let key = self.totp_url.split(['?', '&']).find_map(|it| it.strip_prefix("secret="));
        let algorithm = Algorithm::named("SHA1").unwrap();
        let totp = Totp { algorithm, digits: 6, period_s: 30, skew: 0 };
        let code = totp.code(&decode_key(key.unwrap()).unwrap(), now_ms / 30_000);
        json!({&self.mfa_method_id: [code.to_string()]})
    }
}

/// A policy rule. `capabilities` are separated by spaces.
pub(super) fn rule(path: &str, capabilities: &str) -> String {
    format!("path {path:?} {{ capabilities = {:?} }}\n", Vec::from_iter(capabilities.split(' ')))
}

/// The text of [`INVENTORY`] that allows reads of only the paths in `readable`.
pub(super) fn inventory_policy(readable: &[&str]) -> String {
    let rules = INVENTORY_PATHS
        .map(|path| rule(path, if readable.contains(&path) { "read list" } else { "list" }));
    rules.concat()
}

/// Restricts a rule to clients in a network.
pub(super) fn only_from(network: &str, rule: &str) -> String {
    rule.replace('}', &format!("\nconditions {{ source_cidrs = [{network:?}] }} }}"))
}

/// The path at which a mount is enabled and disabled.
pub(super) fn mount_route(mount: &str) -> String {
    format!("sys/{}{mount}", if mount.starts_with("auth/") { "" } else { "mounts/" })
}

pub(super) fn populate(world: &mut World) {
    world.cluster.bench.write("sys/config/trash", &json!({"retention": "7d"})).unwrap();
    world.cluster.bench.write("sys/namespaces/team", &json!({})).unwrap();
    for namespace in NAMESPACES {
        let mut setup = Setup { world, namespace };
        setup.policies();
        setup.mounts();
        setup.certificates();
        setup.people();
    }
    world.cluster.tick();
    world.issue(ROOT, json!({"policies": ["admin"]})).unwrap();
}

struct Setup<'a> {
    world: &'a mut World,
    namespace: Namespace,
}

impl Setup<'_> {
    fn write(&self, path: &str, body: Value) -> Value {
        let written = self.world.cluster.bench.write(&format!("{}{path}", self.namespace), &body);
        written.unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    fn policies(&self) {
        let all = rule("*", "create read update delete list sudo");
        for (name, policy) in [
            ("office-admin", only_from("10.0.0.0/8", &all)),
            ("admin", all),
            ("readers", rule("+/data/*", "read") + &rule("team/+/data/*", "read")),
            ("banned", rule("+/data/*", "deny")),
            (INVENTORY, inventory_policy(&INVENTORY_PATHS)),
        ] {
            self.write(&format!("sys/policies/acl/{name}"), json!({"policy": policy}));
        }
        let role = json!({"allowed_policies_glob": "own-*", "orphan": true});
        self.write("auth/token/roles/own", role);
    }

    fn mounts(&self) {
        for mount in MOUNTS {
            let kind = if mount == "kv" { "kv-v2" } else { mount.trim_start_matches("auth/") };
            self.write(&mount_route(mount), json!({"type": kind}));
        }
        // A lockout after failed probes would hide a credential that still works.
        for method in ["approle", "userpass"] {
            let tuning = json!({"user_lockout_config": {"lockout_disable": true}});
            self.write(&format!("sys/auth/{method}/tune"), tuning);
        }
        for name in &SECRETS[..2] {
            let password = Password::generate(&self.world.dice).to_string();
            let data = json!({"db": {"host": "first", "password": password}});
            self.write(&format!("kv/data/{name}"), json!({"data": data}));
        }
    }

    fn certificates(&self) {
        let root = json!({"common_name": "root", "key_type": "ec", "ttl": "760h"});
        let root = self.write("pki/root/generate/internal", root);
        for (name, no_store) in [("stored", false), ("unstored", true)] {
            let role = json!({"allow_any_name": true, "key_type": "ec", "no_store": no_store});
            self.write(&format!("pki/roles/{name}"), role);
        }
        let role = json!({"certificate": root["certificate"], "token_policies": "admin"});
        self.write("auth/cert/certs/web", role);
    }

    fn people(&mut self) {
        self.write("auth/userpass/users/ada", json!({"password_hash": PASSWORD_HASH}));
        self.write("auth/approle/role/ci", json!({"role_id": "ci", "token_policies": "admin"}));
        for name in OPEN_ROLES {
            let role = json!({
                "role_id": name,
                "bind_secret_id": false,
                "token_bound_cidrs": "10.0.0.0/8",
                "token_policies": "readers,tool",
            });
            self.write(&format!("auth/approle/role/{name}"), role);
        }
        let method = self.write("identity/mfa/method/totp", json!({"issuer": "a", "qr_size": 0}));
        let mounts = self.world.cluster.inspect(&format!("{}sys/auth", self.namespace)).unwrap();
        for name in PEOPLE {
            let mount = &mounts[if name == USER { "userpass/" } else { "approle/" }];
            let person = self.person(name, &mount["accessor"], text(&method["method_id"]));
            self.world.people.insert((self.namespace, name), person);
        }
        let id = |name| &self.world.people[&(self.namespace, name)].entity_id;
        for (name, member) in [("readers", USER), ("banned", "dan")] {
            let group = json!({"name": name, "policies": name, "member_entity_ids": id(member)});
            self.write("identity/group", group);
        }
        let mfa = json!({"mfa_method_ids": method["method_id"], "identity_entity_ids": id("bob")});
        self.write("identity/mfa/login-enforcement/mfa", mfa);
        self.write("identity/entity/name/eve", json!({"disabled": true}));
    }

    fn person(&self, name: &str, accessor: &Value, method_id: &str) -> Person {
        let id = self.write("identity/entity", json!({"name": name}))["id"].take();
        let alias = json!({"name": name, "canonical_id": id, "mount_accessor": accessor});
        let alias_id = text(&self.write("identity/entity-alias", alias)["id"]).into();
        let owner = json!({"method_id": method_id, "entity_id": id});
        let key = self.write("identity/mfa/method/totp/admin-generate", owner);
        let (entity_id, totp_url) = (text(&id).into(), text(&key["url"]).into());
        Person { entity_id, alias_id, mfa_method_id: method_id.into(), totp_url }
    }
}
