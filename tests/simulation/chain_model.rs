//! Every order in which the chain's production functions can meet, for a small cluster: no version gets two decrees.
//!
//! Four members, three of them voters. Two proposers bid for the first version: one moves a vote from the third member to the fourth,
//! the other lists the first member's new disk. Two more bid for the version after, on whatever was chosen. Once a node crashes and
//! opens what it has written; once the first member loses its disk.
//!
//! A step brings a proposer's question to one node, and the vote back or nowhere. Any question may come again, also the first one after
//! the second. A vote that comes late needs no step of its own: a proposer that has it early may wait. Absent: time, wishes, recovery.

use bytes::Bytes;
use merganser_core::catalog::Catalog;
use merganser_core::config::Member;
use merganser_core::event::WriteOp;
use merganser_core::id::{DiskId, Millis, NodeId};
use merganser_core::layout::{
    Ballot, Decree, Document, Electorate, Layout, Ledger, Progress, Proposer, Question,
};
use merganser_core::mutant::Mutant;
use merganser_core::ring::{RingNode, TokenFunction};
use merganser_core::storage_key;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::sync::Arc;

const NODES: usize = 4;
const VERSIONS: usize = 2;
const NEW_DISK: DiskId = DiskId(node_id(99).0);

/// Ids differ in the half that `Debug` shows, by which a [`Table`] tells values apart.
const fn node_id(number: u64) -> NodeId {
    NodeId(number << 32)
}

/// The number of a value in a [`Table`].
type Id = u16;

/// Values that were met, so that a state is a few numbers.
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
    fn new(document: Document, disk: DiskId) -> Machine {
        let mut ledger = Ledger::new(document, disk);
        ledger.doubt_disk();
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
        let [document, journal] =
            [storage_key::document(), storage_key::journal()].map(|key| self.disk.get(&key).cloned());
        Machine { ledger: Ledger::open(document, journal, &[], DiskId(0)).expect("a ledger opens"), ..self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    machines: [Id; NODES],
    /// Two for each version. None: not begun, or ended.
    proposers: [Option<Id>; 2 * VERSIONS],
    /// The document that was chosen for each version.
    chosen: [Option<Id>; VERSIONS],
    may_crash: bool,
    may_lose_disk: bool,
}

/// What comes of a question: the machine, the proposer once it has the vote, and the document if that vote chose one.
type Met = (Id, Option<Id>, Option<Id>);

struct Search {
    planted: Option<Mutant>,
    machines: Table<Machine>,
    /// Each with the document on which it bids.
    proposers: Table<(Proposer, Document)>,
    documents: Table<Document>,
    met: HashMap<(Id, usize, Id, bool), Met>,
    crashed: HashMap<Id, Id>,
    bidders: HashMap<Id, [Option<Id>; 2]>,
}

impl Search {
    fn bidders(&mut self, document: Id) -> [Option<Id>; 2] {
        *self.bidders.entry(document).or_insert_with(|| {
            let document = self.documents.get(document);
            let (mut moves_vote, mut lists_disk) = (document.layout.clone(), document.layout.clone());
            moves_vote.voters = [0, 1, 3].map(node_id).into();
            lists_disk.disks.insert(node_id(0), NEW_DISK);
            [(1, moves_vote), (2, lists_disk)].map(|(number, layout)| {
                let decree = Decree {
                    layout: Some(layout),
                    at: Millis(number),
                    ..Decree::empty(document.head, node_id(number))
                };
                let proposer = Proposer::new(
                    Ballot { number, session: 0 },
                    Arc::new(decree),
                    Electorate::Majority,
                    self.planted,
                );
                Some(self.proposers.id((proposer, document.clone())))
            })
        })
    }

    /// A node that is behind learns the proposer's document first, as it does in a cluster.
    fn meet(&mut self, proposer_id: Id, node: usize, machine_id: Id, asks_promise: bool) -> Met {
        *self.met.entry((proposer_id, node, machine_id, asks_promise)).or_insert_with(|| {
            let ((mut proposer, mut document), mut machine) =
                (self.proposers.get(proposer_id), self.machines.get(machine_id));
            let (from, asked) = (node_id(node as u64), proposer.question().clone());
            if machine.ledger.adopt(document.clone()) || !document.layout.voters.contains(&from) {
                return (self.machines.id(machine.synced()), Some(proposer_id), None);
            }
            let question = Question { decree: asked.decree.filter(|_| !asks_promise), ..asked };
            let disk = machine.ledger.disk();
            let vote = machine.ledger.answer(&question, self.planted);
            let machine = self.machines.id(machine.synced());
            match vote.map(|vote| proposer.add_vote(&document.layout, from, disk, vote)) {
                Some(Progress::Chosen(decree)) => {
                    document.apply(&decree);
                    (machine, None, Some(self.documents.id(document)))
                }
                _ => (machine, Some(self.proposers.id((proposer, document))), None),
            }
        })
    }

    /// Err: a version that gets a second document.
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
            let (machine, proposer, chosen) = self.meet(proposer, node, machine, asks_promise);
            let (mut heard, version) = (with(machine), place / 2);
            heard.proposers[place] = proposer;
            match chosen.map(|document| (document, heard.chosen[version].replace(document))) {
                Some((document, Some(before))) if before != document => return Err(version),
                Some((document, None)) if version == 0 => {
                    heard.proposers[2..].copy_from_slice(&self.bidders(document))
                }
                _ => {}
            }
            next.extend([with(machine), heard].into_iter().filter(|after| *after != state));
        }
        Ok(())
    }
}

/// So many members, each with its first disk.
fn listed(nodes: usize) -> Layout {
    let ring = |id| RingNode::new(node_id(id), "", 1.0, 1);
    let members: Vec<Member> =
        (0..nodes as u64).map(|id| Member { name: id.to_string(), ring: ring(id) }).collect();
    let mut layout = Layout::first(&members, TokenFunction::Nested);
    layout.disks = layout.nodes().map(|node| (node, DiskId(node.0))).collect();
    layout
}

/// All states that can be reached. Err: a version that gets a second document.
fn search(planted: Option<Mutant>) -> Result<HashSet<State>, usize> {
    let first = Document::first(listed(NODES), Catalog::default());
    let (met, crashed, bidders) = Default::default();
    let mut search = Search {
        planted,
        machines: Table::new(),
        proposers: Table::new(),
        documents: Table::new(),
        met,
        crashed,
        bidders,
    };
    let machines = std::array::from_fn(|node| {
        search.machines.id(Machine::new(first.clone(), DiskId(node_id(node as u64).0)))
    });
    let emptied = search.machines.id(Machine::new(first.clone(), NEW_DISK));
    let first = search.documents.id(first);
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
fn no_version_gets_two_documents_and_each_proposer_can_win() {
    let states = search(None).expect("a version has one document");
    let ends: HashSet<Id> = states.iter().filter_map(|state| state.chosen[1]).collect();
    println!("{} states", states.len());
    assert_eq!(ends.len(), 4);
}

#[test]
fn each_planted_bug_gives_a_version_two_documents() {
    for planted in [Mutant::PromiseNotSynced, Mutant::NewDiskVotes, Mutant::TieBreakByClock] {
        assert!(search(Some(planted)).is_err(), "{planted:?}");
    }
}

/// Somebody starts two copies of a disk that was given up. Each copy votes with another one of the two voters that remain.
#[test]
fn a_lost_disk_chooses_nothing_however_often_it_comes_back() {
    for (planted, chosen) in [(None, 0), (Some(Mutant::LostNodeVotes), 2)] {
        let mut layout = listed(3);
        layout.lose(node_id(0), DiskId(node_id(0).0));
        let document = Document::first(layout, Catalog::default());
        let chooses = |number: &u64| {
            let decree = Decree { at: Millis(*number), ..Decree::empty(document.head, node_id(*number)) };
            let ballot = Ballot { number: *number, session: 0 };
            let mut proposer = Proposer::new(ballot, Arc::new(decree), Electorate::Majority, planted);
            let mut voters =
                [0, *number].map(node_id).map(|node| (node, Ledger::new(document.clone(), DiskId(node.0))));
            [0, 1, 0, 1].into_iter().any(|voter| {
                let (node, ledger) = &mut voters[voter];
                let vote =
                    ledger.answer(proposer.question(), planted).expect("the question is on its document");
                matches!(proposer.add_vote(&document.layout, *node, ledger.disk(), vote), Progress::Chosen(_))
            })
        };
        assert_eq!([1, 2].into_iter().filter(chooses).count(), chosen, "{planted:?}");
    }
}
