//! Maps a plugin's keys, which are arbitrary strings, to rows.
//!
//! Each segment gets the prefix `=`, so it may be empty. A long one is split over nested directories
//! with the prefix `+`. `%` and NUL are percent-encoded. So `a//b` is stored at `data/=a/=/=b`.

use conclave_mount::{Storage, StorageError};

/// The size of a segment's parts. It is part of the stored format.
const PART_BYTES_MAX: usize = 960;

/// The row that stores `key`.
pub(crate) fn row(key: &str) -> String {
    let mut row = String::from("data");
    for mut segment in key.replace('%', "%25").replace('\0', "%00").split('/') {
        while segment.len() > PART_BYTES_MAX {
            let (part, rest) = segment.split_at(segment.floor_char_boundary(PART_BYTES_MAX));
            row.extend(["/+", part]);
            segment = rest;
        }
        row.extend(["/=", segment]);
    }
    row
}

/// What follows `prefix` in each key that starts with it, up to and including the next slash, in
/// order. As in Vault, the prefix need not end at a slash.
pub(crate) fn list(rows: &mut dyn Storage, prefix: &str) -> Result<Vec<String>, StorageError> {
    let (directory, start) = match prefix.rsplit_once('/') {
        Some((directory, start)) => (row(directory), start),
        None => ("data".to_owned(), prefix),
    };
    let (mut pending, mut keys) = (vec![(directory, String::new())], Vec::new());
    while let Some((directory, earlier)) = pending.pop() {
        for name in rows.list(&directory, None, usize::MAX)?.names {
            if let Some(last) = name.strip_prefix('=') {
                let key = [&earlier, last].concat().replace("%00", "\0").replace("%25", "%");
                keys.extend(key.strip_prefix(start).map(str::to_owned));
            } else if let Some(part) = name.trim_end_matches('/').strip_prefix('+') {
                pending.push((format!("{directory}/+{part}"), [&earlier, part].concat()));
            }
        }
    }
    keys.sort_unstable();
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use conclave_mount::testing::MemoryStorage;

    use super::*;

    #[test]
    fn golden_layout() {
        assert_eq!(row("a//%\0/"), "data/=a/=/=%25%00/=");
        assert_eq!(row(&"x".repeat(961)), format!("data/+{}/=x", "x".repeat(960)));
    }

    #[test]
    fn listings_match_those_of_a_flat_map() {
        let (wide, escaped) = (format!("a{}", "é".repeat(1100)), format!("a{}", "%".repeat(400)));
        let segments = ["", "a", "ab", "..", "+", "=a", "%00", "\0", &wide, &escaped];
        let pairs = segments.iter().flat_map(|a| segments.map(|b| format!("{a}/{b}")));
        let keys: Vec<_> = pairs.chain(segments.map(str::to_owned)).collect();
        let mut rows = MemoryStorage::default();
        keys.iter().for_each(|key| rows.put(&row(key), "v".into()).unwrap());
        for prefix in &keys {
            let rests = keys.iter().filter_map(|key| key.strip_prefix(prefix.as_str()));
            let expected: BTreeSet<_> =
                rests.map(|rest| rest.split_inclusive('/').next().unwrap_or("")).collect();
            assert_eq!(list(&mut rows, prefix).unwrap(), Vec::from_iter(expected), "{prefix:?}");
        }
    }
}
