//! The state of a case. Its methods send requests, and keep the record and the transcript.

use std::collections::{BTreeMap, BTreeSet};

use conclave_core::ErrorCode;
use serde_json::{Value, json};

use super::cluster::{Call, Cluster, post};
use super::dice::Dice;
use super::record::{Credential, Kind, Origin, Password, Record};
use super::setup::{self, NAMESPACES, Namespace, Person, ROOT};
use super::timeline::{Past, Revocation};

pub(super) struct Violation {
    pub(super) property: &'static str,
    /// The circumstance by which a known failure is recognized.
    pub(super) cause: Option<&'static str>,
    pub(super) evidence: String,
}

pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) record: Record,
    pub(super) past: Past,
    pub(super) dice: Dice,
    pub(super) people: BTreeMap<(Namespace, &'static str), Person>,
    /// The mounts that are now at `PATH-moved`.
    pub(super) moved: BTreeSet<(Namespace, &'static str)>,
    pub(super) transcript: Vec<String>,
    /// What has happened, for the check that a run was not vacuous.
    pub(super) events: Vec<&'static str>,
    /// Those of the current step.
    pub(super) violations: Vec<Violation>,
}

impl World {
    pub(super) fn new() -> Self {
        let mut world = Self {
            cluster: Cluster::new(),
            record: Record::default(),
            past: Past::default(),
            dice: Dice::new(0),
            people: BTreeMap::new(),
            moved: BTreeSet::new(),
            transcript: Vec::new(),
            events: Vec::new(),
            violations: Vec::new(),
        };
        setup::populate(&mut world);
        world
    }

    /// Fails the case after this step.
    pub(super) fn violate(&mut self, property: &'static str, evidence: String) {
        self.violate_after(None, property, evidence);
    }

    /// Like [`Self::violate`], but the case continues if `cause` is that of a known failure. The
    /// record must therefore stay valid.
    pub(super) fn violate_after(
        &mut self,
        cause: Option<&'static str>,
        property: &'static str,
        evidence: String,
    ) {
        self.violations.push(Violation { property, cause, evidence });
    }

    /// Records that access was given again, so that no earlier revocation of it has to hold.
    pub(super) fn grant(&mut self, access: Revocation) {
        self.record.acknowledged.revocations.remove(&access);
        if let Some((_, lost)) = &mut self.past.old {
            lost.revocations.remove(&access);
        }
    }

    /// Runs `probe` on a copy of the cluster, so that its requests change nothing.
    pub(super) fn on_copy<T>(&mut self, probe: impl FnOnce(&Self) -> T) -> T {
        let copy = self.cluster.freeze();
        let original = std::mem::replace(&mut self.cluster, copy);
        let outcome = probe(self);
        self.cluster = original;
        outcome
    }

    /// Adds a line to the transcript, with names in place of credentials.
    pub(super) fn note(&mut self, line: &str) {
        let named = self.record.credentials.iter().filter(|it| it.kind != Kind::SharedLogin);
        let line = named.fold(line.to_owned(), |line, it| line.replace(&it.secret, &it.name));
        self.transcript.push(format!("     {line:.400}"));
    }

    /// The current name of a mount within its namespace.
    pub(super) fn mount(&self, namespace: Namespace, mount: &'static str) -> String {
        let suffix = if self.moved.contains(&(namespace, mount)) { "-moved" } else { "" };
        format!("{mount}{suffix}")
    }

    /// The current full path of something in a mount.
    pub(super) fn path(&self, namespace: Namespace, mount: &'static str, rest: &str) -> String {
        format!("{namespace}{}/{rest}", self.mount(namespace, mount))
    }

    /// Chooses a credential that may still work.
    pub(super) fn choose(&self, filter: impl Fn(&Credential) -> bool) -> Option<Credential> {
        self.choose_any(|it| filter(it) && !self.record.spent.contains(&it.id))
    }

    pub(super) fn choose_any(&self, filter: impl Fn(&Credential) -> bool) -> Option<Credential> {
        let mut all = self.record.credentials.iter();
        let id = self.dice.among(all.clone().filter(|it| filter(it)).map(|it| it.id))?;
        all.find(|it| it.id == id).cloned()
    }

    /// Chooses a token with the policy `admin`, and a namespace in which it is valid.
    pub(super) fn actor(&self) -> Option<(Credential, Namespace)> {
        let namespace = self.dice.pick(&NAMESPACES);
        Some((self.actor_in(namespace)?, namespace))
    }

    pub(super) fn actor_in(&self, namespace: Namespace) -> Option<Credential> {
        self.choose(|it| {
            it.kind.is_token()
                && [ROOT, namespace].contains(&it.origin.namespace)
                && it.response["auth"]["policies"].to_string().contains("admin")
        })
    }

    /// Sends a request with the root token, which never leaks.
    pub(super) fn operate(&mut self, call: Call) -> Option<Value> {
        let token = self.cluster.bench.root_token.clone();
        self.exchange("root", Some(&token), &call)
    }

    /// Sends a request whose response has nothing to record.
    pub(super) fn send(&mut self, token: Option<&Credential>, call: Call) -> Option<Value> {
        let name = token.map_or("anonymous", |token| &token.name);
        self.exchange(name, token.map(|token| token.secret.as_str()), &call)
    }

    /// Sends a request, and records what its response reveals to the token and the other sources.
    pub(super) fn obtain(
        &mut self,
        token: Option<&Credential>,
        call: Call,
        mut origin: Origin,
    ) -> Option<Value> {
        let mut response = self.send(token, call)?;
        // `cubbyhole/response` returns a wrapped response as a string.
        if let Some(inner) = response["data"]["response"].as_str() {
            response = serde_json::from_str(inner).unwrap();
        }
        origin.sources.extend(token.map(|token| token.id));
        for password in Password::all_in(&response["data"]["data"]) {
            self.record.seen.extend(origin.sources.iter().map(|id| (*id, password.clone())));
        }
        if let Some((kind, secret)) = Kind::find(&response) {
            self.add(kind, secret, origin, &response);
        }
        Some(response)
    }

    /// Creates a token that descends from no other credential.
    pub(super) fn issue(&mut self, namespace: Namespace, body: Value) -> Option<Credential> {
        let response = self.operate(post(format!("{namespace}auth/token/create"), body))?;
        let (kind, secret) = Kind::find(&response)?;
        self.add(kind, secret, Origin::new(namespace, ""), &response);
        Some(self.newest())
    }

    pub(super) fn add(&mut self, kind: Kind, secret: &str, origin: Origin, response: &Value) {
        let name = format!("{kind:?}{}", self.record.credentials.len() + 1);
        self.transcript.last_mut().unwrap().push_str(&format!(" -> {name}"));
        let (id, secret, response) = (self.dice.roll(), secret.to_owned(), response.clone());
        self.record.credentials.push(Credential { id, name, kind, secret, origin, response });
    }

    pub(super) fn newest(&self) -> Credential {
        self.record.credentials.last().unwrap().clone()
    }

    fn exchange(&mut self, name: &str, token: Option<&str>, call: &Call) -> Option<Value> {
        let result = self.cluster.send(token, call);
        let mut words = vec![format!("{name}: {} {}", call.operation.name(), call.path)];
        words.extend((call.body != json!({})).then(|| call.body.to_string()));
        words.extend(call.certificate.clone());
        words.extend(call.is_wrapped.then(|| "(wrapped)".to_owned()));
        if let Err(error) = &result {
            words.push(format!("-> {}", error.message));
            if error.code == ErrorCode::Internal {
                self.violate("no request causes an internal error", format!("{} did", call.path));
            }
        }
        self.note(&words.join(" "));
        result.ok()
    }
}
