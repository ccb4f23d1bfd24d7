//! The tables of people and accounts.

use serde_json::Value;

use crate::commands::review::{items, joined, table_or};
use crate::output::{columns, plain};
use crate::{Failure, Format, Output, Response};

/// The response as a document, or as `table` renders its data.
pub(super) fn show(
    format: Format,
    response: &Response,
    table: impl FnOnce(&Value) -> String,
) -> Result<Output, Failure> {
    if format.is_table() {
        return Ok(Output::new(table(&response.data)).with_notes(&response.warning_text()));
    }
    response.show(format, None)
}

pub(super) fn people(data: &Value) -> String {
    let all = || items(&data["keys"]).map(|key| &data["key_info"][plain(key)]);
    let rows = all().map(|person| {
        let mut name = text(&person["name"]);
        if all().filter(|other| other["name"] == person["name"]).count() > 1 {
            name = format!("{name} ({})", text(&person["id"]));
        }
        vec![name, status(person), names(&person["roles"]), logins(person)]
    });
    let empty = "Nobody is here yet; run `conclave people invite NAME`.";
    table_or(empty, &["Name", "Status", "Roles", "Logins"], &Vec::from_iter(rows))
}

pub(super) fn person(data: &Value) -> String {
    let own = [
        ("Status", status(data)),
        ("Logins", logins(data)),
        ("Sessions", plain(&data["sessions"])),
        ("ID", text(&data["id"])),
    ];
    with_access(data, own)
}

/// A name, the non-empty `details`, and the roles and paths.
pub(super) fn with_access(data: &Value, details: [(&str, String); 4]) -> String {
    let flag = |field: &str| if data[field] == true { "yes" } else { "no" }.to_owned();
    let access = [
        (
            "Second factor",
            if data["person"] == false { String::new() } else { flag("second_factor") },
        ),
        ("Administrator", flag("administrator")),
        ("Roles", names(&data["roles"])),
        ("Policies", names(&data["policies"])),
    ];
    let rows = [("Name", text(&data["name"]))].into_iter().chain(details).chain(access);
    let rows =
        rows.filter(|(_, value)| !value.is_empty()).map(|(key, value)| vec![key.into(), value]);
    let paths = items(&data["paths"]).map(|it| vec![text(&it["path"]), names(&it["capabilities"])]);
    let is_partial = data["complete"] == false && data["sessions"] == 0;
    let empty = if is_partial {
        "Their access is unknown until they sign in."
    } else {
        "No access to any secret."
    };
    let paths = table_or(empty, &["Path", "Capabilities"], &Vec::from_iter(paths));
    format!("{}\n{paths}", columns(&Vec::from_iter(rows)))
}

pub(super) fn names(list: &Value) -> String {
    Some(joined(list, ", ")).filter(|text| !text.is_empty()).unwrap_or_else(|| "none".into())
}

pub(super) fn logins(person: &Value) -> String {
    names(&items(&person["logins"]).map(|it| text(&it["path"]) + &text(&it["name"])).collect())
}

/// A string without control characters, because identity providers let users choose their names.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().replace(char::is_control, "?")
}

fn status(person: &Value) -> String {
    text(&person["status"]).replace('_', " ")
}
