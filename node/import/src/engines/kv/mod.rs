//! The `kv` secrets engine. Version 1 stores each secret's JSON under its name. Version 2 stores
//! these records below the mount's `backend_aware_uuid`:
//!
//! ```text
//! config, upgrading, salt
//! metadata/<encrypted name>      a secret's metadata, which also has its name in clear
//! versions/<h[..3]>/<h[3..]>     a version's data; h = hex(SHA-256(salt ‖ name ‖ "|" ‖ number))
//! policy/, archive/              the key that encrypts the names
//! ```

mod limits;
mod records;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_engines::import::{Metadata, Row, Secret, Settings, VERSIONS_MAX, Version};
use conclave_mount::{Caller, path};

use crate::protobuf::{self, UNKNOWN_FIELDS, ms};
use crate::{Error, Kind, Mount, Result, View};

pub(super) const KIND: Kind = Kind::new(import);

fn import(mount: &Mount) -> Result {
    if mount.options.get("version").is_some_and(|version| version == "2") {
        return Versioned::import(mount);
    }
    mount.source.each_raw("", |name, data| {
        check_name(mount, name)?;
        let row = Row::unversioned(name, data).map_err(Error::from);
        row.and_then(|row| put(mount, row)).map_err(|error| limits::explain(error, data))?;
        limits::check_writable(&mount.source, data);
        Ok(())
    })
}

/// A version 2 mount.
struct Versioned<'a> {
    mount: &'a Mount,
    /// The records below `backend_aware_uuid`.
    source: View,
    salt: Vec<u8>,
}

impl Versioned<'_> {
    fn import(mount: &Mount) -> Result {
        let source = mount.source.below(&format!("{}/", mount.backend_uuid));
        let salt = source.get_raw("salt")?.unwrap_or_default().to_vec();
        let upgrade: records::Upgrade =
            protobuf::decode(&source.get_raw("upgrading")?.unwrap_or_default())?;
        let versioned = Versioned { mount, source, salt };
        let source = &versioned.source;
        if let Some(config) = source.get_raw("config")? {
            mount.source.object("config", || versioned.config(&config))?;
        }
        let mut upgraded = BTreeSet::new();
        source.each_raw("metadata/", |_, record| {
            let name = versioned.secret(record)?;
            upgraded.extend((!upgrade.is_done).then_some(name));
            Ok(())
        })?;
        source.discard("versions/", "pruned KV versions");
        for directory in ["policy/", "archive/"] {
            source.discard(directory, "keys of encrypted KV names");
        }
        if upgrade.is_done { Ok(()) } else { versioned.finish_upgrade(&upgraded) }
    }

    fn config(&self, record: &[u8]) -> Result {
        let config: records::Config = protobuf::decode(record)?;
        if protobuf::has_unknown_fields(&config, record) {
            self.source.note(UNKNOWN_FIELDS);
        }
        let mut settings = self.settings(config.max_versions, config.delete_version_after);
        settings.cas_required = config.cas_required;
        settings.metadata_cas_required = config.metadata_cas_required;
        let never_deletes = config.delete_version_after.is_some_and(|after| after.seconds < 0);
        put(self.mount, Row::config(settings, never_deletes))
    }

    fn settings(&self, max_versions: u32, delete_after: Option<protobuf::Time>) -> Settings {
        if u64::from(max_versions) > VERSIONS_MAX {
            self.source.note(
                "max_versions is lowered to the limit of 2,000; archive the older versions that \
                 you need from Vault",
            );
        }
        let mut settings = Settings::default();
        settings.max_versions = max_versions.into();
        settings.delete_version_after_ms = ms(delete_after);
        settings
    }

    /// Returns the secret's name. A version that cannot be imported does not lose the others.
    fn secret(&self, record: &[u8]) -> Result<String> {
        let mut stored: records::Metadata = protobuf::decode(record)?;
        // Vault removes redundant segments from the path of the metadata, but not from the name.
        let segments = stored.name.split('/').filter(|segment| !["", "."].contains(segment));
        let name = Vec::from_iter(segments).join("/");
        self.source.report_as(&format!("metadata/{name}"));
        check_name(self.mount, &format!("metadata/{name}"))?;
        if protobuf::has_unknown_fields(&stored, record) {
            self.source.note(UNKNOWN_FIELDS);
        }
        stored.versions.sort_by_key(|entry| Reverse(entry.number));
        if let Some(newest_pruned) = stored.versions.get(VERSIONS_MAX as usize) {
            stored.oldest_version = newest_pruned.number.saturating_add(1);
            stored.versions.truncate(VERSIONS_MAX as usize);
            self.source.note("only the newest 2,000 versions are imported; archive the others");
        }
        let mut secret = self.start(self.metadata(&stored));
        let mut lost = Vec::new();
        for records::VersionEntry { number, state } in &stored.versions {
            let version = version(*number, state);
            if !state.is_destroyed {
                let data = self.data([&stored.name, &name], *number);
                let add = |data: Vec<u8>| {
                    let added = secret.add(&version, &data, |row| put(self.mount, row));
                    added.map_err(|error| limits::explain(error, &data))?;
                    if *number == stored.current_version {
                        limits::check_writable(&self.source, &data);
                    }
                    Ok(())
                };
                match data.and_then(add) {
                    Ok(()) => continue,
                    Err(Error::Failed(cause)) => lost.push((number.to_string(), cause)),
                    Err(error) => return Err(error),
                }
            }
            secret.add_destroyed(&version);
        }
        put(self.mount, secret.into_row(&name))?;
        let Some((_, cause)) = lost.first() else { return Ok(name) };
        let numbers = Vec::from_iter(lost.iter().map(|(number, _)| number.as_str())).join(", ");
        Err(Error::failed(format!(
            "imported, but with version {numbers} of {} marked as destroyed: {cause}",
            stored.current_version
        )))
    }

    fn metadata(&self, stored: &records::Metadata) -> Metadata {
        let mut metadata = Metadata::default();
        metadata.settings = self.settings(stored.max_versions, stored.delete_version_after);
        metadata.settings.cas_required = stored.cas_required;
        metadata.settings.metadata_cas_required = stored.metadata_cas_required;
        metadata.custom = protobuf::map(&stored.custom);
        metadata.current_version = stored.current_version;
        metadata.oldest_version = stored.oldest_version;
        metadata.metadata_version = stored.metadata_version;
        (metadata.created_ms, metadata.updated_ms) = (ms(stored.created), ms(stored.updated));
        metadata.updated_by = caller(stored.updated_by.as_ref());
        metadata
    }

    /// A version's JSON. Its key derives from the name as the request spelled it.
    fn data(&self, names: [&str; 2], number: u64) -> Result<Vec<u8>> {
        for name in names {
            if let Some(record) = self.source.get_raw(&version_key(&self.salt, name, number))? {
                return Ok(protobuf::decode::<records::VersionData>(&record)?.json);
            }
        }
        Err(Error::failed("the snapshot does not have its data"))
    }

    /// Makes each remaining version 1 record the first version of a secret, as Vault would.
    fn finish_upgrade(&self, upgraded: &BTreeSet<String>) -> Result {
        let Self { mount, .. } = self;
        let own_records = format!("{}/", mount.backend_uuid);
        let now_ms = mount.namespace.now_ms();
        for name in mount.source.keys("").filter(|name| !name.starts_with(&own_records)) {
            if upgraded.contains(name) {
                mount.source.discard(name, "upgraded KV secrets");
                continue;
            }
            let path = format!("metadata/{name}");
            mount.source.object(&path, || {
                let data = mount.source.get_raw(name)?.unwrap_or_default();
                check_name(mount, &path)?;
                let (mut metadata, mut version) = (Metadata::default(), Version::default());
                (metadata.created_ms, metadata.updated_ms) = (now_ms, now_ms);
                (metadata.current_version, version.number, version.created_ms) = (1, 1, now_ms);
                let mut secret = self.start(metadata);
                secret.add(&version, &data, |row| put(mount, row))?;
                put(mount, secret.into_row(name))
            })?;
        }
        Ok(())
    }

    fn start(&self, metadata: Metadata) -> Secret {
        Secret::new(&self.mount.namespace.kernel().ports.random(), metadata)
    }
}

fn version_key(salt: &[u8], name: &str, number: u64) -> String {
    let salted = [salt, format!("{name}|{number}").as_bytes()].concat();
    let hash = hex::encode(digest(&SHA256, &salted));
    format!("versions/{}/{}", &hash[..3], &hash[3..])
}

fn version(number: u64, state: &records::VersionState) -> Version {
    let mut version = Version::default();
    version.number = number;
    (version.created_ms, version.deletion_ms) = (ms(state.created), ms(state.deletion));
    version.created_by = caller(state.created_by.as_ref());
    version.deleted_by = caller(state.deleted_by.as_ref());
    version
}

fn caller(actor: Option<&records::Actor>) -> Caller {
    actor.map_or_else(Caller::default, |actor| Caller {
        display_name: actor.display_name.clone(),
        entity_id: actor.entity_id.clone(),
        ..Caller::default()
    })
}

/// A secret that no request can name would be unreachable.
fn check_name(mount: &Mount, relative: &str) -> Result {
    path::check(&format!("{}{relative}", mount.record.path)).map_err(|rule| {
        Error::failed(format!("the path is not valid in Conclave: {rule}; rename the secret"))
    })
}

fn put(mount: &Mount, row: Row) -> Result {
    mount.store(move |cx| row.put(cx.storage()))
}
