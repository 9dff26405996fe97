//! The memory of a bucket of packed markers.
//!
//! With an allocation for each bucket, the buckets would keep moving between the allocator's size classes, and the gaps
//! that they leave would add half to their memory. So each sweep moves them into large blocks of one size, which the next
//! sweep frees in the same order.

use bytes::{BufMut, Bytes, BytesMut};

const BLOCK_BYTES: usize = 256 << 10;

/// A string of rows in two parts. No row spans both.
#[derive(Default)]
pub(super) struct Bucket {
    /// A slice of a block.
    swept: Bytes,
    /// The rows that were written since the last sweep.
    added: Box<[u8]>,
}

impl Bucket {
    pub(super) fn parts(&self) -> [&[u8]; 2] {
        [&self.swept[..], &self.added[..]]
    }

    pub(super) fn push(&mut self, rows: &[u8]) {
        self.added = [&self.added[..], rows].concat().into();
    }

    /// Moves all rows to `block`, which is the unused rest of the newest block.
    pub(super) fn move_to(&mut self, block: &mut BytesMut) {
        let length = self.swept.len() + self.added.len();
        if block.capacity() < length {
            *block = BytesMut::with_capacity(length.max(BLOCK_BYTES));
        }
        block.put_slice(&self.swept);
        block.put_slice(&self.added);
        *self = Bucket { swept: block.split().freeze(), added: Box::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_buckets_leave_no_gaps() {
        let (mut first, mut second, mut block) = (Bucket::default(), Bucket::default(), BytesMut::new());
        for row in [b"a", b"b"] {
            for bucket in [&mut first, &mut second] {
                bucket.push(row);
                bucket.move_to(&mut block);
            }
        }
        assert_eq!(first.swept.as_ptr_range().end, second.swept.as_ptr());
        first.push(b"c");
        assert_eq!(first.parts().concat(), b"abc");

        second.push(&vec![0; BLOCK_BYTES]);
        second.move_to(&mut block);
        assert_eq!(second.swept.len(), BLOCK_BYTES + 2);
        assert!(first.swept.is_unique(), "nothing else keeps the old block");
    }
}
