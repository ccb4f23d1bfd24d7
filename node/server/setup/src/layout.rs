//! Where a server's files are, and who owns them.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{PermissionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use conclave_runtime::config::{NodeConfig, Overrides};
use conclave_runtime::files::make_private_dir;
use conclave_runtime::node::offline::OfflineNode;
use rustix::process::geteuid;

use crate::account::Account;
use crate::terminal::quoted;

#[derive(clap::Args)]
pub(crate) struct DirectoryFlag {
    /// The server's directory [default: ./conclave-server, or with sudo and the package,
    /// /etc/conclave]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// One directory that holds everything, or the directories of the packaged systemd unit.
pub(crate) struct Layout {
    /// The absolute path of the configuration's directory.
    pub(crate) directory: PathBuf,
    /// The unit's user, if the server is the packaged service.
    service: Option<Account>,
    pub(crate) is_container: bool,
}

impl Layout {
    pub(crate) fn find(flag: &DirectoryFlag) -> anyhow::Result<Self> {
        let in_image = std::env::var_os(IMAGE_VARIABLE).map(PathBuf::from);
        let is_container = in_image.is_some();
        let service = Account::of_service().filter(|_| Path::new(SERVICE_CONFIG).is_dir());
        let directory = match flag.dir.clone().or(in_image) {
            Some(directory) => directory,
            None if service.is_some() && geteuid().is_root() => SERVICE_CONFIG.into(),
            None if service.is_some() && !Path::new(DEFAULT).exists() => bail!(
                "repeat this command with sudo for the installed service, or with `--dir {DEFAULT}` \
                 for a server of your own user"
            ),
            None => DEFAULT.into(),
        };
        let directory = directory.canonicalize().or_else(|_| std::path::absolute(&directory))?;
        let is_service = Path::new(SERVICE_CONFIG).canonicalize().is_ok_and(|it| it == directory);
        Ok(Self { directory, service: service.filter(|_| is_service), is_container })
    }

    pub(crate) fn is_service(&self) -> bool {
        self.service.is_some()
    }

    /// The default paths of the data, the logs and the backups, as the configuration names them.
    pub(crate) fn paths(&self) -> [&'static str; 3] {
        match self.service {
            Some(_) => ["/var/lib/conclave", "/var/log/conclave", "/var/backups/conclave"],
            None => ["data", "logs", "backups"],
        }
    }

    pub(crate) fn load(&self) -> anyhow::Result<NodeConfig> {
        Ok(NodeConfig::load(std::slice::from_ref(&self.directory), &Overrides::from_environment())?)
    }

    /// The configuration of a node that belongs to a cluster.
    pub(crate) fn load_member(&self) -> anyhow::Result<NodeConfig> {
        let config = self.load().context("found no server; name its directory with --dir")?;
        ensure!(
            OfflineNode::is_member(&config.storage.path)?,
            "the node in {} belongs to no cluster yet; finish `conclaved setup` and start it",
            self.directory.display()
        );
        Ok(config)
    }

    /// Creates the directory, and keeps other runs out until the result is dropped.
    pub(crate) fn lock(&self) -> anyhow::Result<File> {
        make_private_dir(&self.directory)?;
        let name = self.directory.display();
        let directory = File::open(&self.directory).with_context(|| format!("opening {name}"))?;
        directory.try_lock().with_context(|| format!("another setup is using {name}"))?;
        Ok(directory)
    }

    /// The contents of a file in the directory, if it exists.
    pub(crate) fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
        let path = self.directory.join(name);
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Atomically creates a file that the node can read. An identical one may exist.
    pub(crate) fn create(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let path = self.directory.join(name);
        if self.read(name)?.is_some_and(|existing| existing == content) {
            return Ok(());
        }
        ensure!(
            path.symlink_metadata().is_err(),
            "{} exists with other contents, and setup never overwrites; move it away",
            path.display()
        );
        let write = || {
            let temporary = path.with_file_name(".conclave-setup.new");
            // A killed run may have left it.
            let _ = fs::remove_file(&temporary);
            let mut file = File::create_new(&temporary)?;
            fchown(&file, None, self.service.as_ref().map(|user| user.gid))?;
            let mode = if self.is_service() { 0o640 } else { 0o600 };
            file.set_permissions(Permissions::from_mode(mode))?;
            file.write_all(content)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            sync_parent(&path)
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    /// Creates a directory for the node, and checks that it can write there. One with contents
    /// keeps its owner.
    pub(crate) fn create_directory(&self, path: &Path) -> anyhow::Result<()> {
        let path = self.directory.join(path);
        let create = || {
            create_parents(&path)?;
            make_private_dir(&path)?;
            if let Some(user) = &self.service
                && fs::read_dir(&path)?.next().is_none()
            {
                chown(&path, Some(user.uid), Some(user.gid))?;
            }
            self.as_node(|| Ok(tempfile::tempfile_in(&path).map(drop)?))?;
            anyhow::Ok(sync_parent(&path)?)
        };
        create().with_context(|| format!("the node's user cannot write to {}", path.display()))
    }

    /// Runs `work` as the user that will run the node.
    pub(crate) fn as_node<T: Send>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        match &self.service {
            Some(user) => user.run(work),
            None => work(),
        }
    }

    /// Converts a path that the operator typed into one for the configuration.
    pub(crate) fn resolve(&self, typed: &str) -> anyhow::Result<String> {
        let path = match (typed.strip_prefix("~/"), std::env::home_dir()) {
            (Some(rest), Some(home)) => home.join(rest),
            _ => std::path::absolute(typed)?,
        };
        let real = path.canonicalize().unwrap_or_else(|_| path.clone());
        let hides = |hidden: &&str| path.starts_with(hidden) || real.starts_with(hidden);
        if let Some(hidden) = HIDDEN_BY_UNIT.into_iter().find(hides).filter(|_| self.is_service()) {
            bail!("the service's sandbox hides {hidden}, so it cannot use {}", path.display());
        }
        // Relative paths keep working if the directory is moved.
        let inside = path.strip_prefix(&self.directory).ok();
        let path = inside.filter(|it| !it.as_os_str().is_empty()).unwrap_or(&path);
        Ok(path.to_str().context("the path is not valid UTF-8")?.to_owned())
    }

    /// Lets the service's sandbox write to those of `directories` that are outside the defaults.
    pub(crate) fn allow_writing(&self, directories: &[PathBuf]) -> anyhow::Result<()> {
        let is_allowed = |path: &Path| self.paths().iter().any(|own| path.starts_with(own));
        let outside: BTreeSet<_> = directories.iter().filter(|path| !is_allowed(path)).collect();
        if !self.is_service() || outside.is_empty() {
            return Ok(());
        }
        create_parents(Path::new(DROP_IN))?;
        // With the dash, a missing backup disk does not keep the server from starting.
        let quote = |path: &PathBuf| serde_json::Value::from(format!("-{}", path.display()));
        let paths = Vec::from_iter(outside.into_iter().map(|path| quote(path).to_string()));
        let paths = paths.join(" ").replace('%', "%%");
        self.create(DROP_IN, format!("[Service]\nReadWritePaths={paths}\n").as_bytes())?;
        Ok(fs::set_permissions(DROP_IN, Permissions::from_mode(0o644))?)
    }

    pub(crate) fn start_command(&self) -> String {
        let directory = quoted(&self.directory.to_string_lossy());
        match self.service {
            Some(_) if Path::new(DROP_IN).exists() => {
                "sudo systemctl daemon-reload && sudo systemctl enable --now conclave".into()
            }
            Some(_) => "sudo systemctl enable --now conclave".into(),
            None => format!("conclaved server --config {directory}"),
        }
    }

    /// How to run `conclaved` with these arguments for this server.
    pub(crate) fn command(&self, arguments: &str) -> String {
        let directory = quoted(&self.directory.to_string_lossy());
        match self.service {
            Some(_) => format!("sudo conclaved {arguments}"),
            None => format!("conclaved {arguments} --dir {directory}"),
        }
    }
}

/// Creates the missing directories above `path` so that every user can pass through them.
fn create_parents(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.exists()) else { return Ok(()) };
    create_parents(parent)?;
    fs::create_dir(parent)?;
    fs::set_permissions(parent, Permissions::from_mode(0o755))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

const DEFAULT: &str = "conclave-server";
const SERVICE_CONFIG: &str = "/etc/conclave";
const DROP_IN: &str = "/etc/systemd/system/conclave.service.d/backups.conf";
/// The image sets it to a directory in its data volume.
const IMAGE_VARIABLE: &str = "CONCLAVE_IMAGE_SERVER_DIR";
/// By `ProtectHome` and `PrivateTmp`.
const HIDDEN_BY_UNIT: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
