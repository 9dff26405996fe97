//! Tests of the register checker, on correct and incorrect histories.

use super::{CheckParams, Findings, Kind};
use crate::history::{Holds, KeyHistory, Micros, Outcome, Read, Saw, Shown, Write, WriteKind};
use merganser_client::{ActorId, Dot};

const SECOND: Micros = 1_000_000;

fn dot(id: u64) -> Dot {
    Dot { actor: ActorId(7), counter: id }
}

fn write(id: u64, act: WriteKind, seen: &[u64], begin: Micros) -> Write {
    let seen = seen.iter().map(|id| dot(*id)).collect();
    let outcome = Outcome::Acked(Some(dot(id)));
    Write { id, act, seen, begin, end: begin + 10, outcome, sloppy: false, ttl: None }
}

/// Returns the version of write `id`, with the timestamp `millis`.
fn version(id: u64, millis: u64) -> Shown {
    Shown { dots: vec![dot(id)], holds: Holds::Value(id), stamp: (millis, 0), merged_from: Vec::new() }
}

fn saw(shown: &[Shown]) -> Saw {
    Saw::Versions(shown.to_vec())
}

fn read(begin: Micros, shown: &[Shown]) -> Read {
    Read { begin, end: begin + 10, saw: saw(shown), sloppy: false }
}

fn check(writes: &[Write], reads: &[Read], end: &[Shown]) -> Vec<String> {
    let mut findings = Findings::default();
    let history = KeyHistory { writes: writes.to_vec(), reads: reads.to_vec() };
    let rules = CheckParams { clock_skew_max: SECOND, ..CheckParams::default() };
    findings.check(Kind::Lww, "register/k", &history, &saw(end), &rules);
    findings.violations.into_iter().map(|violation| violation.property).collect()
}

#[test]
fn of_concurrent_writes_either_may_win() {
    let writes = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Put, &[], 5)];
    assert_eq!(check(&writes, &[], &[version(1, 9)]), [""; 0]);
    assert_eq!(check(&writes, &[], &[version(2, 9)]), [""; 0]);
}

#[test]
fn a_known_higher_stamp_must_not_vanish() {
    let writes = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Put, &[], 5)];
    let reads = [read(100, &[version(2, 20)])];
    assert_eq!(check(&writes, &reads, &[version(1, 10)]), ["C1"]);
    assert_eq!(check(&writes, &reads, &[version(1, 30)]), ["C8"], "it was there before the read, and higher");
}

#[test]
fn a_write_beats_what_its_writer_had_seen() {
    let writes = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Put, &[1], 100)];
    assert_eq!(check(&writes, &[], &[version(1, 10)]), ["C1"]);
    assert_eq!(check(&writes, &[], &[version(2, 11)]), [""; 0]);
}

#[test]
fn a_write_beats_what_ended_long_before_it() {
    let writes = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Put, &[], 2 * SECOND)];
    assert_eq!(check(&writes, &[], &[version(1, 10)]), ["C1"]);
    let near = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Put, &[], SECOND / 2)];
    assert_eq!(check(&near, &[], &[version(1, 10)]), [""; 0], "clocks may be that far apart");
    let mut unknown = writes;
    unknown[0].outcome = Outcome::Uncertain(Some(dot(1)));
    assert_eq!(check(&unknown, &[], &[version(1, 10)]), [""; 0], "it may have been made at any time");
}

#[test]
fn an_acknowledged_value_that_is_nowhere_is_lost() {
    let writes = [write(1, WriteKind::Put, &[], 0)];
    assert_eq!(check(&writes, &[], &[]), ["C1"]);
    assert_eq!(check(&writes, &[read(100, &[])], &[version(1, 1)]), ["C8"]);
    let deleted = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Delete, &[], 100)];
    assert_eq!(check(&deleted, &[], &[]), [""; 0], "its tombstone was collected");
    let again = [write(1, WriteKind::Delete, &[], 0), write(2, WriteKind::Put, &[], 5 * SECOND)];
    assert_eq!(check(&again, &[], &[]), ["C1"], "the delete came long before");
}

#[test]
fn what_was_deleted_does_not_come_back() {
    let writes = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Delete, &[1], 5 * SECOND)];
    assert_eq!(check(&writes, &[], &[version(1, 10)]), ["C4"]);
}

#[test]
fn a_register_has_one_version_and_it_was_put() {
    let writes = [write(1, WriteKind::Put, &[], 0), write(2, WriteKind::Put, &[], 0)];
    assert_eq!(check(&writes, &[], &[version(1, 1), version(2, 1)]), ["C10"]);
    assert_eq!(check(&writes, &[], &[version(9, 1)]), ["C9"]);
    let mut refused = writes;
    refused[0].outcome = Outcome::Refused;
    assert_eq!(check(&refused, &[], &[version(1, 1)]), ["C9"]);
}
