//! The passwords that a restore forgets.

use conclave_mount::{EngineError, Storage, Undone};

use crate::records::{Connection, StaticRole, connection_row, static_role_row};

pub(crate) fn rotations(storage: &mut dyn Storage, undone: &mut Undone) -> Result<(), EngineError> {
    Undone::each_row(storage, "config", |name, connection: Connection| {
        undone.add_rotation(&connection_row(name), connection.account.rotated_ms);
    })?;
    Undone::each_row(storage, "static-roles", |name, role: StaticRole| {
        undone.add_rotation(&static_role_row(name), role.account.rotated_ms);
    })
}
