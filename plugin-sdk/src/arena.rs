//! An allocator that suits an instance which serves one call.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::UnsafeCell;
use std::sync::atomic::{AtomicUsize, Ordering::AcqRel, Ordering::Acquire};

/// Allocates from `BYTES` bytes of the module's initial memory, and beyond them from the standard allocator.
///
/// The standard allocator grows the memory on its first use, which costs the host two system calls, or about a
/// third of a small call. The host clears the whole arena after each call, so keep it as small as usual calls
/// allow.
///
/// ```
/// #[cfg(target_arch = "wasm32")]
/// #[global_allocator]
/// static ALLOCATOR: merganser_plugin_sdk::Arena<{ 24 << 10 }> = merganser_plugin_sdk::Arena::new();
/// ```
pub struct Arena<const BYTES: usize> {
    bytes: UnsafeCell<[u8; BYTES]>,
    /// The end of the last block. Only that block can be resized in place or given back.
    used: AtomicUsize,
}

// SAFETY: the bytes are accessed only through blocks, and `used` gives each to one owner at a time.
unsafe impl<const BYTES: usize> Sync for Arena<BYTES> {}

impl<const BYTES: usize> Arena<BYTES> {
    /// Creates an empty arena.
    #[allow(clippy::new_without_default)]
    pub const fn new() -> Self {
        Arena { bytes: UnsafeCell::new([0; BYTES]), used: AtomicUsize::new(0) }
    }

    fn start(&self) -> *mut u8 {
        self.bytes.get().cast()
    }

    /// Returns the position of a block, or `None` if it is from the standard allocator.
    fn offset(&self, block: *mut u8) -> Option<usize> {
        Some(block.addr().wrapping_sub(self.start().addr())).filter(|&offset| offset < BYTES)
    }

    /// Changes the size of the last block. Returns false if it is not the last, or there is no room.
    fn resize(&self, offset: usize, old: usize, new: usize) -> bool {
        new <= BYTES - offset
            && self.used.compare_exchange(offset + old, offset + new, AcqRel, Acquire).is_ok()
    }
}

// SAFETY: blocks are aligned, lie inside `bytes`, and never overlap. All others belong to `System`.
unsafe impl<const BYTES: usize> GlobalAlloc for Arena<BYTES> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let used = self.used.load(Acquire);
        let padding = (self.start().addr() + used).wrapping_neg() & (layout.align() - 1);
        match self.resize(used, 0, padding + layout.size()) {
            true => self.start().wrapping_add(used + padding),
            // SAFETY: the caller's guarantees are those that `System` needs.
            false => unsafe { System.alloc(layout) },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match self.offset(block) {
            Some(offset) => _ = self.resize(offset, layout.size(), 0),
            // SAFETY: `System` allocated the block.
            None => unsafe { System.dealloc(block, layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match self.offset(block) {
            Some(offset) if self.resize(offset, layout.size(), size) || size <= layout.size() => block,
            // SAFETY: the caller guarantees that the new layout is valid. The new block is larger, and disjoint.
            Some(_) => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size());
                    self.dealloc(block, layout);
                }
                moved
            },
            // SAFETY: `System` allocated the block.
            None => unsafe { System.realloc(block, layout, size) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Choices;

    #[test]
    fn blocks_are_aligned_and_keep_their_bytes_inside_and_beyond_the_arena() {
        let (mut inside, mut beyond) = (0, 0);
        for seed in 0..100 {
            let (arena, mut choices) = (Arena::<512>::new(), Choices::new(&[seed]));
            let mut blocks: Vec<(*mut u8, Layout, u8)> = Vec::new();
            for mark in 0..60 {
                let mut layout =
                    Layout::from_size_align(1 + choices.below(64) as usize, 1 << choices.below(6)).unwrap();
                let holds = |block, size, mark| unsafe { std::slice::from_raw_parts(block, size) } == vec![mark; size];
                let block = match (choices.below(4), blocks.pop()) {
                    (0, Some((block, old, _))) => {
                        unsafe { arena.dealloc(block, old) };
                        continue;
                    }
                    (1, Some((block, old, mark))) => {
                        layout = Layout::from_size_align(layout.size(), old.align()).unwrap();
                        let block = unsafe { arena.realloc(block, old, layout.size()) };
                        assert!(holds(block, old.size().min(layout.size()), mark));
                        block
                    }
                    (_, last) => {
                        blocks.extend(last);
                        unsafe { arena.alloc(layout) }
                    }
                };
                assert_eq!(block.addr() % layout.align(), 0);
                *(if arena.offset(block).is_some() { &mut inside } else { &mut beyond }) += 1;
                unsafe { block.write_bytes(mark, layout.size()) };
                blocks.insert(choices.below(blocks.len() as u64 + 1) as usize, (block, layout, mark));
                assert!(blocks.iter().all(|&(block, layout, mark)| holds(block, layout.size(), mark)));
            }
            blocks.into_iter().for_each(|(block, layout, _)| unsafe { arena.dealloc(block, layout) });
        }
        assert!(inside > 1000 && beyond > 1000, "{inside} {beyond}");
    }
}
