//! `plugin register`.

use clap::Args;
use serde_json::json;

use super::CATALOG;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Register {
    /// SHA-256 of the file, in hex
    #[arg(long, value_name = "SUM")]
    sha256: String,
    /// Name of the file in the plugin directory [default: the plugin's name]
    #[arg(long, value_name = "FILE")]
    command: Option<String>,
    /// Semantic version [default: the one that the plugin reports]
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    /// Argument of the program; can be repeated
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    args: Vec<String>,
    /// Environment variable of the program; can be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Namespaces that may use it, such as root,team/* [default: unchanged, at first *]
    #[arg(long, value_name = "LIST")]
    allowed_namespaces: Option<String>,
    /// Type (auth, database or secret) and name. Without a type, the server detects it
    #[arg(value_name = "[TYPE] NAME", num_args = 1..=2, required = true)]
    plugin: Vec<String>,
}

impl Register {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let name = self.plugin.last().map_or("", String::as_str);
        let mut body = json!({
            "command": self.command.as_deref().unwrap_or(name),
            "sha256": self.sha256,
            "version": self.version.as_deref().unwrap_or_default(),
            "args": self.args,
            "env": self.env,
        });
        if let Some(allowed) = &self.allowed_namespaces {
            body["allowed_namespaces"] = json!(allowed);
        }
        let (action, path) =
            (format!("registering plugin {name}"), format!("{CATALOG}/{}", self.plugin.join("/")));
        let response = context.api().await?.write(&action, &path, &body).await?;
        let done = format!("Success! Registered plugin: {name}");
        Ok(Output::message(format, &done).with_notes(&response.warning_text()))
    }
}
