use super::*;
use crate::{Host, Limits};

/// Returns a resolver with these imports and other fields. Its `generate` runs `body`, and then returns the 32
/// bytes at address 512, which start as 0xff.
fn module(fields: &str, body: &str) -> Vec<u8> {
    let (plugin, eight, ones) = ("merganser:plugin/plugin@1.0.0", "i32 ".repeat(8), r"\ff".repeat(32));
    wat::parse_str(format!(
        r#"(module {fields}
            (memory (export "memory") 1)
            (data (i32.const 24) "\07\00\00\00" "\01\00\00\00" "\00\02\00\00" "\20\00\00\00")
            (data (i32.const 512) "{ones}")
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
            (func (export "{plugin}#describe") (result i32) (i32.const 0))
            (func (export "{plugin}#validate") (param {eight}) (result i32) (i32.const 0))
            (func (export "{plugin}#generate") (param i32 i32) (result i32) {body} (i32.const 28))
            (func (export "merganser:plugin/resolve@1.0.0#resolve") (param {eight}) (result i32) unreachable))"#
    ))
    .unwrap()
}

fn import(name: &str, parameters: &str) -> String {
    format!(r#"(import "{}" "{name}" (func ${name} (param {parameters}) (result i32)))"#, wasi::WASI)
}

/// Prepares the module, and returns what each of two calls generates, as 32-bit numbers.
fn generated(module: &[u8]) -> Result<Vec<u32>, crate::Failure> {
    let host = Host::new(Limits::default()).unwrap();
    let loaded = host.load(&prepare(module).unwrap()).unwrap();
    assert_eq!((loaded.revision, loaded.description.budget), (Revision::Second, 7));
    let bytes = host.generate(&loaded.hash, b"").0?.unwrap();
    assert_eq!(host.generate(&loaded.hash, b"").0?.unwrap(), bytes);
    Ok(bytes.as_chunks().0.iter().map(|word| u32::from_le_bytes(*word)).collect())
}

#[test]
fn wasi_gives_fixed_answers_and_the_log_is_still_imported() {
    let imports = [
        import("clock_time_get", "i32 i64 i32"),
        import("random_get", "i32 i32"),
        r#"(import "merganser:plugin/log@1.0.0" "write" (func $log (param i32 i32 i32)))"#.into(),
        import("environ_sizes_get", "i32 i32"),
        import("fd_write", "i32 i32 i32 i32"),
        import("fd_close", "i32"),
        r#"(data (i32.const 64) "\00\00\00\00\03\00\00\00" "\00\00\00\00\04\00\00\00")"#.into(),
    ];
    let body = "(call $log (i32.const 0) (i32.const 0) (i32.const 0))
        (drop (call $clock_time_get (i32.const 0) (i64.const 0) (i32.const 512)))
        (drop (call $random_get (i32.const 520) (i32.const 4)))
        (drop (call $environ_sizes_get (i32.const 524) (i32.const 528)))
        (drop (call $fd_write (i32.const 1) (i32.const 64) (i32.const 2) (i32.const 532)))
        (i32.store (i32.const 536) (call $fd_close (i32.const 3)))";
    let words = generated(&module(&imports.concat(), body)).unwrap();
    assert_eq!(u64::from(words[1]) << 32 | u64::from(words[0]), 946_684_800_000_000_000);
    assert_eq!(words[2..], [0, 0, 0, 7, 8, u32::MAX]);
}

#[test]
fn a_stored_module_may_have_names_out_of_order() {
    use wasm_encoder::{NameMap, NameSection, Section};
    let (mut functions, mut names) = (NameMap::new(), NameSection::new());
    functions.append(1, "second");
    functions.append(0, "first");
    names.functions(&functions);
    let mut stored = prepare(&module("", "")).unwrap();
    names.append_to(&mut stored);
    let loaded = Host::new(Limits::default()).unwrap().load(&stored).unwrap();
    assert_eq!(loaded.description.budget, 7);
}

#[test]
fn waiting_traps() {
    let body = "(drop (call $poll_oneoff (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))";
    let failure = generated(&module(&import("poll_oneoff", "i32 i32 i32 i32"), body)).unwrap_err();
    assert!(matches!(failure, crate::Failure::Trap(_)), "{failure}");
}

#[test]
fn initialization_runs_once_and_every_call_starts_from_its_result() {
    let fields = r#"(global $count (mut i32) (i32.const 0))
        (func $count (global.set $count (i32.add (global.get $count) (i32.const 1))))
        (start $count)
        (func (export "_initialize")
            (call $count)
            (drop (memory.grow (i32.const 2)))
            (i32.store (i32.const 150000) (i32.const 42))
            (memory.fill (i32.const 512) (i32.const 0) (i32.const 32)))"#;
    let body = "(call $count)
        (i32.store (i32.const 512) (global.get $count))
        (i32.store (i32.const 516) (i32.load (i32.const 150000)))
        (i32.store (i32.const 520) (memory.size))";
    let module = module(fields, body);
    assert_eq!(generated(&module).unwrap(), [3, 42, 3, 0, 0, 0, 0, 0]);
    assert_eq!(prepare(&module), prepare(&module));
}

#[test]
fn a_failed_initialization_is_reported_with_what_it_printed() {
    let fields = import("fd_write", "i32 i32 i32 i32")
        + r#"(data (i32.const 64) "\48\00\00\00\09\00\00\00" "panic: no")
        (func $setup (export "_initialize")
            (drop (call $fd_write (i32.const 2) (i32.const 64) (i32.const 1) (i32.const 96)))
            unreachable)"#;
    let error = prepare(&module(&fields, "")).unwrap_err();
    assert!(matches!(error, PrepareError::Initialization(_)), "{error}");
    assert!(error.to_string().ends_with("in setup, after it printed:\npanic: no"), "{error}");
}

#[test]
fn only_a_core_module_with_the_exports_of_a_world_is_prepared() {
    for text in ["(module)", "(component)"] {
        assert!(matches!(prepare(&wat::parse_str(text).unwrap()), Err(PrepareError::Module(_))), "{text}");
    }
    assert!(matches!(prepare(b"text"), Err(PrepareError::Module(_))));
}
