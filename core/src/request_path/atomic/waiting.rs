//! A request for an atomic key, validated and waiting for a round.

use crate::base::id::Millis;
use crate::model::request::{Acks, Basis, Operation, Problem, Request, Want, WriteId};
use crate::model::target::Target;
use crate::model::version::{Acceptor, Ballot, Content, RequestMark};
use crate::request_path::admitted::Admitted;
use crate::request_path::attempt::Attempt;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) struct Waiting {
    pub(super) origin: Origin,
    /// The request as it came, in case it must be routed again.
    pub(super) request: Request,
    pub(super) storage_key: Bytes,
    pub(super) deadline: Millis,
    /// Whether the request should leave rounds that write to the key's first primary.
    pub(super) has_other_proposer: bool,
    pub(super) intent: Intent,
    /// The size of a majority when the request came.
    needed: u32,
}

/// What a request wants.
pub(super) enum Intent {
    Get(Want),
    LookUp(WriteId),
    Write(Write),
}

/// A put or a delete.
pub(super) struct Write {
    pub(super) content: Content,
    pub(super) content_type: Option<Bytes>,
    pub(super) ttl_ms: Option<u64>,
    pub(super) condition: Condition,
    pub(super) mark: RequestMark,
    /// The node's uptime from which the write must not be proposed, because its client may have given up.
    pub(super) until_ms: u64,
    /// Whether the client may have sent the write before.
    pub(super) may_be_retry: bool,
    /// For a client's retry, the time of its first attempt, if the client knows it.
    pub(super) first_attempt: Option<Millis>,
    /// The ballot in which this node first asked replicas to accept the write.
    pub(super) first_ballot: Option<Ballot>,
}

/// When a write may take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    /// The key has no value.
    Absent,
    /// The key has the value of this revision.
    Revision(Ballot),
}

impl Waiting {
    pub(super) fn new(
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: &Admitted,
        request: Request,
        has_other_proposer: bool,
    ) -> Result<Waiting, Problem> {
        let intent = match &request.operation {
            Operation::Get { want, at_least } => {
                // Every get is at least as new as any context.
                for token in at_least {
                    cluster_view.verify_context_token(&admitted.target, token)?;
                }
                ctx.counters.reads += 1;
                Intent::Get(*want)
            }
            Operation::GetOutcome(write) => Intent::LookUp(*write),
            _ => Intent::Write(Write::new(ctx, cluster_view, admitted, &request)?),
        };
        Ok(Waiting {
            origin: admitted.origin,
            request,
            storage_key: admitted.target.storage_key.clone(),
            deadline: admitted.deadline,
            has_other_proposer,
            intent,
            needed: admitted.required.needed,
        })
    }

    /// Returns whether a replica may have accepted the request's write.
    pub(super) fn was_proposed(&self) -> bool {
        matches!(&self.intent, Intent::Write(write) if write.first_ballot.is_some())
    }

    pub(super) fn uncertain(&self, ctx: &mut StepContext) -> Problem {
        ctx.counters.uncertain += 1;
        let acks = Acks { needed: self.needed, ..Acks::default() };
        Problem::unacknowledged(None, acks)
    }
}

impl Write {
    fn new(
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: &Admitted,
        request: &Request,
    ) -> Result<Write, Problem> {
        let target = &admitted.target;
        let (content, content_type, ttl_ms, basis, request_id) = match &request.operation {
            Operation::Put { value, content_type, basis, request_id, ttl_ms, .. } => {
                let ttl_ms = ttl_ms.or(target.entry.settings.ttl_ms).filter(|ttl_ms| *ttl_ms > 0);
                (Content::Value(value.clone()), content_type.clone(), ttl_ms, basis, request_id)
            }
            Operation::Delete { basis: Basis::Absent, .. } => {
                let reason = "cannot be used with a delete".to_owned();
                return Err(Problem::InvalidArgument { field: "if_absent", reason });
            }
            Operation::Delete { basis, request_id } => (Content::Tombstone, None, None, basis, request_id),
            Operation::Query { .. } => {
                let reason = "queries need a lattice keyspace with a replicated type".to_owned();
                return Err(Problem::InvalidArgument { field: "path", reason });
            }
            _ => {
                let reason = "operations need a lattice keyspace with a replicated type".to_owned();
                return Err(Problem::InvalidArgument { field: "operation", reason });
            }
        };
        let condition = Condition::of(cluster_view, target, basis)?;
        let mut fingerprint = 0;
        if let Some(value) = content.value() {
            cluster_view.check_disk_space(target, admitted.need, false)?;
            fingerprint =
                xxh3_64_with_seed(value, xxh3_64_with_seed(content_type.as_deref().unwrap_or_default(), 1));
        }
        let membership = cluster_view.membership;
        if ttl_ms.is_some() {
            cluster_view.check_clock_for_ttl(ctx)?;
        }
        ctx.counters.writes += 1;
        let attempt = Attempt::new(request, *request_id, fingerprint);
        Ok(Write {
            content,
            content_type,
            ttl_ms,
            condition,
            mark: attempt.mark(),
            until_ms: membership.store_by_ms(request, ctx.now, admitted.deadline),
            may_be_retry: attempt.may_be_retry,
            first_attempt: attempt.first_sent_at(cluster_view.sent_at(ctx, request, admitted.deadline)),
            first_ballot: None,
        })
    }
}

impl Condition {
    pub(super) fn holds(self, state: &Acceptor) -> bool {
        let current = state.value().map(|(revision, _)| revision);
        match self {
            Condition::Always => true,
            Condition::Absent => current.is_none(),
            Condition::Revision(base) => current == Some(base),
        }
    }

    /// Returns the condition of a write. A plain context is one too, because an atomic key has no siblings.
    fn of(cluster_view: &ClusterView, target: &Target, basis: &Basis) -> Result<Condition, Problem> {
        match basis {
            Basis::Blind => Ok(Condition::Always),
            Basis::Absent => Ok(Condition::Absent),
            Basis::Unsaid => Err(Problem::ContextRequired),
            Basis::Context(token) | Basis::Unchanged(token) | Basis::UnlessRemoved(token) => {
                let context = cluster_view.verify_context_token(target, token)?;
                Ok(match context.seen.spans().first() {
                    Some(span) if !context.saw_no_value() => {
                        Condition::Revision(Ballot { term: span.actor.0, number: span.upto })
                    }
                    _ => Condition::Absent,
                })
            }
        }
    }
}
