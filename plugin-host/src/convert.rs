//! Converts between this crate's plain data and the generated WIT types. Arguments are borrowed, so the only
//! copy is the one into the guest's memory.

use bytes::Bytes;
use wasmtime::component::{ComponentType, Lower};

use crate::bindings::exports::merganser::plugin::operations::{Operation, Span};
use crate::bindings::merganser::plugin::types::{
    Content, Dot, Kept, KeyInfo, Rejection, RejectionKind as WitRejectionKind, Sibling, Stamp, Verdict,
};
use crate::call::{self, Answer, RejectionKind};

pub(crate) fn key(key: &call::KeyInfo) -> KeyInfo<'_> {
    KeyInfo { keyspace: &key.keyspace, key: &key.key, config: &key.config }
}

pub(crate) fn dot((actor, counter): (u64, u64)) -> Dot {
    Dot { actor, counter }
}

pub(crate) fn spans(spans: &[call::Span]) -> Vec<Span> {
    spans.iter().map(|&call::Span { actor, after, upto }| Span { actor, after, upto }).collect()
}

pub(crate) fn operation<'a>(operation: &'a call::Operation, seen: Option<&'a [Span]>) -> Operation<'a> {
    Operation {
        body: &operation.body,
        dot: dot(operation.dot),
        previous: operation.previous,
        at: Stamp { millis: operation.millis, logical: operation.logical },
        op_id: &operation.op_id,
        seen,
    }
}

/// Converts the dots of a sibling, for [`sibling`] to borrow.
pub(crate) fn dots(sibling: &call::Sibling) -> Vec<Dot> {
    sibling.dots.iter().copied().map(dot).collect()
}

pub(crate) fn sibling<'a>(sibling: &'a call::Sibling, dots: &'a [Dot]) -> Sibling<'a> {
    Sibling {
        dots,
        at: Stamp { millis: sibling.millis, logical: sibling.logical },
        content: match &sibling.content {
            Some(value) => Content::Value(value),
            None => Content::Tombstone,
        },
        content_type: sibling.content_type.as_deref(),
    }
}

/// The type `base` of `plugin-sdk/wit-three-way/three-way.wit`.
#[derive(ComponentType, Lower)]
#[component(variant)]
pub(crate) enum Base<'a> {
    #[component(name = "value")]
    Value(BorrowedKept<'a>),
    #[component(name = "none")]
    None,
    #[component(name = "lost")]
    Lost,
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(crate) struct BorrowedKept<'a> {
    value: &'a [u8],
    #[component(name = "content-type")]
    content_type: Option<&'a str>,
}

pub(crate) fn base(base: &call::Base) -> Base<'_> {
    match base {
        call::Base::Value { value, content_type } => {
            Base::Value(BorrowedKept { value, content_type: content_type.as_deref() })
        }
        call::Base::None => Base::None,
        call::Base::Lost => Base::Lost,
    }
}

pub(crate) fn verdict(verdict: Verdict) -> Answer {
    match verdict {
        Verdict::Keep(Kept { value, content_type }) => Answer::Keep { value: value.into(), content_type },
        Verdict::Delete => Answer::Delete,
        Verdict::Unresolved(reason) => Answer::Unresolved(reason),
    }
}

pub(crate) fn value(answer: Result<Vec<u8>, Rejection>) -> Answer {
    answer.map_or_else(rejected, |value| Answer::Value(Bytes::from(value)))
}

pub(crate) fn rejected(rejection: Rejection) -> Answer {
    let kind = match rejection.kind {
        WitRejectionKind::Malformed => RejectionKind::Malformed,
        WitRejectionKind::UnsupportedVersion => RejectionKind::UnsupportedVersion,
        WitRejectionKind::TooLarge => RejectionKind::TooLarge,
        WitRejectionKind::Forbidden => RejectionKind::Forbidden,
    };
    Answer::Rejected { kind, message: rejection.message }
}
