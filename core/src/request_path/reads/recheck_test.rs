//! Scenario tests of reads and inspections that get no `Hold`.

use crate::base::record::Record;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Want};
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, values};

fn begin(nodes: usize) -> (Cluster, Target) {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace("k", Policy::Siblings);
    let target = Target::new(cluster.nodes[0].metadata_service.by_name("k").expect("it exists"), b"key");
    (cluster, target)
}

#[test]
fn an_orphaned_get_revives_no_key() {
    let (mut cluster, target) = begin(3);
    cluster.wrote(1, Level::All, "old", Basis::Blind);
    cluster.holds = |_, message| matches!(message, Message::Read { .. });
    let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let ticket = cluster.send(0, Request::strict("k".into(), "key".into(), Level::Quorum, get));
    cluster.run();
    cluster.nodes[0].reads.reads.values_mut().next().expect("it waits").is_orphaned = true;
    for disk in &mut cluster.disks {
        disk.remove(&target.storage_key);
    }
    cluster.release();
    let outcome = &cluster.outcomes[&ticket];
    assert!(matches!(outcome, Outcome::Got(reply) if values(reply).is_empty()), "{outcome:?}");
}

/// Inspects the key at a node that is no primary, and returns the versions of the join. Each round lists the copies
/// of the primaries that reply: one of three versions that have not seen each other, or `-` for no record.
fn inspect(rounds: &[&str]) -> Result<String, Problem> {
    let (mut cluster, target) = begin(4);
    let key = &target.storage_key;
    let ids = cluster.nodes[0].replica_map(&target.entry).primaries(target.token);
    let primaries = Vec::from_iter(ids.iter().map(|id| cluster.index(*id)));
    let reader = (0..4).find(|node| !primaries.contains(node)).expect("there are three primaries");
    let mut versions: Vec<(char, Record)> = Vec::new();
    for (name, &node) in "abc".chars().zip(&primaries) {
        cluster.wrote(node, Level::All, &name.to_string(), Basis::Blind);
        versions.push((name, cluster.disks[node][key].clone()));
        for disk in &mut cluster.disks {
            disk.remove(key);
        }
    }
    cluster.holds = |_, message| matches!(message, Message::Read { .. });
    let request = Request::strict("k".into(), "key".into(), Level::One, Operation::Inspect);
    let ticket = cluster.send(reader, Request { timeout_ms: Some(100), ..request });
    cluster.run();
    for round in rounds {
        assert!(!cluster.outcomes.contains_key(&ticket), "it ended before {round}");
        for (name, &node) in round.chars().zip(&primaries) {
            match versions.iter().find(|version| version.0 == name) {
                Some((_, record)) => cluster.disks[node].insert(key.clone(), record.clone()),
                None => cluster.disks[node].remove(key),
            };
        }
        let is_hung = cluster.held.len() > round.len();
        cluster.queue.extend(cluster.held.drain(..).filter(|(to, _)| primaries[..round.len()].contains(to)));
        cluster.run();
        if is_hung {
            cluster.advance(60);
        }
    }
    match cluster.outcomes.remove(&ticket) {
        Some(Outcome::Inspected(found)) => {
            versions.retain(|(_, record)| codec::state(record).unwrap().seen().within(&found.joined.seen()));
            Ok(versions.iter().map(|version| version.0).collect())
        }
        Some(Outcome::Failed(problem)) => Err(problem),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_inspection_revives_nothing() {
    assert_eq!(inspect(&["a--", "---"]).unwrap(), "");
    assert_eq!(inspect(&["abb", "bbb"]).unwrap(), "b");
    assert_eq!(inspect(&["abb", "bcc", "ccc"]).unwrap(), "c");
}

#[test]
fn equal_copies_take_one_round() {
    assert_eq!(inspect(&["aaa"]).unwrap(), "a");
}

#[test]
fn a_busy_key_is_inspected() {
    assert_eq!(inspect(&["abb", "abc"]).unwrap(), "ab");
}

#[test]
fn a_hung_replica_is_asked_once() {
    assert_eq!(inspect(&["ab", "ab"]).unwrap(), "ab");
}

#[test]
fn rounds_are_limited() {
    assert!(matches!(inspect(&["a--", "b--"].repeat(4)), Err(Problem::Overloaded { .. })));
}
