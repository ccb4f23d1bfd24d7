//! `enable`.

use clap::Args;
use serde_json::{Map, Value, json};

use super::kind::Kind;
use super::settings::Settings;
use crate::{Context, Failure, Output, Style};

#[derive(Debug, Args)]
pub(crate) struct Enable {
    /// Mount path [default: the type]
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    #[command(flatten)]
    settings: Settings,
    /// Mark as local to this cluster; accepted for compatibility
    #[arg(long)]
    local: bool,
    /// Accepted for compatibility; all stored data is encrypted
    #[arg(long)]
    seal_wrap: bool,
    /// Accepted for compatibility; has no effect
    #[arg(long)]
    force_no_cache: bool,
    /// Name of the plugin, if TYPE is `plugin`
    #[arg(long, value_name = "NAME")]
    plugin_name: Option<String>,
    /// Type, such as kv, transit, database, approle, userpass or jwt
    #[arg(value_name = "TYPE")]
    kind: String,
}

impl Enable {
    pub(crate) async fn run(&self, kind: Kind, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let name = self.type_name()?;
        let mount = kind.mount(self.path.as_deref().unwrap_or(name))?;
        let body = self.body()?;
        let action = match kind {
            _ if context.style == Style::Conclave => format!("enabling {name} at {mount}/"),
            Kind::Secrets => "enabling".into(),
            Kind::Auth => format!("enabling {name} auth"),
        };
        let path = format!("{}/{mount}", kind.table());
        let response = context.api().await?.write(&action, &path, &body).await?;
        let done = match kind {
            Kind::Secrets => format!("Success! Enabled the {name} secrets engine at: {mount}/"),
            Kind::Auth => format!("Success! Enabled {name} auth method at: {mount}/"),
        };
        Ok(Output::message(format, &done).with_notes(&response.warning_text()))
    }

    /// As in Vault's CLI, `-plugin-name` is ignored unless the type is `plugin`.
    fn type_name(&self) -> Result<&str, Failure> {
        if self.kind != "plugin" {
            return Ok(self.kind.as_str());
        }
        let name = self.plugin_name.as_deref().filter(|name| !name.is_empty());
        name.ok_or_else(|| Failure::local("the type `plugin` requires -plugin-name".into()))
    }

    fn body(&self) -> Result<Value, Failure> {
        let mut config = self.settings.config();
        config.extend(self.force_no_cache.then(|| ("force_no_cache".to_owned(), true.into())));
        let mut body = Map::new();
        body.insert("type".into(), self.type_name()?.into());
        body.insert("config".into(), Value::Object(config));
        body.extend(self.settings.description().map(|text| ("description".into(), text.into())));
        body.extend(self.settings.options()?.map(|options| ("options".into(), options)));
        for (name, on) in [("local", self.local), ("seal_wrap", self.seal_wrap)] {
            body.extend(on.then(|| (name.to_owned(), json!(true))));
        }
        Ok(Value::Object(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(line: &str) -> Value {
        crate::testing::parse::<Enable>(line).expect("a valid line").body().expect("valid")
    }

    #[test]
    fn unset_flags_are_not_sent() {
        assert_eq!(body("enable userpass"), json!({"type": "userpass", "config": {}}));
        let line = "enable -path=x -version=2 -description=d -default-lease-ttl=1h \
                    -max-lease-ttl=2h -listing-visibility=unauth -options=a=b -local -seal-wrap \
                    -audit-non-hmac-request-keys=k -passthrough-request-headers=h kv";
        let expected = json!({
            "type": "kv", "description": "d", "options": {"a": "b", "version": "2"},
            "local": true, "seal_wrap": true,
            "config": {
                "default_lease_ttl": "1h", "max_lease_ttl": "2h", "listing_visibility": "unauth",
                "audit_non_hmac_request_keys": ["k"], "passthrough_request_headers": ["h"],
            },
        });
        assert_eq!(body(line), expected);
    }
}
