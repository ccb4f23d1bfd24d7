//! The `kubernetes` auth method.
//!
//! ```text
//! config  role/NAME
//! ```

use super::token_fields::role_body;
use crate::grants::Login;
use crate::providers::{name_role, write_config};
use crate::{Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    write_config(mount, "config", CONFIG)?;
    mount.source.each("role/", |name, role| {
        let body = role_body(role, ROLE)?;
        mount.refuse_unread_restrictions(role)?;
        mount.write(&format!("role/{name}"), &body)
    })
}

fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    name_role(login, "role")
}

const CONFIG: &[Rule] = &[
    Rule::NonZero(&[
        "host -> kubernetes_host",
        "ca_cert -> kubernetes_ca_cert",
        "token_reviewer_jwt",
        "pem_keys",
        "issuer",
        "disable_local_ca_jwt",
        "use_annotations_as_alias_metadata",
    ]),
    Rule::Flags(&["disable_iss_validation"]),
];

const ROLE: &[Rule] = &[Rule::NonZero(&[
    "bound_service_account_names",
    "bound_service_account_namespaces",
    "bound_service_account_namespace_selector",
    "audience",
    "alias_name_source",
])];
