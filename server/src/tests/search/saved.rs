//! The saved stories in `server/tests/stories`. Each catches one broken rule, and has its name.
//!
//! Invariant: a rule counts as caught only if the same story, with the same seed, passes without it.

use super::shrink::failing;
use crate::support::system::Rule;
use crate::tests::disks::Crash;
use crate::tests::story::{Fault, Step, Story};
use crate::tests::{Variant, is_full, replay};

/// A change of the code changes the timing. So a story may need one of the seeds after its own.
const SEEDS: u64 = 8;

macro_rules! stories {
    ($($test:ident: $rule:ident breaks $invariant:literal,)*) => {
        pub const RULES: &[Rule] = &[$(Rule::$rule),*];
        $(
            #[test]
            fn $test() {
                check(Rule::$rule, $invariant);
            }
        )*
    };
}

stories! {
    all_partitions_commit: AllPartitionsCommit breaks 1,
    copies_fenced: CopiesFenced breaks 1,
    deposed_ends_named: DeposedEndsNamed breaks 1,
    lost_ends_named: LostEndsNamed breaks 1,
    retention_keeps_size: RetentionKeepsSize breaks 1,
    retention_measures_records: RetentionMeasuresRecords breaks 1,
    retention_skips_copies: RetentionSkipsCopies breaks 1,
    retention_waits_for_age: RetentionWaitsForAge breaks 1,
    survivors_read_once: SurvivorsReadOnce breaks 1,
    transactions_deduplicate: TransactionsDeduplicate breaks 1,
    wrong_clocks_delete_nothing: WrongClocksDeleteNothing breaks 1,
    intact_pieces_stay: IntactPiecesStay breaks 2,
    partial_copies_saved: PartialCopiesSaved breaks 2,
    voters_hold_shares: VotersHoldShares breaks 2,
    older_rules_named: OlderRulesNamed breaks 3,
    limits_compared: LimitsCompared breaks 4,
    old_values_named: OldValuesNamed breaks 4,
    partitions_settle_alone: PartitionsSettleAlone breaks 4,
    passes_yield: PassesYield breaks 4,
    advice_covers_lost_majority: AdviceCoversLostMajority breaks 5,
    recovered_clusters_skip_terms: RecoveredClustersSkipTerms breaks 5,
    uploads_get_more_time: UploadsGetMoreTime breaks 5,
    timeouts_abort: TimeoutsAbort breaks 9,
    voters_make_majority: VotersMakeMajority breaks 6,
    old_brokers_forgotten: OldBrokersForgotten breaks 7,
    old_peers_forgotten: OldPeersForgotten breaks 7,
    replaced_member_is_gone: ReplacedMemberIsGone breaks 5,
    survivors_end_terms: SurvivorsEndTerms breaks 7,
    later_topics_read_whole: LaterTopicsReadWhole breaks 8,
    offsets_stay_behind: OffsetsStayBehind breaks 8,
    abort_drops_offsets: AbortDropsOffsets breaks 9,
    aborted_never_wins: AbortedNeverWins breaks 9,
    aborts_listed: AbortsListed breaks 9,
    open_is_unstable: OpenIsUnstable breaks 9,
    torn_transactions_named: TornTransactionsNamed breaks 9,
    zombies_fenced: ZombiesFenced breaks 9,
    copies_skip_aborted: CopiesSkipAborted breaks 10,
    deletions_wait_for_archive: DeletionsWaitForArchive breaks 10,
    longest_keep_holds: LongestKeepHolds breaks 10,
    moments_end_before_later_commits: MomentsEndBeforeLaterCommits breaks 10,
    moments_go_by_number: MomentsGoByNumber breaks 10,
    pruned_objects_are_no_damage: PrunedObjectsAreNoDamage breaks 10,
    pruning_keeps_needed: PruningKeepsNeeded breaks 10,
    retention_splits_restored_segments: RetentionSplitsRestoredSegments breaks 10,
    lost_journals_restart_logs: LostJournalsRestartLogs breaks 11,
    missing_objects_noticed: MissingObjectsNoticed breaks 11,
    rotten_objects_noticed: RottenObjectsNoticed breaks 11,
    stops_await_archive: StopsAwaitArchive breaks 11,
    streams_keep_one_history: StreamsKeepOneHistory breaks 11,
    refusals_shown: RefusalsShown breaks 11,
    aborts_have_no_limit: AbortsHaveNoLimit breaks 12,
    addresses_share_connections: AddressesShareConnections breaks 12,
    quiet_ids_stay: QuietIdsStay breaks 12,
    running_programs_have_reserve: RunningProgramsHaveReserve breaks 12,
    assignments_stored_first: AssignmentsStoredFirst breaks 13,
    commits_check_epochs: CommitsCheckEpochs breaks 13,
    offers_stand: OffersStand breaks 13,
    owners_release_first: OwnersReleaseFirst breaks 13,
    silent_members_expire: SilentMembersExpire breaks 14,
}

/// These stories have failed without any broken rule.
#[test]
fn mended_stories_pass() {
    for name in [
        "clock-of-removed-node",
        "commit-in-deleted-topic",
        "epoch-from-the-future",
        "old-value-of-deleted-key",
        "registry-marks-lost",
        "retry-after-audit",
    ] {
        let story = load_file(&format!("mended/{name}"));
        for seed in (story.seed..).take(if is_full() { 30 } else { 2 }) {
            let outcome = replay(&Story { seed, ..story.clone() }, &Variant::default());
            assert_eq!(outcome.verdict, Ok(()), "{name}, seed {seed}:\n{}", outcome.history);
        }
    }
}

/// To catch its rule, a story needs damage that the journal cannot undo. But it must pass after any crash.
#[test]
fn stories_with_damage_pass_on_the_files_that_a_crash_leaves() {
    let mut stories = Vec::new();
    for saved in RULES.iter().map(|rule| load(*rule)) {
        let changed = [Crash::PowerCut, Crash::Kill].map(|crash| with_crash(saved.clone(), crash));
        stories.extend(changed.into_iter().filter(|story| *story != saved));
    }
    assert!(!stories.is_empty());
    for story in stories.iter().take(if is_full() { usize::MAX } else { 2 }) {
        let outcome = replay(story, &Variant::default());
        assert_eq!(outcome.verdict, Ok(()), "{}\n{story}", outcome.history);
    }
}

fn with_crash(mut story: Story, crash: Crash) -> Story {
    for step in &mut story.steps {
        if let Step::Fault(Fault::Damage { after, .. }) = step {
            *after = crash;
        }
    }
    story
}

pub fn load(rule: Rule) -> Story {
    load_file(&format!("{rule:?}"))
}

fn load_file(name: &str) -> Story {
    let path = format!("{}/tests/stories/{name}.ron", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    Story::parse(&text).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The replays with the broken rule are slow, so they need `STONELOG_FULL=1`.
fn check(rule: Rule, invariant: u8) {
    let story = load(rule);
    if !is_full() {
        let sound = replay(&story, &Variant::default());
        assert_eq!(sound.verdict, Ok(()), "{}", sound.history);
        return;
    }
    for has_extra_message in [false, true] {
        let broken = Variant { has_extra_message, ..Variant::breaking(rule) };
        let Some(Story { seed, .. }) = failing(&story, &broken, invariant, SEEDS) else {
            let last = replay(&story, &broken);
            panic!("the story no longer catches {broken:?}. It gives {:?}:\n{}", last.verdict, last.history);
        };
        if seed != story.seed && !has_extra_message {
            println!("{rule:?} is caught sooner with the seed {seed}");
        }
        let sound =
            replay(&Story { seed, ..story.clone() }, &Variant { has_extra_message, broken: Vec::new() });
        assert_eq!(sound.verdict, Ok(()), "seed {seed}:\n{}", sound.history);
    }
}
