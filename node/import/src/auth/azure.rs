//! The `azure` auth method.
//!
//! ```text
//! config  role/NAME  wal/ID
//! ```

use super::token_fields::role_body;
use crate::engines::azure::{ROOT_ROTATION, write_config};
use crate::grants::Login;
use crate::providers::{OUTDATED, each_log_entry, name_role};
use crate::{Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    write_config(mount, CONFIG)?;
    mount.source.each("role/", |name, role| {
        let body = role_body(role, ROLE)?;
        mount.refuse_unread_restrictions(role)?;
        mount.write(&format!("role/{name}"), &body)
    })?;
    each_log_entry(&mount.source, |entry| {
        Err(if entry.kind == ROOT_ROTATION { OUTDATED } else { entry.unknown() })
    })
}

fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    name_role(login, "role")
}

const CONFIG: &[Rule] = &[
    Rule::Same(&["resource", "max_retries"]),
    Rule::Nanoseconds(&["retry_delay", "max_retry_delay"]),
];

const ROLE: &[Rule] = &[Rule::NonZero(&[
    "bound_service_principal_ids",
    "bound_group_ids",
    "bound_subscription_ids",
    "bound_resource_groups",
    "bound_locations",
    "bound_scale_sets",
])];
