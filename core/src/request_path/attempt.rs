//! One attempt of a client's write, and how it finds an earlier attempt of the same write (R19).

use crate::base::id::{Dot, Millis, RequestId};
use crate::model::request::{Basis, Operation, Request};
use crate::model::version::edit_log::EditLog;
use crate::model::version::{Done, EditId, KeyState, RequestMark, Siblings, Stamp, rank_of_retry};
use crate::runtime::draft::Issued;
use xxhash_rust::xxh3::xxh3_64;

/// What identifies a client's write, and what its client knows of earlier attempts.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    pub(crate) id: RequestId,
    /// A hash of what this attempt writes.
    pub(crate) fingerprint: u64,
    /// Distinguishes a retry from a different request with the same id. Except in an update, it is the fingerprint.
    pub(crate) identity: u64,
    /// Whether the client may have sent the write before, at a known time or not. A caller with a saved id cannot tell
    /// which attempt is its first. Marking that one too only costs space, whereas an unmarked retry could count twice.
    pub(crate) may_be_retry: bool,
    retry_of_ms_ago: Option<u64>,
}

/// What a key's state says of a write.
#[derive(Clone, Copy)]
pub(crate) enum Found {
    /// It has no record of the write.
    New,
    /// The version with this dot contains the write.
    Applied(Issued),
    /// A different write has the same id.
    Reused,
    /// It may have forgotten the first attempt.
    Unknown,
}

impl Attempt {
    pub(crate) fn new(request: &Request, id: RequestId, fingerprint: u64) -> Attempt {
        let retry_of_ms_ago = request.retry_of_ms_ago;
        let is_update = matches!(request.operation, Operation::Put { merge, .. } if merge.update.is_some());
        Attempt {
            id,
            fingerprint,
            identity: if is_update { RequestMark::UPDATE_IDENTITY } else { fingerprint },
            may_be_retry: request.may_be_retry || retry_of_ms_ago.is_some(),
            retry_of_ms_ago,
        }
    }

    /// Returns the mark that is stored with the write.
    pub(crate) fn mark(&self) -> RequestMark {
        RequestMark::new(self.id, self.identity)
    }

    /// Returns whether the client says that it has sent the write before.
    pub(crate) fn is_retry(&self) -> bool {
        self.retry_of_ms_ago.is_some()
    }

    /// Returns a number that grows with each attempt of a write, if its client says when it sent the first.
    pub(crate) fn rank(&self) -> u32 {
        self.retry_of_ms_ago.map_or(0, rank_of_retry)
    }

    /// For a retry that was sent at the wall-clock time `sent_at`, returns the time of the first attempt.
    pub(crate) fn first_sent_at(&self, sent_at: Millis) -> Option<Millis> {
        Some(Millis(sent_at.0.saturating_sub(self.retry_of_ms_ago?)))
    }

    /// Looks for the write's mark in a state.
    pub(crate) fn find(&self, state: &KeyState) -> Found {
        match state {
            KeyState::Causal(siblings) => {
                let Some(Done { stamp, dot, request }) = siblings.of_request(self.id) else {
                    return Found::New;
                };
                if request.request() == self.mark().request() {
                    Found::Applied(of_sibling(dot, stamp))
                } else {
                    Found::Reused
                }
            }
            KeyState::Lww(register) => match &register.winner {
                Some((dot, version)) if version.request == Some(self.mark()) => {
                    Found::Applied(Issued { dot: *dot, previous: 0, stamp: version.stamp })
                }
                _ => Found::New,
            },
            KeyState::Lattice(fragments) => match fragments.attempt_of(self.mark()) {
                Some(earlier) => Found::Applied(Issued {
                    dot: earlier.dot,
                    previous: earlier.previous,
                    stamp: fragments.stamp,
                }),
                None => Found::New,
            },
            // A proposer searches the history of an atomic key.
            KeyState::Atomic(_) => Found::New,
        }
    }
}

/// Returns the unexpired version of a document that has this edit. It remembers that far longer than a request's mark.
pub(crate) fn find_edit(edit: EditId, siblings: &Siblings, wall: Millis) -> Option<Issued> {
    let mut versions =
        siblings.visible().chain(siblings.iter()).filter(|(_, version)| !version.is_expired(wall));
    let (dot, version) = versions.find(|version| EditLog::of([*version].into_iter()).has(edit))?;
    Some(of_sibling(*dot, version.stamp))
}

/// Returns a short hash of the context token of a put or delete.
pub(crate) fn context_hash(request: &Request) -> u16 {
    let (Operation::Put { basis, .. } | Operation::Delete { basis, .. }) = &request.operation else {
        return 0;
    };
    match basis {
        Basis::Context(token) | Basis::Unchanged(token) | Basis::UnlessRemoved(token)
            if !token.is_empty() =>
        {
            xxh3_64(token) as u16
        }
        _ => 0,
    }
}

/// Siblings are looked up by their dot, so the span need not be the exact one.
pub(crate) fn of_sibling(dot: Dot, stamp: Stamp) -> Issued {
    Issued { dot, previous: dot.counter - 1, stamp }
}
