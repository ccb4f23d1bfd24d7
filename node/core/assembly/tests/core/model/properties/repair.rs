//! The repair of lost writes allows no request that the promoted cluster denied before it.

use std::collections::BTreeMap;

use super::{leak, undo};
use crate::model::actions::roles::{self, MEMBER};
use crate::model::actions::{policies, secrets, sync};
use crate::model::record::Kind;
use crate::model::setup::{INVENTORY, NAMESPACES, Namespace};
use crate::model::world::World;

const NO_GRANT: &str = "a repair grants nothing";

/// What is allowed before a repair.
pub(crate) struct Access {
    /// The secrets that the probes read.
    secrets: Vec<(Namespace, &'static str)>,
    outcomes: BTreeMap<String, bool>,
}

impl Access {
    pub(crate) fn probe(world: &mut World) -> Self {
        let secrets = NAMESPACES.map(|it| (it, secrets::choose(world, it).unwrap_or("a"))).to_vec();
        Self { outcomes: world.on_copy(|world| outcomes(world, &secrets)), secrets }
    }

    pub(crate) fn check_after_repair(self, world: &mut World) {
        let after = world.on_copy(|world| outcomes(world, &self.secrets));
        for (request, is_allowed) in &after {
            match (self.outcomes.get(request) == Some(&true), is_allowed) {
                (false, true) => world.violate(NO_GRANT, format!("now {request}")),
                (false, false) => world.events.push("a denial before a repair"),
                (true, false) => world.events.push("a request that a repair denies"),
                (true, true) => {}
            }
        }
    }
}

/// Tries every credential, login, sync source and rule. Returns whether each gives access.
fn outcomes(world: &World, secrets: &[(Namespace, &str)]) -> BTreeMap<String, bool> {
    let mut outcomes = BTreeMap::from([(format!("{MEMBER} reads"), roles::member_reads(world))]);
    for &(namespace, secret) in secrets {
        let requests = undo::probe(world, namespace, secret, true).into_iter();
        outcomes.extend(requests.map(|(request, it)| (format!("in {namespace:?}, {request}"), it)));
        let sources = sync::sources(world, namespace).into_iter();
        outcomes.extend(sources.map(|path| (format!("{namespace}kv/{path} is synced"), true)));
        let rules = policies::readable(world, namespace).into_iter();
        outcomes.extend(rules.map(|path| (format!("{INVENTORY} allows {namespace}{path}"), true)));
    }
    let links = world.record.credentials.iter().filter(|it| it.kind == Kind::WrappingToken);
    outcomes.extend(links.map(|it| (format!("{} opens", it.name), leak::works(world, it))));
    outcomes
}
