//! Fixed random numbers for the crate `getrandom` 0.3 and 0.4, which many libraries reach.
//!
//! It calls this function if it is compiled with `--cfg getrandom_backend="custom"`, as `.cargo/config.toml` of a
//! new project demands. Every call of a plugin starts from the same memory, and so draws the same numbers.

use std::num::NonZeroI32;
use std::sync::atomic::{AtomicU64, Ordering};

static STATE: AtomicU64 = AtomicU64::new(0);

/// `getrandom::Error` wraps the same integer. Naming it would tie the SDK to one version of that crate.
#[unsafe(no_mangle)]
unsafe extern "Rust" fn __getrandom_v03_custom(dest: *mut u8, len: usize) -> Result<(), NonZeroI32> {
    for at in 0..len {
        // SplitMix64. Zeros would not do: ids must differ, and some samplers draw until a number suits them.
        let mut z = STATE.fetch_add(1, Ordering::Relaxed).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // SAFETY: getrandom's contract: `dest` is valid for writes of `len` bytes.
        unsafe { dest.add(at).write((z >> 56) as u8) };
    }
    Ok(())
}
