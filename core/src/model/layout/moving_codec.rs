//! Binary encoding of the parts of a layout that exist only once its members have changed
//! (docs/internals/formats.md).
//!
//! Input is never trusted. A decoded change names only members, and leaves at least one that holds keys.

use super::codec::{put_option, read_number, read_option};
use super::members::{DEPARTED_ACTORS_MAX, DEPARTED_MAX};
use super::moving::ENDED_MAX;
use super::queue::{QUEUED_EDITS_MAX, QUEUED_MAX};
use super::{Admission, Departed, Edit, Layout, Move, MoveRecord, Newcomer, Phase, PlanDigest, Queued};
use crate::base::id::{ActorId, DiskId, Millis, NodeId};
use crate::base::ring::{Arcs, Datacenter, PlanVersion, ReplicationFactor, RingArc, RingNode, Trim};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::boot::read_u64s;
use bytes::{BufMut, BytesMut};
use std::collections::{BTreeMap, BTreeSet};

/// A value of a record's abort flag: a refusal follows.
const REFUSED: u8 = 2;

impl Layout {
    pub(super) fn put_changes(&self, b: &mut BytesMut) {
        b.varint(self.plan.0);
        b.varint(self.placed.0);
        for member in &self.members {
            b.put_u64(member.ring.seed);
            put_option(b, self.newcomers.get(&member.ring.id), Newcomer::put);
        }
        put_option(b, self.moving.as_ref(), |moving, b| {
            b.put_u8(moving.phase as u8);
            b.put_u8(u8::from(moving.is_paused));
            moving.record.put(b);
            for node in self.nodes() {
                b.put_u8(u8::from(moving.joiners.contains(&node)));
                b.put_u8(u8::from(moving.leavers.contains(&node)));
                put_option(b, moving.roles.get(&node), put_role);
            }
        });
        b.varint(self.departed.len() as u64);
        self.departed.iter().for_each(|departed| departed.put(b));
        b.varint(self.ended.len() as u64);
        self.ended.iter().for_each(|record| record.put(b));
    }

    /// Decodes the part that follows the members.
    pub(super) fn read_changes(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        (self.plan, self.placed) =
            (PlanVersion(read_number(r, "plan")?), PlanVersion(read_number(r, "plan")?));
        for member in &mut self.members {
            member.ring.seed = r.u64("seed")?;
            self.newcomers.extend(read_option(r, Newcomer::read)?.map(|newcomer| (member.ring.id, newcomer)));
        }
        self.moving = read_option(r, |r| self.read_move(r))?;
        self.departed = read_list(r, DEPARTED_MAX, Departed::read)?;
        self.ended = read_list(r, ENDED_MAX, MoveRecord::read)?;
        let has_holder = |roles: &BTreeMap<NodeId, RingNode>| {
            self.members.iter().any(|member| roles.get(&member.ring.id).unwrap_or(&member.ring).weight > 0.0)
        };
        let is_sound =
            has_holder(&BTreeMap::new()) && self.moving.iter().all(|moving| has_holder(&moving.roles));
        if is_sound && self.plan > PlanVersion::FIRST { Ok(()) } else { Err(Malformed("change of members")) }
    }

    pub(super) fn put_queue(&self, b: &mut BytesMut) {
        b.varint(self.queued.len() as u64);
        for Queued { edits, record } in &self.queued {
            record.put(b);
            b.varint(edits.len() as u64);
            edits.iter().for_each(|edit| edit.put(b));
        }
    }

    /// Decodes the part that follows the changes.
    pub(super) fn read_queue(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        self.queued = read_list(r, QUEUED_MAX, |r| {
            Ok(Queued { record: MoveRecord::read(r)?, edits: read_list(r, QUEUED_EDITS_MAX, Edit::read)? })
        })?;
        if self.queued.is_empty() || self.plan == PlanVersion::FIRST {
            Err(Malformed("queue"))
        } else {
            Ok(())
        }
    }

    /// Returns the trims of the members, then those of their other roles.
    pub(super) fn trims(&self) -> impl Iterator<Item = Trim> {
        let others = self.moving.iter().flat_map(|moving| moving.roles.values());
        self.members.iter().map(|member| &member.ring).chain(others).map(|role| role.trim)
    }

    /// Decodes the part that follows the queue.
    pub(super) fn read_trims(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        let others = self.moving.iter_mut().flat_map(|moving| moving.roles.values_mut());
        for role in self.members.iter_mut().map(|member| &mut member.ring).chain(others) {
            role.trim = Trim::of_permille(u16::from_be_bytes(r.array("trim")?)).ok_or(Malformed("trim"))?;
        }
        let is_needed = self.plan > PlanVersion::FIRST && self.trims().any(|trim| trim != Trim::NONE);
        if is_needed { Ok(()) } else { Err(Malformed("trim")) }
    }

    /// Returns the change in progress, if it is divided into several arcs.
    pub(super) fn divided(&self) -> Option<&Move> {
        self.moving.as_ref().filter(|moving| (moving.arc, moving.moved) != (RingArc::WHOLE, Arcs::NONE))
    }

    /// Decodes the part that follows the trims.
    pub(super) fn read_arcs(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        let moving = self.moving.as_mut().ok_or(Malformed("arcs"))?;
        (moving.arc, moving.moved) = (RingArc::read(r)?, Arcs::read(r)?);
        let has_work = moving.joint().is_some() || moving.waiting() != Arcs::NONE;
        if has_work && self.divided().is_some() { Ok(()) } else { Err(Malformed("arcs")) }
    }

    pub(super) fn put_datacenters(&self, b: &mut BytesMut) {
        self.members.iter().for_each(|member| member.ring.datacenter.put(b));
        if let Some(Move { copies, .. }) = &self.moving {
            b.varint(copies.len() as u64);
            for (keyspace, factor) in copies {
                b.bytes(keyspace.as_bytes());
                factor.put(b);
            }
        }
    }

    /// Decodes the part that follows the arcs.
    pub(super) fn read_datacenters(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        for role in self.members.iter_mut().map(|member| &mut member.ring) {
            role.datacenter = Datacenter::read(r)?;
            if let Some(other) = self.moving.as_mut().and_then(|moving| moving.roles.get_mut(&role.id)) {
                other.datacenter = role.datacenter;
            }
        }
        if let Some(moving) = &mut self.moving {
            let read = |r: &mut Reader| Ok((r.string("keyspace")?, ReplicationFactor::read(r)?));
            moving.copies = read_list(r, QUEUED_EDITS_MAX, read)?.into_iter().collect();
        }
        Ok(())
    }

    fn read_move(&self, r: &mut Reader) -> Result<Move, Malformed> {
        let phases = [Phase::Copy, Phase::Join, Phase::Switch, Phase::Back, Phase::Settled];
        let byte = r.u8("phase")?;
        let phase = phases.into_iter().find(|phase| *phase as u8 == byte).ok_or(Malformed("phase"))?;
        let (is_paused, record) = (r.flag("pause")?, MoveRecord::read(r)?);
        let (mut roles, mut joiners, mut leavers) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        for id in self.nodes() {
            joiners.extend(r.flag("joiner")?.then_some(id));
            leavers.extend(r.flag("leaver")?.then_some(id));
            roles.extend(read_option(r, |r| read_role(r, id))?.map(|role| (id, role)));
        }
        let (arc, moved, copies) = (RingArc::WHOLE, Arcs::NONE, BTreeMap::new());
        Ok(Move { phase, arc, moved, roles, copies, joiners, leavers, is_paused, record })
    }
}

fn read_list<T>(
    r: &mut Reader,
    most: usize,
    read: fn(&mut Reader) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = Some(r.count(2, "history of members")?).filter(|count| *count <= most);
    (0..count.ok_or(Malformed("history of members"))?).map(|_| read(r)).collect()
}

fn put_role(role: &RingNode, b: &mut BytesMut) {
    b.put_u64(role.seed);
    b.bytes(role.zone.as_bytes());
    b.put_f64(role.weight);
    b.varint(u64::from(role.vnodes));
}

fn read_role(r: &mut Reader, id: NodeId) -> Result<RingNode, Malformed> {
    let (seed, zone) = (r.u64("seed")?, r.string("zone")?);
    Ok(RingNode {
        id,
        seed,
        datacenter: Datacenter::DEFAULT,
        zone,
        weight: f64::from_bits(r.u64("weight")?),
        vnodes: r.varint_u32("vnodes")?,
        trim: Trim::NONE,
    })
}

impl Edit {
    fn put(&self, b: &mut BytesMut) {
        let (kind, name) = match self {
            Edit::Add(name) => (1, name.as_str()),
            Edit::Leave(name) => (2, name.as_str()),
            Edit::Weight(name, _) => (3, name.as_str()),
            Edit::Zone(name, _) => (4, name.as_str()),
            Edit::Replace(name, _) => (5, name.as_str()),
            Edit::Copies(keyspace, _) => (7, keyspace.as_str()),
            Edit::Lose(_) | Edit::LoseDatacenter(_) | Edit::CopiesInEach(..) => (6, ""),
        };
        b.put_u8(kind);
        b.bytes(name.as_bytes());
        match self {
            Edit::Weight(_, weight) => b.put_f64(*weight),
            Edit::Zone(_, word) | Edit::Replace(_, word) => b.bytes(word.as_bytes()),
            Edit::Copies(_, factor) => factor.put(b),
            _ => {}
        }
    }

    /// Decodes a queued edit. The edits of kind 6 are never queued.
    fn read(r: &mut Reader) -> Result<Edit, Malformed> {
        match (r.u8("edit")?, r.string("member")?) {
            (1, name) => Ok(Edit::Add(name)),
            (2, name) => Ok(Edit::Leave(name)),
            (3, name) => Ok(Edit::Weight(name, f64::from_bits(r.u64("weight")?))),
            (4, name) => Ok(Edit::Zone(name, r.string("zone")?)),
            (5, name) => Ok(Edit::Replace(name, r.string("member")?)),
            (7, keyspace) => Ok(Edit::Copies(keyspace, ReplicationFactor::read(r)?)),
            _ => Err(Malformed("edit")),
        }
    }
}

impl Newcomer {
    fn put(&self, b: &mut BytesMut) {
        b.varint(self.since);
        b.put_u8(self.admission as u8);
        b.bytes(self.client_address.as_bytes());
        b.bytes(self.peer_address.as_bytes());
    }

    fn read(r: &mut Reader) -> Result<Newcomer, Malformed> {
        let (since, byte) = (read_number(r, "invitation")?, r.u8("admission")?);
        let all = [Admission::Invited, Admission::Candidate, Admission::Member];
        let admission =
            all.into_iter().find(|admission| *admission as u8 == byte).ok_or(Malformed("admission"))?;
        Ok(Newcomer {
            since,
            admission,
            client_address: r.string("address")?,
            peer_address: r.string("address")?,
        })
    }
}

impl Departed {
    fn put(&self, b: &mut BytesMut) {
        b.bytes(self.name.as_bytes());
        b.put_u64(self.node.0);
        put_option(b, self.disk, |disk, b| b.put_u64(disk.0));
        b.varint(self.actors.len() as u64);
        self.actors.iter().for_each(|actor| b.put_u64(actor.0));
    }

    fn read(r: &mut Reader) -> Result<Departed, Malformed> {
        Ok(Departed {
            name: r.string("member")?,
            node: NodeId(r.u64("member")?),
            disk: read_option(r, |r| r.u64("disk"))?.map(DiskId),
            actors: read_u64s(r, DEPARTED_ACTORS_MAX, "actors")?.into_iter().map(ActorId).collect(),
        })
    }
}

impl MoveRecord {
    fn put(&self, b: &mut BytesMut) {
        b.put_u32(self.digest.0);
        b.bytes(self.summary.as_bytes());
        b.put_u8(if self.refusal.is_some() { REFUSED } else { u8::from(self.is_aborted) });
        self.refusal.iter().for_each(|refusal| b.bytes(refusal.as_bytes()));
        b.varint(self.began.0);
        b.varint(self.since.0);
    }

    fn read(r: &mut Reader) -> Result<MoveRecord, Malformed> {
        let digest = PlanDigest(u32::from_be_bytes(r.array("digest of a change")?));
        let summary = r.string("summary")?;
        let fate = Some(r.u8("abort")?).filter(|fate| *fate <= REFUSED).ok_or(Malformed("abort"))?;
        Ok(MoveRecord {
            digest,
            summary,
            is_aborted: fate != 0,
            refusal: (fate == REFUSED).then(|| r.string("refusal")).transpose()?,
            began: Millis(r.varint("time")?),
            since: Millis(r.varint("time")?),
        })
    }
}
