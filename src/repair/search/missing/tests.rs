//! The decisions about missing records, as tables.

#![allow(clippy::single_range_in_vec_init, reason = "the results are lists of ranges")]

use super::*;

const MORE: u32 = u32::MAX;

const fn run(ordinals: Range<u32>) -> Run {
    let whole_ordinal = ordinals.end;
    Run { first_batch_end: None, whole_ordinal, ordinals, positions: 0..0, whole_position: 0, broken: None }
}

const TEN: &[Run] = &[run(0..10)];
const SEVEN: &[Run] = &[run(0..7)];
const TWELVE: &[Run] = &[run(0..12)];
const HOLED: &[Run] = &[run(2..4), run(6..10)];

/// An intact store with the offsets 100..110.
const SEALED: Store<'_> = Store {
    base: Some(100),
    end: Some(110),
    next_base: Some(110),
    runs: TEN,
    is_gone: false,
    is_open: false,
};

/// The same records in the last store of a log that was not closed.
const ACTIVE: Store<'_> = Store { end: None, next_base: None, is_open: true, ..SEALED };

#[test]
fn a_store_is_open_unless_the_manifest_proves_its_end() {
    let manifests = [Manifest::Closed, Manifest::Unclosed, Manifest::MaybeOutdated];
    for (sealing, expected) in [
        (Sealing::Sealed, [false, false, false]),
        (Sealing::SealedByBackup, [false, false, true]),
        (Sealing::Unsealed, [false, true, true]),
    ] {
        assert_eq!(manifests.map(|manifest| is_open(sealing, manifest)), expected, "{sealing:?}");
    }
}

#[test]
fn a_store_with_a_known_end_lacks_only_records_below_it() {
    let gone = Store { runs: &[], is_gone: true, ..SEALED };
    for (what, store, expected) in [
        ("intact", SEALED, vec![]),
        ("cut short", Store { runs: SEVEN, ..SEALED }, vec![7..10]),
        ("with holes", Store { runs: HOLED, ..SEALED }, vec![0..2, 4..6]),
        ("with a hole beyond the end", Store { runs: HOLED, end: Some(103), ..SEALED }, vec![0..2]),
        ("gone", gone, vec![0..10]),
        ("gone, without a first offset", Store { base: None, ..gone }, vec![0..MORE]),
        ("cut short, without a first offset", Store { base: None, runs: SEVEN, ..SEALED }, vec![]),
        ("with an impossible end", Store { end: Some(1 << 40), ..SEALED }, vec![]),
    ] {
        assert_eq!(store.missing(200), expected, "{what}");
    }
}

#[test]
fn an_open_store_lacks_what_is_proven_and_may_have_had_more() {
    let followed = Store { next_base: Some(110), ..ACTIVE };
    let stated = Store { end: Some(110), ..ACTIVE };
    for (what, store, proven_end, expected) in [
        ("intact", ACTIVE, 110, vec![10..MORE]),
        ("shorter than proven", ACTIVE, 115, vec![10..15, 15..MORE]),
        (
            "with holes that only its frames prove",
            Store { runs: HOLED, ..ACTIVE },
            100,
            vec![0..2, 4..6, 10..MORE],
        ),
        ("without a first offset", Store { base: None, ..ACTIVE }, 115, vec![10..MORE]),
        ("gone", Store { runs: &[], is_gone: true, ..ACTIVE }, 105, vec![0..5, 5..MORE]),
        ("reaches the next store", followed, 200, vec![]),
        ("overlaps the next store", Store { runs: TWELVE, ..followed }, 200, vec![]),
        ("reaches it with holes", Store { runs: HOLED, ..followed }, 200, vec![0..2, 4..6, 10..MORE]),
        ("ends before it", Store { runs: SEVEN, ..followed }, 200, vec![7..10, 10..MORE]),
        ("ends before it, without proof", Store { runs: SEVEN, ..followed }, 100, vec![7..MORE]),
        (
            "gone, and seems empty",
            Store { base: Some(110), runs: &[], is_gone: true, ..followed },
            200,
            vec![0..MORE],
        ),
        ("with an outdated end", stated, 200, vec![10..MORE]),
        ("longer than its outdated end", Store { runs: TWELVE, ..stated }, 200, vec![12..MORE]),
    ] {
        assert_eq!(store.missing(proven_end), expected, "{what}");
    }
}

#[test]
fn records_are_needed_unless_all_are_removed_or_marked_as_lost() {
    let front = 105;
    let mut lost = OffsetRanges::default();
    lost.insert(105..108);
    for (base, ordinals, expected) in [
        (Some(100), 0..5, false),
        (Some(100), 5..8, false),
        (Some(100), 0..8, false),
        (Some(100), 0..9, true),
        (Some(100), 8..MORE, true),
        (None, 0..5, true),
    ] {
        assert_eq!(is_needed(base, &ordinals, front, &lost), expected, "{base:?}, {ordinals:?}");
    }
}
