//! The log line and audit records of a rotation or repair that no request started.

use std::sync::Arc;

use conclave_audit::{NamespacePart, Record, RequestPart, ResponsePart};
use conclave_barrier::NamespaceId;

use super::entry::Mounted;
use crate::ids::format_uuid;
use crate::mounts::{BuiltIn, MountRecord};
use crate::{Kernel, namespaces};

/// Logs a committed rotation of `object`, which is relative to `mount` or else a system path.
///
/// A rotation does not depend on the audit devices, because an external system may already have the
/// new password.
pub async fn log_rotation(
    kernel: &Kernel,
    id: NamespaceId,
    mount: Option<&Arc<MountRecord>>,
    object: &str,
) {
    let path = &[mount.map_or("", |mount| &mount.path), object].concat();
    let table = kernel.namespaces.current();
    let namespace = table.path_of(id).unwrap_or_default();
    tracing::info!(namespace, path, "rotated a credential automatically");
    audit(kernel, "rotate", id, mount, path).await;
}

/// Audits the committed repair of a lost write. A revocation does not depend on the audit devices.
pub async fn log_repair(
    kernel: &Kernel,
    id: NamespaceId,
    mount: Option<&Arc<MountRecord>>,
    path: &str,
) {
    audit(kernel, "repair", id, mount, path).await;
}

async fn audit(
    kernel: &Kernel,
    operation: &'static str,
    id: NamespaceId,
    mount: Option<&Arc<MountRecord>>,
    path: &str,
) {
    let table = kernel.namespaces.current();
    let namespace = table.path_of(id).unwrap_or_default();
    let devices = kernel.audit_devices.applied();
    let Some(devices) = devices.filter(|devices| !devices.audit.is_silent()) else { return };
    let mount = mount.cloned().map_or(Mounted::System(BuiltIn::at(path)), Mounted::Mount);
    let id = &namespaces::display_id(if id == NamespaceId::ROOT { &[] } else { &id.0 });
    let request = RequestPart {
        id: &format_uuid(&kernel.ports.random()),
        operation,
        mount: mount.part(),
        namespace: NamespacePart { id, path: namespace },
        path,
        ..RequestPart::default()
    };
    let record = Record { time_ms: kernel.wall_ms(), request, ..Record::default() };
    let held = devices.audit.hold_request(&record);
    if devices.audit.response_after(held, &record, &ResponsePart::default()).await.is_err() {
        tracing::error!(namespace, operation, "no audit device recorded this operation");
    }
}
