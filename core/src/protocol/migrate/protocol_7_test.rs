//! Checks that the formats of protocol 7 keep their meaning. The bytes in `protocol_7.hex` must never change.

use crate::base::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::base::record::Record;
use crate::base::ring::{PlanVersion, ReplicationFactor, RingNode, TokenFunction};
use crate::base::wire::Reader;
use crate::model::catalog::*;
use crate::model::config::Member;
use crate::model::layout::{Edit, Layout, Metadata};
use crate::model::version::Stamp;
use crate::protocol::message::Message;
use bytes::Bytes;

fn fixture(name: &str) -> Bytes {
    super::protocol_5_test::hex_line(include_str!("protocol_7.hex"), name)
}

#[test]
fn metadata_has_its_datacenters_and_present_moving_and_queued_copies() {
    let [eu, us] = ["eu", "us"].map(|name| name.parse().unwrap());
    let factor = |copies: &[_]| ReplicationFactor::new(copies.to_vec()).unwrap();
    let member = |name: &str, datacenter| Member {
        name: name.into(),
        ring: RingNode { datacenter, ..RingNode::new(NodeId::from_name(name), "", 1.0, 4) },
    };
    let first = Layout::first(&[member("a", eu), member("b", us), member("c", us)], TokenFunction::Nested);
    let edits = [Edit::Copies("k".into(), factor(&[(eu, 1), (us, 2)])), Edit::Zone("a".into(), "z".into())];
    let mut layout = first.edited(&edits, Millis(7), |_| None).unwrap();
    layout.divide_into_moves(|_| Some(factor(&[(eu, 1)])));
    // Summaries are free text, whose wording is not part of the format.
    layout.moving.as_mut().unwrap().record.summary =
        "copies k:eu=1,us=2, zone a=z (first, one copy in each new datacenter)".into();
    layout.queued[0].record.summary = "copies k:eu=1,us=2".into();
    layout.assign_versions(&first, 2);
    let entry = KeyspaceEntry {
        id: KeyspaceEntry::id_of("k"),
        name: "k".into(),
        settings: Settings::new(Policy::Lww).with_copies(factor(&[(eu, 1)])),
        epoch: 1,
        former: Vec::new(),
        previous: None,
        revision: Revision { counter: 1, stamp: Stamp::default(), node: NodeId(1) },
    };
    let catalog = Catalog { keyspaces: [("k".into(), entry)].into(), ..Catalog::default() };
    let (metadata, stored) = (Metadata::first(layout, catalog), fixture("metadata"));
    assert_eq!(Metadata::read(&mut Reader::new(stored.clone())), Ok(metadata));
    assert!(
        (0..stored.len()).all(|length| Metadata::read(&mut Reader::new(stored.slice(..length))).is_err())
    );
}

#[test]
fn a_relayed_state_names_its_coordinator() {
    let message = Message::Relay {
        plan: PlanVersion(3),
        op: OpId(4),
        coordinator: Some((NodeId(5), OpId(6))),
        keyspace: KeyspaceId(7),
        key: "key".into(),
        record: Record { head: "head".into(), body: "body".into() },
    };
    assert_eq!(Message::decode(fixture("relay")), Ok(message));
}
