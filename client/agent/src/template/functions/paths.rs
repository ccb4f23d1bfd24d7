//! Paths with forward slashes, as Go's `path` package treats them.

use super::{Function, ok};

pub(super) const ALL: &[Function] = &[
    ("sprig_base sprig_osBase", 1, |a| match a.text(0)? {
        "" => ok("."),
        path => ok(path.rsplit('/').find(|name| !name.is_empty()).unwrap_or("/")),
    }),
    ("sprig_dir sprig_osDir", 1, |a| ok(clean(a.text(0)?.trim_end_matches(|it: char| it != '/')))),
    ("sprig_clean sprig_osClean", 1, |a| ok(clean(a.text(0)?))),
    ("sprig_isAbs sprig_osIsAbs", 1, |a| ok(a.text(0)?.starts_with('/'))),
    ("sprig_ext sprig_osExt", 1, |a| {
        let name = a.text(0)?.rsplit('/').next().unwrap_or_default();
        ok(name.rfind('.').map_or("", |dot| &name[dot..]))
    }),
];

/// The shortest equivalent path. Links are not resolved.
fn clean(path: &str) -> String {
    let (is_absolute, mut kept) = (path.starts_with('/'), Vec::new());
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." if is_absolute || kept.last().is_some_and(|last| *last != "..") => _ = kept.pop(),
            name => kept.push(name),
        }
    }
    match kept.join("/") {
        joined if is_absolute => format!("/{joined}"),
        joined if joined.is_empty() => ".".to_owned(),
        joined => joined,
    }
}
