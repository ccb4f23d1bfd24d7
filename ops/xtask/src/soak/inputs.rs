//! What the result of a step depends on.
//!
//! A program is identified by its source and not by its binary. So the digest is the same on every
//! machine, and is known without a build for another platform or profile.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::{Path, PathBuf};

use crate::crates::{Crates, SHARED};
use crate::{sources, tidy};

/// Something that a step runs or reads.
#[derive(Clone)]
pub(super) enum Input {
    /// The programs of the crate in this directory.
    Programs(&'static str),
    /// The code of every crate.
    Workspace,
    /// Every Rust file, with its comments.
    Comments,
    /// The tests of the crate in this directory.
    Tests(PathBuf),
    /// A file, or the files below a directory.
    Files(&'static str),
    /// The arguments that determine how much a program checks.
    Arguments(&'static str),
}

pub(super) const SERVER: Input = Input::Programs(SERVER_CRATE);
pub(super) const CLI: Input = Input::Programs(CLI_CRATE);

/// The hashes of the working tree at one moment.
pub(super) struct Snapshot {
    files: BTreeMap<PathBuf, u64>,
    /// For each crate, the hash of what goes into programs: no tests, documentation or comments.
    code: BTreeMap<PathBuf, u64>,
}

impl Snapshot {
    /// # Errors
    /// The files cannot be listed or read.
    pub(super) fn take(root: &Path, crates: &Crates) -> anyhow::Result<Self> {
        let read = |name: String| Ok((std::fs::read(root.join(&name))?, name));
        let files =
            sources::list(root)?.into_iter().map(read).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Self::of(files.iter().map(|(bytes, name)| (name.as_str(), &bytes[..])), root, crates))
    }

    fn of<'a>(
        all: impl Iterator<Item = (&'a str, &'a [u8])>,
        root: &Path,
        crates: &Crates,
    ) -> Self {
        let (mut files, mut code) = (BTreeMap::new(), BTreeMap::<_, u64>::new());
        for (name, bytes) in all {
            files.insert(name.into(), hash(bytes));
            let Some(owner) = crates.owner(Path::new(name)) else { continue };
            let text = String::from_utf8_lossy(bytes);
            let text = tidy::without_tests(name, &text);
            if !text.is_empty() && !name.ends_with(".md") {
                let embedded = Vec::from_iter(embedded_files(&root.join(name), text));
                let so_far = code.entry(owner.to_owned()).or_default();
                let is_comment = |line: &&str| is_rust(name) && line.trim_start().starts_with("//");
                let lines = Vec::from_iter(text.lines().filter(|line| !is_comment(line)));
                *so_far = hash((*so_far, name, lines, embedded));
            }
        }
        Self { files, code }
    }

    pub(super) fn digest(&self, crates: &Crates, inputs: &[Input]) -> u64 {
        let (mut linked, mut paths) = (BTreeSet::new(), SHARED.map(Path::new).to_vec());
        let mut arguments = Vec::new();
        let programs = |directory| crates.with_dependencies(Path::new(directory));
        for input in inputs {
            match input {
                Input::Programs(directory) => linked.extend(programs(*directory)),
                Input::Workspace => linked.extend(crates.all()),
                Input::Comments => {
                    let rust = self.files.keys().filter(|file| is_rust(file));
                    paths.extend(rust.map(PathBuf::as_path));
                }
                Input::Files(path) => paths.push(Path::new(path)),
                Input::Arguments(text) => arguments.push(*text),
                Input::Tests(directory) => {
                    let by_tests = crates.linked_by_tests(directory);
                    if by_tests.contains(Path::new(TEST_KIT)) {
                        linked.extend([SERVER_CRATE, CLI_CRATE].into_iter().flat_map(programs));
                    }
                    linked.extend(by_tests);
                    paths.push(directory);
                }
            }
        }
        let code = self.code.iter().filter(|(directory, _)| linked.contains(directory.as_path()));
        let files =
            self.files.iter().filter(|(file, _)| paths.iter().any(|it| file.starts_with(it)));
        hash((Vec::from_iter(code.chain(files)), arguments))
    }
}

/// The contents of the files that `include_str!` and `include_bytes!` take from other directories.
fn embedded_files(file: &Path, code: &str) -> impl Iterator<Item = Vec<u8>> {
    let calls =
        code.split("include_str!(\"").skip(1).chain(code.split("include_bytes!(\"").skip(1));
    let paths = calls.filter_map(|rest| rest.split('"').next());
    paths.filter_map(|path| std::fs::read(file.with_file_name(path)).ok())
}

fn is_rust(file: impl AsRef<Path>) -> bool {
    file.as_ref().extension().is_some_and(|extension| extension == "rs")
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

const SERVER_CRATE: &str = "node/server/conclaved";
const CLI_CRATE: &str = "client/cli";

/// A test that links it may start the server and the CLI.
const TEST_KIT: &str = "ops/testkit";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::step;

    #[test]
    fn a_digest_changes_only_with_what_the_step_runs() {
        let crates = Crates::load().unwrap();
        let digest = |input: &Input, file, content: &str| {
            let files = [(file, content.as_bytes())].into_iter();
            Snapshot::of(files, &step::root(), &crates).digest(&crates, std::slice::from_ref(input))
        };
        let [store, e2e] = ["node/replication/store", "ops/e2e"].map(|it| Input::Tests(it.into()));
        let unit_tests = "code\n#[cfg(test)]\nmod tests {";
        for (input, file, start, matters) in [
            (&SERVER, "node/replication/store/src/lib.rs", "", true),
            (&SERVER, "client/ui/src/app.js", "", true),
            (&SERVER, "Cargo.lock", "", true),
            (&SERVER, "node/replication/store/src/lib.rs", "code\n    /// ", false),
            (&Input::Comments, "node/replication/store/src/lib.rs", "code\n    /// ", true),
            (&SERVER, "CHANGELOG.md", "", false),
            (&SERVER, "client/cli/src/main.rs", "", false),
            (&SERVER, "node/server/conclaved/tests/server/main.rs", "", false),
            (&SERVER, "node/replication/store/src/lib.rs", unit_tests, false),
            (&store, "node/replication/store/src/lib.rs", unit_tests, true),
            (&store, "node/core/kernel/src/lib.rs", "", false),
            (&e2e, "node/core/kernel/src/lib.rs", "", true),
            (&e2e, "client/cli/src/main.rs", "", true),
            (&Input::Workspace, super::super::record::FILE, "", false),
            (&Input::Files("ops/guest"), "ops/guest/run.sh", "", true),
        ] {
            let [before, after] =
                ["a", "b"].map(|end| digest(input, file, &format!("{start}{end}")));
            assert_eq!(before != after, matters, "{file}");
        }
    }

    #[test]
    fn an_embedded_file_is_part_of_the_program() {
        let file = step::root().join("ops/xtask/src/main.rs");
        let embedded = Vec::from_iter(embedded_files(&file, "include_str!(\"../../../LICENSE\")"));
        assert_eq!(embedded, [std::fs::read(step::root().join("LICENSE")).unwrap()]);
    }
}
