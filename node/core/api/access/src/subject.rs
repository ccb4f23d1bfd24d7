//! The entities, groups, roles and tokens whose access is reviewed.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, identity};
use conclave_policy::IdentityView;
use serde_json::{Value, json};

use crate::template::Assumed;

/// The names of the kinds in requests and responses.
pub(crate) const KINDS: [&str; 4] = ["entity", "group", "role", "token"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Entity,
    Group,
    /// An auth method's role, user, group mapping or configuration.
    Role,
    /// A role from whose policies the token's creator chooses.
    TokenRole,
    Token,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Entity => "entity",
            Self::Group => "group",
            Self::Role | Self::TokenRole => "role",
            Self::Token => "token",
        }
    }
}

#[derive(Clone)]
pub(crate) struct Subject {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// An entity's or group's ID, a role's path or a token's accessor.
    pub(crate) id: String,
    /// The policies that do not come from a group.
    pub(crate) direct_policies: Vec<String>,
    /// Until [`Self::resolve`], it may lack group policies that do not matter to the review.
    pub(crate) policies: BTreeSet<String>,
    /// Its direct groups, as indexes into `Groups`.
    pub(crate) groups: Vec<usize>,
    /// Until [`Self::resolve`], it lacks aliases and groups.
    pub(crate) entity: Option<IdentityView>,
    /// The aliases of an entity whose name is generated.
    pub(crate) alias_ids: Vec<String>,
    /// Set for a token that inherits restrictions from its creators.
    pub(crate) inheriting: Option<Box<TokenRecord>>,
    pub(crate) bound_cidrs: Vec<String>,
    /// Whether it is a token role whose tokens can be given an entity.
    pub(crate) assigns_entities: bool,
    /// The identity values that every login with this role has.
    pub(crate) known: Assumed,
    is_resolved: bool,
}

impl Subject {
    pub(crate) fn new(kind: Kind, name: String, id: String, policies: Vec<String>) -> Self {
        Self {
            kind,
            name,
            id,
            policies: policies.iter().cloned().collect(),
            direct_policies: policies,
            groups: Vec::new(),
            entity: None,
            alias_ids: Vec::new(),
            inheriting: None,
            bound_cidrs: Vec::new(),
            assigns_entities: false,
            known: Assumed::new(),
            is_resolved: false,
        }
    }

    /// Whether it stands for callers whose identities are unknown.
    pub(crate) fn is_collective(&self) -> bool {
        !matches!(self.kind, Kind::Entity | Kind::Token)
    }

    /// Loads its entity's whole identity, which costs several reads.
    pub(crate) fn resolve(&mut self, tx: &mut Transaction) -> Result<(), Error> {
        if !std::mem::replace(&mut self.is_resolved, true)
            && let Some(entity) = &mut self.entity
            && let Some(identity) = identity::resolve(tx, &entity.id)?
        {
            *entity = identity.view;
            self.policies.extend(identity.policies);
        }
        Ok(())
    }

    /// The login names that identify an entity whose own name is generated.
    pub(crate) fn aliases(&self, tx: &mut Transaction) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        for id in &self.alias_ids {
            names.extend(identity::ENTITY_ALIASES.load(tx, id)?.map(|alias| alias.name));
        }
        Ok(names)
    }

    pub(crate) fn view(&self, namespace: &str, aliases: &[String]) -> Value {
        let mut view = json!({"kind": self.kind.name(), "namespace": namespace, "name": self.name, "id": self.id});
        if !aliases.is_empty() {
            view["aliases"] = aliases.into();
        }
        view
    }
}

/// The policies that an identity or login with these names gets. It never gets `root`.
pub(crate) fn assignable(mut names: Vec<String>) -> Vec<String> {
    names.iter_mut().for_each(|name| *name = name.trim().to_lowercase());
    names.retain(|name| name != conclave_policy::ROOT_POLICY);
    names
}
