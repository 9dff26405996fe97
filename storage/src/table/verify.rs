//! Table verification, one block at a time.
//!
//! Damage is recorded in the table's `Health`. Reads bypass the block cache, but may still be served by the
//! operating system's page cache. The caller chooses the pace and order.

use std::sync::Arc;

use super::format::FOOTER_BYTES;
use super::reader::Table;
use crate::error::Error;
use crate::fragment::Value;
use crate::key_span::any_contains;

impl Table {
    /// Rereads the footer, properties, index and filter, and returns the bytes read. Corruption there loses
    /// no data while they are in memory, so the table is only marked for a rewrite.
    pub(crate) fn verify_meta_blocks(&self) -> u64 {
        if self.open_error().is_some() {
            return 0;
        }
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
                self.health().mark_for_rewrite(&error.to_string());
                FOOTER_BYTES as u64
            }
        }
    }

    /// Verifies a block and its separately stored bodies. Returns the number of bytes and of bodies read.
    /// Damage is recorded, and only other errors are returned.
    pub(crate) fn verify_block(self: &Arc<Self>, at: usize) -> Result<(u64, u64), Error> {
        let keys = self.block_keys(at);
        let (_, skipped) = self.health().excised_and_skipped();
        if keys.without(&skipped).is_empty() {
            return Ok((0, 0));
        }
        let handle = self.index().handle(at);
        let block = match self.read_block(at) {
            Ok(block) => block,
            Err(error) if error.unreadable_keys().is_some() => return Ok((handle.len, 0)),
            Err(error) => return Err(error),
        };
        let (mut bytes, mut values) = (handle.len, 0);
        for group in 0..block.count() {
            let Some((key, fragments)) = block.group(group, self) else {
                // Record the damage. The rest of this block cannot be verified.
                let _ = self.undecodable(at);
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
                    Ok(_) => self.health().clear(frame.offset),
                    Err(error) if error.unreadable_keys().is_some() => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.health().clear(handle.offset);
        Ok((bytes, values))
    }
}
