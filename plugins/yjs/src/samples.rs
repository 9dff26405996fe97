//! Generates states and operations for the law checker.
//!
//! Each is a random part of one fixed history of edits, so that samples overlap, leave gaps and cut each other's
//! runs. Some states come from other histories of the same clients, and so contradict the rest.

use merganser_plugin_sdk::testing::Choices;

use crate::client::Client;
use crate::document::Document;
use crate::encode;
use crate::run::{Content, Id, Parent, Place, Run};
use crate::wire::kind;

const CLIENTS: [u64; 3] = [1, 300, 4_000_000_000];
const RUNS_PER_CLIENT: usize = 8;
const TEXTS: [&str; 4] = ["a", "hello", "é😀😀", "🦆x"];
/// Each kind of value, with two encoded values of that kind.
const VALUES: [(u8, [&[u8]; 2]); 7] = [
    (kind::ANY, [b"\x7d\x05", b"\x76\x01\x01a\x75\x01\x7e"]),
    (kind::JSON, [b"\x03[1]", b"\x09undefined"]),
    (kind::BINARY, [b"\x00", b"\x02\x00\xff"]),
    (kind::EMBED, [b"\x02{}", b"\x07{\"a\":1}"]),
    (kind::FORMAT, [b"\x04bold\x04true", b"\x04bold\x04null"]),
    (kind::TYPE, [b"\x01", b"\x03\x01p"]),
    (kind::SUBDOCUMENT, [b"\x01a\x76\x00", b"\x01b\x76\x01\x02gc\x79"]),
];

pub(crate) fn state(seed: &[u8]) -> Vec<u8> {
    let mut choices = Choices::new(seed);
    let history = if choices.below(4) == 0 { choices.next() as u8 } else { 0 };
    sample(&mut choices, history, &CLIENTS)
}

pub(crate) fn operation(seed: &[u8]) -> Vec<u8> {
    let mut choices = Choices::new(seed);
    let client = *choices.pick(&CLIENTS);
    sample(&mut choices, 0, &[client])
}

fn sample(choices: &mut Choices, history: u8, clients: &[u64]) -> Vec<u8> {
    let mut document = Document::default();
    for &id in clients {
        let mut client = Client::default();
        for run in runs_of(history, id) {
            let length = run.clocks.end - run.clocks.start;
            let start = run.clocks.start + choices.below(length.into()) as u32;
            let some = start..start + 1 + choices.below((run.clocks.end - start).into()) as u32;
            match choices.below(12) {
                0..4 => client.push(run),
                4 => client.push(run.part(some.clone())),
                5 => client.push(Run { content: Content::Deleted, ..run.part(some.clone()) }),
                6 => client.push(Run { content: Content::Collected, place: Place::Unknown, ..run }),
                _ => {}
            }
            if choices.below(8) == 0 {
                client.deleted.push(some);
            }
        }
        document.clients.insert(id, client);
    }
    encode::update(&document)
}

/// Returns everything that a client wrote in one history.
fn runs_of(history: u8, client: u64) -> Vec<Run<'static>> {
    let choices = &mut Choices::new(&[history, client as u8]);
    let mut runs = Vec::new();
    let mut clock = 0;
    for _ in 0..RUNS_PER_CLIENT {
        let (content, length) = content(choices);
        let place = place(choices, Id { client, clock });
        runs.push(Run { client, clocks: clock..clock + length, place, content });
        clock += length;
    }
    runs
}

fn content(choices: &mut Choices) -> (Content<'static>, u32) {
    if choices.below(2) == 0 {
        let units: Vec<u16> = choices.pick(&TEXTS).encode_utf16().collect();
        let length = units.len() as u32;
        return (Content::Text(units), length);
    }
    let (kind, examples) = *choices.pick(&VALUES);
    let length = if kind::is_list(kind) { 1 + choices.below(3) as u32 } else { 1 };
    let values = (0..length).map(|_| *choices.pick(&examples)).collect();
    (Content::Values { kind, values }, length)
}

fn place(choices: &mut Choices, own: Id) -> Place<'static> {
    if own.clock == 0 {
        return Place::First { parent: Parent::Root("text"), key: None };
    }
    let previous = Id { clock: own.clock - 1, ..own };
    let earlier = Id { client: *choices.pick(&CLIENTS), clock: choices.below(own.clock.into()) as u32 };
    match choices.below(6) {
        0 => Place::First { parent: Parent::Nested(earlier), key: Some("key") },
        1 => Place::Between { left: None, right: Some(earlier) },
        2 => Place::Between { left: Some(previous), right: Some(earlier) },
        _ => Place::Between { left: Some(previous), right: None },
    }
}
