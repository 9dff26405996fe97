//! Converts plugin calls and results between core's types and the plugin host's.

use merganser_core::base::id::{NodeId, PluginHash};
use merganser_core::model::catalog::{PluginEntry, Revision};
use merganser_core::model::plugin::{self as core, MergeReport, PluginAnswer, PluginCall, PluginFacts};
use merganser_core::model::version::{DotSet, Span, Stamp};
use merganser_plugin_host::{self as host, Answer, BuiltIn, Call, Failure, Loaded};

pub(super) fn hash(hash: PluginHash) -> host::PluginHash {
    host::PluginHash(hash.0)
}

pub(super) fn call(call: PluginCall) -> Call {
    match call {
        PluginCall::Validate { key, value } => Call::Validate { key: key_info(key), value },
        PluginCall::Resolve { key, siblings, .. } => {
            Call::Resolve { key: key_info(key), siblings: siblings.into_iter().map(sibling).collect() }
        }
        PluginCall::Merge { key, states } => Call::Merge { key: key_info(key), states },
        PluginCall::Fits { key, state } => Call::Fits { key: key_info(key), state },
        PluginCall::Apply { key, state, operation: applied } => {
            Call::Apply { key: key_info(key), state, operation: operation(applied) }
        }
        PluginCall::Retire { key, state, actors } => {
            let actors = actors.into_iter().map(|actor| actor.0).collect();
            Call::Retire { key: key_info(key), state, actors }
        }
        PluginCall::Query { key, state, path } => Call::Query { key: key_info(key), state, path },
        PluginCall::Patch { .. } => unreachable!("the node applies patches itself"),
    }
}

fn key_info(key: core::KeyInfo) -> host::KeyInfo {
    host::KeyInfo { keyspace: key.keyspace, key: key.key, config: key.config, budget: key.budget }
}

fn spans(dots: &DotSet) -> Vec<host::Span> {
    let span = |span: &Span| host::Span { actor: span.actor.0, after: span.after, upto: span.upto };
    dots.spans().iter().map(span).collect()
}

fn operation(operation: core::PluginOperation) -> host::Operation {
    host::Operation {
        seen: operation.seen.as_ref().map(spans),
        attempt: host::Attempt {
            unseen: spans(&operation.unseen),
            missing: spans(&operation.missing),
            is_retry: operation.is_retry,
            may_forget: operation.may_forget,
        },
        body: operation.body,
        dot: (operation.dot.actor.0, operation.dot.counter),
        previous: operation.previous,
        millis: operation.stamp.millis,
        logical: operation.stamp.logical,
        op_id: operation.op_id,
    }
}

pub(super) fn sibling(sibling: core::PluginSibling) -> host::Sibling {
    host::Sibling {
        dots: sibling.dots.iter().map(|dot| (dot.actor.0, dot.counter)).collect(),
        millis: sibling.stamp.millis,
        logical: sibling.stamp.logical,
        content: sibling.content,
        content_type: content_type(sibling.content_type),
    }
}

/// A content type arrived as text, so this conversion is lossless.
pub(super) fn content_type(text: Option<bytes::Bytes>) -> Option<String> {
    text.map(|text| String::from_utf8_lossy(&text).into_owned())
}

pub(super) fn answer(outcome: Result<Answer, Failure>, report: Option<Box<MergeReport>>) -> PluginAnswer {
    match outcome {
        Ok(Answer::Valid) => PluginAnswer::Valid,
        Ok(Answer::Value(value)) => PluginAnswer::Value(value),
        Ok(Answer::Keep { value, content_type }) => {
            PluginAnswer::Keep { value, content_type: content_type.map(Into::into), report }
        }
        Ok(Answer::Delete) => PluginAnswer::Delete,
        Ok(Answer::Unresolved(reason)) => PluginAnswer::Unresolved(reason),
        Ok(Answer::Rejected { kind, message }) => {
            PluginAnswer::Rejected { kind: kind.name().into(), message }
        }
        Ok(Answer::Fingerprint(_)) => {
            PluginAnswer::Failed("the plugin returned the wrong kind of result".into())
        }
        Err(Failure::TooLarge { bytes, limit }) => {
            PluginAnswer::TooLarge { size_bytes: bytes as u64, limit_bytes: limit as u64 }
        }
        // These failures are deterministic: a retry would fail in the same way.
        Err(
            failure @ (Failure::Trap(_) | Failure::OutOfFuel | Failure::OutOfMemory | Failure::BadAnswer(_)),
        ) => PluginAnswer::Broke(failure.to_string()),
        Err(failure) => PluginAnswer::Failed(failure.to_string()),
    }
}

pub(super) fn facts(loaded: Loaded) -> PluginFacts {
    PluginFacts {
        world: super::world(loaded.world),
        name: loaded.description.name,
        version: loaded.description.version,
        summary: loaded.description.summary,
        size_bytes: loaded.size_bytes as u64,
        checks_size: loaded.checks_size,
    }
}

pub(super) fn built_in(built_in: &BuiltIn) -> PluginEntry {
    PluginEntry {
        hash: PluginHash(built_in.hash.0),
        name: built_in.name.into(),
        version: env!("CARGO_PKG_VERSION").into(),
        summary: "ships with every node".into(),
        world: super::world(built_in.world),
        size_bytes: built_in.wasm.len() as u64,
        law_check: None,
        built_in: true,
        removed: false,
        revision: Revision { counter: 0, stamp: Stamp::default(), node: NodeId(0) },
    }
}
