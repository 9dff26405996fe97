//! Shrinks problems and batch replies to fit the limits of gRPC libraries. Texts are truncated first, because
//! a context is useful only if it is complete.

use merganser_proto::v1::problem::Detail;
use merganser_proto::v1::{self, write_outcome};
use prost::Message;
use std::cmp::Reverse;

/// Maximum size of a text in a problem. Texts may quote a request, which can have megabytes.
pub(crate) const TEXT_BYTES_MAX: usize = 8 << 10;
/// Texts are never truncated below this size.
pub(crate) const TEXT_BYTES_MIN: usize = 256;
const ELLIPSIS: &str = " [...] ";

/// Removes the middle of a long text. Its beginning says what happened, and its end what to do.
pub(crate) fn text(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let half = (bytes_max - ELLIPSIS.len()) / 2;
        let (from, to) = (text.floor_char_boundary(half), text.ceil_char_boundary(text.len() - half));
        *text = [&text[..from], ELLIPSIS, &text[to..]].concat();
    }
}

/// Truncates every text of a problem that a client, an operator or a plugin can make long.
pub(crate) fn texts(problem: &mut v1::Problem, bytes_max: usize) {
    text(&mut problem.message, bytes_max);
    match &mut problem.detail {
        Some(Detail::InvalidValue(v1::InvalidValue { kind, reason })) => {
            text(kind, bytes_max);
            text(reason, bytes_max);
        }
        Some(
            Detail::UnknownKeyspace(v1::UnknownKeyspace { keyspace: long })
            | Detail::MissingRight(v1::MissingRight { keyspace: long, .. })
            | Detail::InvalidArgument(v1::InvalidArgument { reason: long, .. })
            | Detail::Unresolved(v1::Unresolved { reason: long, .. }),
        ) => text(long, bytes_max),
        Some(Detail::LimitReached(limit)) => {
            let mut bytes = 0;
            limit.unused.retain(|name| {
                bytes += name.len();
                bytes <= bytes_max
            });
        }
        _ => {}
    }
}

/// Removes the context from a problem and sets `context_omitted`.
pub(crate) fn omit_context(problem: &mut v1::Problem) {
    if let Some(
        Detail::Uncertain(v1::Uncertain { context, .. })
        | Detail::SiblingLimit(v1::SiblingLimit { context, .. })
        | Detail::OperandLimit(v1::OperandLimit { context, .. })
        | Detail::Changed(v1::Changed { context, .. }),
    ) = &mut problem.detail
    {
        problem.context_omitted |= !std::mem::take(context).is_empty();
    }
}

/// Shrinks the largest items of a batch reply until it has at most `bytes_max` bytes. Of equal items the later ones go first.
pub(crate) fn batch<T: Message>(items: &mut [T], bytes_max: usize, mut shrink: impl FnMut(&mut T)) {
    let size = |item: &T| prost::encoding::message::encoded_len(1, item);
    let mut bytes: usize = items.iter().map(size).sum();
    if bytes <= bytes_max {
        return;
    }
    let mut largest_first: Vec<&mut T> = items.iter_mut().rev().collect();
    largest_first.sort_by_cached_key(|item| Reverse(size(item)));
    for item in largest_first {
        bytes -= size(item);
        shrink(item);
        bytes += size(item);
        if bytes <= bytes_max {
            return;
        }
    }
}

/// Replaces several paths with the empty one, which stands for the whole value and so includes them.
fn widen_paths(report: &mut v1::MergeReport) {
    for paths in [&mut report.discarded, &mut report.coincided] {
        if paths.len() > 1 {
            *paths = vec![String::new()];
        }
    }
}

/// Fits the outcomes of writes into `bytes_max`. Each still says whether its write was done.
pub(crate) fn writes(items: &mut [v1::WriteOutcome], bytes_max: usize) {
    batch(items, bytes_max, |item| match &mut item.outcome {
        Some(write_outcome::Outcome::Reply(reply)) => {
            text(&mut reply.unvalidated, TEXT_BYTES_MIN);
            if let Some(report) = reply.merge.as_mut().and_then(|merge| merge.report.as_mut()) {
                widen_paths(report);
            }
        }
        Some(write_outcome::Outcome::Problem(problem)) => texts(problem, TEXT_BYTES_MIN),
        None => {}
    });
    batch(items, bytes_max, |item| match &mut item.outcome {
        Some(write_outcome::Outcome::Reply(reply)) => reply.context.clear(),
        Some(write_outcome::Outcome::Problem(problem)) => omit_context(problem),
        None => {}
    });
    batch(items, bytes_max, |item| {
        if let Some(write_outcome::Outcome::Reply(reply)) = &mut item.outcome {
            reply.answer = None;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::messages::problem;
    use crate::services::sizes::REPLY_BYTES_MAX;
    use tonic::Code;

    #[test]
    fn long_reports_still_report_a_discard() {
        let wrote = |discarded| {
            let merge = v1::WriteMerge {
                report: Some(v1::MergeReport { discarded, ..Default::default() }),
                ..Default::default()
            };
            let reply =
                v1::WriteReply { merge: Some(merge), context: "context".into(), ..Default::default() };
            v1::WriteOutcome { outcome: Some(write_outcome::Outcome::Reply(reply)) }
        };
        let mut items = vec![wrote(vec!["p".repeat(256); 64]); 1_000];
        writes(&mut items, REPLY_BYTES_MAX);
        assert_eq!(items[999], wrote(vec![String::new()]));
        assert!(v1::BatchWriteReply { items }.encoded_len() <= REPLY_BYTES_MAX);
    }

    #[test]
    fn a_text_keeps_both_ends_and_whole_characters() {
        let mut long = format!("begin {} end", "é".repeat(500));
        text(&mut long, 256);
        assert!(long.len() <= 256 && long.starts_with("begin é") && long.ends_with("é end"), "{long}");
    }

    #[test]
    fn a_reply_to_writes_loses_texts_before_contexts_and_never_an_outcome() {
        let wrote = |context_bytes| {
            let reply = v1::WriteReply { context: vec![1; context_bytes].into(), ..Default::default() };
            v1::WriteOutcome { outcome: Some(write_outcome::Outcome::Reply(reply)) }
        };
        let detail = Detail::Unresolved(v1::Unresolved { reason: "r".repeat(4_096), ..Default::default() });
        let refusal = problem::new(Code::FailedPrecondition, "m".repeat(4_096), Some(detail));
        let refused = v1::WriteOutcome { outcome: Some(write_outcome::Outcome::Problem(refusal)) };
        for (written, without_context) in [(10, 0), (100, 41)] {
            let mut items = vec![wrote(64 << 10); written];
            items.resize(600, refused.clone());
            writes(&mut items, REPLY_BYTES_MAX);
            assert_eq!(items.iter().filter(|item| **item == wrote(0)).count(), without_context);
            assert_eq!(items[0], wrote(64 << 10));
            assert!(v1::BatchWriteReply { items }.encoded_len() <= REPLY_BYTES_MAX);
        }
    }
}
