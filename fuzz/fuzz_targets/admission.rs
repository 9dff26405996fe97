//! Fuzzes plugin admission with arbitrary bytes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|wasm: &[u8]| merganser_fuzz::admission::any_bytes(wasm));
