//! Parses a library into its modules, with their items, imports and `impl` blocks.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::ext::IdentExt as _;
use syn::{Attribute, Item, ItemMod, UseTree};

use super::signature::{self, Implementation, is_public};

/// A library without its tests.
pub(super) struct Library {
    /// The name in other crates' paths.
    pub(super) name: String,
    /// The root is first.
    pub(super) modules: Vec<Module>,
}

#[derive(Default)]
pub(super) struct Module {
    pub(super) parent: Option<usize>,
    pub(super) definitions: Vec<Definition>,
    pub(super) imports: Vec<Import>,
    pub(super) implementations: Vec<Implementation>,
    /// The lines that belong to no path: those of macros.
    pub(super) macro_lines: Vec<String>,
}

/// A named item.
pub(super) struct Definition {
    pub(super) name: String,
    pub(super) is_public: bool,
    /// Its lines in a list, each without the item's path.
    pub(super) lines: Vec<String>,
    /// Its index in [`Library::modules`], if it is a module.
    pub(super) module: Option<usize>,
}

/// One name of a `use` declaration.
pub(super) struct Import {
    /// `None` for a glob.
    pub(super) name: Option<String>,
    pub(super) path: Vec<String>,
    pub(super) is_public: bool,
}

impl Library {
    /// Parses the file `root` and those of its modules.
    ///
    /// # Errors
    /// A file is missing or invalid, or a public module `internal` is not hidden.
    pub(super) fn parse(name: &str, root: &Path) -> anyhow::Result<Self> {
        let mut library = Self { name: name.to_owned(), modules: Vec::new() };
        let is_internal = std::fs::read_to_string(root)?.lines().any(|it| it == "#![doc(hidden)]");
        let items = if is_internal { Vec::new() } else { read_items(root)? };
        library.add_module(None, items, &root.with_file_name(""))?;
        Ok(library)
    }

    /// Adds a module whose children have their files in `directory`, and returns its index.
    fn add_module(
        &mut self,
        parent: Option<usize>,
        items: Vec<Item>,
        directory: &Path,
    ) -> anyhow::Result<usize> {
        let index = self.modules.len();
        self.modules.push(Module { parent, ..Module::default() });
        for item in items.into_iter().filter(|item| !signature::is_test_only(attributes(item))) {
            if let Item::Mod(child) = item {
                let definition = self.add_child(index, child, directory)?;
                self.modules[index].definitions.push(definition);
            } else {
                self.modules[index].add(&item);
            }
        }
        Ok(index)
    }

    fn add_child(
        &mut self,
        parent: usize,
        child: ItemMod,
        directory: &Path,
    ) -> anyhow::Result<Definition> {
        let (name, is_public) = (child.ident.unraw().to_string(), is_public(&child.vis));
        anyhow::ensure!(
            !is_public || name != INTERNAL || child.attrs.iter().any(is_hidden),
            "the module `{INTERNAL}` of {} needs #[doc(hidden)]",
            self.name
        );
        let directory = directory.join(&name);
        let items = match child.content {
            Some((_, items)) => items,
            None => read_items(&file_of(&directory))?,
        };
        let module = Some(self.add_module(Some(parent), items, &directory)?);
        Ok(Definition { name, is_public, lines: vec![" mod".into()], module })
    }
}

impl Module {
    fn add(&mut self, item: &Item) {
        match item {
            Item::Use(item) => self.add_imports(&item.tree, Vec::new(), is_public(&item.vis)),
            Item::Impl(item) => self.implementations.push(signature::implementation(item)),
            Item::Macro(item) => self.macro_lines.extend(signature::macro_lines(item)),
            _ => {}
        }
        self.definitions.extend(signature::definitions(item));
    }

    fn add_imports(&mut self, tree: &UseTree, mut path: Vec<String>, is_public: bool) {
        let (original, rename) = match tree {
            UseTree::Path(tree) => {
                path.push(tree.ident.unraw().to_string());
                return self.add_imports(&tree.tree, path, is_public);
            }
            UseTree::Group(group) => {
                let add = |tree| self.add_imports(tree, path.clone(), is_public);
                return group.items.iter().for_each(add);
            }
            UseTree::Glob(_) => return self.imports.push(Import { name: None, path, is_public }),
            UseTree::Name(tree) => (&tree.ident, None),
            UseTree::Rename(tree) => (&tree.ident, Some(tree.rename.unraw().to_string())),
        };
        if original != "self" {
            path.push(original.unraw().to_string());
        }
        let name = rename.or_else(|| path.last().cloned());
        self.imports.push(Import { name, path, is_public });
    }
}

fn file_of(module: &Path) -> PathBuf {
    let file = module.with_extension("rs");
    if file.is_file() { file } else { module.join("mod.rs") }
}

fn read_items(file: &Path) -> anyhow::Result<Vec<Item>> {
    let context = || format!("cannot parse {}", file.display());
    let text = std::fs::read_to_string(file).with_context(context)?;
    let tokens = text.parse().ok().with_context(context)?;
    Ok(syn::parse2::<syn::File>(without_bodies(tokens)).with_context(context)?.items)
}

/// Empties the bodies of functions, which would take most of the time to parse.
fn without_bodies(tokens: TokenStream) -> TokenStream {
    let mut is_in_function = false;
    let strip = |token| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
            let is_body = std::mem::take(&mut is_in_function);
            let content = if is_body { TokenStream::new() } else { without_bodies(group.stream()) };
            Group::new(Delimiter::Brace, content).into()
        }
        TokenTree::Ident(ref word) if word == "fn" => {
            is_in_function = true;
            token
        }
        TokenTree::Punct(ref mark) if mark.as_char() == ';' => {
            is_in_function = false;
            token
        }
        token => token,
    };
    tokens.into_iter().map(strip).collect()
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

fn is_hidden(attribute: &Attribute) -> bool {
    signature::arguments_of(attribute, "doc").is_some_and(|arguments| arguments == "hidden")
}

/// The name of the modules whose items are only for the other crates of this workspace.
pub(super) const INTERNAL: &str = "internal";
