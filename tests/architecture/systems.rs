//! Checks that platform-specific code stays in modules of its own, and that the repository can be
//! checked out on every platform.

use std::path::Path;

use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, Macro};

use crate::imports::{is_for_tests, module_file, parse};
use crate::{files, repository};

/// The `cfg` predicates that select an operating system.
const OS_PREDICATES: [&str; 5] = ["unix", "windows", "target_os", "target_env", "target_vendor"];

/// A reader can skip a module for another system, but not a `cfg` in the middle of shared code.
#[test]
fn only_whole_modules_are_platform_specific() {
    let mut problems = Vec::new();
    for (_, root) in crate::crates() {
        check_file(&root, root.parent().expect("the crate root is in src"), &mut problems);
    }
    assert!(problems.is_empty(), "put the `cfg` of these files on a whole module: {problems:#?}");
}

#[test]
fn cfg_is_reported_unless_it_selects_a_module() {
    for (source, is_reported) in [
        ("#[cfg(unix)] fn f() {}", true),
        ("fn f() { if cfg!(windows) {} }", true),
        ("mod m { struct S { #[cfg(target_os = \"linux\")] field: u8 } }", true),
        ("#[cfg(unix)] mod m { #[cfg(target_os = \"linux\")] fn f() {} }", false),
        ("#[cfg(unix)] mod unix {} #[cfg(unix)] pub use unix::f;", false),
        ("#[cfg(unix)] use std::os::unix::net;", true),
        ("#[cfg(feature = \"dns\")] fn f() {}", false),
    ] {
        let file = syn::parse_file(source).expect("the source is valid Rust");
        let mut problems = Vec::new();
        check_items(&file.items, Path::new("lib.rs"), Path::new(""), &mut problems);
        assert_eq!(!problems.is_empty(), is_reported, "{source}");
    }
}

/// Symbolic links are not portable: by default, Git for Windows checks them out as text files.
#[test]
fn repository_has_no_symbolic_links() {
    for folder in ["crates", "simulations", "tests"] {
        for file in files(&repository().join(folder)) {
            assert!(!file.is_symlink(), "{} is a symbolic link", file.display());
        }
    }
}

/// Checks a module's `file`, and its descendants in `folder`.
fn check_file(file: &Path, folder: &Path, problems: &mut Vec<String>) {
    let parsed = parse(file);
    if !selects_os(&parsed.attrs) {
        check_items(&parsed.items, file, folder, problems);
    }
}

fn check_items(items: &[Item], file: &Path, folder: &Path, problems: &mut Vec<String>) {
    let mut finder = Finder { has_os_cfg: false };
    // The parent that selects a module must be able to offer its items.
    let mut selects_module = false;
    for item in items {
        if let Item::Mod(module) = item {
            selects_module |= selects_os(&module.attrs);
            check_module(module, file, folder, problems);
        } else {
            finder.visit_item(item);
        }
    }
    if finder.has_os_cfg && !selects_module {
        problems.push(file.display().to_string());
    }
}

fn check_module(module: &ItemMod, file: &Path, folder: &Path, problems: &mut Vec<String>) {
    if selects_os(&module.attrs) || is_for_tests(&module.attrs) {
        return;
    }
    let folder = folder.join(module.ident.to_string());
    match &module.content {
        Some((_, items)) => check_items(items, file, &folder, problems),
        None => check_file(&module_file(&folder), &folder, problems),
    }
}

fn selects_os(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let Ok(list) = attribute.meta.require_list() else { return false };
        let is_cfg = list.path.is_ident("cfg") || list.path.is_ident("cfg_attr");
        is_cfg && names_os(&list.tokens.to_string())
    })
}

fn names_os(condition: &str) -> bool {
    OS_PREDICATES.iter().any(|word| condition.contains(word))
}

/// Looks for a `cfg` that selects an operating system, anywhere within an item.
struct Finder {
    has_os_cfg: bool,
}

impl Visit<'_> for Finder {
    fn visit_attribute(&mut self, attribute: &Attribute) {
        self.has_os_cfg |= selects_os(std::slice::from_ref(attribute));
    }

    fn visit_macro(&mut self, call: &Macro) {
        self.has_os_cfg |= call.path.is_ident("cfg") && names_os(&call.tokens.to_string());
        visit::visit_macro(self, call);
    }
}
