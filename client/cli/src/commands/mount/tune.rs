//! `tune`.

use clap::Args;
use clap::builder::BoolishValueParser;
use serde_json::{Map, Value};

use super::kind::Kind;
use super::settings::Settings;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Tune {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    lockout: Lockout,
    /// Mount path
    #[arg(value_name = "PATH")]
    path: String,
}

#[derive(Debug, Args)]
struct Lockout {
    /// Number of failed logins after which an auth method locks a user out
    #[arg(long, value_name = "COUNT")]
    user_lockout_threshold: Option<u64>,
    /// How long a user stays locked out
    #[arg(long, value_name = "DURATION")]
    user_lockout_duration: Option<String>,
    /// Time without a failed login after which the counter resets
    #[arg(long, value_name = "DURATION")]
    user_lockout_counter_reset_duration: Option<String>,
    /// Disable user lockout
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    user_lockout_disable: Option<bool>,
}

impl Tune {
    pub(crate) async fn run(&self, kind: Kind, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let mount = kind.mount(&self.path)?;
        let action = format!("tuning {} {mount}/", kind.name());
        // `sys/auth` would require `sudo`, and policies written for Vault's CLI name this path.
        let path = match kind {
            Kind::Secrets => format!("sys/mounts/{mount}/tune"),
            Kind::Auth => format!("sys/mounts/auth/{mount}/tune"),
        };
        let body = Value::Object(self.body()?);
        let response = context.api().await?.write(&action, &path, &body).await?;
        let done = format!("Success! Tuned {} at: {mount}/", kind.noun());
        Ok(Output::message(format, &done).with_notes(&response.warning_text()))
    }

    fn body(&self) -> Result<Map<String, Value>, Failure> {
        let mut body = self.settings.config();
        body.extend(self.settings.description().map(|text| ("description".into(), text.into())));
        body.extend(self.settings.options()?.map(|options| ("options".into(), options)));
        body.extend(self.lockout.config().map(|config| ("user_lockout_config".into(), config)));
        Ok(body)
    }
}

impl Lockout {
    /// The `user_lockout_config` object; `None` if no flag is set.
    fn config(&self) -> Option<Value> {
        let time = |text: &Option<String>| text.as_deref().map(Value::from);
        let fields = [
            ("lockout_threshold", self.user_lockout_threshold.map(Value::from)),
            ("lockout_duration", time(&self.user_lockout_duration)),
            ("lockout_counter_reset_duration", time(&self.user_lockout_counter_reset_duration)),
            ("lockout_disable", self.user_lockout_disable.map(Value::from)),
        ];
        let given = fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        let config: Map<String, Value> = given.collect();
        (!config.is_empty()).then_some(Value::Object(config))
    }
}
