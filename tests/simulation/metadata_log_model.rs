//! An exhaustive model check of the metadata log's production Paxos code in a small cluster: no version gets
//! two decrees.
//!
//! There are four members, three of them voters. Two proposers compete for the first version: one moves a
//! vote from the third member to the fourth, and the other lists the first member's new disk. Two more
//! compete for the next version, based on whichever was chosen. One node may crash and reopen its ledger
//! once, and the first member may lose its disk once.
//!
//! A step delivers a proposer's request to one node, and delivers or drops the vote. Any request may be
//! repeated, including the first phase's after the second's. A late vote needs no step of its own, because a
//! proposer that gets it early may wait. Time, change requests, recovery and the cluster's first decree are not
//! modelled.

use bytes::Bytes;
use merganser_core::base::id::{DiskId, Millis, NodeId};
use merganser_core::base::ring::{RingNode, TokenFunction};
use merganser_core::model::catalog::Catalog;
use merganser_core::model::config::Member;
use merganser_core::model::layout::{
    Ballot, Decree, Electorate, Layout, Ledger, Metadata, Progress, Proposer, VoteRequest,
};
use merganser_core::model::storage_key;
use merganser_core::protocol::event::WriteOp;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::sync::Arc;

const NODES: usize = 4;
const VERSIONS: usize = 2;
const NEW_DISK: DiskId = DiskId(node_id(99).0);

/// Returns a node id that differs in the half that `Debug` prints, because a [`Table`] distinguishes values
/// by that output.
const fn node_id(number: u64) -> NodeId {
    NodeId(number << 32)
}

/// The index of a value in a [`Table`].
type Id = u16;

/// Interns values, so that a model state is only a few numbers.
struct Table<T> {
    ids: HashMap<String, Id>,
    values: Vec<T>,
}

impl<T: Debug + Clone> Table<T> {
    fn new() -> Table<T> {
        Table { ids: HashMap::new(), values: Vec::new() }
    }

    fn id(&mut self, value: T) -> Id {
        *self.ids.entry(format!("{value:?}")).or_insert_with(|| {
            self.values.push(value);
            Id::try_from(self.values.len() - 1).expect("few values differ")
        })
    }

    fn get(&self, id: Id) -> T {
        self.values[usize::from(id)].clone()
    }
}

/// A ledger in memory, and the records that it has written.
#[derive(Clone, Debug)]
struct Machine {
    ledger: Ledger,
    disk: BTreeMap<Bytes, Bytes>,
}

impl Machine {
    fn new(metadata: Metadata, disk: DiskId) -> Machine {
        let mut ledger = Ledger::new(metadata, disk);
        ledger.require_full_write();
        Machine { ledger, disk: BTreeMap::new() }.synced()
    }

    fn synced(mut self) -> Machine {
        for op in self.ledger.take_write().into_iter().flatten() {
            let WriteOp::Put { key, record } = op else { unreachable!("a ledger is put") };
            self.disk.insert(key, record.body);
        }
        self
    }

    fn crashed(self) -> Machine {
        let [metadata, journal] =
            [storage_key::metadata(), storage_key::journal()].map(|key| self.disk.get(&key).cloned());
        Machine { ledger: Ledger::open(metadata, journal, &[], DiskId(0)).expect("a ledger opens"), ..self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    machines: [Id; NODES],
    /// Two proposers for each version. `None` if one has not begun or has finished.
    proposers: [Option<Id>; 2 * VERSIONS],
    /// The metadata that was chosen for each version.
    chosen: [Option<Id>; VERSIONS],
    may_crash: bool,
    may_lose_disk: bool,
}

/// The result of delivering a request: the machine, the proposer after it gets the vote, and the metadata if
/// that vote chose it.
type Delivery = (Id, Option<Id>, Option<Id>);

/// A deliberate misuse of the rules, which the search must expose.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    /// A voter does not keep its promise.
    PromiseForgotten,
    /// A vote from a new disk counts as one from the listed disk.
    NewDiskVotes,
}

struct Search {
    bug: Option<Bug>,
    machines: Table<Machine>,
    /// Each proposer, with the metadata that it builds on.
    proposers: Table<(Proposer, Metadata)>,
    metadata: Table<Metadata>,
    deliveries: HashMap<(Id, usize, Id, bool), Delivery>,
    crashed: HashMap<Id, Id>,
    bidders: HashMap<Id, [Option<Id>; 2]>,
}

impl Search {
    fn bidders(&mut self, metadata: Id) -> [Option<Id>; 2] {
        *self.bidders.entry(metadata).or_insert_with(|| {
            let metadata = self.metadata.get(metadata);
            let (mut moves_vote, mut lists_disk) = (metadata.layout.clone(), metadata.layout.clone());
            moves_vote.voters = [0, 1, 3].map(node_id).into();
            lists_disk.disks.insert(node_id(0), NEW_DISK);
            [(1, moves_vote), (2, lists_disk)].map(|(number, layout)| {
                let decree = Decree {
                    layout: Some(layout),
                    at: Millis(number),
                    ..Decree::empty(metadata.head, node_id(number))
                };
                let proposer =
                    Proposer::new(Ballot { number, boot_id: 0 }, Arc::new(decree), Electorate::Majority);
                Some(self.proposers.id((proposer, metadata.clone())))
            })
        })
    }

    /// Delivers a proposer's request to a node. A node that is behind first adopts the proposer's metadata,
    /// as it does in a cluster.
    fn deliver(&mut self, proposer_id: Id, node: usize, machine_id: Id, asks_promise: bool) -> Delivery {
        *self.deliveries.entry((proposer_id, node, machine_id, asks_promise)).or_insert_with(|| {
            let ((mut proposer, mut metadata), mut machine) =
                (self.proposers.get(proposer_id), self.machines.get(machine_id));
            let (from, asked) = (node_id(node as u64), proposer.request().clone());
            if machine.ledger.adopt(metadata.clone()) || !metadata.layout.voters.contains(&from) {
                return (self.machines.id(machine.synced()), Some(proposer_id), None);
            }
            let question = VoteRequest { decree: asked.decree.filter(|_| !asks_promise), ..asked };
            let disk = match (self.bug, metadata.layout.disks.get(&from)) {
                (Some(Bug::NewDiskVotes), Some(listed)) => *listed,
                _ => machine.ledger.disk(),
            };
            let vote = if self.bug == Some(Bug::PromiseForgotten) && question.decree.is_none() {
                machine.ledger.clone().answer(&question)
            } else {
                machine.ledger.answer(&question)
            };
            let machine = self.machines.id(machine.synced());
            match vote.map(|vote| proposer.add_vote(&metadata.layout, from, disk, vote)) {
                Some(Progress::Chosen(decree)) => {
                    metadata.apply(&decree);
                    (machine, None, Some(self.metadata.id(metadata)))
                }
                _ => (machine, Some(self.proposers.id((proposer, metadata))), None),
            }
        })
    }

    /// Appends the successor states that involve `node`. Fails with the index of a version that gets a second
    /// value.
    fn steps(&mut self, state: State, node: usize, next: &mut Vec<State>) -> Result<(), usize> {
        let machine = state.machines[node];
        let with = |machine| {
            let mut state = state;
            state.machines[node] = machine;
            state
        };
        let crashed = *self
            .crashed
            .entry(machine)
            .or_insert_with(|| self.machines.id(self.machines.get(machine).crashed()));
        next.extend(
            (state.may_crash && crashed != machine).then(|| State { may_crash: false, ..with(crashed) }),
        );
        for (place, asks_promise) in (0..2 * VERSIONS).flat_map(|place| [(place, false), (place, true)]) {
            let Some(proposer) = state.proposers[place] else { continue };
            let (machine, proposer, chosen) = self.deliver(proposer, node, machine, asks_promise);
            let (mut voted, version) = (with(machine), place / 2);
            voted.proposers[place] = proposer;
            match chosen.map(|metadata| (metadata, voted.chosen[version].replace(metadata))) {
                Some((metadata, Some(before))) if before != metadata => return Err(version),
                Some((metadata, None)) if version == 0 => {
                    voted.proposers[2..].copy_from_slice(&self.bidders(metadata))
                }
                _ => {}
            }
            next.extend([with(machine), voted].into_iter().filter(|after| *after != state));
        }
        Ok(())
    }
}

/// Returns a layout of `nodes` members, each with its first disk listed.
fn listed(nodes: usize) -> Layout {
    let ring = |id| RingNode::new(node_id(id), "", 1.0, 1);
    let members: Vec<Member> =
        (0..nodes as u64).map(|id| Member { name: id.to_string(), ring: ring(id) }).collect();
    let mut layout = Layout::first(&members, TokenFunction::Nested);
    layout.disks = layout.nodes().map(|node| (node, DiskId(node.0))).collect();
    layout
}

/// Returns all reachable states. Fails with the index of a version that gets a second value.
fn search(bug: Option<Bug>) -> Result<HashSet<State>, usize> {
    let first = Metadata::first(listed(NODES), Catalog::default());
    let (deliveries, crashed, bidders) = Default::default();
    let mut search = Search {
        bug,
        machines: Table::new(),
        proposers: Table::new(),
        metadata: Table::new(),
        deliveries,
        crashed,
        bidders,
    };
    let machines = std::array::from_fn(|node| {
        search.machines.id(Machine::new(first.clone(), DiskId(node_id(node as u64).0)))
    });
    let emptied = search.machines.id(Machine::new(first.clone(), NEW_DISK));
    let first = search.metadata.id(first);
    let [one, other] = search.bidders(first);
    let start = State {
        machines,
        proposers: [one, other, None, None],
        chosen: [None; VERSIONS],
        may_crash: true,
        may_lose_disk: true,
    };
    let (mut seen, mut frontier) = (HashSet::from([start]), vec![start]);
    while !frontier.is_empty() {
        let mut next = Vec::new();
        for mut state in std::mem::take(&mut frontier) {
            (0..NODES).try_for_each(|node| search.steps(state, node, &mut next))?;
            if std::mem::take(&mut state.may_lose_disk) {
                state.machines[0] = emptied;
                next.push(state);
            }
            frontier.extend(next.drain(..).filter(|state| seen.insert(*state)));
        }
    }
    Ok(seen)
}

#[test]
#[ignore = "exhaustive: searches a model"]
fn exhaustive_no_version_gets_two_values_and_each_proposer_can_win() {
    let states = search(None).expect("a version has one value");
    let ends: HashSet<Id> = states.iter().filter_map(|state| state.chosen[1]).collect();
    println!("{} states", states.len());
    assert_eq!(ends.len(), 4);
}

#[test]
fn each_bug_gives_a_version_two_values() {
    for bug in [Bug::PromiseForgotten, Bug::NewDiskVotes] {
        assert!(search(Some(bug)).is_err(), "{bug:?}");
    }
}

/// Two copies of a disk that was declared lost are started. Each copy votes together with a different one of
/// the two remaining voters.
#[test]
fn a_lost_disk_chooses_nothing_however_often_it_comes_back() {
    let mut layout = listed(3);
    layout.lose(node_id(0), DiskId(node_id(0).0));
    let metadata = Metadata::first(layout, Catalog::default());
    let chooses = |number: &u64| {
        let decree = Decree { at: Millis(*number), ..Decree::empty(metadata.head, node_id(*number)) };
        let ballot = Ballot { number: *number, boot_id: 0 };
        let mut proposer = Proposer::new(ballot, Arc::new(decree), Electorate::Majority);
        let mut voters =
            [0, *number].map(node_id).map(|node| (node, Ledger::new(metadata.clone(), DiskId(node.0))));
        [0, 1, 0, 1].into_iter().any(|voter| {
            let (node, ledger) = &mut voters[voter];
            let vote = ledger.answer(proposer.request()).expect("the request builds on the voter's metadata");
            matches!(proposer.add_vote(&metadata.layout, *node, ledger.disk(), vote), Progress::Chosen(_))
        })
    };
    assert_eq!([1, 2].into_iter().filter(chooses).count(), 0);
}
