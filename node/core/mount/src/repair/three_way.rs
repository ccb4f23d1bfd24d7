//! Compares the old cluster's settings and this cluster's with those of the fork, by field.
//!
//! Every remedy that writes settings is chosen here, so that none undoes a change of this cluster.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Finding, Remedy, Which};
use crate::{EngineError, Storage, trash};

/// A field that the old cluster changed, and that has another value here.
pub struct Difference<'a> {
    /// The field's name.
    pub field: &'a str,
    /// Its value at the fork; `null` if that is unknown.
    pub fork: &'a Value,
    /// Its value in the old cluster.
    pub old: &'a Value,
    /// Its value in this cluster.
    pub current: &'a Value,
    /// Whether this cluster has changed it too, or the fork is unknown.
    pub is_conflict: bool,
}

/// Lists the fields of three JSON objects that the old cluster changed and this cluster lacks.
/// `fork` is `null` if it is unknown, and every difference is then a conflict.
pub fn compare<'a>(fork: &'a Value, old: &'a Value, current: &'a Value) -> Vec<Difference<'a>> {
    let objects = [fork, old, current].into_iter().filter_map(Value::as_object);
    let fields = BTreeSet::from_iter(objects.flat_map(|it| it.keys()).map(String::as_str));
    let difference = |field: &'a str| {
        let (before, theirs, ours) = (&fork[field], &old[field], &current[field]);
        let is_changed = |value: &Value| fork.is_null() || !is_same(before, value);
        (is_changed(theirs) && !is_same(theirs, ours) && !is_alias(current, field)).then(|| {
            let is_conflict = is_changed(ours);
            Difference { field, fork: before, old: theirs, current: ours, is_conflict }
        })
    };
    fields.into_iter().filter_map(difference).collect()
}

/// Whether a field is the deprecated name of a token setting. A read shows such a name only after
/// it was written, and always with the value of the current name.
pub fn is_alias(settings: &Value, field: &str) -> bool {
    !settings[format!("token_{field}")].is_null()
}

/// Returns the names of the fields that conflict, or of those that do not.
pub fn names(differences: &[Difference<'_>], is_conflict: bool) -> Vec<String> {
    let selected = differences.iter().filter(|it| it.is_conflict == is_conflict);
    selected.map(|it| it.field.to_owned()).collect()
}

/// Sets a remedy that writes the fields that only the old cluster changed. If there are none, the
/// remedy reads the object. **The fields must not be secret**, because the command has their values.
pub fn advise_write(
    mut finding: Finding,
    differences: &[Difference<'_>],
    write: impl FnOnce(Vec<(String, String)>) -> Remedy,
) -> Finding {
    finding.consequence += &conflicts(differences);
    let changes = differences.iter().filter(|it| !it.is_conflict);
    let changes = Vec::from_iter(changes.map(|it| (it.field.to_owned(), argument(it.old))));
    let remedy =
        if changes.is_empty() { Remedy::Read(finding.object.clone()) } else { write(changes) };
    finding.remedy(remedy)
}

/// Sets the remedy for a lost value whose object this cluster has changed too. It merges the fields
/// that only the old cluster changed, and shows the value if there are none. `has_credential` counts
/// as such a field, which no read shows.
pub fn advise_merge(
    mut finding: Finding,
    which: Which,
    differences: &[Difference<'_>],
    has_credential: bool,
) -> Finding {
    let is_mergeable = has_credential || differences.iter().any(|it| !it.is_conflict);
    finding.consequence += match is_mergeable {
        true => " This cluster has changed it too; the command keeps those changes.",
        false => " This cluster has changed it too, which `restore -overwrite` undoes.",
    };
    finding.consequence += &conflicts(differences);
    let remedy = if is_mergeable { Remedy::MergeLost } else { Remedy::ShowLost };
    let remedy = remedy(finding.object.clone(), which);
    finding.remedy(remedy)
}

/// Sets the remedy for a lost value whose object this cluster has deleted: it only shows the value.
/// The core adds who deleted the object, and when.
pub fn advise_deleted(finding: Finding, which: Which) -> Finding {
    let remedy = Remedy::ShowLost(finding.object.clone(), which);
    Finding { is_deleted_here: true, ..finding.remedy(remedy) }
}

/// Returns the trash's ID of the last deletion of `name`, if that followed the revision `fork`.
///
/// # Errors
/// As a read.
pub fn deletion_since(
    storage: &mut dyn Storage,
    name: &str,
    fork: u64,
) -> Result<Option<String>, EngineError> {
    let Some(row) = trash::rows(storage, name)?.into_iter().next() else { return Ok(None) };
    let is_newer = storage.get(&row)?.is_some_and(|it| it.revision > fork);
    Ok(row.rsplit('/').next().filter(|_| is_newer).map(str::to_owned))
}

/// Returns a sentence that names the conflicts, or nothing.
fn conflicts(differences: &[Difference<'_>]) -> String {
    match names(differences, true).join(", ") {
        fields if fields.is_empty() => fields,
        fields => format!(" The clusters disagree on {fields}, where this one's value stays."),
    }
}

/// Whether two values are equal. Reads show an empty list or map as `null`, or omit it.
fn is_same(one: &Value, other: &Value) -> bool {
    let is_empty = |value: &Value| match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        _ => value.is_null(),
    };
    one == other || is_empty(one) && is_empty(other)
}

/// Formats a value as an argument of `conclave write`.
fn argument(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(argument)).join(","),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_changes_of_the_old_cluster_differ() {
        let fork = json!({"old": 1, "ours": 1, "both": 1, "same": 1, "dropped": 1, "list": []});
        let old = json!({"old": 2, "ours": 1, "both": 2, "same": 2, "list": null});
        let ours = json!({"old": 1, "ours": 3, "both": 3, "same": 2, "dropped": 1, "list": [1]});
        let found = compare(&fork, &old, &ours);
        assert_eq!(names(&found, false), ["dropped", "old"]);
        assert_eq!(names(&found, true), ["both"]);
        let unknown = compare(&Value::Null, &old, &ours);
        assert_eq!(names(&unknown, true), ["both", "dropped", "list", "old", "ours"]);
    }
}
