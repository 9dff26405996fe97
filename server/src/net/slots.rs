//! Shares a port's connection limit among its users.
//!
//! Anyone may take a free slot. When none is free, a connection can evict one of the user who has the most, or else a less
//! important one of its own user. One user can therefore fill an idle node, but cannot keep others out.
//!
//! A connection counts against the user of its latest call. One that gets no slot stays unauthenticated, and is closed
//! when its time to authenticate ends.

use crate::observability::metrics::Metrics;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// What a connection is used for. The first is the first to be evicted.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usage {
    #[default]
    Nothing,
    /// A watch or a change feed, which can resume from its cursor.
    Watch,
    Request,
}

/// Whom a connection counts against.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Holder {
    /// Empty for all callers without a name.
    pub(crate) user: String,
    pub(crate) usage: Usage,
}

/// The connection slots of a port.
pub(super) struct Slots {
    state: Mutex<State>,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct State {
    free: usize,
    next_number: u64,
    /// Each user's connections, in the order of their eviction.
    by_user: BTreeMap<String, BTreeMap<(Usage, u64), CancellationToken>>,
}

/// One connection's claim to a slot. Dropping it frees the slot.
pub(super) struct Slot {
    slots: Arc<Slots>,
    number: u64,
    /// `None` until the connection has got a slot.
    holder: Mutex<Option<Holder>>,
    /// Cancelled when the connection must close.
    pub(super) closing: CancellationToken,
}

impl Slots {
    pub(super) fn new(free: usize, metrics: Arc<Metrics>) -> Arc<Slots> {
        Arc::new(Slots { state: Mutex::new(State { free, ..State::default() }), metrics })
    }

    pub(super) fn free(&self) -> usize {
        self.state.lock().free
    }

    pub(super) fn add(&self, count: usize) {
        self.state.lock().free += count;
    }
}

impl State {
    fn insert(&mut self, holder: &Holder, slot: &Slot) -> bool {
        if self.free == 0 {
            return false;
        }
        self.free -= 1;
        let connections = self.by_user.entry(holder.user.clone()).or_default();
        connections.insert((holder.usage, slot.number), slot.closing.clone());
        true
    }

    fn remove(&mut self, holder: &Holder, number: u64) -> Option<CancellationToken> {
        let connections = self.by_user.get_mut(&holder.user)?;
        let closing = connections.remove(&(holder.usage, number))?;
        if connections.is_empty() {
            self.by_user.remove(&holder.user);
        }
        self.free += 1;
        Some(closing)
    }

    /// Returns the holder and number of the connection that must give way to `new`, if one must.
    fn victim(&self, new: &Holder) -> Option<(Holder, u64)> {
        let own_count = self.by_user.get(&new.user).map_or(0, BTreeMap::len);
        let (largest, connections) = self.by_user.iter().max_by_key(|(_, connections)| connections.len())?;
        // With a lead of only one, two users would evict each other in turn.
        let user = if connections.len() > own_count + 1 { largest } else { &new.user };
        let &(usage, number) = self.by_user.get(user)?.keys().next()?;
        if *user == new.user && usage >= new.usage {
            return None;
        }
        Some((Holder { user: user.clone(), usage }, number))
    }
}

impl Slot {
    pub(super) fn new(slots: &Arc<Slots>) -> Slot {
        let mut state = slots.state.lock();
        state.next_number += 1;
        let (holder, closing) = Default::default();
        Slot { slots: Arc::clone(slots), number: state.next_number, holder, closing }
    }

    pub(super) fn is_held(&self) -> bool {
        self.holder.lock().is_some()
    }

    pub(super) fn has_carried_requests(&self) -> bool {
        self.holder.lock().as_ref().is_some_and(|holder| holder.usage == Usage::Request)
    }

    /// Takes a slot if one is free. Returns whether the connection has one.
    pub(super) fn take_free(&self) -> bool {
        let mut holder = self.holder.lock();
        if holder.is_none() && self.slots.state.lock().insert(&Holder::default(), self) {
            *holder = Some(Holder::default());
        }
        holder.is_some()
    }

    /// Counts the connection against `new`, evicting another if necessary. Returns whether it has a slot.
    pub(super) fn claim(&self, new: Holder) -> bool {
        let mut holder = self.holder.lock();
        if holder.as_ref() == Some(&new) {
            return !self.closing.is_cancelled();
        }
        let mut state = self.slots.state.lock();
        if self.closing.is_cancelled() {
            return false;
        }
        if let Some(former) = holder.take() {
            state.remove(&former, self.number);
        }
        if state.free == 0 {
            self.slots.metrics.connections_refused_full.add(1);
            if let Some((victim, number)) = state.victim(&new)
                && let Some(closing) = state.remove(&victim, number)
            {
                closing.cancel();
            }
        }
        if state.insert(&new, self) {
            *holder = Some(new);
        }
        holder.is_some()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(holder) = self.holder.get_mut() {
            self.slots.state.lock().remove(holder, self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens connections until one is refused.
    fn fill(slots: &Arc<Slots>, user: &str, usage: Usage) -> Vec<Slot> {
        let connections = std::iter::repeat_with(|| Slot::new(slots));
        connections.take_while(|slot| slot.claim(Holder { user: user.into(), usage })).collect()
    }

    fn open(connections: &[Slot]) -> usize {
        connections.iter().filter(|slot| !slot.closing.is_cancelled()).count()
    }

    #[test]
    fn users_get_equal_shares() {
        let slots = Slots::new(7, Arc::default());
        let ada = fill(&slots, "ada", Usage::Request);
        assert_eq!(open(&ada), 7);
        let bob = fill(&slots, "bob", Usage::Watch);
        assert_eq!([open(&ada), open(&bob)], [4, 3]);
        assert!(fill(&slots, "ada", Usage::Request).is_empty());
        drop((ada, bob));
        assert_eq!(fill(&slots, "ada", Usage::Watch).len(), 7);
    }

    #[test]
    fn watches_give_way_to_requests() {
        let slots = Slots::new(3, Arc::default());
        let watches = fill(&slots, "", Usage::Watch);
        assert!(watches[0].claim(Holder { user: String::new(), usage: Usage::Request }));
        let requests = fill(&slots, "", Usage::Request);
        assert_eq!([open(&watches[..1]), open(&watches[1..]), open(&requests)], [1, 0, 2]);
        assert!(fill(&slots, "", Usage::Watch).is_empty());
    }
}
