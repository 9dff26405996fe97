//! What a write is to do to its key, and what of a client's request its keyspace allows.
//!
//! In: the parts of a request. Out: a change, the context that it is based on, or why the request is wrong. Absent: states
//! (`apply`).

use crate::catalog::Policy;
use crate::draft::Issued;
use crate::id::{ActorId, Millis};
use crate::request::{Basis, Problem};
use crate::sight::Sight;
use crate::target::Target;
use crate::version::{Content, Context, DotSet, Kind, Receipt, RequestMark, Stamp, Version};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// What a write does to a key.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// A value.
    Put { value: Bytes, content_type: Option<Bytes>, receipt: Option<Receipt>, expires_at: Option<Millis> },
    /// A tombstone; with a receipt where a resolution says so.
    Delete { receipt: Option<Receipt> },
    /// A replicated type's operation.
    Op(Bytes),
    /// The value as it is, under a dot that stands for what these actors did.
    Seal { actors: Vec<ActorId>, did: DotSet },
    /// A retry: the write is there and has this dot.
    Again(Issued),
}

impl Change {
    /// Tells one request from another that comes with its id: by what it does, not by what it had seen. The hash is
    /// no secret: a client that makes two of its requests look alike harms itself alone.
    pub(super) fn fingerprint(&self) -> u64 {
        match self {
            Change::Put { value, content_type, .. } => {
                let content_type = content_type.as_deref().unwrap_or_default();
                xxh3_64_with_seed(value, 1) ^ xxh3_64_with_seed(content_type, 2).rotate_left(1)
            }
            Change::Delete { .. } => 3,
            Change::Op(op) => xxh3_64_with_seed(op, 4),
            Change::Seal { .. } | Change::Again(_) => 0,
        }
    }

    /// Whether a clock orders the change among others, or ends its value.
    pub(super) fn needs_clock(&self, policy: &Policy) -> bool {
        let expires = matches!(self, Change::Put { expires_at: Some(_), .. });
        expires || *policy == Policy::Lww
    }

    /// The version that a put or a delete stores. The value moves into the version.
    pub(super) fn take_version(&mut self, stamp: Stamp, request: Option<RequestMark>) -> Option<Version> {
        let (content, content_type, receipt, expires_at) = match self {
            Change::Put { value, content_type, receipt, expires_at } => {
                (Content::Value(std::mem::take(value)), content_type.take(), receipt.take(), *expires_at)
            }
            Change::Delete { receipt } => (Content::Tombstone, None, receipt.take(), None),
            Change::Op(_) | Change::Seal { .. } | Change::Again(_) => return None,
        };
        Some(Version { content, stamp, content_type, request, receipt, expires_at })
    }
}

/// What a write is based on, judged by the keyspace's policy; None: the write is blind.
pub(super) fn context_of(
    sight: &Sight,
    target: &Target,
    basis: &Basis,
    change: &Change,
) -> Result<Option<Context>, Problem> {
    let policy = &target.entry.settings.policy;
    if matches!(change, Change::Op(_)) {
        if !matches!(policy, Policy::Lattice(_)) {
            let reason = "operations need a lattice keyspace with a replicated type".to_owned();
            return Err(Problem::InvalidArgument { field: "operation", reason });
        }
        return match basis {
            Basis::Context(token) => sight.opened(target, token).map(Some),
            _ => Ok(None),
        };
    }
    let is_delete = matches!(change, Change::Delete { .. });
    if basis.is_condition() && matches!(policy, Policy::Lattice(_)) {
        let field = if *basis == Basis::Absent { "if_absent" } else { "if_unchanged_since" };
        let reason =
            "a lattice joins what it is given and overwrites nothing: it takes no conditions".to_owned();
        return Err(Problem::InvalidArgument { field, reason });
    }
    match basis {
        Basis::Absent if is_delete => {
            let reason = "what is absent cannot be deleted".to_owned();
            Err(Problem::InvalidArgument { field: "if_absent", reason })
        }
        Basis::Absent => Ok(None),
        Basis::Context(token) | Basis::Unchanged(token) => {
            // Any stamp is taken: only nodes make contexts. A client that has seen a stamp from far ahead writes above it.
            sight.opened(target, token).map(Some)
        }
        Basis::Blind if !is_delete || *policy == Policy::Lww => Ok(None),
        Basis::Unsaid if !is_delete && matches!(policy, Policy::Lattice(_)) => Ok(None),
        Basis::Blind | Basis::Unsaid => Err(Problem::ContextRequired),
    }
}

/// When the value of a put that is made `now` expires.
pub(super) fn expiry(now: Millis, target: &Target, ttl_ms: Option<u64>) -> Result<Option<Millis>, Problem> {
    let settings = &target.entry.settings;
    if ttl_ms.is_some_and(|ttl_ms| ttl_ms > 0) && settings.policy.kind() == Kind::Lattice {
        let reason = "a lattice's value is the join of many puts and does not expire".to_owned();
        return Err(Problem::InvalidArgument { field: "ttl_ms", reason });
    }
    Ok(ttl_ms.or(settings.ttl_ms).filter(|ttl_ms| *ttl_ms > 0).map(|ttl_ms| now.after(ttl_ms)))
}
