//! Damages logs at random. The test knows the damaged bytes, so it also knows the expected losses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::OnceLock;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::frame::HEADER_BYTES;
use stonelog::internals::repair::{Basis, How};

use crate::mended::{check, contents, repair, repair_guessing, undo};
use testkit::common::{
    AtRest, FrameAt, after, append, append_batch, content, manual, open, options, path, take_apart,
};
use testkit::dice::Dice;
use testkit::{batches, search};

struct World {
    name: &'static str,
    disk: SimDisk,
    rest: AtRest,
    end: u64,
    /// The batches that were appended, including the single records.
    batches: Vec<Range<u64>>,
}

fn worlds() -> &'static Vec<World> {
    static WORLDS: OnceLock<Vec<World>> = OnceLock::new();
    WORLDS.get_or_init(|| {
        let closed = {
            let disk = SimDisk::new(3);
            let log = open(&disk);
            append(&log, 90);
            log.close().unwrap();
            disk
        };
        let mut written = Vec::new();
        let batches = {
            let disk = SimDisk::new(4);
            let log = manual(&disk).segment_bytes(8192).open("/log").unwrap();
            for count in [5, 1, 9, 30, 2, 14, 40, 3, 3] {
                written.push(append_batch(&log, count).unwrap());
            }
            log.close().unwrap();
            disk
        };
        let unclean = {
            let disk = SimDisk::new(5);
            let log = options(&disk).segment_bytes(8192).open("/log").unwrap();
            append(&log, 100);
            let world = after(&disk, Loss::LoseAll);
            drop(log);
            world
        };
        let world = |name, disk: SimDisk, written: &[Range<u64>]| {
            let rest = take_apart(&disk);
            let records = rest.stores.iter().flat_map(|store| store.frames.iter().filter_map(|f| f.offset));
            let end = records.max().unwrap() + 1;
            World { name, disk, rest, end, batches: batches::expected(written, 0..end) }
        };
        vec![
            world("closed", closed, &[]),
            world("batches", batches, &written),
            world("unclean", unclean, &[]),
        ]
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Blow {
    Flip,
    Zero,
    Garbage,
    /// Overwrite some bytes of a store with other bytes of the same store.
    Copy,
    /// Exchange two blocks of the log.
    Swap,
    /// Give a store a name that Stonelog does not use.
    Rename,
    Remove,
    Truncate,
    Heads,
    Index,
    ManifestFlip,
    ManifestGone,
}

const BLOWS: &[Blow] = &[
    Blow::Flip,
    Blow::Flip,
    Blow::Zero,
    Blow::Garbage,
    Blow::Copy,
    Blow::Swap,
    Blow::Rename,
    Blow::Remove,
    Blow::Truncate,
    Blow::Heads,
    Blow::Index,
    Blow::ManifestFlip,
    Blow::ManifestGone,
];

/// Damages one place. Returns the kind of damage.
fn strike(world: &World, disk: &SimDisk, dice: &mut Dice) -> Blow {
    let blow = BLOWS[dice.roll(BLOWS.len() as u64) as usize];
    let store = &world.rest.stores[dice.roll(world.rest.stores.len() as u64) as usize];
    let name = path(&store.name);
    let Some(bytes) = disk.read_file(&name) else { return blow };
    let length = bytes.len() as u64;
    // In most cases, choose a position in the used part of the store, not in its reserved space.
    let reach = if dice.roll(8) == 0 { length } else { store.end_of_frames().min(length) };
    if reach == 0 {
        return blow;
    }
    let start = dice.roll(reach);
    let most = 1 << dice.roll(13);
    let end = (start + 1 + dice.roll(most)).min(length);
    if search::chosen_seed().is_some() && search::time_limit().is_none() {
        let frame = store.frames.iter().find(|frame| frame.padded_end > start);
        eprintln!("{blow:?} at {start}..{end} of {name}, in {frame:?}");
    }
    match blow {
        Blow::Flip => disk.flip_bit(&name, start, dice.roll(8) as u8).unwrap(),
        Blow::Zero => disk.zero(&name, start..end).unwrap(),
        Blow::Garbage => {
            let noise: Vec<u8> = (start..end).map(|_| dice.roll(256) as u8).collect();
            disk.overwrite(&name, start, noise).unwrap();
        }
        Blow::Copy => {
            let (start, end) = (start / 8 * 8, end / 8 * 8);
            let from = dice.roll((length - (end - start)).max(1)) / 8 * 8;
            let piece = bytes[from as usize..(from + end - start) as usize].to_vec();
            disk.overwrite(&name, start, piece).unwrap();
        }
        Blow::Swap => swap_blocks(world, disk, &name, dice),
        Blow::Rename => {
            let renamed = path(&format!("found-{}", dice.roll(1 << 20)));
            disk.copy_file(&name, renamed).unwrap();
            disk.remove_file(&name).unwrap();
        }
        Blow::Remove => disk.remove_file(&name).unwrap(),
        Blow::Truncate => disk.truncate(&name, start).unwrap(),
        Blow::Heads => disk.zero(&name, 0..[512, 1024][dice.roll(2) as usize].min(length)).unwrap(),
        Blow::Index => {
            let index = path(&store.name.replace(".store", ".index"));
            match disk.read_file(&index) {
                Some(_) if dice.roll(3) == 0 => disk.remove_file(&index).unwrap(),
                Some(bytes) => disk.flip_bit(&index, dice.roll(bytes.len() as u64), 3).unwrap(),
                None => {}
            }
        }
        Blow::ManifestFlip => {
            let manifest = path("MANIFEST");
            let Some(bytes) = disk.read_file(&manifest) else { return blow };
            let written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1;
            disk.flip_bit(&manifest, dice.roll(written), dice.roll(8) as u8).unwrap();
        }
        Blow::ManifestGone => {
            if disk.read_file(path("MANIFEST")).is_some() {
                disk.remove_file(path("MANIFEST")).unwrap();
            }
        }
    }
    blow
}

/// Exchanges a block of the file `name` with a block of any store.
fn swap_blocks(world: &World, disk: &SimDisk, name: &str, dice: &mut Dice) {
    let other = &world.rest.stores[dice.roll(world.rest.stores.len() as u64) as usize];
    let other = path(&other.name);
    let size = 512 << dice.roll(3);
    let blocks = |name: &str| disk.read_file(name).map_or(0, |bytes| bytes.len() as u64 / size);
    if blocks(name) > 0 && blocks(&other) > 0 {
        let (from, to) = (dice.roll(blocks(name)) * size, dice.roll(blocks(&other)) * size);
        let block =
            |name: &str, at: u64| disk.read_file(name).unwrap()[at as usize..(at + size) as usize].to_vec();
        let (one, two) = (block(name, from), block(&other, to));
        disk.overwrite(name, from, two).unwrap();
        disk.overwrite(&other, to, one).unwrap();
    }
}

/// The records that were damaged.
#[derive(Default)]
struct Hit {
    /// The records that have no intact frame in any file. A frame with one flipped bit counts as
    /// intact, because the repair can correct this bit.
    lost: BTreeSet<u64>,
    /// Records that have only one flipped bit, but may still be lost. The repair does not know
    /// their boundaries, or does not know that they existed.
    unsure: BTreeSet<u64>,
}

/// Counts the bits that differ.
fn bits(now: &[u8], before: &[u8]) -> u32 {
    now.iter().zip(before).map(|(now, before)| (now ^ before).count_ones()).sum()
}

/// Whether the file ends inside `frame`, and zeros would complete that frame except for at most one bit.
/// A repair that rewrites the store can then get the record back.
fn ends_in_missing_zeros(now: &[u8], before: &[u8], frame: &Range<usize>) -> bool {
    if !frame.contains(&now.len()) {
        return false;
    }
    let mut completed = now[frame.start..].to_vec();
    completed.resize(frame.len(), 0);
    bits(&completed, &before[frame.clone()]) <= 1
}

/// Compares all frames with the frames before the damage. `has_manifest` is true if the MANIFEST is
/// intact. `is_end_known` is true if this intact MANIFEST also says where the log ends.
fn hit(world: &World, disk: &SimDisk, has_manifest: bool, is_end_known: bool) -> Hit {
    let files: Vec<Vec<u8>> =
        disk.file_names("/log").iter().map(|name| disk.read_file(path(name)).unwrap()).collect();
    let mut hit = Hit::default();
    let (mut flipped, mut last_intact) = (BTreeSet::new(), None);
    for store in &world.rest.stores {
        let before = world.disk.read_file(path(&store.name)).unwrap();
        let last = store.frames.iter().filter_map(|frame| frame.offset).max();
        let mut is_start_known = true;
        // The previous record, if one bit of its length or of its ordinal has flipped.
        let mut wrong_length = None;
        let mut wrong_ordinal = None;
        let mut previous = None;
        for frame in &store.frames {
            let range = frame.position as usize..frame.end as usize;
            let long_enough = files.iter().filter(|now| now.len() >= range.end);
            let best_file = long_enough.min_by_key(|now| bits(&now[range.clone()], &before[range.clone()]));
            let best = best_file.map(|now| &now[range.clone()]);
            let damage = best.map_or(u32::MAX, |now| bits(now, &before[range.clone()]));
            // The next header must confirm a corrected length, and the next checksum an ordinal.
            let header = range.start..range.start + HEADER_BYTES as usize;
            let has_header = files.iter().any(|now| now.get(header.clone()) == before.get(header.clone()));
            let unconfirmed = wrong_length.take().filter(|_| !has_header);
            let unconfirmed = unconfirmed.or(wrong_ordinal.take().filter(|_| damage > 0));
            hit.unsure.extend(unconfirmed);
            is_start_known &= unconfirmed.is_none();
            // No such confirmation is needed if the previous frame is intact, and ends in the same sector.
            let is_intact = |it: Range<usize>| best_file.is_some_and(|now| now[it.clone()] == before[it]);
            let needs_no_next =
                previous.replace(range.clone()).is_some_and(is_intact) && range.start % 512 != 0;
            if damage > 1 {
                let is_barely_cut = files.iter().any(|now| ends_in_missing_zeros(now, &before, &range));
                let records = if is_barely_cut { &mut hit.unsure } else { &mut hit.lost };
                records.extend(frame.offset);
                is_start_known = false;
            } else if damage == 0 {
                last_intact = last_intact.max(frame.offset);
                // A frame without its padding is not valid. Only the MANIFEST says that it was there.
                let padded = range.start..frame.padded_end as usize;
                let has_padding = best_file.is_some_and(|now| now.get(padded).is_some());
                hit.unsure.extend(frame.offset.filter(|_| !has_padding && !has_manifest));
                is_start_known = true;
            } else {
                flipped.extend(frame.offset);
                // The MANIFEST says where a store ends. Without the MANIFEST, the repair cannot
                // check a corrected length or ordinal (bytes 4 to 11) of the last record.
                let fields = range.start + 4..range.start + 12;
                let best = best.filter(|_| !needs_no_next);
                let is_in_fields = best.is_some_and(|now| now[4..12] != before[fields]);
                let is_in_length = best.is_some_and(|now| now[4..8] != before[range.start + 4..][..4]);
                wrong_length = frame.offset.filter(|_| is_in_length);
                wrong_ordinal = frame.offset.filter(|_| is_in_fields && !is_in_length);
                let is_end_unknown = !has_manifest && frame.offset == last && is_in_fields;
                // If the previous frame is lost, the repair does not know where this frame begins.
                if !is_start_known || is_end_unknown {
                    hit.unsure.extend(frame.offset);
                }
            }
        }
    }
    if !is_end_known {
        // No file proves that these records existed. They look like an unfinished write.
        hit.unsure.extend(flipped.into_iter().filter(|offset| Some(*offset) > last_intact));
    }
    hit
}

fn one(seed: u64) -> &'static str {
    let mut dice = Dice::new(seed);
    let worlds = worlds();
    let world = &worlds[dice.roll(worlds.len() as u64) as usize];
    let disk = world.disk.fork();
    let blows: Vec<Blow> =
        (0..1 + dice.roll(4) / 2 * dice.roll(3)).map(|_| strike(world, &disk, &mut dice)).collect();
    judge(world, disk, &blows)
}

/// Flips a bit in the header of any frame. Random positions seldom hit a header.
fn flip_in_header(disk: &SimDisk, name: &str, frames: &[&FrameAt], dice: &mut Dice) {
    let frame = frames[dice.roll(frames.len() as u64) as usize];
    let (position, bit) = (frame.position + dice.roll(HEADER_BYTES), dice.roll(8) as u8);
    if search::chosen_seed().is_some() && search::time_limit().is_none() {
        eprintln!("Flip of bit {bit} at {position} of {name}, in {frame:?}");
    }
    disk.flip_bit(name, position, bit).unwrap();
}

/// Two stores exchange a block, and up to `most_flips` headers in it get a flipped bit.
fn exchange_and_flip(seed: u64, most_flips: u64) {
    let mut dice = Dice::new(seed);
    let world = &worlds()[dice.roll(worlds().len() as u64) as usize];
    let disk = world.disk.fork();
    let stores = world.rest.stores.iter().filter(|store| !store.frames.is_empty());
    let mut stores: Vec<_> = stores.collect();
    let [from, to] = [(); 2].map(|()| stores.swap_remove(dice.roll(stores.len() as u64) as usize));
    let size = 512 << dice.roll(2);
    let start = 1024 + size * dice.roll((from.end_of_frames().min(to.end_of_frames()) - 1024) / size);
    let block = start..start + size;
    let bytes = |name: &str| disk.read_file(path(name)).unwrap()[start as usize..][..size as usize].to_vec();
    let (moved, displaced) = (bytes(&from.name), bytes(&to.name));
    disk.overwrite(path(&to.name), start, moved).unwrap();
    disk.overwrite(path(&from.name), start, displaced).unwrap();
    let is_inside = |frame: &&FrameAt| block.contains(&frame.position) && frame.end <= block.end;
    let frames: Vec<_> = from.frames.iter().filter(is_inside).collect();
    for _ in 0..most_flips.min(1 + dice.roll(2)) {
        flip_in_header(&disk, &path(&to.name), &frames, &mut dice);
    }
    judge(world, disk, &[Blow::Swap, Blow::Flip]);
}

/// A reader of the repaired log returns only batches that were appended. Only a gap makes it skip any.
fn judge_batches(world: &World, disk: &SimDisk, name: &str) {
    let log = open(&disk.fork());
    let skipped =
        batches::check_with_gaps(&log, &world.batches).unwrap_or_else(|why| panic!("{name}: {why}"));
    for offsets in skipped {
        let has_gap =
            log.lost_offsets().iter().any(|lost| lost.start < offsets.end && offsets.start < lost.end);
        assert!(has_gap, "{name}: {offsets:?} is skipped, but has no lost record");
    }
}

/// Without consent, a repair uses no guess, and returns no wrong record. Returns the offsets that it keeps or
/// offers to guess, or `None` if it is refused.
fn judge_without_consent(world: &World, disk: &SimDisk, name: &str) -> Option<BTreeSet<u64>> {
    let disk = disk.fork();
    let plan = repair_guessing(&disk, &[], Some(world.end)).ok()?;
    assert!(!plan.recovered.iter().any(|it| it.how.is_guess()), "{name}: {:?}", plan.recovered);
    let records = check(&disk, &plan, name);
    for (offset, bytes) in &records {
        assert_eq!(*bytes, content(*offset), "{name}: record {offset} is wrong, without any consent");
    }
    judge_batches(world, &disk, name);
    let is_offered = |offset: &u64| {
        plan.with_guesses.as_ref().is_some_and(|it| !it.to_accept().iter().any(|lost| lost.contains(offset)))
    };
    let offered = (0..world.end).filter(is_offered);
    (!plan.has_unplaced).then(|| records.into_keys().chain(offered).collect())
}

/// Repairs `disk`, and compares the result with what the damage has left.
fn judge(world: &World, disk: SimDisk, blows: &[Blow]) -> &'static str {
    let manifest = blows.iter().any(|blow| matches!(blow, Blow::ManifestFlip | Blow::ManifestGone));
    // The MANIFEST contains the log's end offset only after a clean close.
    let is_end_known = world.name != "unclean" && !manifest;
    let Hit { lost: hit, unsure } = hit(world, &disk, !manifest, is_end_known);
    let name = format!("{} {blows:?}", world.name);
    let before = contents(&disk);

    let kept_or_offered = judge_without_consent(world, &disk, &name);

    // The operator knows the end of the log, and accepts all guesses.
    let plan = match repair(&disk, Basis::Manifest, Some(world.end)) {
        Ok(plan) => plan,
        Err(error) => {
            assert_eq!(contents(&disk), before, "{name}: changed by a repair that was refused: {error}");
            // A repair fails only in two cases: if no file contains the uuid of the log, or if
            // there is no log.
            let names = disk.file_names("/log");
            let nothing = !names.iter().any(|name| name == "MANIFEST");
            assert!(nothing || manifest, "{name}: refused: {error}");
            assert!(blows.len() > 1, "{name}: refused: {error}");
            return "refused";
        }
    };
    if search::chosen_seed().is_some() && search::time_limit().is_none() {
        eprintln!("{name}: {plan:#?}");
    }
    let records = check(&disk, &plan, &name);
    for (offset, bytes) in &records {
        assert_eq!(*bytes, content(*offset), "{name}: record {offset} is not what was written");
    }
    judge_batches(world, &disk, &name);
    if let Some(kept_or_offered) = kept_or_offered {
        let hidden: Vec<_> = records.keys().filter(|offset| !kept_or_offered.contains(offset)).collect();
        assert!(hidden.is_empty(), "{name}: without consent, the plan does not offer {hidden:?}");
    }
    let unplaced = plan.unknown.iter().any(|line| line.contains("their offsets are unknown"));
    let lost: BTreeSet<u64> =
        plan.to_accept().into_iter().flatten().filter(|offset| *offset < world.end).collect();
    if unplaced {
        return "unplaced";
    }
    let is_expected = |offset: &u64| !hit.contains(offset) && !unsure.contains(offset);
    let left_out: Vec<u64> =
        (0..world.end).filter(|offset| !records.contains_key(offset) && is_expected(offset)).collect();
    assert_eq!(left_out, [0; 0], "{name}: intact records that are not served");
    if blows.iter().any(|blow| matches!(blow, Blow::Copy | Blow::Swap)) {
        // `Blow::Copy` and `Blow::Swap` can copy frames to other places. So the repair may restore
        // more records than expected.
        assert!(plan.offsets.end >= world.end, "{name}");
    } else {
        let mut hit = hit;
        // Another record can happen to have the destroyed bytes. The result was compared above.
        for recovered in plan.recovered.iter().filter(|it| matches!(it.how, How::Reassembled { .. })) {
            hit.retain(|offset| !recovered.offsets.contains(offset));
        }
        assert!(plan.offsets.start == 0 || manifest, "{name}: begins at {}", plan.offsets.start);
        let lost: BTreeSet<u64> = lost.difference(&unsure).copied().collect();
        assert_eq!(lost, hit, "{name}: what is lost is not what was hit");
        assert_eq!(plan.offsets.end, world.end, "{name}");
    }
    if !plan.is_nothing() {
        undo(&disk, &before, &name);
    }
    if plan.is_nothing() {
        "nothing to do"
    } else if lost.is_empty() {
        "without loss"
    } else {
        "with loss"
    }
}

/// Tests promises G5 and G11. After a repair, all undamaged records can be read. The plan lists the
/// lost records. The repair can be undone.
#[test]
fn random_damage_is_repaired_without_losing_what_is_intact() {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    let regressions = [
        // The MANIFEST's last edit is torn, and the first store has lost its base sector.
        206_016_877_256_367,
        // A bit of a length flips, and the store is cut inside the next frame.
        189_169_277_003_775,
        // A cut takes only a zero from the header of an empty record.
        203_152_263_844_338,
        // A misplaced copy of the last proven record leaves a gap before the next record.
        255_490_612_238_302,
        // The first store has lost its name, its first sectors, and its Create edit.
        206_534_130_010_961,
        // Two stores exchange their first blocks of records, and a bit of the first ordinal flips.
        141_039_917_326_063,
    ];
    search::seeds((0..300).chain(regressions), |seed| *counts.entry(one(seed)).or_default() += 1);
    if search::has_fixed_seeds() {
        assert!(counts["without loss"] > 50 && counts["with loss"] > 50, "{counts:?}");
    }
}

#[test]
fn a_flipped_bit_in_the_header_of_a_misplaced_frame_is_corrected() {
    // With seed 2148, the flip makes the frame valid for the store in which it now lies.
    search::seeds((0..60).chain([163, 2148]), |seed| exchange_and_flip(seed, 1));
}

/// Two flips can leave an ordinal without an intact neighbour, so that a guess is wrong. These cases are decidable.
#[test]
fn a_frame_with_a_flipped_ordinal_displaces_no_record() {
    // The frame is valid for the other store, whose real record is split or intact.
    [284, 1716, 2141].into_iter().for_each(|seed| exchange_and_flip(seed, 2));
    // The frame makes an intact frame beside it look damaged.
    [1237, 1284].into_iter().for_each(|seed| exchange_and_flip(seed, 2));
}
