//! Binary encoding of a client request that is forwarded between nodes, and of its outcome.
//!
//! This is not the public protocol, which is gRPC and belongs to the server.
//!
//! Some kinds have a short form without their optional fields, which peers may send and this node only decodes.

use super::merge::{put_options, put_report, put_write_merge, read_options, read_report, read_write_merge};
use super::problem::{put_cause, put_problem, read_cause, read_problem};
use super::*;
use crate::base::id::{AT_LEAST_MAX, Millis, NodeId};
use crate::base::key::SortRange;
use crate::base::record::Durability;
use crate::base::uptime::Uptime;
use crate::model::request::{
    ApplyOptions, MergeOptions, OutcomeReply, Piece, QueryAnswer, SCAN_KEYS_MAX, Segment, Session,
    UnresolvedCause, Watch, WatchReply, WriteEffect, WriteId,
};
use crate::model::version::codec::{put_dot, put_receipt, put_stamp, read_dot, read_receipt};
use crate::model::version::context::read_stamp;

const NEVER_FORWARDED: &str = "the node that receives this request serves it";
/// The levels for datacenters, which lie beyond every count.
const LOCAL_ONE: u64 = 1 << 33;
const LOCAL_QUORUM: u64 = LOCAL_ONE + 1;
const EACH_QUORUM: u64 = LOCAL_ONE + 2;
/// The most siblings in one outcome, over all its keys. A sibling is much larger once decoded, so the size of a
/// message does not bound memory well enough.
const SIBLINGS_MAX: usize = 1 << 18;
/// A flag in the byte of a request's sloppiness.
const MAY_BE_RETRY: u8 = 0x80;
/// A flag in the same byte, which says that `store_by_ms` follows the deadline.
const HAS_STORE_BY: u8 = 0x40;
/// A flag in the same byte, which says that `entry` follows.
const HAS_ENTRY: u8 = 0x20;
/// A flag in the same byte, which says that a session precedes the operation.
const HAS_SESSION: u8 = 0x10;
/// Precedes the context of a write with `unless_removed`. No token starts with it.
const UNLESS_REMOVED: u8 = 0x80;

pub(super) fn put_request(b: &mut BytesMut, request: &Request) {
    b.bytes(request.keyspace.as_bytes());
    b.bytes(&request.key);
    let level = match request.level {
        Level::Keyspace => 0,
        Level::One => 1,
        Level::Quorum => 2,
        Level::All => 3,
        Level::Count(count) => 4 + u64::from(count),
        Level::LocalOne => LOCAL_ONE,
        Level::LocalQuorum => LOCAL_QUORUM,
        Level::EachQuorum => EACH_QUORUM,
    };
    b.varint(level);
    let sloppiness = match request.sloppiness {
        Sloppiness::Keyspace => 0,
        Sloppiness::Strict => 1,
        Sloppiness::Sloppy => 2,
    };
    let may_be_retry = if request.may_be_retry { MAY_BE_RETRY } else { 0 };
    let has_store_by = if request.store_by_ms.is_some() { HAS_STORE_BY } else { 0 };
    let has_session = if request.session.is_some() { HAS_SESSION } else { 0 };
    let has_entry = if request.entry.is_some() { HAS_ENTRY } else { 0 };
    b.put_u8(sloppiness | may_be_retry | has_store_by | has_entry | has_session);
    if let Some(entry) = request.entry {
        b.put_u64(entry.0);
    }
    b.varint(request.timeout_ms.map_or(0, |timeout| timeout.saturating_add(1)));
    Uptime::put(request.until, b);
    if let Some(store_by_ms) = request.store_by_ms {
        b.varint(store_by_ms);
    }
    b.varint(request.retry_of_ms_ago.map_or(0, |ago| ago.saturating_add(1)));
    if let Some(session) = &request.session {
        put_contexts(b, &session.contexts);
        b.varint(u64::from(session.primary_copies));
    }
    match &request.operation {
        Operation::Get { want, at_least } => {
            b.put_u8(7);
            b.put_u8(match want {
                Want::Resolved => 0,
                Want::Siblings => 1,
                Want::State => 2,
            });
            put_contexts(b, at_least);
        }
        Operation::Put { value, content_type, basis, request_id, ttl_ms, base, merge } => {
            b.put_u8(if base.is_some() { 14 } else { 13 });
            b.bytes(value);
            put_optional(b, content_type.as_ref());
            put_basis(b, basis);
            b.put_slice(&request_id.0);
            b.varint(ttl_ms.map_or(0, |ttl| ttl.saturating_add(1)));
            if let Some(base) = base {
                b.bytes(base);
            }
            put_options(b, *merge);
        }
        Operation::Delete { basis, request_id } => {
            b.put_u8(3);
            put_basis(b, basis);
            b.put_slice(&request_id.0);
        }
        Operation::Apply { op, context, request_id, options } => {
            b.put_u8(18);
            b.bytes(op);
            match context {
                Some(token) if options.unless_removed => put_optional(b, Some(&with_condition(token))),
                _ => put_optional(b, context.as_ref()),
            }
            b.put_slice(&request_id.0);
            b.varint(options.ttl_ms.map_or(0, |ttl| ttl.saturating_add(1)));
            b.put_u8(u8::from(options.extend_ttl));
            put_optional(b, options.query.as_ref());
            b.put_u8(u8::from(options.require_read_quorum));
            b.varint(options.observed.len() as u64);
            for dot in &options.observed {
                put_dot(b, *dot);
            }
        }
        Operation::Query { path, at_least } => {
            b.put_u8(8);
            b.bytes(path);
            put_contexts(b, at_least);
        }
        Operation::Scan(scan) => {
            b.put_u8(6);
            b.bytes(&scan.sort.from);
            b.bytes(&scan.sort.to);
            b.put_u8(u8::from(scan.backwards));
            b.varint(u64::from(scan.limit));
            b.varint(match scan.show {
                Show::Keys => 0,
                Show::Counts => 1,
                Show::KeptCounts => u64::MAX,
                Show::Conflicts | Show::Digests | Show::States { .. } => unreachable!("{NEVER_FORWARDED}"),
                Show::Values { bytes_max } => u64::from(bytes_max) + 2,
            });
            put_optional(b, scan.page.as_ref());
            b.varint(u64::from(scan.segment.index));
            b.varint(u64::from(scan.segment.count));
        }
        Operation::Watch(Watch { sort, cursor, wait_ms, query, may_use_reserve }) => {
            b.put_u8(match (may_use_reserve, query) {
                (false, None) => 12,
                (false, Some(_)) => 16,
                (true, None) => 19,
                (true, Some(_)) => 20,
            });
            [&sort.from, &sort.to, cursor].into_iter().for_each(|field| b.bytes(field));
            b.varint(u64::from(*wait_ms));
            if let Some(path) = query {
                b.bytes(path);
            }
        }
        Operation::FeedRead { query, loggers } => {
            b.put_u8(17);
            put_optional(b, query.as_ref());
            b.varint(loggers.len() as u64);
            loggers.iter().for_each(|node| b.put_u64(node.0));
        }
        Operation::Changes(_) | Operation::Inspect | Operation::Import { .. } => {
            unreachable!("{NEVER_FORWARDED}")
        }
        Operation::GetOutcome(WriteId::Request(id)) => {
            b.put_u8(9);
            b.put_slice(&id.0);
        }
        Operation::GetOutcome(WriteId::Dot(dot)) => {
            b.put_u8(10);
            put_dot(b, *dot);
        }
    }
}

pub(super) fn read_request(r: &mut Reader) -> Result<Request, Malformed> {
    let keyspace = r.string("keyspace")?;
    let key = r.bytes("key")?;
    let level = match r.varint("level")? {
        0 => Level::Keyspace,
        1 => Level::One,
        2 => Level::Quorum,
        3 => Level::All,
        LOCAL_ONE => Level::LocalOne,
        LOCAL_QUORUM => Level::LocalQuorum,
        EACH_QUORUM => Level::EachQuorum,
        count => Level::Count(u32::try_from(count - 4).map_err(|_| Malformed("level"))?),
    };
    let flags = r.u8("sloppiness")?;
    let may_be_retry = flags & MAY_BE_RETRY != 0;
    let sloppiness = match flags & !(MAY_BE_RETRY | HAS_STORE_BY | HAS_ENTRY | HAS_SESSION) {
        0 => Sloppiness::Keyspace,
        1 => Sloppiness::Strict,
        2 => Sloppiness::Sloppy,
        _ => return Err(Malformed("sloppiness")),
    };
    let entry = if flags & HAS_ENTRY == 0 { None } else { Some(NodeId(r.u64("entry")?)) };
    let timeout_ms = r.varint("timeout")?.checked_sub(1);
    let until = Uptime::read(r)?;
    let store_by_ms = if flags & HAS_STORE_BY == 0 { None } else { Some(r.varint("store by")?) };
    let retry_of_ms_ago = r.varint("retry")?.checked_sub(1);
    let session = match flags & HAS_SESSION {
        0 => None,
        _ => Some(Box::new(Session { contexts: read_contexts(r)?, primary_copies: r.varint_u32("copies")? })),
    };
    let operation = match r.u8("operation")? {
        1 => Operation::Get { want: read_want(r)?, at_least: Vec::new() },
        kind @ (2 | 11 | 13 | 14) => Operation::Put {
            value: r.bytes("value")?,
            content_type: read_optional(r)?,
            basis: read_basis(r)?,
            request_id: RequestId(r.array("request id")?),
            ttl_ms: r.varint("ttl")?.checked_sub(1),
            base: if matches!(kind, 11 | 14) { Some(r.bytes("base")?) } else { None },
            merge: if matches!(kind, 13 | 14) { read_options(r)? } else { MergeOptions::default() },
        },
        3 => Operation::Delete { basis: read_basis(r)?, request_id: RequestId(r.array("request id")?) },
        kind @ (4 | 15 | 18) => read_apply(r, kind)?,
        5 => Operation::Query { path: r.bytes("path")?, at_least: read_optional(r)?.into_iter().collect() },
        7 => Operation::Get { want: read_want(r)?, at_least: read_contexts(r)? },
        8 => Operation::Query { path: r.bytes("path")?, at_least: read_contexts(r)? },
        6 => Operation::Scan(Scan {
            sort: SortRange { from: r.bytes("from")?, to: r.bytes("to")? },
            backwards: r.u8("direction")? != 0,
            // A page that is sent over a link has the full item for each key.
            is_bare: false,
            // A scan with slots or a query is served by the node that receives it.
            slots: None,
            query: None,
            limit: r.varint_u32("limit")?,
            show: match r.varint("show")? {
                0 => Show::Keys,
                1 => Show::Counts,
                u64::MAX => Show::KeptCounts,
                bytes => Show::Values { bytes_max: u32::try_from(bytes - 2).map_err(|_| Malformed("show"))? },
            },
            page: read_optional(r)?,
            segment: Segment { index: r.varint_u32("segment")?, count: r.varint_u32("segments")? },
        }),
        9 => Operation::GetOutcome(WriteId::Request(RequestId(r.array("request id")?))),
        10 => Operation::GetOutcome(WriteId::Dot(read_dot(r)?)),
        kind @ (12 | 16 | 19 | 20) => Operation::Watch(Watch {
            sort: SortRange { from: r.bytes("from")?, to: r.bytes("to")? },
            cursor: r.bytes("cursor")?,
            wait_ms: r.varint_u32("wait")?,
            query: if matches!(kind, 16 | 20) { Some(r.bytes("query")?) } else { None },
            may_use_reserve: matches!(kind, 19 | 20),
        }),
        17 => Operation::FeedRead {
            query: read_optional(r)?,
            loggers: (0..r.count(8, "loggers")?)
                .map(|_| r.u64("logger").map(NodeId))
                .collect::<Result<_, _>>()?,
        },
        _ => return Err(Malformed("operation")),
    };
    Ok(Request {
        keyspace,
        key,
        level,
        sloppiness,
        timeout_ms,
        until,
        lead_ms: None,
        store_by_ms,
        entry,
        retry_of_ms_ago,
        may_be_retry,
        session,
        operation,
    })
}

fn with_condition(token: &Bytes) -> Bytes {
    let mut encoded = vec![UNLESS_REMOVED];
    encoded.extend_from_slice(token);
    Bytes::from(encoded)
}

/// Returns the token of a context that [`with_condition`] has encoded.
fn conditional_token(encoded: &Bytes) -> Option<Bytes> {
    encoded.starts_with(&[UNLESS_REMOVED]).then(|| encoded.slice(1..))
}

fn read_apply(r: &mut Reader, kind: u8) -> Result<Operation, Malformed> {
    let op = r.bytes("operation")?;
    let context = read_optional(r)?;
    let request_id = RequestId(r.array("request id")?);
    let mut options = if kind == 4 { ApplyOptions::default() } else { read_apply_options(r, kind == 18)? };
    let conditional = context.as_ref().and_then(conditional_token);
    options.unless_removed = conditional.is_some();
    Ok(Operation::Apply { op, context: conditional.or(context), request_id, options })
}

fn read_apply_options(r: &mut Reader, has_read_options: bool) -> Result<ApplyOptions, Malformed> {
    Ok(ApplyOptions {
        ttl_ms: r.varint("ttl")?.checked_sub(1),
        extend_ttl: r.flag("extend ttl")?,
        query: read_optional(r)?,
        require_read_quorum: has_read_options && r.flag("require read quorum")?,
        observed: if has_read_options { read_dots(r)? } else { Vec::new() },
        unless_removed: false,
    })
}

fn put_expiry(b: &mut BytesMut, expires_at: Option<Millis>) {
    b.varint(expires_at.map_or(0, |at| at.0.saturating_add(1)));
}

fn read_expiry(r: &mut Reader) -> Result<Option<Millis>, Malformed> {
    Ok(r.varint("expiry")?.checked_sub(1).map(Millis))
}

fn read_answer(r: &mut Reader) -> Result<QueryAnswer, Malformed> {
    Ok(QueryAnswer { presence: read_presence(r)?, result: r.bytes("result")?, expires_at: read_expiry(r)? })
}

fn read_want(r: &mut Reader) -> Result<Want, Malformed> {
    match r.u8("want")? {
        0 => Ok(Want::Resolved),
        1 => Ok(Want::Siblings),
        2 => Ok(Want::State),
        _ => Err(Malformed("want")),
    }
}

fn put_contexts(b: &mut BytesMut, contexts: &[Bytes]) {
    b.varint(contexts.len() as u64);
    contexts.iter().for_each(|context| b.bytes(context));
}

fn read_contexts(r: &mut Reader) -> Result<Vec<Bytes>, Malformed> {
    let count = r.count(1, "contexts")?;
    if count > AT_LEAST_MAX {
        return Err(Malformed("contexts"));
    }
    (0..count).map(|_| r.bytes("context")).collect()
}

fn put_basis(b: &mut BytesMut, basis: &Basis) {
    match basis {
        Basis::Unsaid => b.put_u8(0),
        Basis::Blind => b.put_u8(1),
        Basis::Context(token) => {
            b.put_u8(2);
            b.bytes(token);
        }
        Basis::Unchanged(token) => {
            b.put_u8(3);
            b.bytes(token);
        }
        Basis::Absent => b.put_u8(4),
        Basis::UnlessRemoved(token) => put_basis(b, &Basis::Context(with_condition(token))),
    }
}

fn read_basis(r: &mut Reader) -> Result<Basis, Malformed> {
    match r.u8("basis")? {
        0 => Ok(Basis::Unsaid),
        1 => Ok(Basis::Blind),
        2 => {
            let encoded = r.bytes("context")?;
            match conditional_token(&encoded) {
                Some(token) => Ok(Basis::UnlessRemoved(token)),
                None => Ok(Basis::Context(encoded)),
            }
        }
        3 => Ok(Basis::Unchanged(r.bytes("context")?)),
        4 => Ok(Basis::Absent),
        _ => Err(Malformed("basis")),
    }
}

pub(crate) fn put_optional(b: &mut BytesMut, bytes: Option<&Bytes>) {
    b.put_u8(u8::from(bytes.is_some()));
    if let Some(bytes) = bytes {
        b.bytes(bytes);
    }
}

pub(crate) fn read_optional(r: &mut Reader) -> Result<Option<Bytes>, Malformed> {
    match r.u8("option")? {
        0 => Ok(None),
        1 => Ok(Some(r.bytes("option")?)),
        _ => Err(Malformed("option")),
    }
}

fn put_text(b: &mut BytesMut, text: Option<&String>) {
    b.put_u8(u8::from(text.is_some()));
    if let Some(text) = text {
        b.bytes(text.as_bytes());
    }
}

fn read_text(r: &mut Reader) -> Result<Option<String>, Malformed> {
    match r.u8("option")? {
        0 => Ok(None),
        1 => Ok(Some(r.string("option")?)),
        _ => Err(Malformed("option")),
    }
}

pub(super) fn put_acks(b: &mut BytesMut, acks: &Acks) {
    b.varint(acks.replicas.len() as u64);
    acks.replicas.iter().for_each(|node| b.put_u64(node.0));
    b.varint(u64::from(acks.needed));
    let bit = |(place, node)| u8::from(acks.fallbacks.contains(node)) << place;
    let fallbacks = acks.replicas.iter().enumerate().take(NAMED_MAX).map(bit).sum::<u8>();
    b.put_u8(if fallbacks == 0 { 0 } else { FALLBACKS_NAMED | fallbacks });
}

/// Marks a byte as a bitmap of the fallback replicas.
const FALLBACKS_NAMED: u8 = 0x80;
/// The number of replicas that the bitmap covers.
const NAMED_MAX: usize = 7;

pub(super) fn read_acks(r: &mut Reader) -> Result<Acks, Malformed> {
    let count = r.count(8, "acks")?;
    let replicas: Vec<NodeId> = (0..count).map(|_| r.u64("ack").map(NodeId)).collect::<Result<_, _>>()?;
    let needed = r.varint_u32("needed")?;
    let fallbacks = r.u8("fallback replicas")?;
    let is_fallback = |place: usize| place < NAMED_MAX && fallbacks & 1 << place != 0;
    let fallbacks =
        replicas.iter().enumerate().filter(|(place, _)| is_fallback(*place)).map(|(_, node)| *node).collect();
    Ok(Acks { replicas, needed, fallbacks, under_replicated: None })
}

fn put_presence(b: &mut BytesMut, presence: Presence) {
    b.put_u8(match presence {
        Presence::NotFound => 0,
        Presence::Found => 1,
        Presence::Deleted => 2,
    });
}

fn read_presence(r: &mut Reader) -> Result<Presence, Malformed> {
    match r.u8("presence")? {
        0 => Ok(Presence::NotFound),
        1 => Ok(Presence::Found),
        2 => Ok(Presence::Deleted),
        _ => Err(Malformed("presence")),
    }
}

pub(super) fn put_outcome(b: &mut BytesMut, outcome: &Outcome) {
    match outcome {
        Outcome::Got(reply) => {
            b.put_u8(1);
            put_got(b, reply);
        }
        Outcome::Wrote(reply) => {
            b.put_u8(match (&reply.merge, &reply.answer) {
                (Some(_), _) => 8,
                (None, Some(_)) if reply.missed_read_quorum => 12,
                (None, None) if reply.missed_read_quorum => 11,
                (None, Some(_)) => 9,
                (None, None) => 2,
            });
            put_dot(b, reply.dot);
            b.bytes(&reply.context);
            put_acks(b, &reply.acks);
            b.varint(u64::from(reply.siblings));
            put_text(b, reply.unvalidated.as_ref());
            if let Some(merge) = &reply.merge {
                put_write_merge(b, merge);
            } else if let Some(answer) = &reply.answer {
                put_presence(b, answer.presence);
                b.bytes(&answer.result);
                put_expiry(b, answer.expires_at);
            }
        }
        Outcome::Queried(reply) => {
            b.put_u8(10);
            put_presence(b, reply.presence);
            b.bytes(&reply.result);
            put_expiry(b, reply.expires_at);
            b.bytes(&reply.context);
            put_resolution(b, &reply.resolution);
            put_acks(b, &reply.acks);
        }
        Outcome::Scanned(reply) => {
            b.put_u8(5);
            put_items(b, &reply.items());
            put_optional(b, reply.next.as_ref());
            reply.counts.put(b);
            b.bytes(&reply.sort.from);
            b.bytes(&reply.sort.to);
        }
        Outcome::LookedUp(OutcomeReply { effect, acks }) => {
            b.put_u8(6);
            let (kind, dot) = match *effect {
                WriteEffect::Unknown => (0, None),
                WriteEffect::Live(dot) => (1, Some(dot)),
                WriteEffect::Replaced(dot) => (2, Some(dot)),
            };
            b.put_u8(kind);
            dot.into_iter().for_each(|dot| put_dot(b, dot));
            put_acks(b, acks);
        }
        // `more` travels in the cursor.
        Outcome::Watched(WatchReply { items, cursor, reset, listing_done, more: _ }) => {
            b.put_u8(7);
            put_items(b, items);
            b.bytes(cursor);
            b.put_slice(&[u8::from(*reset), u8::from(*listing_done)]);
        }
        Outcome::Changes(_) | Outcome::Inspected(_) | Outcome::Imported(_) => {
            unreachable!("{NEVER_FORWARDED}")
        }
        Outcome::Failed(problem) => {
            b.put_u8(4);
            put_problem(b, problem);
        }
    }
}

pub(super) fn read_outcome(r: &mut Reader) -> Result<Outcome, Malformed> {
    Ok(match r.u8("outcome")? {
        1 => Outcome::Got(read_got(r, SIBLINGS_MAX)?),
        kind @ (2 | 8 | 9 | 11 | 12) => Outcome::Wrote(WriteReply {
            dot: read_dot(r)?,
            context: r.bytes("context")?,
            acks: read_acks(r)?,
            siblings: r.varint_u32("siblings")?,
            unvalidated: read_text(r)?,
            // The node that forwarded the write fills this in.
            durability: Durability::None,
            merge: if kind == 8 { Some(Box::new(read_write_merge(r)?)) } else { None },
            answer: if matches!(kind, 9 | 12) { Some(Box::new(read_answer(r)?)) } else { None },
            missed_read_quorum: matches!(kind, 11 | 12),
        }),
        kind @ (3 | 10) => Outcome::Queried(QueryReply {
            presence: read_presence(r)?,
            result: r.bytes("result")?,
            expires_at: if kind == 10 { read_expiry(r)? } else { None },
            context: r.bytes("context")?,
            resolution: read_resolution(r)?,
            acks: read_acks(r)?,
        }),
        6 => {
            let effect = match r.u8("effect")? {
                0 => WriteEffect::Unknown,
                1 => WriteEffect::Live(read_dot(r)?),
                2 => WriteEffect::Replaced(read_dot(r)?),
                _ => return Err(Malformed("effect")),
            };
            Outcome::LookedUp(OutcomeReply { effect, acks: read_acks(r)? })
        }
        4 => Outcome::Failed(read_problem(r)?),
        5 => {
            let pieces = read_items(r)?.into_iter().map(Piece::Item).collect();
            let next = read_optional(r)?;
            let counts = Counts::read(r)?;
            let sort = SortRange { from: r.bytes("from")?, to: r.bytes("to")? };
            Outcome::Scanned(ScanReply { pieces, next, counts, sort, ..ScanReply::default() })
        }
        7 => Outcome::Watched(WatchReply {
            items: read_items(r)?,
            cursor: r.bytes("cursor")?,
            reset: r.u8("reset")? != 0,
            listing_done: r.u8("listing")? != 0,
            more: false,
        }),
        _ => return Err(Malformed("outcome")),
    })
}

fn put_items(b: &mut BytesMut, items: &[Item]) {
    b.varint(items.len() as u64);
    for item in items {
        b.bytes(&item.key);
        match item.got.as_deref() {
            None => b.put_u8(0),
            Some(Ok(reply)) => {
                b.put_u8(1);
                put_got(b, reply);
            }
            Some(Err(problem)) => {
                b.put_u8(2);
                put_problem(b, problem);
            }
        }
    }
}

fn read_items(r: &mut Reader) -> Result<Vec<Item>, Malformed> {
    let count = r.count(2, "items")?;
    if count > SCAN_KEYS_MAX as usize {
        return Err(Malformed("items"));
    }
    let mut siblings_left = SIBLINGS_MAX;
    let mut item = |r: &mut Reader| {
        let key = r.bytes("key")?;
        let got = match r.u8("item")? {
            0 => None,
            1 => {
                let reply = read_got(r, siblings_left)?;
                siblings_left -= reply.siblings.len();
                Some(Ok(reply).into())
            }
            2 => Some(Err(read_problem(r)?).into()),
            _ => return Err(Malformed("item")),
        };
        Ok(Item { key, got })
    };
    (0..count).map(|_| item(r)).collect()
}

fn put_got(b: &mut BytesMut, reply: &GetReply) {
    put_presence(b, reply.presence);
    b.varint(reply.siblings.len() as u64);
    reply.siblings.iter().for_each(|sibling| put_sibling(b, sibling));
    b.bytes(&reply.context);
    put_resolution(b, &reply.resolution);
    put_acks(b, &reply.acks);
}

fn read_got(r: &mut Reader, siblings_max: usize) -> Result<GetReply, Malformed> {
    let presence = read_presence(r)?;
    let count = r.count(12, "siblings")?;
    if count > siblings_max {
        return Err(Malformed("siblings"));
    }
    let siblings = (0..count).map(|_| read_sibling(r)).collect::<Result<_, _>>()?;
    let context = r.bytes("context")?;
    Ok(GetReply { presence, siblings, context, resolution: read_resolution(r)?, acks: read_acks(r)? })
}

pub(crate) fn put_sibling(b: &mut BytesMut, sibling: &SiblingView) {
    put_optional(b, sibling.content.as_ref());
    b.varint(sibling.dots.len() as u64);
    sibling.dots.iter().for_each(|dot| put_dot(b, *dot));
    put_stamp(b, sibling.stamp);
    put_optional(b, sibling.content_type.as_ref());
    b.put_u8(u8::from(sibling.receipt.is_some()));
    if let Some(receipt) = &sibling.receipt {
        put_receipt(b, receipt);
    }
    put_expiry(b, sibling.expires_at);
    put_text(b, sibling.apart.as_ref());
    b.bytes(&sibling.context);
}

pub(super) fn read_dots(r: &mut Reader) -> Result<Vec<crate::base::id::Dot>, Malformed> {
    let count = r.count(9, "dots")?;
    (0..count).map(|_| read_dot(r)).collect()
}

pub(crate) fn read_sibling(r: &mut Reader) -> Result<SiblingView, Malformed> {
    Ok(SiblingView {
        content: read_optional(r)?,
        dots: read_dots(r)?,
        stamp: read_stamp(r)?,
        content_type: read_optional(r)?,
        receipt: match r.u8("receipt")? {
            0 => None,
            _ => Some(read_receipt(r)?),
        },
        expires_at: read_expiry(r)?,
        apart: read_text(r)?,
        context: r.bytes("context")?,
    })
}

fn put_resolution(b: &mut BytesMut, resolution: &Resolution) {
    match resolution {
        Resolution::NoneNeeded => b.put_u8(0),
        Resolution::Siblings => b.put_u8(1),
        Resolution::Resolved { plugin, epoch, report } => {
            b.put_u8(if report.is_some() { 4 } else { 2 });
            b.put_slice(&plugin.0);
            b.varint(*epoch);
            if let Some(report) = report {
                put_report(b, report);
            }
        }
        Resolution::Unresolved { cause, reason, plugin, epoch } => {
            b.put_u8(5);
            put_cause(b, *cause);
            b.bytes(reason.as_bytes());
            b.put_slice(&plugin.0);
            b.varint(*epoch);
        }
    }
}

fn read_resolution(r: &mut Reader) -> Result<Resolution, Malformed> {
    Ok(match r.u8("resolution")? {
        0 => Resolution::NoneNeeded,
        1 => Resolution::Siblings,
        kind @ (2 | 4) => Resolution::Resolved {
            plugin: PluginHash(r.array("plugin")?),
            epoch: r.varint("epoch")?,
            report: if kind == 4 { Some(Box::new(read_report(r)?)) } else { None },
        },
        kind @ (3 | 5) => Resolution::Unresolved {
            cause: if kind == 5 { read_cause(r)? } else { UnresolvedCause::Failed },
            reason: r.string("reason")?,
            plugin: PluginHash(r.array("plugin")?),
            epoch: r.varint("epoch")?,
        },
        _ => return Err(Malformed("resolution")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::request::Problem;

    fn decode_items(items: &[Item]) -> Result<usize, Malformed> {
        let mut encoded = BytesMut::new();
        put_items(&mut encoded, items);
        read_items(&mut Reader::new(encoded.freeze())).map(|items| items.len())
    }

    #[test]
    fn a_request_keeps_its_session() {
        let get = Operation::Get { want: Want::Resolved, at_least: vec!["named".into()] };
        let session = Some(Box::new(Session { contexts: vec!["a".into(), "b".into()], primary_copies: 2 }));
        let request = Request { session, ..Request::strict("k".into(), "key".into(), Level::One, get) };
        let mut encoded = BytesMut::new();
        put_request(&mut encoded, &request);
        assert_eq!(read_request(&mut Reader::new(encoded.freeze())), Ok(request));
    }

    #[test]
    fn operations_keep_their_options() {
        let dot = Dot { actor: ActorId(1), counter: 2 };
        for (require_read_quorum, observed) in [(false, vec![]), (true, vec![]), (false, vec![dot])] {
            let options = ApplyOptions { require_read_quorum, observed, ..ApplyOptions::default() };
            let operation =
                Operation::Apply { op: "+1".into(), context: None, request_id: RequestId([1; 16]), options };
            let mut request = Request::strict("k".into(), "key".into(), Level::One, operation);
            (request.retry_of_ms_ago, request.may_be_retry) = (Some(7), true);
            let mut encoded = BytesMut::new();
            put_request(&mut encoded, &request);
            assert_eq!(read_request(&mut Reader::new(encoded.freeze())), Ok(request));
        }
    }

    #[test]
    fn unless_removed_travels_in_the_context() {
        let (token, request_id) = (Bytes::from_static(b"token"), RequestId([1; 16]));
        let (basis, mut encoded) = (Basis::UnlessRemoved(token.clone()), BytesMut::new());
        put_basis(&mut encoded, &basis);
        assert_eq!(encoded[0], 2);
        assert_eq!(read_basis(&mut Reader::new(encoded.split().freeze())), Ok(basis));

        let options = ApplyOptions { unless_removed: true, ..ApplyOptions::default() };
        let operation = Operation::Apply { op: "+1".into(), context: Some(token), request_id, options };
        let request = Request::strict("k".into(), "key".into(), Level::One, operation);
        put_request(&mut encoded, &request);
        assert_eq!(read_request(&mut Reader::new(encoded.freeze())), Ok(request));
    }

    #[test]
    fn problems_keep_their_causes() {
        for problem in [Problem::plugin_timed_out(), Problem::forgotten(Acks::default())] {
            let (outcome, mut encoded) = (Outcome::Failed(problem), BytesMut::new());
            put_outcome(&mut encoded, &outcome);
            assert_eq!(read_outcome(&mut Reader::new(encoded.freeze())), Ok(outcome));
        }
    }

    #[test]
    fn short_forms_of_requests_are_decoded() {
        let request_id = RequestId([1; 16]);
        let put = |base| Operation::Put {
            value: "v".into(),
            content_type: None,
            basis: Basis::Blind,
            request_id,
            ttl_ms: None,
            base,
            merge: MergeOptions::default(),
        };
        let apply = |options| Operation::Apply { op: "o".into(), context: None, request_id, options };
        let with_id = |before: &[u8], after: &[u8]| [before, &request_id.0, after].concat();
        let forms = [
            (vec![1, 0], Operation::Get { want: Want::Resolved, at_least: Vec::new() }),
            (vec![5, 1, b'p', 1, 1, b'c'], Operation::Query { path: "p".into(), at_least: vec!["c".into()] }),
            (with_id(&[2, 1, b'v', 0, 1], &[0]), put(None)),
            (with_id(&[11, 1, b'v', 0, 1], &[0, 1, b'b']), put(Some("b".into()))),
            (with_id(&[4, 1, b'o', 0], &[]), apply(ApplyOptions::default())),
            (
                with_id(&[15, 1, b'o', 0], &[8, 0, 0]),
                apply(ApplyOptions { ttl_ms: Some(7), ..ApplyOptions::default() }),
            ),
        ];
        for (form, operation) in forms {
            // An empty keyspace and key, and no level, flags, timeout, deadline or retry.
            let mut reader = Reader::new([&[0; 7], &form[..]].concat().into());
            assert_eq!(read_request(&mut reader).map(|request| request.operation), Ok(operation));
            assert_eq!(reader.remaining(), 0);
        }
    }

    #[test]
    fn short_forms_of_outcomes_are_decoded() {
        let decode = |form: &'static [u8]| read_outcome(&mut Reader::new(form.into()));
        let unacknowledged = Problem::unacknowledged(None, Acks::default());
        assert_eq!(decode(&[4, 2, 0, 0, 0, 0]), Ok(Outcome::Failed(unacknowledged)));
        assert_eq!(decode(&[4, 11, 1, b'r']), Ok(Outcome::Failed(Problem::plugin_failed("r"))));
        let queried = decode(&[3, 1, 1, b'r', 0, 0, 0, 0, 0]);
        assert!(
            matches!(&queried, Ok(Outcome::Queried(QueryReply { result, expires_at: None, .. })) if result == "r"),
            "{queried:?}"
        );
    }

    #[test]
    fn contexts_are_limited() {
        let decode = |count: usize| {
            let mut encoded = BytesMut::new();
            encoded.varint(count as u64);
            encoded.put_bytes(0, count);
            read_contexts(&mut Reader::new(encoded.freeze())).map(|contexts| contexts.len())
        };
        assert_eq!(decode(AT_LEAST_MAX), Ok(AT_LEAST_MAX));
        assert_eq!(decode(AT_LEAST_MAX + 1), Err(Malformed("contexts")));
    }

    #[test]
    fn items_are_limited() {
        let items = vec![Item { key: Bytes::new(), got: None }; SCAN_KEYS_MAX as usize + 1];
        assert_eq!(decode_items(&items[1..]), Ok(SCAN_KEYS_MAX as usize));
        assert_eq!(decode_items(&items), Err(Malformed("items")));
    }

    #[test]
    fn siblings_are_limited_over_all_items() {
        let item = |count: usize| {
            let dot = Dot { actor: ActorId(1), counter: 1 };
            let reply = GetReply {
                presence: Presence::Found,
                siblings: vec![SiblingView::of(Bytes::new(), vec![dot], Default::default()); count],
                context: Bytes::new(),
                resolution: Resolution::Siblings,
                acks: Acks::default(),
            };
            Item { key: Bytes::new(), got: Some(Ok(reply).into()) }
        };
        assert_eq!(decode_items(&[item(2), item(2)]), Ok(2));
        assert_eq!(decode_items(&[item(2), item(SIBLINGS_MAX - 1)]), Err(Malformed("siblings")));
    }
}
