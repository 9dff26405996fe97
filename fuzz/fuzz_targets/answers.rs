//! Fuzzes the decoding of guest answers with arbitrary bytes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| merganser_fuzz::answers::any_answer(input));
