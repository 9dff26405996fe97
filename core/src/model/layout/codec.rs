//! Binary encoding of metadata, decrees and votes, for disks and peers (docs/internals/formats.md).
//!
//! Input is never trusted. After decoding, the rest of `layout` may assume that counters can be incremented,
//! that voters are members, and that a decree has the base that its message names.

use super::paxos::Acceptor;
use super::{
    Away, Ballot, Decree, HISTORY_MAX, Head, Layout, Metadata, Offer, Vote, VoteConditions, VoteRequest,
};
use crate::base::id::{DiskId, Millis, NodeId};
use crate::base::ring::{PlanVersion, RingNode, TokenFunction, Trim};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::{COUNTER_MAX, Catalog, CatalogDigest, Protocol};
use crate::model::config::Member;
use crate::model::extensions::{Extensible, Field};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Continues the format numbers of a catalog without a layout, which is stored under the same key.
pub(super) const METADATA_FORMAT: u8 = 5;
/// Flag in the token function byte: the members have changed, and more data follows them (`moving_codec`).
const HAS_CHANGED: u8 = 0x80;
/// Flag in the token function byte: queued changes follow.
const HAS_QUEUE: u8 = 0x40;
/// Flag in the token function byte: some role is trimmed, and all trims follow the queue.
const HAS_TRIMS: u8 = 0x20;
/// Flag in the token function byte: the change has several arcs, which follow the trims.
const HAS_ARCS: u8 = 0x10;
/// Flag in the token function byte: datacenters and replication factors follow the arcs.
const HAS_DATACENTERS: u8 = 0x08;
/// Flag in the token function byte: the layout ends with an extension block, which holds all later fields.
const HAS_EXTENSIONS: u8 = 0x04;
/// The bits of that byte that name the token function.
const TOKEN_FUNCTION: u8 = 0x03;

impl Extensible for Layout {
    const FIELDS: &[Field<Layout>] = &[];
}

pub(super) fn read_number(r: &mut Reader, what: &'static str) -> Result<u64, Malformed> {
    Some(r.varint(what)?).filter(|number| *number < COUNTER_MAX).ok_or(Malformed(what))
}

pub(super) fn put_option<T>(b: &mut BytesMut, value: Option<T>, put: impl FnOnce(T, &mut BytesMut)) {
    b.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        put(value, b);
    }
}

pub(super) fn read_option<T>(
    r: &mut Reader,
    read: impl FnOnce(&mut Reader) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    r.flag("presence")?.then(|| read(r)).transpose()
}

impl Head {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.varint(self.generation);
        b.varint(self.version);
        b.put_slice(&self.digest.0);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Head, Malformed> {
        let (generation, version) = (read_number(r, "generation")?, read_number(r, "version")?);
        Ok(Head { generation, version, digest: CatalogDigest(r.array("digest")?) })
    }
}

impl Layout {
    pub(super) fn put(&self, b: &mut BytesMut) {
        let has_changed = self.plan != PlanVersion::FIRST;
        let has_queue = !self.queued.is_empty();
        let has_trims = self.trims().any(|trim| trim != Trim::NONE);
        let extensions = self.extension_block();
        let bits = [
            (has_changed, HAS_CHANGED),
            (has_queue, HAS_QUEUE),
            (has_trims, HAS_TRIMS),
            (self.divided().is_some(), HAS_ARCS),
            (self.needs_datacenter_format(), HAS_DATACENTERS),
            (extensions.is_some(), HAS_EXTENSIONS),
        ];
        b.put_u8(
            bits.iter().filter(|(is_set, _)| *is_set).fold(self.tokens as u8, |byte, (_, bit)| byte | bit),
        );
        b.varint(self.members.len() as u64);
        for Member { name, ring } in &self.members {
            b.bytes(name.as_bytes());
            b.put_u64(ring.id.0);
            b.bytes(ring.zone.as_bytes());
            b.put_f64(ring.weight);
            b.varint(u64::from(ring.vnodes));
            b.put_u8(u8::from(self.voters.contains(&ring.id)));
            for disks in [&self.disks, &self.lost] {
                put_option(b, disks.get(&ring.id), |disk, b| b.put_u64(disk.0));
            }
        }
        if has_changed {
            self.put_changes(b);
        }
        if has_queue {
            self.put_queue(b);
        }
        if has_trims {
            self.trims().for_each(|trim| b.put_u16(trim.permille()));
        }
        if let Some(moving) = self.divided() {
            moving.arc.put(b);
            moving.moved.put(b);
        }
        if self.needs_datacenter_format() {
            self.put_datacenters(b);
        }
        if let Some(block) = extensions {
            b.put_slice(&block);
        }
    }

    fn read(r: &mut Reader) -> Result<Layout, Malformed> {
        let first = r.u8("token function")?;
        let tokens = match first & TOKEN_FUNCTION {
            1 => TokenFunction::EqualParts,
            2 => TokenFunction::Nested,
            _ => return Err(Malformed("token function")),
        };
        let (mut members, mut voters) = (Vec::new(), BTreeSet::new());
        let (mut disks, mut lost) = (BTreeMap::new(), BTreeMap::new());
        for _ in 0..r.count(22, "members")? {
            let (name, id, zone) = (r.string("member")?, NodeId(r.u64("member")?), r.string("zone")?);
            let (weight, vnodes) = (f64::from_bits(r.u64("weight")?), r.varint_u32("vnodes")?);
            members.push(Member { name, ring: RingNode::new(id, &zone, weight, vnodes) });
            voters.extend(r.flag("voter")?.then_some(id));
            for disks in [&mut disks, &mut lost] {
                disks.extend(read_option(r, |r| r.u64("disk"))?.map(|disk| (id, DiskId(disk))));
            }
        }
        if voters.is_empty() {
            return Err(Malformed("voters"));
        }
        let mut layout = Layout { members, voters, disks, lost, ..Layout::first(&[], tokens) };
        if first & HAS_CHANGED != 0 {
            layout.read_changes(r)?;
        }
        if first & HAS_QUEUE != 0 {
            layout.read_queue(r)?;
        }
        if first & HAS_TRIMS != 0 {
            layout.read_trims(r)?;
        }
        if first & HAS_ARCS != 0 {
            layout.read_arcs(r)?;
        }
        if first & HAS_DATACENTERS != 0 {
            layout.read_datacenters(r)?;
        }
        if layout.needs_datacenter_format() != (first & HAS_DATACENTERS != 0) {
            return Err(Malformed("datacenters"));
        }
        if first & HAS_EXTENSIONS != 0 {
            layout.read_extension_block(r)?;
        }
        Ok(layout)
    }
}

impl Metadata {
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        self.put(&mut bytes);
        bytes.freeze()
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.put_u8(METADATA_FORMAT);
        self.head.put(b);
        b.varint(self.history.len() as u64);
        self.history.iter().for_each(|digest| b.put_slice(&digest.0));
        self.layout.put(b);
        self.catalog.put(b);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Metadata, Malformed> {
        if r.u8("metadata format")? != METADATA_FORMAT {
            return Err(Malformed("metadata format"));
        }
        let head = Head::read(r)?;
        let count = Some(r.count(16, "history")?).filter(|count| *count <= HISTORY_MAX);
        let history = (0..count.ok_or(Malformed("history"))?).map(|_| r.array("history").map(CatalogDigest));
        let history = history.collect::<Result<_, _>>()?;
        Ok(Metadata { head, history, layout: Layout::read(r)?, catalog: Catalog::read(r)? })
    }
}

impl Decree {
    pub(super) fn put(&self, b: &mut BytesMut) {
        self.base.put(b);
        b.put_u64(self.by.0);
        b.varint(self.at.0);
        b.put_u64(self.nonce);
        b.put_u8(u8::from(self.recovers));
        put_option(b, self.layout.as_ref(), Layout::put);
        self.entries.put(b);
    }

    fn read(r: &mut Reader) -> Result<Arc<Decree>, Malformed> {
        Ok(Arc::new(Decree {
            base: Head::read(r)?,
            by: NodeId(r.u64("proposer")?),
            at: Millis(r.varint("time")?),
            nonce: r.u64("nonce")?,
            recovers: r.flag("recovery")?,
            layout: read_option(r, Layout::read)?,
            entries: Catalog::read(r)?,
        }))
    }

    pub(super) fn read_on(r: &mut Reader, base: Head) -> Result<Arc<Decree>, Malformed> {
        Some(Decree::read(r)?).filter(|decree| decree.base == base).ok_or(Malformed("base of a decree"))
    }

    pub(crate) fn put_all(decrees: &[Arc<Decree>], b: &mut BytesMut) {
        b.varint(decrees.len() as u64);
        decrees.iter().for_each(|decree| decree.put(b));
    }

    pub(crate) fn read_all(r: &mut Reader) -> Result<Vec<Arc<Decree>>, Malformed> {
        (0..r.count(40, "decrees")?).map(|_| Decree::read(r)).collect()
    }
}

impl Ballot {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.varint(self.number);
        b.put_u64(self.boot_id);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Ballot, Malformed> {
        Ok(Ballot { number: read_number(r, "ballot")?, boot_id: r.u64("ballot")? })
    }
}

fn put_offer(b: &mut BytesMut, offer: Option<&Offer>) {
    put_option(b, offer, |(ballot, decree), b| {
        ballot.put(b);
        decree.put(b);
    });
}

fn read_offer(r: &mut Reader, base: Head) -> Result<Option<Offer>, Malformed> {
    read_option(r, |r| Ok((Ballot::read(r)?, Decree::read_on(r, base)?)))
}

impl Acceptor {
    pub(super) fn put(&self, b: &mut BytesMut) {
        self.promised.put(b);
        put_offer(b, self.accepted.as_ref());
    }

    pub(super) fn read(r: &mut Reader, base: Head) -> Result<Acceptor, Malformed> {
        Ok(Acceptor { promised: Ballot::read(r)?, accepted: read_offer(r, base)? })
    }
}

impl VoteRequest {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        self.base.put(b);
        self.ballot.put(b);
        put_option(b, self.decree.as_deref(), Decree::put);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<VoteRequest, Malformed> {
        let (base, ballot) = (Head::read(r)?, Ballot::read(r)?);
        Ok(VoteRequest { base, ballot, decree: read_option(r, |r| Decree::read_on(r, base))? })
    }
}

impl VoteConditions {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        put_option(b, self.protocol, |protocol, b| b.varint(u64::from(protocol.0)));
        let (kind, node) = match self.away {
            None => (0, None),
            Some(Away::Down(node)) => (1, Some(node)),
            Some(Away::Silent(node)) => (2, Some(node)),
        };
        b.put_u8(kind);
        node.into_iter().for_each(|node| b.put_u64(node.0));
        b.put_u8(u8::from(self.recovers));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<VoteConditions, Malformed> {
        Ok(VoteConditions {
            protocol: read_option(r, |r| r.varint_u32("protocol"))?.map(Protocol),
            away: match r.u8("absence")? {
                0 => None,
                1 => Some(Away::Down(NodeId(r.u64("member")?))),
                2 => Some(Away::Silent(NodeId(r.u64("member")?))),
                _ => return Err(Malformed("absence")),
            },
            recovers: r.flag("recovery")?,
        })
    }
}

impl Vote {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Vote::Promised(offer) => {
                b.put_u8(1);
                put_offer(b, offer.as_ref());
            }
            Vote::Accepted => b.put_u8(2),
            Vote::Outbid(number) => {
                b.put_u8(3);
                b.varint(*number);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader, base: Head) -> Result<Vote, Malformed> {
        match r.u8("vote")? {
            1 => read_offer(r, base).map(Vote::Promised),
            2 => Ok(Vote::Accepted),
            3 => read_number(r, "ballot").map(Vote::Outbid),
            _ => Err(Malformed("vote")),
        }
    }
}
