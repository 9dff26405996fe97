//! Tests that the most demanding documents that the `yjs` plugin accepts stay within its fuel, memory and stack.

use std::time::Duration;

use bytes::Bytes;
use merganser_plugin_host::{Answer, Call, Host, KeyInfo, Limits, built_in};

use crate::built_ins::operation;

/// Just below the size to which operations can grow a document.
const FULL_BYTES: usize = 1_990_000;
/// The least that the plugin counts for a struct.
const RUN_BYTES_MIN: usize = 8;

fn number(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

/// Returns an update in which one client repeats some structs.
fn repeated(client: usize, structs: &[u8], count: usize) -> Vec<u8> {
    let times = FULL_BYTES / (count * RUN_BYTES_MIN);
    [vec![1], number(count * times), number(client), vec![0], structs.repeat(times), vec![0]].concat()
}

/// The smallest runs that cannot be combined: a collected one, and a deleted one next to an item of client 0.
fn smallest_runs(side: usize) -> Vec<u8> {
    repeated(side, b"\x00\x01\x81\x00\x00\x01", 2)
}

fn shared_types(side: usize) -> Vec<u8> {
    repeated(side, b"\x87\x00\x00\x01", 1)
}

/// Clients with one character each.
fn many_clients(side: usize) -> Vec<u8> {
    let count = FULL_BYTES / 10;
    let mut update = number(count);
    for client in side * count..(side + 1) * count {
        update.extend([&[1], &number(client)[..], b"\x00\x84\x00\x00\x01a"].concat());
    }
    [update, vec![0]].concat()
}

/// One value of 128 nested arrays.
fn nested_value(side: usize) -> Vec<u8> {
    [&[1, 1, side as u8, 0][..], b"\x88\x00\x00\x01", &b"\x75\x01".repeat(128), b"\x7e\x00"].concat()
}

#[test]
#[ignore = "long: calls the plugin with full documents"]
fn full_documents_are_merged_edited_and_read() {
    let host = Host::new(Limits { cpu_time: Duration::from_secs(300), ..Limits::default() }).unwrap();
    let yjs = built_in().iter().find(|plugin| plugin.name == "yjs").unwrap();
    let hash = host.load(yjs.wasm).unwrap().hash;
    let key = KeyInfo::default;
    for (index, document) in [smallest_runs, shared_types, many_clients, nested_value].iter().enumerate() {
        let value = |call| match host.call(&hash, call).0 {
            Ok(Answer::Value(value)) => value,
            other => panic!("document {index}: {other:?}"),
        };
        let states = [1, 2].map(|side| Bytes::from(document(side))).to_vec();
        let merged = value(Call::Merge { key: key(), states });
        let empty_update = operation(&[0, 0][..], (1, 1));
        let applied = value(Call::Apply { key: key(), state: Some(merged.clone()), operation: empty_update });
        let read = value(Call::Query { key: key(), state: merged.clone(), path: Bytes::new() });
        let joined = value(Call::Merge { key: key(), states: vec![merged.clone(), merged.clone()] });
        assert!(applied == merged && read == merged && joined == merged, "document {index}");
    }
}
