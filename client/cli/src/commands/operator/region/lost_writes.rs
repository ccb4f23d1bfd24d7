//! `conclave operator region lost-writes`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use conclave_sdk::Operation;
use serde_json::{Value, json};

use crate::commands::confirmation::Confirmation;
use crate::{Context, Failure, Output, output, path};

#[derive(Debug, Args)]
pub(crate) struct LostWrites {
    /// Delete the reports, but not the lost values
    #[arg(long)]
    clear: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the values of this namespace that can be restored
    List,
    /// Print a lost value
    Show(Selection),
    /// Restore a lost value; a KV version 2 secret gets a new version
    Restore {
        #[command(flatten)]
        selection: Selection,
        /// Restore a mount to another path, or a secret to another path in its mount
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
        /// Replace the current object
        #[arg(long)]
        overwrite: bool,
        /// Restore it even if policies, groups or other restrictions are missing
        #[arg(long)]
        allow_wider_access: bool,
    },
    /// Permanently erase the lost values at a path
    Purge {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// End the report's alert, until further lost writes arrive
    Acknowledge {
        /// Acknowledge an incomplete report
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
struct Selection {
    /// Select the value with this ID
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Select the version that had this number in the old cluster
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Path as `lost-writes list` shows it
    #[arg(value_name = "PATH")]
    path: String,
}

impl Selection {
    /// The path and parameters of a request.
    fn request(&self, verb: &str) -> Result<(String, BTreeMap<String, String>), Failure> {
        let all = [("id", self.id.clone()), ("version", self.version.map(|it| it.to_string()))];
        let given = all.into_iter().filter_map(|(name, value)| Some((name.into(), value?)));
        Ok((format!("sys/lost-writes/{verb}/{}", path::clean(&self.path)?), given.collect()))
    }
}

impl LostWrites {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let print = |data: &Value, table: fn(&Value) -> Output| match format.is_table() {
            true => table(data),
            false => Output::document(format, data),
        };
        Ok(match &self.action {
            Some(_) if self.clear => {
                return Err(Failure::local("-clear takes no subcommand".into()));
            }
            None if self.clear => {
                api.delete("deleting the reports", PATH).await?;
                Output::success(format, "Deleted the reports of lost writes.")
            }
            None => print(&read_pages(context, PATH, "findings").await?, report),
            Some(Action::List) => {
                print(&read_pages(context, VALUES, "values").await?["values"], values)
            }
            Some(Action::Show(selection)) => {
                let ((route, query), api) =
                    (selection.request("show")?, context.wrapping_api().await?);
                let response =
                    api.call("reading the lost value", Operation::Read, &route, &query, None);
                response.await?.show(format, None)?
            }
            Some(Action::Restore { selection, to, overwrite, allow_wider_access: is_agreed }) => {
                let (route, mut body) = selection.request("restore")?;
                body.extend(
                    to.as_deref().map(path::clean).transpose()?.map(|to| ("to".into(), to)),
                );
                body.extend(overwrite.then(|| ("overwrite".into(), "true".into())));
                body.extend(is_agreed.then(|| ("allow_wider_access".into(), "true".into())));
                let response = api.write("restoring the lost value", &route, &json!(body)).await?;
                let table =
                    |it: &Value| Output::new(format!("Success! Restored {}\n", text(it, "path")));
                print(&response.data, table).with_notes(&response.warning_text())
            }
            Some(Action::Purge { selection, confirmation }) => {
                let ((route, body), path) = (selection.request("purge")?, &selection.path);
                confirmation.ask(context, &format!("Permanently erase lost values at {path}"))?;
                while api.write("purging lost values", &route, &json!(body)).await?.data["more"]
                    == true
                {}
                Output::success(format, &format!("Purged lost values at: {path}"))
            }
            Some(Action::Acknowledge { force }) => {
                let route = format!("{PATH}/acknowledge");
                api.write("acknowledging the report", &route, &json!({"force": force})).await?;
                Output::success(format, "Acknowledged the report of lost writes.")
            }
        })
    }
}

/// The first page, with the items of `list` from all pages.
async fn read_pages(context: &Context, path: &str, list: &str) -> Result<Value, Failure> {
    let (api, missing) = (context.api().await?, || Failure::no_value(path));
    let mut all = api.read(path, &BTreeMap::new()).await?.ok_or_else(missing)?.data;
    while let Some(next) = all["next"].as_str().filter(|next| !next.is_empty()) {
        let page = api.read(path, &[("after".into(), next.into())].into()).await?;
        let page = page.ok_or_else(missing)?.data;
        all[list] = [items(&all[list]), items(&page[list])].concat().into();
        all["next"] = page["next"].clone();
    }
    Ok(all)
}

fn values(list: &Value) -> Output {
    Output::new(match items(list) {
        [] => "Nothing to restore.\n".to_owned(),
        all => table(all, &["Path", "Kind", "Version", "ID"], &["path", "kind", "version", "id"]),
    })
}

fn report(data: &Value) -> Output {
    let [reports, findings, writes] = ["reports", "findings", "writes"].map(|it| items(&data[it]));
    let titles = ["Returned Node", "Epoch", "Lost Entries", "Not Listed", "May Delete Old Data"];
    let mut parts = vec![match reports {
        [] => "No node has reported since a forced promotion.\n".to_owned(),
        _ => table(
            reports,
            &titles,
            &["node", "epoch", "entries", "omitted", "may_delete_set_aside"],
        ),
    }];
    parts.extend(findings.iter().map(|it| {
        let [severity, status, object] =
            ["severity", "status", "namespace+object"].map(|name| text(it, name));
        let lines = ["consequence", "error", "command"].into_iter().filter(|name| it[name] != "");
        let lines = lines.flat_map(|name| ["  ".to_owned(), text(it, name) + "\n"]);
        format!("{object} ({severity}, {})\n{}", status.replace('_', " "), String::from_iter(lines))
    }));
    // Only a complete report has findings for all storage keys. Older servers have no findings.
    if !writes.is_empty() && (findings.is_empty() || data["complete"] != true) {
        let fields = ["namespace+mount+key", "operation", "epoch", "nodes"];
        parts.push(table(writes, &["Path", "Operation", "Epoch", "Nodes"], &fields));
    }
    // `incomplete` includes the warnings of the nodes.
    let of_nodes = reports.iter().filter(|_| data["incomplete"].is_null());
    let of_nodes = of_nodes.map(|it| (text(it, "node"), &it["warnings"]));
    let all = of_nodes.chain([("the report is incomplete".to_owned(), &data["incomplete"])]);
    let warnings = all.flat_map(|(source, list)| {
        items(list).iter().map(move |it| format!("warning: {source}: {}\n", output::plain(it)))
    });
    Output::new(parts.join("\n")).with_notes(&String::from_iter(warnings))
}

fn table(objects: &[Value], titles: &[&str], fields: &[&str]) -> String {
    let row = |object| Vec::from_iter(fields.iter().map(|field| text(object, field)));
    output::table(titles, &Vec::from_iter(objects.iter().map(row)))
}

/// The text of a field, or of several that `+` joins.
fn text(object: &Value, fields: &str) -> String {
    let values = fields.split('+').map(|field| &object[field]).filter(|value| !value.is_null());
    output::printable(&String::from_iter(values.map(output::plain)))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

const PATH: &str = "sys/storage/raft/region/lost-writes";
const VALUES: &str = "sys/lost-writes/values";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_report_lists_the_writes_beside_its_findings() {
        let mut data = json!({
            "reports": [{"node": "east", "warnings": ["too late"]}],
            "findings": [{"object": "secret/found"}],
            "writes": [{"mount": "secret/", "key": "unrepaired", "operation": "write"}],
            "complete": false, "incomplete": ["east: too late"],
        });
        let Output { text, notes, .. } = report(&data);
        assert!(text.contains("secret/found") && text.contains("secret/unrepaired"), "{text}");
        assert_eq!(notes.matches("too late").count(), 1, "{notes}");
        data["complete"] = true.into();
        assert!(!report(&data).text.contains("secret/unrepaired"));
    }
}
