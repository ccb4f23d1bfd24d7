//! `conclave project`: projects, their environments and their members.

mod keys;
mod lifecycle;
mod roles;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use conclave_sdk::Operation;
use serde_json::Value;

use crate::{Api, Context, Failure, Format, Output, Response, output};

#[derive(Debug, Subcommand)]
pub(crate) enum Project {
    /// Create a project with its environments and roles; existing secrets are kept
    #[command(after_help = "Example:\n  conclave project create -environments=dev,prod shop")]
    Create(lifecycle::Create),
    /// Add an environment to a project
    AddEnvironment(lifecycle::AddEnvironment),
    /// List your projects
    List,
    /// Show a project's environments, people and applications
    Show(Name),
    /// Show the keys of all environments side by side
    Keys(Name),
    /// Copy keys to another environment, after a preview
    #[command(after_help = "Example:\n  conclave project promote -from=dev -to=prod shop API_URL")]
    Promote(keys::Promote),
    /// Give a role to a person or an application
    #[command(after_help = "Examples:
  conclave project grant shop/dev:write ben
  conclave project grant -application shop/prod:read ci")]
    Grant(roles::Assignment),
    /// Revoke a role, or all roles if ROLE is a project's name
    #[command(after_help = "Examples:
  conclave project revoke shop/dev:write ben
  conclave project revoke -application shop ci")]
    Revoke(roles::Assignment),
    /// Delete a project's roles and applications; its secrets are kept
    Delete(lifecycle::Delete),
}

impl Project {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        context.refuse_wrapping()?;
        context.allow_long_requests();
        let (format, api) = (context.format()?, &context.api().await?);
        match self {
            Self::Create(create) => create.run(api, format).await,
            Self::AddEnvironment(add) => add.run(api, format).await,
            Self::List => list(api, format).await,
            Self::Show(name) => report(format, &name.read(api, "").await?, details),
            Self::Keys(name) => report(format, &name.read(api, "/keys").await?, keys::table),
            Self::Promote(promote) => promote.run(api, context).await,
            Self::Grant(assignment) => assignment.grant(api, context).await,
            Self::Revoke(assignment) => assignment.revoke(api, format).await,
            Self::Delete(delete) => delete.run(api, context).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Name {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    project: String,
}

impl Name {
    /// The project's API path, followed by `suffix`.
    fn route(&self, suffix: &str) -> Result<String, Failure> {
        let name = &self.project;
        if name.is_empty() || name.contains(['/', ':']) {
            return Err(Failure::local(format!("{name:?} is not a project's name, such as shop")));
        }
        Ok(format!("sys/projects/{name}{suffix}"))
    }

    async fn read(&self, api: &Api, suffix: &str) -> Result<Response, Failure> {
        let action = format!("reading project {}", self.project);
        api.call(&action, Operation::Read, &self.route(suffix)?, &BTreeMap::new(), None).await
    }
}

async fn list(api: &Api, format: Format) -> Result<Output, Failure> {
    let query = BTreeMap::new();
    let response = api.call("listing projects", Operation::List, "sys/projects/", &query, None);
    report(format, &response.await?, |data| {
        let projects = data["key_info"].as_object().into_iter().flatten();
        let rows: Vec<_> =
            projects.map(|(name, it)| vec![name.clone(), joined(&it["environments"])]).collect();
        match rows.is_empty() {
            true => "You have no projects.\n".into(),
            false => output::table(&["Project", "Environments"], &rows),
        }
    })
}

fn details(project: &Value) -> String {
    let row = |it: &Value| {
        let kind = it["kind"].as_str().unwrap_or("application");
        vec![output::plain(&it["name"]), kind.into(), joined(&it["roles"])]
    };
    let rows: Vec<_> =
        items(&project["members"]).chain(items(&project["applications"])).map(row).collect();
    let members = match rows.is_empty() {
        _ if project["can_manage"] != true => "Only the project's admins see its members.\n".into(),
        true => "No members yet. Add one with `conclave project grant`.\n".into(),
        false => output::table(&["Member", "Kind", "Roles"], &rows),
    };
    format!("{}\n{members}", environments(project))
}

fn environments(project: &Value) -> String {
    let row = |name: &Value| {
        let [project, name] = [&project["name"], name].map(output::plain);
        vec![name.clone(), format!("secret/{project}/{name}")]
    };
    let rows: Vec<_> = items(&project["environments"]).map(row).collect();
    output::table(&["Environment", "Secret"], &rows)
}

/// Prints `text` in the table format, and the whole response in the others.
fn report(
    format: Format,
    response: &Response,
    text: impl FnOnce(&Value) -> String,
) -> Result<Output, Failure> {
    match format.is_table() {
        true => Ok(Output::new(text(&response.data)).with_notes(&response.warning_text())),
        false => response.show(format, None),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn joined(list: &Value) -> String {
    Vec::from_iter(items(list).map(output::plain)).join(", ")
}
