//! Mutants: deliberate bugs that test the tests (docs/internals/testing.md).
//!
//! A simulation enables one mutant at a time and must report a violation. Every switch in the code is a call
//! of the `mutant!` macro, with the correct behavior written first:
//!
//! ```text
//! let superseded = if !mutant!(ctx, ContextInvented) { &seen } else { known };
//! ```
//!
//! In a release build the macro is the constant `false`. A debug build contains the mutants, but only tests can
//! enable one: the server has no setting for `Config::mutant`.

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
    /// The coordinator counts itself before its own write is durable.
    AckWithoutOwnWrite,
    /// A node keeps its actor after a crash (the simulator restarts it that way) and after detecting lost
    /// data.
    StableActor,
    /// A replica overwrites its state with a received one instead of merging them.
    OverwriteInsteadOfSync,
    /// A replica reads only a key's head, although a sibling stays.
    HeadKeepsSiblings,
    /// The state that carries a write without the other siblings claims to have seen them.
    PartClaimsSiblings,
    /// A put supersedes nothing that its context covers.
    ContextIgnored,
    /// A put supersedes everything, whatever its context covers.
    ContextInvented,
    /// A primary that cannot reach the owner also writes back resolutions, although the owner is alive.
    TwoOwners,
    /// One replica that acknowledges twice counts as two.
    DuplicateAcksCounted,
    /// Every replica stores its own resolution of the siblings that it receives.
    MergeOnEveryReplica,
    /// Of byte-equal siblings only one dot is kept.
    CollapseEqualBytes,
    /// A retry is treated as a new write.
    RetryGetsNewDot,
    /// A lattice put replaces the state.
    LatticeOverwrite,
    /// Once a `delete-wins` lattice has been deleted, each put discards concurrent ones as a delete would.
    PutRepeatsReset,
    /// A failed join returns one of its operands as the value.
    FailedJoinIsAValue,
    /// The context returned by a put covers everything that the coordinator holds, even versions that the
    /// client has not seen.
    ContextClaimsUnseen,
    /// An `lww` key keeps the write that arrived last.
    LastArrivalWins,
    /// A duplicate of a forwarded request is executed although the original was rejected (found by the
    /// simulator).
    RepeatedForwardIsDone,
    /// Writes whose state could not be stored are acknowledged with the next successful store (found by the
    /// simulator).
    LostWritesAcknowledged,
    /// Some writes update their key but not its Merkle leaf.
    TreeForgetsAWrite,
    /// A state received by repair is sent back even though nothing changed (pouchdb#4642).
    EqualContextPingPong,
    /// A node removes tombstones based on their age alone, and keeps no GC marker.
    ReapByTime,
    /// Tombstone GC neither checks for hints nor waits them out (scylladb#23712).
    ReapWithoutHintCheck,
    /// No GC marker is kept, so a message in flight can resurrect a collected key.
    NoGcMarker,
    /// A member whose GC markers fill their memory drops them, instead of refusing further rounds.
    EvictsGcMarkers,
    /// A read shares the result of a read that started before it.
    ReadJoinsRunningFlight,
    /// A fallback replica acknowledges before its hint is durable.
    HintCountedBeforeDurable,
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
    /// A damaged range is discarded before the other replicas have sent their copies of it.
    ExciseBeforeRebuild,
    /// A put is stored only after its join completes, however long that takes.
    PutWaitsForJoin,
    /// A value that the plugin has not validated is joined with the others.
    UnvalidatedJoins,
    /// A quarantined or unvalidated operand blocks the join of the others.
    QuarantineStopsOthers,
    /// A conditional write checks its condition against the initial read only, not again when it is applied.
    ConditionReadOnce,
    /// A conditional write checks only its coordinator's copy.
    ConditionOfOwnCopy,
    /// A read returns what R replicas hold, ignoring what the client's session has already seen.
    SessionIgnored,
    /// A request that was delayed past its deadline is still executed.
    LateRequestIsDone,
    /// A fallback replica that starts from an empty state claims all earlier dots of its actor for the key.
    FallbackVouchesForAll,
    /// A retry of a write whose version has since been replaced is executed again by a coordinator that does
    /// not have the request in memory.
    RetryElsewhereTakesEffect,
    /// A retry does not replace a first attempt that its coordinator has not seen.
    RetryKeepsFirstAttempt,
    /// Of two decrees for one version, a proposer picks the one with the later timestamp.
    TieBreakByClock,
    /// A voter sends its promise without persisting it.
    PromiseNotSynced,
    /// A voter's votes count although the metadata does not list its disk.
    NewDiskVotes,
    /// A voter keeps a disk that was declared lost, and its votes on that disk count.
    LostNodeVotes,
    /// A node removes a dropped keyspace's keys as soon as the restore period has passed by its own clock.
    DropByTime,
    /// A node creates any name that it does not know locally, without consensus.
    BothCreatesSayOk,
    /// Dead actors are removed from a lattice's claim without a checkpoint (found by the simulator).
    RetireAtOnce,
    /// Dead actors are removed from contexts without agreement.
    RetireUnagreed,
    /// Any change to a keyspace re-pins its plugin to the hash that the name currently refers to.
    SetMovesPin,
    /// An isolated node forgets the other members, and a node abandons its disk on the report of one member.
    MinorityForgets,
    /// A member is forgotten while another member's disk is also lost (found by the simulator).
    ForgetsSeveral,
    /// A node abandons its disk because a single member knows of a later one.
    MinorityOutdates,
    /// A peer's data counts before its disk was verified.
    UnverifiedSpeaks,
    /// A second process with a member's name replaces one that is still responding.
    SecondProcessSucceeds,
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
    /// The cached digest of a range in a large slot survives a write to that range.
    RangeDigestOutlivesWrite,
    /// A node switches to a new actor for each record that it rejects.
    RefusalCostsActor,
    /// Client writes can grow a key without limit.
    KeyOutgrowsRecord,
    /// A put whose context covers nothing bypasses the sibling limit.
    StaleContextPassesLimit,
    /// A request that reuses another request's id is acknowledged without being stored.
    ReusedIdIsARetry,
    /// An anti-entropy round repeats a keyspace without limit while it finds much to repair.
    PassesWithoutEnd,
    /// During a membership change, a write needs a quorum only of the replica set that serves reads.
    JoinWritesOldSetOnly,
    /// A data message from any earlier plan is accepted.
    OldStampCounted,
    /// A member reports the Copy and Join phases as done without having transferred anything.
    SwitchBeforePasses,
    /// A change is settled while a member may still read the old set.
    SettleBeforeHolders,
    /// A joining node is filled from any replica, not from the one that it replaces (CASSANDRA-2434).
    PassFromAnyReplica,
    /// A member removes keys that it no longer replicates without first offering them to the primaries.
    DropBeforeProven,
    /// A member keeps its actor when it gains and loses keys.
    DropKeepsActor,
    /// A member leaves while it still stores hints (scylladb#20558).
    HintDiesWithLeaver,
    /// Tombstones are collected while members that are not primaries hold copies.
    CollectsWhileMoving,
    /// Tombstones are collected during a change that gives their key other fallback replicas.
    ComparesOnlyPrimaries,
    /// A change completes while a member still holds a hint for a key whose scope it has left.
    HintOutlivesScope,
    /// A tombstone GC round consults a key's primaries but not its fallback replicas.
    StrayNotAsked,
    /// A transfer from the Copy phase counts as the verification of the Join phase.
    PassBeforeJoin,
    /// In the Copy phase, a joining node counts toward a write quorum although reads do not consult it.
    CopyCountsAsAck,
    /// A chunk is ingested although its receiver is no longer gaining those keys.
    ImportAfterAbort,
    /// A chunk is ingested while one of its keys is loaded in memory.
    ImportBeneathLoadedKey,
    /// A joining node's reply counts for a read before the Switch phase.
    JoinerAnswersReads,
    /// A voter that has received every holder's Switch report writes only to the new replica set, before the
    /// metadata records it.
    SettleByGossip,
    /// A write needs a majority of the primaries that its coordinator can reach.
    QuorumOfOwnView,
    /// A conditional write reports only the siblings that its coordinator held when it issued the dot.
    RaceUnreported,
    /// An operation without a context is applied to its coordinator's copy, without a read of other replicas.
    OperationOnOwnCopy,
    /// An operation gets its dot although no other node has answered.
    OperationStoredAlone,
    /// A plugin is not told that an operation is a retry.
    OperationRetryUnmarked,
    /// A plugin may forget ids although some replicas have not been read.
    ForgetsIdsWhileApart,
    /// A lattice key does not remember the requests of its writes.
    LatticeKeepsNoMarks,
    /// An outdated data directory is set aside whatever the other replicas hold.
    SetsAsideLastCopy,
    /// An older common ancestor serves as the base if the latest is no longer kept.
    OlderBaseServes,
    /// A version's lineage is its client's causal context.
    LineageIsContext,
    /// A lineage also covers the dots that its coordinator issued before the key was garbage collected.
    LineageSpansCollection,
    /// A resolution is stored without waiting for its log entry.
    ResolvesBeforeLog,
    /// The part that marks a log entry as complete is written first.
    FirstPartFirst,
    /// An entry of the conflict log expires at once, although no clock is wrong.
    LogEntryExpiresEarly,
    /// Resolutions that are only shown to a reader are not logged.
    LogsOnlyWriteBack,
    /// A slot whose counts are unknown is taken to have no conflicts.
    UnknownCountIsZero,
    /// Watches are notified when a write is submitted, not when it can be read.
    WatchNotifiesEarly,
    /// A watch follows changes only from the end of its listing.
    WatchListsFirst,
    /// A watch may read without the serving node's copy.
    WatchSkipsOwnCopy,
    /// A watch treats the changes during its reads as delivered.
    WatchClearsAfterRead,
    /// A watch accepts a cursor of an earlier boot or subscription.
    WatchKeepsOldCursor,
    /// A node keeps its actor when it learns of a restored keyspace.
    RestoreKeepsActor,
    /// A node replaces its actor only if it sees the restore in progress.
    RenewOnlyWhileRestoring,
    /// Imports are accepted after the restore is complete.
    ImportAfterOpen,
    /// A restored keyspace starts at policy epoch 1.
    EpochRestarts,
    /// An acknowledgement from another datacenter counts for a local quorum.
    RemoteCountsAsLocal,
    /// A replaced disk counts for local reads only once it equals the other datacenters too.
    RebuildWaitsForRemote,
    /// A node that loses keys is paired with one that gains them in another datacenter.
    PairsAcrossDcs,
    /// Keys are handed over only within a datacenter.
    PassOnlyLocal,
    /// R and W stay the same when a keyspace gets more copies.
    QuorumNotScaled,
    /// The acknowledgement of one replica in another datacenter counts for all replicas there.
    RelayAckIsAll,
    /// A member counts as absent while its whole datacenter is unreachable.
    ForgetsAcrossCut,
    /// Replicas in other datacenters are given no more time than local ones.
    RemoteFallbackTimer,
    /// Replication lag is measured from the end of a comparison instead of its start.
    LagFromRoundEnd,
    /// The reply to a merged put covers the merged version, which its client has not seen.
    ReplyCoversMerge,
    /// Every later put from the same base counts as a resend of the first.
    SameBaseIsResend,
    /// A coordinator merges a put although it lacks edits that the put's client had seen.
    MergesWhenBehind,
    /// A version remembers only its last eight edits.
    EightEdits,
    /// An edit that two coordinators applied is replayed again.
    ReplaysResends,
    /// A fork point is no longer kept once the other side has sent any message.
    UnpinsOnHeartbeat,
    /// Steps are replayed onto the newest version, so each write can change which edit wins.
    NewestIsTrunk,
    /// Replay takes the difference between two joins for an edit.
    StepSpansJoin,
    /// Replay keeps the attempt that its trunk has, even if that moves the edit before writes that the retry replaced.
    ReplaysFirstAttempt,
    /// Versions are joined although a write that has not arrived may be another attempt of one of their edits.
    JoinsUnreceivedAttempt,
    /// A version lists no requests, so an abandoned attempt is never hidden.
    ShowsAbandonedAttempt,
    /// A version lists only its own request, so an abandoned attempt on top of another is not hidden.
    ShowsStackedAttempts,
    /// The writes that follow the start of a network partition are not pinned.
    AttemptsUnpinned,
    /// A document keeps no undo log during a network partition.
    NoUndoLog,
    /// A put replaces versions that its coordinator has not received, and with them their pasts.
    ReplacesUnreceived,
    /// The writes of a document that was deleted and collected are taken for writes that have yet to arrive.
    AwaitsCollectedWrites,
    /// An editor whose lineage grows too long begins an era that cannot be joined with its siblings.
    EditorBeginsEra,
    /// A document that was created after a delete is joined only if the deleted value is still kept.
    SuccessorNeedsBase,
    /// The dots of first attempts are retired only while their key is not written.
    BusyKeyKeepsAttempts,
    /// A long lineage begins a new era although another coordinator may be writing.
    EraDuringPartition,
    /// A version of a new era does not keep the lineages of the eras that it has replaced.
    EraForgetsWrites,
    /// A conditional put resolves siblings that only wait for writes from the other side of a network partition.
    ResolvesWhileWaiting,
    /// A get returns a join that discards an edit before the conflict log has it.
    ShowsUnloggedJoin,
    /// A merge at write discards an edit without a log entry.
    MergeNotLogged,
    /// A put is merged although it overlaps with another and asked to be refused then.
    OverlapAccepted,
    /// A membership change goes on after a loss, even if its new replicas are all lost.
    ChangeIgnoresLoss,
    /// Any primary coordinates a conditional write, so two of them can both succeed.
    ConditionsAnywhere,
    /// A get of an atomic key returns the highest accepted state, although it may not be chosen.
    ReadsHighest,
    /// A get of an atomic key needs no round although a replica has promised a higher ballot.
    ReadIgnoresPromise,
    /// A replica reports an atomic key's state before it is durable.
    ReadsUnsynced,
    /// A replica reports a promise before it is durable.
    PromiseUnsynced,
    /// A round that changes nothing is answered after its first phase.
    RefusesWithoutAccept,
    /// Repair and rebalancing do not carry a promise.
    RepairDropsPromise,
    /// A get of a moving atomic key counts one set of primaries.
    ReadsOneSet,
    /// A write of a moving atomic key is chosen by one set of primaries.
    AcceptsOneSet,
    /// A replica votes although it may have lost earlier votes.
    RebuildingVotes,
    /// A disk is rebuilt without a new plan.
    RebuildWithoutFence,
    /// A damaged range of an atomic keyspace is rebuilt without a new plan.
    ScrubWithoutFence,
    /// A replica forgets the promises of the atomic keys that it has collected.
    NoFloor,
    /// Ballots do not grow with the plan.
    BallotWithoutPlan,
    /// A get hides an expired atomic value without having that chosen.
    ExpiresLocally,
    /// A retry does not look for its first attempt in an atomic key's history.
    RetryWithoutMarks,
    /// A retry takes an attempt that the history may have dropped for one that had no effect.
    ForgottenIsChanged,
    /// A scan shows the highest accepted state of an atomic key.
    ScanShowsUnchosen,
    /// A scan skips deleted atomic keys without comparing the replicas' states.
    ScanSkipsUnequal,
    /// A request is answered by a round that began before it.
    JoinsRunningRound,
    /// A round counts only the replicas of its own datacenter.
    LocalMajority,
    /// A backup keeps the ballots of an atomic key.
    RestoreKeepsBallots,
    /// A replica judges a fragment's expiry by its own clock, and ignores the state's timestamp.
    ExpiryByClockAlone,
    /// A join expires with the first of its operands.
    JoinExpiresEarly,
    /// A consumer follows only the log of the node that serves it, and skips the others.
    FeedReadsOneLog,
    /// A consumer skips the entries whose timestamps are more than a second old.
    FeedSkipsLateEntries,
    /// The change feed reads a majority, which need not include the replica that logged the change.
    FeedSkipsLogger,
    /// The change feed delivers a state before a majority has stored it.
    FeedDeliversMinority,
    /// A listing of the change feed scans only a majority.
    FeedListsMajority,
    /// A consumer skips the changes that were made during its listing.
    FeedListsFirst,
    /// A consumer takes a copied entry for a new one.
    FeedRepeatsCopies,
    /// The states that anti-entropy repairs are never logged.
    RepairUnlogged,
    /// The collection of an expired value is not logged.
    ExpiryUnlogged,
    /// An entry is written in a batch of its own, after that of its key.
    LogInLaterBatch,
    /// A page of a log claims to cover entries whose writes have not finished.
    LogReadPastUnfinished,
    /// The positions of a log begin anew with each boot.
    LogPositionRestarts,
    /// A new replica copies no log entries.
    LogNotCopied,
    /// A copy of a log does not show that the original was trimmed.
    TrimNotCopied,
    /// A new replica appends no gap if a node that supplied its keys is lost with its log.
    LostSupplierIgnored,
}

impl Mutant {
    /// The mutants that the simulator must detect.
    ///
    /// Scenario tests in this crate detect the rest: `PutWaitsForJoin` in `replica/operands_test`,
    /// `RetryElsewhereTakesEffect` and `ReusedIdIsARetry` in `writes/retry_test`, `KeyOutgrowsRecord` and
    /// `StaleContextPassesLimit` in `limits/limits_test`, `SetMovesPin` and `DropByTime` in the tests of
    /// `cluster::metadata`, `PassesWithoutEnd` in the tests of `anti_entropy`, `RaceUnreported` in
    /// `writes/condition/condition_test`, `SetsAsideLastCopy` in `membership/last_copies_test`,
    /// `OperationOnOwnCopy` in `writes/lattice_test`, `OperationStoredAlone` and `ForgetsIdsWhileApart` in
    /// `lattice/retries_test`, `ScanSkipsUnequal` in `scan/skip_test`, `EvictsGcMarkers` in `pace_test`,
    /// the unlisted mutants of documents in the scenario tests of `writes`, and
    /// `LineageSpansCollection` in `writes/ancestors_test`. `tests/simulation/datacenters.rs` detects
    /// `RebuildWaitsForRemote`, `atomic/schedules_test` the mutants of conditions and atomic keys that are not
    /// listed here, and `feed/feed_test` those of the change feed.
    pub const ALL: [Mutant; 140] = [
        Mutant::AckBeforeDurable,
        Mutant::AckWithoutOwnWrite,
        Mutant::StableActor,
        Mutant::OverwriteInsteadOfSync,
        Mutant::HeadKeepsSiblings,
        Mutant::PartClaimsSiblings,
        Mutant::ContextIgnored,
        Mutant::ContextInvented,
        Mutant::TwoOwners,
        Mutant::DuplicateAcksCounted,
        Mutant::MergeOnEveryReplica,
        Mutant::CollapseEqualBytes,
        Mutant::RetryGetsNewDot,
        Mutant::RetryKeepsFirstAttempt,
        Mutant::LatticeOverwrite,
        Mutant::FailedJoinIsAValue,
        Mutant::ContextClaimsUnseen,
        Mutant::LastArrivalWins,
        Mutant::RepeatedForwardIsDone,
        Mutant::LostWritesAcknowledged,
        Mutant::TreeForgetsAWrite,
        Mutant::EqualContextPingPong,
        Mutant::ReapByTime,
        Mutant::ReapWithoutHintCheck,
        Mutant::NoGcMarker,
        Mutant::ReadJoinsRunningFlight,
        Mutant::HintCountedBeforeDurable,
        Mutant::HintDroppedBeforeAck,
        Mutant::LateHintOverwrites,
        Mutant::ClockAlone,
        Mutant::ServesWhileJoining,
        Mutant::OldDiskServes,
        Mutant::FlapsOnOwnPause,
        Mutant::ExciseBeforeRebuild,
        Mutant::LateRequestIsDone,
        Mutant::FallbackVouchesForAll,
        Mutant::RetireAtOnce,
        Mutant::RetireUnagreed,
        Mutant::TieBreakByClock,
        Mutant::PromiseNotSynced,
        Mutant::NewDiskVotes,
        Mutant::BothCreatesSayOk,
        Mutant::UnvalidatedJoins,
        Mutant::QuarantineStopsOthers,
        Mutant::MinorityForgets,
        Mutant::ForgetsSeveral,
        Mutant::MinorityOutdates,
        Mutant::UnverifiedSpeaks,
        Mutant::SecondProcessSucceeds,
        Mutant::RebuildingAnswers,
        Mutant::ClockUnchecked,
        Mutant::BlindBelow,
        Mutant::FinalizesTooEarly,
        Mutant::SignsWithUnknownKey,
        Mutant::ListsUnfilled,
        Mutant::ConditionReadOnce,
        Mutant::ConditionOfOwnCopy,
        Mutant::SessionIgnored,
        Mutant::ListSkips,
        Mutant::RangeDigestOutlivesWrite,
        Mutant::RefusalCostsActor,
        Mutant::JoinWritesOldSetOnly,
        Mutant::SwitchBeforePasses,
        Mutant::DropBeforeProven,
        Mutant::HintDiesWithLeaver,
        Mutant::CollectsWhileMoving,
        Mutant::ComparesOnlyPrimaries,
        Mutant::HintOutlivesScope,
        Mutant::StrayNotAsked,
        Mutant::PassBeforeJoin,
        Mutant::CopyCountsAsAck,
        Mutant::ImportAfterAbort,
        Mutant::JoinerAnswersReads,
        Mutant::SettleByGossip,
        Mutant::QuorumOfOwnView,
        Mutant::OldStampCounted,
        Mutant::SettleBeforeHolders,
        Mutant::PassFromAnyReplica,
        Mutant::DropKeepsActor,
        Mutant::LostNodeVotes,
        Mutant::ImportBeneathLoadedKey,
        Mutant::OlderBaseServes,
        Mutant::LineageIsContext,
        Mutant::ResolvesBeforeLog,
        Mutant::FirstPartFirst,
        Mutant::LogsOnlyWriteBack,
        Mutant::UnknownCountIsZero,
        Mutant::WatchNotifiesEarly,
        Mutant::WatchListsFirst,
        Mutant::WatchSkipsOwnCopy,
        Mutant::WatchClearsAfterRead,
        Mutant::WatchKeepsOldCursor,
        Mutant::RestoreKeepsActor,
        Mutant::RenewOnlyWhileRestoring,
        Mutant::ImportAfterOpen,
        Mutant::EpochRestarts,
        Mutant::RemoteCountsAsLocal,
        Mutant::PairsAcrossDcs,
        Mutant::PassOnlyLocal,
        Mutant::QuorumNotScaled,
        Mutant::RelayAckIsAll,
        Mutant::ForgetsAcrossCut,
        Mutant::RemoteFallbackTimer,
        Mutant::LagFromRoundEnd,
        Mutant::ReplyCoversMerge,
        Mutant::SameBaseIsResend,
        Mutant::MergesWhenBehind,
        Mutant::EightEdits,
        Mutant::ReplaysResends,
        Mutant::UnpinsOnHeartbeat,
        Mutant::NewestIsTrunk,
        Mutant::MergeNotLogged,
        Mutant::ReplacesUnreceived,
        Mutant::ShowsAbandonedAttempt,
        Mutant::ReplaysFirstAttempt,
        Mutant::AwaitsCollectedWrites,
        Mutant::StepSpansJoin,
        Mutant::PutRepeatsReset,
        Mutant::LogEntryExpiresEarly,
        Mutant::OverlapAccepted,
        Mutant::ChangeIgnoresLoss,
        Mutant::ReadsHighest,
        Mutant::ReadsUnsynced,
        Mutant::PromiseUnsynced,
        Mutant::RetryWithoutMarks,
        Mutant::ForgottenIsChanged,
        Mutant::LocalMajority,
        Mutant::ExpiryByClockAlone,
        Mutant::JoinExpiresEarly,
        Mutant::LatticeKeepsNoMarks,
        Mutant::OperationRetryUnmarked,
        Mutant::FeedReadsOneLog,
        Mutant::FeedSkipsLateEntries,
        Mutant::FeedListsFirst,
        Mutant::FeedRepeatsCopies,
        Mutant::ExpiryUnlogged,
        Mutant::LogInLaterBatch,
        Mutant::LogReadPastUnfinished,
        Mutant::LogPositionRestarts,
        Mutant::LogNotCopied,
    ];
}
