//! Somebody deletes or replaces the directory of an open queue, or changes only the way to it.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use stonelog::{Appender, Error, PushOptions, Queue, QueueOptions, WhenFull};
use testkit::alone::alone;
use testkit::waits::until;

use super::super::forked::{fork, wait};
use super::{PATIENCE, hold, kill, patient};

fn open(directory: &Path) -> Queue {
    patient().open(directory).unwrap()
}

/// An owner can make a file meanwhile.
fn delete(directory: &Path) {
    until("it is deleted", || fs::remove_dir_all(directory).is_ok());
}

/// Like `rm -r directory/*`.
fn empty(directory: &Path) {
    until("it is empty", || {
        let paths = Vec::from_iter(fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()));
        paths.iter().for_each(|path| _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)));
        paths.is_empty()
    });
}

fn move_away(directory: &Path) {
    fs::rename(directory, directory.with_extension("old")).unwrap();
}

#[track_caller]
fn assert_gone<T: std::fmt::Debug>(outcome: stonelog::Result<T>, directory: &Path) {
    let error = outcome.unwrap_err();
    // A sync in the background can notice it first.
    if matches!(error, Error::Poisoned { .. }) {
        return assert!(error.to_string().contains("deleted while the log was open"), "{error}");
    }
    assert!(error.to_string().contains("while it was open"), "{error}");
    let Error::Io { path, source, .. } = error else { panic!("{error}") };
    assert_eq!((path.file_name(), source.kind()), (directory.file_name(), ErrorKind::NotFound));
}

/// Starts the call. The result waits for its outcome.
fn begin<T>(call: impl Future<Output = T>) -> impl FnOnce() -> T {
    let mut call = Box::pin(call);
    let mut poll = move || call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(poll().is_pending());
    move || {
        let mut outcome = None;
        until("the call ends", || {
            if let Poll::Ready(ready) = poll() {
                outcome = Some(ready);
            }
            outcome.is_some()
        });
        outcome.unwrap()
    }
}

/// All cases wait at the same time, because each takes five seconds.
#[test]
fn each_waiting_call_fails_with_the_cause() {
    type Mishap = fn(&Path);
    let mishaps: [Mishap; 4] = [
        delete,
        empty,
        |directory| (delete(directory), drop(open(directory))).1,
        |directory| (move_away(directory), drop(open(directory))).1,
    ];
    alone(|place| {
        let directory = |kind: &str, number: usize| place.join(format!("{kind}-{number}"));
        let owner = hold(|| [0, 1, 2, 3].map(|number| open(&directory("client", number))));
        let mut cases = Vec::new();
        for (number, mishap) in mishaps.into_iter().enumerate() {
            for kind in ["owner", "client", "unshared"] {
                let options = patient().shared(kind != "unshared");
                cases.push((options.open(directory(kind, number)).unwrap(), directory(kind, number), mishap));
            }
        }
        let full = QueueOptions::new().max_bytes(1 << 20, WhenFull::Wait(Duration::MAX));
        let full = full.open(place.join("full")).unwrap();
        while stonelog::internals::try_push_with(&full, vec![&[7; 50_000]], &PushOptions::new())
            .unwrap()
            .is_some()
        {}

        std::thread::scope(|scope| {
            let push = begin(full.push_async([7; 50_000]));
            delete(&place.join("full"));
            let mut takes = Vec::new();
            for (queue, directory, mishap) in &cases {
                scope.spawn(|| assert_gone(queue.take(PATIENCE), directory));
                takes.push((begin(queue.take_async(Duration::MAX)), directory));
                // The take waits when a later call has its answer.
                queue.stats().unwrap();
                mishap(directory);
            }
            takes.into_iter().for_each(|(take, directory)| assert_gone(take(), directory));
            assert_gone(push(), &place.join("full"));
        });
        kill(owner);
    });
}

#[test]
fn no_old_handle_reports_success_or_touches_the_new_queue() {
    alone(|place| {
        for (number, mishap) in [delete, empty, move_away].into_iter().enumerate() {
            let [jobs, records] = ["queue", "log"].map(|name| place.join(format!("{name}-{number}")));
            let owner = hold(|| (open(&jobs), Appender::open(&records).unwrap()));
            let [sender, worker] = [(); 2].map(|()| open(&jobs));
            let appender = Appender::open(&records).unwrap();
            let once = PushOptions::new().key("once");
            sender.push_with("old", &once).unwrap();
            let old = worker.take(PATIENCE).unwrap().unwrap();

            mishap(&jobs);
            mishap(&records);
            let new = open(&jobs);
            let new_appender =
                stonelog::Options::new().lock_timeout(PATIENCE).open_appender(&records).unwrap();
            assert_eq!(new.push("new").unwrap(), old.id());
            assert_gone(sender.push_with("old", &once), &jobs);
            assert_gone(sender.push("lost"), &jobs);
            assert_gone(old.ack(), &jobs);
            assert_gone(appender.append("lost"), &records);
            assert_eq!(new_appender.append("new").unwrap(), 0);
            let job = new.take(Duration::ZERO).unwrap().unwrap();
            assert_eq!((&job[..], job.attempts(), new.stats().unwrap().waiting), (&b"new"[..], 1, 0));
            kill(owner);
        }
    });
}

#[test]
fn a_key_finds_no_job_in_a_deleted_queue() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("queue");
    for is_shared in [false, true] {
        let queue = patient().shared(is_shared).open(&directory).unwrap();
        let push = || queue.push_with("job", &PushOptions::new().key("once"));
        assert!(push().unwrap().is_new);
        delete(&directory);
        assert_gone(push(), &directory);
    }
}

#[test]
fn neither_a_move_nor_a_lost_manifest_is_a_deletion() {
    alone(|place| {
        let once = PushOptions::new().key("once");
        let owner = hold(|| open(&place.join("shared")));
        let repairing = patient().auto_repair(stonelog::AutoRepair::AcceptLoss);
        let shared = repairing.open(place.join("shared")).unwrap();
        move_away(&place.join("shared"));
        shared.push_with("job", &once).unwrap();
        fs::rename(place.join("shared.old"), place.join("shared")).unwrap();
        fs::remove_file(place.join("shared/MANIFEST")).unwrap();
        kill(owner);
        assert_eq!(&shared.take(PATIENCE).unwrap().unwrap()[..], b"job");

        let unshared = Queue::open(place.join("unshared")).unwrap();
        move_away(&place.join("unshared"));
        assert!(unshared.push_with("job", &once).unwrap().is_new);
    });
}

#[test]
fn an_unshared_queue_notices_a_replacement_but_no_changed_link() {
    let place = tempfile::tempdir().unwrap();
    let [link, first, second] = ["link", "first", "second"].map(|name| place.path().join(name));
    [&first, &second].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
    symlink(&first, &link).unwrap();
    let queue = Queue::open(link.join("queue")).unwrap();
    // A push with a key looks at the directory at once.
    let push = || queue.push_with("job", &PushOptions::new().key("once"));
    fs::remove_file(&link).unwrap();
    symlink(&second, &link).unwrap();
    drop(Queue::open(link.join("queue")).unwrap());
    assert!(push().unwrap().is_new);

    move_away(&first.join("queue"));
    drop(Queue::open(first.join("queue")).unwrap());
    assert_gone(push(), &first.join("queue"));
    assert_gone(queue.stats(), &first.join("queue"));
}

#[test]
fn a_takeover_and_a_child_go_on_when_only_the_way_has_changed() {
    type Change = fn(&Path);
    let changes: [Change; 3] = [
        |release| fs::remove_dir_all(release).unwrap(),
        |release| {
            fs::create_dir(release.join("other")).unwrap();
            fs::remove_file(release.join("data")).unwrap();
            symlink("other", release.join("data")).unwrap();
            drop((open(&release.join("data/queue")), Appender::open(release.join("data/log")).unwrap()));
        },
        |release| fs::rename(release, release.with_extension("old")).unwrap(),
    ];
    alone(|place| {
        for (number, change) in changes.into_iter().enumerate() {
            let [release, data] = ["release", "data"].map(|name| place.join(format!("{name}-{number}")));
            [&release, &data].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
            symlink(&data, release.join("data")).unwrap();
            std::env::set_current_dir(&release).unwrap();
            let open_both = || (open(Path::new("data/queue")), Appender::open("data/log").unwrap());
            let owner = hold(open_both);
            let (queue, appender) = open_both();
            let add = |expected| {
                assert_eq!([queue.push("job").unwrap(), appender.append("it").unwrap()], [expected; 2])
            };
            add(0);
            std::env::set_current_dir("/").unwrap();
            change(&release);
            wait(fork(|| add(1)));
            kill(owner);
            add(2);
            // The owner opens the queue again for another size.
            let resized = patient().max_bytes(1 << 20, WhenFull::Refuse).open(data.join("queue")).unwrap();
            add(3);
            assert_eq!(resized.stats().unwrap().waiting, 4);
        }
    });
}
