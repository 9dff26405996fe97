//! Reads some keys of a backup, and downloads only the states that they need.

use crate::error::Error;
use crate::interfaces::Store;
use crate::manifest::SavedKeyspace;
use crate::repository::Repository;
use crate::run::{Merge, Position, Salvage};
use bytes::Bytes;
use merganser_primitives::key;

/// Which keys to read.
#[derive(Clone, Debug)]
pub enum Selection {
    /// One key, including its sort key.
    Key(Bytes),
    /// The keys of this partition whose sort keys begin with the second field.
    Partition(Bytes, Bytes),
    /// The keys that begin with these bytes.
    Prefix(Bytes),
}

impl Selection {
    fn contains(&self, key: &[u8]) -> bool {
        match (self, key::parts(key)) {
            (Selection::Key(wanted), _) => wanted == key,
            (Selection::Partition(wanted, prefix), (partition, sort)) => {
                wanted == partition && sort.starts_with(prefix)
            }
            (Selection::Prefix(prefix), _) => key.starts_with(prefix),
        }
    }
}

impl<S: Store> Repository<S> {
    /// Calls `visit` with each selected key and its checked state, and stops at its first error. Returns how many
    /// keys of the same partition the selection leaves out, which is 0 for a prefix.
    pub async fn read_keys<E: From<Error>>(
        &self,
        saved: &SavedKeyspace,
        selection: &Selection,
        salvage: Salvage<'_>,
        mut visit: impl AsyncFnMut(Bytes, Bytes) -> Result<(), E>,
    ) -> Result<u64, E> {
        // All keys of a partition have one token, but those of a prefix are spread over the whole ring.
        let token = match selection {
            Selection::Key(key) | Selection::Partition(key, _) => {
                Some(Position::of(&saved.keyspace, key.clone()).token)
            }
            Selection::Prefix(_) => None,
        };
        self.progress.begin("searching", &saved.keyspace.name, token.is_none().then(|| saved.keys()));
        let mut left_out = 0;
        for (index, segment) in saved.segments.iter().enumerate() {
            if token.is_some_and(|token| saved.segment_of(token) != index) {
                continue;
            }
            let segment = self.load(segment, salvage).await?;
            let mut merge = Merge::open(self, &saved.keyspace, &segment.runs, salvage).await?;
            while let Some(entry) = merge.next().await? {
                if token.is_some_and(|token| entry.position.token > token) {
                    break;
                }
                self.progress.advance(1);
                if !selection.contains(&entry.position.key) {
                    left_out += u64::from(token == Some(entry.position.token));
                } else if let Some((state, _)) = merge.state(&entry).await? {
                    visit(entry.position.key, state).await?;
                }
            }
        }
        Ok(left_out)
    }
}
