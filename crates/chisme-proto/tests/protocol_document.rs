//! Checks that the files cited in protocol.md exist. Their paths are relative to this crate.

use std::path::Path;

#[test]
fn files_named_by_the_protocol_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let is_file = |text: &&str| {
        let starts = ["src/", "tests/", "../"];
        starts.iter().any(|start| text.starts_with(start)) && !text.contains('*')
    };
    let document = include_str!("../../chisme-book/src/reference/protocol.md");
    let named: Vec<&str> = document.split('`').filter(is_file).collect();
    assert!(named.len() > 40, "only {} files are named", named.len());
    let missing: Vec<_> = named.iter().filter(|file| !root.join(file).exists()).collect();
    assert!(missing.is_empty(), "named in protocol.md, found nowhere: {missing:#?}");
}
