//! `plugin reload`.

use clap::Args;
use conclave_sdk::Notice;
use serde_json::json;

use super::{CATALOG, TYPES};
use crate::{Api, Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Reload {
    /// Name of the plugin
    #[arg(long, value_name = "NAME", required_unless_present = "mounts")]
    plugin: Option<String>,
    /// Type of the plugin [default: every type]
    #[arg(long = "type", value_name = "TYPE", value_parser = TYPES)]
    kind: Option<String>,
    /// Reload the plugins of these mounts instead; can be repeated
    #[arg(long, value_name = "PATH", value_delimiter = ',', conflicts_with_all = ["plugin", "kind"])]
    mounts: Vec<String>,
    /// Accepted for compatibility; a reload always applies to the whole cluster
    #[arg(long, value_name = "SCOPE", value_parser = ["global"])]
    scope: Option<String>,
}

impl Reload {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let mut body = json!({"scope": self.scope.as_deref().unwrap_or_default()});
        let (route, subject) = if let Some(name) = &self.plugin {
            let kind = self.kind.as_deref().unwrap_or("unknown");
            (format!("{kind}/{name}"), format!("plugin: {name}"))
        } else {
            body["mounts"] = json!(self.mounts);
            ("backend".to_owned(), format!("mounts: [{}]", self.mounts.join(" ")))
        };
        let path = format!("sys/plugins/reload/{route}");
        let api = context.api().await?;
        let response = api.write("reloading plugins", &path, &body).await?;
        if Notice::NothingReloaded.is_in(&response.warnings) {
            // A script that installs a plugin may reload it before its first mount exists.
            if !self.is_registered(&api).await {
                let message = format!("no plugins were reloaded: found no {subject}");
                return Err(Failure::Server(message));
            }
            return Ok(Output::silent().with_notes(&response.warning_text()));
        }
        let done = format!("Success! Reloaded {subject}");
        Ok(Output::message(format, &done).with_notes(&response.warning_text()))
    }

    async fn is_registered(&self, api: &Api) -> bool {
        let Ok(Some(catalog)) = api.read(CATALOG, &[].into()).await else { return false };
        let kinds = TYPES.iter().filter(|kind| self.kind.as_deref().is_none_or(|it| it == **kind));
        let mut names = kinds.filter_map(|kind| catalog.data[*kind].as_array()).flatten();
        names.any(|name| name.as_str() == self.plugin.as_deref())
    }
}
