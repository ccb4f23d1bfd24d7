//! Validates the names, policies and metadata of entities, groups and aliases.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::check_policy_name;
use conclave_policy::ROOT_POLICY;
use conclave_records::ids::is_uuid;

use crate::Error;

const NAMESPACE_ID_BYTES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 512;
const ALIAS_NAME_BYTES_MAX: usize = 1024;
const METADATA_KEYS_MAX: usize = 64;
const METADATA_BYTES_MAX: usize = 16 << 10;

/// Whether `id` can be the ID of an entity, group or alias: a UUID. One that was imported from an
/// OpenBao namespace also has a dot and that namespace's ID.
pub fn is_id(id: &str) -> bool {
    let (uuid, namespace) = id.split_once('.').unwrap_or((id, "root"));
    is_uuid(uuid)
        && (1..=NAMESPACE_ID_BYTES_MAX).contains(&namespace.len())
        && namespace.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Checks the name of an entity or group. It need not be a valid path: identity providers use
/// names such as `/org/admins`.
pub fn name(name: &str) -> Result<(), Error> {
    let is_one = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.trim() == name
        && conclave_mount::path::is_plain(name)
        && !name.split('/').any(|segment| matches!(segment, "." | ".."));
    match is_one {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "a name must have 1 to {NAME_BYTES_MAX} bytes, and no surrounding whitespace, \
             invisible characters or '.' and '..' segments"
        ))),
    }
}

/// Checks the name of an alias.
pub fn alias_name(name: &str) -> Result<(), Error> {
    match name.len() {
        1..=ALIAS_NAME_BYTES_MAX => Ok(()),
        _ => Err(Error::invalid(format!(
            "an alias name must have 1 to {ALIAS_NAME_BYTES_MAX} bytes"
        ))),
    }
}

/// Sorts and deduplicates policy names, and refuses `root`. A name with capitals is stored as it was
/// written, for [`written_policies`], and also in lower case, which is the form that takes effect.
pub fn policies(requested: &[String]) -> Result<Vec<String>, Error> {
    conclave_mount::check_policies_size(requested)?;
    requested.iter().try_for_each(|policy| check_policy_name(policy))?;
    let forms = |policy: &String| [policy.trim().to_owned(), policy.trim().to_lowercase()];
    let policies: BTreeSet<String> = requested.iter().flat_map(forms).collect();
    if policies.contains(ROOT_POLICY) {
        return Err(Error::invalid("policies cannot contain root"));
    }
    Ok(policies.into_iter().collect())
}

/// [`policies`] for an entity, which keeps names that differ only in case. A name that was written in
/// lower case and with capitals is stored twice in lower case.
pub fn entity_policies(requested: &[String]) -> Result<Vec<String>, Error> {
    let mut stored = policies(requested)?;
    let written: BTreeSet<_> = requested.iter().map(|name| name.trim().to_owned()).collect();
    stored.extend(folded(&written).intersection(&written).cloned());
    stored.sort_unstable();
    Ok(stored)
}

/// Stored policy names as the client wrote them.
pub fn written_policies(stored: &[String]) -> Vec<&String> {
    let mut added = folded(stored);
    stored.iter().filter(|name| !added.remove(*name)).collect()
}

/// The lower-case forms of the names that have capitals.
fn folded<'a>(names: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    let pairs = names.into_iter().map(|name| (name, name.to_lowercase()));
    pairs.filter(|(name, lower)| *name != lower).map(|pair| pair.1).collect()
}

/// Checks the size of metadata.
pub fn metadata(metadata: &BTreeMap<String, String>) -> Result<(), Error> {
    let bytes: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    if metadata.len() > METADATA_KEYS_MAX || bytes > METADATA_BYTES_MAX {
        return Err(Error::invalid(format!(
            "metadata may have at most {METADATA_KEYS_MAX} keys and {METADATA_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::is_id;

    #[test]
    fn an_id_may_end_in_a_namespace_id() {
        let uuid = "d2aa5875-8c03-82a1-e436-4801db56ba21";
        for (suffix, is_valid) in
            [("", true), (".ppEDCF", true), (".", false), (".a.b", false), ("/a", false)]
        {
            assert_eq!(is_id(&format!("{uuid}{suffix}")), is_valid, "{suffix}");
        }
    }
}
