//! Checks the messages and states of atomic keys (C52), and disturbs their rounds.
//!
//! Paxos goes wrong in rounds that stop halfway. Messages of rounds are therefore lost and delayed more often than
//! others, which would only make the nodes mark each other down.

use crate::exemptions::Exemption;
use crate::properties::{Check, c52_votes, violated};
use crate::sim::network::Fate;
use crate::sim::world::World;
use merganser_core::base::id::Millis;
use merganser_core::model::version::{KeyState, codec};
use merganser_core::protocol::event::Record;
use merganser_core::protocol::message::atomic::{AtomicMessage, Phase, Vote};

/// The longest extra delay of a message.
const DELAY_US_MAX: u64 = 400_000;

impl World {
    /// Checks a state of an atomic key that a node writes or sends.
    pub(in crate::sim) fn check_atomic_state(&mut self, key: &[u8], record: Option<&Record>) -> Check {
        match (self.atomic.index_of(key), record.map(codec::state)) {
            // A repair from another datacenter is passed on with markers, which have no state.
            (Some(_), None) => Ok(()),
            (Some(_), Some(Ok(_))) if self.atomic.is_void => Ok(()),
            (Some(key), Some(Ok(state))) if self.options.checked_policy != 0 => {
                self.history.chains.on_state(&self.atomic.storage_key(key), &state, Millis(0))
            }
            (Some(key), Some(Ok(KeyState::Atomic(state)))) => self.atomic.accepted.on_state(key, &state),
            (_, state) => violated("C52", format!("the atomic key {key:?} has the state {state:?}")),
        }
    }

    /// Checks a message of a round that `node` sends to `peer`, and returns what becomes of it.
    pub(in crate::sim) fn on_round_message(
        &mut self,
        (node, peer): (usize, usize),
        message: &AtomicMessage,
        fate: &mut Fate,
    ) -> Check {
        match message {
            AtomicMessage::Request { op, keyspace, key, phase, .. } if *keyspace == self.atomic.keyspace => {
                let index = self.atomic.index_of(key).expect("only clients begin the first round of a key");
                self.atomic.phases.insert((self.machines[node].id, *op), index);
                if let Phase::Accept(record) = phase {
                    self.check_atomic_state(key, Some(record))?;
                }
            }
            AtomicMessage::Vote { op, vote: Vote::Granted { promised, accepted, .. } } => {
                let key = self.atomic.phases.get(&(self.machines[peer].id, *op));
                // A key without a record may have been collected by the same commit.
                let stored = key.and_then(|key| self.read_now(node, &self.atomic.storage_key(*key)).ok()?);
                if let Some(Ok(stored)) = stored.as_ref().map(codec::state) {
                    c52_votes::on_vote(&self.machines[node].name, (*promised, *accepted), stored.ballots())?;
                }
            }
            AtomicMessage::Vote { vote: Vote::Outbid(_), .. } => self.count("atomic round outbid"),
            AtomicMessage::Vote { vote: Vote::Rebuilding, .. } => self.count("atomic vote during a rebuild"),
            _ => {}
        }
        self.state_sent(node);
        if let (true, Fate::Arrives(after_us, again)) = (self.faults_enabled, *fate) {
            let rng = &mut self.atomic.rng;
            if rng.chance(self.options.round_loss_permille) {
                *fate = Fate::Lost;
            } else if rng.chance(self.options.round_delay_permille) {
                *fate = Fate::Arrives(after_us + rng.below(DELAY_US_MAX), again);
            }
        }
        Ok(())
    }

    /// Checks the history so far for the last time, because a fault has voided the guarantee.
    pub(in crate::sim) fn void_atomic_history(&mut self) -> Check {
        if !self.atomic.is_void {
            self.check_atomic_history()?;
            if self.options.is_atomic() {
                Exemption::VoteForgotten.count();
            }
            self.atomic.is_void = true;
        }
        Ok(())
    }
}
