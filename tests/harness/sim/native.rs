//! Runs the built-in plugins as native code, by translating the plugin calls of `core` into calls of the
//! SDK's traits.
//!
//! Answers have the form that the plugin host would return. Wasm and its resource limits are not involved.

use merganser_core::model::plugin::{
    Base, KeyInfo, MergeReport, PluginAnswer, PluginCall, PluginOperation, PluginSibling,
};
use merganser_core::model::version::DotSet;
use merganser_lattice::Attempt;
use merganser_plugin_sdk::{
    Base as Ancestor, Content, Dot, Kept, KeyInfo as Key, Operation, Rejection, ReplicatedType, Report,
    Resolver, Sibling, Span, Stamp, ThreeWay, Verdict,
};

fn key(key: &KeyInfo) -> Key {
    Key { keyspace: key.keyspace.clone(), key: key.key.to_vec(), config: key.config.to_vec() }
}

fn sibling(sibling: &PluginSibling) -> Sibling {
    let dot = |dot: &merganser_core::base::id::Dot| Dot { actor: dot.actor.0, counter: dot.counter };
    Sibling {
        dots: sibling.dots.iter().map(dot).collect(),
        at: Stamp { millis: sibling.stamp.millis, logical: sibling.stamp.logical },
        content: match &sibling.content {
            Some(value) => Content::Value(value.to_vec()),
            None => Content::Tombstone,
        },
        content_type: sibling.content_type.as_ref().map(|text| String::from_utf8_lossy(text).into_owned()),
    }
}

fn spans(dots: &DotSet) -> Vec<Span> {
    dots.spans().iter().map(|span| Span { actor: span.actor.0, after: span.after, upto: span.upto }).collect()
}

fn attempt(operation: &PluginOperation) -> Attempt {
    Attempt {
        unseen: spans(&operation.unseen),
        missing: spans(&operation.missing),
        is_retry: operation.is_retry,
        may_forget: operation.may_forget,
    }
}

fn operation(operation: &PluginOperation) -> Operation {
    Operation {
        body: operation.body.to_vec(),
        dot: Dot { actor: operation.dot.actor.0, counter: operation.dot.counter },
        previous: operation.previous,
        at: Stamp { millis: operation.stamp.millis, logical: operation.stamp.logical },
        op_id: operation.op_id.to_vec(),
        seen: operation.seen.as_ref().map(spans),
    }
}

fn to_answer(answer: Result<Vec<u8>, Rejection>) -> PluginAnswer {
    match answer {
        Ok(value) => PluginAnswer::Value(value.into()),
        Err(rejection) => rejected(&rejection),
    }
}

fn rejected(rejection: &Rejection) -> PluginAnswer {
    PluginAnswer::Rejected {
        kind: format!("{:?}", rejection.kind).to_lowercase(),
        message: rejection.message.clone(),
    }
}

fn of_verdict(verdict: Verdict, report: Option<Box<MergeReport>>) -> PluginAnswer {
    match verdict {
        Verdict::Keep(Kept { value, content_type }) => {
            PluginAnswer::Keep { value: value.into(), content_type: content_type.map(Into::into), report }
        }
        Verdict::Delete => PluginAnswer::Delete,
        Verdict::Unresolved(why) => PluginAnswer::Unresolved(why),
    }
}

/// Has a three-way plugin merge two siblings.
pub(crate) fn three_way<T: ThreeWay>(
    of: &KeyInfo,
    base: &Base,
    left: &PluginSibling,
    right: &PluginSibling,
) -> PluginAnswer {
    let base = match base {
        Base::Value { value, .. } => Ancestor::Value(Kept { value: value.to_vec(), content_type: None }),
        Base::None => Ancestor::None,
        _ => Ancestor::Lost,
    };
    let verdict = T::merge(&key(of), &base, &sibling(left), &sibling(right));
    let report = Report::take().map(|Report { discarded, coincided }| MergeReport {
        discarded,
        coincided,
        is_unknown: false,
    });
    of_verdict(verdict, report.map(Box::new))
}

/// Calls a resolver.
pub(super) fn resolver<R: Resolver>(call: &PluginCall) -> PluginAnswer {
    match call {
        PluginCall::Validate { key: of, value } => match R::validate(&key(of), value) {
            Ok(()) => PluginAnswer::Valid,
            Err(rejection) => rejected(&rejection),
        },
        PluginCall::Resolve { key: of, siblings, .. } => {
            let siblings: Vec<Sibling> = siblings.iter().map(sibling).collect();
            of_verdict(R::resolve(&key(of), &siblings), None)
        }
        _ => unsupported_call(),
    }
}

/// Calls a replicated type.
pub(super) fn replicated_type<T: ReplicatedType>(call: &PluginCall) -> PluginAnswer {
    match call {
        PluginCall::Validate { key: of, value } => match T::validate(&key(of), value) {
            Ok(()) => PluginAnswer::Valid,
            Err(rejection) => rejected(&rejection),
        },
        PluginCall::Merge { key: of, states } => {
            let states: Vec<Vec<u8>> = states.iter().map(|state| state.to_vec()).collect();
            to_answer(T::merge(&key(of), &states))
        }
        PluginCall::Apply { key: of, state, operation: applied } => {
            to_answer(attempt(applied).run(|| T::apply(&key(of), state.as_deref(), &operation(applied))))
        }
        PluginCall::Retire { key: of, state, actors } => {
            let actors: Vec<u64> = actors.iter().map(|actor| actor.0).collect();
            to_answer(T::retire(&key(of), state, &actors))
        }
        PluginCall::Query { key: of, state, path } => to_answer(T::query(&key(of), state, path)),
        PluginCall::Resolve { .. } | PluginCall::Fits { .. } | PluginCall::Patch { .. } => unsupported_call(),
    }
}

/// Returns the failure for a call that the plugin does not export.
pub(super) fn unsupported_call() -> PluginAnswer {
    PluginAnswer::Failed("not a question to this plugin".into())
}
