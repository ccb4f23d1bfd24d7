//! The handlers of `identity/` for entities, groups and aliases. The kernel stores the records.

mod cleanup;
mod entities;
mod entity_aliases;
mod group_aliases;
mod groups;
mod lists;
mod lookup;
mod member_lists;
mod merge;
mod views;

use conclave_kernel::endpoint::{Endpoint, delete, get, list, post};

pub use cleanup::{note_disabled, note_restored, note_suspended, sweep};
pub use lists::count_entities;

/// The routes of entities, groups and aliases.
pub fn routes() -> Vec<Endpoint> {
    vec![
        post("identity/entity", "Create or update an entity.", entities::write)
            .controls()
            .stores_settings(),
        list("identity/entity/id", "List entity IDs.", lists::entities_by_id),
        get("identity/entity/id/:id", "Read an entity.", entities::read_by_id),
        post("identity/entity/id/:id", "Update an entity.", entities::write_by_id)
            .controls()
            .stores_settings(),
        delete("identity/entity/id/:id", "Delete an entity.", entities::delete_by_id),
        list("identity/entity/name", "List entity names.", lists::entities_by_name),
        get("identity/entity/name/*name", "Read an entity.", entities::read_by_name),
        post("identity/entity/name/*name", "Create or update an entity.", entities::write_by_name)
            .controls()
            .stores_settings(),
        delete("identity/entity/name/*name", "Delete an entity.", entities::delete_by_name),
        post("identity/entity/batch-delete", "Delete entities.", entities::delete_batch).removes(),
        post("identity/entity/merge", "Merge entities into another entity.", merge::merge),
        post("identity/entity-alias", "Create or update an entity alias.", entity_aliases::write)
            .controls()
            .stores_settings(),
        list("identity/entity-alias/id", "List entity alias IDs.", lists::entity_aliases),
        get("identity/entity-alias/id/:id", "Read an alias.", entity_aliases::read_by_id),
        post("identity/entity-alias/id/:id", "Update an alias.", entity_aliases::write_by_id)
            .controls()
            .stores_settings(),
        delete("identity/entity-alias/id/:id", "Delete an alias.", entity_aliases::delete_by_id),
        post("identity/group", "Create or update a group.", groups::write)
            .controls()
            .stores_settings(),
        list("identity/group/id", "List group IDs.", lists::groups_by_id),
        get("identity/group/id/:id", "Read a group.", groups::read_by_id),
        post("identity/group/id/:id", "Update a group.", groups::write_by_id)
            .controls()
            .stores_settings(),
        delete("identity/group/id/:id", "Delete a group.", groups::delete_by_id),
        list("identity/group/name", "List group names.", lists::groups_by_name),
        get("identity/group/name/*name", "Read a group.", groups::read_by_name),
        post("identity/group/name/*name", "Create or update a group.", groups::write_by_name)
            .controls()
            .stores_settings(),
        delete("identity/group/name/*name", "Delete a group.", groups::delete_by_name),
        post("identity/group-alias", "Create or update a group alias.", group_aliases::write)
            .controls()
            .stores_settings(),
        list("identity/group-alias/id", "List group alias IDs.", lists::group_aliases),
        get("identity/group-alias/id/:id", "Read an alias.", group_aliases::read_by_id),
        post("identity/group-alias/id/:id", "Update an alias.", group_aliases::write_by_id)
            .controls()
            .stores_settings(),
        delete("identity/group-alias/id/:id", "Delete an alias.", group_aliases::delete_by_id),
        post("identity/lookup/entity", "Look up an entity.", lookup::entity).read_only(),
        post("identity/lookup/group", "Look up a group.", lookup::group).read_only(),
    ]
}

/// Clients send empty strings for omitted fields.
fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}
