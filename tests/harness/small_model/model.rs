//! The state of the small model (three replicas of one key, and the messages in transit) and its transitions.
//!
//! ```text
//!   write         at any node, blind or with its context; durable, or unsynced before a crash
//!   exchange      a node receives another's state now; delay, deliver: later, and repeatedly
//!   crash         unsynced data is lost, or the whole disk
//!   ask, confirm, recheck, reap   tombstone GC: all hold only this delete, so it is dropped
//! ```
//!
//! A lost message is an exchange that never happens. A late message stays in transit, so duplication and
//! reordering need no steps of their own. It is dropped, with its connection, when its receiver crashes. A
//! write counts as acknowledged as early as possible: once two nodes hold it durably.

use super::Variant;
use super::library::{Dots, EMPTY, Library, NODES, Renaming, StateId, dot_at, renamed, renamed_dot};

/// The bit mask of all nodes.
const ALL: u8 = (1 << NODES) - 1;

/// A replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Replica {
    /// The state that survives a crash.
    pub(super) durable: StateId,
    /// The current state, including unsynced writes.
    pub(super) latest: StateId,
    /// The number of actors that the node had before the current one.
    incarnation: u8,
    /// The number of dots that the current actor has issued.
    issued: u8,
    /// The state that the node has confirmed to tombstone GC.
    gc_marker: StateId,
}

/// A client's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Write {
    pub(super) dot: u8,
    pub(super) delete: bool,
    /// The dots that the client had seen.
    pub(super) seen: Dots,
    pub(super) acknowledged: bool,
}

/// A round of tombstone GC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Round {
    None,
    /// The first pass. Each node confirms that it holds only `held`, and sets a GC marker.
    Asking {
        by: u8,
        held: StateId,
        confirmed: u8,
    },
    /// The second pass. Each node confirms that it still has its marker. Without it, a node that confirmed
    /// and then lost its marker would count.
    Rechecking {
        by: u8,
        held: StateId,
        rechecked: u8,
    },
    /// There was an instant at which all nodes had the marker.
    Agreed {
        held: StateId,
    },
}

/// How many events of each kind may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Bounds {
    /// Client puts.
    pub puts: u8,
    /// Client deletes.
    pub deletes: u8,
    /// Process crashes.
    pub crashes: u8,
    /// Disk losses.
    pub losses: u8,
    /// Delayed messages, each of which may arrive at any time and any number of times.
    pub late: u8,
}

/// One state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Model {
    pub(super) replicas: [Replica; NODES],
    /// The messages in transit as (receiver, state), sorted.
    messages: Vec<(u8, StateId)>,
    /// Sorted by dot.
    pub(super) writes: Vec<Write>,
    pub(super) round: Round,
    left: Bounds,
}

/// A transition of the model.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// A client's put or delete, blind or with its coordinator's context.
    Write {
        /// The coordinator.
        at: u8,
        /// What the client had seen.
        context: u64,
        /// Whether the write is a delete.
        delete: bool,
        /// Whether the write is durable at once. Otherwise it never will be, and its dot can only leak.
        synced: bool,
    },
    /// A delayed message arrives.
    Deliver {
        /// The receiver.
        to: u8,
        /// The state in the message.
        state: u16,
    },
    /// A message is sent and arrives at once.
    Exchange {
        /// The sender.
        from: u8,
        /// The receiver.
        to: u8,
    },
    /// A message is sent and delayed.
    Delay {
        /// The sender.
        from: u8,
        /// The receiver.
        to: u8,
    },
    /// A process crashes, and possibly loses its disk.
    Crash {
        /// The node that crashes.
        at: u8,
        /// Whether the disk is lost too.
        disk_too: bool,
    },
    /// A round of tombstone GC begins.
    Ask {
        /// The GC coordinator.
        by: u8,
    },
    /// A node confirms that it holds only the delete, and sets a GC marker.
    Confirm {
        /// The confirming node.
        at: u8,
    },
    /// A node confirms that it still has its GC marker.
    Recheck {
        /// The confirming node.
        at: u8,
    },
    /// A node drops the tombstone.
    Reap {
        /// The node that drops it.
        at: u8,
    },
}

/// The error for a dot that was issued twice.
pub(super) struct Reissued(pub(super) u8);

impl Model {
    pub(super) fn new(left: Bounds) -> Model {
        let replica = Replica { durable: EMPTY, latest: EMPTY, incarnation: 0, issued: 0, gc_marker: EMPTY };
        Model {
            replicas: [replica; NODES],
            messages: Vec::new(),
            writes: Vec::new(),
            round: Round::None,
            left,
        }
    }

    /// Returns all possible next steps.
    pub(super) fn steps(&self, library: &Library, variant: Variant) -> Vec<Step> {
        let mut steps = Vec::new();
        for at in 0..NODES as u8 {
            let replica = self.replicas[usize::from(at)];
            let synced = replica.durable == replica.latest;
            let shape = library.shape(replica.durable);
            let mut contexts = vec![0, shape.seen];
            contexts.dedup();
            for context in contexts {
                // An unsynced write matters only if a crash can still happen.
                let may_leak = self.left.crashes + self.left.losses > 0;
                for synced in [true, false].into_iter().filter(|now| if *now { synced } else { may_leak }) {
                    if self.left.puts > 0 {
                        steps.push(Step::Write { at, context, delete: false, synced });
                    }
                    if self.left.deletes > 0 && context != 0 {
                        steps.push(Step::Write { at, context, delete: true, synced });
                    }
                }
            }
            for from in (0..NODES as u8).filter(|from| *from != at) {
                let theirs = self.replicas[usize::from(from)].latest;
                if library.shape(theirs).seen & !library.shape(replica.latest).seen != 0 {
                    steps.push(Step::Exchange { from, to: at });
                    if self.left.late > 0 && !self.messages.contains(&(at, theirs)) {
                        steps.push(Step::Delay { from, to: at });
                    }
                }
            }
            if self.left.crashes > 0 {
                steps.push(Step::Crash { at, disk_too: false });
            }
            if self.left.losses > 0 {
                steps.push(Step::Crash { at, disk_too: true });
            }
            match self.round {
                _ if variant == Variant::ReapByTime && synced && shape.is_deleted() => {
                    steps.push(Step::Reap { at })
                }
                _ if variant == Variant::ReapByTime => {}
                Round::None if synced && shape.is_deleted() => steps.push(Step::Ask { by: at }),
                Round::Asking { held, confirmed, .. }
                    if synced && replica.durable == held && confirmed >> at & 1 == 0 =>
                {
                    steps.push(Step::Confirm { at })
                }
                Round::Rechecking { held, rechecked, .. }
                    if replica.gc_marker == held && rechecked >> at & 1 == 0 =>
                {
                    steps.push(Step::Recheck { at })
                }
                Round::Agreed { held } if synced && replica.durable == held => steps.push(Step::Reap { at }),
                _ => {}
            }
        }
        steps.extend(self.messages.iter().map(|(to, state)| Step::Deliver { to: *to, state: *state }));
        steps
    }

    /// Returns the model's state after a step.
    pub(super) fn after(
        &self,
        library: &mut Library,
        variant: Variant,
        step: Step,
    ) -> Result<Model, Reissued> {
        let mut next = self.clone();
        match step {
            Step::Write { at, context, delete, synced } => {
                next.write(library, at, context, delete, synced)?
            }
            Step::Deliver { to, state } => next.receive(library, variant, to, state),
            Step::Exchange { from, to } => {
                next.receive(library, variant, to, self.replicas[usize::from(from)].latest)
            }
            Step::Delay { from, to } => {
                next.left.late -= 1;
                next.messages.push((to, self.replicas[usize::from(from)].latest));
            }
            Step::Crash { at, disk_too } => next.crash(library, variant, at, disk_too),
            Step::Ask { by } => {
                let held = self.replicas[usize::from(by)].durable;
                next.round = Round::Asking { by, held, confirmed: 0 };
                next.confirm(variant, by);
            }
            Step::Confirm { at } => next.confirm(variant, at),
            Step::Recheck { at } => next.recheck(at),
            Step::Reap { at } => {
                let replica = &mut next.replicas[usize::from(at)];
                (replica.durable, replica.latest) = (EMPTY, EMPTY);
            }
        }
        next.acknowledge(library);
        next.forget(library, variant);
        Ok(next)
    }

    fn write(
        &mut self,
        library: &mut Library,
        at: u8,
        context: Dots,
        delete: bool,
        synced: bool,
    ) -> Result<(), Reissued> {
        let left = if delete { &mut self.left.deletes } else { &mut self.left.puts };
        *left -= 1;
        let replica = &mut self.replicas[usize::from(at)];
        replica.issued += 1;
        let dot = dot_at(usize::from(at), usize::from(replica.incarnation), usize::from(replica.issued));
        if self.writes.iter().any(|write| write.dot == dot) {
            return Err(Reissued(dot));
        }
        replica.latest = library.write(replica.latest, context, dot, delete);
        if synced {
            replica.durable = replica.latest;
        }
        self.writes.push(Write { dot, delete, seen: context, acknowledged: false });
        self.writes.sort_unstable();
        Ok(())
    }

    fn receive(&mut self, library: &mut Library, variant: Variant, to: u8, state: StateId) {
        let replica = &mut self.replicas[usize::from(to)];
        let synced = replica.durable == replica.latest;
        let passes = match replica.gc_marker {
            EMPTY => state,
            gc_marker => library.past_gc_marker(state, gc_marker),
        };
        replica.latest = match variant {
            Variant::Overwrite => passes,
            _ => library.sync(replica.latest, passes),
        };
        if synced {
            replica.durable = replica.latest;
        }
    }

    fn crash(&mut self, library: &Library, variant: Variant, at: u8, disk_too: bool) {
        let left = if disk_too { &mut self.left.losses } else { &mut self.left.crashes };
        *left -= 1;
        let replica = &mut self.replicas[usize::from(at)];
        if disk_too {
            replica.durable = EMPTY;
        }
        replica.latest = replica.durable;
        replica.gc_marker = EMPTY;
        if variant == Variant::StableActor {
            // The actor resumes from the highest counter on its own disk.
            let seen = library.shape(replica.durable).seen;
            let issued = |count: &u8| *count == 0 || seen >> dot_at(at.into(), 0, (*count).into()) & 1 == 1;
            replica.issued = (0..=replica.issued).rev().find(issued).unwrap_or(0);
        } else {
            replica.incarnation += 1;
            replica.issued = 0;
        }
        self.messages.retain(|(to, _)| *to != at);
        if matches!(self.round, Round::Asking { by, .. } | Round::Rechecking { by, .. } if by == at) {
            self.round = Round::None;
        }
    }

    fn confirm(&mut self, variant: Variant, at: u8) {
        let Round::Asking { by, held, confirmed } = self.round else { return };
        let confirmed = confirmed | 1 << at;
        self.round = Round::Asking { by, held, confirmed };
        if variant != Variant::NoGcMarker {
            self.replicas[usize::from(at)].gc_marker = held;
        }
        if confirmed == ALL {
            self.round = match variant {
                Variant::OnePass | Variant::NoGcMarker => Round::Agreed { held },
                _ => Round::Rechecking { by, held, rechecked: 0 },
            };
        }
    }

    fn recheck(&mut self, at: u8) {
        let Round::Rechecking { by, held, rechecked } = self.round else { return };
        let rechecked = rechecked | 1 << at;
        self.round =
            if rechecked == ALL { Round::Agreed { held } } else { Round::Rechecking { by, held, rechecked } };
    }

    fn acknowledge(&mut self, library: &Library) {
        let durable = self.replicas.map(|replica| library.shape(replica.durable).seen);
        for write in &mut self.writes {
            write.acknowledged |= durable.iter().filter(|seen| *seen >> write.dot & 1 == 1).count() >= 2;
        }
    }

    /// Shrinks the state space by dropping what can no longer matter, such as a message to a node that holds
    /// its contents durably. That node keeps them, or a GC marker for them, for as long as its process lives.
    fn forget(&mut self, library: &Library, variant: Variant) {
        self.messages.sort_unstable();
        self.messages.dedup();
        if !variant.keeps_what_it_holds() {
            return;
        }
        let replicas = self.replicas;
        // Drop writes that are live nowhere, and are either unacknowledged or were seen by an acknowledged
        // write.
        let states = replicas.iter().flat_map(|replica| [replica.durable, replica.latest]);
        let states = states.chain(self.messages.iter().map(|(_, state)| *state));
        let live = states.fold(0, |live, state| live | library.shape(state).live);
        let kept = |seen, write: &Write| seen | if write.acknowledged { write.seen } else { 0 };
        let stands_for = self.writes.iter().fold(0, kept);
        self.writes.retain(|write| {
            let answered_for = !write.acknowledged || stands_for >> write.dot & 1 == 1;
            live >> write.dot & 1 == 1 || !answered_for || write.delete
        });
        self.messages.retain(|(to, state)| {
            let Replica { durable, gc_marker, .. } = replicas[usize::from(*to)];
            let known = library.shape(durable).seen | library.shape(gc_marker).seen;
            library.shape(*state).seen & !known != 0
        });
    }

    /// Returns the smallest state that differs from this one only in the names of the nodes, which are
    /// symmetric.
    pub(super) fn canonical(&self, library: &mut Library) -> Model {
        let mark = |node: usize| {
            let Replica { durable, latest, incarnation, issued, gc_marker } = self.replicas[node];
            let of = |id| {
                let shape = library.shape(id);
                shape.seen.count_ones() << 16 | shape.live.count_ones() << 8 | shape.deletes.count_ones()
            };
            let waiting = self.messages.iter().filter(|(to, _)| usize::from(*to) == node).count();
            (of(durable), of(latest), incarnation, issued, of(gc_marker), waiting)
        };
        let marks = [mark(0), mark(1), mark(2)];
        let fits = |order: &Renaming| {
            let mut placed = marks;
            (0..NODES).for_each(|node| placed[usize::from(order[node])] = marks[node]);
            placed.is_sorted()
        };
        const ORDERS: [Renaming; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        let orders: Vec<Renaming> = ORDERS.into_iter().filter(|order| fits(order)).collect();
        let models = orders.iter().map(|order| self.renamed(library, order));
        models.min().expect("some order is sorted")
    }

    fn renamed(&self, library: &mut Library, to: &Renaming) -> Model {
        let mut model = self.clone();
        for (node, replica) in self.replicas.iter().enumerate() {
            let mut replica = *replica;
            for state in [&mut replica.durable, &mut replica.latest, &mut replica.gc_marker] {
                *state = library.rename(*state, to);
            }
            model.replicas[usize::from(to[node])] = replica;
        }
        for (node, state) in &mut model.messages {
            (*node, *state) = (to[usize::from(*node)], library.rename(*state, to));
        }
        model.messages.sort_unstable();
        for write in &mut model.writes {
            (write.dot, write.seen) = (renamed_dot(write.dot, to), renamed(write.seen, to));
        }
        model.writes.sort_unstable();
        match &mut model.round {
            Round::None => {}
            Round::Agreed { held } => *held = library.rename(*held, to),
            Round::Asking { by, held, confirmed: nodes }
            | Round::Rechecking { by, held, rechecked: nodes } => {
                (*by, *held) = (to[usize::from(*by)], library.rename(*held, to));
                *nodes = (0..NODES).fold(0, |all, node| all | (*nodes >> node & 1) << to[node]);
            }
        }
        model
    }
}
