//! Finds every path at which an item is public, through re-exports and across crates.
//!
//! An item is described at each of its paths. So moving it changes no list, as long as a re-export
//! keeps the old path.

use std::collections::{BTreeMap, BTreeSet};

use super::sources::{Definition, INTERNAL, Import, Library, Module};

/// The libraries of the workspace.
pub(super) struct Workspace {
    libraries: Vec<Library>,
    /// The lines that `impl` blocks add to each type or trait.
    implemented: BTreeMap<Target, Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ModuleId {
    library: usize,
    index: usize,
}

/// What a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// A module that is reached without a definition: a crate, `self` or `super`.
    Module(ModuleId),
    Definition(ModuleId, usize),
}

/// The imports that are being resolved. Resolving one never uses itself.
type Pending<'a> = Vec<&'a Import>;

impl Workspace {
    pub(super) fn new(libraries: Vec<Library>) -> Self {
        let mut workspace = Self { libraries, implemented: BTreeMap::new() };
        workspace.implemented = workspace.implementations();
        workspace
    }

    /// The lines of a library's list.
    pub(super) fn public_items(&self, library: &str) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        if let Some(root) = self.root(library) {
            self.describe(root, "", &mut lines);
            let modules = &self.libraries[root.library].modules;
            lines.extend(modules.iter().flat_map(|module| module.macro_lines.clone()));
        }
        lines
    }

    /// Assigns each `impl` block to the first item of its own crate that its header names. A block
    /// that names a private item is of no use to a dependant.
    fn implementations(&self) -> BTreeMap<Target, Vec<String>> {
        let mut implemented = BTreeMap::<_, Vec<_>>::new();
        let modules = self.libraries.iter().enumerate().flat_map(|(library, parsed)| {
            (0..parsed.modules.len()).map(move |index| ModuleId { library, index })
        });
        for id in modules {
            let is_own = |target: &&Target| match target {
                Target::Definition(owner, _) => owner.library == id.library,
                Target::Module(_) => false,
            };
            for block in &self.module(id).implementations {
                let resolve = |path: &Vec<String>| self.resolve(id, path, &mut Vec::new());
                let named = Vec::from_iter(block.paths.iter().flat_map(resolve));
                if named.iter().all(|target| self.is_public(*target))
                    && let Some(owner) = named.iter().find(is_own)
                {
                    implemented.entry(*owner).or_default().extend(block.lines.clone());
                }
            }
        }
        implemented
    }

    fn describe(&self, id: ModuleId, prefix: &str, lines: &mut BTreeSet<String>) {
        for (name, targets) in self.exports(id) {
            let path = format!("{prefix}{name}");
            if targets.is_empty() {
                // It comes from another project, or from a macro.
                lines.insert(format!("{path} use"));
            }
            for target in targets {
                let own = self.definition(target).map(|definition| &definition.lines);
                let all = own.into_iter().chain(self.implemented.get(&target)).flatten();
                lines.extend(all.map(|line| format!("{path}{line}")));
                if let Some(child) = self.as_module(target) {
                    lines.insert(format!("{path} mod"));
                    self.describe(child, &format!("{path}::"), lines);
                }
            }
        }
    }

    /// The public names of a module.
    fn exports(&self, id: ModuleId) -> BTreeMap<&str, Vec<Target>> {
        let (module, mut exports) = (self.module(id), BTreeMap::<_, Vec<_>>::new());
        for (index, definition) in module.definitions.iter().enumerate() {
            if definition.is_public {
                exports.entry(&*definition.name).or_default().push(Target::Definition(id, index));
            }
        }
        let mut globs = Vec::new();
        for import in module.imports.iter().filter(|import| import.is_public) {
            let targets = self.follow(id, import, &mut Vec::new()).into_iter();
            match &import.name {
                Some(name) => {
                    exports
                        .entry(name)
                        .or_default()
                        .extend(targets.filter(|it| self.is_public(*it)));
                }
                None => globs.extend(targets.filter_map(|target| self.as_module(target))),
            }
        }
        for (name, targets) in globs.into_iter().flat_map(|source| self.exports(source)) {
            exports.entry(name).or_insert(targets);
        }
        exports.remove(INTERNAL);
        exports
    }

    fn follow<'a>(
        &'a self,
        from: ModuleId,
        import: &'a Import,
        pending: &mut Pending<'a>,
    ) -> Vec<Target> {
        if pending.iter().any(|other| std::ptr::eq(*other, import)) {
            return Vec::new();
        }
        pending.push(import);
        let targets = self.resolve(from, &import.path, pending);
        pending.pop();
        targets
    }

    /// The items that a path names in a module. There are several if a name is both a module and a
    /// function, or has a definition for each platform.
    fn resolve<'a>(
        &'a self,
        from: ModuleId,
        path: &[String],
        pending: &mut Pending<'a>,
    ) -> Vec<Target> {
        let other_crate = path.first().and_then(|name| self.root(name));
        let mut targets = vec![Target::Module(other_crate.unwrap_or(from))];
        for segment in &path[usize::from(other_crate.is_some())..] {
            let modules = Vec::from_iter(targets.iter().filter_map(|it| self.as_module(*it)));
            targets = modules.iter().flat_map(|id| self.look_up(*id, segment, pending)).collect();
        }
        targets
    }

    fn look_up<'a>(&'a self, id: ModuleId, name: &str, pending: &mut Pending<'a>) -> Vec<Target> {
        let module = self.module(id);
        let relative = |index| vec![Target::Module(ModuleId { index, ..id })];
        match name {
            "crate" => return relative(0),
            "self" => return relative(id.index),
            "super" => return module.parent.map(relative).unwrap_or_default(),
            _ => {}
        }
        let defined = module.definitions.iter().enumerate().filter(|(_, it)| it.name == name);
        let mut found = Vec::from_iter(defined.map(|(index, _)| Target::Definition(id, index)));
        for import in module.imports.iter().filter(|it| it.name.as_deref() == Some(name)) {
            found.extend(self.follow(id, import, pending));
        }
        for glob in module.imports.iter().filter(|import| import.name.is_none()) {
            if !found.is_empty() {
                break;
            }
            for source in self.follow(id, glob, pending) {
                pending.push(glob);
                found.extend(
                    self.as_module(source)
                        .into_iter()
                        .flat_map(|source| self.look_up(source, name, pending)),
                );
                pending.pop();
            }
        }
        found
    }

    fn root(&self, name: &str) -> Option<ModuleId> {
        let library = self.libraries.iter().position(|library| library.name == name)?;
        Some(ModuleId { library, index: 0 })
    }

    fn module(&self, id: ModuleId) -> &Module {
        &self.libraries[id.library].modules[id.index]
    }

    fn definition(&self, target: Target) -> Option<&Definition> {
        let Target::Definition(id, index) = target else { return None };
        Some(&self.module(id).definitions[index])
    }

    fn as_module(&self, target: Target) -> Option<ModuleId> {
        match target {
            Target::Module(id) => Some(id),
            Target::Definition(id, _) => {
                Some(ModuleId { index: self.definition(target)?.module?, ..id })
            }
        }
    }

    fn is_public(&self, target: Target) -> bool {
        self.definition(target).is_none_or(|definition| definition.is_public)
    }
}
