//! Pins the bytes of version 2 of the sharing protocol, which release 0.1.9 speaks too.
//!
//! It plays a process of that release byte by byte, as a client and as the owner. It shares no code with the library.
//! Like that release, it ignores what a later one adds at the end of a greeting or a reply.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use fs2::FileExt;
use stonelog::{Appender, Error, PushOptions, Queue, QueueOptions};

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(120);
const YEAR_MILLIS: u64 = 365 * 24 * 3_600_000;
const HELLO: &[u8] = b"\x01STONESHR";
const CALL: u8 = 2;
const END_WAIT: u8 = 3;
const REFUSAL: u8 = 5;
const ANSWER: u8 = 6;
const FAILURE: u8 = 7;
const NOTHING: u8 = 8;
const WAITING: u8 = 9;
const WARNING: u8 = 10;
const GOODBYE: u8 = 11;
const WELCOME: [u8; 5] = [12, 2, 0, 0, 0];
const IN_USE: u8 = 13;
const SETTINGS: u8 = 14;
const STOPPING: u8 = 15;
const DONE: [u8; 1] = [1];
const OMITTED: [u8; 9] = [0; 9];
const KEY_WAS_FOUND: u64 = 1 << 63;
const PROCESS_ID: u32 = 4242;
const LOCK_FILE_MODE: u32 = 0o667;

macro_rules! join {
    ($($part:expr),*) => { [$(&$part[..]),*].concat() };
}

fn short(number: u32) -> [u8; 4] {
    number.to_le_bytes()
}

fn long(number: u64) -> [u8; 8] {
    number.to_le_bytes()
}

fn given(number: u64) -> Vec<u8> {
    join!([1], long(number))
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    join!(short(bytes.len() as u32), bytes)
}

#[track_caller]
fn check_start(bytes: &[u8], start: &[u8]) {
    assert_eq!(bytes.get(..start.len()).unwrap_or(bytes), start);
}

fn no_settings() -> Vec<u8> {
    sized(&OMITTED.repeat(6))
}

fn settings(max_attempts: u64, max_tracked_jobs: u64) -> Vec<u8> {
    sized(&join!(OMITTED, OMITTED, given(max_attempts), OMITTED.repeat(3), long(max_tracked_jobs)))
}

fn push(job: &[u8], priority: i8, key: &[u8], delay_millis: u64) -> Vec<u8> {
    join!([19, priority as u8], sized(key), long(delay_millis), short(1), sized(job))
}

/// The short kind of a push.
fn push_plain(job: &[u8], delay_millis: u64) -> Vec<u8> {
    join!([2], long(delay_millis), short(1), sized(job))
}

fn take_one() -> Vec<u8> {
    join!([3], long(1), long(1000), [0])
}

fn list_from(id: u64) -> Vec<u8> {
    join!([15, 255], long(id), short(1))
}

/// What a greeting has after its jobs. `known` is the last body of the frame `SETTINGS`.
fn details(known: &[u8]) -> Vec<u8> {
    join!(known, short(PROCESS_ID), long(99), OMITTED, [0])
}

fn first_greeting() -> Vec<u8> {
    join!([0], short(0), details(&join!(long(0), no_settings())))
}

/// Checks a list with one job. Returns the bytes that name the attempt in later calls.
#[track_caller]
fn held_in(list: &[u8], id: u64, attempts: u32, job: &[u8]) -> Vec<u8> {
    let held = join!(long(id), list[12..16], [0], list[17..21]);
    check_start(list, &join!(short(1), held, short(attempts), list[25..33], sized(job)));
    held
}

fn locked(file: File) -> File {
    FileExt::lock_exclusive(&file).unwrap();
    file
}

fn register(home: &Path, client: u32) -> File {
    // An owner removes the file of a client unless it is locked.
    let file = locked(File::create(home.join("new")).unwrap());
    file.set_permissions(PermissionsExt::from_mode(LOCK_FILE_MODE)).unwrap();
    fs::rename(home.join("new"), home.join(format!("sharing/client-{client:08x}"))).unwrap();
    file
}

fn open(home: &Path) -> Queue {
    QueueOptions::new().shared(true).open(home).unwrap()
}

struct Peer {
    socket: UnixStream,
    calls: u64,
    /// The last body of the frame `SETTINGS`.
    known: Vec<u8>,
}

impl Peer {
    fn new(socket: UnixStream) -> Peer {
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Peer { socket, calls: 0, known: Vec::new() }
    }

    fn send(&mut self, frame: &[u8]) {
        self.socket.write_all(&sized(frame)).unwrap();
    }

    /// Skips the frames that can come at any time. Returns `None` at the end of the connection.
    fn next(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_le_bytes(length) as usize];
        self.socket.read_exact(&mut frame).unwrap();
        match frame[0] {
            SETTINGS => {
                assert_eq!(frame, join!([SETTINGS], sized(&frame[5..])));
                self.known = frame[5..].to_vec();
            }
            IN_USE => assert_eq!(frame.len(), 5),
            WARNING | END_WAIT => {}
            _ => return Some(frame),
        }
        self.next()
    }

    fn greeting(home: &Path, role: &[u8], client: u32, greeting: &[u8]) -> Peer {
        let mut peer = Peer::new(UnixStream::connect(home.join("sharing/socket")).unwrap());
        peer.send(&join!(HELLO, short(2), sized(role), short(client), sized(greeting)));
        assert_eq!(peer.next().unwrap(), WELCOME);
        peer
    }

    fn begin(&mut self, body: &[u8], is_repeat: bool, may_wait: bool) -> Vec<u8> {
        self.calls += u64::from(!is_repeat);
        self.send(&join!([CALL], long(self.calls), [0, is_repeat.into(), may_wait.into()], sized(body)));
        self.next().unwrap()
    }

    #[track_caller]
    fn call(&mut self, body: &[u8]) -> Vec<u8> {
        let frame = self.begin(body, false, false);
        assert_eq!(frame, join!([ANSWER], long(self.calls), sized(&frame[13..])));
        frame[13..].to_vec()
    }

    #[track_caller]
    fn expect(&mut self, body: &[u8], reply: &[u8]) {
        check_start(&self.call(body), reply);
    }

    #[track_caller]
    fn take(&mut self, id: u64, attempts: u32, job: &[u8]) -> Vec<u8> {
        held_in(&self.call(&take_one()), id, attempts, job)
    }

    /// Welcomes a client without jobs, which must know these settings.
    fn welcoming(listener: &UnixListener, known: &[u8]) -> Peer {
        let mut accepted = listener.incoming().take(10).map(|socket| Peer::new(socket.unwrap()));
        let (hello, mut owner) = accepted.find_map(|mut owner| Some((owner.next()?, owner))).unwrap();
        assert_eq!(hello, join!(HELLO, hello[9..13], sized(b"a queue"), hello[24..28], sized(&hello[32..])));
        assert!(u32::from_le_bytes(hello[9..13].try_into().unwrap()) >= 2);
        let start = join!([0], short(0), known, short(std::process::id()));
        let random = &hello[32 + start.len()..][..8];
        check_start(&hello[32..], &join!(start, random, OMITTED, [0]));
        owner.send(&WELCOME);
        owner
    }

    /// Returns the bytes of the call's number.
    #[track_caller]
    fn receive(&mut self, expected: &[u8]) -> Vec<u8> {
        let call = self.next().unwrap();
        assert_eq!(call, join!([CALL], call[1..12], sized(expected)));
        assert!(call[9] < 32 && call[10] <= 1 && call[11] <= 1, "{call:?}");
        call[1..9].to_vec()
    }

    #[track_caller]
    fn answer(&mut self, expected: &[u8], reply: &[u8]) {
        let number = self.receive(expected);
        self.send(&join!([ANSWER], number, sized(reply)));
    }
}

#[test]
fn a_client_makes_each_call_up_to_kind_17() {
    let home = tempfile::tempdir().unwrap();
    let _owner = open(home.path());
    let _alive = register(home.path(), 7);
    let mut client = Peer::greeting(home.path(), b"a queue", 7, &first_greeting());
    let number = |number| join!([3], long(number));
    client.expect(&join!([1], sized(&join!(OMITTED, OMITTED, given(2), OMITTED.repeat(3)))), &DONE);
    client.expect(&push_plain(b"a", 0), &long(0));
    let unseen = client.take(0, 1, b"a");
    client.expect(&join!([9], unseen), &DONE);
    client.expect(&join!([5], unseen), &DONE);
    for attempt in 1..=2 {
        let failing = client.take(0, attempt, b"a");
        client.expect(&join!([6], failing, sized(b"down")), &DONE);
    }
    let list = client.call(&join!([15, 3], long(0), short(9)));
    let times = join!(list[23..31], OMITTED, [1], list[41..49]);
    check_start(&list, &join!([4], short(1), long(0), [3], short(2), sized(b"a"), times, sized(b"down")));
    client.expect(&join!([10], short(1), long(0)), &number(1));
    let hopeless = client.take(0, 1, b"a");
    client.expect(&join!([8], hopeless, sized(b"nonsense")), &DONE);
    client.expect(&join!([11], short(1), long(0)), &number(1));

    client.expect(&push_plain(b"b", YEAR_MILLIS), &long(1));
    client.expect(&push_plain(b"c", 0), &long(2));
    let postponed = client.take(2, 1, b"c");
    client.expect(&join!([7], postponed, long(3_600_000)), &DONE);
    client.expect(&[16], &join!([5], long(2), long(2), [0; 40], [1]));
    client.expect(&join!([12], short(1), long(1)), &number(1));
    client.expect(&[17], &number(3));
    client.expect(&join!([13], long(3)), &number(1));
    client.expect(&[14], &DONE);
}

#[test]
fn a_client_makes_each_call_from_kind_18() {
    let home = tempfile::tempdir().unwrap();
    let queue = open(home.path());
    let _alive = register(home.path(), 7);
    let mut client = Peer::greeting(home.path(), b"a queue", 7, &first_greeting());
    client.expect(&join!([18], settings(2, 500), [0]), &DONE);
    client.expect(&[23], &join!([7], settings(2, 500)));
    assert_eq!(client.begin(&[21, 0], false, true), join!([WAITING], long(3)));
    client.send(&join!([END_WAIT], long(3)));
    assert_eq!(client.next().unwrap(), join!([NOTHING], long(3)));
    check_start(&client.known[8..], &settings(2, 500));

    client.expect(&push(b"a", -3, b"", 0), &long(0));
    client.expect(&push(b"b", 5, b"key", YEAR_MILLIS), &long(1));
    client.expect(&push(b"c", 0, b"key", 0), &long(1 | KEY_WAS_FOUND));
    client.send(&join!([IN_USE], short(0)));
    client.expect(&join!([24], sized(b"key")), &join!([3], long(1)));
    client.expect(&join!([24], sized(b"other")), &DONE);
    client.expect(&join!([20], short(1), long(1)), &join!([3], long(1)));
    client.expect(&[21, 0], &DONE);
    let urgent = held_in(&client.call(&take_one()), 1, 1, b"b");

    let list = client.call(&list_from(1));
    let job = join!(long(1), [2], short(1), sized(b"b"), list[23..31], OMITTED, OMITTED, sized(b""));
    check_start(&list, &join!([4], short(1), job, [5], sized(b"key"), given(PROCESS_ID.into()), [1]));
    let stats = client.call(&[16]);
    let ages = join!([1], stats[58..66], [1], stats[67..75]);
    check_start(&stats, &join!([5], long(1), long(0), long(1), [0; 32], ages, given(1)));

    let granted = client.call(&join!([22], urgent));
    assert_eq!(granted[0], 6);
    client.expect(&join!([22], held_in(&granted[1..], 0, 1, b"a")), &DONE);
    client.expect(&join!([18], no_settings(), [1]), &DONE);
    client.expect(&[23], &join!([7], sized(&join!(OMITTED.repeat(6), long(500)))));
    // No release has this kind of call.
    assert_eq!(client.begin(&[255], false, false)[0], FAILURE);
    assert_eq!(queue.jobs(None).count(), 0);
    queue.close().unwrap();
    assert_eq!(client.next().unwrap(), [GOODBYE]);
}

#[test]
fn a_supervisor_seizes_a_late_job() {
    let home = tempfile::tempdir().unwrap();
    let options = QueueOptions::new().shared(true).max_attempts(1).time_limit(Duration::from_millis(50));
    let queue = options.open(&home).unwrap();
    let _alive = [7, 8].map(|client| register(home.path(), client));
    let [mut parent, mut child] =
        [7, 8].map(|client| Peer::greeting(home.path(), b"a queue", client, &first_greeting()));
    let seize = join!([26], long(77));
    child.expect(&join!([25], long(77)), &DONE);
    parent.expect(&seize, &[3]);
    queue.push("hangs").unwrap();
    let held = held_in(&child.call(&take_one()), 0, 1, b"hangs");

    let begun = Instant::now();
    let mut reply = parent.call(&seize);
    while reply[0] == 3 && begun.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(10));
        reply = parent.call(&seize);
    }
    assert_eq!(reply[0], 6);
    child.expect(&join!([4], short(1), held), &join!([2], long(0)));
    parent.expect(&join!([27], held_in(&reply[1..], 0, 1, b"hangs")), &DONE);
    assert_eq!(queue.stats().unwrap().failed, 1);
}

#[test]
fn a_client_keeps_its_job_and_repeats_its_push_across_a_takeover() {
    let home = tempfile::tempdir().unwrap();
    let first = open(home.path());
    let _alive = register(home.path(), 7);
    let mut client = Peer::greeting(home.path(), b"a queue", 7, &first_greeting());
    client.call(&push(b"a", 1, b"", 0));
    let held = held_in(&client.call(&take_one()), 0, 1, b"a");
    let taken_at = first.job(0).unwrap().unwrap().taken_at.unwrap();
    let taken_millis = taken_at.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
    let answer = client.begin(&push(b"b", 0, b"key", 0), false, false);
    first.close().unwrap();

    let second = open(home.path());
    let greeting = join!([0], short(1), held, short(1), long(0), details(&client.known), given(taken_millis));
    let mut client = Peer { calls: client.calls, ..Peer::greeting(home.path(), b"a queue", 7, &greeting) };
    assert_eq!(client.begin(&push(b"b", 0, b"key", 0), true, false), answer);
    let running = second.job(0).unwrap().unwrap();
    assert_eq!((running.process_id, running.taken_at), (Some(PROCESS_ID), Some(taken_at)));
    client.expect(&join!([4], short(1), held), &DONE);
    assert_eq!(Vec::from_iter(second.jobs(None).map(|job| job.unwrap().id)), [1]);
}

#[test]
fn a_client_appends() {
    let home = tempfile::tempdir().unwrap();
    let _owner = Appender::open(&home).unwrap();
    let _alive = register(home.path(), 7);
    let mut client = Peer::greeting(home.path(), b"a log", 7, &[]);
    client.expect(&join!(OMITTED, short(2), sized(b"a"), sized(b"b")), &join!(long(0), long(2)));
    let failure = client.begin(&join!(given(1), short(1), sized(b"c")), false, false);
    let error = join!(sized(&failure[17..failure.len() - 17]), [5], long(1), long(2));
    assert_eq!(failure, join!([FAILURE], long(2), sized(&error)));
}

/// An owner of release 0.1.9 would take a client with any other mode for one of protocol 1.
#[test]
fn a_lock_file_has_the_mode_of_protocol_2() {
    let home = tempfile::tempdir().unwrap();
    let _queue = open(home.path());
    let files = fs::read_dir(home.path().join("sharing")).unwrap().map(Result::unwrap);
    let of_clients = files.filter(|file| file.file_name().to_string_lossy().starts_with("client-"));
    let modes = of_clients.map(|file| file.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(Vec::from_iter(modes), [LOCK_FILE_MODE]);
}

/// Creates a queue, and returns the lock and the socket of its owner.
fn become_owner(home: &Path) -> (File, UnixListener) {
    open(home).close().unwrap();
    let lock = locked(File::open(home.join("sharing")).unwrap());
    let listener = UnixListener::bind(home.join("new")).unwrap();
    fs::rename(home.join("new"), home.join("sharing/socket")).unwrap();
    (lock, listener)
}

#[test]
fn the_refusal_of_an_owner_of_protocol_1_reaches_the_program() {
    // The words of release 0.1.6.
    const WHY: &str = "the process that serves it speaks protocol 1, and this one 2. Use the same release of \
                       Stonelog in both";
    let home = tempfile::tempdir().unwrap();
    let (_owns, listener) = become_owner(home.path());
    let directory = home.path().to_path_buf();
    let program = std::thread::spawn(move || QueueOptions::new().shared(true).open(directory));
    let mut owner = Peer::new(listener.accept().unwrap().0);
    check_start(&owner.next().unwrap(), &join!(HELLO, short(2)));
    owner.send(&join!([REFUSAL], sized(WHY.as_bytes())));
    let error = program.join().unwrap().unwrap_err();
    assert!(matches!(error, Error::InvalidOption { option: "shared", .. }), "{error:?}");
    assert!(error.to_string().contains(WHY), "{error}");
}

fn make_calls(queue: &Queue) {
    let options = PushOptions::new().priority(-3).key("key").delay(Duration::from_millis(YEAR_MILLIS));
    let pushed = queue.push_with("a", &options).unwrap();
    assert_eq!((pushed.id, pushed.is_new), (41, false));
    assert!(matches!(queue.push("b"), Err(Error::NoSpace { needed: 4096, .. })));
    let job = queue.take_batch(1, 1000, Duration::ZERO).unwrap().remove(0);
    assert_eq!((job.id(), job.attempts(), &*job), (40, 2, &b"c"[..]));
    assert!(matches!(job.ack(), Err(Error::JobExpired { id: 40, .. })));
    let job = queue.job(41).unwrap().unwrap();
    assert_eq!((job.priority, job.key, job.process_id), (-3, Some(b"key".to_vec()), Some(PROCESS_ID)));
    let stats = queue.stats().unwrap();
    assert_eq!((stats.oldest_due, stats.taking_processes), (Some(Duration::from_millis(8)), Some(6)));
    assert_eq!(queue.run_now([41]).unwrap(), 1);
}

#[test]
fn an_owner_of_protocol_2_is_understood() {
    let home = tempfile::tempdir().unwrap();
    let (_owns, listener) = become_owner(home.path());
    let directory = home.path().to_path_buf();
    let options =
        QueueOptions::new().shared(true).lock_timeout(PATIENCE).max_attempts(2).max_tracked_jobs(500);
    let program = std::thread::spawn(move || make_calls(&options.open(directory).unwrap()));
    let mut owner = Peer::welcoming(&listener, &join!(long(0), settings(2, 500)));
    let known = join!(long(9), settings(3, 600));
    owner.send(&join!([SETTINGS], sized(&known)));
    owner.answer(&join!([18], settings(2, 500), [0]), &DONE);

    // After a failure of its log, the next owner gets the settings, and the call again.
    let reminder = push(b"a", -3, b"key", YEAR_MILLIS);
    owner.receive(&reminder);
    owner.send(&join!([STOPPING], sized(b"a sync has failed")));
    drop(owner);
    let mut owner = Peer::welcoming(&listener, &known);
    owner.answer(&reminder, &long(41 | KEY_WAS_FOUND));
    let number = owner.receive(&push(b"b", 0, b"", 0));
    owner.send(&join!([FAILURE], number, sized(&join!(sized(b"the disk is full"), [1], long(4096)))));
    let held = join!(long(40), short(9), [0], short(56));
    owner.answer(&take_one(), &join!(short(1), held, short(2), long(1), sized(b"c")));
    owner.answer(&join!([4], short(1), held), &join!([2], long(40)));

    let job = join!(long(41), [2], short(1), sized(b"a"), long(1), OMITTED, OMITTED, sized(b""));
    let label = join!([-3_i8 as u8], sized(b"key"), given(PROCESS_ID.into()), given(2));
    owner.answer(&list_from(41), &join!([4], short(1), job, label));
    owner.answer(&[16], &join!([5], [0; 56], given(9), given(8), given(6)));
    owner.answer(&join!([20], short(1), long(41)), &join!([3], long(1)));
    // A client may ask for a sync after a change.
    while let Some(call) = owner.next() {
        assert_eq!(call[12..], sized(&[14]));
        owner.send(&join!([ANSWER], call[1..9], sized(&DONE)));
    }
    program.join().unwrap();
}
