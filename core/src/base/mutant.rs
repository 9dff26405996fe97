//! Mutants: deliberate bugs that test the tests (docs/internals/testing.md).
//!
//! A simulation enables one mutant at a time and must report a violation. Every switch in the code is a call
//! of the `mutant!` macro, with the correct behavior written first:
//!
//! ```text
//! let limit = if !mutant!(ctx, ShowsAbandonedAttempt) { REQUESTS_MAX } else { 0 };
//! ```
//!
//! In a release build the macro is the constant `false`. A debug build contains the mutants, but only tests can
//! enable one: the server has no setting for `Config::mutant`.
//!
//! A Cargo feature would not do. It would either reach the `merganser` program of every workspace build, because Cargo
//! unifies features, or need a second build of `core` and `backup`.

/// Returns whether `source` runs with the mutant `name`. `source` implements [`MutantSource`].
macro_rules! mutant {
    ($source:expr, $name:ident) => {{
        use $crate::base::mutant::{Mutant, MutantSource as _};
        cfg!(any(test, debug_assertions)) && $source.active_mutant() == Some(Mutant::$name)
    }};
}
pub(crate) use mutant;

/// Something that knows which mutant the node runs with.
pub(crate) trait MutantSource {
    /// Returns the enabled mutant, which is always `None` outside tests.
    fn active_mutant(&self) -> Option<Mutant>;
}

impl MutantSource for Option<Mutant> {
    fn active_mutant(&self) -> Option<Mutant> {
        *self
    }
}

/// A deliberate bug that the tests must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {
    /// A replica acknowledges before the write is durable.
    AckBeforeDurable,
    /// A node keeps its actor after a crash (the simulator restarts it that way) and after detecting lost
    /// data.
    StableActor,
    /// A replica reads only a key's head, although a sibling stays.
    HeadKeepsSiblings,
    /// A put supersedes nothing that its context covers.
    ContextIgnored,
    /// A primary that cannot reach the owner also writes back resolutions, although the owner is alive.
    TwoOwners,
    /// A retry is treated as a new write.
    RetryGetsNewDot,
    /// A marked retry takes effect although its key may have forgotten the first attempt.
    ForgottenRetryApplied,
    /// A failed join returns one of its operands as the value.
    FailedJoinIsAValue,
    /// The context returned by a put covers everything that the coordinator holds, even versions that the
    /// client has not seen.
    ContextClaimsUnseen,
    /// Some writes update their key but not its Merkle leaf.
    TreeForgetsAWrite,
    /// A state received by repair is sent back even though nothing changed (pouchdb#4642).
    EqualContextPingPong,
    /// Tombstone GC neither checks for hints nor waits them out (scylladb#23712).
    ReapWithoutHintCheck,
    /// No GC marker is kept, so a message in flight can resurrect a collected key.
    NoGcMarker,
    /// A read shares the result of a read that started before it.
    ReadJoinsRunningFlight,
    /// A hint is removed when it is sent, not when its target acknowledges it.
    HintDroppedBeforeAck,
    /// A replayed hint overwrites the target's state (riak_kv#847).
    LateHintOverwrites,
    /// An `lww` write takes its timestamp from the coordinator's clock alone, even if that is below what the
    /// client had read (scylladb#7082).
    ClockAlone,
    /// A node serves after booting before any member has verified its disk.
    ServesWhileJoining,
    /// A node whose disk was rolled back keeps using it.
    OldDiskServes,
    /// A node that was paused blames its peers for the silence.
    FlapsOnOwnPause,
    /// A value that the plugin has not validated is joined with the others.
    UnvalidatedJoins,
    /// A quarantined or unvalidated operand blocks the join of the others.
    QuarantineStopsOthers,
    /// A round of checked writes ignores the proposal that an earlier round has left open.
    ProposalIgnored,
    /// A conditional write checks only its coordinator's copy.
    ConditionOfOwnCopy,
    /// A read returns what R replicas hold, ignoring what the client's session has already seen.
    SessionIgnored,
    /// A request that was delayed past its deadline is still executed.
    LateRequestIsDone,
    /// A retry does not replace a first attempt that its coordinator has not seen.
    RetryKeepsFirstAttempt,
    /// A voter sends its vote on a decree before that is durable.
    VoteNotSynced,
    /// A node creates any name that it does not know locally, without consensus.
    BothCreatesSayOk,
    /// A node abandons its disk because a single member knows of a later one.
    MinorityOutdates,
    /// A replica whose disk was replaced counts for reads before it is rebuilt.
    RebuildingAnswers,
    /// A node trusts its own clock even if it disagrees with the majority.
    ClockUnchecked,
    /// A blind `lww` write is acknowledged but has no effect, because the stored timestamp is far in the
    /// future.
    BlindBelow,
    /// A new format is persisted while a node still runs a release that cannot read it.
    FinalizesTooEarly,
    /// A scan page extends as far as the replica that read the furthest, which can skip keys.
    ListSkips,
    /// A replica whose disk was replaced counts for scans before it is rebuilt.
    ListsUnfilled,
    /// Context tokens are signed with a new key before every member knows it.
    SignsWithUnknownKey,
    /// A member reports the Copy and Join phases as done without having transferred anything.
    SwitchBeforePasses,
    /// A member removes keys that it no longer replicates without first offering them to the primaries.
    DropBeforeProven,
    /// Tombstones are collected while members that are not primaries hold copies.
    CollectsWhileMoving,
    /// A change completes while a member still holds a hint for a key whose scope it has left.
    HintOutlivesScope,
    /// A plugin is not told that an operation is a retry.
    OperationRetryUnmarked,
    /// A lattice key does not remember the requests of its writes.
    LatticeKeepsNoMarks,
    /// A version's lineage is its client's causal context.
    LineageIsContext,
    /// A resolution is stored without waiting for its log entry.
    ResolvesBeforeLog,
    /// An entry of the conflict log expires at once, although no clock is wrong.
    LogEntryExpiresEarly,
    /// A slot whose counts are unknown is taken to have no conflicts.
    UnknownCountIsZero,
    /// A watch may read without the serving node's copy.
    WatchSkipsOwnCopy,
    /// A watch treats the changes during its reads as delivered.
    WatchClearsAfterRead,
    /// A node keeps its actor when it learns of a restored keyspace.
    RestoreKeepsActor,
    /// Imports are accepted after the restore is complete.
    ImportAfterOpen,
    /// An acknowledgement from another datacenter counts for a local quorum.
    RemoteCountsAsLocal,
    /// R and W stay the same when a keyspace gets more copies.
    QuorumNotScaled,
    /// A member counts as absent while its whole datacenter is unreachable.
    ForgetsAcrossCut,
    /// Replicas in other datacenters are given no more time than local ones.
    RemoteFallbackTimer,
    /// Replication lag is measured from the end of a comparison instead of its start.
    LagFromRoundEnd,
    /// The reply to a merged put covers the merged version, which its client has not seen.
    ReplyCoversMerge,
    /// A version lists no requests, so an abandoned attempt is never hidden.
    ShowsAbandonedAttempt,
    /// A put replaces versions that its coordinator has not received, and with them their pasts.
    ReplacesUnreceived,
    /// A merge at write discards an edit without a log entry.
    MergeNotLogged,
    /// A membership change goes on after a loss, even if its new replicas are all lost.
    ChangeIgnoresLoss,
    /// A get of an atomic key returns the highest accepted state, although it may not be chosen.
    ReadsHighest,
    /// A replica reports a promise before it is durable.
    PromiseUnsynced,
    /// A retry does not look for its first attempt in an atomic key's history.
    RetryWithoutMarks,
    /// A round counts only the replicas of its own datacenter.
    LocalMajority,
    /// A replica judges a fragment's expiry by its own clock, and ignores the state's timestamp.
    ExpiryByClockAlone,
    /// A join expires with the first of its operands.
    JoinExpiresEarly,
    /// A consumer follows only the log of the node that serves it, and skips the others.
    FeedReadsOneLog,
    /// A consumer takes a copied entry for a new one.
    FeedRepeatsCopies,
    /// The positions of a log begin anew with each boot.
    LogPositionRestarts,
}

impl Mutant {
    /// All mutants. The simulator must detect each.
    pub const ALL: [Mutant; 70] = [
        Mutant::AckBeforeDurable,
        Mutant::StableActor,
        Mutant::HeadKeepsSiblings,
        Mutant::ContextIgnored,
        Mutant::TwoOwners,
        Mutant::RetryGetsNewDot,
        Mutant::ForgottenRetryApplied,
        Mutant::FailedJoinIsAValue,
        Mutant::ContextClaimsUnseen,
        Mutant::TreeForgetsAWrite,
        Mutant::EqualContextPingPong,
        Mutant::ReapWithoutHintCheck,
        Mutant::NoGcMarker,
        Mutant::ReadJoinsRunningFlight,
        Mutant::HintDroppedBeforeAck,
        Mutant::LateHintOverwrites,
        Mutant::ClockAlone,
        Mutant::ServesWhileJoining,
        Mutant::OldDiskServes,
        Mutant::FlapsOnOwnPause,
        Mutant::UnvalidatedJoins,
        Mutant::QuarantineStopsOthers,
        Mutant::ProposalIgnored,
        Mutant::ConditionOfOwnCopy,
        Mutant::SessionIgnored,
        Mutant::LateRequestIsDone,
        Mutant::RetryKeepsFirstAttempt,
        Mutant::VoteNotSynced,
        Mutant::BothCreatesSayOk,
        Mutant::MinorityOutdates,
        Mutant::RebuildingAnswers,
        Mutant::ClockUnchecked,
        Mutant::BlindBelow,
        Mutant::FinalizesTooEarly,
        Mutant::ListSkips,
        Mutant::ListsUnfilled,
        Mutant::SignsWithUnknownKey,
        Mutant::SwitchBeforePasses,
        Mutant::DropBeforeProven,
        Mutant::CollectsWhileMoving,
        Mutant::HintOutlivesScope,
        Mutant::OperationRetryUnmarked,
        Mutant::LatticeKeepsNoMarks,
        Mutant::LineageIsContext,
        Mutant::ResolvesBeforeLog,
        Mutant::LogEntryExpiresEarly,
        Mutant::UnknownCountIsZero,
        Mutant::WatchSkipsOwnCopy,
        Mutant::WatchClearsAfterRead,
        Mutant::RestoreKeepsActor,
        Mutant::ImportAfterOpen,
        Mutant::RemoteCountsAsLocal,
        Mutant::QuorumNotScaled,
        Mutant::ForgetsAcrossCut,
        Mutant::RemoteFallbackTimer,
        Mutant::LagFromRoundEnd,
        Mutant::ReplyCoversMerge,
        Mutant::ShowsAbandonedAttempt,
        Mutant::ReplacesUnreceived,
        Mutant::MergeNotLogged,
        Mutant::ChangeIgnoresLoss,
        Mutant::ReadsHighest,
        Mutant::PromiseUnsynced,
        Mutant::RetryWithoutMarks,
        Mutant::LocalMajority,
        Mutant::ExpiryByClockAlone,
        Mutant::JoinExpiresEarly,
        Mutant::FeedReadsOneLog,
        Mutant::FeedRepeatsCopies,
        Mutant::LogPositionRestarts,
    ];
}
