//! Binary encoding of the reason why a forwarded request failed.

use super::forward::{put_acks, read_acks, read_dots};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::{MissingRight, Right};
use crate::model::request::{Problem, UncertainCause, UnresolvedCause};
use crate::model::version::codec::{put_dot, read_dot};
use bytes::{BufMut, Bytes, BytesMut};

/// The names that [`Problem::TooLarge`] and [`Problem::InvalidArgument`] use, so that they can be decoded to
/// static strings.
const NAMES: [&str; 23] = [
    "item",
    "base",
    "key",
    "value",
    "context",
    "content type",
    "operation",
    "path",
    "keyspace",
    "level",
    "result",
    "reply",
    "request",
    "ttl_ms",
    "state",
    "limit",
    "from",
    "if_unchanged_since",
    "if_absent",
    "at_least",
    "request_id",
    "query",
    "extend_ttl",
];

fn put_name(b: &mut BytesMut, name: &str) {
    b.bytes(name.as_bytes());
}

fn read_name(r: &mut Reader) -> Result<&'static str, Malformed> {
    let name = r.string("name")?;
    Ok(NAMES.iter().find(|known| **known == name).copied().unwrap_or("request"))
}

pub(super) fn put_cause(b: &mut BytesMut, cause: UnresolvedCause) {
    match cause {
        UnresolvedCause::Failed => b.put_u8(1),
        UnresolvedCause::TimedOut => b.put_u8(2),
        UnresolvedCause::Pending => b.put_u8(3),
        UnresolvedCause::Compiling => b.put_u8(4),
    }
}

pub(super) fn read_cause(r: &mut Reader) -> Result<UnresolvedCause, Malformed> {
    match r.u8("cause")? {
        1 => Ok(UnresolvedCause::Failed),
        2 => Ok(UnresolvedCause::TimedOut),
        3 => Ok(UnresolvedCause::Pending),
        4 => Ok(UnresolvedCause::Compiling),
        _ => Err(Malformed("cause")),
    }
}

pub(super) fn put_problem(b: &mut BytesMut, problem: &Problem) {
    match problem {
        Problem::NotEnoughReplicas { needed, reachable, rebuilding } => {
            b.put_u8(1);
            b.varint(u64::from(*needed));
            b.varint(u64::from(*reachable));
            b.varint(u64::from(*rebuilding));
        }
        Problem::Uncertain { cause: UncertainCause::Forgotten, acks, .. } => {
            b.put_u8(30);
            put_acks(b, acks);
        }
        Problem::Uncertain { cause: UncertainCause::Unacknowledged, dot, context, acks } => {
            b.put_u8(26);
            b.put_u8(u8::from(dot.is_some()));
            if let Some(dot) = dot {
                put_dot(b, *dot);
            }
            put_acks(b, acks);
            b.bytes(context);
        }
        Problem::SiblingLimit { siblings, limit, size_bytes, limit_bytes, context } => {
            b.put_u8(3);
            b.varint(u64::from(*siblings));
            b.varint(u64::from(*limit));
            b.varint(*size_bytes);
            b.varint(*limit_bytes);
            b.bytes(context);
        }
        Problem::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context } => {
            b.put_u8(20);
            b.varint(u64::from(*operands));
            b.varint(u64::from(*operands_max));
            b.varint(*size_bytes);
            b.varint(*size_bytes_max);
            b.bytes(context);
        }
        Problem::Stale { missing } => {
            b.put_u8(21);
            b.varint(missing.len() as u64);
            missing.iter().for_each(|dot| put_dot(b, *dot));
        }
        Problem::Changed { context, is_conclusive } => {
            b.put_u8(if *is_conclusive { 29 } else { 25 });
            b.bytes(context);
        }
        Problem::DiskFull { node } => {
            b.put_u8(22);
            b.bytes(node.as_bytes());
        }
        Problem::MissingRight(MissingRight { principal, right, keyspace }) => {
            b.put_u8(24);
            [principal.as_str(), right.name(), keyspace].iter().for_each(|text| b.bytes(text.as_bytes()));
        }
        Problem::TooLarge { what, size_bytes, limit_bytes } => {
            b.put_u8(4);
            put_name(b, what);
            b.varint(*size_bytes);
            b.varint(*limit_bytes);
        }
        Problem::InvalidValue { kind, reason } => {
            b.put_u8(5);
            b.bytes(kind.as_bytes());
            b.bytes(reason.as_bytes());
        }
        Problem::ContextRequired => b.put_u8(6),
        Problem::UnknownSeal => b.put_u8(27),
        Problem::InvalidContext { forged } => {
            b.put_u8(7);
            b.put_u8(u8::from(*forged));
        }
        Problem::UnknownKeyspace { keyspace } => {
            b.put_u8(8);
            b.bytes(keyspace.as_bytes());
        }
        Problem::Overloaded { retry_after_ms } => {
            b.put_u8(9);
            b.varint(u64::from(*retry_after_ms));
        }
        Problem::InvalidArgument { field, reason } => {
            b.put_u8(10);
            put_name(b, field);
            b.bytes(reason.as_bytes());
        }
        Problem::Unresolved { cause, reason } => {
            b.put_u8(31);
            put_cause(b, *cause);
            b.bytes(reason.as_bytes());
        }
        Problem::ClockSkew { node, ahead_ms } => {
            b.put_u8(12);
            b.bytes(node.as_bytes());
            b.put_i64(*ahead_ms);
        }
        Problem::Storage { reason } => {
            b.put_u8(13);
            b.bytes(reason.as_bytes());
        }
        Problem::KeyTooHot { limit_per_s, retry_after_ms } => {
            b.put_u8(14);
            b.varint(u64::from(*limit_per_s));
            b.varint(u64::from(*retry_after_ms));
        }
        Problem::BaseNeeded => b.put_u8(28),
        Problem::Late => b.put_u8(15),
        Problem::RequestIdReused => b.put_u8(16),
        Problem::NotServing { node } => {
            b.put_u8(23);
            b.bytes(node.as_bytes());
        }
    }
}

pub(super) fn read_problem(r: &mut Reader) -> Result<Problem, Malformed> {
    Ok(match r.u8("problem")? {
        1 => Problem::NotEnoughReplicas {
            needed: r.varint_u32("needed")?,
            reachable: r.varint_u32("reachable")?,
            rebuilding: r.varint_u32("rebuilding")?,
        },
        kind @ (2 | 26) => {
            let dot = if r.u8("dot")? == 0 { None } else { Some(read_dot(r)?) };
            let acks = read_acks(r)?;
            let context = if kind == 26 { r.bytes("context")? } else { Bytes::new() };
            Problem::Uncertain { cause: UncertainCause::Unacknowledged, dot, context, acks }
        }
        30 => Problem::forgotten(read_acks(r)?),
        3 => Problem::SiblingLimit {
            siblings: r.varint_u32("siblings")?,
            limit: r.varint_u32("limit")?,
            size_bytes: r.varint("size")?,
            limit_bytes: r.varint("limit")?,
            context: r.bytes("context")?,
        },
        20 => Problem::OperandLimit {
            operands: r.varint_u32("operands")?,
            operands_max: r.varint_u32("limit")?,
            size_bytes: r.varint("size")?,
            size_bytes_max: r.varint("limit")?,
            context: r.bytes("context")?,
        },
        21 => Problem::Stale { missing: read_dots(r)? },
        25 => Problem::Changed { context: r.bytes("context")?, is_conclusive: false },
        29 => Problem::Changed { context: r.bytes("context")?, is_conclusive: true },
        22 => Problem::DiskFull { node: r.string("node")? },
        23 => Problem::NotServing { node: r.string("node")? },
        24 => {
            let principal = r.string("principal")?;
            let name = r.string("right")?;
            let right = Right::ALL.into_iter().find(|right| right.name() == name);
            let right = right.ok_or(Malformed("right"))?;
            Problem::MissingRight(MissingRight { principal, right, keyspace: r.string("keyspace")? })
        }
        4 => Problem::TooLarge {
            what: read_name(r)?,
            size_bytes: r.varint("size")?,
            limit_bytes: r.varint("limit")?,
        },
        5 => Problem::InvalidValue { kind: r.string("kind")?, reason: r.string("reason")? },
        6 => Problem::ContextRequired,
        27 => Problem::UnknownSeal,
        7 => Problem::InvalidContext { forged: r.u8("forged")? != 0 },
        8 => Problem::UnknownKeyspace { keyspace: r.string("keyspace")? },
        9 => Problem::Overloaded { retry_after_ms: r.varint_u32("retry")? },
        10 => Problem::InvalidArgument { field: read_name(r)?, reason: r.string("reason")? },
        11 => Problem::plugin_failed(r.string("reason")?),
        31 => Problem::Unresolved { cause: read_cause(r)?, reason: r.string("reason")? },
        12 => Problem::ClockSkew { node: r.string("node")?, ahead_ms: r.u64("ahead")?.cast_signed() },
        13 => Problem::Storage { reason: r.string("reason")? },
        14 => {
            Problem::KeyTooHot { limit_per_s: r.varint_u32("limit")?, retry_after_ms: r.varint_u32("retry")? }
        }
        28 => Problem::BaseNeeded,
        15 => Problem::Late,
        16 => Problem::RequestIdReused,
        _ => return Err(Malformed("problem")),
    })
}
