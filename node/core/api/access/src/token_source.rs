//! The user or role that issued a token. Deleting it revokes nothing.

use std::collections::BTreeMap;

use conclave_kernel::mounts::MountRecord;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, Kernel, authorization};
use conclave_mount::effects::Action;

use crate::declared::Declared;
use crate::directory::is_live;
use crate::reader::Reader;

/// Returns the path pattern of an auth method's users or roles, such as `users/:username`. Returns
/// `None` if no login route declares one.
pub(crate) fn pattern(kernel: &Kernel, mount: &MountRecord) -> Option<&'static str> {
    let routes = Declared::of_mount(kernel, mount);
    routes.iter().filter(|it| it.effects.action == Action::Login).find_map(|it| it.effects.object)
}

/// Returns the path of the user or role that issued a token, by filling a [`pattern`] from the
/// token's metadata. Returns `None` if the metadata lacks a parameter of the pattern.
pub(crate) fn path(pattern: &str, metadata: &BTreeMap<String, String>) -> Option<String> {
    let parts = pattern.split('/').map(|part| match part.strip_prefix([':', '*']) {
        Some(key) => metadata.get(key).map(String::as_str),
        None => Some(part),
    });
    Some(parts.collect::<Option<Vec<_>>>()?.join("/"))
}

/// Returns whether a token is valid, and its entity is neither disabled nor deleted.
pub(crate) fn is_usable(reader: &mut Reader<'_>, token: &TokenRecord) -> Result<bool, Error> {
    let (kernel, now_ms) = (reader.kernel, reader.now_ms);
    let table = kernel.namespaces.at(&mut reader.tx)?;
    let home = table.by_id(token.namespace()?).cloned().unwrap_or_default();
    Ok(is_live(reader, token)?
        && authorization::token_acl(kernel, token, &home, now_ms, &mut reader.tx).is_ok())
}
