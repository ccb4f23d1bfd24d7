//! Validates the names, policies and metadata of entities, groups and aliases.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::check_policy_name;
use conclave_policy::ROOT_POLICY;

use crate::Error;

const NAME_BYTES_MAX: usize = 512;
const ALIAS_NAME_BYTES_MAX: usize = 1024;
const POLICIES_MAX: usize = 256;
const METADATA_KEYS_MAX: usize = 64;
const METADATA_BYTES_MAX: usize = 16 << 10;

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
    if requested.len() > POLICIES_MAX {
        return Err(Error::invalid(format!(
            "an entity or group may have at most {POLICIES_MAX} policies"
        )));
    }
    requested.iter().try_for_each(|policy| check_policy_name(policy))?;
    let forms = |policy: &String| [policy.trim().to_owned(), policy.trim().to_lowercase()];
    let policies: BTreeSet<String> = requested.iter().flat_map(forms).collect();
    if policies.contains(ROOT_POLICY) {
        return Err(Error::invalid("policies cannot contain root"));
    }
    Ok(policies.into_iter().collect())
}

/// Stored policy names as the client wrote them.
pub fn written_policies(stored: &[String]) -> Vec<&String> {
    let folded = stored.iter().map(|name| (name, name.to_lowercase()));
    let added: BTreeSet<_> =
        folded.filter(|(name, lower)| *name != lower).map(|pair| pair.1).collect();
    stored.iter().filter(|name| !added.contains(*name)).collect()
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
