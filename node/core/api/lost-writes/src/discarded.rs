//! Reports the mounts and namespaces that exist only in the old cluster's trash.
//!
//! They are not offered for a restore: an operator removed them, and a lost value never expires.

use conclave_barrier::NamespaceId;
use conclave_kernel::mounts::disabled;
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, restorable};
use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};
use conclave_routes::trash::{Container, Kind};

use crate::area::{Area, AreaContext};
use crate::layout::id_of;

/// Returns the repair hook for the trash entries that only the old cluster has.
pub fn repairs() -> Vec<Area> {
    vec![Area::new("trash/entries", report)]
}

fn report(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let Some(entry) = lost.decode::<Entry>()?.filter(|_| lost.fate == Fate::Absent) else {
        return Ok(());
    };
    let (noun, directory) = match Kind::of(&entry.kind).container() {
        Some(Container::Mount) => ("mount", "sys/mounts"),
        Some(Container::Auth) => ("mount", "sys"),
        Some(Container::Namespace) => ("namespace", "sys/namespaces"),
        None => return Ok(()),
    };
    // The trash's record has the ID as its first field, as does Protobuf's wrapper for bytes.
    let record = restorable::record_row(&entry).segments.join("/");
    let id = id_of(&lost.old.rows().load::<Vec<u8>>(&record)?.unwrap_or_default())?;
    let is_known = cx.kernel.mounts.at(cx.tx)?.by_id(&id).is_some()
        || disabled::load(cx.tx, &id)?.is_some()
        || cx.kernel.namespaces.at(cx.tx)?.by_id(NamespaceId(id)).is_some();
    if !is_known {
        let object = format!("{directory}/{}", entry.name.trim_end_matches('/'));
        let text = format!(
            "The old cluster moved a {noun} that this cluster lacks to its trash. Only the \
             set-aside data has its contents; if you need them, export it before you acknowledge the \
             report, because `May Delete Old Data` is true from then on."
        );
        let finding =
            Finding::new(Severity::Warning, Status::NeedsOperator, "discarded", object, text);
        lost.report(finding.remedy(Remedy::ExportOldData));
    }
    Ok(())
}
