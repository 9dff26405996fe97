//! Cuts a keyspace into segments, and keeps their lists of blocks outside the manifest.

use crate::error::Error;
use crate::interfaces::Store;
use crate::manifest::{Directory, Index, Object, Run, SavedKeyspace, Segment, added_bytes, objects};
use crate::repository::{Inventory, Repository};
use crate::run::{Loss, Salvage, salvaged};

/// One for each slot of the ring.
pub(crate) const SEGMENTS_MAX: u32 = 1 << 16;
/// Most blocks of a segment that the manifest itself lists.
const INLINE_BLOCKS_MAX: usize = 256;
/// The mean size of a segment beyond which a keyspace is cut anew, so that an index stays far below its limit.
const SEGMENT_BYTES_MAX: u64 = 2 << 40;
/// The largest mean size of the new segments. It is far below the limit, because dividing them uploads everything.
const NEW_SEGMENT_BYTES_MAX: u64 = SEGMENT_BYTES_MAX / 8;

/// How a backup stores a keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) keyspace: u32,
    pub(crate) segments: u32,
    /// Whether each segment has a directory of its own.
    pub(crate) has_directories: bool,
}

impl Layout {
    pub(crate) fn directory(self, segment: u32) -> Option<Directory> {
        self.has_directories.then_some(Directory {
            keyspace: self.keyspace,
            segments: self.segments,
            segment,
        })
    }
}

impl SavedKeyspace {
    /// Returns whether a backup in so many parts can keep these segments, and thus build on them.
    pub(crate) fn suits(&self, parts: u32) -> bool {
        let segments = self.segments.len() as u64;
        segments >= u64::from(parts) && self.bytes() <= segments * SEGMENT_BYTES_MAX
    }
}

/// Returns the number of segments for a keyspace of this size that is uploaded anew.
pub(crate) fn segments_for(bytes: u64, at_least: u32) -> u32 {
    bytes.div_ceil(NEW_SEGMENT_BYTES_MAX).max(u64::from(at_least)).min(u64::from(SEGMENTS_MAX)) as u32
}

impl<S: Store> Repository<S> {
    /// Returns a segment with its runs. For a salvage, a segment with a damaged index has none.
    pub(crate) async fn load(&self, segment: &Segment, salvage: Salvage<'_>) -> Result<Segment, Error> {
        let mut loaded = segment.clone();
        if let Some(index) = &segment.index {
            loaded.runs =
                salvaged(self.read_index(&index.object).await, salvage, Loss::KeyList)?.unwrap_or_default();
        }
        Ok(loaded)
    }

    pub(crate) async fn read_index(&self, index: &Object) -> Result<Vec<Run>, Error> {
        serde_json::from_slice(&self.download(index).await?).map_err(|_| index.damaged("it is not an index"))
    }

    /// Moves a segment's runs into an index, unless the manifest may list them. `base` must be loaded.
    pub(crate) async fn unload(
        &self,
        mut segment: Segment,
        base: &Segment,
        directory: Option<Directory>,
        backup: u64,
    ) -> Result<Segment, Error> {
        let blocks: usize = segment.runs.iter().map(Vec::len).sum();
        segment.index = None;
        if blocks == 0 || (directory.is_none() && blocks <= INLINE_BLOCKS_MAX) {
            return Ok(segment);
        }
        let runs = std::mem::take(&mut segment.runs);
        segment.index = Some(match &base.index {
            Some(index) if runs == base.runs => index.clone(),
            _ => {
                let text = serde_json::to_vec(&runs).expect("an index has only strings and numbers");
                let object = self.upload_to(directory, backup, &text).await?;
                Index { object, added_bytes: added_bytes(objects(&runs), backup) }
            }
        });
        Ok(segment)
    }

    /// Checks that the blocks of one segment exist. Each is in the `common` directory or in the segment's own.
    pub(crate) async fn check_blocks(&self, runs: &[Run], common: &Inventory) -> Result<(), Error> {
        common.check(objects(runs).filter(|object| object.directory.is_none()))?;
        let Some(directory) = objects(runs).find_map(|object| object.directory) else { return Ok(()) };
        self.inventory(Some(directory))
            .await?
            .check(objects(runs).filter(|object| object.directory.is_some()))
    }
}
