//! The paths that quotas cover.

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::quotas::{self, TEXT_BYTES_MAX};
use conclave_kernel::{Error, Kernel, system_route};

/// Canonicalizes a quota's path. It must be a namespace or within a mount, because a quota that
/// matches nothing would go unnoticed.
pub(crate) fn canonical(
    kernel: &Kernel,
    tx: &mut Transaction,
    requested: &str,
    role: &str,
) -> Result<String, Error> {
    let invalid = || {
        Error::invalid(
            "invalid mount path; expected a mount or a path below one, optionally ending in '*'",
        )
    };
    let (stem, star) = match requested.strip_suffix('*') {
        Some(stem) => (stem, "*"),
        None => (requested.trim_end_matches('/'), ""),
    };
    if requested.is_empty() && role.is_empty() {
        return Ok(String::new());
    }
    let segments = stem.strip_suffix('/').unwrap_or(stem);
    if stem.len() > TEXT_BYTES_MAX || conclave_mount::path::check(segments).is_err() {
        return Err(invalid());
    }
    let with_slash = [stem, "/"].concat();
    let namespaces = kernel.namespaces.at(tx)?;
    let (namespace, inside) = namespaces.split(&with_slash);
    if let Some(namespace) = namespace {
        kernel.enter(tx, namespace.id()?)?;
    }
    let table = kernel.mounts.at(tx)?;
    kernel.enter(tx, NamespaceId::ROOT)?;
    let is_mount_path =
        inside.is_empty() || table.get(inside).is_some() || BUILT_IN.contains(&inside);
    let is_mount = star.is_empty() && is_mount_path;
    let is_auth = is_mount && table.get(inside).is_some_and(|mount| mount.is_auth());
    if !role.is_empty() && !is_auth {
        return Err(Error::invalid("a quota with a 'role' requires the path of an auth mount"));
    }
    if is_mount {
        return Ok(with_slash);
    }
    let inside = inside.strip_suffix('/').unwrap_or(inside);
    if table.find(inside).is_none() && !system_route::is_system_path(inside) {
        return Err(invalid());
    }
    Ok([&quotas::fold_whole_path(kernel, stem), star].concat())
}

/// System paths that count as mounts.
const BUILT_IN: [&str; 3] = ["sys/", "auth/token/", "identity/"];
