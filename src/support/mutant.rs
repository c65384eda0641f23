//! A mutant is a deliberate bug: it disables one rule of the engine. We expect each mutant to make
//! at least one test fail. If all tests still pass, that rule needs a test.
//!
//! To enable a mutant, start the process with the environment variable `STONELOG_MUTANT=<name>`.
//! You can enable only one mutant at a time. Mutants need the feature `_mutants`, which only
//! Stonelog's own tests use. Invariant: without that feature, [`on`] always returns `false`, and
//! the compiler removes every mutant.
//!
//! One binary contains all mutants, so you can switch mutants without recompiling.
//!
//! Each call that syncs a file or a directory is a mutant too, and needs no entry here. Its name is
//! its place in the source, such as `src/manifest/file.rs:221`. A helper that only passes a sync on
//! has `#[track_caller]`, so that each of its callers is a place of its own.

macro_rules! mutants {
    ($($variant:ident $name:literal $what:literal,)*) => {
        /// A safety rule that a test can disable.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $(#[doc = $what] $variant,)*
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$variant,)*];

            /// The name of the mutant, for the variable `STONELOG_MUTANT`.
            pub const fn name(self) -> &'static str {
                match self { $(Mutant::$variant => $name,)* }
            }

            /// Describes the broken rule.
            pub const fn what(self) -> &'static str {
                match self { $(Mutant::$variant => $what,)* }
            }
        }
    };
}

mutants! {
    AckBeforeFsync "ack-before-fsync" "the log acknowledges a commit without an fsync",
    SyncUnconfirmed "sync-unconfirmed" "after a successful fsync, the log does not check whether the filesystem has lost data",
    EarlierStoreUnsynced "earlier-store-unsynced" "records count as durable although an earlier store was not fsynced",
    FsyncErrorSplit "fsync-error-split" "the fsync runs without the leader's lock, so two callers can get different results",
    PoisonForgotten "poison-forgotten" "a failed fsync returns an error, but does not poison the log",
    ReservedEarly "reserved-early" "the log writes records to disk space while it is still reserving this space",
    AppendUnwritten "append-unwritten" "with write_through, an append returns before its write",
    SubmitUnwritten "submit-unwritten" "with write_through, a submitted record waits for a later call",
    FlushUnwritten "flush-unwritten" "a flush returns before its write",
    FlushUnbounded "flush-unbounded" "a flush ignores the bound on unsynced data",
    MarkStaysMissing "mark-stays-missing" "after a flush during a sync, other processes never learn of that sync",
    CopyUnheld "copy-unheld" "a store can be closed between a copy into its map and its sync",
    CopyUnbounded "copy-unbounded" "a copy into a map ignores the bound on unsynced data",
    CopyClaimsDurable "copy-claims-durable" "a copied frame says that the records before it are durable",
    WindowOutlivesCommit "window-outlives-commit" "after a commit, records are copied into a store that does not count as changed",
    UndurableVisible "undurable-visible" "readers see records that are not durable",
    ValueBeforeRecords "value-before-records" "a named value becomes durable before earlier records are durable",
    ValueShownEarly "value-shown-early" "programs can read a named value before it is durable",
    ValuesApart "values-apart" "a truncation and its named values are not stored in one step",
    LazyForgotten "lazy-forgotten" "closing a log does not store lazy values",
    MarkWithoutRoom "mark-without-room" "a full store has no space for the mark after its last record",
    EpochKept "epoch-kept" "truncate_back begins no new epoch",
    FilesBeforeEdit "files-before-edit" "a truncation deletes files before the manifest is changed",
    FrontWithoutEdit "front-without-edit" "truncate_front does not change the manifest",
    BackWithoutEdit "back-without-edit" "truncate_back does not change the manifest",
    DurableEndKept "durable-end-kept" "truncate_back does not lower the durable end",
    FollowerLooksOnce "follower-looks-once" "a follower can miss a record that is appended just before the follower starts to wait",
    FollowersUnwoken "followers-unwoken" "a commit does not wake the followers that wait for its records",
    CutUntold "cut-untold" "a reader in another process does not notice a truncation",
    UnprovenFollowed "unproven-followed" "a reader in another process sees records that are not proven durable",
    BaseTakenAsProof "base-taken-as-proof" "another process takes the start of a segment as proof that the earlier records are durable",
    StaleCommitTaken "stale-commit-taken" "a consumer can commit a position although another worker has already moved the consumer",
    HoldIgnored "hold-ignored" "truncate_front removes records that a consumer holds",
    TimeGoesBack "time-goes-back" "if the clock goes back, new records get an earlier time than older records",
    DroppedStoresKept "dropped-stores-kept" "a recovery on a full disk does not use the space of dropped stores",
    EarlyRecordsExpire "early-records-expire" "records expire by a timestamp that is known to be too early",
    EarlyRecordsForgotten "early-records-forgotten" "a restart forgets that the clock was behind",
    EarlyRecordsStay "early-records-stay" "early records never expire if the clock was first set far ahead",
    JumpUnnoticed "jump-unnoticed" "a jump of the clock counts as time that has passed",
    JumpForgotten "jump-forgotten" "a restart forgets that the clock has jumped",
    OldSegmentUnsealed "old-segment-unsealed" "expired bytes stay in a segment that gets new records",
    SnapshotHoldsNothing "snapshot-holds-nothing" "by default, retention cuts a snapshot off from its records",
    RetainPastHold "retain-past-hold" "retention removes records that a consumer may still hold",
    HoldForEver "hold-for-ever" "a consumer can hold records beyond the limits",
    RetiredUsed "retired-used" "new records go to a segment that retention has deleted",
    ScrubUnsealed "scrub-unsealed" "a scrub expects records that are not durable yet",
    LagUnreported "lag-unreported" "a commit does not report that its records are durable",
    ReplacedCommitted "replaced-committed" "after a truncation, new records at old offsets count as already committed by a consumer",
    StartMoved "start-moved" "if the first records were removed, a reader skips them without an error",
    IdsReused "ids-reused" "a new MANIFEST does not contain the highest segment id, so the log uses ids again",
    CloseWhenPoisoned "close-when-poisoned" "a poisoned log is marked as closed",
    CloseBeforeCommit "close-before-commit" "a log is marked as closed before all records are durable",
    CopyProofForgotten "copy-proof-forgotten" "after an interrupted recovery, the next recovery ignores the evidence in the unfinished copy",
    CutDiscarded "cut-discarded" "recovery deletes a store that was not copied, and does not move it to quarantine",
    TornTailRemoved "torn-tail-removed" "when recovery frees reserved space, it also deletes the bytes of an unfinished write",
    WatermarkWithoutRecords "watermark-without-records" "a commit does not write the file WATERMARK",
    WatermarkWithoutEdits "watermark-without-edits" "the file WATERMARK does not count the manifest's edits",
    WatermarkEarly "watermark-early" "the file WATERMARK has records before their sync",
    WatermarkUnannounced "watermark-unannounced" "the file WATERMARK names a new manifest only after its rename",
    WatermarkOfAnyManifest "watermark-of-any-manifest" "the file WATERMARK counts beside any manifest of its generation",
    WatermarkBehindJournal "watermark-behind-journal" "a checkpoint drops the journal's proof of a log's records, and the log has none",
    WatermarksIgnored "watermarks-ignored" "recovery does not use the watermarks of records as evidence",
    NoLagTakenAsProof "no-lag-taken-as-proof" "recovery uses a record without a watermark as evidence",
    SearchOmitted "search-omitted" "a scan stops at the first gap",
    BatchEndUnchecked "batch-end-unchecked" "recovery keeps incomplete batches",
    UnnamedStoreRemoved "unnamed-store-removed" "recovery deletes a store with acknowledged records because the manifest does not name the store",
    ChecksumUnseeded "checksum-unseeded" "checksums do not depend on the log and the segment",
    OrdinalUnchecked "ordinal-unchecked" "a read trusts the index, and does not check the number of the record",
    IndexUnchecked "index-unchecked" "a read checks neither the checksum of the index nor the number of the record",
    ReadUnverified "read-unverified" "reads do not verify checksums",
    ScanUnverified "scan-unverified" "a reader verifies only the first record of each segment",
    NoSpareKept "no-spare-kept" "the log accepts records although there is too little space for a recovery",
    SnapshotRemovedEarly "snapshot-removed-early" "the log deletes an old snapshot before the new one is listed",
    SnapshotUnverified "snapshot-unverified" "reads of a snapshot do not verify checksums",
    SnapshotKept "snapshot-kept" "a truncation does not withdraw the snapshots above the new end",
    SnapshotStale "snapshot-stale" "a snapshot is committed although records below it were replaced",
    SnapshotNoProof "snapshot-no-proof" "recovery lets new records reuse offsets below a snapshot",
    RetainPastSnapshot "retain-past-snapshot" "retention deletes records that the newest snapshot lacks",
    NewestExpired "newest-expired" "a size limit deletes a large segment together with its newest records",
    CommitUnchecked "commit-unchecked" "a consumer can commit a position that the log never had",
    ForeignOverwritten "foreign-overwritten" "opening overwrites the files of another program",
    InstallApart "install-apart" "an installed snapshot and the restart of the log are not stored in one step",
    InstallPastHold "install-past-hold" "an installed snapshot removes records that a consumer holds",
    CutBatchJoined "cut-batch-joined" "a batch that a truncation has cut runs on into the next one",
    BatchStartUnchecked "batch-start-unchecked" "a reader returns the rest of a batch as a whole one",
    RetainSplitsBatch "retain-splits-batch" "retention deletes the first records of a batch",
    RestoreSplitsBatch "restore-splits-batch" "a restore ends inside a batch",
    SalvageJoinsBatches "salvage-joins-batches" "a salvage joins a batch that a truncation has cut with the next one",
    BackwardsAcrossCut "backwards-across-cut" "reading backwards mixes the records from before and after a truncation",
    LeaderUnwoken "wake-after-truncation" "a truncation does not wake a sync that waits for it",
    PanicUnnoticed "panic-unnoticed" "a commit does not notice that the previous write has panicked",
    DeletionUnannounced "deletion-unannounced" "retention deletes records that a new outside hold was promised",
    BackupUnannounced "backup-unannounced" "a backup adds new files before the backup directory is prepared for them",
    BackupTailLinked "backup-tail-linked" "a backup links to the store that the log is still writing",
    BackupEpochKept "backup-epoch-kept" "if a backup is opened for writing, no new epoch begins",
    BackupIdsReused "backup-ids-reused" "a restored log gives its new stores the same ids as its original",
    BackupOfOlderCopy "backup-of-older-copy" "a backup accepts a log that ends before the previous backup",
    BackupUncompared "backup-uncompared" "a backup does not compare the log's records with the previous backup",
    BackupUnchecked "backup-unchecked" "a backup copies a damaged store as if it were intact",
    BackupGoodReplaced "backup-good-replaced" "a backup replaces its intact records by the log's damaged ones",
    BackupExpiryIsDamage "backup-expiry-is-damage" "a backup takes a store that retention deleted for damage",
    BackupUnretired "backup-unretired" "a backup deletes old stores, and does not move them to the history",
    BackupUnpinned "backup-unpinned" "the backup before a forced run expires like any other",
    BackupRoundLost "backup-round-lost" "shipping discards a backup with records that no other backup has",
    BackupPrunedTooMuch "backup-pruned-too-much" "a prune deletes stores that an older backup needs",
    BackupRestoredOver "backup-restored-over" "a restore writes into a directory that contains a log",
    BackupUnopened "backup-unopened" "a backup does not open the stores before the log can delete them",
    BackupOutsideForgotten "backup-outside-forgotten" "a backup leaves out the consumers of other processes",
    BackupUnheld "backup-unheld" "a backup does not hold the records that it lacks",
    BackupHeldForEver "backup-held-for-ever" "the hold of a backup has no limit",
    BackupPointLost "backup-point-lost" "shipping discards the only backup with the snapshot for an offset",
    BackupRoundKept "backup-round-kept" "shipping to a directory keeps the files of the backups that it discards",
    RestoreFrontApart "restore-front-apart" "a restore takes the front and the named values from different backups",
    RestoreValuesNewer "restore-values-newer" "a restore takes newer values although an earlier backup fits",
    RestoreAcrossGap "restore-across-gap" "a restore joins two backups whose records do not connect",
    RestoreAcrossHistories "restore-across-histories" "a restore takes values that describe truncated records",
    RestoreAcrossForce "restore-across-force" "a restore joins the backups before and after a forced run",
    RestoreWithoutSnapshot "restore-without-snapshot" "a restore succeeds although no snapshot reaches its first record",
    RestoreIntoGap "restore-into-gap" "a restore to a time in a gap silently ends before the gap",
    RestoreConsumerAhead "restore-consumer-ahead" "a restored consumer stays past the end of the log",
    ObjectPrunedUnclaimed "object-pruned-unclaimed" "a prune deletes objects while a run that needs them can still commit",
    ObjectReplaced "object-replaced" "a backup in object storage overwrites a backup that another process has just made",
    ObjectUnchecked "object-unchecked" "a restore does not compare the checksums of downloaded objects",
    RepairSealUnsynced "repair-seal-unsynced" "the repair does not rewrite a store that may contain unsynced records",
    RepairMovedOver "repair-moved-over" "the repair overwrites an old file that has the same name as a new file",
    RepairBaseGuessed "repair-base-guessed" "if the first offset of a store is unknown, the repair calculates it from the previous store",
    RepairLossUnnamed "repair-loss-unnamed" "the repair declares records lost although the user has not named their offsets",
    RepairGuessUnasked "repair-guess-unasked" "the repair uses a guess that nobody has accepted",
    RepairUndoUnchecked "repair-undo-unchecked" "an undo is possible although the log was changed after the repair",
    RepairUndoUnkept "repair-undo-unkept" "an undo continues although one of the old files is missing",
    RepairOpenUnrefused "repair-open-unrefused" "a log can be opened although a repair is unfinished",
    RepairLostMissed "repair-lost-missed" "after a repair declared records lost, these records are reported as missing again",
    RepairWithoutClose "repair-without-close" "the repair does not close the log, so the next offset is unknown",
    RetainPastOlderSnapshot "retain-past-older-snapshot" "retention deletes the records that the older snapshot needs",
    RepairRefusalIgnored "repair-refusal-ignored" "a repair or a salvage takes a refused read for damage",
    RepairSnapshotUnchecked "repair-snapshot-unchecked" "a repair takes a copy of a snapshot without reading it",
    BusyPoisons "busy-poisons" "a rename that another program has prevented poisons the log",
    BusyForgotten "busy-forgotten" "the log does not try again to delete a file that was busy",
    ManifestKeptOpen "manifest-kept-open" "the old MANIFEST stays open while the new one replaces it",
    LimitUnawaited "limit-unawaited" "a log with max_bytes begins a segment although retention is behind",
    SnapshotProvesNoLog "snapshot-proves-no-log" "a new log begins beside the snapshot of an earlier one",
    RepairUnreported "repair-unreported" "an automatic repair stores no report",
    RepairDamageUnlisted "repair-damage-unlisted" "a repair corrects a store in place before the manifest lists the damage",
    RepairNeedsRoom "repair-needs-room" "an automatic repair gives up on a full disk",
    ImportUnmarked "repair-import-unmarked" "an import writes stores without the marker that makes a repair refuse them",
    JournalUnsynced "journal-unsynced" "a shared commit is acknowledged before the journal is fsynced",
    SharedUnlinked "shared-unlinked" "a log shares a commit before its MANIFEST names the journal",
    JournalCutUnsynced "journal-cut-unsynced" "the journal removes records before their stores are fsynced",
    BacklogFailureForgotten "backlog-failure-forgotten" "after a failed fsync of a store, the journal trusts the next one",
    PartNotCarried "part-not-carried" "the journal removes the records of a log that was not opened since a crash",
    JournalLossIgnored "journal-loss-ignored" "a log looks whole although its journal is missing or damaged",
    RepairUnreplayed "replay-left-out-by-repair" "a repair seals stores that lack the writes in the journal",
    JournalBaseUnused "journal-base-unused" "a replay lets recovery guess the first offset of a segment",
    JournalEndAssumed "journal-end-assumed" "a journal without a MANIFEST is taken to end with its last store",
    JournalDoubtForgotten "journal-doubt-forgotten" "the journal repairs itself before its parts are set aside",
    SummaryEndIgnored "summary-end-ignored" "a log looks whole although it ends before the end in a summary",
    UnknownTakenForGone "unknown-taken-for-gone" "the journal takes a log whose Join is damaged for a deleted one",
    LinkOutlivesEpoch "link-outlives-epoch" "a log keeps its number in the journal after a truncation",
    FailedReadRevokes "failed-read-revokes" "a journal takes one failed read for proof that it was moved away",
    QueuePushUnsynced "queue-push-unsynced" "a push returns before its job is fsynced",
    QueueAckUnsynced "queue-ack-unsynced" "an acknowledgement returns before it is fsynced",
    QueueTakenUnsynced "queue-taken-unsynced" "a worker gets a job that is not fsynced",
    QueueIntervalUnwritten "queue-interval-unwritten" "an opening with an interval gets its answer before the write",
    QueueDeadlineMissed "queue-deadline-missed" "a queue never syncs by itself",
    QueueDeadlineKept "queue-deadline-kept" "a short interval waits for the deadline of a long one",
    QueueReusedIdRevived "queue-reused-id-revived" "a worker gets back a job that was not durable, by its id alone",
    QueueDoubtfulShown "queue-doubtful-shown" "after a failed sync, an earlier release hears of a job that may be lost",
    QueueLossUntold "queue-loss-untold" "an opening with an interval does not learn of a failed sync",
    QueueShortLogUnnoticed "queue-short-log-unnoticed" "a client does not compare its calls with the log of a new owner",
    QueueAttemptUnwritten "queue-attempt-unwritten" "a worker gets a job before its attempt is in the file",
    QueueDeletedUnsynced "queue-deleted-unsynced" "a queue deletes a segment before the copies of its jobs are fsynced",
    QueueCountsDeleted "queue-counts-deleted" "a queue deletes its last checkpoint",
    QueueCopyForgets "queue-copy-forgets" "the copy of a job lacks its attempts and its stage",
    QueueNeverFreed "queue-never-freed" "a queue frees space only when it is full",
    QueueSizeExceeded "queue-size-exceeded" "the files of a queue may grow beyond its size",
    QueueReserveOmitted "queue-reserve-omitted" "a queue keeps no room for acknowledgements",
    QueueReserveUnkept "queue-reserve-unkept" "a queue lets the records of attempts use up its reserve",
    QueueNeverTight "queue-never-tight" "a full queue leaves the log the space that it has set aside for speed",
    QueueDiskUnmeasured "queue-disk-unmeasured" "the reserve of a queue takes all of a small disk",
    QueueSegmentsCut "queue-segments-cut" "an opening on a full disk chooses smaller segments than it can pay for",
    QueueSegmentsUnstored "queue-segments-unstored" "a copy of a queue on a small disk gets the usual segments",
    QueueSegmentsUnpaid "queue-segments-unpaid" "a queue writes larger segments than its reserve can move",
    QueueCopiedWhole "queue-copied-whole" "a salvage or an import writes a queue into one large segment",
    QueueDropsFirst "queue-drops-first" "a queue drops jobs where it could win back useless records",
    QueuePushOvertakes "queue-push-overtakes" "the newest waiting push is served first",
    QueueLossUncounted "queue-loss-uncounted" "an opening does not count the jobs that damage has removed",
    QueueRefusalIsLoss "queue-refusal-is-loss" "a queue gives up a job because the system has refused a read",
    QueueBorrowedFails "queue-borrowed-fails" "a borrowed job that comes back gets a backoff",
    QueueSuspectsTogether "queue-suspects-together" "the jobs of a crashed process run together again",
    QueueRetriesFirst "queue-retries-first" "retries go ahead of jobs that have waited longer",
    QueueRetriesLast "queue-retries-last" "new jobs go ahead of retries that have waited longer",
    QueueBatchOvertakes "queue-batch-overtakes" "a batch goes on past the turn of a retry",
    QueueDueTimeForgotten "queue-due-time-forgotten" "a retry waits from its failure, and not from the end of its pause",
    QueueSuspectJoined "queue-suspect-joined" "a job begins beside one that may kill its process",
    QueueSuspectJoins "queue-suspect-joins" "a job that may kill its process begins beside others",
    QueueEndedAttemptRevived "queue-attempt-revived" "a new owner gives a retried job back to a late worker",
    QueueRetriedLooksNew "queue-retried-looks-new" "after a move, a retried job looks as if it was never handed out",
    QueueRetryUnsynced "queue-retry-unsynced" "a failed sync can lose the second attempt of a living worker",
    QueueReturnUnwritten "queue-return-unwritten" "a kill counts against a job whose time limit had ended",
    QueueLateWorkerHeard "queue-late-worker-heard" "a late worker ends the attempt that has replaced its own",
    QueueRunningCancelled "queue-running-cancelled" "a job is cancelled while a worker has it",
    QueueStepEndsDelay "queue-step-ends-delay" "a small step of the clock ends a delay",
    QueueReasonUnmoved "queue-reason-unmoved" "a reason is deleted with its segment",
    QueueVersionKept "queue-version-kept" "a queue gets newer records, but keeps the version of its MANIFEST",
    QueueReceiptIgnored "queue-receipt-ignored" "a push whose answer was lost is stored again",
    QueueReceiptsUnlisted "queue-receipts-unlisted" "a checkpoint forgets which pushes are stored",
    QueueLivingRobbed "queue-living-robbed" "an owner takes back the jobs of living workers",
    QueueTakeStranded "queue-take-stranded" "a job stays running although the answer to its take was lost",
    QueuePriorityIgnored "queue-priority-ignored" "a take prefers the backlog to a job with a higher priority",
    QueueBatchIgnoresPriority "queue-batch-ignores-priority" "a batch of tracked jobs goes past an older job of the backlog",
    QueueCopyPlain "queue-copy-plain" "the copy of a job lacks its priority and its key",
    QueueKeysUnlisted "queue-keys-unlisted" "a checkpoint forgets which jobs have keys",
    QueueFoundKeyUnsynced "queue-found-key-unsynced" "a push that finds its key returns before that job is fsynced",
    QueueFoundKeyUnreceipted "queue-found-key-unreceipted" "a push that finds its key gets no receipt",
    QueueFailedKeepsKey "queue-failed-keeps-key" "a job that is set aside keeps its key from new pushes",
    QueueRetryStealsKey "queue-retry-steals-key" "a retried job takes its key from the job that has it now",
    QueueLongDelayEnds "queue-long-delay-ends" "a clock that is far behind ends a delay of over 30 days",
    QueueLimitStalls "queue-limit-stalls" "at the limit, due tracked jobs wait for the backlog",
    QueueDelaysFillLimit "queue-delays-fill-limit" "delayed pushes leave no room for urgent ones",
    QueueHalfCheckpointTrusted "queue-half-checkpoint-trusted" "a checkpoint counts before its last part is written",
    QueueDamageIsLoss "queue-damage-is-loss" "an opening gives up the jobs that a repair could bring back",
    QueueMissingUnlisted "queue-missing-unlisted" "a listing leaves out the jobs that wait for a repair",
    QueueRestoredLate "queue-restored-late" "a restore gives a queue the first offset of a later backup",
    QueueIdentityKept "queue-identity-kept" "a queue keeps its identity although its ids can repeat",
    QueueHoldIgnored "queue-hold-ignored" "a queue deletes the records that a backup holds, although it has room",
    QueueDeletionNeedsRoom "queue-deletion-needs-room" "a queue without room for a checkpoint deletes nothing",
    QueueIdsUnskipped "queue-ids-unskipped" "after a power cut, a queue with an interval gives out an id again",
    CrashTestRestartUncrashed "crashtest-restart-uncrashed" "a crash test never crashes the restart",
    CrashTestKillSyncs "crashtest-kill-syncs" "in a crash test, a kill makes the unsynced changes durable",
    CrashTestPromisesIgnored "crashtest-promises-ignored" "a crash test takes states with other promises for equal",
    CrashTestRestDropped "crashtest-rest-dropped" "a crash test forgets the points that did not fit into one run",
    CrashTestUnsimplified "crashtest-unsimplified" "a crash test shows the first loss that fails, not the simplest",
    SharingAnswersEarly "sharing-answers-early" "an owner answers before its sync",
    SharingAppendRepeated "sharing-append-repeated" "an append whose answer was lost is sent again",
    SharingNoGoodbye "sharing-no-goodbye" "an owner closes without telling its clients",
    SharingFileUnchecked "sharing-file-unchecked" "a client repeats a push although its lock file was deleted",
    SharingFilelessRobbed "sharing-fileless-robbed" "a new owner does not wait for a worker whose lock file was deleted",
    SharingSickOwnerStays "sharing-sick-owner-stays" "an owner without descriptors never hands over",
    SharingVolunteersAlternate "sharing-volunteers-alternate" "two workers pass the queue back and forth",
    SharingNobodyGivesWay "sharing-nobody-gives-way" "all senders compete for a queue that a worker has asked for",
    SharingUnfitAsks "sharing-unfit-asks" "a worker that cannot serve asks again at once",
    SharingNothingLent "sharing-nothing-lent" "a queue keeps its reserve although its socket needs space",
    SharingIdleStaysAway "sharing-idle-stays-away" "after a failed takeover, only a call connects again",
    SharingReceiptsKept "sharing-receipts-kept" "a receipt stays while its client lives",
    SharingAbsentUnwatched "sharing-absent-unwatched" "an owner does not notice the death of a client that never came back",
    SharingSyncUndelayed "sharing-sync-undelayed" "the fastest client starts a sync that the other busy ones miss",
    SharingLateAwaited "sharing-late-awaited" "an owner delays its syncs for a client that is always late",
    SharingAnswersUnwatched "sharing-answers-unwatched" "no thread reads the answers after a caller has read its own",
    StreamsAnswersEarly "streams-answers-early" "an append to a stream returns before its sync",
    StreamsVersionUnchecked "streams-version-unchecked" "an append ignores the version that it expects",
    StreamsRepeatUnfound "streams-repeat-unfound" "a new owner does not look whether a repeated append is stored",
    StreamsIdUnchecked "streams-id-unchecked" "a repeated append takes another writer's event for its own",
    StreamsAnyRepeated "streams-any-repeated" "an append at any version is sent again after a takeover",
    StreamsAnswersBehind "streams-answers-behind" "the index of streams answers before it has caught up with the log",
    StreamsRunUnverified "streams-run-unverified" "the checksums of a run are ignored",
    StreamsHistoryUnchecked "streams-history-unchecked" "a run of another history of the log is trusted",
    StreamsLossesUnchecked "streams-losses-unchecked" "a run from before a repair is trusted",
    StreamsDamageIgnored "streams-damage-ignored" "a damaged record counts as belonging to no stream",
    StreamsMemoryUnbounded "streams-memory-unbounded" "the index grows in memory for ever if no run can be written",
    StreamsUnmarked "streams-unmarked" "a log of streams gets no mark, so a Log can write to it",
}

#[cfg(feature = "_mutants")]
static NAME: std::sync::LazyLock<Option<String>> =
    std::sync::LazyLock::new(|| std::env::var("STONELOG_MUTANT").ok());

/// Whether this mutant is on.
#[cfg(feature = "_mutants")]
pub fn on(mutant: Mutant) -> bool {
    NAME.as_deref() == Some(mutant.name())
}

/// Whether the mutant that is on leaves out the sync at the caller's place.
#[cfg(feature = "_mutants")]
#[track_caller]
pub(crate) fn skips_sync() -> bool {
    let caller = std::panic::Location::caller();
    let Some((file, line)) = NAME.as_deref().and_then(|name| name.split_once(':')) else { return false };
    line.parse() == Ok(caller.line()) && std::path::Path::new(caller.file()).ends_with(file)
}

/// Always returns `false`, because this build contains no mutants.
#[cfg(not(feature = "_mutants"))]
pub(crate) const fn on(_: Mutant) -> bool {
    false
}

/// Always returns `false`, because this build contains no mutants.
#[cfg(not(feature = "_mutants"))]
pub(crate) const fn skips_sync() -> bool {
    false
}
