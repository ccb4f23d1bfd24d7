//! Tables of plans and items. Names and errors come from other systems, so all text is escaped.

use conclave_conventions::exit;
use conclave_conventions::output::{self, Output};
use conclave_routes::sync::{
    AttributeChange, Counts, Item, ItemId, Items, PlanAction, PlanItem, Status,
};
use serde::Serialize;
use serde_json::{Value, json};

/// A plan's changes and errors, and a line that counts them.
pub(crate) fn plan(items: &[PlanItem]) -> String {
    let changes =
        items.iter().filter(|item| item.action != PlanAction::None || item.note.is_some());
    let rows = changes.map(|PlanItem { id, version, action, error, note, changes, .. }| {
        let (name, region, note) = (id.name.clone(), id.region.clone(), note.clone());
        let version = versions(*version, 0);
        [
            label(action),
            name,
            region,
            source(id),
            version,
            attributes(changes),
            note.unwrap_or_default(),
            error.clone(),
        ]
    });
    let table =
        table(["Action", "Name", "Region", "Source", "Version", "Changes", "Note", "Error"], rows);
    let count = |action| items.iter().filter(|item| item.action == action).count();
    let [create, update, delete] =
        [PlanAction::Create, PlanAction::Update, PlanAction::Delete].map(count);
    let [same, errors] = [PlanAction::None, PlanAction::Error].map(count);
    let adopt = match count(PlanAction::Adopt) {
        0 => String::new(),
        count => format!(" {count} to adopt and overwrite,"),
    };
    let waiting = [(PlanAction::Hold, "held"), (PlanAction::Keep, "orphaned")]
        .map(|(action, label)| (count(action), label));
    let waiting = waiting.iter().filter(|(count, _)| *count > 0);
    let waiting =
        Vec::from_iter(waiting.map(|(count, label)| format!(" {count} {label},"))).concat();
    format!(
        "{table}Plan: {create} to create, {update} to update,{adopt} {delete} to delete,{waiting} {same} unchanged, \
         {errors} with errors.\n"
    )
}

/// The attributes that a write changes, on one line.
pub(crate) fn attributes(changes: &[AttributeChange]) -> String {
    let text = |value: &Value| if value.is_null() { "none".into() } else { value.to_string() };
    let change =
        |it: &AttributeChange| format!("{}: {} -> {}", it.attribute, text(&it.from), text(&it.to));
    Vec::from_iter(changes.iter().map(change)).join(", ")
}

/// The items, and a line that counts them.
pub(crate) fn items(items: &[Item]) -> String {
    let rows = items.iter().map(
        |Item { id, version, synced_version, status, updated_at, error, note }| {
            let (name, region) = (id.name.clone(), id.region.clone());
            let (version, updated) =
                (versions(*version, *synced_version), time(updated_at.as_deref()));
            let note = note.clone().unwrap_or_default();
            [name, region, source(id), version, label(status), updated, note, error.clone()]
        },
    );
    let table =
        table(["Name", "Region", "Source", "Version", "Status", "Updated", "Note", "Error"], rows);
    let usual =
        [Status::Synced, Status::Pending, Status::Removing, Status::Skipped, Status::Failed];
    let rare = [Status::Held, Status::Orphaned, Status::Retained]
        .into_iter()
        .filter(|it| count(items, *it) > 0);
    let counts = usual.into_iter().chain(rare);
    let counts = counts.map(|status| format!("{} {}", count(items, status), label(&status)));
    format!("{table}Items: {}.\n", Vec::from_iter(counts).join(", "))
}

/// A table and an empty line; nothing without rows. Columns without any value are left out.
pub(crate) fn table<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows = Vec::from_iter(rows);
    if rows.is_empty() {
        return String::new();
    }
    let used = Vec::from_iter((0..N).filter(|&at| rows.iter().any(|row| !row[at].is_empty())));
    let cells = rows.iter().map(|row| used.iter().map(|&at| escaped(&row[at])).collect());
    output::table(&Vec::from_iter(used.iter().map(|&at| titles[at])), &Vec::from_iter(cells)) + "\n"
}

fn source(id: &ItemId) -> String {
    match id.key.as_deref().unwrap_or_default() {
        "" => id.source.clone(),
        key => format!("{}#{key}", id.source),
    }
}

/// Formats the source's version, after the synced one if that differs. 0 stands for none.
fn versions(wanted: u64, synced: u64) -> String {
    match (wanted, synced) {
        (0, 0) => String::new(),
        (only, 0) | (0, only) => only.to_string(),
        _ if wanted == synced => wanted.to_string(),
        _ => format!("{synced} -> {wanted}"),
    }
}

/// Formats a time without its fraction of a second.
pub(crate) fn time(time: Option<&str>) -> String {
    time.map(|time| format!("{time:.19}Z")).unwrap_or_default()
}

/// Returns the name of a status or an action in the API.
pub(crate) fn label(variant: &impl Serialize) -> String {
    output::plain(&json!(variant))
}

/// Explains why the cluster sends nothing; empty if it does send.
pub(crate) fn held_note(held: Option<&str>) -> String {
    let note = |reason| format!("warning: syncs are on hold, so nothing is sent: {reason}\n");
    held.map(escaped).map(note).unwrap_or_default()
}

/// Explains what waits for a user in these counts; empty if nothing does.
pub(crate) fn waiting_note(counts: &[Counts]) -> String {
    let held = counts.iter().any(|it| it.held > 0).then_some(HELD);
    let orphaned = counts.iter().any(|it| it.orphaned > 0).then_some(ORPHANED);
    let retained = counts.iter().any(|it| it.retained > 0).then_some(RETAINED);
    let detached = counts.iter().any(|it| it.detached > 0).then_some(DETACHED);
    [held, orphaned, retained, detached].into_iter().flatten().collect()
}

/// Sets the exit code of a server error if `has_failed`.
pub(crate) fn failing(output: Output, has_failed: bool) -> Output {
    output.with_code(if has_failed { exit::SERVER_ERROR } else { exit::SUCCESS })
}

pub(crate) fn count(items: &[Item], status: Status) -> usize {
    items.iter().filter(|item| item.status == status).count()
}

/// Builds the document that `-format=json` prints for all pages of a destination's items.
pub(crate) fn document(all: &Items) -> Value {
    json!({"counts": all.counts, "held": all.held, "identity": all.identity, "items": all.items})
}

/// Escapes control characters, also line breaks, which could imitate another row.
pub fn escaped(text: &str) -> String {
    let shown =
        |it: char| if it.is_control() { it.escape_default().to_string() } else { it.into() };
    text.chars().map(shown).collect()
}

pub(crate) const HELD: &str = "warning: held items are not synced, because their copies may be newer \
    than the restored values\nhint: write the current values, or overwrite the copies with `conclave \
    sync reconcile -release-held DESTINATION`\n";
pub(crate) const RETAINED: &str = "warning: retained copies are not deleted, because they exceed \
    max_deletions\nhint: bring their secrets back, or delete them with `conclave sync reconcile \
    -release-deletions DESTINATION`\n";
const DETACHED: &str = "warning: detached sources send nothing, because their mount is disabled\n\
    hint: `conclave doctor` shows the command that attaches or removes each\n";
const ORPHANED: &str = "warning: orphaned copies have had no source since a restore or promotion\nhint: \
    read them back with `conclave sync import` if the platform allows that, or delete them with \
    `conclave sync reconcile -delete-orphaned DESTINATION`\n";
