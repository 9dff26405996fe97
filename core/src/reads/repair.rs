//! Primaries that answered a read with less than the others are sent the joined raw state (R6).
//!
//! The reader does not wait for them. In: a read that has gathered its answers. Out: states; then the read is shown. Absent: how
//! a state is taken in (`replica`).

use super::{Ask, Reads};
use crate::event::{Effect, Notice, Record};
use crate::id::{NodeId, OpId};
use crate::limits::RECORD_BYTES_MAX;
use crate::message::Message;
use crate::sight::Sight;
use crate::turn::Turn;
use crate::version::codec;

impl Reads {
    /// Repairs the own copy first, if that lags, then the others.
    pub(super) fn repair(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(read) = self.reads.get(&op) else { return };
        let mut lagging: Vec<NodeId> = match read.merged.is_empty() {
            true => Vec::new(),
            false => read.quorum.lagging(read.merged.digest()).collect(),
        };
        let Some(&first) = lagging.first() else { return self.conclude(turn, sight, op) };
        let record = codec::record(&read.merged);
        let size_bytes = record.head.len() + record.body.len();
        if size_bytes > RECORD_BYTES_MAX {
            // Nobody can store the state. The replicas stay as they are until a client replaces some of the siblings.
            turn.key_too_large(&read.target, size_bytes);
            return self.conclude(turn, sight, op);
        }
        if first != turn.config.node {
            return self.repair_others(turn, sight, op, &record, &lagging);
        }
        note_repair(turn, lagging.remove(0));
        let (target, state) = (read.target.clone(), read.merged.clone());
        self.asks.push(Ask::Repair { op, target, state, record, others: lagging });
    }

    /// Sends the joined state to the peers that lag, and goes on with the read.
    pub(crate) fn repair_others(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        op: OpId,
        record: &Record,
        others: &[NodeId],
    ) {
        let Some(read) = self.reads.get(&op) else { return };
        debug_assert!(!others.contains(&turn.config.node), "the own copy comes first, and once");
        // A read may outlast a change of members. No collection asks a node that has left the key's scope (E29).
        let is_in_scope = sight.ring.is_in_scope(turn.config.node, read.target.token, read.target.n());
        for &to in others.iter().filter(|_| is_in_scope) {
            note_repair(turn, to);
            let (keyspace, key, record) = (read.target.entry.id, read.target.key.clone(), record.clone());
            turn.send(to, Message::Replicate { plan: turn.plan, op: None, keyspace, key, record });
        }
        self.conclude(turn, sight, op);
    }
}

fn note_repair(turn: &mut Turn, replica: NodeId) {
    turn.counters.read_repairs += 1;
    turn.effects.push(Effect::Notice(Notice::ReadRepair { replica }));
}
