//! Freezes the wire format: `frozen.txt` records the SHA-256 of each golden vector, with its
//! protocol version.
//!
//! The golden tests compare the code with the `golden*.txt` files. These tests keep a vector from
//! being edited along with the code. No command rewrites `frozen.txt`: lines are appended by hand,
//! and the nightly job `upgrade` fails if a line was changed or removed.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ring::digest::{SHA256, digest};

use super::golden::hex;
use crate::VersionRange;

/// A line of `frozen.txt`: `VERSION [NAME] HASH`.
struct Frozen {
    version: u8,
    name: &'static str,
    hash: &'static str,
}

#[test]
fn frozen_vectors_are_unchanged() {
    let golden = golden_hashes();
    let mut broken = Vec::new();
    for Frozen { version, name, hash } in frozen_in_supported_versions() {
        match golden.get(name) {
            Some(found) if found == hash => {}
            Some(_) => broken.push(format!("[{name}] of version {version} has changed")),
            None => broken.push(format!("[{name}] of version {version} was removed")),
        }
    }
    assert!(
        broken.is_empty(),
        "{}\nDeployed nodes depend on these bytes. Do not edit frozen.txt: restore the vectors, or raise the protocol \
         version (`VersionRange::default`) and append the vectors of the new version. See protocol.md, \"Versions\".",
        broken.join("\n")
    );
}

#[test]
fn every_golden_vector_is_frozen() {
    let frozen = frozen_in_supported_versions();
    let version = VersionRange::default().max;
    let mut missing = Vec::new();
    for (name, hash) in golden_hashes() {
        if !frozen.iter().any(|line| line.name == name) {
            missing.push(format!("{version} [{name}] {hash}"));
        }
    }
    assert!(missing.is_empty(), "append these lines to frozen.txt:\n{}\n", missing.join("\n"));
}

fn frozen_in_supported_versions() -> Vec<Frozen> {
    let supported = VersionRange::default();
    let mut frozen = Vec::new();
    for line in include_str!("frozen.txt").lines().filter(|line| !line.starts_with('#')) {
        let (version, rest) = line.split_once(" [").expect("a line is `VERSION [NAME] HASH`");
        let (name, hash) = rest.split_once("] ").expect("a line is `VERSION [NAME] HASH`");
        let version = version.parse().expect("a protocol version is a byte");
        if (supported.min..=supported.max).contains(&version) {
            frozen.push(Frozen { version, name, hash });
        }
    }
    frozen
}

/// Returns a map from the name of each golden vector in this crate to the SHA-256 of its text.
fn golden_hashes() -> BTreeMap<String, String> {
    let mut hashes = BTreeMap::new();
    for file in read_golden_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src")) {
        for paragraph in file.split("\n\n") {
            let Some(vector) = paragraph.trim().strip_prefix('[') else { continue };
            let (name, text) = vector.split_once("]\n").expect("a vector starts with `[NAME]`");
            let hash = hex(digest(&SHA256, text.as_bytes()).as_ref());
            assert!(hashes.insert(name.to_owned(), hash).is_none(), "[{name}] exists twice");
        }
    }
    hashes
}

#[allow(clippy::disallowed_methods, reason = "a new golden file is found without being listed")]
fn read_golden_files(folder: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("the sources are readable") {
        let path = entry.expect("the sources are readable").path();
        let name = path.file_name().expect("an entry has a name").to_string_lossy();
        if path.is_dir() {
            files.extend(read_golden_files(&path));
        } else if name.starts_with("golden") && name.ends_with(".txt") {
            files.push(fs::read_to_string(&path).expect("a golden file is text"));
        }
    }
    files
}
