//! Known bugs, switched on one at a time to test the tests: a simulation that does not notice
//! one of them proves nothing about it (docs/internals/testing.md).
//!
//! Compiled in with the feature `mutants` only; each site reads `self.mutant(Mutant::X)`.

/// A bug that somebody has shipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {
    /// A replica acknowledges before the write is durable.
    AckBeforeDurable,
    /// The coordinator counts itself before its own write is durable.
    AckWithoutOwnWrite,
    /// A node keeps its actor over a crash (the world restarts it so), and over amnesia.
    StableActor,
    /// A replica stores what it is sent instead of syncing it with what it has.
    OverwriteInsteadOfSync,
    /// A put supersedes nothing that its context covers.
    ContextIgnored,
    /// A put supersedes everything, whatever its context covers.
    ContextInvented,
    /// A primary that cannot reach the first one stores resolutions, too, though that one lives.
    TwoOwners,
    /// One replica that acknowledges twice counts as two.
    DuplicateAcksCounted,
    /// Every replica stores its own resolution of siblings that it is sent.
    MergeOnEveryReplica,
    /// Of byte-equal siblings only one dot is kept.
    CollapseEqualBytes,
    /// A retry is a new write.
    RetryGetsNewDot,
    /// A lattice put replaces the state.
    LatticeOverwrite,
    /// A failed join is answered with one of its operands.
    FailedJoinIsAValue,
    /// The context after a put covers all that the coordinator holds, seen or not.
    ContextClaimsUnseen,
    /// A register keeps what arrived last.
    LastArrivalWins,
    /// A forwarded request that the link repeats is done again, though its first arrival was
    /// refused (found by the simulator).
    RepeatedForwardIsDone,
    /// What waited for a state that could not be stored is told OK with the next one (found by the
    /// simulator).
    LostWritesAcknowledged,
    /// Some writes change their key and not the leaf that stands for it.
    TreeForgetsAWrite,
    /// A state that repair sends is sent back, though it says nothing new (pouchdb#4642).
    EqualContextPingPong,
    /// Tombstones go when one node finds them old enough, and nothing remembers them.
    ReapByTime,
    /// Collection does not ask for hints, and does not outlast them (scylladb#23712).
    ReapWithoutHintCheck,
    /// What was collected is not remembered: what was under way brings it back.
    NoGrave,
    /// A read shares the answer of one that had read before it began.
    ReadJoinsRunningFlight,
    /// A stand-in acknowledges before its hint is durable.
    HintCountedBeforeDurable,
    /// A hint is removed when it is sent home, not when it has arrived.
    HintDroppedBeforeAck,
    /// A hint that comes home replaces what is there (riak_kv#847).
    LateHintOverwrites,
    /// A register's write is stamped by the coordinator's clock alone, below what its client had read
    /// (scylladb#7082).
    ClockAlone,
    /// A node that has booted serves before a member has judged its disk.
    ServesWhileJoining,
    /// A node whose disk was taken back to what it was goes on with it.
    OldDiskServes,
    /// A node that stood still takes its peers to have been silent meanwhile.
    FlapsOnOwnPause,
    /// What the disk cannot read is given up before the other replicas have given what they hold of it.
    ExciseBeforeRefill,
    /// A put is written once its join has come, however long that takes.
    PutWaitsForJoin,
    /// A put whose value the plugin did not look at is joined with the others.
    UnvalidatedJoins,
    /// An operand that is set aside, or not validated, stops the join of the others.
    AsideStopsOthers,
    /// A conditional write takes what it read first for what is there when it is carried out.
    ConditionReadOnce,
    /// A conditional write asks its coordinator's copy alone.
    ConditionOfOwnCopy,
    /// A read shows what R replicas hold, whatever its client had seen.
    SessionIgnored,
    /// A request that lay somewhere until whoever asked had given it up is carried out.
    LateRequestIsDone,
    /// A stand-in that begins from nothing vouches for all that its actor ever did to a key.
    StandInVouchesForAll,
    /// A request that was carried out, and whose version was replaced since, is carried out once more where its coordinator's own memory does not know it.
    RetryElsewhereTakesEffect,
    /// Of two decrees for one version a proposer takes the one that is later by the clock (F3).
    TieBreakByClock,
    /// A voter says its promise without writing it.
    PromiseNotSynced,
    /// A voter's votes count on a disk that the document does not list.
    NewDiskVotes,
    /// A voter keeps a disk that was given up, and its votes on that disk count.
    LostNodeVotes,
    /// A node removes the keys of a dropped keyspace when its own clock says that the time to restore it is over.
    DropByTime,
    /// A node creates what it does not know itself, and asks nobody (F17).
    BothCreatesSayOk,
    /// Dead actors leave a lattice's claim though nothing stands for what they did (found by the simulator).
    RetireAtOnce,
    /// Dead actors leave contexts with no other member asked.
    RetireUnagreed,
    /// Any change of a keyspace attaches what its plugin's name means by then (F1).
    SetMovesPin,
    /// A node that is alone forgets the others, and a node gives its disk up at one member's word.
    MinorityForgets,
    /// A member is forgotten while another one's disk is lost, too (found by the simulator).
    ForgetsSeveral,
    /// A node gives its disk up at the word of one member that knows a later one.
    MinorityOutdates,
    /// What a peer says of keys counts before its disk was judged.
    UnjudgedSpeaks,
    /// A second process of a member's name takes the place of one that is heard.
    SecondProcessSucceeds,
    /// A replica whose disk was replaced counts in reads before it was refilled.
    RefillingAnswers,
    /// A node trusts its own clock, whatever those of the majority say (F41).
    ClockUnchecked,
    /// A blind write to a register is told OK below a stamp from far ahead, and has no effect (F41).
    BlindBelow,
    /// What an earlier release does not read is written down while a node still runs one.
    FinalizesTooEarly,
    /// A page of keys counts as looked through as far as any replica has looked.
    ListSkips,
    /// A replica whose disk was replaced says which keys there are before it was refilled.
    ListsUnfilled,
    /// Contexts are sealed with a new key before every member knows it.
    SealsWithUnknownKey,
    /// What repair remembers of a range of a large slot stays when a key in the range is written.
    TwigOutlivesWrite,
    /// A node takes a new actor for each record that it refuses.
    RefusalCostsActor,
    /// Clients may give a key any number of bytes.
    KeyOutgrowsRecord,
    /// A put with a context that covers nothing passes the limit of siblings (B10).
    StaleContextPassesLimit,
    /// A request that comes with the id of another one is answered OK, and stores nothing (F33).
    ReusedIdIsARetry,
    /// A round of repair passes over a keyspace for as long as it finds much to repair (B11).
    PassesWithoutEnd,
    /// While members change, a write needs its quorum of the set that is read, and of no other.
    JoinWritesOldSetOnly,
    /// A message about keys counts under any earlier plan.
    OldStampCounted,
    /// A member reports Copy and Join without having given anything.
    SwitchBeforePasses,
    /// A change is settled while a member may still read the old set.
    SettleBeforeHolders,
    /// A joiner is filled by some replica, and not by the one whose place it takes (CASSANDRA-2434).
    PassFromAnyReplica,
    /// A member removes what it holds no more without offering it to the primaries.
    DropBeforeProven,
    /// A member keeps its actor when it gains and loses keys.
    DropKeepsActor,
    /// A member leaves with hints on its shelves (scylladb#20558).
    HintDiesWithLeaver,
    /// Tombstones are collected while members that are no primaries hold copies.
    CollectsWhileMoving,
    /// A change ends while a member keeps a hint of a key whose scope it has left.
    HintOutlivesScope,
    /// A round of collection asks a key's primaries, and none of its stand-ins.
    StrayNotAsked,
    /// What was copied counts as the proof of Join.
    PassBeforeJoin,
    /// In Copy a joiner's copy counts for a write's quorum, though no read asks the joiner.
    CopyCountsAsAck,
    /// A chunk is ingested though its receiver gains the keys no more.
    ImportAfterAbort,
    /// A chunk is ingested beneath a key that is loaded.
    ImportBeneathLoadedKey,
    /// A joiner's answer counts for a read before Switch.
    JoinerAnswersReads,
    /// A voter that has heard every holder report Switch writes the new set alone, before a version says so.
    SettleByGossip,
    /// A write needs a majority of the primaries that its coordinator can reach.
    QuorumOfOwnView,
    /// A conditional write reports only the siblings that its coordinator held when it issued the dot.
    RaceUnreported,
    /// An outdated data directory is set aside whatever the other replicas hold.
    SetsAsideLastCopy,
}

impl Mutant {
    /// All that a simulation must notice. `PutWaitsForJoin` is noticed by core's own stories of whole clusters
    /// (`replica/tend_test`), `RetryElsewhereTakesEffect` and `ReusedIdIsARetry` by `writes/retry_test`, `KeyOutgrowsRecord` and
    /// `StaleContextPassesLimit` by `limits/limits_test`, `SetMovesPin` and `DropByTime` by tests of `keyspaces`, `PassesWithoutEnd` by
    /// `anti_entropy/door_test`, `RaceUnreported` by `writes/condition/condition_test`, `SetsAsideLastCopy` by
    /// `membership/last_copies_test`.
    pub const ALL: [Mutant; 77] = [
        Mutant::AckBeforeDurable,
        Mutant::AckWithoutOwnWrite,
        Mutant::StableActor,
        Mutant::OverwriteInsteadOfSync,
        Mutant::ContextIgnored,
        Mutant::ContextInvented,
        Mutant::TwoOwners,
        Mutant::DuplicateAcksCounted,
        Mutant::MergeOnEveryReplica,
        Mutant::CollapseEqualBytes,
        Mutant::RetryGetsNewDot,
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
        Mutant::NoGrave,
        Mutant::ReadJoinsRunningFlight,
        Mutant::HintCountedBeforeDurable,
        Mutant::HintDroppedBeforeAck,
        Mutant::LateHintOverwrites,
        Mutant::ClockAlone,
        Mutant::ServesWhileJoining,
        Mutant::OldDiskServes,
        Mutant::FlapsOnOwnPause,
        Mutant::ExciseBeforeRefill,
        Mutant::LateRequestIsDone,
        Mutant::StandInVouchesForAll,
        Mutant::RetireAtOnce,
        Mutant::RetireUnagreed,
        Mutant::TieBreakByClock,
        Mutant::PromiseNotSynced,
        Mutant::NewDiskVotes,
        Mutant::BothCreatesSayOk,
        Mutant::UnvalidatedJoins,
        Mutant::AsideStopsOthers,
        Mutant::MinorityForgets,
        Mutant::ForgetsSeveral,
        Mutant::MinorityOutdates,
        Mutant::UnjudgedSpeaks,
        Mutant::SecondProcessSucceeds,
        Mutant::RefillingAnswers,
        Mutant::ClockUnchecked,
        Mutant::BlindBelow,
        Mutant::FinalizesTooEarly,
        Mutant::SealsWithUnknownKey,
        Mutant::ListsUnfilled,
        Mutant::ConditionReadOnce,
        Mutant::ConditionOfOwnCopy,
        Mutant::SessionIgnored,
        Mutant::ListSkips,
        Mutant::TwigOutlivesWrite,
        Mutant::RefusalCostsActor,
        Mutant::JoinWritesOldSetOnly,
        Mutant::SwitchBeforePasses,
        Mutant::DropBeforeProven,
        Mutant::HintDiesWithLeaver,
        Mutant::CollectsWhileMoving,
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
    ];
}
