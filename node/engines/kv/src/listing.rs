//! Paginated LIST and SCAN, with a bound on the work of each request.

use conclave_mount::{EngineError, ErrorCode, Page, Response, Storage, path};
use serde::Serialize;

/// The most names in one response. The client continues with `after`.
const NAMES_MAX: usize = 100_000;
/// The most names that one request examines, including hidden ones.
const EXAMINED_MAX: usize = 100_000;
/// The most storage listings in one SCAN.
const LISTS_MAX: usize = 10_000;
/// The most names that a SCAN reads from a directory at a time.
const CHUNK_NAMES: usize = 10_000;

/// A sorted page of names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// Relative to the requested directory. Directories end in a slash.
    pub(crate) keys: Vec<String>,
    /// Whether more may follow after the last one.
    pub(crate) more: bool,
}

/// A filter that decides whether the caller sees a name.
pub(crate) type Visible<'a> = &'a dyn Fn(&str) -> bool;

impl Names {
    /// The response with the names as `keys`.
    pub(crate) fn into_response(self) -> Result<Response, EngineError> {
        response(&KeysView { keys: &self.keys }, &self.keys, self.more)
    }
}

/// The response for a page with these `keys`. As in Vault, an empty list is a 404.
pub(crate) fn response(
    view: &impl Serialize,
    keys: &[String],
    more: bool,
) -> Result<Response, EngineError> {
    if keys.is_empty() {
        return Err(if more { all_hidden() } else { EngineError::not_found() });
    }
    Ok(Response { has_more: more, ..Response::json(view)? })
}

/// The visible names directly in `directory`.
pub(crate) fn list(
    storage: &mut dyn Storage,
    directory: &str,
    page: &Page,
    visible: Visible<'_>,
) -> Result<Names, EngineError> {
    let mut names = Names::default();
    let (mut after, mut examined) = (page.after.clone(), 0);
    let limit = page.names(NAMES_MAX);
    while names.keys.len() < limit && examined < EXAMINED_MAX {
        let missing = limit - names.keys.len();
        let found = storage.list(directory, after.as_deref(), missing)?;
        names.more = found.more;
        examined += found.names.len();
        after = found.names.last().cloned();
        names.keys.extend(found.names.into_iter().filter(|name| visible(name)));
        if !found.more {
            break;
        }
    }
    Ok(names)
}

/// The visible names in `directory` and its subdirectories, without the directories themselves.
///
/// A directory's name includes its trailing slash, so a depth-first walk yields full paths in
/// sorted order. The last name returned is therefore enough to resume.
pub(crate) fn scan(
    storage: &mut dyn Storage,
    directory: &str,
    page: &Page,
    visible: Visible<'_>,
) -> Result<Names, EngineError> {
    let mut walk = Walk::new(directory, page)?;
    let mut names = Names::default();
    while let Some(name) = walk.next_name(storage)? {
        if !visible(&name) {
            continue;
        }
        if names.keys.len() == page.names(NAMES_MAX) {
            names.more = true;
            return Ok(names);
        }
        names.keys.push(name);
    }
    names.more = walk.is_truncated;
    Ok(names)
}

/// A bounded depth-first walk of a directory tree.
struct Walk<'a> {
    root: &'a str,
    chunk: usize,
    stack: Vec<Directory>,
    lists: usize,
    examined: usize,
    /// Whether it stopped at [`LISTS_MAX`] or [`EXAMINED_MAX`].
    is_truncated: bool,
}

/// A directory on the walk's stack.
struct Directory {
    /// Its path relative to the root: empty, or with a trailing slash.
    prefix: String,
    /// The cursor for the next read.
    after: Option<String>,
    /// The names that were read but not yet visited.
    names: std::vec::IntoIter<String>,
    /// Whether there is more to read.
    more: bool,
}

impl<'a> Walk<'a> {
    fn new(root: &'a str, page: &Page) -> Result<Self, EngineError> {
        let chunk = (page.names(NAMES_MAX) + 1).min(CHUNK_NAMES);
        let mut stack = vec![Directory::new(String::new(), None)];
        if let Some(after) = &page.after {
            path::check(after.strip_suffix('/').unwrap_or(after)).map_err(|rule| {
                EngineError::invalid(format!("'after' is not a valid name: {rule}"))
            })?;
            let mut rest = after.as_str();
            while let Some((head, tail)) = rest.split_once('/') {
                let directory = stack.last_mut().expect("the stack starts with the root");
                directory.after = Some(format!("{head}/"));
                let prefix = format!("{}{head}/", directory.prefix);
                stack.push(Directory::new(prefix, None));
                rest = tail;
            }
            let last = stack.last_mut().expect("the stack starts with the root");
            last.after = Some(rest).filter(|rest| !rest.is_empty()).map(str::to_owned);
        }
        Ok(Self { root, chunk, stack, lists: 0, examined: 0, is_truncated: false })
    }

    fn next_name(&mut self, storage: &mut dyn Storage) -> Result<Option<String>, EngineError> {
        while let Some(directory) = self.stack.last_mut() {
            let Some(name) = directory.names.next() else {
                if !directory.more {
                    self.stack.pop();
                    continue;
                }
                if self.lists >= LISTS_MAX {
                    self.is_truncated = true;
                    return Ok(None);
                }
                self.lists += 1;
                directory.read(storage, self.root, self.chunk)?;
                continue;
            };
            if self.examined >= EXAMINED_MAX {
                self.is_truncated = true;
                return Ok(None);
            }
            self.examined += 1;
            let name = format!("{}{name}", directory.prefix);
            if !name.ends_with('/') {
                return Ok(Some(name));
            }
            self.stack.push(Directory::new(name, None));
        }
        Ok(None)
    }
}

impl Directory {
    fn new(prefix: String, after: Option<String>) -> Self {
        Self { prefix, after, names: Vec::new().into_iter(), more: true }
    }

    fn read(
        &mut self,
        storage: &mut dyn Storage,
        root: &str,
        chunk: usize,
    ) -> Result<(), EngineError> {
        let path = match self.prefix.strip_suffix('/') {
            Some(prefix) => format!("{root}/{prefix}"),
            None => root.to_owned(),
        };
        let page = storage.list(&path, self.after.as_deref(), chunk)?;
        self.more = page.more;
        if let Some(last) = page.names.last() {
            self.after = Some(last.clone());
        }
        self.names = page.names.into_iter();
        Ok(())
    }
}

fn all_hidden() -> EngineError {
    EngineError::new(
        ErrorCode::TooLarge,
        "too many names here are hidden by your policies to filter at once; list a subdirectory",
    )
}

#[derive(Serialize)]
struct KeysView<'a> {
    keys: &'a [String],
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use conclave_mount::testing::MemoryStorage;
    use proptest::prelude::*;

    use super::*;

    fn storage(names: &[String]) -> MemoryStorage {
        let mut storage = MemoryStorage::default();
        for name in names {
            storage.put(&format!("root/{name}"), Bytes::new()).unwrap();
        }
        storage
    }

    fn page(after: Option<&str>, limit: usize) -> Page {
        Page { after: after.map(str::to_owned), limit: Some(limit) }
    }

    fn names_in() -> impl Strategy<Value = Vec<String>> {
        prop::collection::vec("[ab-]{1,2}(/[ab-]{1,2}){0,3}", 0..20)
    }

    proptest! {
        #[test]
        fn scan_pages_concatenate_to_the_sorted_listing(names in names_in(), limit in 1_usize..5) {
            let mut expected = names.clone();
            expected.sort();
            expected.dedup();
            let visible = |name: &str| !name.contains("bb");
            expected.retain(|name| visible(name));
            let mut storage = storage(&names);
            let (mut listed, mut after) = (Vec::new(), None::<String>);
            loop {
                let found =
                    scan(&mut storage, "root", &page(after.as_deref(), limit), &visible).unwrap();
                prop_assert!(found.keys.len() <= limit);
                listed.extend(found.keys.iter().cloned());
                after = found.keys.last().cloned();
                if !found.more {
                    break;
                }
            }
            prop_assert_eq!(listed, expected);
        }

        #[test]
        fn list_pages_concatenate_to_the_full_listing(names in names_in(), limit in 1_usize..5) {
            let mut storage = storage(&names);
            let visible = |name: &str| !name.contains("bb");
            let mut expected = storage.list("root", None, 1000).unwrap().names;
            expected.retain(|name| visible(name));
            let (mut listed, mut after) = (Vec::new(), None::<String>);
            loop {
                let found =
                    list(&mut storage, "root", &page(after.as_deref(), limit), &visible).unwrap();
                listed.extend(found.keys.iter().cloned());
                after = found.keys.last().cloned();
                if !found.more {
                    break;
                }
            }
            prop_assert_eq!(listed, expected);
        }

        #[test]
        fn a_scan_resumes_after_any_cursor(names in names_in(), after in "[ab-]{1,2}(/[ab-]{1,2}){0,3}/?") {
            let mut expected = names.clone();
            expected.sort();
            expected.dedup();
            expected.retain(|name| name.as_str() > after.as_str());
            let found = scan(&mut storage(&names), "root", &page(Some(&after), 100), &|_| true);
            prop_assert_eq!(found.unwrap().keys, expected);
        }
    }

    #[test]
    fn a_scan_stops_at_its_bound_and_can_be_resumed() {
        let names: Vec<_> = (0..LISTS_MAX + 5).map(|i| format!("{i:06}/x")).collect();
        let mut storage = storage(&names);
        let found = scan(&mut storage, "root", &page(None, NAMES_MAX), &|_| true).unwrap();
        assert!(found.more && storage.lists == LISTS_MAX);
        let after = found.keys.last().unwrap();
        let rest = scan(&mut storage, "root", &page(Some(after), NAMES_MAX), &|_| true).unwrap();
        assert_eq!((found.keys.len() + rest.keys.len(), rest.more), (names.len(), false));
    }

    #[test]
    fn an_invalid_cursor_is_rejected() {
        for after in ["/", "a//b", "../x", &"a/".repeat(100)] {
            let found = scan(&mut storage(&[]), "root", &page(Some(after), 1), &|_| true);
            assert_eq!(found.unwrap_err().code, ErrorCode::InvalidRequest, "{after}");
        }
    }
}
