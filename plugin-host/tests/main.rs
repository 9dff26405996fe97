//! Tests of the host with real guests: the built-in plugins, and hostile ones written in WAT. No Wasm
//! toolchain is needed.

mod built_in_merges;
mod built_ins;
mod compile;
mod corpus;
mod costs;
mod documents;
mod fuzzed;
mod guests;
mod hostile;
mod laws;
mod log;
mod optional_interfaces;
mod released;
mod sets_and_maps;
mod yjs;
