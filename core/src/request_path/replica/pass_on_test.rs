//! Scenario tests of a relay that receives a write while it garbage collects the key.

use crate::base::id::{OpId, RequestId};
use crate::base::ring::PlanVersion;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::request::{Basis, Level, Operation, Outcome};
use crate::model::storage_key;
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::protocol::message::tombstone_gc::TombstoneGcMessage;
use crate::scenario::{Cluster, named};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const WRITE: OpId = OpId(u64::MAX);

/// Runs until every member has an open GC marker of the key.
fn run_until_confirmed(cluster: &mut Cluster) {
    let is_hold_next = |cluster: &Cluster| match cluster.queue.front() {
        Some((_, Event::Message { message: Message::TombstoneGc(_, message), .. })) => {
            matches!(message, TombstoneGcMessage::Hold { .. })
        }
        _ => false,
    };
    for _ in 0..400 {
        cluster.now = cluster.now.after(50);
        cluster.queue.extend((0..cluster.nodes.len()).map(|node| (node, Event::TimerFired)));
        cluster.run_until(is_hold_next);
        if is_hold_next(cluster) {
            return;
        }
    }
    panic!("no round was confirmed");
}

#[test]
fn every_replica_acknowledges_a_superseded_write_whose_key_is_being_collected() {
    let cases = [
        (Policy::Lww, None),
        (Policy::Lww, Some(10)),
        (Policy::Siblings, None),
        (Policy::Siblings, Some(10)),
        (Policy::Lattice(named("join")), None),
    ];
    for (policy, ttl_ms) in cases {
        let mut cluster =
            Cluster::in_datacenters(&["eu", "us", "us", "us"].map(|name| name.parse().unwrap()));
        cluster.keyspace("k", policy.clone());
        cluster.run_for(1_000);
        let basis = Basis::Context(cluster.wrote(0, Level::All, "old", Basis::Blind).context);
        let (keyspace, key) = (KeyspaceEntry::id_of("k"), cluster.key.clone());
        let storage_key = storage_key::object(keyspace, &key);
        let record = cluster.disks[0][&storage_key].clone();
        let request_id = RequestId([7; 16]);
        let successor = match ttl_ms {
            None => Operation::Delete { basis, request_id },
            Some(_) => Operation::Put {
                value: "new".into(),
                content_type: None,
                basis,
                request_id,
                ttl_ms,
                base: None,
                merge: Default::default(),
            },
        };
        assert!(matches!(cluster.request(0, Level::All, successor), Outcome::Wrote(_)));
        run_until_confirmed(&mut cluster);
        let rest_of_round = std::mem::take(&mut cluster.queue);

        let acknowledged = Rc::new(RefCell::new(BTreeSet::new()));
        let noted = acknowledged.clone();
        cluster.watcher = Box::new(move |node, effect| {
            if let Effect::Send { message: Message::Replicated { op: WRITE, result: Ok(()), .. }, .. } =
                effect
            {
                noted.borrow_mut().insert(node);
            }
        });
        let message =
            Message::Relay { plan: PlanVersion::FIRST, op: WRITE, coordinator: None, keyspace, key, record };
        cluster.queue.push_back((1, Event::Message { from: cluster.id(0), message }));
        cluster.run();
        assert_eq!(acknowledged.take(), [1, 2, 3].into(), "{policy:?}, {ttl_ms:?}");

        cluster.queue = rest_of_round;
        cluster.run_for(10_000);
        assert!(cluster.disks.iter().all(|disk| !disk.contains_key(&storage_key)), "{policy:?}, {ttl_ms:?}");
    }
}
