//! Lists the scenario files in the subfolders, for `lib.rs` to embed.

use std::path::Path;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=.");
    let mut scenarios = Vec::new();
    for folder in fs::read_dir(".")? {
        let folder = folder?;
        if !folder.path().is_dir() {
            continue;
        }
        for file in fs::read_dir(folder.path())? {
            if let Some(name) = file?.file_name().to_string_lossy().strip_suffix(".toml") {
                scenarios.push(format!("{}/{name}", folder.file_name().display()));
            }
        }
    }
    scenarios.sort();

    let mut entries = String::new();
    for name in scenarios {
        let file = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/{name}.toml")"#);
        entries += &format!("({name:?}, include_str!({file})),\n");
    }
    let output = env::var_os("OUT_DIR").expect("Cargo sets the variable");
    fs::write(Path::new(&output).join("scenarios.rs"), format!("&[{entries}]"))
}
