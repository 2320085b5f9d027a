//! Deduplicates records between nodes that run in the same process.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use super::{ContentId, Malformed, Published};
use crate::types::NameHash;

/// The maximum number of cached records. The cache is cleared when it fills up, which is harmless
/// because nodes keep their own references.
const MAX_SHARED: usize = 65_536;

/// A cache of each member's latest record, shared by several nodes: see
/// [`Config::shared_records`](crate::Config::shared_records).
///
/// Clones refer to the same records. A node gets a shared record only after it has received the
/// same bytes itself, so sharing does not change what a node knows or sends.
#[derive(Clone, Default)]
pub struct SharedRecords(Arc<Mutex<BTreeMap<NameHash, Arc<Published>>>>);

impl SharedRecords {
    /// Like [`Published::read`], but returns the cached copy if another node has already decoded
    /// the same record.
    pub(crate) fn read(&self, id: &ContentId, bytes: Vec<u8>) -> Result<Arc<Published>, Malformed> {
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = records.get(&id.origin.hash)
            && known.version == id.number
            && *known.encoded == *bytes
        {
            return Ok(Arc::clone(known));
        }
        let published = Published::read(id.number, bytes)?;
        if records.len() >= MAX_SHARED {
            records.clear();
        }
        records.insert(id.origin.hash, Arc::clone(&published));
        Ok(published)
    }
}

impl fmt::Debug for SharedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedRecords")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Origin, record_to_bytes};
    use crate::{Record, Session};

    fn read(shared: &SharedRecords, version: u64, zone: &str) -> Arc<Published> {
        let tags = [("zone", zone)].into();
        let bytes = record_to_bytes(&Record::default().with_tags(tags), None);
        let origin = Origin { hash: NameHash::default(), session: Session::from_u64(7) };
        shared.read(&ContentId::record(origin, version), bytes).expect("valid")
    }

    #[test]
    fn only_equal_records_are_shared() {
        let shared = SharedRecords::default();
        assert!(Arc::ptr_eq(&read(&shared, 1, "a"), &read(&shared, 1, "a")));
        assert_eq!(&read(&shared, 1, "forged").record.tags["zone"], "forged");
        assert_eq!(read(&shared, 2, "forged").version, 2);
    }
}
