//! Fuzzes admission with valid resolvers that have arbitrary code, types, tables and segments. Each must be
//! admitted or exceed a limit.

#![no_main]

use libfuzzer_sys::{Corpus, arbitrary::Unstructured, fuzz_target};
use merganser_plugin_host::{Error, admit};
use std::sync::LazyLock;
use wasm_smith::{Config, Module};

static CONFIG: LazyLock<Config> = LazyLock::new(|| Config {
    // The imports and exports are fixed; everything else is generated.
    available_imports: Some(wat::parse_str(IMPORTS).expect("text")),
    exports: Some(wat::parse_str(EXPORTS).expect("text")),
    max_memories: 1,
    max_memory32_bytes: 64 << 20,
    allow_invalid_funcs: false,
    bulk_memory_enabled: true,
    // The engine has no garbage collector, and so no `externref`.
    reference_types_enabled: false,
    compact_imports_enabled: false,
    simd_enabled: true,
    multi_value_enabled: true,
    relaxed_simd_enabled: false,
    exceptions_enabled: false,
    gc_enabled: false,
    memory64_enabled: false,
    tail_call_enabled: false,
    threads_enabled: false,
    custom_page_sizes_enabled: false,
    wide_arithmetic_enabled: false,
    shared_everything_threads_enabled: false,
    ..Config::default()
});

const IMPORTS: &str = r#"(module (import "merganser:plugin/log@1.0.0" "write" (func (param i32 i32 i32))))"#;

const EXPORTS: &str = r#"(module
    (memory (export "memory") 1)
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) unreachable)
    (func (export "merganser:plugin/plugin@1.0.0#describe") (result i32) unreachable)
    (func (export "merganser:plugin/plugin@1.0.0#validate")
      (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) unreachable)
    (func (export "merganser:plugin/plugin@1.0.0#generate") (param i32 i32) (result i32) unreachable)
    (func (export "merganser:plugin/resolve@1.0.0#resolve")
      (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) unreachable))"#;

fuzz_target!(|input: &[u8]| -> Corpus {
    let Ok(module) = Module::new(CONFIG.clone(), &mut Unstructured::new(input)) else { return Corpus::Reject };
    let wasm = module.to_bytes();
    match admit(&wasm) {
        Ok(_) | Err(Error::OverLimit { .. }) => Corpus::Keep,
        Err(error) => panic!("a valid resolver was rejected: {error}"),
    }
});
