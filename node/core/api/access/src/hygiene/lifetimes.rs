//! The findings about credentials that last too long, and versions that do not last long enough.

use std::collections::BTreeMap;

use conclave_kernel::internal::{safeguards, trash_kept_ms};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Error, Operation};
use conclave_mount::format_duration;
use conclave_mount::internal::Logins;
use serde::Deserialize;
use serde_json::Value;

use super::{NO_MAX_TTL, OLD_SECRET_ID, Report, SHORT_HISTORY};
use crate::reader::{Keys, Reader};
use crate::roles::serves;

/// The TTLs of a user or role, in seconds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Ttls {
    #[serde(rename = "token_ttl")]
    initial: u64,
    token_max_ttl: u64,
    token_explicit_max_ttl: u64,
    token_period: u64,
    token_type: String,
}

#[derive(Deserialize)]
struct SecretId {
    secret_id_ttl: u64,
    creation_time: String,
}

/// The metadata of a versioned secret, or the configuration of its mount.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Versions {
    max_versions: u64,
    oldest_version: u64,
    versions: BTreeMap<String, Version>,
}

#[derive(Deserialize)]
struct Version {
    created_time: String,
}

impl Report {
    /// Adds a finding for each user or AppRole whose tokens have a short TTL, but can be renewed far
    /// beyond it. `people invite` and `project grant` create such logins without `safeguards`.
    pub(super) async fn check_max_ttls(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
        logins: Logins,
    ) -> Result<(), Error> {
        let directory = match logins {
            Logins::Passwords => "users/",
            Logins::SecretIds => "role/",
            _ => return Ok(()),
        };
        let max_ms = mount.max_ttl_ms(&reader.kernel.settings);
        if !self.page.wants(NO_MAX_TTL)
            || max_ms <= safeguards::TOKEN_LIFETIME_MS
            || !serves(reader, mount, Operation::List, directory)
        {
            return Ok(());
        }
        let mut names = Keys::of(reader, mount, Operation::List, directory);
        while let Some(name) = names.next(reader).await? {
            let path = format!("{directory}{name}");
            let ttls = Ttls::deserialize(reader.get(mount, &path, &[]).await?).unwrap_or_default();
            let ttl_ms = ttls.initial.saturating_mul(1000);
            let limits = [ttls.token_max_ttl, ttls.token_explicit_max_ttl, ttls.token_period];
            let is_short = (1..=safeguards::TOKEN_LIFETIME_MS).contains(&ttl_ms);
            if is_short && limits == [0; 3] && ttls.token_type != "batch" {
                let [ttl, max] = [ttl_ms, max_ms].map(format_duration);
                let detail = format!("tokens of {ttl} can be renewed for {max}; set token_max_ttl");
                self.add(NO_MAX_TTL, &format!("{}{path}", mount.path), None, &detail)?;
            }
        }
        Ok(())
    }

    /// Adds a finding if a secret ID never expires and was created before the cutoff.
    pub(super) fn check_secret_id_age(&mut self, name: &str, found: &Value) -> Result<(), Error> {
        let lasting = SecretId::deserialize(found).ok().filter(|it| it.secret_id_ttl == 0);
        match lasting.and_then(|it| parse_ms(&it.creation_time)) {
            Some(created_ms) if created_ms < self.cutoff_ms => {
                let time = Some(self.wall.format(created_ms));
                self.add(OLD_SECRET_ID, name, time, "created then, and never expires")
            }
            _ => Ok(()),
        }
    }

    /// The time since which the trash has kept what was deleted. It is `None` if a versioned mount
    /// needs no [check](Self::check_history), for example because it sets its own limit.
    pub(super) async fn undo_since_ms(
        &self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<Option<u64>, Error> {
        if !self.page.wants(SHORT_HISTORY) {
            return Ok(None);
        }
        let kept_ms = trash_kept_ms(&mut reader.tx, reader.now_ms)?;
        let config = Versions::deserialize(reader.get(mount, "config", &[]).await?);
        let applies = kept_ms > 0 && config.is_ok_and(|it| it.max_versions == 0);
        Ok(applies.then(|| reader.now_ms.saturating_sub(kept_ms)))
    }

    /// Adds a finding if the default limit has erased a version that was replaced after `since_ms`.
    pub(super) fn check_history(
        &mut self,
        mount: &MountRecord,
        name: &str,
        metadata: &Value,
        since_ms: u64,
    ) -> Result<(), Error> {
        let Versions { max_versions, oldest_version, versions } =
            Versions::deserialize(metadata).unwrap_or_default();
        let oldest = versions.get(&oldest_version.to_string());
        let oldest = oldest.filter(|_| max_versions == 0 && oldest_version > 1);
        match oldest.and_then(|it| parse_ms(&it.created_time)) {
            Some(replaced_ms) if replaced_ms >= since_ms => {
                let (name, time) = (format!("{}{name}", mount.path), self.wall.format(replaced_ms));
                let detail = "earlier versions were erased within the trash's retention";
                self.add(SHORT_HISTORY, &name, Some(time), detail)
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn parse_ms(time: &str) -> Option<u64> {
    Some(time.parse::<jiff::Timestamp>().ok()?.as_millisecond().cast_unsigned())
}
