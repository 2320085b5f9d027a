//! Replaces files atomically, and makes changes to a directory durable.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces the file at `path`, so that readers see all of the old content or all of the new, even
/// after a power loss. Only the current user can read the new file, unless `fill` changes that.
///
/// `fill` writes a temporary file, whose name is that of `path` with another `extension`. An error
/// removes that file. If the process is killed instead, the next call with this name reuses it.
pub(crate) fn replace_file(
    path: &Path,
    extension: &str,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let unfinished = path.with_extension(extension);
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = tempfile::Builder::new()
        .prefix(unfinished.file_name().unwrap_or_default())
        .rand_bytes(0)
        .make_in(unfinished.parent().unwrap_or(path), |path| options.open(path))?;
    fill(file.as_file_mut())?;
    // Sync before the rename. Otherwise a power loss could leave an empty file.
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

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

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn file_is_replaced_whole_or_not_at_all_and_nothing_is_left_behind() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("state.saved");
        fs::write(dir.path().join("state.new"), "left by a killed process").expect("written");
        replace_file(&path, "new", |file| file.write_all(b"zeroth")).expect("replaced");
        assert_eq!(fs::read(&path).expect("read"), b"zeroth");
        replace_file(&path, "new", |file| file.write_all(b"first")).expect("replaced");
        let failed = replace_file(&path, "new", |file| {
            file.write_all(b"half")?;
            Err(ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.expect_err("the disk is full").kind(), ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).expect("read"), b"first");
        assert_eq!(fs::metadata(&path).expect("exists").permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 1);
    }
}
