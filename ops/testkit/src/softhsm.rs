//! A token of SoftHSM, the software implementation of PKCS#11.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::{program, run};

/// One token, which several nodes can share. Its methods panic if they fail.
pub struct SoftHsm {
    directory: PathBuf,
}

impl SoftHsm {
    /// The PKCS#11 library.
    pub const LIBRARY: &str = "/usr/lib/softhsm/libsofthsm2.so";
    /// The token's label.
    pub const LABEL: &str = "conclave";
    /// The user's PIN.
    pub const PIN: &str = "token-pin-4711";

    /// Creates an empty token in `directory/softhsm`. Its files belong to the caller.
    pub fn create(directory: &Path) -> Self {
        let token = Self { directory: directory.join("softhsm") };
        fs::create_dir_all(token.tokens()).expect("the directory is created");
        let config = format!("directories.tokendir = {}\n", token.tokens().display());
        fs::write(token.config_file(), config).expect("the configuration is written");
        let mut util = token.util();
        util.args(["--init-token", "--free", "--label", Self::LABEL]);
        run(util.args(["--pin", Self::PIN, "--so-pin", "officer"]));
        token
    }

    /// The directory with all of its files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The value for `SOFTHSM2_CONF`.
    pub fn config_file(&self) -> PathBuf {
        self.directory.join("softhsm2.conf")
    }

    /// The node's `kms_library` block in HCL. It names the library `softhsm`.
    pub fn block(&self) -> String {
        let (library, config) = (Self::LIBRARY, self.config_file());
        format!(
            "kms_library \"pkcs11\" {{\n  name = \"softhsm\"\n  library = {library:?}\n  \
             env {{ SOFTHSM2_CONF = {config:?} }}\n}}\n"
        )
    }

    /// The fields that register a managed key with this label. Add others to generate it.
    pub fn key_fields(&self, key_label: &str) -> Value {
        json!({
            "library": "softhsm", "token_label": Self::LABEL, "pin": Self::PIN, "key_label": key_label,
        })
    }

    /// `softhsm2-util`, with this token's configuration.
    pub fn util(&self) -> Command {
        let mut util = Command::new(program("softhsm2-util"));
        util.env("SOFTHSM2_CONF", self.config_file());
        util
    }

    /// Imports a key pair from a PKCS #8 file. `id` is in hex.
    pub fn import(&self, file: &Path, label: &str, id: &str) {
        let mut util = self.util();
        util.arg("--import").arg(file).args(["--token", Self::LABEL, "--pin", Self::PIN]);
        run(util.args(["--label", label, "--id", id]));
    }

    /// Takes the token away from every process that uses it.
    pub fn remove(&self) {
        fs::rename(self.tokens(), self.directory.join("removed")).expect("the token is present");
    }

    /// Reverses [`Self::remove`].
    pub fn insert(&self) {
        fs::rename(self.directory.join("removed"), self.tokens()).expect("the token was removed");
    }

    fn tokens(&self) -> PathBuf {
        self.directory.join("tokens")
    }
}
