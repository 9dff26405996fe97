//! The messages of tombstone garbage collection (GC), and their encoding.
//!
//! ```text
//!   GC coordinator ─ Confirm ─▶ the scope      proposes a state; each checks that it holds nothing else
//!                  ◀─ Confirmed ─              for these keys, it now refuses what the state covers
//!                  ─ Hold ─▶ the scope         has it done so without interruption?
//!                  ◀─ Held ─
//!                  ─ Close ─▶ the scope        all have: drop the state
//!                  ◀─ Closed ─                 (a key that is only agreed on ends with Confirmed)
//!   any node ─ ActorQuery ─▶ all members       which of the sender's former actors do contexts name?
//!            ◀─ ActorReply ─
//! ```
//!
//! Every message may be lost, duplicated or delayed, and input is never trusted.
//! `docs/decisions/repair.md` explains the protocol.

use crate::base::id::{ActorId, KeyspaceId, NodeId, OpId};
use crate::base::record::Record;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::boot::{FORMER_ACTORS_MAX, read_u64s};
use crate::model::version::codec;
use bytes::{BufMut, Bytes, BytesMut};

/// Maximum number of keys in one round.
pub(crate) const KEYS_MAX: usize = 256;

/// What a GC round does to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GcAction {
    /// The key has no live version, and is removed as if it had never been written.
    Remove,
    /// Nothing changes yet. The round only checks that all members hold this state.
    Agree,
    /// These dead actors are removed from the key's context.
    Retire(Vec<ActorId>),
}

impl GcAction {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            GcAction::Remove => b.put_u8(0),
            GcAction::Agree => b.put_u8(1),
            GcAction::Retire(actors) => {
                b.put_u8(2);
                put_actors(b, actors);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<GcAction, Malformed> {
        match r.u8("GC action")? {
            0 => Ok(GcAction::Remove),
            1 => Ok(GcAction::Agree),
            2 => Ok(GcAction::Retire(read_actors(r)?)),
            _ => Err(Malformed("GC action")),
        }
    }
}

/// A key in a GC round, with the state to agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcCandidate {
    /// The key.
    pub key: Bytes,
    /// The state's causal metadata, without its values.
    pub outline: Record,
    /// What the round does to the key.
    pub action: GcAction,
}

/// A tombstone GC message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TombstoneGcMessage {
    /// Asks a member to confirm that it holds these states durably, and no older ones anywhere.
    Confirm {
        /// The round's id.
        round: OpId,
        /// The members that must confirm, according to the GC coordinator.
        members: Vec<NodeId>,
        /// The keyspace of all the keys.
        keyspace: KeyspaceId,
        /// The keys that have the receiver in their scope; at most [`KEYS_MAX`].
        subjects: Vec<GcCandidate>,
    },
    /// The reply to `Confirm`.
    Confirmed {
        /// The round's id.
        round: OpId,
        /// For each key of the `Confirm`, in order, whether it is confirmed.
        confirmed: Vec<bool>,
        /// The sender's tick. What it confirmed is durable as of this tick.
        tick: u64,
    },
    /// Asks whether a member has refused what these keys' states cover ever since it confirmed them.
    Hold {
        /// The round's id.
        round: OpId,
        /// The keyspace of all the keys.
        keyspace: KeyspaceId,
        /// The keys that all members confirmed.
        keys: Vec<Bytes>,
        /// The members' ticks. A member that replies positively knows them and will not forget them.
        ticks: Vec<(NodeId, u64)>,
    },
    /// The reply to `Hold`.
    Held {
        /// The round's id.
        round: OpId,
        /// Whether the member has done so for all the keys.
        held: bool,
    },
    /// Tells a member to apply the round's actions, because all members have held.
    Close {
        /// The round's id. It identifies no round when a single key is closed again.
        round: OpId,
        /// The keyspace of all the keys.
        keyspace: KeyspaceId,
        /// The keys and states that all members confirmed.
        subjects: Vec<GcCandidate>,
    },
    /// The reply to `Close`: the actions are durably applied to all keys that had not changed.
    Closed {
        /// The id of the `Close`.
        round: OpId,
    },
    /// Asks which of these actors are named by any context that the receiver stores.
    ActorQuery {
        /// The query's id.
        round: OpId,
        /// Former actors of the sender.
        actors: Vec<ActorId>,
    },
    /// The reply to `ActorQuery`.
    ActorReply {
        /// The query's id.
        round: OpId,
        /// The queried actors that some context names.
        named: Vec<ActorId>,
    },
}

impl TombstoneGcMessage {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            TombstoneGcMessage::Confirm { round, members, keyspace, subjects } => {
                put_head(b, 1, *round);
                b.varint(members.len() as u64);
                members.iter().for_each(|node| b.put_u64(node.0));
                put_subjects(b, *keyspace, subjects);
            }
            TombstoneGcMessage::Confirmed { round, confirmed, tick } => {
                put_head(b, 2, *round);
                b.varint(confirmed.len() as u64);
                confirmed.iter().for_each(|yes| b.put_u8(u8::from(*yes)));
                b.varint(*tick);
            }
            TombstoneGcMessage::Hold { round, keyspace, keys, ticks } => {
                put_head(b, 3, *round);
                b.varint(u64::from(keyspace.0));
                b.varint(keys.len() as u64);
                keys.iter().for_each(|key| b.bytes(key));
                b.varint(ticks.len() as u64);
                for (node, tick) in ticks {
                    b.put_u64(node.0);
                    b.varint(*tick);
                }
            }
            TombstoneGcMessage::Held { round, held } => {
                put_head(b, 4, *round);
                b.put_u8(u8::from(*held));
            }
            TombstoneGcMessage::Close { round, keyspace, subjects } => {
                put_head(b, 5, *round);
                put_subjects(b, *keyspace, subjects);
            }
            TombstoneGcMessage::Closed { round } => put_head(b, 6, *round),
            TombstoneGcMessage::ActorQuery { round, actors } => {
                put_head(b, 7, *round);
                put_actors(b, actors);
            }
            TombstoneGcMessage::ActorReply { round, named } => {
                put_head(b, 8, *round);
                put_actors(b, named);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<TombstoneGcMessage, Malformed> {
        let kind = r.u8("tombstone GC message")?;
        let round = OpId(r.u64("round")?);
        Ok(match kind {
            1 => {
                let members = (0..r.count(8, "members")?).map(|_| r.u64("member").map(NodeId));
                let members = members.collect::<Result<_, _>>()?;
                let (keyspace, subjects) = read_subjects(r)?;
                TombstoneGcMessage::Confirm { round, members, keyspace, subjects }
            }
            2 => {
                let count = limited(r, 1)?;
                let confirmed = (0..count).map(|_| r.u8("confirmed").map(|byte| byte != 0));
                let confirmed = confirmed.collect::<Result<_, _>>()?;
                TombstoneGcMessage::Confirmed { round, confirmed, tick: r.varint("tick")? }
            }
            3 => {
                let keyspace = read_keyspace(r)?;
                let count = limited(r, 1)?;
                let keys = (0..count).map(|_| r.bytes("key")).collect::<Result<_, _>>()?;
                let ticks = (0..r.count(9, "ticks")?)
                    .map(|_| Ok((NodeId(r.u64("member")?), r.varint("tick")?)))
                    .collect::<Result<_, Malformed>>()?;
                TombstoneGcMessage::Hold { round, keyspace, keys, ticks }
            }
            4 => TombstoneGcMessage::Held { round, held: r.u8("held")? != 0 },
            5 => {
                let (keyspace, subjects) = read_subjects(r)?;
                TombstoneGcMessage::Close { round, keyspace, subjects }
            }
            6 => TombstoneGcMessage::Closed { round },
            7 => TombstoneGcMessage::ActorQuery { round, actors: read_actors(r)? },
            8 => TombstoneGcMessage::ActorReply { round, named: read_actors(r)? },
            _ => return Err(Malformed("tombstone GC message")),
        })
    }
}

fn put_head(b: &mut BytesMut, kind: u8, round: OpId) {
    b.put_u8(kind);
    b.put_u64(round.0);
}

fn put_actors(b: &mut BytesMut, actors: &[ActorId]) {
    b.varint(actors.len() as u64);
    actors.iter().for_each(|actor| b.put_u64(actor.0));
}

fn read_actors(r: &mut Reader) -> Result<Vec<ActorId>, Malformed> {
    Ok(read_u64s(r, FORMER_ACTORS_MAX, "actors")?.into_iter().map(ActorId).collect())
}

fn read_keyspace(r: &mut Reader) -> Result<KeyspaceId, Malformed> {
    u32::try_from(r.varint("keyspace")?).map(KeyspaceId).map_err(|_| Malformed("keyspace"))
}

fn limited(r: &mut Reader, bytes_each: usize) -> Result<usize, Malformed> {
    let count = r.count(bytes_each, "keys of a round")?;
    if count > KEYS_MAX { Err(Malformed("keys of a round")) } else { Ok(count) }
}

fn put_subjects(b: &mut BytesMut, keyspace: KeyspaceId, subjects: &[GcCandidate]) {
    b.varint(u64::from(keyspace.0));
    b.varint(subjects.len() as u64);
    for GcCandidate { key, outline, action } in subjects {
        b.bytes(key);
        codec::put_record(b, outline);
        action.put(b);
    }
}

fn read_subjects(r: &mut Reader) -> Result<(KeyspaceId, Vec<GcCandidate>), Malformed> {
    let keyspace = read_keyspace(r)?;
    let count = limited(r, 4)?;
    let mut subjects = Vec::with_capacity(count);
    for _ in 0..count {
        let (key, outline) = (r.bytes("key")?, codec::read_record(r)?);
        // A GC marker keeps the outline until it is packed, and must not keep the whole frame alive.
        let outline = Record {
            head: Bytes::copy_from_slice(&outline.head),
            body: Bytes::copy_from_slice(&outline.body),
        };
        let action = GcAction::read(r)?;
        subjects.push(GcCandidate { key, outline, action });
    }
    Ok((keyspace, subjects))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ring::PlanVersion;
    use crate::protocol::message::Message;

    #[test]
    fn what_a_gc_marker_keeps_does_not_keep_its_frame_alive() {
        let outline = Record { head: Bytes::from_static(b"head"), body: Bytes::new() };
        let mut frame = BytesMut::new();
        put_subjects(
            &mut frame,
            KeyspaceId(1),
            &[GcCandidate { key: "k".into(), outline, action: GcAction::Remove }],
        );
        let frame = frame.freeze();
        let kept = read_subjects(&mut Reader::new(frame.clone())).unwrap().1.remove(0).outline;
        assert!(frame.is_unique() && kept.head == "head");
    }

    #[test]
    fn every_message_comes_back_and_none_that_is_cut_short() {
        let record = Record { head: Bytes::from_static(b"head"), body: Bytes::new() };
        let subject = |action| GcCandidate { key: Bytes::from_static(b"k"), outline: record.clone(), action };
        let subjects = vec![
            subject(GcAction::Remove),
            subject(GcAction::Agree),
            subject(GcAction::Retire(vec![ActorId(7), ActorId(9)])),
        ];
        let (round, keyspace) = (OpId(5), KeyspaceId(77));
        let (members, ticks) = (vec![NodeId(1), NodeId(2)], vec![(NodeId(1), 3), (NodeId(2), 400)]);
        for message in [
            TombstoneGcMessage::Confirm { round, members, keyspace, subjects: subjects.clone() },
            TombstoneGcMessage::Confirmed { round, confirmed: vec![true, false], tick: 9 },
            TombstoneGcMessage::Hold { round, keyspace, keys: vec![Bytes::from_static(b"k")], ticks },
            TombstoneGcMessage::Held { round, held: true },
            TombstoneGcMessage::Close { round, keyspace, subjects },
            TombstoneGcMessage::Closed { round },
            TombstoneGcMessage::ActorQuery { round, actors: vec![ActorId(7), ActorId(9)] },
            TombstoneGcMessage::ActorReply { round, named: vec![ActorId(9)] },
        ] {
            let bytes = Message::TombstoneGc(PlanVersion::FIRST, message.clone()).encode();
            assert_eq!(Message::decode(bytes.clone()), Ok(Message::TombstoneGc(PlanVersion::FIRST, message)));
            for length in 0..bytes.len() {
                assert!(Message::decode(bytes.slice(..length)).is_err());
            }
        }
    }

    #[test]
    fn a_round_of_too_many_keys_is_refused() {
        let keys = vec![Bytes::new(); KEYS_MAX + 1];
        let hold =
            TombstoneGcMessage::Hold { round: OpId(1), keyspace: KeyspaceId(1), keys, ticks: Vec::new() };
        assert!(Message::decode(Message::TombstoneGc(PlanVersion::FIRST, hold).encode()).is_err());
    }
}
