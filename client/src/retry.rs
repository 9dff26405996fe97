//! The retry policy: whether, where and when to retry a failed attempt. It does no I/O, and the caller
//! supplies the jitter.
//!
//! It follows four rules:
//!
//! 1. Only errors that another attempt may fix are retried.
//! 2. All attempts of a write carry the same request id, so that a node that knows of one does not apply it
//!    again. After `Uncertain`, the same node is tried first, because it recognizes the id. But one that lacks
//!    replicas may be cut off from its peers, and is left if the cluster cancels duplicate attempts.
//! 3. Once an attempt has had an unknown outcome, the write is reported as uncertain, however later attempts
//!    fail ([`WriteAttempts`]).
//! 4. After an attempt that ran out of time while the plugin was at work, the same node gets all the remaining time.
//!
//! If the replicas are only slow, rule 2 can give a write a dot at each node that it tries. The node's own advice stays
//! `same_node`, which is safe for callers that do not read `Now`. Under rule 4, a get whose plugin hangs returns its
//! siblings only after the whole timeout.

use crate::{context::Context, error::Error, uncertain::Uncertain};
use std::time::Duration;
use tonic::Code;

/// With less time left, the attempt that the plugin outlasted already had about all of it.
const SLOW_ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// The limits on attempts and backoff.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct RetryPolicy {
    /// The maximum number of attempts, including the first.
    pub(crate) attempts_max: u32,
    /// The backoff before the first retry. It doubles with each retry.
    pub(crate) pause: Duration,
    /// The maximum backoff.
    pub(crate) pause_max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy { attempts_max: 10, pause: Duration::from_millis(20), pause_max: Duration::from_secs(1) }
    }
}

/// The state of a request after an attempt has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryState {
    /// The number of attempts made, including this one.
    pub(crate) attempts: u32,
    /// The index of the node that was just tried.
    pub(crate) candidate: usize,
    /// The number of nodes that can be tried.
    pub(crate) candidates: usize,
    /// Time left for the whole request.
    pub(crate) remaining: Duration,
    /// Whether attempts of this write at several nodes count once.
    pub(crate) cancels_duplicates: bool,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    GiveUp,
    Retry { candidate: usize, after: Duration },
}

/// Decides what to do after a failed attempt. `jitter` is between 0 and 1.
pub(crate) fn next(policy: &RetryPolicy, state: RetryState, error: &Error, jitter: f64) -> Step {
    if state.attempts >= policy.attempts_max || state.candidates == 0 {
        return Step::GiveUp;
    }
    let other = (state.candidate + 1) % state.candidates;
    let first_round = (state.attempts as usize) < state.candidates;
    let pause = pause(policy, state.attempts, jitter);
    let (candidate, after) = match error {
        // Another node may be healthy, so do not back off until each has been tried once.
        Error::Unavailable { .. } | Error::Late if first_round => (other, Duration::ZERO),
        // An internal failure, such as a disk error, is local to one node. Retrying there would not help.
        error if is_internal(error) && first_round => (other, Duration::ZERO),
        // A full disk will not be freed within the request's timeout, but another node may have disk space.
        Error::DiskFull { .. } if first_round => (other, Duration::ZERO),
        // Nor will a skewed clock be corrected, but most nodes' clocks are accurate.
        Error::ClockSkew { .. } if first_round => (other, Duration::ZERO),
        // Another node may reach a replica that is up to date.
        Error::Stale { .. } if first_round => (other, Duration::ZERO),
        // A partitioned node may have missed a rotation of the signing key that the others know of.
        Error::UnknownSeal if first_round => (other, Duration::ZERO),
        // The node is drained for shutdown, and the others are still serving.
        Error::NotServing { .. } if first_round => (other, Duration::ZERO),
        // One node that reaches too few replicas may be partitioned. If a second one does too, the replicas
        // are probably down, so back off.
        Error::NotEnoughReplicas { .. } if first_round && state.attempts == 1 => (other, Duration::ZERO),
        Error::Unavailable { .. }
        | Error::NotEnoughReplicas { .. }
        | Error::NoMajority { .. }
        | Error::NotServing { .. }
        | Error::Late => (other, pause),
        Error::Uncertain(facts) if facts.is_unacknowledged && state.cancels_duplicates => (other, pause),
        Error::Uncertain(facts) if !facts.is_forgotten => (state.candidate, pause),
        error if error.is_plugin_timeout() && state.remaining >= SLOW_ATTEMPT_MIN => {
            (state.candidate, Duration::ZERO)
        }
        Error::Overloaded { retry_after } | Error::KeyTooHot { retry_after } => {
            (other, pause.max(*retry_after))
        }
        _ => return Step::GiveUp,
    };
    if after >= state.remaining { Step::GiveUp } else { Step::Retry { candidate, after } }
}

/// Returns whether another attempt may have a different result.
pub(crate) fn is_retryable(error: &Error) -> bool {
    let first_failure = RetryState {
        attempts: 1,
        candidate: 0,
        candidates: 2,
        remaining: Duration::MAX,
        cancels_duplicates: false,
    };
    next(&RetryPolicy::default(), first_failure, error, 0.0) != Step::GiveUp
}

/// Returns whether a write's attempt that failed with `error` may have taken effect.
pub(crate) fn has_unknown_effect(error: &Error) -> bool {
    matches!(error, Error::Uncertain(_) | Error::Unavailable { sent: true, .. }) || is_internal(error)
}

/// Returns whether a node failed internally. In that case it may have partly applied a write.
fn is_internal(error: &Error) -> bool {
    matches!(error, Error::Server { code, .. } if *code == Code::Internal as u32)
}

/// Returns the exponential backoff, scaled by jitter to between 50% and 100%, so that clients that failed
/// together do not retry together.
fn pause(policy: &RetryPolicy, attempts: u32, jitter: f64) -> Duration {
    let doubled = policy.pause.saturating_mul(1 << attempts.saturating_sub(1).min(16));
    doubled.min(policy.pause_max).mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0)
}

/// Tracks whether any attempt of a write may have taken effect.
#[derive(Debug, Default)]
pub(crate) struct WriteAttempts {
    unknown: Option<Uncertain>,
}

impl WriteAttempts {
    /// Records a failed attempt.
    pub(crate) fn record(&mut self, error: &Error) {
        match error {
            // Prefer the details of an attempt whose dot is known.
            Error::Uncertain(facts) if facts.dot.is_some() || self.unknown.is_none() => {
                self.unknown = Some((**facts).clone());
            }
            Error::Unavailable { node, reason, sent: true } if self.unknown.is_none() => {
                self.unknown = Some(uncertain_without_details(format!("{node}: {reason}")));
            }
            error if is_internal(error) && self.unknown.is_none() => {
                self.unknown = Some(uncertain_without_details(error.what()));
            }
            _ => {}
        }
    }

    /// Returns the error to report for a write whose last attempt failed with `last`.
    pub(crate) fn outcome(self, last: Error) -> Error {
        match (self.unknown, last) {
            (None, last) => last,
            (Some(_), Error::Changed { context }) if context.details().is_some_and(|it| it.is_conclusive) => {
                Error::Changed { context }
            }
            (Some(_), Error::Uncertain(facts)) if facts.dot.is_some() => Error::Uncertain(facts),
            (Some(earlier), Error::Uncertain(last)) if last.is_forgotten => {
                Error::Uncertain(Box::new(Uncertain { is_forgotten: true, cause: last.cause, ..earlier }))
            }
            (Some(mut facts), last) => {
                facts.is_changed = matches!(last, Error::Changed { .. });
                if !matches!(last, Error::Uncertain(_)) {
                    facts.cause = format!("{}; a later attempt failed: {}", facts.cause, last.what());
                }
                Error::Uncertain(Box::new(facts))
            }
        }
    }
}

pub(crate) fn uncertain_without_details(cause: String) -> Uncertain {
    let context = Context::from_bytes("");
    Uncertain {
        dot: None,
        replicas: Vec::new(),
        needed: 0,
        cause,
        is_forgotten: false,
        is_unacknowledged: false,
        is_changed: false,
        context,
        pending: None,
    }
}

#[cfg(test)]
#[path = "retry_test.rs"]
mod retry_test;
