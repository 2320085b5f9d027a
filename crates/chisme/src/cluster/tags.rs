//! Changes the tags of this node.

use std::collections::BTreeMap;

use chisme_proto::RecordEdit;

use super::handle::Cluster;
use super::record::ChangeError;

/// Methods for managing this node's tags.
impl Cluster {
    /// Replaces all tags of this node.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is invalid. The tags are left unchanged.
    pub async fn set_tags<K: Into<String>, V: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::SetTags(owned(tags))).await
    }

    /// Adds or overwrites these tags and keeps the other tags.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::ChangeError> {
    /// cluster.merge_tags([("zone", "eu-1"), ("rack", "b7")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is invalid. The tags are left unchanged.
    pub async fn merge_tags<K: Into<String>, V: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::MergeTags(owned(tags))).await
    }

    /// Removes the tags with these keys. A key that does not exist is ignored.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`ChangeError::Stopped`].
    pub async fn remove_tags<K: Into<String>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<(), ChangeError> {
        let keys = keys.into_iter().map(Into::into).collect();
        self.edit_record(RecordEdit::RemoveTags(keys)).await
    }
}

fn owned<K: Into<String>, V: Into<String>>(
    pairs: impl IntoIterator<Item = (K, V)>,
) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}
