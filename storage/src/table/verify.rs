//! Table verification, one block at a time.
//!
//! Damage is recorded in the table's `Health`. Reads bypass the block cache, but may still be served by the
//! operating system's page cache. The caller chooses the pace and order.

use std::sync::Arc;

use super::format::FOOTER_BYTES;
use super::outline::Partition;
use super::reader::{ReadMode, Table};
use crate::error::Error;
use crate::fragment::Value;
use crate::key_span::any_contains;

impl Table {
    /// Rereads the footer, the properties and the outline, and returns the bytes read. Corruption there loses no
    /// data while they are in memory, so the table is only marked for a rewrite.
    pub(crate) fn verify_meta_blocks(&self) -> u64 {
        let described = self.read_meta_blocks().or_else(|_| self.read_meta_blocks());
        match described {
            Ok(described) => {
                if let Err(error) = &described.filter {
                    self.health().mark_for_rewrite(&error.to_string());
                }
                let footer = described.footer;
                footer.filter.len + footer.index.len + footer.properties.len + FOOTER_BYTES as u64
            }
            Err(error) => {
                if error.is_damage() {
                    self.health().mark_for_rewrite(&error.to_string());
                }
                FOOTER_BYTES as u64
            }
        }
    }

    /// Rereads a partition's index and filter. Returns the bytes read, or the first error.
    pub(crate) fn verify_partition(&self, at: usize) -> Result<u64, Error> {
        let outline = self.outline()?;
        if outline.whole.is_some() {
            return Ok(0);
        }
        let index = outline.partitions.handle(at);
        self.read_index(outline, at, ReadMode::Blocking)?;
        self.health().clear(self.file.number, index.offset);
        let Some(filter) = outline.partitions.filter_handle(at) else { return Ok(index.len) };
        self.read_filter(outline, filter, ReadMode::Blocking).map(|_| index.len + filter.len)
    }

    /// Verifies a block and its separately stored bodies. Returns the number of bytes and of bodies read.
    /// Damage is recorded, and only other errors are returned.
    pub(crate) fn verify_block(
        self: &Arc<Self>,
        partition: &Partition,
        at: usize,
    ) -> Result<(u64, u64), Error> {
        let keys = self.block_keys(partition, at);
        let (_, skipped) = self.health().excised_and_skipped();
        if keys.without(&skipped).is_empty() {
            return Ok((0, 0));
        }
        let handle = partition.index.handle(at);
        let block = match self.read_block(partition, at) {
            Ok(block) => block,
            Err(error) if error.unreadable_keys().is_some() => return Ok((handle.len, 0)),
            Err(error) => return Err(error),
        };
        let (mut bytes, mut values) = (handle.len, 0);
        for group in 0..block.count() {
            let Some((key, fragments)) = block.group(group, self) else {
                // Record the damage. The rest of this block cannot be verified.
                let _ = self.undecodable(partition, at);
                return Ok((bytes, values));
            };
            for fragment in &fragments {
                let Value::At(_, frame) = &fragment.value else { continue };
                if any_contains(&skipped, &key) {
                    continue;
                }
                bytes += u64::from(frame.len);
                values += 1;
                match self.read_value(&key, frame) {
                    Ok(_) => self.health().clear(self.file_of(frame).number, frame.offset),
                    Err(error) if error.unreadable_keys().is_some() => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.health().clear(self.file.number, handle.offset);
        Ok((bytes, values))
    }
}
