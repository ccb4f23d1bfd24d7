//! `conclaved configure`: changes one shared setting in a node's configuration files.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context;
use conclave_runtime::config::Overrides;
use conclave_runtime::config::internal::{Rewrite, output_directories, rewrite};
use conclave_runtime::files::make_private_dir;

use crate::account::Account;

/// `conclaved configure`
#[derive(clap::Args)]
pub struct Configure {
    /// The node's configuration file or directory, as for `conclaved server`
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// One key or block in HCL, which replaces that of the same name
    #[arg(value_name = "SETTING")]
    setting: String,
}

impl Configure {
    /// Changes the files, if the result is valid. A running node applies it at its next start.
    ///
    /// # Errors
    /// The setting or the result is invalid, or a file cannot be written.
    pub fn run(self) -> anyhow::Result<()> {
        let rewritten = rewrite(&self.config, &Overrides::from_environment(), &self.setting);
        let Rewrite { files, config } = rewritten.context("nothing was changed")?;
        if files.is_empty() {
            eprintln!("The configuration has this setting already.");
            return Ok(());
        }
        // An audit device without its directory would fail every request.
        for missing in output_directories(&config).iter().filter(|path| !path.exists()) {
            let created = Account::of_node(&config.storage.path)
                .and_then(|account| account.run(|| make_private_dir(missing)));
            created.with_context(|| {
                format!("nothing was changed; create {} for the node's user", missing.display())
            })?;
        }
        for (path, text) in &files {
            replace(path, text).with_context(|| {
                format!("cannot write {}; use sudo, or change what generates it", path.display())
            })?;
            eprintln!("Changed {}.", path.display());
        }
        eprintln!("Restart the node to apply the setting.");
        Ok(())
    }
}

/// Replaces a file atomically, and keeps its owner, its mode and any link to it.
fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let path = path.canonicalize()?;
    let (old, directory) = (fs::metadata(&path)?, path.parent().unwrap_or(&path));
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    fchown(file.as_file(), Some(old.uid()), Some(old.gid()))?;
    file.as_file().set_permissions(old.permissions())?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    Ok(fs::File::open(directory)?.sync_all()?)
}
