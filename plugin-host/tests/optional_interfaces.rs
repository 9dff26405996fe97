//! Tests that a module's exports decide what it is told and asked, and not its name or hash.

use bytes::Bytes;
use merganser_plugin_host::laws::{self, Law, Verdict};
use merganser_plugin_host::{Answer, Attempt, Call, Error, KeyInfo, Loaded, Operation, Span, built_in};

use crate::built_ins::{HOST, operation, plugin};
use crate::guests::{FIRST_STATE, lattice_with};
use crate::sets_and_maps::{apply, merge, query, value};

const CLEAR: &str = r#"{"clear":true}"#;

/// Loads a built-in module with an empty custom section appended, which changes only its hash.
fn copy_of(name: &str) -> Loaded {
    let module = built_in().iter().find(|it| it.name == name).expect(name);
    HOST.load(&[module.wasm, b"\0\x02\x01x"].concat()).expect(name)
}

fn first_write_of(actor: u64) -> Vec<Span> {
    vec![Span { actor, after: 0, upto: 1 }]
}

#[test]
#[ignore = "long: compiles the built-in plugins"]
fn copies_of_built_ins_are_their_equals() {
    for module in built_in() {
        let (original, copy) = (HOST.get(&plugin(module.name)).unwrap(), copy_of(module.name));
        assert_ne!(copy.hash, original.hash);
        assert_eq!(copy.checks_size, ["automerge", "yjs"].contains(&module.name));
        let Loaded { hash, size_bytes, compile_ms, .. } = original;
        assert_eq!(Loaded { hash, size_bytes, compile_ms, ..copy }, original);
    }
}

#[test]
#[ignore = "long: compiles several modules"]
fn unseen_writes_reach_copies() {
    for (name, add, left) in
        [("or-set", r#"{"add":"tea"}"#, r#"["jam"]"#), ("lww-map", r#"{"set":{"tea":1}}"#, r#"{"jam":1}"#)]
    {
        for module in [copy_of(name).hash, plugin(name)] {
            // Actor 2 has put a state of actor 1. The client has read it, and then actor 3 has written.
            let imported = value(&module, apply(None, operation(add, (1, 1))));
            let state = value(&module, apply(Some(&imported), operation(add.replace("tea", "jam"), (3, 1))));
            let attempt = Attempt { unseen: first_write_of(3), ..Attempt::default() };
            let clear = Operation { seen: Some(first_write_of(2)), attempt, ..operation(CLEAR, (3, 2)) };
            assert_eq!(value(&module, query(&value(&module, apply(Some(&state), clear)), "")), left);
        }
    }
}

#[test]
#[ignore = "long: compiles several modules"]
fn retries_and_missing_writes_reach_copies() {
    for (name, write, empty) in
        [("or-set", r#"{"add":"tea"}"#, "[]"), ("lww-map", r#"{"set":{"tea":1}}"#, "{}")]
    {
        let module = copy_of(name).hash;
        let [first, retry] = [(1, false), (2, true)].map(|(actor, is_retry)| {
            let attempt = Attempt { is_retry, ..Attempt::default() };
            value(
                &module,
                apply(None, Operation { op_id: "id".into(), attempt, ..operation(write, (actor, 1)) }),
            )
        });
        let attempt = Attempt { missing: first_write_of(2), ..Attempt::default() };
        let cleared = value(&module, apply(None, Operation { attempt, ..operation(CLEAR, (3, 1)) }));
        assert_eq!(value(&module, query(&value(&module, merge(&[&first, &retry, &cleared])), "")), empty);
    }
}

#[test]
fn a_copy_forgets_ids_only_when_it_may() {
    let module = copy_of("pn-counter").hash;
    for (may_forget, total) in [(false, "20"), (true, "21")] {
        let mut state = None;
        // The last operation repeats the id of the first.
        for minute in 1..=21 {
            let mut operation = operation("+1", (1, minute));
            (operation.millis, operation.op_id) = (minute * 60_000, (minute % 20).to_string().into());
            operation.attempt.may_forget = may_forget;
            state = Some(value(&module, apply(state.as_ref(), operation)));
        }
        assert_eq!(value(&module, query(&state.unwrap(), "")), total);
    }
}

/// Returns a lattice without an SDK, whose `fits` has this signature and body.
fn lattice_with_fits(rest: &str) -> Vec<u8> {
    lattice_with(&format!(r#"(func (export "merganser:lattice/size-check@1.0.0#fits") {rest})"#), FIRST_STATE)
}

const FITS_TYPE: &str = "(param i32 i32 i32 i32 i32 i32 i32) (param $length i32) (result i32)";

#[test]
fn any_lattice_can_check_sizes() {
    let body =
        "(i32.store8 (global.get $out) (i32.gt_u (local.get $length) (i32.const 3))) (global.get $out)";
    let loaded = HOST.load(&lattice_with_fits(&format!("{FITS_TYPE} {body}"))).unwrap();
    let fits = |state| HOST.call(&loaded.hash, Call::Fits { key: KeyInfo::default(), state }).0;
    assert!(loaded.checks_size);
    assert_eq!(fits(Bytes::from("abc")), Ok(Answer::Valid));
    assert!(matches!(fits(Bytes::from("abcd")), Ok(Answer::Rejected { .. })));
}

#[test]
fn a_broken_size_check_is_refused() {
    assert!(matches!(HOST.load(&lattice_with_fits("(param i64)")), Err(Error::WrongExports(_))));
    let traps = HOST.load(&lattice_with_fits(&format!("{FITS_TYPE} (unreachable)"))).unwrap();
    let corpus = laws::Corpus { values: vec!["a".into(), "b".into()], ..Default::default() };
    let report = laws::check(&HOST, &traps.hash, &corpus, laws::Options::new(1, 10));
    assert!(matches!(report.finding(Law::Resources).unwrap().verdict, Verdict::Refused(_)), "{report}");
}
