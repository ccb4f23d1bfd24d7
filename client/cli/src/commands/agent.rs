//! `conclave agent` and `conclave proxy`.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use conclave_agent::internal::{env_templates, render_config};
use conclave_agent::{Config, Mode, Source};
use conclave_sdk::internal::has_safeguards;
use conclave_workstation::internal::can_run_code;
use serde_json::json;

use crate::{Context, Failure, Output, Style, terminal};

#[derive(Debug, Args)]
pub(crate) struct Agent {
    #[command(flatten)]
    daemon: Daemon,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Args)]
pub(crate) struct Daemon {
    /// Configuration file or directory; can be repeated [default: the text in CONCLAVE_AGENT_CONFIG]
    #[arg(long, value_name = "PATH")]
    config: Vec<PathBuf>,
    /// Exit once the sinks and templates are written
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    exit_after_auth: Option<bool>,
    /// trace, debug, info, warn or error [env: CONCLAVE_LOG_LEVEL]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// standard or json [env: CONCLAVE_LOG_FORMAT]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Also write the log to this file
    #[arg(long, value_name = "FILE")]
    log_file: Option<String>,
    /// Rotate the log file at this size
    #[arg(long, value_name = "BYTES")]
    log_rotate_bytes: Option<u64>,
    /// Rotate the log file at this age [default: 24h]
    #[arg(long, value_name = "DURATION")]
    log_rotate_duration: Option<String>,
    /// Number of rotated log files to keep; 0 keeps all and -1 none
    #[arg(long, value_name = "COUNT")]
    log_rotate_max_files: Option<i64>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write an agent configuration that runs a program with KV secrets in its environment
    #[command(
        after_help = "Example:\n  conclave agent generate-config -path='secret/web/*' -exec=./server"
    )]
    GenerateConfig(GenerateConfig),
}

#[derive(Debug, Args)]
struct GenerateConfig {
    /// Kind of configuration
    #[arg(long = "type", value_name = "TYPE", value_parser = ["env-template"])]
    _kind: Option<String>,
    /// A secret, or all secrets below FOLDER/*; can be repeated
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// The program and its arguments
    #[arg(long, value_name = "COMMAND", default_value = "env")]
    exec: String,
    /// File to write
    #[arg(default_value = "agent.hcl")]
    file: PathBuf,
}

impl Agent {
    pub(crate) async fn run(self, context: &Context) -> Result<Output, Failure> {
        match self.command {
            Some(Command::GenerateConfig(command)) => Box::pin(command.run(context)).await,
            None => self.daemon.run(Mode::Agent, context).await,
        }
    }
}

impl Daemon {
    pub(crate) async fn run(self, mode: Mode, context: &Context) -> Result<Output, Failure> {
        let mut config = Config::parse(&self.sources(context)?, mode)?;
        if context.style == Style::Vault {
            let name = if mode == Mode::Agent { "Agent" } else { "Proxy" };
            let line = format!("==> Vault {name} started! Log data will stream in below:\n\n");
            config.print_when_ready(line);
        }
        let (cluster, options) = context.agent_connection(config.connection())?;
        let code = Box::pin(conclave_agent::run(config, cluster, options)).await?;
        Ok(Output { code, ..Output::new(String::new()) })
    }

    /// The flags come last, so they override the files.
    fn sources(&self, context: &Context) -> Result<Vec<Source>, Failure> {
        let (environment, mut sources) = (context.environment(), Vec::new());
        for path in &self.config {
            sources.extend(Source::read(path)?);
        }
        if self.config.is_empty() {
            let missing = || Failure::local(format!("specify -config or set {VARIABLE}"));
            let text = environment.plain(VARIABLE).ok_or_else(missing)?;
            sources.push(Source { name: VARIABLE.into(), text: text.into() });
        }
        let flags = json!({
            "exit_after_auth": self.exit_after_auth,
            "log_level": self.log_level.as_deref().or(environment.get("LOG_LEVEL")),
            "log_format": self.log_format.as_deref().or(environment.get("LOG_FORMAT")),
            "log_file": self.log_file,
            "log_rotate_bytes": self.log_rotate_bytes,
            "log_rotate_duration": self.log_rotate_duration,
            "log_rotate_max_files": self.log_rotate_max_files,
        });
        sources.push(Source { name: "command line".into(), text: flags.to_string() });
        Ok(sources)
    }
}

impl GenerateConfig {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (client, address) = (context.client().await?, context.addresses().join(","));
        let mut templates = env_templates(&client, &self.path).await?;
        // The secrets' writers have chosen these names.
        let risky = Vec::from_iter(templates.keys().filter(|name| can_run_code(name)).cloned());
        let omits = !risky.is_empty() && has_safeguards(&client).await?;
        for name in risky {
            let advice = match omits {
                true => "safeguards omit it, so add its env_template if you expect it",
                false => "remove its env_template unless you expect it",
            };
            terminal::warn(&format!("a secret sets {name}, which could run code; {advice}"));
            templates.retain(|other, _| !omits || *other != name);
        }
        let text = render_config(&address, &templates, &self.exec);
        let name = self.file.display();
        std::fs::write(&self.file, text)
            .map_err(|error| Failure::local(format!("cannot write {name}: {error}")))?;
        let message = format!(
            "Wrote {name}. It uses your own token; choose another auto_auth method for production."
        );
        Ok(Output::message(context.message_format()?, &message))
    }
}

impl From<conclave_agent::Error> for Failure {
    fn from(error: conclave_agent::Error) -> Self {
        Self::local(error.to_string())
    }
}

const VARIABLE: &str = "CONCLAVE_AGENT_CONFIG";
