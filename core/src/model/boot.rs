//! The node's durable identity: its disk id, and the actor that issues its dots.
//!
//! Every boot starts a new actor, unless a clean-shutdown marker proves the last counter that was issued and
//! the members later vouch for the disk. The server does the I/O:
//!
//! ```text
//!   start: read identity ─▶ begin ─▶ write and sync ─▶ Node::new ─▶ serve
//!   stop:  stop serving, all writes done ─▶ Node::clean_marker ─▶ write and sync ─▶ exit
//! ```
//!
//! The marker is durably removed before anything is served. The record names its cluster and node, so a
//! directory that was copied to or mounted on another node is refused at startup (R16). Only the other
//! members can tell whether the disk is an old image; that check, and later changes to the identity, are in
//! `membership`.

use crate::base::id::{ActorId, DiskId, Millis};
use crate::base::record::{Record, WriteOp};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::storage_key;
use crate::model::version::Ballot;
use crate::model::version::codec::{put_ballot, read_ballot};
use bytes::{BufMut, BytesMut};

/// Maximum number of former actors to remember; the newest are kept. Tombstone GC normally retires an actor
/// much earlier, once no context names it. The list only fills up when members are offline for so long that
/// nothing can be retired.
pub const FORMER_ACTORS_MAX: usize = 1_024;
/// Maximum number of former disks to remember; the newest are kept.
pub const FORMER_DISKS_MAX: usize = 32;
const FORMAT: u8 = 7;
/// Format 7 without the last removal.
const FORMAT_6: u8 = 6;
/// Format 6 without the ballot floor.
const FORMAT_5: u8 = 5;
/// Format 5 without the disk owner and the `rebuilding` flag.
const FORMAT_4: u8 = 4;
/// Format 4 without the `named` flag.
const FORMAT_3: u8 = 3;
/// Format 3 without the `collected` counter.
const FORMAT_2: u8 = 2;
/// Flags of the marker byte: the shutdown was clean; contexts may name the actor.
const CLEAN: u8 = 1;
const NAMED: u8 = 2;
/// Maximum length of a cluster or node name.
const NAME_BYTES_MAX: usize = 255;

/// The cluster and node that a disk belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskOwner {
    /// The cluster's name.
    pub cluster: String,
    /// The node's name.
    pub node: String,
}

/// Why a node must not be started on this disk. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableDisk {
    /// The disk belongs to another node or cluster.
    #[error("its data belongs to node {:?} of cluster {:?}", .0.node, .0.cluster)]
    Owner(DiskOwner),
    /// The disk was written by a newer release.
    #[error(
        "it was written by a later release (identity format {format}; this release supports up to {FORMAT})"
    )]
    Later {
        /// The format version of the identity record.
        format: u8,
    },
}

/// An actor and the last counter it issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    /// The randomly chosen actor id.
    pub actor: ActorId,
    /// The last counter issued, or 0 if there is none yet.
    pub issued: u64,
}

/// A node's identity, as stored on its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster and node that this disk belongs to.
    pub owner: DiskOwner,
    /// A random id, chosen when the data directory was created.
    pub disk: DiskId,
    /// How many times the node has booted. Includes boots on former disks, once a member has reported them.
    pub boots: u64,
    /// A counter that is raised periodically, so that a restored image of this disk can be recognized as
    /// older.
    pub tick: u64,
    /// The actor that currently issues dots.
    pub incarnation: Incarnation,
    /// Whether contexts may name the actor. Set durably before the actor issues its first dot for a key that
    /// has a context. Only named actors are recorded as former actors, so a node in a crash loop does not
    /// grow that list.
    pub named: bool,
    /// Whether the actor was resumed from a clean-shutdown marker. If so, a boot from a copy of the disk may
    /// have resumed it too.
    pub resumed: bool,
    /// The highest counter of this actor that a garbage-collected key may have had. If a context names such a
    /// dot and the key is absent here, that is no evidence of data loss.
    pub collected: u64,
    /// Actors that this node used before and will never use again, newest first.
    pub former_actors: Vec<ActorId>,
    /// Disks that this node had before, newest first.
    pub former_disks: Vec<DiskId>,
    /// Whether this disk replaced another and has not yet been proven equal to the other replicas (R17).
    pub rebuilding: bool,
    /// The highest ballot of any atomic key that was garbage collected here. The node votes only above it (R24).
    /// Collection already syncs this record before it removes anything, so the floor needs no write of its own.
    pub ballot_floor: Ballot,
    /// The time of the latest write of any key that the node has agreed to remove (R19).
    pub last_removed: Option<Millis>,
}

impl Identity {
    /// Returns the identity for a node's first boot on a new disk.
    pub fn first(owner: DiskOwner, actor: ActorId, disk: DiskId) -> Identity {
        let incarnation = Incarnation { actor, issued: 0 };
        let (former_actors, former_disks) = (Vec::new(), Vec::new());
        let (named, resumed, collected, rebuilding) = (false, false, 0, false);
        Identity {
            owner,
            disk,
            boots: 1,
            tick: 0,
            incarnation,
            named,
            resumed,
            collected,
            former_actors,
            former_disks,
            rebuilding,
            ballot_floor: Ballot::ZERO,
            last_removed: None,
        }
    }

    /// Switches to a new actor. The previous one never issues a dot again.
    pub fn renew(&mut self, actor: ActorId) {
        if self.named {
            prepend_bounded(&mut self.former_actors, [self.incarnation.actor], FORMER_ACTORS_MAX);
        }
        (self.incarnation, self.named) = (Incarnation { actor, issued: 0 }, false);
        (self.resumed, self.collected) = (false, 0);
    }

    /// Marks the directory as a restored copy, as declared by an operator. The node keeps its keys but
    /// otherwise behaves as on a new disk: it gets a new disk id and actor, and does not count for reads
    /// until it matches the other replicas.
    pub fn restore(&mut self, fresh_actor: u64, fresh_disk: u64) {
        prepend_bounded(&mut self.former_disks, [self.disk], FORMER_DISKS_MAX);
        (self.disk, self.rebuilding) = (self.disk.of_copy(fresh_disk), true);
        // The original may have used this actor after the copy was made.
        self.named = true;
        self.renew(ActorId(fresh_actor));
    }

    /// Returns the write that stores the identity. Pass `clean` only for the very last write of a shutdown.
    pub fn op(&self, clean: bool) -> WriteOp {
        let mut head = BytesMut::new();
        head.put_u8(if self.last_removed.is_some() { FORMAT } else { FORMAT_6 });
        head.put_u64(self.incarnation.actor.0);
        head.put_u8(if clean { CLEAN } else { 0 } | if self.named { NAMED } else { 0 });
        head.varint(if clean { self.incarnation.issued } else { 0 });
        head.varint(if clean { self.collected } else { 0 });
        head.put_u64(self.disk.0);
        head.varint(self.boots);
        head.varint(self.tick);
        head.varint(self.former_actors.len() as u64);
        self.former_actors.iter().for_each(|actor| head.put_u64(actor.0));
        head.varint(self.former_disks.len() as u64);
        self.former_disks.iter().for_each(|disk| head.put_u64(disk.0));
        head.put_u8(u8::from(self.rebuilding));
        head.bytes(self.owner.cluster.as_bytes());
        head.bytes(self.owner.node.as_bytes());
        put_ballot(&mut head, self.ballot_floor);
        if let Some(written_at) = self.last_removed {
            head.varint(written_at.0);
        }
        WriteOp::Put { key: storage_key::identity(), record: Record::of_head(head.freeze()) }
    }
}

/// Returns the identity for this boot, and the write that must be durable before the node serves.
///
/// After a clean shutdown the same actor continues, provided that the members later vouch for the disk;
/// otherwise `fresh_actor` starts. If the record is missing or does not decode, the disk counts as new and
/// gets the id `fresh_disk`. A record in an old format without an owner is assumed to belong to `owner`.
pub fn begin(
    identity: Option<&Record>,
    owner: &DiskOwner,
    fresh_actor: u64,
    fresh_disk: u64,
) -> Result<(Identity, WriteOp), UnusableDisk> {
    if let Some(format) = identity.and_then(|record| record.head.first().copied()).filter(|it| *it > FORMAT) {
        return Err(UnusableDisk::Later { format });
    }
    let identity = match identity.and_then(|record| decode(record, owner).ok()) {
        Some((identity, _)) if identity.owner != *owner => {
            return Err(UnusableDisk::Owner(identity.owner));
        }
        Some((mut identity, clean)) => {
            identity.boots = identity.boots.saturating_add(1);
            if !clean {
                identity.renew(ActorId(fresh_actor));
            }
            identity
        }
        None => Identity::first(owner.clone(), ActorId(fresh_actor), DiskId(fresh_disk)),
    };
    let op = identity.op(false);
    Ok((identity, op))
}

/// Prepends `newer` to `list` without duplicates, and keeps the newest `max` items.
pub(crate) fn prepend_bounded<T: PartialEq + Copy>(
    list: &mut Vec<T>,
    newer: impl IntoIterator<Item = T, IntoIter: DoubleEndedIterator>,
    max: usize,
) {
    for item in newer.into_iter().rev() {
        list.retain(|other| *other != item);
        list.insert(0, item);
    }
    list.truncate(max);
}

pub(crate) fn decode(record: &Record, owner: &DiskOwner) -> Result<(Identity, bool), Malformed> {
    let mut r = Reader::new(record.head.clone());
    let format = r.u8("identity format")?;
    if !matches!(format, FORMAT | FORMAT_6 | FORMAT_5 | FORMAT_4 | FORMAT_3 | FORMAT_2) {
        return Err(Malformed("identity format"));
    }
    let actor = ActorId(r.u64("identity actor")?);
    let marker = r.u8("identity marker")?;
    let (clean, known) = (marker & CLEAN != 0, if format >= FORMAT_4 { CLEAN | NAMED } else { CLEAN });
    if marker & !known != 0 {
        return Err(Malformed("identity marker"));
    }
    let issued = r.varint("identity counter")?;
    let collected = if format == FORMAT_2 { 0 } else { r.varint("identity collected")? };
    let mut identity = Identity {
        owner: owner.clone(),
        incarnation: Incarnation { actor, issued },
        // Older formats lack the flag, so assume that contexts may name the actor.
        named: format < FORMAT_4 || marker & NAMED != 0,
        resumed: clean,
        collected,
        disk: DiskId(r.u64("identity disk")?),
        boots: r.varint("identity boots")?,
        tick: r.varint("identity tick")?,
        former_actors: read_u64s(&mut r, FORMER_ACTORS_MAX, "former actors")?
            .into_iter()
            .map(ActorId)
            .collect(),
        former_disks: read_u64s(&mut r, FORMER_DISKS_MAX, "former disks")?.into_iter().map(DiskId).collect(),
        rebuilding: false,
        ballot_floor: Ballot::ZERO,
        last_removed: None,
    };
    if format >= FORMAT_5 {
        identity.rebuilding = match r.u8("identity rebuild flag")? {
            0 => false,
            1 => true,
            _ => return Err(Malformed("identity rebuild flag")),
        };
        identity.owner = DiskOwner { cluster: name(&mut r)?, node: name(&mut r)? };
    }
    if format >= FORMAT_6 {
        identity.ballot_floor = read_ballot(&mut r)?;
    }
    if format == FORMAT {
        identity.last_removed = Some(Millis(r.varint("identity removal")?));
    }
    r.end("identity")?;
    Ok((identity, clean))
}

fn name(r: &mut Reader) -> Result<String, Malformed> {
    r.string("identity owner").and_then(|name| match name.len() <= NAME_BYTES_MAX {
        true => Ok(name),
        false => Err(Malformed("identity owner")),
    })
}

/// Reads a count, which must be at most `max`, and then that many 64-bit words.
pub(crate) fn read_u64s(r: &mut Reader, max: usize, what: &'static str) -> Result<Vec<u64>, Malformed> {
    let count = r.count(8, what)?;
    if count > max {
        return Err(Malformed(what));
    }
    (0..count).map(|_| r.u64(what)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    /// Encoded size of the `rebuilding` flag, the owner and a zero ballot floor.
    const TAIL_BYTES: usize = 1 + 5 + 2 + 2;

    fn owner() -> DiskOwner {
        DiskOwner { cluster: "shop".into(), node: "a".into() }
    }

    fn begun(record: Option<&Record>, actor: u64, disk: u64) -> (Identity, WriteOp) {
        begin(record, &owner(), actor, disk).expect("the disk is this node's")
    }

    fn stored(op: WriteOp) -> Record {
        match op {
            WriteOp::Put { record, .. } => record,
            _ => unreachable!("an identity is put"),
        }
    }

    #[test]
    fn an_actor_goes_on_only_after_a_clean_marker_and_only_once() {
        let (mut first, _) = begun(None, 11, 7);
        assert_eq!(first, Identity::first(owner(), ActorId(11), DiskId(7)));
        first.named = true;
        let (crashed, _) = begun(Some(&stored(first.op(false))), 12, 8);
        assert_eq!((crashed.incarnation.actor, &crashed.former_actors), (ActorId(12), &vec![ActorId(11)]));

        (first.incarnation.issued, first.collected) = (40, 30);
        let (resumed, op) = begun(Some(&stored(first.op(true))), 13, 8);
        assert_eq!(resumed.incarnation, Incarnation { actor: ActorId(11), issued: 40 });
        assert_eq!(resumed.collected, 30);
        assert!(resumed.former_actors.is_empty());
        let (crashed, _) = begun(Some(&stored(op)), 14, 8);
        assert_eq!(
            (crashed.incarnation, crashed.collected),
            (Incarnation { actor: ActorId(14), issued: 0 }, 0)
        );
    }

    #[test]
    fn a_disk_keeps_its_name_and_counts_its_boots() {
        let (mut identity, mut op) = begun(None, 1, 7);
        assert_eq!(identity.boots, 1);
        for boot in 2..=100 {
            (identity, op) = begun(Some(&stored(op)), boot, 900 + boot);
            assert_eq!((identity.disk, identity.boots), (DiskId(7), boot));
        }
    }

    #[test]
    fn a_disk_of_another_node_or_cluster_is_refused_and_one_without_an_owner_is_adopted() {
        let (first, op) = begun(None, 11, 7);
        let record = stored(op);
        for (cluster, node) in [("shop", "b"), ("staging", "a")] {
            let other = DiskOwner { cluster: cluster.into(), node: node.into() };
            assert_eq!(begin(Some(&record), &other, 12, 8), Err(UnusableDisk::Owner(owner())));
        }
        let names = record.head.len() - TAIL_BYTES;
        let old = [&[FORMAT_4], &record.head[1..names]].concat();
        let (taken, op) = begun(Some(&Record { head: Bytes::from(old), body: Bytes::new() }), 12, 8);
        assert_eq!((taken.disk, &taken.owner), (first.disk, &owner()));
        assert_eq!(stored(op).head[0], FORMAT_6);
        let mut later = record.head.to_vec();
        later[0] = FORMAT + 1;
        let later = Record { head: Bytes::from(later), body: Bytes::new() };
        assert_eq!(begin(Some(&later), &owner(), 12, 8), Err(UnusableDisk::Later { format: FORMAT + 1 }));
    }

    #[test]
    fn only_actors_that_contexts_may_name_are_listed_however_often_a_node_crashes() {
        let (mut identity, mut op) = begun(None, 1, 7);
        for boot in 2..1_000 {
            if boot % 100 == 0 {
                identity.named = true;
                op = identity.op(false);
            }
            (identity, op) = begun(Some(&stored(op)), boot, 7);
        }
        assert_eq!(identity.boots, 999);
        let named: Vec<u64> = identity.former_actors.iter().map(|actor| actor.0).collect();
        assert_eq!(named, [899, 799, 699, 599, 499, 399, 299, 199, 99]);
        identity.renew(ActorId(5_000));
        assert_eq!(
            identity.former_actors.len(),
            9,
            "an actor that was never named is not listed after a renewal either"
        );
        assert!(stored(identity.op(false)).head.len() < 200);
    }

    #[test]
    fn identities_of_formats_2_and_3_are_read_and_their_actors_may_be_named() {
        let (mut first, _) = begun(None, 11, 7);
        first.incarnation.issued = 40;
        let head = stored(first.op(true)).head;
        // Format 3 added one byte, after the format, actor, marker and counter.
        let names = head.len() - TAIL_BYTES;
        let of_2 = [&[FORMAT_2], &head[1..11], &head[12..names]].concat();
        let of_3 = [&[FORMAT_3], &head[1..names]].concat();
        for old in [of_2, of_3] {
            let (resumed, _) = begun(Some(&Record { head: Bytes::from(old), body: Bytes::new() }), 13, 8);
            assert_eq!(
                (resumed.incarnation, resumed.disk, resumed.boots),
                (first.incarnation, first.disk, 2)
            );
            assert!(resumed.named);
        }
    }

    #[test]
    fn a_damaged_identity_is_a_new_actor_on_a_new_disk() {
        let damaged = Record { head: Bytes::from_static(b"\x01\x02"), body: Bytes::new() };
        assert_eq!(begun(Some(&damaged), 9, 3).0, Identity::first(owner(), ActorId(9), DiskId(3)));
        let whole = stored(Identity::first(owner(), ActorId(1), DiskId(2)).op(true)).head;
        for length in 0..whole.len() {
            assert!(decode(&Record { head: whole.slice(..length), body: Bytes::new() }, &owner()).is_err());
        }
    }
}
