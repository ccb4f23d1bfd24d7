//! Plugin versions: semantic versions with an optional `v` and any number of numeric parts.

use conclave_kernel::Error;

/// The stored form of a version: `1.2` becomes `v1.2.0`. An empty one stays empty.
pub fn normalize(field: &str, text: &str) -> Result<String, Error> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let invalid = || Error::invalid(format!("'{field}' must be a semantic version such as v1.2.0"));
    let (numbers, suffix) = split(text).ok_or_else(invalid)?;
    let numbers: Vec<_> = numbers.iter().map(u64::to_string).collect();
    Ok(format!("v{}{suffix}", numbers.join(".")))
}

/// Whether its build metadata marks it as the version of a built-in type.
pub(crate) fn is_built_in(version: &str) -> bool {
    version.split_once('+').is_some_and(|(_, build)| build.split('.').any(|it| it == "builtin"))
}

/// A sort key with the precedence of Semantic Versioning 2.0.0, section 11. The empty version is
/// first.
pub fn precedence(version: &str) -> impl Ord + use<> {
    let (numbers, suffix) = split(version).unwrap_or_default();
    let prerelease = suffix.split('+').next().and_then(|text| text.strip_prefix('-'));
    // `Ok` sorts before `Err`, as a numeric identifier does before any other.
    let identifier = |text: &str| text.parse::<u64>().map_err(|_| text.to_owned());
    let identifiers = prerelease.map(|text| Vec::from_iter(text.split('.').map(identifier)));
    (numbers, identifiers.is_none(), identifiers, suffix.to_owned())
}

/// At least three numbers, and the prerelease and build metadata with their separators.
fn split(text: &str) -> Option<(Vec<u64>, &str)> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let mut numbers: Vec<u64> =
        numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    numbers.resize(numbers.len().max(3), 0);
    let is_identifier = |text: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-~".contains(c))
    };
    let is_valid = suffix.get(1..).is_none_or(|rest| rest.split(['.', '+']).all(is_identifier))
        && suffix.matches('+').count() <= 1
        && numbers.len() <= NUMBERS_MAX
        && suffix.len() <= SUFFIX_BYTES_MAX;
    is_valid.then_some((numbers, suffix))
}

const NUMBERS_MAX: usize = 8;
const SUFFIX_BYTES_MAX: usize = 128;
