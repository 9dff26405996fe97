//! What each node can know of the others' clocks, from the messages that reached it.
//!
//! In: answers of gossip on their way, clocks as they are set. Out: for C20, what a node knows for sure. A node that has not heard every other
//! since that was last set is not judged. Absent: what it makes of that, which is the product's.

use super::machine::EPOCH_MS;
use super::world::World;
use crate::history::KeyIndex;
use crate::properties::{Check, c20_clocks};
use merganser_core::membership::Gossip;
use merganser_core::message::Message;
use merganser_core::request::{Outcome, Problem};
use merganser_core::version::KeyState;
use std::collections::BTreeMap;

/// Milliseconds are counted in whole ones.
const ROUNDING_MS: u64 = 5;
/// A node must allow for a clock that has drifted by one part in so many since the node heard of it.
const DRIFT_ONE_IN: u64 = 1_000;

/// By who heard, and of whom.
#[derive(Default)]
pub(super) struct ClockWords(BTreeMap<(usize, usize), Word>);

/// The latest word of a clock.
struct Word {
    /// The process that heard it.
    boot: u64,
    asked_ms: u64,
    /// How long the answer took.
    took_ms: u64,
    /// By how much the clock was ahead; None: it was set while the answer was on its way, or the node may not have listened.
    ahead_ms: Option<i64>,
}

impl World {
    /// A message arrives, which may say what a clock says.
    pub(super) fn clock_heard(&mut self, from: usize, to: usize, message: &Message) {
        let Message::Gossip(Gossip::Answer { wall, asked: Some(asked), beats, .. }) = message else { return };
        // A node holds one word of each member, whichever process of that name has said it.
        if let Some(namesake) = self.namesake(from) {
            self.clock_words.0.remove(&(to, namesake));
        }
        let (Some(process), id) = (&self.machines[to].process, self.machines[from].id) else { return };
        // Of a member that has booted nothing counts while the process before it is thought to be there.
        let known = process.node.life_of(id).map(|life| life.session);
        let is_known = beats.iter().any(|beat| beat.node == id && Some(beat.session) == known);
        let running_ms = (self.now_us - process.begun_us) / 1000;
        let (boot, asked_ms) = (process.boot, asked.running_ms);
        let known = self.clock_words.0.get(&(to, from)).filter(|word| word.boot == boot);
        if asked.session != process.node.moment().session
            || known.is_some_and(|word| word.asked_ms > asked_ms)
        {
            return;
        }
        let took_ms = running_ms.saturating_sub(asked_ms);
        let (machine, says) = (&self.machines[from], wall.0);
        let latest = machine.wall(self.now_us).0;
        let is_as_now = says <= latest && latest - says <= took_ms + 1;
        let ahead_ms = (is_known && is_as_now).then(|| machine.ahead_ms());
        self.clock_words.0.insert((to, from), Word { boot, asked_ms, took_ms, ahead_ms });
    }

    /// A node has another document: with a member that has left, it forgets that member's clock.
    pub(super) fn forget_clocks_of_leavers(&mut self, node: usize) {
        let Some(process) = &self.machines[node].process else { return };
        let (layout, machines) = (&process.node.document().layout, &self.machines);
        self.clock_words.0.retain(|(to, from), _| *to != node || layout.has(machines[*from].id));
    }

    /// By how much all other clocks are ahead, if a node knows all of them as they are now, and how exactly.
    fn clocks_known_to(&self, node: usize) -> Option<(Vec<i64>, u64)> {
        let process = self.machines[node].process.as_ref()?;
        let (boot, layout) = (process.boot, &process.node.document().layout);
        let is_member = |id| layout.has(id) && !layout.is_invited(id);
        let (running_ms, mut error_ms) = ((self.now_us - process.begun_us) / 1000, 0);
        let others = (0..self.machines.len())
            .filter(|other| *other != node && is_member(self.machines[*other].id))
            .map(|other| {
                let word = self.clock_words.0.get(&(node, other)).filter(|word| word.boot == boot)?;
                error_ms = error_ms.max(word.took_ms + (running_ms - word.asked_ms) / DRIFT_ONE_IN);
                word.ahead_ms.filter(|ahead_ms| *ahead_ms == self.machines[other].ahead_ms())
            });
        let others = others.collect::<Option<Vec<i64>>>()?;
        (!others.is_empty()).then_some((others, error_ms + ROUNDING_MS))
    }

    /// A state shows itself: if its write is a new one, of a register, is its stamp fair?
    pub(super) fn judge_stamp(&mut self, node: usize, key: KeyIndex, state: &KeyState) -> Check {
        let KeyState::Lww(register) = state else { return Ok(()) };
        let Some((dot, version)) = &register.winner else { return Ok(()) };
        let stamp = version.stamp;
        let is_retry = || {
            let op = version.request.and_then(|mark| self.history.op_marked(mark));
            op.is_some_and(|op| self.history.ops[op].attempts > 1)
        };
        // Who has seen a stamp from far ahead writes above it.
        let follows = || {
            let of_key = self.history.dots.values().filter(|fact| fact.key == key);
            of_key.into_iter().any(|fact| fact.stamp < stamp && fact.stamp.millis + 1 >= stamp.millis)
        };
        if self.history.dots.contains_key(dot) || is_retry() || follows() {
            return Ok(());
        }
        let Some((others, error_ms)) = self.clocks_known_to(node) else { return Ok(()) };
        self.count("stamp judged");
        let ahead_ms = i64::try_from(i128::from(stamp.millis) - i128::from(EPOCH_MS + self.now_us / 1000))
            .unwrap_or(i64::MAX);
        c20_clocks::on_stamp(&self.machines[node].name, ahead_ms, others, error_ms as i64)
    }

    /// A client is answered: if the node says that its own clock is off, is it?
    pub(super) fn judge_refusal(&mut self, node: usize, outcome: &Outcome) -> Check {
        let machine = &self.machines[node];
        match outcome {
            Outcome::Failed(Problem::ClockSkew { node: whose, .. }) if *whose == machine.name => {}
            _ => return Ok(()),
        }
        let Some((others, error_ms)) = self.clocks_known_to(node) else { return Ok(()) };
        let check = c20_clocks::on_refusal(&machine.name, machine.ahead_ms(), others, error_ms as i64);
        self.count("refusal judged");
        check
    }
}
