//! PostgreSQL.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use conclave_mount::{EngineError, redact};
use conclave_ports::Ports;
use futures::future::{FutureExt, RemoteHandle};
use tokio::sync::Mutex;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{Client, Config, Error, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::postgres_steps::{Step, restore_role, steps};
use super::postgres_url::{self, Target};
use super::{Action, Change, Driver, Failure, FailureKind, Login, Node, Outcome, Session};
use crate::details::{Details, NodeFiles};
use crate::sql::Dialect;

pub(crate) struct Postgres {
    target: Target,
    tls: MakeRustlsConnect,
    hashes_passwords: bool,
    /// PostgreSQL fails one of two concurrent grants on an object, so sessions take turns.
    grants: Arc<Mutex<()>>,
}

struct PostgresSession {
    client: Client,
    hashes_passwords: bool,
    grants: Arc<Mutex<()>>,
    /// Statements that apply the settings that a pooler refused at login.
    settings: String,
    /// The limit of the change in progress.
    time_max: Duration,
    ports: Ports,
    _task: RemoteHandle<()>,
}

impl Postgres {
    pub(crate) fn new(details: &Details, files: NodeFiles) -> Result<Self, EngineError> {
        let target = postgres_url::parse(details, files)?;
        let tls = MakeRustlsConnect::new(
            (*conclave_network::TlsClientOptions::new(&target.tls).build()?).clone(),
        );
        let scheme = details.choice("password_authentication", &["password", "scram-sha-256"])?;
        let hashes_passwords = scheme == "scram-sha-256";
        Ok(Self { target, tls, hashes_passwords, grants: Arc::default() })
    }

    async fn open(&self, login: &Login, node: &Node) -> Result<Box<dyn Session>, Failure> {
        let mut last = FailureKind::Unknown.with("no host");
        for (host, port) in &self.target.hosts {
            let attempt = self.open_host(host, *port, login, node);
            let outcome = match self.target.hosts.len() {
                1 => Ok(attempt.await),
                _ => node.ports.within(crate::pool::PROBE_TIME_MAX, attempt).await,
            };
            match outcome {
                Ok(Err(failure)) if failure.kind != FailureKind::Denied => last = failure,
                Ok(outcome) => return outcome,
                Err(_) => last = FailureKind::Unknown.with(format!("{host} timed out")),
            }
        }
        Err(last)
    }

    async fn open_host(
        &self,
        host: &str,
        port: u16,
        login: &Login,
        node: &Node,
    ) -> Result<Box<dyn Session>, Failure> {
        let mut config = self.target.config.clone();
        config.user(&login.username).password(&login.password).port(port);
        for address in node.resolve(host, port).await? {
            config.host(host).hostaddr(address.ip());
        }
        Ok(Box::new(self.start(config, node).await.map_err(|error| match failure(&error) {
            // This is no rejection of the change that was to follow.
            Failure { kind: FailureKind::Rejected, message } => FailureKind::Unknown.with(message),
            failure => failure,
        })?))
    }

    async fn start(&self, config: Config, node: &Node) -> Result<PostgresSession, Error> {
        let (settings, mut with_settings) = (&self.target.settings, config.clone());
        if !settings.options.is_empty() {
            let own = config.get_options().unwrap_or_default();
            with_settings.options(format!("{own}{}", settings.options).trim_start());
        }
        let ((client, task), refused) = match self.log_in(with_settings, node).await {
            Err(error) if !settings.options.is_empty() && refuses_options(&error) => {
                (self.log_in(config, node).await?, settings.for_transaction.clone())
            }
            connected => (connected?, String::new()),
        };
        if !settings.for_session.is_empty() {
            client.batch_execute(&settings.for_session).await?;
        }
        Ok(PostgresSession {
            client,
            hashes_passwords: self.hashes_passwords,
            grants: self.grants.clone(),
            settings: refused,
            time_max: crate::pool::TIME_MAX,
            ports: node.ports.clone(),
            _task: task,
        })
    }

    /// Like libpq, `sslmode=prefer` continues without TLS if TLS fails, but not if it has a CA or a
    /// client certificate.
    async fn log_in(
        &self,
        mut config: Config,
        node: &Node,
    ) -> Result<(Client, RemoteHandle<()>), Error> {
        let is_optional = config.get_ssl_mode() == SslMode::Prefer
            && self.target.tls.skip_verify
            && self.target.tls.client_key_pem.is_empty();
        let mut connected = Box::pin(config.connect(self.tls.clone())).await;
        if is_optional && connected.as_ref().is_err_and(refuses_tls) {
            match Box::pin(config.ssl_mode(SslMode::Disable).connect(self.tls.clone())).await {
                Err(error) if refuses_tls(&error) => {}
                plain => connected = plain,
            }
        }
        connected.map(|(client, connection)| (client, node.drive(connection.map(drop))))
    }
}

impl Driver for Postgres {
    fn login(&self) -> Login {
        self.target.login.clone()
    }

    fn check(&self, change: &Change) -> Result<(), Failure> {
        // A hash has none of the characters that the password may have.
        let password = change.password.clone().filter(|_| !self.hashes_passwords);
        statements(&Change { password, ..change.clone() }).map(drop)
    }

    fn connect<'a>(&'a self, login: &'a Login, node: &'a Node) -> Outcome<'a, Box<dyn Session>> {
        self.open(login, node).boxed()
    }
}

impl Session for PostgresSession {
    fn ping(&mut self) -> Outcome<'_, ()> {
        self.client.batch_execute("").map(|done| done.map_err(|error| failure(&error))).boxed()
    }

    fn exists<'a>(&'a mut self, creation: &'a Change) -> Outcome<'a, bool> {
        self.has_role(&creation.username).map(|found| found.map_err(|e| failure(&e))).boxed()
    }

    fn apply<'a>(&'a mut self, change: &'a Change) -> Outcome<'a, ()> {
        async move {
            let mut change = change.clone();
            self.time_max = change.action.time_max();
            if self.hashes_passwords {
                let hash = |text: String| postgres_protocol::password::scram_sha_256(text.as_ref());
                change.password = change.password.map(hash);
            }
            if change.action == Action::SetPassword {
                let folds = self.has_only_folded_role(&change.username).await;
                change.folds_name = folds.map_err(|error| failure(&error))?;
            }
            let mut statements = statements(&change)?;
            restore_role(&mut statements);
            let done = match change.action {
                Action::Revoke => self.revoke(&change.username, &statements).await,
                _ => self.run(&statements).await,
            };
            // The node does not know the hash, so it could not remove it.
            let hash = change.password.filter(|_| self.hashes_passwords);
            done.map_err(|error| match (failure(&error), hash) {
                (failure, Some(hash)) => failure.kind.with(redact(&failure.message, [hash])),
                (failure, None) => failure,
            })
        }
        .boxed()
    }
}

impl PostgresSession {
    /// Starts over if a concurrent revocation drops the role between two steps.
    async fn revoke(&self, name: &str, statements: &[String]) -> Result<(), Error> {
        let exists = self.has_role(name).await? || self.is_being_created(name).await?;
        match self.try_revoke(name, statements, exists).await {
            Err(error) if exists && failure(&error).kind == FailureKind::Rejected => {
                self.client.batch_execute("ROLLBACK").await?;
                if !self.has_role(name).await? {
                    return self.try_revoke(name, statements, false).await;
                }
                // The user loses access even while the role's own statements fail.
                if !statements.is_empty() {
                    drop(self.lock_out(name).await);
                }
                Err(error)
            }
            done => done,
        }
    }

    async fn try_revoke(
        &self,
        name: &str,
        statements: &[String],
        exists: bool,
    ) -> Result<(), Error> {
        if statements.is_empty() {
            return if exists { self.drop_role(name).await } else { Ok(()) };
        }
        // Custom statements also run without a role: they may manage something else. A crash can
        // leave any prefix of the creation's or the revocation's steps applied.
        for step in steps(statements) {
            let Err(error) = self.repeat(step).await else { continue };
            let is_gone = match step {
                _ if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => !exists,
                Step::Alone(_) => error.code() == Some(&SqlState::UNDEFINED_DATABASE),
                Step::Transaction { .. } => false,
            };
            if !is_gone {
                return Err(error);
            }
            self.client.batch_execute("ROLLBACK").await?;
        }
        Ok(())
    }

    /// Waits for a creation whose commit may still arrive from a crashed node. Creating the same role
    /// blocks on the catalog's unique index until that transaction has ended.
    async fn is_being_created(&self, name: &str) -> Result<bool, Error> {
        let probe = format!("{}; CREATE ROLE {}", self.begin(), SQL.identifier(name));
        let outcome = self.client.batch_execute(&probe).await;
        self.client.batch_execute("ROLLBACK").await?;
        match outcome {
            Err(error) if failure(&error).kind != FailureKind::Rejected => Err(error),
            _ => self.has_role(name).await,
        }
    }

    /// Ends the role's access first, because dropping it fails while it owns objects. Those are
    /// neither dropped, which loses data, nor reassigned, which runs its functions as their new owner.
    async fn drop_role(&self, name: &str) -> Result<(), Error> {
        let role = SQL.identifier(name);
        self.lock_out(name).await?;
        let grants = self.column(&GRANTS.replace("$name", &SQL.literal(name))).await?;
        let revoke = |grant| format!("{grant} FROM {role} CASCADE");
        self.run(&grants.iter().map(revoke).collect::<Vec<_>>()).await?;
        self.run(&[format!("DROP ROLE IF EXISTS {role}")]).await
    }

    async fn lock_out(&self, name: &str) -> Result<(), Error> {
        // A session of the role can hold a lock on the role, or connect until the change commits.
        self.end_sessions(name).await;
        self.run(&[format!("ALTER ROLE {} NOLOGIN", SQL.identifier(name))]).await?;
        self.end_sessions(name).await;
        Ok(())
    }

    /// Best effort: it needs the `pg_signal_backend` role.
    async fn end_sessions(&self, name: &str) {
        let sessions = format!("pg_stat_activity WHERE usename = {}::name", SQL.literal(name));
        drop(self.column(&format!("SELECT pg_terminate_backend(pid) FROM {sessions}")).await);
    }

    async fn has_role(&self, name: &str) -> Result<bool, Error> {
        let query = format!("SELECT 1 FROM pg_roles WHERE rolname = {}::name", SQL.literal(name));
        Ok(!self.column(&query).await?.is_empty())
    }

    /// Whether the role exists only in lower case, as after `CREATE USER ShopApp`. The connection's own
    /// user does not count, because a new password would lock it out.
    async fn has_only_folded_role(&self, name: &str) -> Result<bool, Error> {
        let folded = name.to_ascii_lowercase();
        if folded == name || self.has_role(name).await? {
            return Ok(false);
        }
        let role = format!("rolname = {}::name AND rolname <> session_user", SQL.literal(&folded));
        Ok(!self.column(&format!("SELECT 1 FROM pg_roles WHERE {role}")).await?.is_empty())
    }

    /// The first column of a catalog query. Users' functions cannot shadow the ones that it calls.
    async fn column(&self, query: &str) -> Result<Vec<String>, Error> {
        let query = format!("SET LOCAL search_path = pg_catalog, pg_temp; {query}");
        let messages = self.client.simple_query(&query).await?;
        let first = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
            _ => None,
        };
        Ok(messages.iter().filter_map(first).collect())
    }

    async fn run(&self, statements: &[String]) -> Result<(), Error> {
        for step in steps(statements) {
            self.repeat(step).await?;
        }
        Ok(())
    }

    /// Retries when another client changed the same catalog row.
    async fn repeat(&self, step: Step<'_>) -> Result<(), Error> {
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt(step).await {
                Err(error) if is_conflict(&error) => self.client.batch_execute("ROLLBACK").await?,
                done => return done,
            }
        }
        self.attempt(step).await
    }

    /// `COMMIT` is sent alone, so statements that outlive this session are rolled back.
    async fn attempt(&self, step: Step<'_>) -> Result<(), Error> {
        let (statements, end) = match step {
            Step::Transaction { statements, end } => (statements, end),
            Step::Alone(statement) => return self.client.batch_execute(statement).await,
        };
        // Hashing the password is the slow part, and it needs no turn.
        let own = statements.iter().take_while(|statement| changes_one_role(statement)).count();
        let (own, shared) = statements.split_at(own);
        self.client.batch_execute(&format!("{}; {}", self.begin(), own.join(";"))).await?;
        if shared.is_empty() {
            return self.client.batch_execute(end).await;
        }
        // A slow revocation must not hold up the others. A conflict with it is retried.
        let _turn = self.ports.within(GRANTS_WAIT_MAX, self.grants.lock()).await;
        self.client.batch_execute(&shared.join(";")).await?;
        self.client.batch_execute(end).await
    }

    /// The server ends a transaction that a lost client left open, which frees its locks.
    fn begin(&self) -> String {
        format!(
            "BEGIN; {} SET LOCAL statement_timeout = '{}s'; \
             SET LOCAL idle_in_transaction_session_timeout = '10s'",
            self.settings,
            self.time_max.as_secs() + 2
        )
    }
}

fn statements(change: &Change) -> Result<Vec<String>, Failure> {
    let default = match change.action {
        Action::Create | Action::Revoke => "",
        Action::Renew => "ALTER ROLE {{name}} VALID UNTIL {{expiration}}",
        Action::SetPassword => r#"ALTER ROLE "{{name}}" WITH PASSWORD {{password}}"#,
        Action::SetOwnPassword => "ALTER ROLE SESSION_USER WITH PASSWORD {{password}}",
    };
    change.sql(SQL, default)
}

fn changes_one_role(statement: &str) -> bool {
    let mut words = statement.split_whitespace().map(str::to_ascii_uppercase);
    let (verb, object) = (words.next(), words.next());
    matches!(
        (verb.as_deref(), object.as_deref()),
        (Some("CREATE" | "ALTER"), Some("ROLE" | "USER"))
    )
}

fn refuses_options(error: &Error) -> bool {
    error
        .as_db_error()
        .is_some_and(|error| error.message().contains("unsupported startup parameter"))
}

/// Whether the handshake failed, or the server has no rule for this kind of connection.
fn refuses_tls(error: &Error) -> bool {
    let io = error.source().and_then(|cause| cause.downcast_ref::<std::io::Error>());
    io.and_then(std::io::Error::get_ref).is_some_and(|cause| cause.is::<rustls::Error>())
        || error.as_db_error().is_some_and(|error| error.message().contains("pg_hba.conf"))
}

fn is_conflict(error: &Error) -> bool {
    error.as_db_error().is_some_and(|error| {
        error.code().code().starts_with("40") || error.message().starts_with("tuple concurrently")
    })
}

fn failure(error: &Error) -> Failure {
    let Some(refusal) = error.as_db_error() else {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        return FailureKind::Unknown.with(format!("{error}{cause}"));
    };
    let code = refusal.code().code();
    // Classes 08 and 57 are connection failures, cancellations and shutdowns.
    let kind = match (code.get(..2), refusal.parsed_severity()) {
        (Some("28"), _) => FailureKind::Denied,
        (Some("08" | "57"), _) | (_, Some(Severity::Fatal | Severity::Panic)) => {
            FailureKind::Unknown
        }
        _ => FailureKind::Rejected,
    };
    // Other details can quote row values.
    let lists_objects = refusal.code() == &SqlState::DEPENDENT_OBJECTS_STILL_EXIST;
    let detail = refusal.detail().filter(|_| lists_objects).and_then(|text| text.lines().next());
    let detail = detail.map(|line| format!(": {line}")).unwrap_or_default();
    kind.with(format!("{}{detail} (SQLSTATE {code})", refusal.message()))
}

const SQL: Dialect = Dialect::Postgres;

const ATTEMPTS_MAX: u32 = 5;
const GRANTS_WAIT_MAX: Duration = Duration::from_secs(2);

/// The start of a `REVOKE` for each object on which the role `$name` has privileges.
const GRANTS: &str = "
    SELECT DISTINCT CASE WHEN acl.oid IS NULL
        THEN concat('REVOKE ALL ON ', CASE
            WHEN object.type = 'sequence' THEN 'SEQUENCE'
            WHEN classid = 'pg_class'::regclass THEN 'TABLE'
            WHEN classid = 'pg_proc'::regclass THEN 'ROUTINE'
            WHEN object.type = 'server' THEN 'FOREIGN SERVER'
            WHEN object.type = 'parameter ACL' THEN 'PARAMETER'
            ELSE replace(object.type, '-', ' ') END, ' ', object.identity)
        ELSE concat('ALTER DEFAULT PRIVILEGES FOR ROLE ', defaclrole::regrole,
            ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, ' REVOKE ALL ON ',
            CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES'
                WHEN 'f' THEN 'FUNCTIONS' WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS'
                ELSE 'LARGE OBJECTS' END) END
    FROM pg_shdepend
    CROSS JOIN pg_identify_object(classid, objid, 0) object
    LEFT JOIN pg_default_acl acl ON classid = 'pg_default_acl'::regclass AND acl.oid = objid
    WHERE deptype = 'a' AND refobjid = (SELECT oid FROM pg_roles WHERE rolname = $name::name)
        AND dbid IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        AND object.identity IS NOT NULL";
