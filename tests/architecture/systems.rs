//! Checks that platform-specific code stays in `os` modules, and that the repository can be checked
//! out on every platform.

use crate::{files, read, repository};

/// The `cfg` predicates that select an operating system.
const OS_PREDICATES: [&str; 5] = ["unix", "windows", "target_os", "target_env", "target_vendor"];

#[test]
fn only_os_modules_are_platform_specific() {
    let mut problems = Vec::new();
    for (_, root) in crate::crates() {
        for file in files(root.parent().expect("the crate root is in src")) {
            let is_rust = file.extension().is_some_and(|extension| extension == "rs");
            if is_rust && !file.iter().any(|part| part == "os") && has_os_cfg(&read(&file)) {
                problems.push(file);
            }
        }
    }
    assert!(problems.is_empty(), "move the `cfg` of these files to a module `os`: {problems:#?}");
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

/// Returns whether the code above the unit tests has a `cfg` for an operating system.
fn has_os_cfg(source: &str) -> bool {
    for line in source.lines().take_while(|line| *line != "#[cfg(test)]") {
        let is_cfg = ["cfg(", "cfg!(", "cfg_attr("].iter().any(|start| line.contains(start));
        if is_cfg && OS_PREDICATES.iter().any(|word| line.contains(word)) {
            return true;
        }
    }
    false
}
