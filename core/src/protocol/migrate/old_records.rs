//! Decoders for the catalog and the members record of format 1.

use crate::base::id::{DiskId, NodeId, PluginHash};
use crate::base::record::{Durability, Record};
use crate::base::wire::{Malformed, Reader};
use crate::model::boot_info::{self, Entry, MemberRecord, StoredMember};
use crate::model::catalog::{
    Catalog, DeleteSemantics, KeyspaceEntry, PluginEntry, PluginRef, Policy, Revision, Settings,
    WRITE_BACK_DELAY_MS_MAX,
};
use crate::model::plugin::World;
use crate::model::version::context::read_stamp;
use bytes::Bytes;
use std::collections::BTreeMap;

pub(super) const FORMAT: u8 = 1;

/// What a members record of format 1 holds.
pub(super) struct OldMembers {
    pub(super) remembered: MemberRecord,
    /// Disks that were away for too long and may not come back.
    pub(super) forgotten: BTreeMap<NodeId, DiskId>,
}

/// Returns whether a catalog or members record has format 1.
pub(super) fn is_old(record: &Record) -> bool {
    record.body.first() == Some(&FORMAT)
}

pub(super) fn members(body: Bytes) -> Result<OldMembers, Malformed> {
    let mut r = Reader::new(body);
    r.u8("members format")?;
    let mut remembered = MemberRecord::default();
    for _ in 0..boot_info::count(&mut r, Entry::BYTES_MIN)? {
        let (entry, down_ms) = (Entry::read(&mut r)?, r.varint("down")?);
        remembered.members.insert(entry.node, StoredMember { entry, down_ms, unfilled_ms: 0 });
    }
    let mut forgotten = BTreeMap::new();
    for _ in 0..boot_info::count(&mut r, 16)? {
        forgotten.insert(NodeId(r.u64("forgotten")?), DiskId(r.u64("forgotten")?));
    }
    r.end("members")?;
    Ok(OldMembers { remembered, forgotten })
}

pub(super) fn catalog(body: Bytes) -> Result<Catalog, Malformed> {
    let mut r = Reader::new(body);
    r.u8("catalog format")?;
    let mut catalog = Catalog::default();
    for _ in 0..r.count(16, "keyspaces")? {
        let name = r.string("keyspace name")?;
        let (id, settings) = (KeyspaceEntry::id_of(&name), settings(&mut r)?);
        let (epoch, revision) = (r.varint("epoch")?, revision(&mut r)?);
        let entry = KeyspaceEntry {
            id,
            name: name.clone(),
            settings,
            epoch,
            former: Vec::new(),
            previous: None,
            revision,
        };
        catalog.keyspaces.insert(name, entry);
    }
    for _ in 0..r.count(48, "plugins")? {
        let entry = plugin(&mut r)?;
        catalog.plugins.insert((entry.hash, entry.name.clone()), entry);
    }
    r.end("catalog")?;
    Ok(catalog)
}

/// Decodes a revision of format 1. Its counter is 0, which no metadata version has.
fn revision(r: &mut Reader) -> Result<Revision, Malformed> {
    Ok(Revision { counter: 0, stamp: read_stamp(r)?, node: NodeId(r.u64("revision")?) })
}

/// Decodes one byte as an index into `choices`.
fn choice<T: Copy>(r: &mut Reader, what: &'static str, choices: &[T]) -> Result<T, Malformed> {
    choices.get(usize::from(r.u8(what)?)).copied().ok_or(Malformed(what))
}

fn settings(r: &mut Reader) -> Result<Settings, Malformed> {
    use DeleteSemantics::{DeleteWins, PluginDecides, UpdateWins};
    let mut settings = Settings::new(Policy::Siblings);
    for number in [&mut settings.n, &mut settings.r, &mut settings.w, &mut settings.siblings_max] {
        *number = r.varint_u32("settings")?;
    }
    settings.policy = match r.u8("policy")? {
        0 => Policy::Siblings,
        1 => Policy::Lww,
        2 => Policy::Resolver(plugin_ref(r)?),
        3 => Policy::Lattice(plugin_ref(r)?),
        _ => return Err(Malformed("policy")),
    };
    settings.plugin_config = r.bytes("plugin config")?;
    settings.delete_semantics = choice(r, "delete semantics", &[UpdateWins, DeleteWins, PluginDecides])?;
    settings.durability =
        choice(r, "durability", &[Durability::Sync, Durability::Interval, Durability::None])?;
    // Format 1 has no upper limit. Capping the delay changes only when a resolution is stored, not
    // what a read returns.
    let delay_ms = r.varint("write-back delay")?.checked_sub(1);
    settings.write_back_delay_ms = delay_ms.map(|ms| ms.min(u64::from(WRITE_BACK_DELAY_MS_MAX)) as u32);
    settings.ttl_ms = Some(r.varint("ttl")?).filter(|ttl| *ttl > 0);
    settings.key_rate_max = Some(r.varint_u32("key rate")?).filter(|rate| *rate > 0);
    settings.sloppy = r.flag("sloppy")?;
    settings.check().map_err(|_| Malformed("settings"))?;
    Ok(settings)
}

fn plugin_ref(r: &mut Reader) -> Result<PluginRef, Malformed> {
    Ok(PluginRef { name: r.string("plugin name")?, hash: PluginHash(r.array("plugin hash")?) })
}

fn plugin(r: &mut Reader) -> Result<PluginEntry, Malformed> {
    Ok(PluginEntry {
        hash: PluginHash(r.array("plugin hash")?),
        name: r.string("plugin name")?,
        version: r.string("plugin version")?,
        summary: r.string("plugin summary")?,
        world: choice(r, "plugin world", &[World::Resolver, World::Lattice, World::ReplicatedType])?,
        size_bytes: r.varint("plugin size")?,
        built_in: false,
        removed: r.flag("plugin removed")?,
        revision: revision(r)?,
        law_check: None,
    })
}
