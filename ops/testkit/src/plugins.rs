//! Plugin programs that are built with Vault's Go SDK. They are cached in the tools directory.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{program, run, tools_directory};

/// Omits debug information and inlining. Go commands share compiled packages only if they use the
/// same flags.
pub const GO_COMPILER_FLAGS: &str = "-gcflags=all=-dwarf=false -l";

/// `go build`, `go vet` or another command that compiles, with the settings that let all of them
/// share compiled packages.
///
/// # Panics
/// If Go is missing.
pub fn go(subcommand: &str) -> Command {
    let mut go = Command::new(program("go"));
    // The compiler otherwise spends much of its time collecting garbage.
    go.env("CGO_ENABLED", "0").env("GOGC", "400").args([subcommand, GO_COMPILER_FLAGS]);
    go
}

/// A plugin that HashiCorp publishes.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Published {
    /// The Redis database plugin, which is not multiplexed.
    Redis,
    /// The Kerberos auth method. Its client `login-kerb` is in the same directory.
    Kerberos,
    /// The KV secrets engine.
    Kv,
    /// The LDAP secrets engine.
    OpenLdap,
    /// The JWT and OIDC auth method.
    Jwt,
}

/// The program in `ops/testkit/plugin`.
///
/// # Panics
/// If it cannot be built.
pub fn test_plugin() -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("plugin");
    let entries = source.read_dir().expect("the source exists").flatten();
    let mut files: Vec<_> = entries.filter_map(|entry| fs::read(entry.path()).ok()).collect();
    files.sort();
    let mut hash = DefaultHasher::new();
    files.hash(&mut hash);
    install(&format!("test-plugin-{:016x}", hash.finish()), &source, ".").join("plugin")
}

/// A published plugin, unmodified and with its own dependencies.
///
/// # Panics
/// If it cannot be downloaded or built.
pub fn published(plugin: Published) -> PathBuf {
    let (name, version) = match plugin {
        Published::Redis => ("vault-plugin-database-redis", "v0.7.0"),
        Published::Kerberos => ("vault-plugin-auth-kerberos", "v0.17.1"),
        Published::Kv => ("vault-plugin-secrets-kv", "v0.25.0"),
        Published::OpenLdap => ("vault-plugin-secrets-openldap", "v0.17.0"),
        Published::Jwt => ("vault-plugin-auth-jwt", "v0.26.1"),
    };
    let packages = format!("github.com/hashicorp/{name}/cmd/...@{version}");
    install(&format!("{name}-{version}"), &tools_directory(), &packages).join(name)
}

fn install(name: &str, working_directory: &Path, packages: &str) -> PathBuf {
    crate::programs::assert_is_marked("go");
    let directory = tools_directory().join(name);
    fs::create_dir_all(&directory).expect("the tools directory is writable");
    let lock = File::create(directory.join(".lock")).expect("the tools directory is writable");
    lock.lock().expect("a file can be locked");
    let marker = directory.join(".installed");
    if !marker.exists() {
        let mut go = go("install");
        go.current_dir(working_directory).env("GOBIN", &directory);
        run(go.args(["-buildvcs=false", "-ldflags=-s -w", packages]));
        fs::write(marker, "").expect("the tools directory is writable");
    }
    directory
}
