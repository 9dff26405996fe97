//! Interns the production [`Siblings`] states of the key as small numbers, and memoizes the production
//! operations on them.
//!
//! Each dot is one bit, determined by its node, the node's incarnation and the counter.

use bytes::Bytes;
use merganser_core::base::id::{ActorId, Dot};
use merganser_core::model::version::{Content, DotSet, Siblings, Span, Stamp, Version};
use std::collections::HashMap;

/// A set of dots of the model.
pub(super) type Dots = u64;
/// The index of an interned state.
pub(super) type StateId = u16;
/// A key never written, or a record that was dropped.
pub(super) const EMPTY: StateId = 0;

pub(super) const NODES: usize = 3;
const INCARNATIONS: usize = 3;
const COUNTERS: usize = 5;

/// A permutation of the nodes: the new index of each one.
pub(super) type Renaming = [u8; NODES];

/// Returns the bit number of a dot.
pub(super) fn dot_at(node: usize, incarnation: usize, counter: usize) -> u8 {
    assert!(
        node < NODES && incarnation < INCARNATIONS && (1..=COUNTERS).contains(&counter),
        "the dot exceeds the model's bounds"
    );
    ((node * INCARNATIONS + incarnation) * COUNTERS + counter - 1) as u8
}

/// Returns the bit number of a dot after renaming the nodes.
pub(super) fn renamed_dot(dot: u8, to: &Renaming) -> u8 {
    let of_node = (INCARNATIONS * COUNTERS) as u8;
    to[usize::from(dot / of_node)] * of_node + dot % of_node
}

/// Returns a set of dots after renaming the nodes.
pub(super) fn renamed(dots: Dots, to: &Renaming) -> Dots {
    let of_node = (INCARNATIONS * COUNTERS) as u32;
    let mask = (1 << of_node) - 1;
    (0..NODES as u32).fold(0, |all, node| {
        all | (dots >> (node * of_node) & mask) << (u32::from(to[node as usize]) * of_node)
    })
}

fn dot(bit: u8) -> Dot {
    let (actor, counter) = (usize::from(bit) / COUNTERS, usize::from(bit) % COUNTERS);
    Dot { actor: ActorId(actor as u64 + 1), counter: counter as u64 + 1 }
}

fn bit(dot: Dot) -> u8 {
    ((dot.actor.0 as usize - 1) * COUNTERS + dot.counter as usize - 1) as u8
}

fn bits(dots: Dots) -> impl Iterator<Item = u8> {
    (0..64u8).filter(move |bit| dots >> bit & 1 == 1)
}

fn dot_set(dots: Dots) -> DotSet {
    let mut set = DotSet::new();
    for bit in bits(dots) {
        let dot = dot(bit);
        set.join(&DotSet::single(dot, dot.counter - 1));
    }
    set
}

fn mask(set: &DotSet) -> Dots {
    let mut all = 0;
    for Span { actor, after, upto } in set.spans().iter().copied() {
        (after + 1..=upto).for_each(|counter| all |= 1 << bit(Dot { actor, counter }));
    }
    all
}

/// Returns the version of a dot. Its value is the dot's bit number.
fn version(bit: u8, delete: bool) -> Version {
    let content = if delete { Content::Tombstone } else { Content::Value(Bytes::copy_from_slice(&[bit])) };
    let stamp = Stamp::default();
    Version {
        content,
        stamp,
        content_type: None,
        expires_at: None,
        request: None,
        receipt: None,
        created: Default::default(),
        ancestry: None,
        log: None,
    }
}

/// A summary of a state: the dots that it has seen, the live ones, and the live deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Shape {
    pub(super) seen: Dots,
    pub(super) live: Dots,
    pub(super) deletes: Dots,
}

impl Shape {
    /// Returns whether the state has live versions, and all of them are deletes.
    pub(super) fn is_deleted(&self) -> bool {
        self.live != 0 && self.live == self.deletes
    }
}

/// All states encountered so far.
pub(super) struct Library {
    states: Vec<(Siblings, Shape)>,
    ids: HashMap<Shape, StateId>,
    synced: HashMap<(StateId, StateId), StateId>,
    filtered: HashMap<(StateId, StateId), StateId>,
    renamed: HashMap<(StateId, Renaming), StateId>,
}

impl Library {
    pub(super) fn new() -> Library {
        let mut library = Library {
            states: Vec::new(),
            ids: HashMap::new(),
            synced: HashMap::new(),
            filtered: HashMap::new(),
            renamed: HashMap::new(),
        };
        assert_eq!(library.add(Siblings::default()), EMPTY);
        library
    }

    pub(super) fn len(&self) -> usize {
        self.states.len()
    }

    pub(super) fn shape(&self, id: StateId) -> Shape {
        self.states[usize::from(id)].1
    }

    fn add(&mut self, state: Siblings) -> StateId {
        let of = |delete: bool| {
            let chosen = state.iter().filter(|(_, version)| !delete || version.content == Content::Tombstone);
            chosen.fold(0, |all, (dot, _)| all | 1 << bit(*dot))
        };
        let shape = Shape { seen: mask(state.seen()), live: of(false), deletes: of(true) };
        let next = StateId::try_from(self.states.len()).expect("a small model has few states of a key");
        let id = *self.ids.entry(shape).or_insert(next);
        if id == next {
            self.states.push((state, shape));
        }
        id
    }

    /// Returns the state with this shape.
    fn of_shape(&mut self, shape: Shape) -> StateId {
        if let Some(id) = self.ids.get(&shape) {
            return *id;
        }
        let versions = bits(shape.live).map(|bit| (dot(bit), version(bit, shape.deletes >> bit & 1 == 1)));
        let state = Siblings::from_parts(dot_set(shape.seen), versions.collect());
        self.add(state.expect("live dots are in the context"))
    }

    /// Joins two states with the production code.
    pub(super) fn sync(&mut self, mine: StateId, theirs: StateId) -> StateId {
        if let Some(id) = self.synced.get(&(mine, theirs)) {
            return *id;
        }
        let mut state = self.states[usize::from(mine)].0.clone();
        let reused = state.sync(&self.states[usize::from(theirs)].0);
        assert_eq!(reused, [], "values follow from dots");
        let id = self.add(state);
        self.synced.insert((mine, theirs), id);
        id
    }

    /// Applies a write with the production code.
    pub(super) fn write(&mut self, to: StateId, context: Dots, bit: u8, delete: bool) -> StateId {
        let mut state = self.states[usize::from(to)].0.clone();
        let previous = state.seen().last(dot(bit).actor);
        state.write(&dot_set(context), dot(bit), previous, version(bit, delete));
        self.add(state)
    }

    /// Filters an incoming state through a GC marker. Versions that the marker covers are dropped, and the
    /// rest get the marker's context.
    pub(super) fn past_gc_marker(&mut self, incoming: StateId, gc_marker: StateId) -> StateId {
        if let Some(id) = self.filtered.get(&(incoming, gc_marker)) {
            return *id;
        }
        let (shape, gc_marker_seen) = (self.shape(incoming), self.shape(gc_marker).seen);
        let id = if shape.seen & !gc_marker_seen == 0 {
            EMPTY
        } else {
            let live = shape.live & !gc_marker_seen;
            self.of_shape(Shape { seen: shape.seen | gc_marker_seen, live, deletes: shape.deletes & live })
        };
        self.filtered.insert((incoming, gc_marker), id);
        id
    }

    /// Returns a state with the nodes renamed.
    pub(super) fn rename(&mut self, id: StateId, to: &Renaming) -> StateId {
        if let Some(id) = self.renamed.get(&(id, *to)) {
            return *id;
        }
        let Shape { seen, live, deletes } = self.shape(id);
        let shape = Shape { seen: renamed(seen, to), live: renamed(live, to), deletes: renamed(deletes, to) };
        let other = self.of_shape(shape);
        self.renamed.insert((id, *to), other);
        other
    }
}
