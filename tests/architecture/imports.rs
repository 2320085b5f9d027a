//! Parses a crate to find the imports between its modules.
//!
//! An import is attributed to the module that defines the item, so a re-export cannot hide a
//! dependency. Method calls are not detected, because that would require type information.

use std::collections::BTreeMap;
use std::mem;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, UseTree};

use crate::read;

/// The segments of a path, such as `["crate", "wire", "Body"]`.
type Segments = Vec<String>;

/// A dependency of one module on a sibling. Descendants count as part of their module.
#[derive(Debug)]
pub(crate) struct Import {
    /// The path of the module that contains both siblings. It is empty for the crate root.
    pub(crate) parent: String,
    pub(crate) from: String,
    pub(crate) to: String,
    /// The importing module and the imported path, for failure messages.
    pub(crate) evidence: String,
}

/// Returns the imports between sibling modules at every depth, ignoring test code.
///
/// A module and its own descendants form one unit, and may use each other.
pub(crate) fn between_siblings(root: &Path) -> Vec<Import> {
    Tree::load(root, Coverage::WithoutTests).imports()
}

pub(crate) fn parse(file: &Path) -> syn::File {
    syn::parse_file(&read(file)).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Returns the file of the module whose descendants are in `folder`.
pub(crate) fn module_file(folder: &Path) -> PathBuf {
    let file = folder.join("mod.rs");
    if file.exists() { file } else { folder.with_extension("rs") }
}

/// Whether to include the modules and imports under `#[cfg(test)]`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Coverage {
    #[default]
    WithoutTests,
    WithTests,
}

impl Coverage {
    fn skips(self, attributes: &[Attribute]) -> bool {
        self == Self::WithoutTests && is_for_tests(attributes)
    }
}

/// A crate's modules, keyed by their path from the crate root.
#[derive(Default)]
pub(crate) struct Tree {
    coverage: Coverage,
    modules: BTreeMap<Segments, Module>,
}

#[derive(Default)]
struct Module {
    coverage: Coverage,
    /// Maps each name that a `use` brings into scope to its path.
    aliases: BTreeMap<String, Segments>,
    /// All paths in the module's code, as they are written.
    paths: Vec<Segments>,
}

impl Tree {
    /// Parses the crate whose root file is `root`.
    pub(crate) fn load(root: &Path, coverage: Coverage) -> Self {
        let mut tree = Self { coverage, ..Self::default() };
        tree.add(Vec::new(), &parse(root).items, root.parent().expect("a file is in a folder"));
        tree
    }

    /// Parses a crate whose modules are all inline.
    pub(crate) fn from_source(source: &str) -> Self {
        let file = syn::parse_file(source).expect("the source is valid Rust");
        let mut tree = Self::default();
        tree.add(Vec::new(), &file.items, Path::new(""));
        tree
    }

    pub(crate) fn has_module(&self, path: &str) -> bool {
        self.modules.keys().any(|module| module.join("::") == path)
    }

    /// Returns every path in the crate's code, as `(containing module, path as written)`.
    pub(crate) fn paths(&self) -> Vec<(&Segments, &Segments)> {
        let mut paths = Vec::new();
        for (user, module) in &self.modules {
            paths.extend(module.paths.iter().map(|path| (user, path)));
        }
        paths
    }

    /// Adds a module and its descendants, whose files are in `folder`.
    fn add(&mut self, path: Segments, items: &[Item], folder: &Path) {
        let mut module = Module { coverage: self.coverage, ..Module::default() };
        for item in items {
            match item {
                Item::Mod(child) => self.add_child(&path, child, folder),
                item => module.visit_item(item),
            }
        }
        self.modules.insert(path, module);
    }

    fn add_child(&mut self, parent: &[String], child: &ItemMod, folder: &Path) {
        // A `#[path]` module is a test helper from outside the crate, so it uses only public API.
        let is_external = child.attrs.iter().any(|attribute| attribute.path().is_ident("path"));
        if is_external || self.coverage.skips(&child.attrs) {
            return;
        }
        let name = child.ident.to_string();
        let folder = folder.join(&name);
        let path = [parent, &[name]].concat();
        if let Some((_, items)) = &child.content {
            return self.add(path, items, &folder);
        }
        self.add(path, &parse(&module_file(&folder)).items, &folder);
    }

    fn imports(&self) -> Vec<Import> {
        let mut imports = Vec::new();
        for (user, path) in self.paths() {
            let imported = self.resolve(user, path);
            let shared = user.iter().zip(&imported).take_while(|(a, b)| a == b).count();
            let (Some(from), Some(to)) = (user.get(shared), imported.get(shared)) else {
                continue;
            };
            imports.push(Import {
                parent: user[..shared].join("::"),
                from: from.clone(),
                to: to.clone(),
                evidence: format!("{} uses {}", user.join("::"), path.join("::")),
            });
        }
        imports
    }

    /// Resolves `path` relative to `scope` and returns the module that defines the item.
    ///
    /// An item from another crate resolves to the module that imports it.
    pub(crate) fn resolve(&self, scope: &[String], path: &[String]) -> Segments {
        let (module, item) = self.descend(scope, path);
        let Some((name, rest)) = item.split_first() else {
            return module;
        };
        match self.modules[&module].aliases.get(name) {
            // The guard prevents infinite recursion on imports such as `use anyhow::anyhow`.
            Some(target) if target[0] != *name => self.resolve(&module, &[target, rest].concat()),
            _ => module,
        }
    }

    /// Follows the leading module names in `path`. Returns the last module reached and the rest of
    /// `path`.
    pub(crate) fn descend<'a>(
        &self,
        scope: &[String],
        path: &'a [String],
    ) -> (Segments, &'a [String]) {
        let Some((first, rest)) = path.split_first() else {
            return (scope.to_vec(), path);
        };
        let child = [scope, std::slice::from_ref(first)].concat();
        match first.as_str() {
            "crate" => self.descend(&[], rest),
            "self" => self.descend(scope, rest),
            "super" => self.descend(&scope[..scope.len() - 1], rest),
            _ if self.modules.contains_key(&child) => self.descend(&child, rest),
            _ => (scope.to_vec(), path),
        }
    }
}

impl Module {
    /// Collects paths from raw tokens because macro arguments may have any syntax.
    fn add_paths_in(&mut self, tokens: TokenStream) {
        let mut path = Segments::new();
        let mut colons = 0;
        for token in tokens {
            match token {
                TokenTree::Punct(punct) if punct.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Ident(name) if colons == 2 => path.push(name.to_string()),
                TokenTree::Ident(name) => {
                    self.add_path(mem::replace(&mut path, vec![name.to_string()]))
                }
                TokenTree::Group(group) => self.add_paths_in(group.stream()),
                _ => self.add_path(mem::take(&mut path)),
            }
            colons = 0;
        }
        self.add_path(path);
    }

    fn add_path(&mut self, path: Segments) {
        // Skip bare names, which are either local or already recorded by their `use`.
        if path.len() > 1 {
            self.paths.push(path);
        }
    }

    fn add_use(&mut self, prefix: &[String], tree: &UseTree) {
        let join = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.add_use(&join(&path.ident), &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|item| self.add_use(prefix, item)),
            UseTree::Glob(_) => self.paths.push(prefix.to_vec()),
            UseTree::Name(name) if name.ident == "self" => {
                self.aliases.insert(prefix[prefix.len() - 1].clone(), prefix.to_vec());
                self.paths.push(prefix.to_vec());
            }
            UseTree::Name(name) => {
                self.aliases.insert(name.ident.to_string(), join(&name.ident));
                self.paths.push(join(&name.ident));
            }
            UseTree::Rename(rename) => {
                self.aliases.insert(rename.rename.to_string(), join(&rename.ident));
                self.paths.push(join(&rename.ident));
            }
        }
    }
}

impl Visit<'_> for Module {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !self.coverage.skips(&item.attrs) {
            self.add_use(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.add_path(path.segments.iter().map(|part| part.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    /// Collects paths in attributes, including strings as in `#[serde(with = "crate::duration")]`.
    fn visit_meta_list(&mut self, list: &syn::MetaList) {
        self.add_paths_in(list.tokens.clone());
        for text in list.tokens.to_string().split('"') {
            if text.starts_with("crate::") || text.starts_with("super::") {
                self.paths.push(text.split("::").map(str::to_owned).collect());
            }
        }
    }

    /// Skips visibilities because the path in `pub(in crate::wire)` is not an import.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_paths_in(call.tokens.clone());
    }
}

pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let condition = attribute.parse_args::<syn::Ident>();
        attribute.path().is_ident("cfg") && condition.is_ok_and(|name| name == "test")
    })
}

#[test]
fn an_import_is_attributed_to_the_module_that_defines_the_item() {
    let source = r#"
        pub use store::Entry;
        mod store {
            pub use entry::Entry as Entry;
            mod entry { pub struct Entry; }
            mod index { use super::Entry; }
        }
        mod by_reexport { use crate::Entry; }
        mod by_nested_list { use crate::{store::{self, Entry}}; }
        mod by_path { fn f() { let _ = super::store::Entry; } }
        mod in_attribute { #[serde(into = "crate::store::Entry")] struct Row; }
        mod in_macro { fn f() { warn!(%name, entry = ?crate::store::Entry); } }
        mod unrelated { use anyhow::anyhow; #[cfg(test)] mod tests { use crate::Entry; } }
    "#;
    let mut found = Vec::new();
    for import in Tree::from_source(source).imports() {
        found.push(format!("{}: {} -> {}", import.parent, import.from, import.to));
    }
    found.dedup();
    let expected = [
        ": by_nested_list -> store",
        ": by_path -> store",
        ": by_reexport -> store",
        ": in_attribute -> store",
        ": in_macro -> store",
        "store: index -> entry",
    ];
    assert_eq!(found, expected);
}
