//! `conclave run`: starts a command with secrets, and revokes their leases when it exits.

mod files;
mod mask;
#[cfg(target_os = "linux")]
mod namespace;
mod pattern;
mod process;
mod reference;
mod secrets;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use conclave_agent::child::Signals;
use conclave_sdk::Login;
use tokio::process::Command;

use super::login;
use crate::terminal::warn;
use crate::{Context, Failure, Output, values};
use files::Files;
use mask::Mask;
use reference::{Delivery, Reference};
use secrets::Secrets;

#[derive(Args)]
pub(crate) struct Run {
    /// Set a variable to a field of a secret; a PATH alone sets one variable per field
    #[arg(long, value_name = "NAME=PATH#FIELD")]
    env: Vec<String>,
    /// Put a field in an in-memory file, and set the variable to the file's path
    #[arg(long, value_name = "NAME=PATH#FIELD")]
    file: Vec<String>,
    /// Read lines of NAME=PATH#FIELD and NAME=file:PATH#FIELD from this file
    #[arg(long, value_name = "FILE")]
    secrets: Vec<PathBuf>,
    /// Replace the values with *** in the command's output
    #[arg(long)]
    mask: bool,
    /// Log in with this auth method, and revoke the token at exit [default: use the current token]
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// Mount path of the auth method [default: the method's name]
    #[arg(long, value_name = "MOUNT", requires = "method")]
    path: Option<String>,
    /// Pass the token to the command in this variable
    #[arg(long, value_name = "NAME")]
    token_env: Option<String>,
    /// Provide files without a mount namespace, for commands that use sudo, ssh or mount
    #[arg(long)]
    no_mount_namespace: bool,
    /// Only report in the exit code whether a mount namespace can be set up
    #[arg(long, hide = true)]
    probe_mount_namespace: bool,
    /// Settings of the auth method as key=value, such as role=ci jwt_env=ID_TOKEN
    #[arg(value_name = "SETTING")]
    settings: Vec<String>,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Run").field("method", &self.method).finish_non_exhaustive()
    }
}

impl Run {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        if self.probe_mount_namespace {
            return Ok(Output::silent().with_code(u8::from(!files::probe())));
        }
        context.refuse_wrapping()?;
        let mut command = self.command()?;
        let references = reference::collect(&self.secrets, &self.env, &self.file)?;
        if references.is_empty() && self.token_env.is_none() {
            return Err(Failure::local("no secrets specified; use -env, -file or -secrets".into()));
        }
        let login = self.login(context)?;
        let token = if login.is_none() { context.token()? } else { None };
        let has_files = references.iter().any(|reference| reference.delivery == Delivery::File);
        // This must precede the first request, whose name lookup starts a thread.
        let mut files = Files::new(has_files && !self.no_mount_namespace);
        let mut secrets = Secrets::new(context.client().await?, token);
        let mut signals = Signals::listen()
            .map_err(|error| Failure::local(format!("cannot handle signals: {error}")))?;

        let result = async {
            let provide = async {
                secrets.log_in(login).await?;
                self.provide(&references, &mut secrets, &mut files, &mut command).await
            };
            let values = tokio::select! {
                values = provide => values?,
                code = process::interruption(&mut signals) => return Ok(code),
            };
            process::supervise(command, self.mask.then(|| Mask::new(&values)), &mut signals).await
        }
        .await;

        drop(files);
        tokio::select! {
            () = secrets.revoke() => {}
            _ = process::interruption(&mut signals) => warn("interrupted while revoking leases"),
        }
        result.map(|code| Output::silent().with_code(code))
    }

    fn command(&self) -> Result<Command, Failure> {
        let (program, arguments) = self.command.split_first().ok_or_else(|| {
            Failure::local("no command specified; put -- before the command".into())
        })?;
        let mut command = Command::new(program);
        command.args(arguments);
        // With the login's credentials, the command could get a token that outlives it.
        for (name, variable) in self.settings.iter().filter_map(|setting| setting.split_once('=')) {
            if name.ends_with("_env") {
                command.env_remove(variable);
            }
        }
        Ok(command)
    }

    fn login(&self, context: &Context) -> Result<Option<Login>, Failure> {
        let Some(method) = &self.method else {
            let stray = "unexpected argument before --; login settings require -method";
            return if self.settings.is_empty() {
                Ok(None)
            } else {
                Err(Failure::local(stray.into()))
            };
        };
        let mut settings = values::parse(&self.settings, std::io::stdin())?;
        login::fill_in(context, method, &mut settings)?;
        let login = Login::new(method, settings)?.with_mount(self.path.as_ref().unwrap_or(method));
        match login.unknown_settings().keys().next() {
            Some(name) => Err(Failure::local(format!("{method} login: unknown setting {name:?}"))),
            None => Ok(Some(login)),
        }
    }

    /// Reads the secrets and sets the command's variables. Returns the values to mask.
    async fn provide(
        &self,
        references: &[Reference],
        secrets: &mut Secrets,
        files: &mut Files,
        command: &mut Command,
    ) -> Result<Vec<String>, Failure> {
        let mut variables = BTreeMap::new();
        for reference in references {
            for (name, value) in reference.select(secrets.read(reference).await?)? {
                variables.insert(name, (reference.delivery, value));
            }
        }
        if let Some(name) = &self.token_env {
            let token = secrets.token.clone();
            let token =
                token.ok_or_else(|| Failure::local("-token-env requires a token".into()))?;
            variables.insert(name.clone(), (Delivery::Variable, token));
            secrets.keep_token().await;
        }
        for (name, (delivery, value)) in &variables {
            if *delivery == Delivery::File {
                let failed =
                    |error| Failure::local(format!("cannot create the file {name}: {error}"));
                command.env(name, files.add(name, value.as_bytes()).map_err(failed)?);
            } else {
                conclave_dotenv::check_variable(name, value).map_err(Failure::local)?;
                command.env(name, value);
            }
        }
        Ok(variables.into_values().map(|(_, value)| value).chain(secrets.token.clone()).collect())
    }
}
