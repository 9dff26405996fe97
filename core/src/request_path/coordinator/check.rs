//! Validates the sizes and counts in a request. Checks that depend on the keyspace happen later.

use super::scan;
use crate::base::key;
use crate::base::limits::RECORD_BYTES_MAX;
use crate::model::catalog::TTL_MS_MAX;
use crate::model::request::{
    AT_LEAST_MAX, Basis, CONTENT_TYPE_BYTES_MAX, Changes, FEED_SEGMENTS_MAX, KEY_BYTES_MAX, OBSERVED_MAX,
    OPERATION_BYTES_MAX, Operation, Problem, Request, Scan, VALUE_BYTES_MAX, WATCH_WAIT_MS_MAX, Watch,
};
use crate::model::version::context::CONTEXT_BYTES_MAX;
use bytes::Bytes;

pub(super) fn check(request: &Request) -> Result<(), Problem> {
    limit("key", key::size_bytes(&request.key), KEY_BYTES_MAX)?;
    if let Operation::Scan(scan) = &request.operation {
        return scan::check(&request.key, scan);
    }
    if let Operation::Changes(changes) = &request.operation {
        return check_changes(changes);
    }
    if request.key.is_empty() {
        return Err(Problem::InvalidArgument { field: "key", reason: "must not be empty".into() });
    }
    if let Some(session) = &request.session {
        check_contexts("session", &session.contexts)?;
    }
    match &request.operation {
        Operation::Scan(_) | Operation::Changes(_) | Operation::GetOutcome(_) | Operation::Inspect => {}
        Operation::FeedRead { query, .. } => check_query(query.as_ref())?,
        Operation::Import { record } => {
            limit("state", record.head.len() + record.body.len(), RECORD_BYTES_MAX)?
        }
        Operation::Watch(watch) => check_watch(&request.key, watch)?,
        Operation::Get { at_least, .. } => check_contexts("at_least", at_least)?,
        Operation::Put { value, content_type, basis, ttl_ms, base, .. } => {
            limit("base", base.as_ref().map_or(0, Bytes::len), VALUE_BYTES_MAX)?;
            limit("value", value.len(), VALUE_BYTES_MAX)?;
            limit("content type", content_type.as_ref().map_or(0, Bytes::len), CONTENT_TYPE_BYTES_MAX)?;
            check_basis(basis)?;
            check_ttl(*ttl_ms)?;
        }
        Operation::Delete { basis, .. } => check_basis(basis)?,
        Operation::Apply { op, context, options, .. } => {
            check_ttl(options.ttl_ms)?;
            check_query(options.query.as_ref())?;
            if options.observed.len() > OBSERVED_MAX {
                let reason = format!("must have at most {OBSERVED_MAX} dots, got {}", options.observed.len());
                return Err(Problem::InvalidArgument { field: "observed", reason });
            }
            limit("operation", op.len(), OPERATION_BYTES_MAX)?;
            limit("context", context.as_ref().map_or(0, Bytes::len), CONTEXT_BYTES_MAX)?;
        }
        Operation::Query { path, at_least } => {
            limit("path", path.len(), OPERATION_BYTES_MAX)?;
            check_contexts("at_least", at_least)?;
        }
    }
    Ok(())
}

fn check_ttl(ttl_ms: Option<u64>) -> Result<(), Problem> {
    if let Some(ttl_ms) = ttl_ms.filter(|ttl_ms| *ttl_ms > TTL_MS_MAX) {
        let reason = format!("must be at most {TTL_MS_MAX}, got {ttl_ms}");
        return Err(Problem::InvalidArgument { field: "ttl_ms", reason });
    }
    Ok(())
}

pub(super) fn check_query(path: Option<&Bytes>) -> Result<(), Problem> {
    limit("query", path.map_or(0, Bytes::len), OPERATION_BYTES_MAX)
}

fn check_long_poll(cursor: &Bytes, wait_ms: u32, query: Option<&Bytes>) -> Result<(), Problem> {
    check_query(query)?;
    if wait_ms > WATCH_WAIT_MS_MAX {
        let reason = format!("must be at most {WATCH_WAIT_MS_MAX}, got {wait_ms}");
        return Err(Problem::InvalidArgument { field: "wait_ms", reason });
    }
    limit("cursor", cursor.len(), CONTEXT_BYTES_MAX)
}

fn check_changes(Changes { cursor, segment, limit, wait_ms, query, .. }: &Changes) -> Result<(), Problem> {
    check_long_poll(cursor, *wait_ms, query.as_ref())?;
    scan::check_segment(*segment, FEED_SEGMENTS_MAX)?;
    scan::check(&[], &Scan { limit: *limit, ..Scan::default() })
}

fn check_watch(partition: &[u8], Watch { sort, cursor, wait_ms, query, .. }: &Watch) -> Result<(), Problem> {
    check_long_poll(cursor, *wait_ms, query.as_ref())?;
    if sort.is_empty() {
        return Err(Problem::InvalidArgument {
            field: "sort_to",
            reason: "the range contains no sort key".into(),
        });
    }
    if sort.is_single() {
        limit("key", partition.len() + sort.from.len(), KEY_BYTES_MAX)?;
    }
    scan::check(partition, &Scan { sort: sort.clone(), limit: 1, ..Scan::default() })
}

fn check_contexts(field: &'static str, tokens: &[Bytes]) -> Result<(), Problem> {
    if tokens.len() > AT_LEAST_MAX {
        let reason = format!("must be at most {AT_LEAST_MAX} contexts, got {}", tokens.len());
        return Err(Problem::InvalidArgument { field, reason });
    }
    tokens.iter().try_for_each(|token| limit("context", token.len(), CONTEXT_BYTES_MAX))
}

fn check_basis(basis: &Basis) -> Result<(), Problem> {
    match basis {
        Basis::Context(token) | Basis::Unchanged(token) | Basis::UnlessRemoved(token) => {
            limit("context", token.len(), CONTEXT_BYTES_MAX)
        }
        Basis::Absent | Basis::Blind | Basis::Unsaid => Ok(()),
    }
}

pub(super) fn limit(what: &'static str, size: usize, limit: usize) -> Result<(), Problem> {
    if size > limit {
        return Err(Problem::TooLarge { what, size_bytes: size as u64, limit_bytes: limit as u64 });
    }
    Ok(())
}
