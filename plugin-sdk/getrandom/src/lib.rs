//! Stands in for the crate `getrandom` 0.2, and gives every call of a plugin the same numbers.
//!
//! Later versions take their numbers from the SDK. Version 0.2 cannot, because it calls JavaScript as soon as any
//! crate enables its feature `js`.

use std::mem::MaybeUninit;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

/// Starts far from the SDK's counter, so that two versions of getrandom give different numbers.
static STATE: AtomicU64 = AtomicU64::new(1 << 63);

/// Returns the next byte of a SplitMix64 generator.
fn next() -> u8 {
    let mut z = STATE.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z >> 56) as u8
}

/// Fills `dest` with the next numbers.
pub fn getrandom(dest: &mut [u8]) -> Result<(), Error> {
    dest.fill_with(next);
    Ok(())
}

/// Like [`getrandom`], for uninitialized memory.
pub fn getrandom_uninit(dest: &mut [MaybeUninit<u8>]) -> Result<&mut [u8], Error> {
    dest.fill_with(|| MaybeUninit::new(next()));
    // SAFETY: every byte has just been written.
    Ok(unsafe { std::slice::from_raw_parts_mut(dest.as_mut_ptr().cast(), dest.len()) })
}

/// Accepts and ignores a source of random numbers.
#[macro_export]
macro_rules! register_custom_getrandom {
    ($source:path) => {
        const _: fn(&mut [u8]) -> Result<(), $crate::Error> = $source;
    };
}

/// An error code. This crate never fails, but those that use it convert its errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Error(NonZeroU32);

impl Error {
    /// Codes below this are those of the operating system.
    pub const INTERNAL_START: u32 = 1 << 31;
    /// Codes from this on are free for other crates.
    pub const CUSTOM_START: u32 = (1 << 31) + (1 << 30);
    /// The target has no source of random numbers.
    pub const UNSUPPORTED: Error = Error(NonZeroU32::new(Error::INTERNAL_START).unwrap());

    /// Returns the code if it is one of the operating system.
    pub fn raw_os_error(self) -> Option<i32> {
        self.0.get().try_into().ok()
    }

    /// Returns the code.
    pub const fn code(self) -> NonZeroU32 {
        self.0
    }
}

impl From<NonZeroU32> for Error {
    fn from(code: NonZeroU32) -> Error {
        Error(code)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::other(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "getrandom error {}", self.0)
    }
}

impl std::error::Error for Error {}
