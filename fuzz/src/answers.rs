//! Fuzzes the host with guest answers that no compiled plugin would produce, and panics if an invariant is
//! violated.
//!
//! ```text
//!   input: call type │ answer: pointer │ log line │ memory
//! ```
//!
//! The guests are compiled once. They copy the call's key into their memory and return a pointer taken from
//! the start of the key, so the input controls every byte that the host reads back: tags, lengths, lists and
//! strings. Allocators and start functions are covered by `plugin-host/tests/corpus` instead.

use std::sync::LazyLock;

use merganser_plugin_host::{Answer, Call, Failure, Host, KeyInfo, Limits, Operation, PluginHash, Sibling};

struct Guests {
    host: Host,
    resolver: PluginHash,
    replicated_type: PluginHash,
}

static GUESTS: LazyLock<Guests> = LazyLock::new(|| {
    let host = Host::new(Limits { concurrent_calls: 1, ..Limits::default() }).expect("an engine");
    let load = |fields: &str| {
        let module = wat::parse_str(format!("(module {COMMON} {fields})")).expect("the guest's text");
        host.load(&module).expect("the guest is admitted").hash
    };
    Guests { resolver: load(RESOLVER), replicated_type: load(REPLICATED_TYPE), host }
});

/// Checks that the host either decodes an answer within its limits or reports it as malformed, and does so
/// deterministically.
pub fn any_answer(input: &[u8]) {
    let Some((question, answer)) = input.split_first() else { return };
    let key =
        KeyInfo { keyspace: "k".into(), key: answer.to_vec().into(), config: b"c"[..].into(), budget: None };
    let guests = &*GUESTS;
    let (plugin, call) = match question % 8 {
        0 => (guests.resolver, Call::Resolve { key, siblings: vec![sibling(1), sibling(2)] }),
        1 => (guests.resolver, Call::Validate { key, value: b"v"[..].into() }),
        2 => (guests.replicated_type, Call::Merge { key, states: vec![b"a"[..].into(), b"b"[..].into()] }),
        3 => (guests.replicated_type, Call::Fingerprint { key, state: b"a"[..].into() }),
        4 => (guests.replicated_type, Call::Apply { key, state: None, operation: operation() }),
        5 => (guests.replicated_type, Call::Retire { key, state: b"a"[..].into(), actors: vec![1, 2] }),
        6 => (guests.replicated_type, Call::Query { key, state: b"a"[..].into(), path: b"p"[..].into() }),
        _ => {
            let (generated, _) = guests.host.generate(&guests.resolver, answer);
            return assert!(!is_ours(generated.as_ref().err()), "{generated:?}");
        }
    };
    let (outcome, stats) = guests.host.call(&plugin, call.clone());
    assert!(!is_ours(outcome.as_ref().err()), "{outcome:?}");
    if let Ok(answer) = &outcome {
        within_limits(answer, guests.host.limits());
    }
    let (again, stats_again) = guests.host.call(&plugin, call);
    assert_eq!((outcome, stats.fuel), (again, stats_again.fuel), "the same call must give the same answer");
}

/// Returns whether the failure is one that these guests' answers must never cause: a host fault, or running
/// for too long.
fn is_ours(failure: Option<&Failure>) -> bool {
    matches!(
        failure,
        Some(
            Failure::Host(_) | Failure::Missing | Failure::WrongWorld | Failure::Timeout | Failure::OutOfFuel
        )
    )
}

fn within_limits(answer: &Answer, limits: &Limits) {
    match answer {
        Answer::Value(bytes) | Answer::Keep { value: bytes, .. } | Answer::Fingerprint(Some(bytes)) => {
            assert!(bytes.len() <= limits.answer_bytes_max);
        }
        Answer::Unresolved(text) | Answer::Rejected { message: text, .. } => {
            assert!(
                text.len() <= limits.message_bytes_max && !text.chars().any(char::is_control),
                "{text:?}"
            );
        }
        Answer::Valid | Answer::Delete | Answer::Fingerprint(None) => {}
    }
}

fn sibling(actor: u64) -> Sibling {
    Sibling {
        dots: vec![(actor, 1)],
        millis: 1,
        logical: 0,
        content: Some(b"v"[..].into()),
        content_type: None,
    }
}

fn operation() -> Operation {
    Operation {
        body: b"o"[..].into(),
        dot: (1, 2),
        previous: 1,
        millis: 1,
        logical: 0,
        op_id: b"i"[..].into(),
        seen: None,
        attempt: Default::default(),
    }
}

/// A heap for the host's arguments, starting at the second page, and `$answer`. That function copies the
/// bytes to address 1024 and reads from them: whether to log a line (one byte), its level (one byte), the
/// pointer to return (two bytes, signed), and the line's pointer and length.
const COMMON: &str = r#"
    (import "merganser:plugin/log@1.0.0" "write" (func $log (param i32 i32 i32)))
    (memory (export "memory") 2)
    (global $heap (mut i32) (i32.const 65536))
    (data (i32.const 16) "guest")
    (data (i32.const 32) "\10\00\00\00\05\00\00\00\10\00\00\00\05\00\00\00\10\00\00\00\05\00\00\00")
    (func (export "cabi_realloc") (param i32 i32 i32) (param $new i32) (result i32)
      (local $at i32)
      (local.set $at (i32.and (i32.add (global.get $heap) (i32.const 15)) (i32.const -16)))
      (global.set $heap (i32.add (local.get $at) (local.get $new)))
      (local.get $at))
    (func $answer (param $from i32) (param $length i32) (result i32)
      (memory.copy (i32.const 1024) (local.get $from) (local.get $length))
      (if (i32.and (i32.load8_u (i32.const 1024)) (i32.const 1))
        (then (call $log (i32.load8_u (i32.const 1025)) (i32.load (i32.const 1028)) (i32.load (i32.const 1032)))))
      (i32.load16_s (i32.const 1026)))
    (func (export "merganser:plugin/plugin@1.0.0#describe") (result i32) (i32.const 32))
    (func (export "merganser:plugin/plugin@1.0.0#validate")
      (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (call $answer (local.get 2) (local.get 3)))
    (func (export "merganser:plugin/plugin@1.0.0#generate")
      (param i32 i32) (result i32) (call $answer (local.get 0) (local.get 1)))"#;

const RESOLVER: &str = r#"
    (func (export "merganser:plugin/resolve@1.0.0#resolve")
      (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (call $answer (local.get 2) (local.get 3)))"#;

/// `apply` has so many parameters that they are passed by pointer.
const REPLICATED_TYPE: &str = r#"
    (func (export "merganser:plugin/merge@1.0.0#merge")
      (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (call $answer (local.get 2) (local.get 3)))
    (func (export "merganser:plugin/merge@1.0.0#fingerprint")
      (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (call $answer (local.get 2) (local.get 3)))
    (func (export "merganser:plugin/operations@1.0.0#apply") (param $all i32) (result i32)
      (call $answer (i32.load offset=8 (local.get $all)) (i32.load offset=12 (local.get $all))))
    (func (export "merganser:plugin/operations@1.0.0#retire")
      (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (call $answer (local.get 2) (local.get 3)))
    (func (export "merganser:plugin/operations@1.0.0#query")
      (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32) (call $answer (local.get 2) (local.get 3)))
    (func (export "merganser:plugin/operations@1.0.0#generate-operation")
      (param i32 i32) (result i32) (call $answer (local.get 0) (local.get 1)))"#;
