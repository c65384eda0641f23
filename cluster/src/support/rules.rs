//! Rules that keep the nodes consistent. Tests break these rules on purpose, to check that the
//! simulation detects each violation.
//!
//! Outside of tests, [`broken`] is always `false`. So the compiler removes the
//! rule-breaking code.

/// A rule that keeps the nodes consistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A node sends its vote only after the vote is on disk.
    VoteSynced,
    /// Before an entry is committed, a majority of the nodes must have it on disk. The leader is
    /// part of that majority only after it has synced the entry to its own disk.
    FlushedOnly,
    /// A new leader appends records only after it has applied an entry from its own term. Until
    /// then, its state may lack writes from previous terms.
    SettledLeader,
    /// A write keeps its sequence number across retries.
    SameNumber,
    /// While an entry's records are still in the log, a snapshot must not replace that entry.
    SnapshotBeforeKept,
    /// A node whose log is behind its witness has lost data.
    WitnessCompared,
    /// The witness is lowered before the log is shortened. Otherwise, a power cut looks like a
    /// loss.
    WitnessLowered,
    /// A node whose peer remembers an unknown generation runs on an old copy of its directory.
    Generations,
    /// A node whose ledger is a copy fences itself at its start.
    CopiesFenced,
    /// A node that has gone back in time compares its committed entries with those of the others.
    EntriesCompared,
    /// A fenced node waits for the answers of all other voters.
    AskAllVoters,
    /// A fenced node that may have forgotten something waits even for a removed voter.
    AskRemovedVoters,
    /// A node that has lost entries votes only for a candidate that has them.
    Floor,
    /// A fenced node takes over the highest vote of the other voters.
    VoteAdopted,
    /// If a majority has lost entries that no voter has, the log stops.
    MajorityLossStops,
    /// A damaged entry is replaced only by the same entry, not by any entry with its index.
    SameEntry,
    /// A parked follower wakes when its leader's node answers no pings.
    SilenceWakes,
    /// A parked follower wakes when its leader's node has stopped the log.
    StopsReported,
    /// A follower that is asked for its vote wakes its leader.
    VotesWakeLeader,
    /// The voters of a log change only if a majority of the new voters answers.
    LiveMajority,
    /// A node creates a log's files only after an up-to-date catalogue has confirmed the log.
    CreationConfirmed,
    /// A log holds only what its removed members can read too.
    FormerLevels,
    /// A leader names a read index only after it has committed an entry of its term.
    ReadIndexCommitted,
    /// Any work that fails on a full disk frees the reserve, not only a write to a log.
    ReserveReleased,
    /// The purge passes no piece of compaction that is listed or pending.
    PiecesStay,
    /// A replica whose snapshot ends before the last pass serves no read until it has that pass.
    PartialWaits,
    /// A pass never skips a damaged entry.
    DamageStopsPass,
    /// A tombstone stays for its time after the pass that first kept it.
    TombstonesStay,
    /// A resumed pass ends no later than it would have.
    GoalOnlyFalls,
    /// A pass keeps the last record of the log, even an expired tombstone.
    LastRecordStays,
    /// A pass leaves the records alone that are younger than the least lag.
    YoungRecordsStay,
    /// A pass begins only if the disk has room for its copy.
    RoomForCopy,
    /// A snapshot calls only those records truncated that are, not those that a pass has replaced.
    SurvivorsOutliveSnapshot,
    /// Retention deletes no record that is younger than its limit.
    RetentionWaitsForAge,
    /// Retention keeps as many bytes as its limit says.
    RetentionKeepsSize,
    /// Retention does not take an estimate of the newer records for their size.
    RetentionMeasuresRecords,
    /// Retention cuts within a segment that a restore has made larger than the node's own.
    RetentionSplitsRestoredSegments,
    /// Retention does not count the copies that any pass has made among the newer records.
    RetentionSkipsCopies,
    /// Survivors expire by the time of their first append.
    SurvivorsExpire,
    /// A move ends only when every new voter has the whole log.
    CopiesComplete,
    /// Only the newest catalogue makes a leader change the members of a placed log.
    MoverIsCurrent,
    /// A node stops its copy before it reads the catalogue that lets it drop the log.
    StopBeforeDrop,
    /// A new copy of a log that has moved neither campaigns nor votes below the placement's floor.
    ReturnHasFloor,
    /// Such a copy refuses the leaders from before that floor.
    ReturnHasVote,
    /// A read on another node waits for what its handle has seen.
    ReadsCarrySeen,
    /// A new copy knows when its entries were first written.
    AgesMove,
    /// During a move, the log's own members decide which copies a backup saves, and which are current.
    VotersHoldShares,
    /// During a move, they also decide whether the log has a majority.
    VotersMakeMajority,
    /// The backup of a stopped node also keeps its fenced and arriving copies.
    PartialCopiesSaved,
    /// A repair keeps the intact pieces of a pass whose end is lost.
    IntactPiecesStay,
    /// A repair says so if it lists a piece of an earlier pass.
    OldValuesNamed,
    /// A read gives a survivor once, even if a repair has kept it in two pieces.
    SurvivorsReadOnce,
    /// The survivors of compaction still show where a term ends.
    SurvivorsEndTerms,
    /// `start-alone` and a restore name each log whose end may be missing.
    LostEndsNamed,
    /// They name the last records that a deposed leader may have written.
    DeposedEndsNamed,
    /// They also say that the ACLs of `stonelogd` may be older.
    OlderRulesNamed,
    /// The node of a new cluster dials no node of the old one.
    OldPeersForgotten,
    /// A repair notes that the node has replaced a member, if the catalogue has lost that change.
    ReplacedMemberIsGone,
    /// A new cluster of `stonelogd` forgets the old addresses before it serves.
    OldBrokersForgotten,
    /// After a recovery, it compares the limits of each partition with those of its topic.
    LimitsCompared,
    /// It then moves a group's offset no further than it must.
    OffsetsStayBehind,
    /// A partition without a majority keeps no other one from following its topic.
    PartitionsSettleAlone,
    /// Nor does its pass keep the node from compacting the others.
    PassesYield,
    /// The advice covers a partition whose majority is lost for good.
    AdviceCoversLostMajority,
    /// A log lists its aborted transactions.
    AbortsListed,
    /// An open transaction holds the stable offset back.
    OpenIsUnstable,
    /// A pass drops aborted records.
    AbortedNeverWins,
    /// A transaction takes a repeated batch once.
    TransactionsDeduplicate,
    /// A commit goes to each enlisted partition.
    AllPartitionsCommit,
    /// A producer with an old epoch cannot end a transaction.
    ZombiesFenced,
    /// Only a commit publishes pending offsets.
    AbortDropsOffsets,
    /// A timeout aborts a transaction.
    TimeoutsAbort,
    /// A recovery names the partitions whose transactions may be partial.
    TornTransactionsNamed,
    /// A moment of the archive has no commit of a transaction that its registry lacks.
    MomentsEndBeforeLaterCommits,
    /// Deleted entries and logs stay on the disks until the archive has them.
    DeletionsWaitForArchive,
    /// A log that no longer continues the archive is uploaded again.
    StreamsKeepOneHistory,
    /// A pruning keeps a piece of which only the last entries are needed.
    PruningKeepsNeeded,
    /// A topic from the archive has no aborted record.
    CopiesSkipAborted,
    /// The audit finds an object that has vanished.
    MissingObjectsNoticed,
    /// It also finds one whose content has changed.
    RottenObjectsNoticed,
    /// After a journal is lost, each log that it may have listed is uploaded again.
    LostJournalsRestartLogs,
    /// A restore does not take the times of the moments for their order.
    MomentsGoByNumber,
    /// A node that stops waits for the archive, or warns.
    StopsAwaitArchive,
    /// A pruning keeps the moments for the longest time that any node asks for.
    LongestKeepHolds,
    /// After an upload has timed out, the next one may take longer.
    UploadsGetMoreTime,
    /// A command does not call an object missing that a pruning has just deleted.
    PrunedObjectsAreNoDamage,
    /// A leader whose clock disagrees with the other nodes deletes nothing by its age.
    WrongClocksDeleteNothing,
    /// Retention and compaction go on after a clock was ahead.
    FutureTimesStallNothing,
    /// A partition takes transactions, however many were aborted.
    AbortsHaveNoLimit,
    /// A limit refuses newcomers before the programs that are running.
    RunningProgramsHaveReserve,
    /// `status` names each limit that refuses clients.
    RefusalsShown,
    /// An eviction takes the transactional ids of the program that has the most.
    QuietIdsStay,
    /// The address with the most connections yields one to a newcomer.
    AddressesShareConnections,
    /// The decision of a commit publishes its offsets.
    DecisionsPublishOffsets,
    /// A new node's directory survives a power cut before it has a log.
    DataDirectorySynced,
    /// A new node asks the other members too, if the first one does not let it join.
    JoinAsksAll,
    /// After a recovery, the offsets of a deleted topic do not count in a later one with its name.
    LaterTopicsReadWhole,
    /// A restore knows that a clock has gone back, even after the moments before that have expired.
    ExpiredJumpsCount,
    /// After a recovery, a new log begins at a term from the clock. Clients may know a lost one with its name.
    RecoveredClustersSkipTerms,
    /// A member of a consumer group gets a partition only after its last owner has given it up.
    OwnersReleaseFirst,
    /// A member keeps a partition that it was given, until it has reported it as its own.
    OffersStand,
    /// Such a member learns of a partition only after the registry has stored that.
    AssignmentsStoredFirst,
    /// A coordinator that cannot reach a majority renews no session.
    DeposedCoordinatorsRefuse,
    /// A consumer group removes a member whose session has ended.
    SilentMembersExpire,
    /// A consumer group refuses a commit of a member that no longer has the partition.
    CommitsCheckEpochs,
}

/// Whether a test has broken the rule.
#[cfg(not(any(test, feature = "_sim")))]
pub const fn broken(_rule: Rule) -> bool {
    false
}

#[cfg(any(test, feature = "_sim"))]
thread_local! {
    /// One bit for each rule.
    static BROKEN: std::cell::Cell<u128> = const { std::cell::Cell::new(0) };
}

/// Whether a test has broken the rule.
#[cfg(any(test, feature = "_sim"))]
pub fn broken(rule: Rule) -> bool {
    BROKEN.get() & (1 << rule as u32) != 0
}

/// Disables exactly these safety rules in the current thread.
#[cfg(any(test, feature = "_sim"))]
pub fn break_rule(rules: impl IntoIterator<Item = Rule>) {
    BROKEN.set(rules.into_iter().fold(0, |bits, rule| bits | (1 << rule as u32)));
}
