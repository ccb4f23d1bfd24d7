//! The passwords that a restore forgets.

use conclave_mount::{EngineError, Storage, UndoneChanges};

use crate::records::{Connection, StaticRole, connection_row, static_role_row};

pub(crate) fn rotations(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> Result<(), EngineError> {
    UndoneChanges::each_row(storage, "config", |name, connection: Connection| {
        undone.add_rotation(&connection_row(name), connection.account.rotated_ms);
    })?;
    UndoneChanges::each_row(storage, "static-roles", |name, role: StaticRole| {
        undone.add_rotation(&static_role_row(name), role.account.rotated_ms);
    })
}
