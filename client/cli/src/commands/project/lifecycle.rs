//! `conclave project create`, `add-environment` and `delete`.

use clap::Args;
use serde_json::{Value, json};

use super::{Name, environments, items, joined, report};
use crate::commands::confirmation::Confirmation;
use crate::{Api, Context, Failure, Format, Output, output, terminal};

#[derive(Debug, Args)]
pub(crate) struct Create {
    #[command(flatten)]
    target: Target,
    /// Names of the environments, separated by commas [default: dev,staging,prod]
    #[arg(long, value_name = "NAMES")]
    environments: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct AddEnvironment {
    #[command(flatten)]
    target: Target,
    /// Name of the new environment
    #[arg(value_name = "ENVIRONMENT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    environment: String,
}

#[derive(Debug, Args)]
struct Target {
    #[command(flatten)]
    name: Name,
    /// Give access to the groups, login roles and tokens that already name the new policies
    #[arg(long)]
    adopt: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Create {
    pub(super) async fn run(&self, api: &Api, format: Format) -> Result<Output, Failure> {
        let names = self.environments.as_ref();
        let body = names.map_or_else(|| json!({}), |names| json!({"environments": names}));
        self.target.write(api, format, body).await
    }
}

impl AddEnvironment {
    pub(super) async fn run(&self, api: &Api, format: Format) -> Result<Output, Failure> {
        // A misspelled name must not create another project.
        self.target.name.read(api, "").await?;
        self.target.write(api, format, json!({"environments": [self.environment]})).await
    }
}

impl Target {
    async fn write(&self, api: &Api, format: Format, mut body: Value) -> Result<Output, Failure> {
        let (name, route) = (&self.name.project, self.name.route("")?);
        body["adopt"] = self.adopt.into();
        report(
            format,
            &api.write(&format!("writing project {name}"), &route, &body).await?,
            |data| {
                let heading = match data["created"] == true {
                    true => format!("Success! Created project {name}."),
                    false => format!("Project {name} has these environments."),
                };
                let kept = match joined(&data["kept"]).as_str() {
                    "" => String::new(),
                    names => format!(" Kept the existing secrets of {names}."),
                };
                format!("{heading}{kept}\n\n{}", environments(data))
            },
        )
    }
}

impl Delete {
    pub(super) async fn run(&self, api: &Api, context: &Context) -> Result<Output, Failure> {
        let (name, project) = (&self.name.project, self.name.read(api, "").await?.data);
        let losses = [("members", "their roles"), ("applications", "their credentials and tokens")];
        for (field, loss) in losses {
            let names = Vec::from_iter(items(&project[field]).map(|it| output::plain(&it["name"])));
            if !names.is_empty() {
                terminal::warn(&format!("these {field} lose {loss}: {}", names.join(", ")));
            }
        }
        self.confirmation.ask(context, &format!("Delete project {name}, but keep its secrets"))?;
        let response =
            api.delete(&format!("deleting project {name}"), &self.name.route("")?).await?;
        report(context.format()?, &response, |data| {
            let command =
                |it| format!("  conclave kv metadata delete secret/{name}/{}\n", output::plain(it));
            format!(
                "Success! Deleted project {name}.\nIts secrets are kept, and a new project of this \
                 name gets them. To delete them:\n{}",
                items(&data["kept"]).map(command).collect::<String>()
            )
        })
    }
}
