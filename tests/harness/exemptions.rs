//! The limits that the manual states, each of which excuses what a checker would otherwise report.
//!
//! A checker first finds the violation. Only then does it ask whether the event that a limit names has happened to
//! this very write or read, so the counts say how many results each limit has excused.

use crate::properties::Check;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A documented limit. P1 to P9 are sections of `docs/reference/limitations.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// P1: the node that had the write was declared lost.
    DiskDeclaredLost,
    /// P1: all disks that held the write were lost, or lost power before a sync.
    AllCopiesLost,
    /// P1: the write began before more machines were destroyed than N and W tolerate.
    Disaster,
    /// P1: a copy is missing because its disk was lost, or lost power before a sync.
    CopyLost,
    /// P1: the repair of a damaged block discarded the key.
    DamagedRange,
    /// P1: two processes ran under one name, and only one of their disks is kept.
    DuplicateProcess,
    /// P1: under `delete-wins`, the coordinator of the write did not know of a delete.
    HiddenByDelete,
    /// P1: the value that an operation changed has expired.
    ValueExpired,
    /// P1: a wrong clock has passed the expiry time of an entry of the conflict log.
    ExpiredByWrongClock,
    /// P4: a node with outdated metadata hands its keys to the current primaries.
    MissedOwnRemoval,
    /// P6: the write counted a fallback replica.
    SloppyQuorum,
    /// P6: a replica that acknowledged the write has lost data without knowing it.
    ReplicaForgot,
    /// P6: only nodes that were declared lost answered the read.
    LostNodeAnswered,
    /// limitations.md, "A session can miss a sibling".
    SessionMissedSibling,
    /// P9: a replica of atomic keys forgot its votes, so the rest of their history is not checked.
    VoteForgotten,
    /// P9: a blind or `if_absent` write applied twice, through an abandoned attempt or a wrong clock.
    AtomicWriteRepeated,
    /// P9: an atomic write was uncertain during a membership change.
    UncertainInMove,
    /// atomic.md, "Retries": a retry came after the key had forgotten writes that may include its first attempt. With
    /// the short retry windows of the simulator, a coordinator's repeated proposal can be such a retry.
    AtomicAttemptForgotten,
    /// P9: a clock that was far ahead keeps an atomic key from being collected.
    WrittenInFuture,
    /// limitations.md, "A confirmed metadata change can be lost".
    MetadataLost,
    /// limitations.md, "The change feed": a value has expired, and cannot be collected yet.
    ExpiryNotReported,
    /// limitations.md, "The change feed": the consumer has not read some log within the retention.
    BehindRetention,
    /// limitations.md, "The change feed": a log in the consumer's datacenter was damaged, lost or never there.
    ChangeLogLost,
    /// limitations.md, "The change feed": a listing, or a repair after a collection or across datacenters.
    KeyRedelivered,
    /// errors.md, `Stale`: no replica that the read may ask has what its session has seen.
    SessionAhead,
    /// api.md, "Sessions": the context names a write that was garbage-collected.
    SessionCollected,
    /// errors.md: a request failed while a disk was damaged.
    DamagedCopy,
    /// errors.md, `REASON_UNKNOWN_SEAL`: a node with a new disk or a duplicate missed a new signing key.
    SigningKeyUnknown,
    /// api.md, "Watches": new metadata ended a poll.
    WatchInterrupted,
    /// api.md, "Conditional writes": the coordinator's disk refused a write between the two.
    RefusedByDisk,
    /// use-several-datacenters.md, "Watch the replication lag": members or copies changed since the write.
    LagInMove,
    /// inspect-conflicts.md: after a read had merged, a node stopped or counted an entry that it could not log.
    MergeNotLogged,
    /// limitations.md, "Documents": a put waited for half of its timeout.
    BusyDocument,
    /// retries.md, "Limits": the retry may have reached no replica that had its first attempt.
    FirstAttemptUnreachable,
    /// retries.md, "Limits": the key had replaced too many later versions to remember the first attempt, and the retry was
    /// not marked or was stored by a node that had missed that attempt.
    FirstAttemptForgotten,
    /// P4: a retry did not say that it was one.
    AttemptNotReplaced,
    /// P4: a lattice delete has a context from before a retirement of actors.
    DeleteBeforeCheckpoint,
    /// P4: a lattice key forgot a first attempt, because its actor stored too many later writes.
    MarkEvicted,
    /// P4: a lattice key forgot an attempt that was collected or retired.
    MarkCollected,
    /// P4: an addition to a set was stored twice, and its retry did not say that it was one.
    AdditionRetryUnmarked,
    /// decisions/retries.md, "Limits of replicated types": an unmarked retry and its first attempt were both folded
    /// before they met.
    CountRetryUnmarked,
    /// plugins.md, "Built-in plugins": a removal is refused, because its context cannot tell what it saw.
    RemovalUndecidable,
    /// P4: a resolution was stored while the delete was on its way, without ancestors.
    ResolutionRacedDelete,
    /// retries.md, "Limits": clients have used two copies of an edit, so it takes the place of either.
    StoredTwice,
    /// limitations.md, "Documents": an edit has reached a node before one that it builds on.
    EditOvertook,
    /// limitations.md: the put that created a document was resent under another request id, after a delete.
    CreationResent,
    /// limitations.md, "Joins of documents": retries have crossed, and the join was reported as a guess.
    RetriesCrossed,
    /// plugins.md: a report has only the first 64 discarded paths. The conflict log still has the edit as an input.
    ReportFull,
    /// documents.md, "When readers get siblings": a client could not send the base of its put.
    BaseNotSent,
    /// P1, and "Documents" in limitations.md: a client has built on an edit that was then lost with a disk.
    BaseLostWithDisk,
    /// limitations.md, "Joins that leave siblings": two clients resolved the same siblings without a condition.
    ResolvedTwice,
    /// P2: a patch was retried while its document had an edit whose request had not arrived.
    RetriedPatchInDoubt,
}

thread_local! {
    /// The counts of the run on this thread. They are kept here because checkers only read the history.
    static USES: RefCell<BTreeMap<Exemption, u64>> = const { RefCell::new(BTreeMap::new()) };
}

impl Exemption {
    /// Returns `has_happened`, and counts a use of this exemption if it is true.
    #[must_use]
    pub fn applies_if(self, has_happened: bool) -> bool {
        if has_happened {
            self.count();
        }
        has_happened
    }

    /// Turns a violation into a success if the event of this exemption `has_happened`.
    pub fn excuse(self, check: Check, has_happened: bool) -> Check {
        if check.is_err() && self.applies_if(has_happened) { Ok(()) } else { check }
    }

    /// Counts a use of this exemption.
    pub fn count(self) {
        USES.with_borrow_mut(|uses| *uses.entry(self).or_default() += 1);
    }

    /// Returns how often this thread has used each exemption since the last call.
    pub fn take_uses() -> BTreeMap<Exemption, u64> {
        USES.take()
    }
}
