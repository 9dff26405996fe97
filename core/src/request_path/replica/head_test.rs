//! Scenario tests of the values that a request reads, sends and logs.

use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem};
use crate::model::storage_key;
use crate::protocol::event::{Effect, WriteOp};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, values};
use std::cell::RefCell;
use std::rc::Rc;

/// What all nodes did with the key's values.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Work {
    whole_reads: usize,
    sent_bytes: usize,
    logged_bytes: usize,
}

fn watched_cluster() -> (Cluster, Rc<RefCell<Work>>) {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    let object = storage_key::object(KeyspaceEntry::id_of("k"), &cluster.key);
    let work = Rc::new(RefCell::new(Work::default()));
    let counted = Rc::clone(&work);
    cluster.watcher = Box::new(move |_, effect| {
        let mut work = counted.borrow_mut();
        match effect {
            Effect::Read { key, .. } if *key == object => work.whole_reads += 1,
            Effect::Send { message: Message::Replicate { record, .. }, .. } => {
                work.sent_bytes += record.body.len()
            }
            Effect::Write { ops, .. } => {
                for op in ops {
                    if let WriteOp::Put { key, record } | WriteOp::Merge { key, record } = op
                        && *key == object
                    {
                        work.logged_bytes += record.body.len();
                    }
                }
            }
            _ => {}
        }
    });
    (cluster, work)
}

#[test]
fn a_put_reads_no_value_that_it_replaces() {
    let (mut cluster, work) = watched_cluster();
    let context = cluster.wrote(0, Level::All, "old", Basis::Blind).context;
    work.take();
    cluster.wrote(0, Level::All, "new", Basis::Context(context));
    assert_eq!(work.take(), Work { whole_reads: 0, sent_bytes: 2 * 3, logged_bytes: 3 * 3 });

    assert_eq!(values(&cluster.get(1, Level::All)), ["new"]);
    assert_eq!(work.take().whole_reads, 1, "only the coordinator of a get reads the value");
}

#[test]
fn a_new_sibling_is_logged_without_the_others() {
    let (mut cluster, work) = watched_cluster();
    let context = cluster.wrote(0, Level::All, "aaa", Basis::Blind).context;
    cluster.wrote(0, Level::All, "bbb", Basis::Blind);
    work.take();
    cluster.wrote(1, Level::All, "ccc", Basis::Blind);
    assert_eq!(work.take(), Work { whole_reads: 3, sent_bytes: 2 * 3, logged_bytes: 3 * 3 });
    // A write with a context is sent and logged with all siblings.
    cluster.wrote(2, Level::All, "ddd", Basis::Context(context));
    assert_eq!(work.take(), Work { whole_reads: 3, sent_bytes: 2 * 9, logged_bytes: 3 * 9 });

    for node in 0..3 {
        let mut found = values(&cluster.get(node, Level::One));
        found.sort();
        assert_eq!(found, ["bbb", "ccc", "ddd"]);
    }
}

#[test]
fn a_write_whose_context_replaces_nothing_is_logged_whole() {
    let (mut cluster, work) = watched_cluster();
    let context = cluster.wrote(0, Level::All, "aaa", Basis::Blind).context;
    cluster.wrote(0, Level::All, "bbb", Basis::Context(context.clone()));
    cluster.wrote(0, Level::All, "ccc", Basis::Blind);
    work.take();
    // If the older records were damaged, a part would not say that this write had seen "aaa".
    cluster.wrote(1, Level::All, "ddd", Basis::Context(context));
    assert_eq!(work.take().logged_bytes, 3 * 9);
}

#[test]
fn a_retry_replicates_the_values_that_it_finds() {
    let (mut cluster, _) = watched_cluster();
    let first = cluster.wrote(0, Level::All, "old", Basis::Blind).context;
    let put = |value: &'static str, context: &bytes::Bytes| Operation::Put {
        value: value.into(),
        content_type: None,
        basis: Basis::Context(context.clone()),
        request_id: crate::base::id::RequestId([7; 16]),
        ttl_ms: None,
        base: None,
        merge: Default::default(),
    };
    let Outcome::Wrote(written) = cluster.request(0, Level::All, put("new", &first)) else {
        panic!("refused")
    };
    // This context covers the stored version, but the id is that of the write that stored it.
    let reused = cluster.request(1, Level::All, put("other", &written.context));
    assert!(matches!(reused, Outcome::Failed(Problem::RequestIdReused)), "{reused:?}");
    assert!(matches!(cluster.request(2, Level::All, put("new", &written.context)), Outcome::Wrote(_)));
    for node in 0..3 {
        assert_eq!(values(&cluster.get(node, Level::One)), ["new"]);
    }
}

#[test]
fn small_siblings_are_logged_whole() {
    let (mut cluster, work) = watched_cluster();
    for node in &mut cluster.nodes {
        node.node_services.config.rewritten_bytes_max = 6;
    }
    for (value, logged_bytes) in [("aaa", 3), ("bbb", 6), ("ccc", 9), ("ddd", 3)] {
        cluster.wrote(0, Level::All, value, Basis::Blind);
        assert_eq!(work.take().logged_bytes, 3 * logged_bytes, "{value}");
    }
    for node in 0..3 {
        let mut found = values(&cluster.get(node, Level::One));
        found.sort();
        assert_eq!(found, ["aaa", "bbb", "ccc", "ddd"]);
    }
}
