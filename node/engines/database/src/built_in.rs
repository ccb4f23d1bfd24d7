//! Sends a connection's operations to a built-in driver, limits their time, and removes passwords
//! from their errors.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Once};
use std::time::Duration;

use conclave_mount::{Context, EngineError, redact};
use conclave_supervisor::{Client, Namespace};
use conclave_template::{Template, TemplateError};
use futures::FutureExt;

use crate::details::NodeFiles;
use crate::driver::{Driver, Failure, Node};
use crate::driver_process::{self, SUPERVISOR};
use crate::plugin;
use crate::pool::render_name;
use crate::records::Connection;
use crate::sessions::{Operation, Sessions, Settings, limited};

pub(crate) struct BuiltIn {
    /// Only [`Sessions`] may connect with it.
    pub(crate) driver: Arc<dyn Driver>,
    template: Template,
    node: Node,
    sessions: Location,
    passwords: [String; 3],
}

enum Location {
    DriverProcess(Client),
    /// For programs that do not call [`crate::enable_driver_processes`].
    InProcess(Sessions),
}

impl BuiltIn {
    pub(crate) fn new(
        cx: &Context<'_>,
        name: &str,
        connection: &Connection,
    ) -> Result<Self, EngineError> {
        let node = Node { resolver: Arc::new(cx.network().clone()), ports: cx.ports().clone() };
        let files = if cx.is_root_namespace() { NodeFiles::Allowed } else { NodeFiles::Refused };
        let namespace = Namespace::new(cx.mount_key().namespace, cx.namespace_path());
        let accessor = &cx.request.mount.accessor;
        let settings = Settings {
            plugin_name: connection.plugin_name.clone(),
            details: connection.details()?,
            files,
            username: connection.account.username.clone(),
            password: connection.account.password.clone(),
            pending: connection.account.pending.clone(),
        };
        let (driver, default_template) = plugin::open(&settings)?;
        let template = settings.details.text("username_template")?;
        let template = if template.is_empty() { default_template } else { &template };
        let template = Template::parse(template).map_err(invalid_template)?;
        // This also validates the settings for a driver process.
        let in_process = Sessions::new(driver.clone(), &settings)?;
        let sessions = if SUPERVISOR.is_enabled() {
            let (label, setup) = (format!("{accessor}/{name}"), driver_process::encode(&settings));
            let client = Client::new(&SUPERVISOR, node.ports.clone(), namespace, label, setup);
            Location::DriverProcess(client)
        } else {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| tracing::warn!("{NOT_CONTAINED}"));
            Location::InProcess(in_process)
        };
        let in_url = driver.login().fill("", &settings.password).password;
        let passwords = [settings.password, settings.pending, in_url];
        Ok(Self { driver, template, node, sessions, passwords })
    }

    /// Checks settings that are not stored yet, and keeps them out of the shared driver process.
    pub(crate) fn on_trial(mut self) -> Result<Self, EngineError> {
        self.make_username("display", "role")?;
        if let Location::DriverProcess(client) = self.sessions {
            self.sessions = Location::DriverProcess(client.on_trial());
        }
        Ok(self)
    }

    pub(crate) fn make_username(&self, display: &str, role: &str) -> Result<String, EngineError> {
        let name = render_name(&self.template, &self.node.ports, display, role)
            .map_err(invalid_template)?;
        match name.is_empty() {
            true => Err(EngineError::invalid("'username_template' produces an empty username")),
            false => Ok(name),
        }
    }

    /// All text from a database passes through here.
    pub(crate) async fn run(&self, limit: Duration, operation: Operation) -> Result<bool, Failure> {
        let work = match &self.sessions {
            Location::DriverProcess(client) => {
                driver_process::call(client, &operation, &self.node).boxed()
            }
            Location::InProcess(sessions) => AssertUnwindSafe(sessions.run(&operation, &self.node))
                .catch_unwind()
                .map(|caught| caught.unwrap_or_else(|_| Err(driver_process::panicked())))
                .boxed(),
        };
        let work = work.map(|result| result.map_err(|failure| self.redacted(failure, &operation)));
        limited(&self.node.ports, limit, work).await
    }

    fn redacted(&self, failure: Failure, operation: &Operation) -> Failure {
        let own = self.passwords.iter().map(String::as_str);
        failure.kind.with(redact(&failure.message, own.chain(operation.password())))
    }
}

fn invalid_template(error: TemplateError) -> EngineError {
    EngineError::invalid(format!("invalid 'username_template': {error}"))
}

const NOT_CONTAINED: &str = "database drivers run inside this process, so a database can crash it; \
                             call `enable_driver_processes` at the start of `main`, and mount /proc";
