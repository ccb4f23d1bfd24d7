//! Resolves a secret's path on the command line to its mount and API paths.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::{ErrorCode, Operation, Reason};
use conclave_workstation::Project;

use crate::api::MOUNT_OF;
use crate::commands::project_file::Selector;
use crate::commands::references::require_kv;
use crate::path::normalize;
use crate::{Api, Context, Failure, Style};

#[derive(Debug, Args)]
pub(super) struct Location {
    /// Mount path of the KV engine [default: detected from PATH]
    #[arg(long, value_name = "MOUNT")]
    mount: Option<String>,
    /// Path of the secret, such as `secret/app/database`, or `app/database` with -mount
    #[arg(value_name = "PATH")]
    path: String,
    /// The project file that selected the path.
    #[arg(skip)]
    pub(super) project: Option<Box<Project>>,
}

/// A secret or folder in a mount whose KV version is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// With a trailing slash.
    mount: String,
    has_versions: bool,
    /// Relative to the mount; empty for the mount itself.
    name: String,
}

impl Location {
    /// A path that starts with its mount.
    pub(super) fn of(path: &str) -> Self {
        Self { mount: None, path: path.into(), project: None }
    }

    /// `path`, or else the secret of the project's environment.
    pub(super) fn select(
        context: &Context,
        selector: &Selector,
        path: Option<&str>,
    ) -> Result<Self, Failure> {
        match path {
            Some(_) if selector.environment.is_some() => {
                Err(Failure::local("specify a path or -e, not both".into()))
            }
            Some(path) => Ok(Self::of(path)),
            None => {
                let project = selector.project(context, "specify a path such as secret/app")?;
                Ok(Self { mount: None, path: project.secret()?, project: Some(Box::new(project)) })
            }
        }
    }

    /// The same path, relative to `mount` if there is one.
    pub(super) fn in_mount(self, mount: Option<String>) -> Self {
        Self { mount, ..self }
    }

    /// Looks up the mount. The path must name something below it.
    pub(super) async fn secret(&self, api: &Api) -> Result<Target, Failure> {
        let target = self.directory(api).await?;
        if target.name.is_empty() {
            return Err(missing_name());
        }
        if self.project.is_some() {
            require_kv(&Box::pin(api.client.mount_of(&self.path)).await?, &self.path)?;
        }
        Ok(target)
    }

    /// Like [`secret`](Self::secret), but also accepts the mount itself.
    pub(super) async fn directory(&self, api: &Api) -> Result<Target, Failure> {
        let requested = normalize(self.mount.as_ref().unwrap_or(&self.path));
        let path = format!("{MOUNT_OF}{requested}");
        let action = format!("looking up the mount of {requested}");
        match api.call(&action, Operation::Read, &path, &BTreeMap::new(), None).await {
            Ok(response) => {
                // The response omits the `auth/` prefix of an auth method's mount.
                let prefix = if requested.starts_with("auth/") { "auth/" } else { "" };
                let mount = [prefix, response.data["path"].as_str().unwrap_or_default()].concat();
                let has_versions = response.data["options"]["version"] == "2";
                Ok(self.target(&mount, has_versions))
            }
            // The server is old or nothing is mounted. The actual request reports which.
            Err(failure) if failure.code() == Some(ErrorCode::NotFound) => {
                let first = requested.split('/').next().unwrap_or_default();
                Ok(self.target(first, false))
            }
            Err(failure) if failure.reason() == Some(Reason::HiddenMount) => {
                Err(Box::pin(no_engine(api, &requested)).await.unwrap_or(failure))
            }
            Err(failure) => Err(failure),
        }
    }

    /// The path with its mount, before that is looked up.
    pub(super) fn as_typed(&self) -> String {
        normalize(&format!("{}/{}", self.mount.as_deref().unwrap_or_default(), self.path))
    }

    /// Another path with the same `-mount`.
    pub(super) fn with_path(&self, path: &str) -> Self {
        Self::of(path).in_mount(self.mount.clone())
    }

    /// Rejects a path without a secret name, before any request is sent.
    pub(super) fn check_name(&self) -> Result<(), Failure> {
        let path = self.path.trim_matches('/');
        let is_named = match &self.mount {
            Some(mount) => !mount.trim_matches('/').is_empty() && !path.is_empty(),
            None => path.contains('/'),
        };
        if is_named { Ok(()) } else { Err(missing_name()) }
    }

    /// Resolves a second path in the same mount to its name. Like the first, it starts with the
    /// mount unless `-mount` is set.
    pub(super) fn destination(&self, target: &Target, argument: &str) -> Result<String, Failure> {
        let argument = &*normalize(argument);
        let name = if self.mount.is_some() {
            Some(argument)
        } else {
            argument.strip_prefix(&target.mount)
        };
        let name = name.filter(|name| !name.is_empty()).ok_or_else(|| {
            let mount = &target.mount;
            Failure::local(format!(
                "the destination {argument:?} must be in the same mount, as {mount}NAME"
            ))
        })?;
        Ok(name.to_owned())
    }

    fn target(&self, mount: &str, has_versions: bool) -> Target {
        let (path, mount) =
            (normalize(&self.path), normalize(self.mount.as_deref().unwrap_or(mount)));
        let name = match &self.mount {
            Some(_) => &path,
            None => path.strip_prefix(&mount).unwrap_or_default().trim_start_matches('/'),
        };
        Target { mount: format!("{mount}/"), has_versions, name: name.to_owned() }
    }
}

impl Target {
    /// Whether the mount is KV version 2.
    pub(super) fn has_versions(&self) -> bool {
        self.has_versions
    }

    /// Whether this is the mount itself.
    pub(super) fn is_mount(&self) -> bool {
        self.name.is_empty()
    }

    /// The secret or folder that a list of this folder returns as `key`.
    pub(super) fn child(&self, key: &str) -> Self {
        Self { name: format!("{}/{key}", self.name).trim_matches('/').to_owned(), ..self.clone() }
    }

    /// The path as a user types it.
    pub(super) fn display_path(&self) -> String {
        format!("{}{}", self.mount, self.name)
    }

    /// The failure of a read that found nothing here.
    pub(super) async fn no_value(&self, api: &Api, kind: &str) -> Failure {
        let (path, folder) = (self.path(kind), self.display_path());
        let failure = Failure::no_value(&path);
        if api.explain(&path, "folder").await.is_none() {
            return failure;
        }
        Failure::Server(format!(
            "{failure}\nhint: this is a folder; run `conclave kv list {folder}`"
        ))
    }

    /// The API path. KV version 2 has `kind`, such as `data`, between the mount and the name.
    pub(super) fn path(&self, kind: &str) -> String {
        let Self { mount, has_versions, name } = self;
        let path =
            if *has_versions { format!("{mount}{kind}/{name}") } else { mount.clone() + name };
        path.trim_end_matches('/').to_owned()
    }

    /// Like [`path`](Self::path), but fails on KV version 1.
    pub(super) fn versioned(&self, kind: &str) -> Result<String, Failure> {
        if self.has_versions {
            return Ok(self.path(kind));
        }
        let feature = match kind {
            "metadata" => "Metadata",
            "undelete" => "Undelete",
            "destroy" => "Destroy",
            _ => "Operation",
        };
        Err(self.unversioned(&format!("{feature} not supported on KV Version 1")))
    }

    /// The data path for `patch` or `rollback`, which have their own message on KV version 1.
    pub(super) fn data_for(&self, command: &str, style: Style) -> Result<String, Failure> {
        let message = format!("KV engine mount must be version 2 for {command} support");
        self.versioned("data").map_err(|_| self.unversioned(&message).remote_in_vault(style))
    }

    /// Starts with Vault's `message`, which scripts match.
    fn unversioned(&self, message: &str) -> Failure {
        let mount = self.mount.trim_end_matches('/');
        Failure::local(format!(
            "{message}\nhint: this requires KV version 2; upgrade the mount with \
             'kv enable-versioning {mount}'"
        ))
    }
}

/// The failure for a path without an engine, if the caller may know that it has none.
async fn no_engine(api: &Api, path: &str) -> Option<Failure> {
    let found = api.explain(&format!("{path}/any"), "no_engine").await?;
    let flags = match &found.names[..] {
        [mount, namespace] if !namespace.is_empty() => {
            format!("-namespace={namespace} -path={mount}")
        }
        names => format!("-path={}", names.first()?),
    };
    Some(Failure::Server(format!("{}; run `conclave secrets enable {flags} kv-v2`", found.message)))
}

fn missing_name() -> Failure {
    let message = "the path has no secret name; use secret/NAME or -mount=secret NAME";
    Failure::local(message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(mount: Option<&str>, path: &str) -> Location {
        Location::of(path).in_mount(mount.map(str::to_owned))
    }

    #[test]
    fn only_version_2_paths_contain_the_kind() {
        let path = |location: Location, has_versions| {
            location.target("team/kv/", has_versions).path("data")
        };
        assert_eq!(path(location(None, "/team/kv/app/db"), true), "team/kv/data/app/db");
        assert_eq!(path(location(None, "team/kv/app/db"), false), "team/kv/app/db");
        assert_eq!(path(location(Some("team/kv/"), "app/db"), true), "team/kv/data/app/db");
        assert_eq!(path(location(None, "team/kv"), true), "team/kv/data");
    }

    #[test]
    fn a_path_without_a_name_is_refused() {
        for (mount, path) in
            [(None, "secret"), (None, "secret/"), (Some(""), "a"), (Some("a"), "/")]
        {
            assert!(location(mount, path).check_name().is_err(), "{mount:?} {path}");
        }
        assert!(location(None, "secret/a").check_name().is_ok());
    }

    #[test]
    fn a_destination_is_resolved_like_the_source() {
        let destination = |mount, argument| {
            let location = location(mount, "team/kv/a");
            location.destination(&location.target("team/kv/", true), argument).ok()
        };
        assert_eq!(destination(None, "/team/kv/b/c/").as_deref(), Some("b/c"));
        assert_eq!(destination(Some("team/kv"), "b/c").as_deref(), Some("b/c"));
        for elsewhere in ["b", "team/kv", "team/kvb", "other/kv/b"] {
            assert_eq!(destination(None, elsewhere), None, "{elsewhere}");
        }
    }

    #[test]
    fn versioned_operations_fail_on_version_1() {
        let failure =
            location(None, "kv/a").target("kv/", false).versioned("undelete").unwrap_err();
        assert!(failure.to_string().contains("requires KV version 2"), "{failure}");
    }
}
