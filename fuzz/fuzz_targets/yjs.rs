//! Fuzzes the `yjs` plugin with arbitrary updates.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| merganser_fuzz::yjs::any_updates(input));
