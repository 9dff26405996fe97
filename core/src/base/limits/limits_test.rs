//! Scenario tests for keys at the size limits.

use super::*;
use crate::base::id::{Millis, OpId};
use crate::base::ring::PlanVersion;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, GetReply, Level, Operation, Outcome, Problem, Want};
use crate::model::version::codec;
use crate::protocol::event::{Effect, Event, Notice};
use crate::protocol::message::{Message, ReadAnswer, Refusal};
use crate::scenario::{Cluster, values};
use crate::services::anti_entropy::Exchange;
use bytes::Bytes;

/// Returns a value of the maximum size that is distinct for each number.
fn large(number: usize) -> String {
    format!("{number:08}{}", "x".repeat(VALUE_BYTES_MAX - 8))
}

fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    let n = nodes as u32;
    cluster.keyspace_with("k", Settings { n, r: 1, w: 1, sloppy: false, ..Settings::new(Policy::Siblings) });
    cluster
}

/// Makes blind puts at one node until it rejects them. Returns how many it accepted.
fn fill(cluster: &mut Cluster, node: usize) -> usize {
    for number in 0.. {
        match cluster.put(node, Level::One, &large(100 * node + number), Basis::Blind) {
            Outcome::Wrote(_) => {}
            Outcome::Failed(Problem::SiblingLimit { size_bytes, limit_bytes, siblings, .. }) => {
                assert!(size_bytes > limit_bytes);
                assert_eq!((siblings as usize, limit_bytes as usize), (number, CLIENT_STATE_BYTES_MAX));
                return number;
            }
            other => panic!("{other:?}"),
        }
    }
    unreachable!("clients are refused at some point")
}

fn siblings(cluster: &mut Cluster, node: usize, level: Level) -> GetReply {
    match cluster.request(node, level, Operation::Get { want: Want::Siblings, at_least: Vec::new() }) {
        Outcome::Got(reply) => reply,
        other => panic!("{other:?}"),
    }
}

/// Returns how many siblings of the only key each disk holds.
fn held(cluster: &Cluster) -> Vec<usize> {
    let count =
        |record: &crate::protocol::event::Record| codec::state(record).expect("it decodes").live_dots().len();
    let object = |disk: &std::collections::BTreeMap<Bytes, crate::protocol::event::Record>| {
        disk.iter().find(|(key, _)| key[..4] != [0; 4]).map_or(0, |(_, record)| count(record))
    };
    cluster.disks.iter().map(object).collect()
}

fn states_sent(cluster: &Cluster) -> usize {
    let states = |exchange: &Exchange| exchange.states().map_or(0, |(_, states)| states.len());
    cluster.exchanges.iter().map(states).sum()
}

#[test]
fn a_put_whose_context_covers_nothing_live_is_as_blind_as_one_without() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { siblings_max: 3, ..Settings::new(Policy::Siblings) });
    let empty = cluster.get(0, Level::All).context;
    let stale = cluster.wrote(0, Level::All, "0", Basis::Context(empty.clone())).context;
    cluster.wrote(0, Level::All, "1", Basis::Context(stale.clone()));
    for i in 2..4 {
        cluster.wrote(0, Level::All, &i.to_string(), Basis::Context(empty.clone()));
    }
    for context in [empty, stale] {
        match cluster.put(0, Level::All, "more", Basis::Context(context)) {
            Outcome::Failed(Problem::SiblingLimit { siblings: 3, limit: 3, context, .. }) => {
                let all = Basis::Context(context);
                let delete =
                    Operation::Delete { basis: all, request_id: crate::base::id::RequestId([3; 16]) };
                assert!(matches!(cluster.request(0, Level::All, delete), Outcome::Wrote(_)));
                for i in 0..3 {
                    cluster.put(0, Level::All, &format!("again {i}"), Basis::Blind);
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn clients_are_refused_by_bytes_with_a_context_that_settles_the_key() {
    let mut cluster = cluster(3);
    assert_eq!(fill(&mut cluster, 0), CLIENT_STATE_BYTES_MAX / VALUE_BYTES_MAX);
    // Identical values are counted once.
    let again = cluster.wrote(0, Level::All, &large(3), Basis::Blind);
    assert_eq!(again.siblings as usize, CLIENT_STATE_BYTES_MAX / VALUE_BYTES_MAX);
    let Outcome::Failed(Problem::SiblingLimit { context, .. }) =
        cluster.put(1, Level::All, &large(77), Basis::Blind)
    else {
        panic!("it is full at every node");
    };
    cluster.wrote(1, Level::All, "settled", Basis::Context(context));
    assert_eq!(values(&cluster.get(2, Level::One)), ["settled"]);
}

#[test]
fn what_two_sides_of_a_partition_took_becomes_one_record_on_all_by_repair() {
    let mut cluster = cluster(3);
    cluster.isolate(0);
    let all = fill(&mut cluster, 0) + fill(&mut cluster, 1);
    cluster.blocked_links.clear();
    cluster.run_for(40_000);
    assert_eq!(held(&cluster), [all; 3]);
    let sent = states_sent(&cluster);
    cluster.run_for(40_000);
    assert_eq!(states_sent(&cluster), sent, "and then nothing more is sent");
    assert_eq!(siblings(&mut cluster, 2, Level::All).siblings.len(), all);
}

#[test]
#[ignore = "long: builds a state beyond the size limit"]
fn an_oversized_state_is_rejected_reported_and_not_resent_and_a_client_can_resolve_it() {
    let mut cluster = cluster(4);
    (0..4).for_each(|node| cluster.isolate(node));
    let each = fill(&mut cluster, 0);
    let taken: usize = (1..4).map(|node| fill(&mut cluster, node)).sum();
    assert_eq!(taken, 3 * each);
    cluster.blocked_links.clear();
    cluster.run_for(60_000);
    assert!(
        held(&cluster).iter().all(|count| *count >= 2 * each && count * VALUE_BYTES_MAX <= RECORD_BYTES_MAX)
    );
    let is_told = |notice: &Notice| matches!(notice, Notice::KeyTooLarge { .. });
    assert!(
        cluster.notices.iter().filter(|notice| is_told(notice)).count() <= 4,
        "each node reports it at most once"
    );
    assert!(cluster.notices.iter().any(is_told));
    let sent = states_sent(&cluster);
    cluster.run_for(60_000);
    assert_eq!(states_sent(&cluster), sent, "a rejected state is not sent again");
    let read = siblings(&mut cluster, 0, Level::All);
    assert_eq!(read.siblings.len(), 4 * each);
    cluster.wrote(0, Level::All, "settled", Basis::Context(read.context));
    cluster.run_for(60_000);
    assert_eq!(held(&cluster), [1; 4]);
}

#[test]
fn an_oversized_message_is_not_sent_and_its_waiter_gets_an_error() {
    let mut cluster = Cluster::new(4);
    cluster.keyspace("k", Policy::Siblings);
    let target =
        crate::model::target::Target::new(cluster.nodes[0].metadata_service.by_name("k").unwrap(), b"key");
    let primaries = cluster.nodes[0].ring().primaries(target.token, 3);
    let outside =
        (0..4).find(|node| !primaries.contains(&cluster.id(*node))).expect("one node is not a primary");
    let inside = cluster.index(primaries[0]);
    let sibling = |i: u8| crate::model::request::SiblingView {
        content: Some(Bytes::from(vec![i; MESSAGE_BYTES_MAX / 2])),
        dots: Vec::new(),
        stamp: crate::model::version::Stamp::default(),
        content_type: None,
        receipt: None,
        expires_at: None,
        apart: None,
        context: Bytes::new(),
    };
    let reply = GetReply {
        presence: crate::model::request::Presence::Found,
        siblings: vec![sibling(1), sibling(2)],
        context: Bytes::new(),
        resolution: crate::model::request::Resolution::Siblings,
        acks: crate::model::request::Acks::default(),
    };
    let to = cluster.id(outside);
    let op = OpId(5);
    let mut effects =
        vec![Effect::Send { to, message: Message::Forwarded { op, outcome: Outcome::Got(reply) } }];
    cluster.nodes[inside].enforce_message_limit(Millis(0), 0, &mut effects);
    let [Effect::Send { message: Message::Forwarded { outcome, .. }, .. }] = &effects[..] else {
        panic!("{} effects", effects.len());
    };
    assert!(matches!(outcome, Outcome::Failed(Problem::TooLarge { what: "reply", .. })));
    let record =
        crate::protocol::event::Record { head: Bytes::new(), body: Bytes::from(vec![0; MESSAGE_BYTES_MAX]) };
    let answer = ReadAnswer::State(Some(record.clone()));
    let mut effects = vec![
        Effect::Send { to, message: Message::ReadReply { plan: PlanVersion::FIRST, op, answer } },
        Effect::Send {
            to,
            message: Message::Replicate {
                plan: PlanVersion::FIRST,
                op: None,
                keyspace: target.entry.id,
                key: target.key,
                record,
            },
        },
    ];
    cluster.nodes[inside].enforce_message_limit(Millis(0), 0, &mut effects);
    let told = ReadAnswer::Refused(Refusal::TooLarge);
    assert!(
        matches!(&effects[..], [Effect::Send { message: Message::ReadReply { answer, .. }, .. }] if *answer == told)
    );
    assert_eq!(cluster.nodes[inside].node_services.counters.messages_too_large, 3);
    cluster.queue.push_back((inside, Event::TimerFired));
    cluster.run();
}

#[test]
fn puts_with_a_stale_context_stop_at_the_size_and_sibling_limits() {
    for (siblings_max, capacity) in [(64, 16), (3, 3)] {
        let mut cluster = Cluster::new(1);
        cluster.keyspace_with("k", Settings { siblings_max, ..Settings::new(Policy::Siblings) });
        let first = cluster.wrote(0, Level::One, "first", Basis::Blind).context;
        for number in 0..=capacity {
            cluster.put(0, Level::One, &large(number), Basis::Context(first.clone()));
        }
        assert_eq!(held(&cluster), [capacity]);
    }
}
