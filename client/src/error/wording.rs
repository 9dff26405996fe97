//! The code, description and advice of each [`Error`].

use super::types::Error;
use crate::tls_failure;
use std::fmt;
use tonic::Code;

impl Error {
    /// Returns a stable, machine-readable name for the kind of error.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Unavailable { .. } => "unavailable",
            Error::NotEnoughReplicas { .. } => "not_enough_replicas",
            Error::NoMajority { .. } => "no_majority",
            Error::Uncertain(_) | Error::UncertainChange { .. } | Error::UnconfirmedChange { .. } => {
                "uncertain"
            }
            Error::SiblingLimit { .. } => "sibling_limit",
            Error::OperandLimit { .. } => "operand_limit",
            Error::Changed { .. } => "changed",
            Error::Stale { .. } => "stale",
            Error::TooLarge { .. } => "too_large",
            Error::InvalidValue { .. } => "invalid_value",
            Error::BaseNeeded => "base_needed",
            Error::ContextRequired => "context_required",
            Error::InvalidContext { .. } => "invalid_context",
            Error::UnknownSeal => "unknown_seal",
            Error::UnknownKeyspace { .. } => "unknown_keyspace",
            Error::UnknownDatacenter { .. } => "unknown_datacenter",
            Error::Overloaded { .. } => "overloaded",
            Error::DiskFull { .. } => "disk_full",
            Error::KeyTooHot { .. } => "key_too_hot",
            Error::Late => "late",
            Error::RequestIdReused => "request_id_reused",
            Error::InvalidArgument { .. } => "invalid_argument",
            Error::Unresolved { .. } => "unresolved",
            Error::ClockSkew { .. } => "clock_skew",
            Error::NotServing { .. } => "not_serving",
            Error::MissingRight { .. } => "missing_right",
            Error::AlreadyExists { .. } => "already_exists",
            Error::NotFound { .. } => "not_found",
            Error::Conflict { .. } => "conflict",
            Error::LimitReached { .. } => "limit_reached",
            Error::Refused { .. } => "refused",
            Error::Server { .. } => "server",
        }
    }

    /// Returns a description of the failure, without advice. It reads well after "failed: ".
    pub fn what(&self) -> String {
        match self {
            Error::Unavailable { node, reason, .. } if node.is_empty() => reason.clone(),
            Error::Unavailable { node, reason, .. } => format!("no node responded; {node}: {reason}"),
            Error::NotEnoughReplicas { needed, reachable, refilling: 0 } => {
                format!("not enough replicas: {needed} required, {reachable} reachable; nothing was changed")
            }
            Error::NotEnoughReplicas { needed, reachable, refilling: rebuilding } => {
                format!(
                    "not enough replicas: {needed} required, {reachable} available, {rebuilding} \
                     more rebuilding a replaced disk"
                )
            }
            Error::NoMajority { needed, reachable } => {
                format!(
                    "no majority of voters: {needed} required, {reachable} available; nothing was changed"
                )
            }
            Error::UncertainChange { change: None } => {
                "the node received the change but did not respond; the change may or may not take \
                 effect"
                    .to_owned()
            }
            Error::UncertainChange { change: Some(change) } => {
                format!("the change {change} may or may not take effect")
            }
            Error::UnconfirmedChange { reason, .. } => reason.clone(),
            Error::Uncertain(write) => {
                let dot = write.dot.map(|dot| format!(" as {dot}")).unwrap_or_default();
                let (acks, needed) = (write.replicas.len(), write.needed);
                let counted =
                    if needed > 0 { format!(" ({acks} of {needed} replicas)") } else { String::new() };
                let id = write.request_id().map(|id| format!(" {:032x}", u128::from_be_bytes(id.0)));
                let id = id.unwrap_or_default();
                format!("the write{id} may or may not become visible{dot}{counted}: {}", write.cause)
            }
            Error::SiblingLimit { siblings, size_bytes, limit_bytes, .. } if size_bytes > limit_bytes => {
                format!(
                    "sibling size limit exceeded: the key has {siblings} siblings, which would total \
                     {size_bytes} bytes with this put; the limit is {limit_bytes}"
                )
            }
            Error::SiblingLimit { siblings, limit, .. } => {
                format!("too many siblings: the key has {siblings}, and the limit for a blind put is {limit}")
            }
            Error::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, .. } => format!(
                "too many unmerged operands: the key has {operands} totaling {size_bytes} bytes; the \
                 limit is {operands_max} totaling {size_bytes_max} bytes"
            ),
            Error::Changed { .. } => {
                "write condition failed: the key has changed or already has a value; nothing was \
                 changed"
                    .into()
            }
            Error::Stale { .. } => {
                "no reachable replica has all the writes that the context covers; nothing was changed".into()
            }
            Error::TooLarge { what, size_bytes, limit_bytes } => {
                format!("{what} too large: {size_bytes} bytes; the limit is {limit_bytes}")
            }
            Error::InvalidValue { kind, reason } => {
                format!("rejected by the keyspace's plugin ({kind}): {reason}")
            }
            Error::BaseNeeded => "the node no longer has the base of the write; nothing was changed".into(),
            Error::ContextRequired => "the write has no causal context".into(),
            Error::InvalidContext { forged: true } => {
                "the context was not issued by this cluster for this key".into()
            }
            Error::InvalidContext { forged: false } => "malformed causal context".into(),
            Error::UnknownSeal => {
                "the context or page token was signed with a key that the node does not know; \
                 nothing was changed"
                    .into()
            }
            Error::UnknownKeyspace { keyspace } => format!("keyspace `{keyspace}` does not exist"),
            Error::UnknownDatacenter { datacenter, known } => {
                format!("datacenter `{datacenter}` does not exist; the cluster has: {}", known.join(", "))
            }
            Error::Overloaded { retry_after } => {
                format!("node overloaded; retry after {} ms", retry_after.as_millis())
            }
            Error::DiskFull { node } => {
                format!("disk full on node {node}: it accepts only deletes; nothing was changed")
            }
            Error::KeyTooHot { retry_after } => {
                format!("rate limit exceeded for this key; retry after {} ms", retry_after.as_millis())
            }
            Error::RequestIdReused => {
                "the request id was already used for a different request on this key; nothing was \
                 changed"
                    .into()
            }
            Error::Late => "the write reached the node too late; nothing was changed".into(),
            Error::InvalidArgument { field, reason } => format!("`{field}`: {reason}"),
            Error::Unresolved { reason } if self.is_plugin_timeout() => {
                format!("the plugin is still at work: {reason}")
            }
            Error::Unresolved { reason } => format!("the key is unresolved: {reason}"),
            Error::ClockSkew { node, ahead_ms } => format!(
                "clock skew: node {node} is {} ms {} other members, so it rejects writes \
                 whose order or expiry depends on its clock; nothing was changed",
                ahead_ms.unsigned_abs(),
                if *ahead_ms < 0 { "behind" } else { "ahead of" }
            ),
            Error::NotServing { node } => {
                format!(
                    "node {node} is drained for shutdown and no longer accepts requests; nothing was \
                     changed"
                )
            }
            Error::MissingRight { principal, right, keyspace, reason } => {
                let right = match (right.as_str(), keyspace.as_str()) {
                    ("", _) => return reason.clone(),
                    (right, "") => right.to_owned(),
                    (right, keyspace) => format!("{right}:{keyspace}"),
                };
                match principal.as_str() {
                    "" if reason.contains(right.as_str()) => reason.clone(),
                    "" => format!("{reason} (this needs the right {right})"),
                    principal => format!("{principal} lacks the right {right}"),
                }
            }
            Error::AlreadyExists { what } | Error::NotFound { what } => what.clone(),
            Error::Conflict { what, .. } => what.clone(),
            Error::LimitReached { what, limit, unused } if unused.is_empty() => {
                format!("{what}: the limit is {limit}")
            }
            Error::LimitReached { what, limit, unused } => {
                format!("{what}: the limit is {limit}; unused: {}", unused.join(", "))
            }
            Error::Refused { reason } => reason.clone(),
            Error::Server { code, reason } => {
                format!("server error ({:?}): {reason}", Code::from(*code as i32))
            }
        }
    }

    /// Returns advice on what to do next. Empty if [`Error::what`] already includes it.
    pub fn hint(&self) -> &'static str {
        match self {
            Error::Unavailable { reason, .. } => tls_failure::advice(reason).unwrap_or(
                "check that a node is running at that address and whether it uses TLS, or specify \
                 other addresses",
            ),
            Error::NotEnoughReplicas { .. } => {
                "wait for nodes to come back, or use a smaller quorum if the request takes one; a checked write \
                 always needs a majority, but outside atomic keyspaces a put or patch without a condition does not"
            }
            Error::NoMajority { .. } => {
                "key reads and writes are not affected; start the other voters, or if they are \
                 permanently lost, see `merganser cluster recover --help`"
            }
            Error::UncertainChange { change: None } => {
                "check with `merganser cluster status` that a majority of the voters is running, and \
                 check whether the change was applied before retrying"
            }
            Error::UncertainChange { .. } => {
                "run `merganser cluster outcome CHANGE` to find out, once a majority of the voters \
                 is available"
            }
            Error::UnconfirmedChange { .. } => {
                "keep writers away from the keyspace until `merganser cluster status` shows those members as up"
            }
            Error::Uncertain(write) if write.is_forgotten => "a retry cannot help; get the key and decide",
            Error::Uncertain(_) => {
                "check the write's outcome, or retry the same write: a node that knows of it does \
                 not apply it again"
            }
            Error::SiblingLimit { .. } => "get the key, resolve its siblings, and put with that context",
            Error::OperandLimit { .. } => {
                "retry once the plugin has merged them, or get the siblings to see why it has not, \
                 and delete them"
            }
            Error::Changed { .. } => "get the key again and decide whether to repeat the write",
            Error::Stale { .. } => "try again, or get the key again and use the context of that reply",
            Error::TooLarge { what, .. } => match what.as_str() {
                "key" => "choose a shorter key",
                "context" => "get the key again and write with the context of that reply",
                "result" => "query a part of the state by its path",
                "state" => "shrink the state first by removing or clearing its contents",
                "reply" => "use a streaming get, or request less data",
                "module" => "make the plugin smaller: optimize for size and strip it",
                "content_type" => "choose a shorter content type",
                _ => "send less: a value may be split over several keys",
            },
            Error::InvalidValue { .. } => {
                "for a write, send a value that the keyspace's plugin accepts; for a read, use a \
                 query that it accepts, or inspect the stored value"
            }
            Error::BaseNeeded => "repeat the write with the value that was read with its context",
            Error::ContextRequired => {
                "get the key and write with its context, or explicitly request a blind write"
            }
            Error::InvalidContext { .. } => "get the key again and write with the context of that reply",
            Error::UnknownSeal => {
                "try again; if the error persists, the token belongs to another cluster, so read again"
            }
            Error::UnknownKeyspace { .. } => {
                "create it with `merganser keyspace create NAME`; if it was dropped, restore it with \
                 `merganser keyspace restore NAME`"
            }
            Error::UnknownDatacenter { .. } => "use one of these as the local datacenter",
            Error::Overloaded { .. } => "try again later, or send fewer concurrent requests",
            Error::DiskFull { .. } => {
                "free up disk space on that node, delete unneeded keys, or see `merganser cluster status` \
                 for other ways out; it then accepts puts again by itself"
            }
            Error::KeyTooHot { .. } => "request the key less often, or raise the keyspace's key_rate_max",
            Error::RequestIdReused => {
                "generate a new id for each request, and reuse it only for retries of that request"
            }
            Error::Late => {
                "try again; if the error persists, the network or the node is delaying requests by seconds"
            }
            Error::InvalidArgument { .. } => "correct the request; retrying it unchanged will not succeed",
            Error::Unresolved { .. } if self.is_plugin_timeout() => {
                "nothing was changed; repeat the request with a longer timeout (--timeout)"
            }
            Error::Unresolved { .. } => {
                "get the siblings: the plugin may resolve them later; otherwise delete the ones that \
                 it rejects, or put one value with their context"
            }
            Error::ClockSkew { .. } => "use another node, and correct the wrong clock (NTP)",
            Error::NotServing { .. } => "use another node",
            Error::MissingRight { principal, .. } if principal.is_empty() => {
                "provide an access token for this cluster (MERGANSER_TOKEN, --token-file), or a \
                 client certificate (--tls) issued to a user's name"
            }
            Error::MissingRight { .. } => {
                "ask an operator to grant it with `merganser user grant`, or use another access token"
            }
            Error::AlreadyExists { .. } => "choose another name, or update the existing one",
            Error::NotFound { what } if what.starts_with("there is no keyspace") => {
                "see `merganser keyspace list`; `merganser keyspace list --dropped` shows those that can be restored"
            }
            Error::NotFound { what } if what.starts_with("there is no plugin") => {
                "see `merganser plugin list`"
            }
            Error::NotFound { what } if what.starts_with("there is no principal") => {
                "see `merganser user list`"
            }
            Error::NotFound { .. } => "list the existing ones to check the name",
            Error::Conflict { .. } => "check the current state, and repeat the change if it is still needed",
            Error::LimitReached { .. } => "remove some that are unused",
            Error::Refused { .. } => "",
            Error::Server { .. } => "check the node's log",
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hint() {
            "" => f.write_str(&self.what()),
            hint => write!(f, "{}; {hint}", self.what()),
        }
    }
}

impl std::error::Error for Error {}
