//! A PostgreSQL server for one test, or a database of a server that tests share.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::{Service, free_port, program, unprivileged, wait_for};

/// A new PostgreSQL cluster on loopback that requires passwords. Dropping it deletes its data.
pub struct Postgres {
    /// The TCP port on 127.0.0.1.
    pub port: u16,
    database: String,
    /// `None` if the server is shared.
    server: Option<Server>,
}

struct Server {
    service: Option<Service>,
    directory: PathBuf,
}

impl Postgres {
    /// The superuser's name. The default database has the same name.
    pub const SUPERUSER: &str = "postgres";
    /// The superuser's password.
    pub const PASSWORD: &str = "test-superuser-password";

    /// A new database of the server that `cargo xtask ci` starts, or else a new server.
    ///
    /// Roles belong to the whole server. So a test that names or counts roles, or that stops or
    /// configures the server, must [`start`](Self::start) its own.
    ///
    /// # Panics
    /// If the database cannot be created.
    pub fn shared() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let Ok(port) = std::env::var(SHARED_PORT) else { return Self::start() };
        let port = port.parse().expect("the variable holds a port");
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let database = format!("test_{}_{number}", std::process::id());
        let default = Self { port, database: Self::SUPERUSER.into(), server: None };
        default.query(&format!("CREATE DATABASE {database}")).expect("the shared server runs");
        Self { database, ..default }
    }

    /// Makes the tests that `command` runs use this server as the [`shared`](Self::shared) one.
    /// Those that start their own copy its initial files instead of running `initdb`.
    pub fn share_with(&self, command: &mut Command) {
        command.env(SHARED_PORT, self.port.to_string());
        command.envs(self.server.iter().map(|it| (INITIAL_FILES, it.directory.join("initial"))));
    }

    /// Starts a server and waits until it accepts queries.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> Self {
        Self::start_with(&[], &[])
    }

    /// Starts a server with extra `settings` (`ssl=on`) and `files` (name and content) in its data
    /// directory.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with(settings: &[&str], files: &[(&str, &str)]) -> Self {
        let port = free_port();
        let name = format!("conclave-postgres-{}-{port}", std::process::id());
        let mut server = Server { service: None, directory: std::env::temp_dir().join(name) };
        server.initialize(files).expect("a data directory can be created");
        let mut command = unprivileged(&program("postgres"), &server.directory);
        command.args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-p", &port.to_string()]);
        for setting in SETTINGS.iter().chain(settings) {
            command.args(["-c", setting]);
        }
        server.service = Some(Service::start(&mut command, port, &server.directory.join("log")));
        let postgres = Self { port, database: Self::SUPERUSER.into(), server: Some(server) };
        wait_for("PostgreSQL to accept queries", || postgres.query("SELECT 1").ok());
        postgres
    }

    /// The `connection_url` for the database secrets engine.
    pub fn connection_url(&self) -> String {
        let Self { port, database, .. } = self;
        format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{port}/{database}")
    }

    /// Runs SQL as the superuser.
    ///
    /// # Errors
    /// As [`Postgres::query_as`].
    pub fn query(&self, sql: &str) -> Result<String, String> {
        self.query_as(Self::SUPERUSER, Self::PASSWORD, sql)
    }

    /// Logs in with `psql` and runs SQL. Returns one row per line, with `|` between columns.
    ///
    /// # Errors
    /// The message that `psql` printed.
    pub fn query_as(&self, user: &str, password: &str, sql: &str) -> Result<String, String> {
        let mut psql = Command::new(program("psql"));
        psql.env_clear().env("PGPASSWORD", password).env("PGCLIENTENCODING", "UTF8");
        psql.args([
            "-XAtqw",
            "-h",
            "127.0.0.1",
            "-p",
            &self.port.to_string(),
            "-d",
            &self.database,
        ]);
        let output = psql.args(["-U", user, "-c", sql]).output();
        let output = output.map_err(|error| error.to_string())?;
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

impl Server {
    fn initialize(&self, files: &[(&str, &str)]) -> std::io::Result<()> {
        std::fs::create_dir(&self.directory)?;
        let initial = match std::env::var_os(INITIAL_FILES) {
            Some(shared) => shared.into(),
            None => self.run_initdb()?,
        };
        let mut copy = unprivileged(Path::new("cp"), &self.directory);
        crate::run(copy.arg("-a").arg(initial).arg("data"));
        files.iter().try_for_each(|(name, content)| self.write(&format!("data/{name}"), content))
    }

    /// Creates the files of a new server, and returns their directory.
    fn run_initdb(&self) -> std::io::Result<PathBuf> {
        let mut initdb = unprivileged(&program("initdb"), &self.directory);
        initdb.args(["-D", "initial", "-U", Postgres::SUPERUSER, "--pwfile=password", "--no-sync"]);
        initdb.args(["--auth=scram-sha-256", "--encoding=UTF8", "--no-locale"]);
        self.write("password", Postgres::PASSWORD)?;
        crate::run(&mut initdb);
        Ok(self.directory.join("initial"))
    }

    /// Writes a file that only the server's user can read, as PostgreSQL requires of keys.
    fn write(&self, name: &str, content: &str) -> std::io::Result<()> {
        let (path, owner) = (self.directory.join(name), self.directory.metadata()?);
        std::fs::write(&path, content)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
        std::os::unix::fs::chown(&path, Some(owner.uid()), Some(owner.gid()))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(service) = self.service.take() {
            // An immediate shutdown stops the backends and frees shared memory; SIGKILL does not.
            service.signal("QUIT");
            for _ in 0..200 {
                if !self.directory.join("data/postmaster.pid").exists() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(25));
            }
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

const SHARED_PORT: &str = "CONCLAVE_TEST_POSTGRES_PORT";
const INITIAL_FILES: &str = "CONCLAVE_TEST_POSTGRES_FILES";

const SETTINGS: &[&str] = &["fsync=off", "shared_buffers=16MB", "dynamic_shared_memory_type=mmap"];
