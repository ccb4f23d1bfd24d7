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
    for mut segment in escape(key).split('/') {
        while segment.len() > PART_BYTES_MAX {
            let (part, rest) = segment.split_at(segment.floor_char_boundary(PART_BYTES_MAX));
            row.extend(["/+", part]);
            segment = rest;
        }
        row.extend(["/=", segment]);
    }
    row
}

/// At most `limit` items of [`list`] that sort after `after`, unless that is empty. A page of a folder
/// costs its own size. Pages are in the order of the rows, in which NUL sorts as `%00`.
pub(crate) fn page(
    rows: &mut dyn Storage,
    prefix: &str,
    after: &str,
    limit: usize,
) -> Result<Vec<String>, StorageError> {
    if after.is_empty() && limit == usize::MAX {
        return list(rows, prefix);
    }
    let after = escape(after);
    // The parts of long names sort first, and have to be joined.
    if let Some(folder) = row(prefix).strip_suffix("/=")
        && !rows.list(folder, None, 1)?.names.iter().any(|name| name.starts_with('+'))
    {
        let start = (!after.is_empty()).then(|| format!("={after}"));
        let names = rows.list(folder, start.as_deref(), limit)?.names;
        return Ok(names.iter().filter_map(|name| name.strip_prefix('=')).map(unescape).collect());
    }
    let mut keys = list(rows, prefix)?;
    keys.retain(|key| after.is_empty() || escape(key) > after);
    keys.sort_by_cached_key(|key| escape(key));
    keys.truncate(limit);
    Ok(keys)
}

fn escape(key: &str) -> String {
    key.replace('%', "%25").replace('\0', "%00")
}

fn unescape(name: &str) -> String {
    name.replace("%00", "\0").replace("%25", "%")
}

/// What follows `prefix` in each key that starts with it, up to and including the next slash, in
/// order. As in Vault, the prefix need not end at a slash.
fn list(rows: &mut dyn Storage, prefix: &str) -> Result<Vec<String>, StorageError> {
    let (directory, start) = match prefix.rsplit_once('/') {
        Some((directory, start)) => (row(directory), start),
        None => ("data".to_owned(), prefix),
    };
    let (mut pending, mut keys) = (vec![(directory, String::new())], Vec::new());
    while let Some((directory, earlier)) = pending.pop() {
        for name in rows.list(&directory, None, usize::MAX)?.names {
            if let Some(last) = name.strip_prefix('=') {
                let key = unescape(&[&earlier, last].concat());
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
    fn pages_have_each_key_once() {
        let (mut rows, long) = (MemoryStorage::default(), "b".repeat(2000));
        for name in ["a", "a/b", "a-", "a0", "", "%", "!", "\0", "+", "c/d", &long] {
            rows.put(&row(&format!("f/{name}")), "v".into()).unwrap();
            for prefix in ["", "f/", "f/a"] {
                let mut seen = page(&mut rows, prefix, "", 2).unwrap();
                while let Some(after) = seen.last().filter(|key| !key.is_empty())
                    && let more @ [_, ..] = &page(&mut rows, prefix, after, 2).unwrap()[..]
                {
                    assert!(more.len() <= 2);
                    seen.extend_from_slice(more);
                }
                seen.sort();
                assert_eq!(seen, list(&mut rows, prefix).unwrap());
            }
        }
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
