//! The findings about a mount's secrets, roles and certificates.

use conclave_history::LastUses;
use conclave_kernel::mounts::{MountRecord, MountStorage};
use conclave_kernel::{Error, Kernel, Operation, errors, rows};
use conclave_mount::internal::Logins;
use conclave_mount::parse_duration;
use conclave_policy::weight;
use serde_json::{Value, json};

use super::certificates::ExpiringPages;
use super::lifetimes::parse_ms;
use super::{
    DAY_MS, EXPIRING_CERTIFICATE, EXPIRING_SECRET_ID, OLD_SECRET, OLD_SECRET_ID, Report,
    UNREAD_SECRET, UNUSED_ROLE,
};
use crate::reader::{Keys, Reader};
use crate::roles::serves;

impl Report {
    pub(super) async fn check_mount(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        let facts = reader.kernel.engines.facts(mount);
        if mount.upgrading {
            self.warn(format!("{} is being upgraded and was not checked", mount.path));
        } else if facts.stores_secrets {
            self.check_secrets(reader, mount).await?;
        } else if !mount.is_built_in() {
            self.check_roles(reader, mount).await?;
            self.check_max_ttls(reader, mount, facts.logins).await?;
            if facts.logins == Logins::SecretIds {
                self.check_secret_ids(reader, mount).await?;
            }
            if facts.lists_certificates {
                self.check_certificates(reader, mount).await?;
            }
        }
        Ok(())
    }

    async fn check_secrets(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        let has_versions =
            reader.kernel.engines.of(mount)?.serves_versioned_secrets(&mount.options);
        let undo_ms = if has_versions { self.undo_since_ms(reader, mount).await? } else { None };
        if !self.page.wants(UNREAD_SECRET) && !self.page.wants(OLD_SECRET) && undo_ms.is_none() {
            return Ok(());
        }
        if !has_versions && !self.page.wants(UNREAD_SECRET) && !mount.options.contains_key(MAX_AGE)
        {
            return Ok(());
        }
        let mut names =
            Keys::of(reader, mount, Operation::Scan, if has_versions { "metadata/" } else { "" });
        if !has_versions {
            self.warn_of_unknown_ages(mount);
        }
        while let Some(name) = names.next(reader).await? {
            let mut created_ms = None;
            if has_versions {
                let metadata = reader.get(mount, &format!("metadata/{name}"), &[]).await?;
                if let Some(since_ms) = undo_ms {
                    self.check_history(mount, &name, &metadata, since_ms)?;
                }
                let Some(written_ms) = written_ms(&metadata, reader.now_ms) else { continue };
                let earlier_ms = self.written_before_upgrade(mount, &name, &metadata);
                let written_ms = earlier_ms.map_or(written_ms, |ms| ms.min(written_ms));
                self.check_age(reader, mount, &name, &metadata, Some(written_ms))?;
                created_ms = time_ms(&metadata["created_time"]);
            } else {
                reader.step().await?;
                let written_ms =
                    self.uses.as_ref().and_then(|it| it.last_write(&mount.accessor, &name));
                self.check_age(reader, mount, &name, &Value::Null, written_ms)?;
            }
            self.check_use(reader.kernel, UNREAD_SECRET, mount, &name, created_ms)?;
        }
        Ok(())
    }

    /// Returns the latest time at which a secret can have been written, if its value stems from KV
    /// version 1. Its metadata does not tell, because the upgrade stores such a value as a first
    /// version without an author, and with the upgrade's time.
    fn written_before_upgrade(
        &self,
        mount: &MountRecord,
        name: &str,
        metadata: &Value,
    ) -> Option<u64> {
        let is_upgraded =
            metadata["current_version"] == 1 && metadata["versions"]["1"]["created_by"].is_null();
        let uses = self.uses.as_ref().filter(|_| is_upgraded)?;
        Some(uses.last_write(&mount.accessor, name).unwrap_or(uses.writes_since_ms()))
    }

    /// Warns if the access history is off, or shorter than the mount's `max_age`. A KV version 1
    /// secret may store no time, so its age is then unknown.
    fn warn_of_unknown_ages(&mut self, mount: &MountRecord) {
        let Some(max_ms) = max_age_ms(mount).filter(|_| self.page.wants(OLD_SECRET)) else {
            return;
        };
        let (path, since_ms) = (&mount.path, self.uses.as_ref().map(LastUses::writes_since_ms));
        match since_ms {
            None => self.warn(format!("the max_age of {path} needs the access history")),
            Some(ms) if self.wall.cluster_ms.saturating_sub(ms) <= max_ms => self.warn(format!(
                "secrets in {path} that were last written before {} have an unknown age",
                self.wall.format(ms)
            )),
            Some(_) => {}
        }
    }

    /// Adds a finding if a secret's oldest value is older than `max_age` or of unknown age, or if
    /// `max_age` is not a duration. The secret's custom metadata overrides the mount's `max_age`,
    /// and 0 turns the check off. `written_ms` is the secret's last write, if known.
    fn check_age(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
        name: &str,
        metadata: &Value,
        written_ms: Option<u64>,
    ) -> Result<(), Error> {
        let of_mount = mount.options.get(MAX_AGE).map(String::as_str).filter(|it| !it.is_empty());
        let max_age = metadata["custom_metadata"][MAX_AGE].as_str().or(of_mount);
        let Some(max_age) =
            max_age.filter(|text| self.page.wants(OLD_SECRET) && parse_duration(text) != Some(0))
        else {
            return Ok(());
        };
        let storage = &mut MountStorage::new(&mut reader.tx, mount);
        let value_ms =
            reader.kernel.engines.of(mount)?.oldest_value_ms(&mount.options, name, storage)?;
        let known_ms = written_ms.into_iter().chain(value_ms).min().filter(|ms| *ms > 0);
        let history_ms = self.uses.as_ref().map(LastUses::writes_since_ms);
        let Some(since_ms) = known_ms.or(history_ms).or(value_ms) else { return Ok(()) };
        let detail = match parse_duration(max_age) {
            None => "its max_age is not a duration such as 90d".to_owned(),
            Some(max_ms) if self.wall.cluster_ms.saturating_sub(since_ms) <= max_ms => {
                return Ok(());
            }
            Some(_) if known_ms.is_some() => format!("has a value that is older than {max_age}"),
            Some(_) if value_ms.is_some() => "has a value of unknown age".to_owned(),
            Some(_) => format!("no recorded write since {}", self.wall.format(since_ms)),
        };
        let time = known_ms.map(|ms| self.wall.format(ms));
        self.problems.add_old_secret(&mount.path);
        self.add(OLD_SECRET, &format!("{}{name}", mount.path), time, &detail)
    }

    async fn check_roles(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        let directories = if mount.is_auth() { &LOGIN_ROLES[..] } else { &ENGINE_ROLES[..] };
        let mut open: Vec<String> = directories.iter().copied().map(String::from).collect();
        open.retain(|path| {
            self.page.wants(UNUSED_ROLE) && serves(reader, mount, Operation::List, path)
        });
        while let Some(directory) = open.pop() {
            let mut names = Keys::of(reader, mount, Operation::List, &directory);
            while let Some(name) = names.next(reader).await? {
                let path = format!("{directory}{name}");
                match path.ends_with('/') {
                    true => {
                        reader.charge(weight::of_strings(&[&path]))?;
                        open.push(path);
                    }
                    false => self.check_use(reader.kernel, UNUSED_ROLE, mount, &path, None)?,
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_token_roles(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        let page =
            reader.tx.list(&rows::token_roles(), None, usize::MAX).map_err(errors::from_barrier)?;
        page.names.iter().try_for_each(|name| {
            self.check_use(reader.kernel, UNUSED_ROLE, mount, &format!("roles/{name}"), None)
        })
    }

    /// Adds a finding if a secret or role was not used since the cutoff, and has no synced copy. An
    /// object that was never used counts from `created_ms` or, without that, from its first
    /// recorded write. Does nothing if the access history is off.
    fn check_use(
        &mut self,
        kernel: &Kernel,
        kind: &str,
        mount: &MountRecord,
        path: &str,
        created_ms: Option<u64>,
    ) -> Result<(), Error> {
        let Some(uses) = &self.uses else { return Ok(()) };
        let used_ms = uses.get(&mount.accessor, path);
        let idle_since_ms =
            used_ms.max(created_ms).or_else(|| uses.first_write(&mount.accessor, path));
        if idle_since_ms.is_some_and(|ms| ms >= self.cutoff_ms)
            || self.copied.contains(kernel, mount, path)
        {
            return Ok(());
        }
        let (time, detail) = match used_ms {
            Some(last_ms) => (Some(self.wall.format(last_ms)), "not used since then"),
            None => (None, "no recorded use"),
        };
        self.add(kind, &format!("{}{path}", mount.path), time, detail)
    }

    async fn check_secret_ids(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        if !self.page.wants(EXPIRING_SECRET_ID) && !self.page.wants(OLD_SECRET_ID) {
            return Ok(());
        }
        let mut roles = Keys::of(reader, mount, Operation::List, "role/");
        while let Some(role) = roles.next(reader).await? {
            let path = format!("role/{role}/secret-id");
            let mut accessors = Keys::of(reader, mount, Operation::List, &format!("{path}/"));
            while let Some(accessor) = accessors.next(reader).await? {
                let body = json!({"secret_id_accessor": accessor});
                let found =
                    reader.look_up(mount, &format!("{path}-accessor/lookup"), &body).await?;
                let name = format!("{}{path}/{accessor}", mount.path);
                self.check_secret_id_age(&name, &found)?;
                if let Some(end_ms) = self.imminent_end_ms(&found) {
                    let detail = format!("{role} cannot log in with it after that");
                    let time = self.wall.format(end_ms);
                    self.add_expiry(EXPIRING_SECRET_ID, &name, time, &detail, false)?;
                }
            }
        }
        Ok(())
    }

    /// Returns a secret ID's expiry if it is near: within a day or the last quarter of its
    /// lifetime, and within the requested period. A new secret ID of 30 days is thus no finding,
    /// nor is one for a single login.
    fn imminent_end_ms(&self, secret_id: &Value) -> Option<u64> {
        let ttl_s = secret_id["secret_id_ttl"].as_u64().filter(|ttl_s| *ttl_s > 0)?;
        let end_ms = time_ms(&secret_id["expiration_time"])?;
        let notice_ms = (ttl_s.saturating_mul(1000) / 4).max(DAY_MS).min(self.expiring_within_ms);
        let is_near = end_ms.checked_sub(self.wall.cluster_ms)? <= notice_ms;
        (is_near && secret_id["secret_id_num_uses"] != 1).then_some(end_ms)
    }

    async fn check_certificates(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        if !self.page.wants(EXPIRING_CERTIFICATE) {
            return Ok(());
        }
        let mut pages = ExpiringPages::new(mount, self.expiring_within_ms, false);
        while let Some(page) = pages.next(reader).await? {
            for certificate in page {
                let has_expired = certificate.expiry_ms() < self.wall.of(self.wall.cluster_ms);
                let kind = if certificate.is_ca { "CA " } else { "" };
                let detail =
                    [kind, certificate.name(), if has_expired { " has expired" } else { "" }];
                let name = format!("{}cert/{}", mount.path, certificate.serial_number);
                let (time, is_ca) = (certificate.not_after.clone(), certificate.is_ca);
                self.add_expiry(EXPIRING_CERTIFICATE, &name, time, &detail.concat(), is_ca)?;
            }
        }
        Ok(())
    }
}

/// Returns whether the ages of a mount's secrets must come from the access history, which is so for
/// a KV version 1 mount with a `max_age`.
pub(super) fn needs_write_times(kernel: &Kernel, mount: &MountRecord) -> bool {
    let is_unversioned = mount.options.get("version").is_none_or(|version| version != "2");
    kernel.engines.facts(mount).stores_secrets && is_unversioned && max_age_ms(mount).is_some()
}

fn max_age_ms(mount: &MountRecord) -> Option<u64> {
    parse_duration(mount.options.get(MAX_AGE)?).filter(|ms| *ms > 0)
}

/// Returns when a secret's current version was written, or `None` if it is deleted or destroyed.
fn written_ms(metadata: &Value, now_ms: u64) -> Option<u64> {
    let version = &metadata["versions"][metadata["current_version"].to_string()];
    let ms = |key: &str| time_ms(&version[key]);
    let is_live = version["destroyed"] != true && ms("deletion_time").is_none_or(|ms| ms > now_ms);
    ms("created_time").filter(|_| is_live)
}

fn time_ms(value: &Value) -> Option<u64> {
    parse_ms(value.as_str()?)
}

/// The mount option, and the key of a secret's custom metadata that overrides it.
const MAX_AGE: &str = "max_age";

/// The directories of the roles whose use the access history records.
const LOGIN_ROLES: [&str; 3] = ["role/", "users/", "certs/"];
const ENGINE_ROLES: [&str; 8] = [
    "roles/",
    "role/",
    "static-roles/",
    "static-role/",
    "library/",
    "roleset/",
    "static-account/",
    "impersonated-account/",
];
