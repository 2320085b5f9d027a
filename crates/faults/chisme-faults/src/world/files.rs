//! The files of a run: which process has opened each descriptor, and the simulated times of files.
//!
//! The files themselves are real, and all processes share them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use chisme_test::internal::{EPOCH, HostId};

/// The maximum number of files whose times a run remembers. Further files look as old as the run.
const MAX_FILES: usize = 1 << 20;

thread_local! {
    /// The times that the description of a simulation has set, before its run exists.
    static DESCRIBED: RefCell<Files> = RefCell::default();
}

/// Notes that the description of a simulation has set the time of a file.
pub fn note_described_time(id: FileId, modified: Duration) {
    _ = DESCRIBED.try_with(|files| files.borrow_mut().note_modified(id, modified));
}

/// Releases the locks of an open file.
pub type Unlock = Box<dyn FnOnce() + Send>;

/// Identifies a file under any of its names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId {
    /// The major and minor number of its device.
    pub device: (u32, u32),
    /// Its inode on that device.
    pub inode: u64,
}

/// The times of a file, since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct FileTimes {
    /// When the file was created.
    pub created: Duration,
    /// When its content last changed, or what a process has set instead.
    pub modified: Duration,
}

/// What a run knows about real files.
#[derive(Default)]
pub struct Files {
    /// The limit of the operating system on open descriptors bounds this map.
    open: BTreeMap<i32, OpenFile>,
    times: BTreeMap<FileId, FileTimes>,
}

struct OpenFile {
    id: FileId,
    host: HostId,
    unlock: Unlock,
}

impl Files {
    /// Returns the times of a file. One that no process has changed dates from the start of the
    /// run, because its real age would depend on today's date.
    pub fn times(&self, id: FileId) -> FileTimes {
        self.times.get(&id).copied().unwrap_or(FileTimes { created: EPOCH, modified: EPOCH })
    }

    /// Notes that a file or folder is new.
    pub fn note_created(&mut self, id: FileId, time: Duration) {
        self.set_times(id, FileTimes { created: time, modified: time });
    }

    /// Notes that a file has changed.
    pub fn note_modified(&mut self, id: FileId, time: Duration) {
        self.set_times(id, FileTimes { modified: time, ..self.times(id) });
    }

    /// Notes a write to a descriptor, which need not be a file.
    pub(crate) fn note_write(&mut self, descriptor: i32, time: Duration) {
        if let Some(file) = self.open.get(&descriptor) {
            self.note_modified(file.id, time);
        }
    }

    /// Notes that a descriptor is closed.
    pub fn note_close(&mut self, descriptor: i32) {
        self.open.remove(&descriptor);
    }

    /// Returns the files as the description has left them, which has run on this thread.
    pub(crate) fn described() -> Self {
        DESCRIBED.take()
    }

    pub(crate) fn note_open(&mut self, host: HostId, descriptor: i32, id: FileId, unlock: Unlock) {
        self.open.insert(descriptor, OpenFile { id, host, unlock });
    }

    /// Releases the locks of a process that has ended. Its files stay open until its destructors
    /// run, because another file could get the number of a closed descriptor.
    pub(crate) fn release_locks(&mut self, host: HostId) {
        let (own, others) =
            std::mem::take(&mut self.open).into_iter().partition(|(_, file)| file.host == host);
        self.open = others;
        for file in own.into_values() {
            (file.unlock)();
        }
    }

    fn set_times(&mut self, id: FileId, times: FileTimes) {
        if self.times.len() < MAX_FILES || self.times.contains_key(&id) {
            self.times.insert(id, times);
        }
    }
}
