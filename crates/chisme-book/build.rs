//! Makes a module of each page that has Rust blocks, so that rustdoc runs them as tests.

use std::path::Path;
use std::{env, fs, io};

use walkdir::WalkDir;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    let mut modules = String::new();
    for entry in WalkDir::new(env::current_dir()?.join("src")).sort_by_file_name() {
        let page = entry?.into_path();
        if page.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        if !fs::read_to_string(&page)?.contains("```rust") {
            continue;
        }
        let name = page.file_stem().unwrap_or_default().to_string_lossy().replace('-', "_");
        modules += &format!("#[doc = include_str!({page:?})]\nmod {name} {{}}\n");
    }
    let output = env::var_os("OUT_DIR").expect("Cargo sets the variable");
    fs::write(Path::new(&output).join("pages.rs"), modules)
}
