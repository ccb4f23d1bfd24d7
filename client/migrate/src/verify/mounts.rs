//! Compares mounts: their types, effective settings, plugins and contents.

use serde_json::Value;

use super::compare::{self, MISSING, differs};
use super::{kv, transit};
use crate::catalog::{self, Contents, Rule};
use crate::fields::{self, text};
use crate::mounts::{BUILT_IN, is_counted, kind, kv_version};
use crate::objects::walk;
use crate::pass::{Outcome, Pass};
use crate::reader::Reader;
use crate::{Error, Status};

pub(super) async fn compare(pass: &Pass<'_>, namespace: &str) -> Result<(), Error> {
    for (table, prefix) in [("sys/auth", "auth/"), ("sys/mounts", "")] {
        let table = format!("{namespace}{table}");
        let read = async |server: &Reader| pass.tolerate(&table, server.object(&table).await);
        let (Some(sources), Some(targets)) = (read(pass.source).await?, read(&pass.target).await?)
        else {
            continue;
        };
        let [sources, targets] = [sources, targets].map(Option::unwrap_or_default);
        for (name, _) in fields::entries(&targets).filter(|(name, _)| sources[*name].is_null()) {
            pass.note_extra(&format!("{namespace}{prefix}{name}"));
        }
        for (name, source) in fields::entries(&sources) {
            let path = format!("{namespace}{prefix}{name}");
            let tune = format!("{namespace}sys/mounts/{prefix}{name}tune");
            let (target, is_auth) = (&targets[name], !prefix.is_empty());
            if !pass.excludes(&path) {
                Box::pin(Mount { pass, path, tune, is_auth, source, target }.compare()).await?;
            }
        }
    }
    Ok(())
}

struct Mount<'a> {
    pass: &'a Pass<'a>,
    path: String,
    tune: String,
    is_auth: bool,
    /// The entries in the mount tables. The target's is null if it lacks the mount.
    source: &'a Value,
    target: &'a Value,
}

impl Mount<'_> {
    async fn compare(&self) -> Result<(), Error> {
        let Self { pass, path, source, target, .. } = self;
        let is_built_in = BUILT_IN.contains(&kind(source));
        if target.is_null() {
            if !is_built_in {
                pass.note(path, Status::Conflict, MISSING);
            }
            return Ok(());
        }
        if !is_counted(source) {
            // The import replaces the accessors of the system's own mounts in policies and aliases.
            pass.map_id("accessor", source, Some(target));
        }
        pass.each([path.clone()], async |_| self.settings().await).await?;
        match [source, target].map(|mount| self.contents_of(mount)) {
            _ if is_built_in => {}
            [Some(_), Some(_)] if kind(source) != kind(target) => {}
            [Some(contents), Some(_)] => self.contents(contents).await?,
            [_, built_in] => {
                pass.note(path, Status::Manual, PLUGIN_DATA);
                if built_in.is_none() {
                    pass.each([path.clone()], async |_| self.plugin().await).await?;
                }
            }
        }
        Ok(())
    }

    /// `None` if a plugin serves the mount, even under the name of a built-in type.
    fn contents_of(&self, mount: &Value) -> Option<Contents> {
        let contents = if self.is_auth { catalog::auth_method } else { catalog::engine };
        let version = text(mount, "plugin_version");
        let is_built_in = version.is_empty() || version.contains("+builtin");
        contents(kind(mount)).filter(|_| is_built_in && text(mount, "running_sha256").is_empty())
    }

    /// `tune` shows the lifetimes that apply, including those of the server's configuration file.
    async fn settings(&self) -> Result<Outcome, Error> {
        let read = async |server: &Reader, mount: &Value| {
            let tuning = server.object(&self.tune).await?.unwrap_or_default();
            let mut settings = crate::tuning::of(mount);
            settings["type"] = kind(mount).into();
            settings["version"] = kv_version(mount).into();
            for name in LIFETIMES {
                settings[name] = tuning[name].clone();
            }
            if is_counted(mount) {
                settings["accessor"] = mount["accessor"].clone();
            } else {
                // The system's own mounts handle their headers themselves.
                settings["allowed_response_headers"] = Value::Null;
                settings["passthrough_request_headers"] = Value::Null;
            }
            Ok::<_, Error>(settings)
        };
        let source = read(self.pass.source, self.source).await?;
        let target = read(&self.pass.target, self.target).await?;
        let mut outcome = compare::values(Some(&source), Some(&target));
        for name in LIFETIMES.into_iter().filter(|name| source[name] != target[name]) {
            if let Outcome::Noted(_, message) = &mut outcome {
                let (old, new) = (&source[name], &target[name]);
                *message += &format!("; {name} is {old} s in Vault and {new} s in the rehearsal");
            }
        }
        Ok(outcome)
    }

    /// Checks that the target's catalog has the program that the source runs.
    async fn plugin(&self) -> Result<Outcome, Error> {
        let class = if self.is_auth { "auth" } else { "secret" };
        let name = text(self.target, "type");
        let catalog = self.pass.target.object("sys/plugins/catalog").await?.unwrap_or_default();
        let registered = fields::items(&catalog["detailed"]).iter();
        let registered =
            Vec::from_iter(registered.filter(|it| it["type"] == class && it["name"] == name));
        let running = text(self.source, "running_sha256");
        Ok(if registered.is_empty() {
            differs(format!("the rehearsal's catalog lacks the plugin {name:?}"))
        } else if running.is_empty() || registered.iter().any(|it| it["sha256"] == running) {
            Outcome::Equal
        } else {
            differs(format!("the plugin {name:?} has another SHA-256 than the one that Vault runs"))
        })
    }

    async fn contents(&self, contents: Contents) -> Result<(), Error> {
        let (pass, base) = (self.pass, self.path.as_str());
        let listing = async |path: &str| compare::listing(pass, path).await;
        let object = async |path: &str| compare::object(pass, path).await;
        for &(relative, rule) in contents {
            let directory = format!("{base}{relative}");
            match rule {
                Rule::TransitKey => {
                    let key = async |path: &str| transit::compare(pass, base, path).await;
                    let names = pass.names(&directory).await?;
                    // Vault lists the directory of its wrapping key too.
                    let names = names.iter().filter(|name| !name.ends_with('/'));
                    pass.each(names.map(|name| format!("{directory}{name}")), key).await?;
                }
                Rule::AppRole => {
                    let roles = walk(pass, &directory).await?;
                    pass.each(roles.iter().map(|role| format!("{role}/role-id")), object).await?;
                    pass.each(roles.iter().map(|role| format!("{role}/secret-id")), listing)
                        .await?;
                    pass.each(roles, object).await?;
                }
                _ => compare::all(pass, base, std::iter::once(relative)).await?,
            }
        }
        if kind(self.source) == "pki" {
            compare::all(pass, base, PKI.into_iter()).await?;
            pass.each(["certs", "certs/revoked"].map(|list| format!("{base}{list}")), listing)
                .await?;
        }
        match kv_version(self.source).filter(|it| kv_version(self.target) == Some(*it)) {
            Some(version) => Box::pin(kv::compare(pass, base, version)).await,
            None => Ok(()),
        }
    }
}

const LIFETIMES: [&str; 2] = ["default_lease_ttl", "max_lease_ttl"];
const PKI: [&str; 5] = ["config/issuers", "config/keys", "issuer/", "key/", "roles/"];
const PLUGIN_DATA: &str = "a plugin's data is not compared, because its reads can have effects; test \
    the mount with run_on_copy, then use -exclude";
