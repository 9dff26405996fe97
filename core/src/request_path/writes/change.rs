//! The change that a write makes to its key, and the checks of a request against its keyspace's policy.

use crate::base::id::{ActorId, Millis};
use crate::model::catalog::Policy;
use crate::model::request::{ApplyOptions, Basis, Operation, Problem};
use crate::model::target::Target;
use crate::model::version::{Content, Context, DotSet, Parent, Receipt, RequestMark, Shown, Stamp, Version};
use crate::request_path::cluster_view::ClusterView;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// What a write does to a key.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// Stores a value. `base` is the value that the client had read, if it sent that.
    Put {
        value: Bytes,
        content_type: Option<Bytes>,
        receipt: Option<Receipt>,
        expires_at: Option<Millis>,
        base: Option<Bytes>,
    },
    /// Stores a tombstone. It has a receipt if it comes from a resolution.
    Delete { receipt: Option<Receipt> },
    /// Applies an operation to a replicated type. `ttl_ms` is for a value that it creates and, with `extend_ttl`, for
    /// one that exists. `None` means no expiry.
    Op { body: Bytes, ttl_ms: Option<u64>, extend_ttl: bool, query: Option<Bytes> },
    /// Stores the value unchanged, under a dot that stands for `did`, the writes of these dead actors.
    Checkpoint { actors: Vec<ActorId>, did: DotSet },
}

impl Change {
    /// Returns a hash of what the request does, excluding its context, to detect a reused request id. It is
    /// unkeyed, because a client that makes two of its requests collide harms only itself.
    pub(super) fn fingerprint(&self) -> u64 {
        match self {
            Change::Put { value, content_type, .. } => {
                let content_type = content_type.as_deref().unwrap_or_default();
                xxh3_64_with_seed(value, 1) ^ xxh3_64_with_seed(content_type, 2).rotate_left(1)
            }
            Change::Delete { .. } => 3,
            Change::Op { body, query, .. } => {
                xxh3_64_with_seed(body, 4) ^ query.as_ref().map_or(0, |path| xxh3_64_with_seed(path, 5))
            }
            Change::Checkpoint { .. } => 0,
        }
    }

    /// Returns whether the change has a time to live.
    pub(super) fn has_ttl(&self) -> bool {
        matches!(self, Change::Put { expires_at: Some(_), .. } | Change::Op { ttl_ms: Some(_), .. })
    }

    /// Returns the version that a put or delete stores, and moves the value into it.
    pub(super) fn take_version(&mut self, stamp: Stamp, request: Option<RequestMark>) -> Version {
        let (content, content_type, receipt, expires_at) = match self {
            Change::Put { value, content_type, receipt, expires_at, .. } => {
                (Content::Value(std::mem::take(value)), content_type.take(), receipt.take(), *expires_at)
            }
            Change::Delete { receipt } => (Content::Tombstone, None, receipt.take(), None),
            Change::Op { .. } | Change::Checkpoint { .. } => unreachable!("a lattice has no versions"),
        };
        Version {
            content,
            stamp,
            content_type,
            request,
            receipt,
            expires_at,
            created: Millis(0),
            ancestry: None,
            log: None,
        }
    }
}

/// Checks a write's basis against the keyspace's policy. Returns its context, or `None` for a blind write.
pub(super) fn context_of(
    cluster_view: &ClusterView,
    target: &Target,
    basis: &Basis,
    change: &Change,
    is_patch: bool,
) -> Result<Option<Context>, Problem> {
    let policy = &target.entry.settings.policy;
    if matches!(change, Change::Op { .. }) {
        if !matches!(policy, Policy::Lattice(_)) {
            let reason = "operations need a lattice keyspace with a replicated type".to_owned();
            return Err(Problem::InvalidArgument { field: "operation", reason });
        }
        return match basis {
            Basis::Context(token) => cluster_view.verify_context_token(target, token).map(Some),
            _ => Ok(None),
        };
    }
    let is_delete = matches!(change, Change::Delete { .. });
    if basis.is_condition() && matches!(policy, Policy::Lattice(_)) {
        let field = if *basis == Basis::Absent { "if_absent" } else { "if_unchanged_since" };
        let reason =
            "a lattice keyspace does not support conditional writes, because it joins values instead \
             of overwriting them"
                .to_owned();
        return Err(Problem::InvalidArgument { field, reason });
    }
    match basis {
        Basis::Absent if is_delete => {
            let reason = "cannot be used with a delete".to_owned();
            Err(Problem::InvalidArgument { field: "if_absent", reason })
        }
        Basis::Absent => Ok(None),
        Basis::Context(token) | Basis::Unchanged(token) | Basis::UnlessRemoved(token) => {
            // Any timestamp is accepted, because only nodes create contexts. A client that saw one far in the
            // future writes above it.
            let context = cluster_view.verify_context_token(target, token)?;
            let is_from_patch = context.requires.is_some() && context.parent.is_none();
            if is_from_patch && !(is_patch || is_delete || basis.is_condition()) {
                // The put would be merged as a new document, and so could remove nothing.
                let reason = "is from the reply to a patch or a repeated update, which did not show the document; read the key before a put";
                return Err(Problem::InvalidArgument { field: "context", reason: reason.into() });
            }
            Ok(Some(context))
        }
        Basis::Unsaid if is_patch => Ok(None),
        Basis::Blind if is_patch => Err(Problem::ContextRequired),
        Basis::Blind if !is_delete || *policy == Policy::Lww => Ok(None),
        Basis::Unsaid if !is_delete && matches!(policy, Policy::Lattice(_)) => Ok(None),
        Basis::Blind | Basis::Unsaid => Err(Problem::ContextRequired),
    }
}

/// Returns a context that stands in for the missing or invalid one of a document's put, or else `problem`. The put's base
/// says what it changes, so a device can still save its edit after the keyspace was restored or its token key retired.
pub(super) fn context_of_base(
    cluster_view: &ClusterView,
    target: &Target,
    operation: &Operation,
    problem: Problem,
) -> Result<Option<Context>, Problem> {
    let Operation::Put { basis, request_id, base, merge, .. } = operation else { return Err(problem) };
    if operation.is_checked() || merge.refuse_overlap || !cluster_view.merges_at_write(&target.entry) {
        return Err(problem);
    }
    let (origin, could_have_base) = match (basis, &problem) {
        (Basis::Context(token), Problem::InvalidContext { .. }) => (&token[..], Context::names_value(token)),
        (Basis::Unsaid, Problem::ContextRequired) => (&request_id.0[..], false),
        _ => return Err(problem),
    };
    match base {
        Some(base) => {
            Ok(Some(Context { parent: Some(Box::new(Parent::of_base(base, origin))), ..Context::default() }))
        }
        None if could_have_base && merge.can_send_base => Err(Problem::BaseNeeded),
        None => Err(problem),
    }
}

/// Checks that a put's base is the value that its context was issued with.
pub(super) fn check_base(context: Option<&Context>, change: &Change) -> Result<(), Problem> {
    let Change::Put { base: Some(base), .. } = change else { return Ok(()) };
    let reason = match context.and_then(|context| context.parent.as_ref()).map(|parent| parent.shown) {
        Some(shown) if shown == Shown::of(Some(base)) => return Ok(()),
        // The base is the client's own resolution of the siblings that it read.
        Some(Shown::Unknown) if context.is_some_and(|context| context.merges_at_write) => return Ok(()),
        Some(Shown::Value(_)) => "is not the value that was returned with the context",
        _ => "needs the context of a get that returned exactly one value and set accepts_base",
    };
    Err(Problem::InvalidArgument { field: "base", reason: reason.to_owned() })
}

/// Returns the time to live of a write that asks for `ttl_ms`, or `None` if its value never expires.
pub(super) fn time_to_live(target: &Target, ttl_ms: Option<u64>) -> Option<u64> {
    ttl_ms.or(target.entry.settings.ttl_ms).filter(|ttl_ms| *ttl_ms > 0)
}

/// Returns the change that an operation makes.
pub(super) fn of_operation(
    target: &Target,
    body: Bytes,
    ApplyOptions { ttl_ms, extend_ttl, query, .. }: ApplyOptions,
) -> Result<Change, Problem> {
    if extend_ttl && ttl_ms.or(target.entry.settings.ttl_ms).is_none() {
        let reason = "needs a time to live, of the operation or of its keyspace".to_owned();
        return Err(Problem::InvalidArgument { field: "extend_ttl", reason });
    }
    Ok(Change::Op { body, ttl_ms: time_to_live(target, ttl_ms), extend_ttl, query })
}
