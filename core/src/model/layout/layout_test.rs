//! Tests of voter selection, ledger records and message encoding. `tests/simulation/metadata_log_model.rs`
//! model-checks the Paxos rules.

use super::*;
use crate::base::record::WriteOp;
use crate::base::ring::RingNode;
use crate::model::catalog::{Catalog, KeyspaceEntry, Protocol};
use crate::model::storage_key;
use crate::protocol::message::{ConsensusMessage, Message};
use crate::runtime::step::Fixture;
use bytes::Bytes;
use std::sync::Arc;

const BALLOT: Ballot = Ballot { number: 7, boot_id: 9 };

/// The first letter of a name is its zone.
fn members(names: &str) -> Vec<Member> {
    let ring = |name: &str| RingNode::new(NodeId::from_name(name), &name[..1], 1.5, 8);
    names.split(' ').map(|name| Member { name: name.into(), ring: ring(name) }).collect()
}

fn open(disk: &BTreeMap<Bytes, Bytes>, names: &str) -> Ledger {
    let [metadata, journal] =
        [storage_key::metadata(), storage_key::journal()].map(|key| disk.get(&key).cloned());
    Ledger::open(metadata, journal, &members(names), DiskId(1)).expect("it opens")
}

/// Performs the ledger's pending write, and returns its size in bytes.
fn store(ledger: &mut Ledger, disk: &mut BTreeMap<Bytes, Bytes>) -> usize {
    let put = |op| {
        let WriteOp::Put { key, record } = op else { unreachable!("a ledger is put") };
        disk.insert(key, record.body.clone());
        record.body.len()
    };
    ledger.take_write().into_iter().flatten().map(put).sum()
}

fn creation(base: Head) -> Arc<Decree> {
    let name = format!("k{}", base.version);
    let entry = KeyspaceEntry {
        id: KeyspaceEntry::id_of(&name),
        name: name.clone(),
        ..(*Fixture::target("").entry).clone()
    };
    let entries = Catalog { keyspaces: [(name, entry)].into(), ..Catalog::default() };
    Arc::new(Decree { entries, ..Decree::empty(base, NodeId(1)) })
}

#[test]
fn voters_are_an_odd_number_and_spread_over_zones() {
    for (all, voters) in [
        ("a1", "a1"),
        ("a2 a1", "a1"),
        ("a1 a2 a3", "a1 a2 a3"),
        ("a1 a2 a3 b1", "a1 a2 b1"),
        ("a1 a2 a3 a4 a5 b1 b2 c1", "a1 a2 b1 b2 c1"),
    ] {
        let layout = Layout::first(&members(all), TokenFunction::Nested);
        assert_eq!(layout.voters, voters.split(' ').map(NodeId::from_name).collect(), "{all}");
    }
}

#[test]
fn a_spare_member_takes_the_place_of_a_voter_that_is_lost() {
    for (all, voters) in [("a b c d", "b c d"), ("a b c", "a b c")] {
        let mut layout = Layout::first(&members(all), TokenFunction::Nested);
        layout.disks = layout.nodes().map(|node| (node, DiskId(1))).collect();
        layout.lose(NodeId::from_name("a"), DiskId(1));
        assert_eq!(layout.voters, voters.split(' ').map(NodeId::from_name).collect(), "{all}");
    }
}

#[test]
fn members_come_from_the_configuration_only_until_metadata_is_stored() {
    let mut disk = BTreeMap::new();
    let mut ledger = open(&disk, "a b c");
    assert_eq!(ledger.metadata(), open(&disk, "c a b").metadata());
    assert_ne!(ledger.metadata().head, open(&disk, "a b").metadata().head);
    assert!(ledger.learn(&creation(ledger.metadata().head)));
    store(&mut ledger, &mut disk);
    assert_eq!(ledger.metadata(), open(&disk, "a b").metadata());
}

#[test]
fn a_ledger_opens_as_it_was_written_and_a_change_writes_a_small_part_of_the_metadata() {
    let mut disk = BTreeMap::new();
    let (mut ledger, mut written_bytes) = (open(&disk, "a b c"), 0);
    let first = creation(ledger.metadata().head).id();
    for version in 1..=1_100 {
        let (base, decree) = (ledger.metadata().head, creation(ledger.metadata().head));
        ledger.answer(&VoteRequest { base, ballot: BALLOT, decree: Some(decree.clone()) });
        if version % 400 == 0 {
            ledger.take_write();
            ledger.require_full_write();
        }
        written_bytes += store(&mut ledger, &mut disk);
        if version % 50 == 0 {
            let mut again = open(&disk, "a b c");
            assert_eq!((again.metadata(), again.accepted()), (ledger.metadata(), Some(&*decree)));
            let lower = VoteRequest { base, ballot: Ballot { number: 6, ..BALLOT }, decree: None };
            assert_eq!(again.answer(&lower), Some(Vote::Outbid(7)));
        }
        assert!(ledger.learn(&decree) && !ledger.learn(&decree));
        assert_eq!(ledger.metadata().contains(first), (version <= HISTORY_MAX + 1).then_some(true));
    }
    assert!(written_bytes / 1_100 < ledger.size_bytes() / 10, "{written_bytes}");
}

#[test]
fn each_message_comes_back_and_no_damage_to_it_is_a_panic() {
    let mut metadata = open(&BTreeMap::new(), "a b c").metadata().clone();
    metadata.layout.admit(NodeId::from_name("a"), DiskId(4));
    metadata.layout.lose(NodeId::from_name("b"), DiskId(5));
    let base = metadata.head;
    let decree = Arc::new(Decree {
        layout: Some(metadata.layout.clone()),
        recovers: true,
        ..(*creation(base)).clone()
    });
    metadata.apply(&decree);
    let terms = VoteConditions {
        protocol: Some(Protocol::NEWEST),
        away: Some(Away::Silent(NodeId(3))),
        recovers: true,
    };
    let vote = |vote| ConsensusMessage::Vote { base, ballot: BALLOT, disk: DiskId(2), vote };
    let misplaced = VoteRequest { base: metadata.head, ballot: BALLOT, decree: Some(decree.clone()) };
    assert!(
        Message::decode(Message::Consensus(ConsensusMessage::Request(misplaced, terms)).encode()).is_err()
    );
    for agreement in [
        ConsensusMessage::Request(VoteRequest { base, ballot: BALLOT, decree: Some(decree.clone()) }, terms),
        ConsensusMessage::Request(
            VoteRequest { base, ballot: BALLOT, decree: None },
            VoteConditions { away: Some(Away::Down(NodeId(3))), ..terms },
        ),
        vote(Vote::Promised(Some((BALLOT, decree.clone())))),
        vote(Vote::Accepted),
        vote(Vote::Outbid(8)),
        ConsensusMessage::At(base),
        ConsensusMessage::Chosen(vec![Decree::empty(base, NodeId(1)).into()]),
        ConsensusMessage::ChosenDelta(Box::new(DecreeDelta::new(&decree, &metadata.layout))),
        ConsensusMessage::Metadata(Box::new(metadata)),
    ] {
        let message = Message::Consensus(agreement);
        let bytes = message.encode();
        assert_eq!(Message::decode(bytes.clone()).as_ref(), Ok(&message));
        for at in 0..bytes.len() {
            assert!(Message::decode(bytes.slice(..at)).is_err());
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 0xff;
            assert_ne!(Message::decode(damaged.into()).as_ref(), Ok(&message));
        }
    }
}

#[test]
fn a_change_has_one_text() {
    let id = creation(open(&BTreeMap::new(), "a").metadata().head).id();
    assert_eq!(id.to_string().parse(), Ok(id));
    for wrong in ["", "2", "2-", "2-ff", &format!("0{id}"), &format!("{id}0")] {
        assert_eq!(wrong.parse::<ChangeId>(), Err(InvalidChangeId), "{wrong}");
    }
}
