//! Binary encoding of catalog entries, for disks and peers.
//!
//! Input is never trusted. Decoded entries own their data, so that none keeps the buffer of the whole
//! metadata alive.

use super::{
    AccessToken, COUNTER_MAX, Compaction, DeleteSemantics, FORMER_PLUGINS_MAX, GRANTS_MAX, KeyspaceEntry,
    OnUnvalidated, PRINCIPALS_MAX, PluginEntry, PluginRef, Policy, PreviousPolicy, Principal, Principals,
    Restore, Revision, Settings, TOKENS_MAX, TokenHash,
};
use crate::base::id::{NodeId, PluginHash};
use crate::base::record::Durability;
use crate::base::ring::ReplicationFactor;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::extensions::{Extensible, Field};
use crate::model::plugin::{LawCheck, LawOutcome, World};
use bytes::{BufMut, Bytes, BytesMut};

/// Set in the kind of a policy or world if the entry has its ancestors or its law check after that byte.
const EXTENDED: u8 = 16;
/// Set in the kind of a policy if the keyspace's entry is long, and so ends with further fields.
const LONG: u8 = 32;
/// The flags that begin those fields.
const LEVELED: u8 = 1;
const RESTORED: u8 = 2;
const RESTORE_COMPLETE: u8 = 4;
const PREVIOUS: u8 = 8;
const COPIES: u8 = 16;
/// Set in the kind of a policy if the keyspace's entry ends with an extension block, which holds all later fields.
const HAS_EXTENSIONS: u8 = 64;

impl Extensible for KeyspaceEntry {
    const FIELDS: &[Field<KeyspaceEntry>] = &[
        Field {
            tag: 1,
            encode: |entry| entry.settings.merge_at_write.then(Bytes::new),
            decode: |entry, _| {
                entry.settings.merge_at_write = true;
                Ok(())
            },
        },
        Field { tag: 2, encode: encode_change_feed, decode: decode_change_feed },
    ];
}

fn encode_change_feed(entry: &KeyspaceEntry) -> Option<Bytes> {
    let Settings { change_feed_ms, feed_history, .. } = &entry.settings;
    if change_feed_ms.is_none() && feed_history.epoch == 0 {
        return None;
    }
    let mut b = BytesMut::new();
    b.varint(change_feed_ms.unwrap_or(0));
    b.varint(feed_history.epoch);
    feed_history.former_copies.iter().for_each(|factor| factor.put(&mut b));
    Some(b.freeze())
}

fn decode_change_feed(entry: &mut KeyspaceEntry, r: &mut Reader) -> Result<(), Malformed> {
    entry.settings.change_feed_ms = Some(r.varint("change feed")?).filter(|ms| *ms > 0);
    entry.settings.feed_history.epoch = r.varint("feed epoch")?;
    if r.remaining() > 0 {
        entry.settings.feed_history.former_copies = Some(ReplicationFactor::read(r)?);
    }
    Ok(())
}

pub(crate) fn put_revision(b: &mut BytesMut, revision: Revision) {
    b.varint(revision.counter);
    b.varint(revision.stamp.millis);
    b.varint(u64::from(revision.stamp.logical));
    b.put_u64(revision.node.0);
}

pub(crate) fn read_revision(r: &mut Reader) -> Result<Revision, Malformed> {
    let counter = r.varint("revision")?;
    if counter > COUNTER_MAX {
        return Err(Malformed("revision"));
    }
    let stamp = crate::model::version::context::read_stamp(r)?;
    Ok(Revision { counter, stamp, node: NodeId(r.u64("revision")?) })
}

pub(super) fn put_keyspace(b: &mut BytesMut, entry: &KeyspaceEntry) {
    let settings = &entry.settings;
    b.bytes(entry.name.as_bytes());
    [settings.n, settings.r, settings.w, settings.siblings_max].iter().for_each(|n| b.varint(u64::from(*n)));
    let extensions = entry.extension_block();
    let mut kind = policy_kind(&settings.policy);
    if entry.is_long() {
        kind |= LONG;
    }
    if extensions.is_some() {
        kind |= HAS_EXTENSIONS;
    }
    match settings.ancestors {
        0 => b.put_u8(kind),
        ancestors => b.put_slice(&[kind | EXTENDED, ancestors as u8]),
    }
    if let Some(plugin) = settings.policy.plugin() {
        put_plugin_ref(b, plugin);
    }
    b.bytes(&settings.plugin_config);
    b.varint(u64::from(settings.plugin_budget.unwrap_or(0)));
    put_delete_semantics(b, settings.delete_semantics);
    b.put_u8(match settings.durability {
        Durability::Sync => 0,
        Durability::Interval => 1,
        Durability::None => 2,
    });
    b.varint(settings.write_back_delay_ms.map_or(0, |delay| u64::from(delay) + 1));
    b.varint(settings.ttl_ms.unwrap_or(0));
    b.varint(u64::from(settings.key_rate_max.unwrap_or(0)));
    b.put_u8(u8::from(settings.sloppy));
    b.put_u8(u8::from(settings.on_unvalidated == OnUnvalidated::Refuse));
    b.varint(entry.epoch);
    b.varint(entry.former.len() as u64);
    entry.former.iter().for_each(|plugin| put_plugin_ref(b, plugin));
    put_revision(b, entry.revision);
    if entry.is_long() {
        put_v6(b, entry);
    }
    if let Some(block) = extensions {
        b.put_slice(&block);
    }
}

fn put_v6(b: &mut BytesMut, KeyspaceEntry { settings, previous, .. }: &KeyspaceEntry) {
    let flags = [
        (LEVELED, settings.compaction == Compaction::Leveled),
        (RESTORED, settings.restore.is_some()),
        (RESTORE_COMPLETE, settings.restore.as_ref().is_some_and(|restore| restore.is_complete)),
        (PREVIOUS, previous.is_some()),
        (COPIES, settings.copies.is_some()),
    ];
    b.put_u8(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum());
    b.varint(settings.conflict_log_ms.unwrap_or(0));
    if let Some(Restore { source, epoch, .. }) = &settings.restore {
        b.bytes(source.as_bytes());
        b.varint(*epoch);
    }
    if let Some(PreviousPolicy { policy, plugin_config, plugin_budget }) = previous {
        b.put_u8(policy_kind(policy));
        policy.plugin().into_iter().for_each(|plugin| put_plugin_ref(b, plugin));
        b.bytes(plugin_config);
        b.varint(u64::from(plugin_budget.unwrap_or(0)));
    }
    settings.copies.iter().for_each(|factor| factor.put(b));
}

fn read_v6(
    r: &mut Reader,
    KeyspaceEntry { settings, previous, .. }: &mut KeyspaceEntry,
) -> Result<(), Malformed> {
    let flags = r.u8("keyspace flags")?;
    if flags & !(LEVELED | RESTORED | RESTORE_COMPLETE | PREVIOUS | COPIES) != 0 {
        return Err(Malformed("keyspace flags"));
    }
    if flags & LEVELED != 0 {
        settings.compaction = Compaction::Leveled;
    }
    settings.conflict_log_ms = Some(r.varint("conflict log")?).filter(|ms| *ms > 0);
    if flags & RESTORED != 0 {
        let (source, epoch) = (r.string("restore")?, r.varint("restore")?);
        settings.restore = Some(Restore { source, epoch, is_complete: flags & RESTORE_COMPLETE != 0 });
    }
    if flags & PREVIOUS != 0 {
        let kind = r.u8("policy")?;
        *previous = Some(PreviousPolicy {
            policy: read_policy(r, kind)?,
            plugin_config: Bytes::copy_from_slice(&r.bytes("plugin config")?),
            plugin_budget: Some(r.varint_u32("plugin budget")?).filter(|budget| *budget > 0),
        });
    }
    settings.copies = (flags & COPIES != 0).then(|| ReplicationFactor::read(r)).transpose()?;
    Ok(())
}

fn policy_kind(policy: &Policy) -> u8 {
    match policy {
        Policy::Siblings => 0,
        Policy::Lww => 1,
        Policy::Resolver(_) => 2,
        Policy::Lattice(_) => 3,
        Policy::Atomic => 4,
    }
}

fn read_policy(r: &mut Reader, kind: u8) -> Result<Policy, Malformed> {
    match kind {
        0 => Ok(Policy::Siblings),
        1 => Ok(Policy::Lww),
        2 => read_plugin_ref(r).map(Policy::Resolver),
        3 => read_plugin_ref(r).map(Policy::Lattice),
        4 => Ok(Policy::Atomic),
        _ => Err(Malformed("policy")),
    }
}

pub(crate) fn put_delete_semantics(b: &mut BytesMut, semantics: DeleteSemantics) {
    b.put_u8(match semantics {
        DeleteSemantics::UpdateWins => 0,
        DeleteSemantics::DeleteWins => 1,
        DeleteSemantics::PluginDecides => 2,
    });
}

pub(crate) fn read_delete_semantics(r: &mut Reader) -> Result<DeleteSemantics, Malformed> {
    match r.u8("delete semantics")? {
        0 => Ok(DeleteSemantics::UpdateWins),
        1 => Ok(DeleteSemantics::DeleteWins),
        2 => Ok(DeleteSemantics::PluginDecides),
        _ => Err(Malformed("delete semantics")),
    }
}

fn put_plugin_ref(b: &mut BytesMut, plugin: &PluginRef) {
    b.bytes(plugin.name.as_bytes());
    b.put_slice(&plugin.hash.0);
}

fn read_plugin_ref(r: &mut Reader) -> Result<PluginRef, Malformed> {
    Ok(PluginRef { name: r.string("plugin name")?, hash: PluginHash(r.array("plugin hash")?) })
}

pub(super) fn read_keyspace(r: &mut Reader) -> Result<KeyspaceEntry, Malformed> {
    let name = r.string("keyspace name")?;
    if !KeyspaceEntry::is_stored_name(&name) {
        return Err(Malformed("keyspace name"));
    }
    let mut numbers = [0u32; 4];
    for number in &mut numbers {
        *number = u32::try_from(r.varint("settings")?).map_err(|_| Malformed("settings"))?;
    }
    let kind = r.u8("policy")?;
    let ancestors = if kind & EXTENDED != 0 { u32::from(r.u8("ancestors")?) } else { 0 };
    let policy = read_policy(r, kind & !(EXTENDED | LONG | HAS_EXTENSIONS))?;
    // Copy the bytes: a slice would keep the buffer of the whole metadata alive.
    let plugin_config = Bytes::copy_from_slice(&r.bytes("plugin config")?);
    let plugin_budget = u32::try_from(r.varint("plugin budget")?).map_err(|_| Malformed("plugin budget"))?;
    let plugin_budget = Some(plugin_budget).filter(|budget| *budget > 0);
    let delete_semantics = read_delete_semantics(r)?;
    let durability = match r.u8("durability")? {
        0 => Durability::Sync,
        1 => Durability::Interval,
        2 => Durability::None,
        _ => return Err(Malformed("durability")),
    };
    let write_back_delay_ms = match r.varint("write-back delay")? {
        0 => None,
        delay => Some(u32::try_from(delay - 1).map_err(|_| Malformed("write-back delay"))?),
    };
    let ttl_ms = Some(r.varint("ttl")?).filter(|ttl| *ttl > 0);
    let key_rate_max = u32::try_from(r.varint("key rate")?).map_err(|_| Malformed("key rate"))?;
    let key_rate_max = Some(key_rate_max).filter(|rate| *rate > 0);
    let sloppy = match r.u8("sloppy")? {
        0 => false,
        1 => true,
        _ => return Err(Malformed("sloppy")),
    };
    let on_unvalidated = match r.u8("on unvalidated")? {
        0 => OnUnvalidated::Keep,
        1 => OnUnvalidated::Refuse,
        _ => return Err(Malformed("on unvalidated")),
    };
    let [n, siblings_r, w, siblings_max] = numbers;
    let settings = Settings {
        n,
        r: siblings_r,
        w,
        plugin_config,
        plugin_budget,
        delete_semantics,
        durability,
        siblings_max,
        write_back_delay_ms,
        ttl_ms,
        key_rate_max,
        sloppy,
        on_unvalidated,
        ancestors,
        ..Settings::new(policy)
    };
    let id = KeyspaceEntry::id_of(&name);
    let epoch = r.varint("epoch")?;
    let count = super::bounded(r.count(33, "former plugins")?, FORMER_PLUGINS_MAX, "former plugins")?;
    let former = (0..count).map(|_| read_plugin_ref(r)).collect::<Result<_, _>>()?;
    let mut entry =
        KeyspaceEntry { id, name, settings, epoch, former, previous: None, revision: read_revision(r)? };
    if kind & LONG != 0 {
        read_v6(r, &mut entry)?;
    }
    if kind & HAS_EXTENSIONS != 0 {
        entry.read_extension_block(r)?;
    }
    entry.settings.check().map_err(|_| Malformed("settings"))?;
    Ok(entry)
}

pub(super) fn put_plugin(b: &mut BytesMut, entry: &PluginEntry) {
    b.put_slice(&entry.hash.0);
    [&entry.name, &entry.version, &entry.summary].iter().for_each(|text| b.bytes(text.as_bytes()));
    let kind = match entry.world {
        World::Resolver => 0,
        World::Lattice => 1,
        World::ReplicatedType => 2,
        World::ThreeWay => 3,
    };
    match &entry.law_check {
        None => b.put_u8(kind),
        Some(LawCheck { outcome, report }) => {
            let outcome = match outcome {
                LawOutcome::Passed => 0,
                LawOutcome::Incomplete => 1,
                LawOutcome::Failed => 2,
                LawOutcome::Lossy => 3,
            };
            b.put_slice(&[kind | EXTENDED, outcome]);
            b.bytes(report.as_bytes());
        }
    }
    b.varint(entry.size_bytes);
    b.put_u8(u8::from(entry.removed));
    put_revision(b, entry.revision);
}

pub(super) fn read_plugin(r: &mut Reader) -> Result<PluginEntry, Malformed> {
    let (hash, name) = (PluginHash(r.array("plugin hash")?), r.string("plugin name")?);
    let (version, summary) = (r.string("plugin version")?, r.string("plugin summary")?);
    let kind = r.u8("plugin world")?;
    Ok(PluginEntry {
        hash,
        name,
        version,
        summary,
        law_check: if kind & EXTENDED != 0 { Some(read_law_check(r)?) } else { None },
        world: match kind & !EXTENDED {
            0 => World::Resolver,
            1 => World::Lattice,
            2 => World::ReplicatedType,
            3 => World::ThreeWay,
            _ => return Err(Malformed("plugin world")),
        },
        size_bytes: r.varint("plugin size")?,
        built_in: false,
        removed: r.u8("plugin removed")? != 0,
        revision: read_revision(r)?,
    })
}

fn read_law_check(r: &mut Reader) -> Result<LawCheck, Malformed> {
    let outcome = match r.u8("law check")? {
        0 => LawOutcome::Passed,
        1 => LawOutcome::Incomplete,
        2 => LawOutcome::Failed,
        3 => LawOutcome::Lossy,
        _ => return Err(Malformed("law check")),
    };
    Ok(LawCheck { outcome, report: r.string("law report")? })
}

pub(super) fn put_principals(b: &mut BytesMut, principals: &Principals) {
    put_revision(b, principals.revision);
    b.varint(principals.by_name.len() as u64);
    principals.by_name.values().for_each(|principal| put_principal(b, principal));
}

fn put_principal(b: &mut BytesMut, principal: &Principal) {
    b.bytes(principal.name.as_bytes());
    b.varint(principal.tokens.len() as u64);
    for token in &principal.tokens {
        b.put_slice(&token.hash.0);
        b.put_u8(u8::from(token.expires_ms.is_some()));
        b.varint(token.expires_ms.unwrap_or(0));
    }
    b.varint(principal.grants.len() as u64);
    principal.grants.iter().for_each(|grant| b.bytes(grant.to_string().as_bytes()));
}

pub(super) fn read_principals(r: &mut Reader) -> Result<Principals, Malformed> {
    let revision = read_revision(r)?;
    let count = super::bounded(r.count(3, "principals")?, PRINCIPALS_MAX, "principals")?;
    let by_name = (0..count).map(|_| read_principal(r).map(|principal| (principal.name.clone(), principal)));
    Ok(Principals { revision, by_name: by_name.collect::<Result<_, Malformed>>()? })
}

fn read_principal(r: &mut Reader) -> Result<Principal, Malformed> {
    let name = r.string("principal")?;
    Principal::check_name(&name).map_err(|_| Malformed("principal"))?;
    let read_token = |r: &mut Reader| {
        let hash = TokenHash(r.array("token")?);
        let expires = r.u8("token")? != 0;
        Ok(AccessToken { hash, expires_ms: expires.then_some(r.varint("token")?) })
    };
    let count = super::bounded(r.count(34, "tokens")?, TOKENS_MAX, "tokens")?;
    let tokens = (0..count).map(|_| read_token(r)).collect::<Result<_, Malformed>>()?;
    let count = super::bounded(r.count(2, "rights")?, GRANTS_MAX, "rights")?;
    let read_grant = |r: &mut Reader| r.string("right")?.parse().map_err(|_| Malformed("right"));
    let grants = (0..count).map(|_| read_grant(r)).collect::<Result<_, Malformed>>()?;
    Ok(Principal { name, tokens, grants })
}
