//! Shows who made a change, without revealing a parent namespace's tokens to its tenants.

use conclave_kernel::endpoint::Context;
use conclave_kernel::trash::Actor;
use conclave_kernel::{Error, namespaces};

/// The namespaces whose tokens a caller may see.
pub(crate) struct Viewer {
    home: Vec<u8>,
    ancestors: Vec<Vec<u8>>,
}

impl Viewer {
    pub(crate) fn of(cx: &mut Context<'_>) -> Result<Self, Error> {
        let home = namespaces::stored_id(cx.call.location.namespace.id()?);
        Ok(Self { home, ancestors: cx.allowed_ancestors()? })
    }

    /// The display name and entity ID to show.
    pub(crate) fn identify<'a>(&self, actor: &'a Actor) -> (String, &'a str) {
        if actor.namespace == self.home || *actor == Actor::default() {
            (actor.name.clone(), &actor.entity_id)
        } else if self.ancestors.contains(&actor.namespace) {
            (format!("{} (parent namespace)", actor.name), &actor.entity_id)
        } else {
            ("(parent namespace)".into(), "")
        }
    }
}
