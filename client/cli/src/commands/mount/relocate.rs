//! `move`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::kind::Kind;
use crate::{Api, Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Relocate {
    /// Mount path
    #[arg(value_name = "SOURCE")]
    source: String,
    /// New mount path
    #[arg(value_name = "DESTINATION")]
    destination: String,
}

impl Relocate {
    pub(crate) async fn run(&self, kind: Kind, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let full = |argument: &str| -> Result<String, Failure> {
            let mount = kind.mount(argument)?;
            Ok(if kind == Kind::Auth { format!("auth/{mount}/") } else { format!("{mount}/") })
        };
        let (from, to) = (full(&self.source)?, full(&self.destination)?);
        let api = context.api().await?;
        let action = format!("moving {} {from} to {to}", kind.name());
        let response =
            api.write(&action, "sys/remount", &json!({ "from": from, "to": to })).await?;
        let id = response.data.get("migration_id").and_then(Value::as_str).unwrap_or_default();
        wait_for_migration(&api, id).await?;
        let what = kind.name();
        Ok(Output::message(
            format,
            &format!("Success! Finished moving {what} {from} to {to}, with migration ID {id}"),
        ))
    }
}

/// Polls until the migration has finished.
async fn wait_for_migration(api: &Api, id: &str) -> Result<(), Failure> {
    let path = format!("sys/remount/status/{id}");
    for _ in 0..POLLS_MAX {
        let response = api.read(&path, &BTreeMap::new()).await?.unwrap_or_default();
        let status =
            response.data.get("migration_info").and_then(|info| info.get("status")?.as_str());
        match status {
            Some("success") => return Ok(()),
            Some("in-progress") => std::thread::sleep(PAUSE),
            _ => {
                return Err(Failure::Server(format!("migration {id} failed; see the server log")));
            }
        }
    }
    Err(Failure::Server(format!("migration {id} is still running; read {path} for its status")))
}

const PAUSE: Duration = Duration::from_secs(1);
/// 15 minutes.
const POLLS_MAX: u32 = 900;
