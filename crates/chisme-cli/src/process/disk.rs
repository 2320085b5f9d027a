//! Makes changes to a directory durable.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Syncs the directory that contains the absolute `path`, so that the creation, renaming or removal
/// of that entry survives a power loss.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent() else { return Ok(()) };
    match File::open(parent)?.sync_all() {
        // Some file systems, such as those that a virtual machine shares, cannot sync directories.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}
