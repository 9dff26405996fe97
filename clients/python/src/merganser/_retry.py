"""Decides whether, where and when to retry, and which error to report. It does no I/O.

The node advises whether and where. The shared tables in `clients/conformance` define the rest.
"""

import random
from typing import NamedTuple

from merganser import errors
from merganser.v1.kv_pb2 import Problem, Resolution, Unresolved

_PAUSE = 0.02
_PAUSE_MAX = 1.0
# With fewer seconds left, the attempt that the plugin outlasted already had about all of them.
_SLOW_ATTEMPT_MIN = 1.0

# Conditions of one node that will not pass within a request's timeout. Each node is tried once.
_LOCAL = (errors.DiskFull, errors.ClockSkew, errors.Stale, errors.UnknownSeal, errors.ServerError)


# The global generator would disturb an application that seeds it, and would be the same in forked workers.
jitter = random.SystemRandom().random


class Step(NamedTuple):
    """The next attempt: the index of its node, and the seconds to wait first."""

    node: int
    pause: float


def next_step(
    error: errors.Error,
    *,
    attempts: int,
    attempts_max: int,
    node: int,
    nodes: int,
    left: float,
    jitter: float,
    cancels_duplicates: bool = False,
) -> Step | None:
    """Returns the step after a failure at `node` with `left` seconds to go, or None to give up.

    `jitter`, from 0 to 1, keeps clients that failed together from retrying together.
    """
    if attempts >= attempts_max:
        return None
    if is_plugin_timeout(error):
        return Step(node, 0) if left >= _SLOW_ATTEMPT_MIN else None
    other, first_round = (node + 1) % nodes, attempts < nodes
    if not is_retryable(error) or (isinstance(error, _LOCAL) and not first_round):
        return None
    pause = min(_PAUSE * (1 << min(attempts - 1, 16)), _PAUSE_MAX) * (1 + jitter) / 2
    if error._retry == Problem.RETRY_SAME_NODE:
        # This node recognizes the request id, but may be cut off from its peers.
        moves = cancels_duplicates and isinstance(error, errors.Uncertain) and error._unacknowledged
        step = Step(other if moves else node, pause)
    elif isinstance(error, errors.Overloaded | errors.KeyTooHot):
        step = Step(other, max(pause, error.retry_after_ms / 1000))
    elif isinstance(error, errors.NoMajority) or (
        isinstance(error, errors.NotEnoughReplicas) and attempts > 1
    ):
        # One such node may be partitioned. After a second one, the replicas are probably down.
        step = Step(other, pause)
    else:
        step = Step(other, 0 if first_round else pause)
    return step if step.pause < left else None


def is_plugin_timeout(failure: errors.Error | Resolution) -> bool:
    """Returns whether an attempt ran out of time while the plugin was at work."""
    return isinstance(failure, errors.Unresolved | Resolution) and failure.cause == Unresolved.CAUSE_TIMED_OUT


def attempt_limit(failures: list[errors.Error], left: float, attempt_timeout: float) -> float:
    """Returns the seconds for the attempt after `failures`: all that are `left` if the plugin needs more."""
    return left if failures and is_plugin_timeout(failures[-1]) else min(left, attempt_timeout)


def is_retryable(error: errors.Error) -> bool:
    """Returns whether another attempt may have a different result."""
    return error._retry != Problem.RETRY_NO or is_plugin_timeout(error)


def may_have_had_effect(error: errors.Error) -> bool:
    """Returns whether an attempt that failed with `error` may have changed something."""
    return error.sent if isinstance(error, errors.Unavailable) else error._effect == Problem.EFFECT_UNKNOWN


def write_outcome(failures: list[errors.Error]) -> errors.Error:
    """Returns the error for a write whose attempts all failed.

    One unknown effect makes it uncertain, unless the last attempt learned that there was none.
    """
    if isinstance(failures[-1], errors.Changed) and failures[-1].conclusive:
        return failures[-1]
    unknown = [error for error in failures if may_have_had_effect(error)]
    if not unknown:
        return most_informative(failures)
    with_dot = [error for error in unknown if isinstance(error, errors.Uncertain) and error.dot is not None]
    dot = with_dot[-1].dot if with_dot else None
    if isinstance(failures[-1], errors.Uncertain) and failures[-1].forgotten:
        return errors.Uncertain(str(failures[-1]), dot=dot, forgotten=True, _retry=Problem.RETRY_NO)
    cause = with_dot[-1] if with_dot else unknown[0]
    message = (
        str(cause) if isinstance(cause, errors.Uncertain) else f"the write may have been applied: {cause}"
    )
    if not isinstance(failures[-1], errors.Uncertain) and failures[-1] is not cause:
        message += f"; a later attempt failed: {failures[-1]}"
    return errors.Uncertain(message, dot=dot, _last_was_changed=isinstance(failures[-1], errors.Changed))


def most_informative(failures: list[errors.Error]) -> errors.Error:
    """Returns the last failure, unless that is only the silence of a replica that was reported missing."""
    if isinstance(failures[-1], errors.Unavailable):
        for error in reversed(failures):
            if isinstance(error, errors.NotEnoughReplicas | errors.NoMajority):
                return error
    return failures[-1]
