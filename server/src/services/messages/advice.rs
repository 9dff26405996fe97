//! What a client needs to know about a failure without understanding its detail: whether a write may have happened, and whether
//! to retry. The advice travels in `Problem` and as plain trailers, which every gRPC library can read.

use merganser_proto::metadata;
use merganser_proto::v1::invalid_context::Reason;
use merganser_proto::v1::problem::{Detail, Effect, Retry};
use tonic::Code;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Trailer: how long a gRPC library waits before its own retry. A negative number forbids the retry.
pub(crate) const PUSHBACK_MS: &str = "grpc-retry-pushback-ms";

/// The advice for one failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Advice {
    /// The field name of the detail in `Problem`.
    name: Option<&'static str>,
    pub(crate) effect: Effect,
    pub(crate) retry: Retry,
    retry_after_ms: Option<u32>,
}

impl Advice {
    /// Returns the advice for a failure. `code` is used only if there is no detail.
    pub(crate) fn of(code: Code, detail: Option<&Detail>) -> Advice {
        let Some(detail) = detail else { return Advice::of_code(code) };
        let refused =
            |name, retry| Advice { name: Some(name), effect: Effect::None, retry, retry_after_ms: None };
        let shed = |name, ms| Advice { retry_after_ms: Some(ms), ..refused(name, Retry::OtherNode) };
        match detail {
            Detail::Uncertain(uncertain) => {
                // A change by an operator has no request id; `Cluster.GetChange` tells its outcome.
                let can_be_settled = uncertain.change.is_empty() && !uncertain.is_forgotten();
                let retry = if can_be_settled { Retry::SameNode } else { Retry::No };
                Advice { effect: Effect::Unknown, ..refused("uncertain", retry) }
            }
            Detail::Overloaded(detail) => shed("overloaded", detail.retry_after_ms),
            Detail::KeyTooHot(detail) => shed("key_too_hot", detail.retry_after_ms),
            Detail::NotEnoughReplicas(_) => refused("not_enough_replicas", Retry::OtherNode),
            Detail::ClockSkew(_) => refused("clock_skew", Retry::OtherNode),
            Detail::Late(_) => refused("late", Retry::OtherNode),
            Detail::Stale(_) => refused("stale", Retry::OtherNode),
            Detail::DiskFull(_) => refused("disk_full", Retry::OtherNode),
            Detail::NotServing(_) => refused("not_serving", Retry::OtherNode),
            Detail::InvalidContext(invalid) => {
                let retry =
                    if invalid.reason() == Reason::UnknownSeal { Retry::OtherNode } else { Retry::No };
                refused("invalid_context", retry)
            }
            Detail::SiblingLimit(_) => refused("sibling_limit", Retry::No),
            Detail::OperandLimit(_) => refused("operand_limit", Retry::No),
            Detail::TooLarge(_) => refused("too_large", Retry::No),
            Detail::InvalidValue(_) => refused("invalid_value", Retry::No),
            Detail::ContextRequired(_) => refused("context_required", Retry::No),
            Detail::UnknownKeyspace(_) => refused("unknown_keyspace", Retry::No),
            Detail::InvalidArgument(_) => refused("invalid_argument", Retry::No),
            // The node keeps the answer of a slow call for the retry.
            Detail::Unresolved(detail) if detail.is_timeout() => refused("unresolved", Retry::SameNode),
            Detail::Unresolved(_) => refused("unresolved", Retry::No),
            Detail::RequestIdReused(_) => refused("request_id_reused", Retry::No),
            Detail::BaseNeeded(_) => refused("base_needed", Retry::No),
            Detail::Changed(_) => refused("changed", Retry::No),
            Detail::Conflict(_) => refused("conflict", Retry::No),
            Detail::LimitReached(_) => refused("limit_reached", Retry::No),
            Detail::MissingRight(_) => refused("missing_right", Retry::No),
        }
    }

    fn of_code(code: Code) -> Advice {
        let (effect, retry) = match code {
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Unauthenticated => (Effect::None, Retry::No),
            // The node failed or stopped in the middle of the call.
            _ => (Effect::Unknown, Retry::OtherNode),
        };
        Advice { name: None, effect, retry, retry_after_ms: None }
    }

    pub(crate) fn trailers(self) -> MetadataMap {
        let effect = if self.effect == Effect::None { "none" } else { "unknown" };
        let retry = match self.retry {
            Retry::SameNode => "same_node",
            Retry::OtherNode => "other_node",
            Retry::No | Retry::Unspecified => "no",
        };
        let mut trailers = MetadataMap::new();
        trailers.insert(metadata::EFFECT, MetadataValue::from_static(effect));
        trailers.insert(metadata::RETRY, MetadataValue::from_static(retry));
        if let Some(name) = self.name {
            trailers.insert(metadata::PROBLEM, MetadataValue::from_static(name));
        }
        if let Some(ms) = self.retry_after_ms {
            trailers.insert(metadata::RETRY_AFTER_MS, ms.into());
            trailers.insert(PUSHBACK_MS, ms.into());
        }
        if self.retry == Retry::No {
            trailers.insert(PUSHBACK_MS, MetadataValue::from_static("-1"));
        }
        trailers
    }
}

#[cfg(test)]
#[expect(dead_code, reason = "only the table of failures concerns a node")]
#[path = "../../../../tests/conformance/tables.rs"]
mod tables;

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_proto::v1;
    use prost::Message;
    use prost::encoding::bytes::encode;

    #[test]
    fn every_detail_is_named_as_in_the_proto_file_and_only_uncertain_may_have_had_an_effect() {
        let files = prost_types::FileDescriptorSet::decode(merganser_proto::DESCRIPTORS).unwrap().file;
        let mut messages = files.iter().flat_map(|file| &file.message_type);
        let problem = messages.find(|message| message.name() == "Problem").unwrap();
        let details: Vec<_> = problem.field.iter().filter(|field| field.oneof_index.is_some()).collect();
        assert!(details.len() >= 23);
        for field in details {
            let mut encoded = Vec::new();
            encode(field.number() as u32, &Vec::<u8>::new(), &mut encoded);
            let detail = v1::Problem::decode(&encoded[..]).unwrap().detail;
            let advice = Advice::of(Code::Unknown, detail.as_ref());
            assert_eq!(advice.name, Some(field.name()));
            assert_eq!(advice.effect == Effect::Unknown, field.name() == "uncertain");
        }
    }

    /// The clients are tested with this table.
    #[test]
    fn the_conformance_table_has_the_advice_that_a_node_gives() {
        for (name, failure) in tables::failures() {
            let is_from_node = failure["retry"].is_string() && failure["detail"] != "future";
            let Some(problem) = tables::problem(&failure).filter(|_| is_from_node) else { continue };
            let advice = Advice::of(Code::from(problem.code as i32), problem.detail.as_ref());
            assert_eq!((advice.effect, advice.retry), (problem.effect(), problem.retry()), "{name}");
        }
    }

    #[test]
    fn the_trailers_repeat_the_advice() {
        let overloaded = Detail::Overloaded(v1::Overloaded { retry_after_ms: 50 });
        let cause = v1::unresolved::Cause::TimedOut.into();
        let slow = Detail::Unresolved(v1::Unresolved { cause, ..Default::default() });
        let cause = v1::uncertain::Cause::Forgotten.into();
        let forgotten = Detail::Uncertain(v1::Uncertain { cause, ..Default::default() });
        let change = Detail::Uncertain(v1::Uncertain { change: "7".into(), ..Default::default() });
        for (code, detail, expected) in [
            (Code::ResourceExhausted, Some(overloaded), ["overloaded", "none", "other_node", "50", "50"]),
            (Code::DeadlineExceeded, Some(change), ["uncertain", "unknown", "no", "", "-1"]),
            (Code::FailedPrecondition, Some(slow), ["unresolved", "none", "same_node", "", ""]),
            (Code::DeadlineExceeded, Some(forgotten), ["uncertain", "unknown", "no", "", "-1"]),
            (Code::Internal, None, ["", "unknown", "other_node", "", ""]),
            (Code::AlreadyExists, None, ["", "none", "no", "", "-1"]),
        ] {
            let trailers = Advice::of(code, detail.as_ref()).trailers();
            let names =
                [metadata::PROBLEM, metadata::EFFECT, metadata::RETRY, metadata::RETRY_AFTER_MS, PUSHBACK_MS];
            assert_eq!(names.map(|name| trailers.get(name).map_or("", |it| it.to_str().unwrap())), expected);
        }
    }
}
