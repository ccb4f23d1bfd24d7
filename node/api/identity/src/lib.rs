//! `identity/…`: who is behind tokens, whichever way they log in, and what that gives them.
//!
//! ```text
//! identity/entities/<id>                          an entity; `entity-names` finds it by name
//! identity/entity-aliases/<id>                    what a mount calls it; `entity-alias-names` finds it
//! identity/told/<alias id>                        what the mount told of it at the last login
//! identity/groups/<id>, identity/group-aliases/<id>          the same for groups
//! identity/{memberships,members,old-rosters}/…    who is in which group: see `membership.rs`
//! identity/merged/<id>                            the entity that another one became part of
//! identity/disabled-mounts/<accessor>             a method whose aliases are being swept
//! identity/{mfa,mfa-keys/<id>}                    second factors: see `mfa/mod.rs`
//! ```
//!
//! A token has an entity's id. What the entity and its groups give is worked out once for each state
//! of the `authority` row, which whoever may change the rights of an entity that is there rewrites; so
//! a request reads no row of these, and what changes counts on every node at once. A login that makes
//! an entity changes nobody's rights, and one that finds everything as it was writes nothing here.

// The order to read in.
mod holder;
mod log_in;

mod entities;
mod entity_aliases;
mod group_aliases;
mod groups;
mod lists;
mod lookup;
mod merge;
mod views;

pub(crate) mod mfa;
pub(crate) mod oidc;

// What the above stands on.
mod checks;
mod membership;
mod record;
mod shelf;
mod sweep;
mod told;

pub(crate) use holder::{Holder, holder, untold_holder};
pub(crate) use lists::count_entities;
pub(crate) use log_in::{log_in, renew_groups};
pub(crate) use sweep::{note_disabled, sweep_step};

use conclave_mount::Operation::{self, Delete, List, Read, Write};
use conclave_ports::Ports;

use crate::routes::Ask;
use crate::routes::CoreRoute;
use crate::routes::Handler::Now;
use crate::routes::Kind::{Reads, WritesRows};
use crate::uuid::format_uuid;
use crate::{Error, Response};

/// A new id.
fn make_id(ports: &Ports) -> String {
    format_uuid(&ports.random())
}

type Serve = fn(&mut Ask<'_>) -> Result<Response, Error>;

const fn reads(
    pattern: &'static str,
    operation: Operation,
    serve: Serve,
    help: &'static str,
) -> CoreRoute {
    CoreRoute::new(pattern, operation, Reads, Now(serve), help)
}

const fn writes(
    pattern: &'static str,
    operation: Operation,
    serve: Serve,
    help: &'static str,
) -> CoreRoute {
    CoreRoute::new(pattern, operation, WritesRows, Now(serve), help)
}

pub(crate) const ROUTES: &[CoreRoute] = &[
    writes("identity/entity", Write, entities::write, "Create or update an entity.")
        .takes(&[entities::ENTITY]),
    reads("identity/entity/id", List, lists::entities_by_id, "List entity IDs."),
    reads("identity/entity/id/:id", Read, entities::read_by_id, "Read an entity."),
    writes("identity/entity/id/:id", Write, entities::write_by_id, "Update an entity.")
        .takes(&[entities::ENTITY]),
    writes("identity/entity/id/:id", Delete, entities::delete_by_id, "Delete an entity."),
    reads("identity/entity/name", List, lists::entities_by_name, "List entity names."),
    reads("identity/entity/name/*name", Read, entities::read_by_name, "Read an entity."),
    writes(
        "identity/entity/name/*name",
        Write,
        entities::write_by_name,
        "Create or update an entity.",
    )
    .takes(&[entities::ENTITY]),
    writes("identity/entity/name/*name", Delete, entities::delete_by_name, "Delete an entity."),
    writes("identity/entity/batch-delete", Write, entities::delete_batch, "Delete entities.")
        .takes(&[entities::BATCH]),
    writes("identity/entity/merge", Write, merge::merge, "Merge entities into another entity.")
        .takes(&[merge::MERGE]),
    writes(
        "identity/entity-alias",
        Write,
        entity_aliases::write,
        "Create or update an entity alias.",
    )
    .takes(&[entity_aliases::ALIAS]),
    reads("identity/entity-alias/id", List, lists::entity_aliases, "List entity alias IDs."),
    reads("identity/entity-alias/id/:id", Read, entity_aliases::read_by_id, "Read an alias."),
    writes("identity/entity-alias/id/:id", Write, entity_aliases::write_by_id, "Update an alias.")
        .takes(&[entity_aliases::ALIAS]),
    writes(
        "identity/entity-alias/id/:id",
        Delete,
        entity_aliases::delete_by_id,
        "Delete an alias.",
    ),
    writes("identity/group", Write, groups::write, "Create or update a group.")
        .takes(&[groups::GROUP]),
    reads("identity/group/id", List, lists::groups_by_id, "List group IDs."),
    reads("identity/group/id/:id", Read, groups::read_by_id, "Read a group."),
    writes("identity/group/id/:id", Write, groups::write_by_id, "Update a group.")
        .takes(&[groups::GROUP]),
    writes("identity/group/id/:id", Delete, groups::delete_by_id, "Delete a group."),
    reads("identity/group/name", List, lists::groups_by_name, "List group names."),
    reads("identity/group/name/*name", Read, groups::read_by_name, "Read a group."),
    writes("identity/group/name/*name", Write, groups::write_by_name, "Create or update a group.")
        .takes(&[groups::GROUP]),
    writes("identity/group/name/*name", Delete, groups::delete_by_name, "Delete a group."),
    writes("identity/group-alias", Write, group_aliases::write, "Create or update a group alias.")
        .takes(&[group_aliases::ALIAS]),
    reads("identity/group-alias/id", List, lists::group_aliases, "List group alias IDs."),
    reads("identity/group-alias/id/:id", Read, group_aliases::read_by_id, "Read an alias."),
    writes("identity/group-alias/id/:id", Write, group_aliases::write_by_id, "Update an alias.")
        .takes(&[group_aliases::ALIAS]),
    writes("identity/group-alias/id/:id", Delete, group_aliases::delete_by_id, "Delete an alias."),
    reads("identity/lookup/entity", Write, lookup::entity, "Look up an entity.")
        .takes(&[lookup::LOOKUP]),
    reads("identity/lookup/group", Write, lookup::group, "Look up a group.")
        .takes(&[lookup::LOOKUP]),
];
