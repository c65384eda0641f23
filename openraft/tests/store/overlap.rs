//! Calls that overlap with the log's threads. With inline background work, each append syncs at once.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::thread;

use openraft::storage::{RaftLogReader, RaftLogStorage};
use stonelog::ReadMode;
use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::wrap::Call;

use crate::disk::Controlled;
use crate::search;
use crate::support::*;

fn with_threads() -> SimDisk {
    SimDisk::new(1).with_background(Background::Threads)
}

fn after_power_cut(disk: &SimDisk) -> SimDisk {
    let copy = disk.fork().with_background(Background::Inline);
    copy.power_loss(Loss::LoseAll);
    copy
}

fn is_pending(future: std::pin::Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

#[test]
fn appends_are_readable_at_once_and_share_a_sync_before_their_callbacks() {
    let disk = with_threads();
    let controlled = Controlled::new(&disk);
    let mut store = Store::open_with(DIRECTORY, controlled.options()).unwrap();
    append(&mut store, entries(1, 0..1)).unwrap();
    // The log's thread may still prepare a segment, and an append can wait for that.
    wait(store.save_vote(&Vote::new(1, 1))).unwrap();
    let mut reader = wait(store.get_log_reader());

    let hold = controlled.hold(Call::Sync);
    let before = controlled.controls().syncs;
    let mut callbacks = Vec::new();
    for index in 1..=40 {
        callbacks.push(wait(begin_append(&mut store, entries(1, index..index + 1))).unwrap());
        wait(store.save_committed(Some(id(1, index)))).unwrap();
        assert_eq!(wait(reader.try_get_log_entries(..)).unwrap(), entries(1, 0..index + 1));
    }
    controlled.await_held_call();
    assert!(callbacks.iter_mut().all(|synced| synced.try_recv().is_err()));
    let vote = Vote::new(2, 2);
    let mut voting = pin!(store.save_vote(&vote));
    assert!(is_pending(voting.as_mut()));
    assert_eq!(wait(reader.read_vote()).unwrap(), Some(Vote::new(1, 1)));

    drop(hold);
    wait(voting).unwrap();
    let kept = Contents::of(&mut open(&after_power_cut(&disk)).unwrap()).unwrap();
    assert_eq!(kept, Contents { vote: Some(vote), purged: None, entries: entries(1, 0..41) });
    callbacks.into_iter().for_each(|synced| wait(synced).unwrap().unwrap());
    let syncs = controlled.controls().syncs - before;
    assert!(syncs < 20, "{syncs} syncs");
}

#[test]
fn unsynced_entries_stay_readable_beyond_the_size_of_the_cache() {
    let controlled = Controlled::new(&with_threads());
    let mut store = Store::open_with(DIRECTORY, controlled.options()).unwrap();
    let all: Vec<Entry> = (0..3).map(|index| entry(1, index, 100_000)).collect();
    append(&mut store, all[..1].to_vec()).unwrap();
    // The append itself may need a sync, to reserve space. So try until the hold comes first.
    for index in 1.. {
        let next = vec![entry(1, index, 100_000)];
        let hold = controlled.hold(Call::Sync);
        let mut writer = store.clone();
        let mut appending = pin!(begin_append(&mut writer, next.clone()));
        let polled = appending.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if polled.is_ready() {
            let mut reading = pin!(store.try_get_log_entries(index..));
            let read = reading.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            return assert!(read.map(Result::unwrap) == std::task::Poll::Ready(next));
        }
        drop(hold);
        wait(wait(appending).unwrap()).unwrap().unwrap();
        assert!(index < 100, "each append has waited for a sync");
    }
}

#[test]
fn no_call_writes_or_syncs_on_the_thread_of_its_caller() {
    let controlled = Controlled::new(&with_threads());
    let mut store = Store::open_with(DIRECTORY, controlled.options().segment_bytes(4 << 10)).unwrap();
    controlled.controls().writers.clear();
    for round in 1..20 {
        let start = round * 100;
        let synced = wait(begin_append(&mut store, entries(round, start..start + 60))).unwrap();
        wait(store.try_get_log_entries(..)).unwrap();
        wait(store.save_committed(Some(id(round, start)))).unwrap();
        wait(store.truncate_after(Some(id(round, start + 30)))).unwrap();
        wait(store.purge(id(round, start + 10))).unwrap();
        wait(store.save_vote(&Vote::new(round, 1))).unwrap();
        wait(store.purge(id(round, start + 99))).unwrap();
        wait(synced).unwrap().unwrap();
    }
    wait(store.close()).unwrap();
    drop(store);
    let writers = controlled.controls().writers.clone();
    assert!(writers.len() > 100 && !writers.contains(&thread::current().id()));
}

#[test]
fn a_read_of_old_entries_does_not_block_and_starts_again_after_a_truncation() {
    for mode in [ReadMode::Mapped, ReadMode::Buffered] {
        let disk = with_threads();
        let mut store = open(&disk).unwrap();
        (0..10).for_each(|batch| append(&mut store, entries(1, batch * 10..batch * 10 + 10)).unwrap());
        drop(store);
        let controlled = Controlled::new(&disk);
        let mut store = Store::open_with(DIRECTORY, controlled.options().read_mode(mode)).unwrap();
        let mut reader = wait(store.get_log_reader());

        let hold = controlled.hold(Call::Read);
        let mut reading = pin!(reader.try_get_log_entries(..));
        assert!(is_pending(reading.as_mut()));
        controlled.await_held_call();
        drop(hold);
        wait(store.truncate_after(Some(id(1, 49)))).unwrap();
        assert_eq!(wait(reading).unwrap(), entries(1, 0..50));
    }
}

#[test]
fn a_read_beside_truncations_and_purges_shows_one_moment() {
    search::seeds([1], read_beside_removals);
}

fn read_beside_removals(seed: u64) {
    let mut store = open(&SimDisk::new(seed).with_background(Background::Threads)).unwrap();
    let mut reader = wait(store.get_log_reader());
    let is_done = AtomicBool::new(false);
    let last_term = search::depth(seed, 40, 400);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let read = wait(reader.try_get_log_entries(..)).unwrap();
                for pair in read.windows(2) {
                    assert_eq!(pair[0].log_id.index + 1, pair[1].log_id.index);
                }
                // Each term keeps two entries, and the newest has six more.
                let newest = read.last().map_or(0, |entry| entry.log_id.leader_id.term);
                assert!(read.iter().all(|it| it.log_id.leader_id.term == newest.min(it.log_id.index / 2)));
                thread::yield_now();
            }
        });
        let written = (0..last_term).try_for_each(|term| {
            append(&mut store, (term * 2..term * 2 + 8).map(|index| entry(term, index, 20_000)).collect())?;
            wait(store.truncate_after(Some(id(term, term * 2 + 1))))?;
            term.checked_sub(3).map_or(Ok(()), |old| wait(store.purge(id(old, old * 2))))
        });
        is_done.store(true, Ordering::Relaxed);
        written.unwrap();
    });
}

#[test]
fn groups_share_the_syncs_of_a_journal_and_survive_a_power_cut() {
    const GROUPS: usize = 30;
    const ROUNDS: u64 = 30;
    let open_groups = |options: stonelog::Options| {
        let journal = options.clone().open_journal("/journal").unwrap();
        let open = |group| Store::open_with(format!("/groups/{group}"), options.clone().journal(&journal));
        (0..GROUPS).map(|group| open(group).unwrap()).collect::<Vec<Store>>()
    };
    let disk = with_threads();
    let controlled = Controlled::new(&disk);
    let mut groups = open_groups(controlled.options());
    // A log joins the journal only while the syncs of several logs overlap. So try until they do.
    let mut end = 0;
    let mut syncs = usize::MAX;
    while syncs > GROUPS / 2 || end < ROUNDS {
        let before = controlled.controls().syncs;
        let begin = |store| wait(begin_append(store, entries(1, end..end + 1))).unwrap();
        let callbacks: Vec<Synced> = groups.iter_mut().map(begin).collect();
        callbacks.into_iter().for_each(|synced| wait(synced).unwrap().unwrap());
        syncs = controlled.controls().syncs - before;
        end += 1;
        assert!(end < 1000, "{GROUPS} appends still need {syncs} syncs");
    }
    for store in &mut open_groups(options(&after_power_cut(&disk))) {
        assert_eq!(Contents::of(store).unwrap().entries, entries(1, 0..end));
    }
}
