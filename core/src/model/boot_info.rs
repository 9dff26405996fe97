//! The entry that each member gossips about itself, and the rules for recognizing an outdated disk.
//!
//! Only a member itself creates its [`Entry`]; others relay it. A member's entries are ordered by (boots,
//! revision). Each boot also has a random boot id, which distinguishes two boots with the same count, such as
//! when a disk image is restored. `membership` spreads the entries and acts on them.

use crate::base::id::{ActorId, DiskId, NodeId, PluginHash};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::boot::{self, FORMER_ACTORS_MAX, FORMER_DISKS_MAX};
use crate::model::catalog::CatalogDigest;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

/// Maximum length of an address.
pub(crate) const ADDRESS_BYTES_MAX: usize = 300;
/// Maximum number of members in one message or record.
pub(crate) const MEMBERS_MAX: usize = 4096;
const FORMAT: u8 = 3;

/// The durable facts about one boot of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootInfo {
    /// The id of its data directory.
    pub disk: DiskId,
    /// How many boots this node has had.
    pub boots: u64,
    /// A random id that is new for each boot.
    pub boot_id: u64,
    /// A counter that never decreases on one disk, so a lower value reveals a rollback.
    pub tick: u64,
    /// The actor that issues its dots.
    pub actor: ActorId,
    /// Its former actors, newest first.
    pub former_actors: Vec<ActorId>,
    /// Disks it had before, newest first.
    pub former_disks: Vec<DiskId>,
    /// Its peer address.
    pub address: String,
}

/// Everything that a member gossips about itself, except its heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The member's id.
    pub node: NodeId,
    /// Incremented with each change within a boot.
    pub revision: u64,
    /// The member's current boot.
    pub boot_info: BootInfo,
    /// The digest of its durable metadata.
    pub catalog: CatalogDigest,
    /// The plugins that it has compiled.
    pub ready: Vec<PluginHash>,
}

/// How a received entry compares with the known one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryComparison {
    /// The same or older, as in a delayed message. Also an entry of a disk that does not name the known one
    /// as its predecessor: the member must first learn which disk it replaces (R17).
    Stale,
    /// Newer within the same boot, or the first entry of this member.
    Newer,
    /// From a later boot of the same disk.
    Rebooted,
    /// From another disk that succeeds the known one: a new disk, or one that has outlived it (see
    /// `own_disk`).
    EmptyDisk,
    /// From a disk that was rolled back or replaced. The entry must be rejected.
    OldDisk,
}

impl Entry {
    /// The minimum encoded size: one-byte numbers, and no address, former actors, former disks or plugins.
    pub(crate) const BYTES_MIN: usize = 55;

    /// Compares a received entry of the same member with this known one.
    pub(crate) fn compare(&self, theirs: &Entry) -> EntryComparison {
        let (mine, new) = (&self.boot_info, &theirs.boot_info);
        if mine.boot_id == new.boot_id {
            let newer = (new.boots, theirs.revision) > (mine.boots, self.revision);
            return if newer { EntryComparison::Newer } else { EntryComparison::Stale };
        }
        // An entry of an earlier boot may just be delayed. The member itself decides whether its disk is
        // outdated.
        if new.boots < mine.boots {
            return EntryComparison::Stale;
        }
        match (new.disk == mine.disk, new.boots > mine.boots) {
            (true, true) if new.tick >= mine.tick => EntryComparison::Rebooted,
            (true, _) => EntryComparison::OldDisk,
            (false, true) if new.former_disks.contains(&mine.disk) => EntryComparison::EmptyDisk,
            (false, _) if mine.former_disks.contains(&new.disk) => EntryComparison::OldDisk,
            (false, _) => EntryComparison::Stale,
        }
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u64(self.node.0);
        b.varint(self.revision);
        self.boot_info.put(b);
        b.put_slice(&self.catalog.0);
        b.varint(self.ready.len() as u64);
        self.ready.iter().for_each(|hash| b.put_slice(&hash.0));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Entry, Malformed> {
        let node = NodeId(r.u64("member")?);
        let revision = r.varint("revision")?;
        let boot_info = BootInfo::read(r)?;
        let catalog = CatalogDigest(r.array("catalog digest")?);
        // No limit of its own: the catalog bounds the number of plugins, and the message size bounds the
        // read.
        let count = r.count(32, "ready plugins")?;
        let ready =
            (0..count).map(|_| Ok(PluginHash(r.array("plugin")?))).collect::<Result<_, Malformed>>()?;
        Ok(Entry { node, revision, boot_info, catalog, ready })
    }
}

impl BootInfo {
    /// Returns whether this disk replaced another one and is not a restored copy of it.
    pub(crate) fn replaced_a_disk_with_an_empty_one(&self) -> bool {
        !self.former_disks.is_empty() && !self.former_disks.iter().any(|disk| self.disk.is_copy_of(*disk))
    }

    fn put(&self, b: &mut BytesMut) {
        b.put_u64(self.disk.0);
        b.varint(self.boots);
        b.put_u64(self.boot_id);
        b.varint(self.tick);
        b.put_u64(self.actor.0);
        b.varint(self.former_actors.len() as u64);
        self.former_actors.iter().for_each(|actor| b.put_u64(actor.0));
        b.varint(self.former_disks.len() as u64);
        self.former_disks.iter().for_each(|disk| b.put_u64(disk.0));
        b.bytes(self.address.as_bytes());
    }

    fn read(r: &mut Reader) -> Result<BootInfo, Malformed> {
        let boot_info = BootInfo {
            disk: DiskId(r.u64("disk")?),
            boots: r.varint("boots")?,
            boot_id: r.u64("boot id")?,
            tick: r.varint("tick")?,
            actor: ActorId(r.u64("actor")?),
            former_actors: boot::read_u64s(r, FORMER_ACTORS_MAX, "former actors")?
                .into_iter()
                .map(ActorId)
                .collect(),
            former_disks: boot::read_u64s(r, FORMER_DISKS_MAX, "former disks")?
                .into_iter()
                .map(DiskId)
                .collect(),
            address: r.string("address")?,
        };
        if boot_info.address.len() > ADDRESS_BYTES_MAX {
            return Err(Malformed("address"));
        }
        Ok(boot_info)
    }
}

/// What a node stores about another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMember {
    /// The member's latest entry.
    pub(crate) entry: Entry,
    /// How long the member has been down.
    pub(crate) down_ms: u64,
    /// How much longer the member's new disk may still lack data.
    pub(crate) unfilled_ms: u64,
}

/// What a node stores about the other members across its own restarts, or one record of that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberRecord {
    /// The members by id.
    pub(crate) members: BTreeMap<NodeId, StoredMember>,
    /// An upper bound on the timestamps of the registers on this disk, in milliseconds.
    pub(crate) stamped_ms: u64,
}

impl MemberRecord {
    /// Adds what this record lacks from another one.
    pub(crate) fn fill_from(&mut self, other: MemberRecord) {
        for (node, member) in other.members {
            self.members.entry(node).or_insert(member);
        }
        self.stamped_ms = self.stamped_ms.max(other.stamped_ms);
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut b = BytesMut::new();
        b.put_u8(FORMAT);
        b.varint(self.members.len() as u64);
        for StoredMember { entry, down_ms, unfilled_ms } in self.members.values() {
            entry.put(&mut b);
            b.varint(*down_ms);
            b.varint(*unfilled_ms);
        }
        b.varint(self.stamped_ms);
        b.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<MemberRecord, Malformed> {
        let mut r = Reader::new(bytes);
        if r.u8("members format")? != FORMAT {
            return Err(Malformed("members format"));
        }
        let mut remembered = MemberRecord::default();
        for _ in 0..count(&mut r, Entry::BYTES_MIN)? {
            let entry = Entry::read(&mut r)?;
            let (down_ms, unfilled_ms) = (r.varint("down")?, r.varint("unfilled")?);
            remembered.members.insert(entry.node, StoredMember { entry, down_ms, unfilled_ms });
        }
        remembered.stamped_ms = r.varint("stamped")?;
        r.end("members")?;
        Ok(remembered)
    }
}

/// Reads a count of per-member items, each of which takes at least `bytes_each` bytes.
pub(crate) fn count(r: &mut Reader, bytes_each: usize) -> Result<usize, Malformed> {
    let count = r.count(bytes_each, "members")?;
    if count > MEMBERS_MAX { Err(Malformed("members")) } else { Ok(count) }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn entry(disk: u64, boots: u64, boot_id: u64, tick: u64) -> Entry {
        let boot_info = BootInfo {
            disk: DiskId(disk),
            boots,
            boot_id,
            tick,
            actor: ActorId(boot_id),
            former_actors: vec![ActorId(3), ActorId(2)],
            former_disks: vec![DiskId(9)],
            address: "10.0.0.1:7401".into(),
        };
        let ready = vec![PluginHash([5; 32])];
        Entry { node: NodeId(4), revision: 2, boot_info, catalog: CatalogDigest([1; 16]), ready }
    }

    /// Returns an entry of the minimum encoded size.
    pub(crate) fn shortest() -> Entry {
        let full = entry(1, 2, 3, 4);
        let boot_info = BootInfo {
            former_actors: Vec::new(),
            former_disks: Vec::new(),
            address: String::new(),
            ..full.boot_info
        };
        Entry { boot_info, ready: Vec::new(), ..full }
    }

    #[test]
    fn what_a_member_says_is_told_from_what_it_said_before() {
        let known = entry(1, 10, 100, 50);
        let follows = |disk, boots, former| {
            let mut new = entry(disk, boots, 101, 0);
            new.boot_info.former_disks = vec![DiskId(former)];
            new
        };
        let cases = [
            (entry(1, 10, 100, 50), EntryComparison::Stale, "the same"),
            (
                Entry { revision: 3, ..entry(1, 10, 100, 51) },
                EntryComparison::Newer,
                "a change within a boot",
            ),
            (
                Entry { revision: 1, ..entry(1, 10, 100, 50) },
                EntryComparison::Stale,
                "a change that was late",
            ),
            (entry(1, 11, 100, 50), EntryComparison::Newer, "counts on from the boots of a former disk"),
            (entry(1, 11, 101, 50), EntryComparison::Rebooted, "another boot"),
            (entry(1, 9, 99, 50), EntryComparison::Stale, "an earlier boot, late"),
            (entry(1, 10, 101, 50), EntryComparison::OldDisk, "two boots that count alike"),
            (entry(1, 11, 101, 49), EntryComparison::OldDisk, "an image from before the last tick"),
            (follows(2, 11, 1), EntryComparison::EmptyDisk, "a new disk that follows the known one"),
            (entry(2, 11, 101, 0), EntryComparison::Stale, "a new disk that has not heard of the known one"),
            (entry(2, 1, 101, 0), EntryComparison::Stale, "a new disk that has not heard of its boots"),
            (entry(9, 12, 101, 0), EntryComparison::OldDisk, "a disk that was replaced"),
            (
                follows(9, 11, 1),
                EntryComparison::EmptyDisk,
                "a disk that was replaced for a while, and outlived that",
            ),
            (follows(9, 10, 1), EntryComparison::OldDisk, "the same before it has counted on"),
        ];
        for (new, novelty, what) in cases {
            assert_eq!(known.compare(&new), novelty, "{what}");
        }
    }

    #[test]
    fn what_is_remembered_comes_back_and_truncated_records_are_refused() {
        let remembered = MemberRecord {
            members: [(
                NodeId(4),
                StoredMember { entry: entry(1, 2, 3, 4), down_ms: 77, unfilled_ms: 1 << 30 },
            )]
            .into(),
            stamped_ms: 1 << 40,
        };
        let bytes = remembered.encode();
        assert_eq!(MemberRecord::decode(bytes.clone()), Ok(remembered));
        for length in 0..bytes.len() {
            assert!(MemberRecord::decode(bytes.slice(..length)).is_err());
        }
    }

    #[test]
    fn members_of_the_shortest_names_are_remembered() {
        let mut b = BytesMut::new();
        shortest().put(&mut b);
        assert_eq!(b.len(), Entry::BYTES_MIN);
        let members = [(NodeId(4), StoredMember { entry: shortest(), down_ms: 0, unfilled_ms: 0 })].into();
        let remembered = MemberRecord { members, ..MemberRecord::default() };
        assert_eq!(MemberRecord::decode(remembered.encode()), Ok(remembered));
    }
}
