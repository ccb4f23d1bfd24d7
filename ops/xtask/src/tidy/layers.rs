//! The top-level modules of the largest crates form layers without import cycles.
//!
//! A layer is a paragraph of `mod` lines in the crate root, highest first. Tests and deprecated
//! aliases are exempt.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::files::{collect, without_tests};

/// The source directory and root file of each layered crate.
const CRATES: [(&str, &str); 5] = [
    ("node/core/kernel/src", "lib.rs"),
    ("node/core/state/src", "lib.rs"),
    ("node/server/runtime/src", "lib.rs"),
    ("client/agent/src", "lib.rs"),
    ("client/cli/src", "main.rs"),
];

/// The names at the crate root that each top-level module refers to.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Reports imports from a higher layer, and imports that are part of a cycle.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    for (directory, crate_root) in CRATES {
        let source = root.join(directory);
        let modules = std::fs::read_to_string(source.join(crate_root))?;
        let found = violations(&modules, &imports(&source)?);
        breaches.extend(found.iter().map(|violation| format!("{directory}: {violation}")));
    }
    Ok(())
}

fn imports(source: &Path) -> anyhow::Result<Imports> {
    let (mut files, mut imports) = (Vec::new(), Imports::new());
    collect(source, &mut files)?;
    for file in files {
        let name = file.strip_prefix(source)?.display().to_string();
        let path: Vec<_> = words(&name).filter(|word| !["mod", "rs"].contains(word)).collect();
        let text = std::fs::read_to_string(&file)?;
        let names = root_names(without_tests(&name, &text), path.len());
        imports.entry(path[0].to_owned()).or_default().extend(names);
    }
    imports.remove("deprecated");
    imports.values_mut().for_each(|names| _ = names.remove("deprecated"));
    Ok(imports)
}

fn violations(lib: &str, imports: &Imports) -> Vec<String> {
    // The module that defines each name at the root, and the layer of each module.
    let (mut owners, mut layers) = (BTreeMap::new(), BTreeMap::new());
    for (layer, paragraph) in lib.split("\n\n").enumerate() {
        for line in paragraph.lines().filter(|line| !line.starts_with("//")) {
            let words: Vec<_> =
                words(line).skip_while(|word| !["mod", "use"].contains(word)).collect();
            let [keyword, module, ..] = words[..] else { continue };
            owners.extend(words[1..].iter().map(|name| (*name, module)));
            layers.extend((keyword == "mod").then_some((module, layer)));
        }
    }
    let edges = imports.iter().flat_map(|(from, names)| {
        names.iter().filter_map(|name| Some((from.as_str(), *owners.get(name.as_str())?)))
    });
    let edges: BTreeSet<_> = edges.filter(|(from, to)| from != to).collect();
    let violation = |&(from, to): &(&str, &str)| match layers.get(to)?.cmp(layers.get(from)?) {
        Ordering::Less => Some(format!("{from} imports {to}, which is in a higher layer")),
        Ordering::Equal if reaches(&edges, to, from) => {
            Some(format!("{from} imports {to} in a cycle"))
        }
        _ => None,
    };
    edges.iter().filter_map(violation).collect()
}

fn reaches(edges: &BTreeSet<(&str, &str)>, start: &str, goal: &str) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        if seen.insert(module) {
            pending.extend(edges.iter().filter(|(from, _)| *from == module).map(|(_, to)| *to));
        }
    }
    seen.contains(goal)
}

/// The first segments of the paths that start at the crate root, in a module at this depth.
fn root_names(text: &str, depth: usize) -> BTreeSet<String> {
    let code: String = text.lines().filter(|line| !line.trim().starts_with("//")).collect();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let mut names = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let mut nesting = 0;
        for entry in path.split(',') {
            if nesting <= 1 {
                names.extend(words(entry).next().map(str::to_owned));
            }
            if !path.starts_with('{') || entry.contains(';') {
                break;
            }
            nesting = nesting + entry.matches('{').count() - entry.matches('}').count();
        }
    }
    names
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_import_is_found() {
        let code = "use crate::{a::{x, y}, B};\n// crate::z\nuse super::w; f(crate::c::g(), v, super::super::d);";
        assert_eq!(Vec::from_iter(root_names(code, 2)), ["B", "a", "c", "d"]);
    }

    #[test]
    fn upward_imports_and_cycles_are_reported() {
        let lib = "pub mod leases;\n\nmod mounts;\nmod tokens;\n\npub use leases::Lease;";
        let check = |edges: &[(&str, &str)]| {
            let imports = edges.iter().map(|&(from, to)| (from.into(), [to.into()].into()));
            violations(lib, &imports.collect())
        };
        assert_eq!(check(&[("leases", "tokens"), ("tokens", "mounts")]), [""; 0]);
        assert_eq!(
            check(&[("tokens", "Lease")]),
            ["tokens imports leases, which is in a higher layer"]
        );
        assert_eq!(check(&[("mounts", "tokens"), ("tokens", "mounts")]).len(), 2);
    }
}
