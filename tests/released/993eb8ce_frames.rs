//! Guards version 1 of the sharing protocol, which the processes of 993eb8ce speak. Never edit this file.
//!
//! It plays such a process byte by byte, as a client and as the owner. It shares no code with the library.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use fs2::FileExt;
use stonelog::{Appender, Error, JobState, QueueOptions};

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(120);
const HOUR_MILLIS: u64 = 3_600_000;
const HELLO: &[u8] = b"\x01STONESHR\x01\0\0\0";
const CALL: u8 = 2;
const END_WAIT: u8 = 3;
const WELCOME: u8 = 4;
const REFUSAL: u8 = 5;
const ANSWER: u8 = 6;
const FAILURE: u8 = 7;
const NOTHING: u8 = 8;
const WAITING: u8 = 9;
const WARNING: u8 = 10;
const GOODBYE: u8 = 11;
const DONE: [u8; 1] = [1];
const OMITTED: [u8; 9] = [0; 9];
/// The greeting of a program without running jobs.
const NO_JOBS: [u8; 5] = [0; 5];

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

fn configure(max_attempts: u64) -> Vec<u8> {
    join!([1], sized(&join!(OMITTED, OMITTED, given(max_attempts), OMITTED, OMITTED, OMITTED)))
}

fn push(job: &[u8], delay_millis: u64) -> Vec<u8> {
    join!([2], long(delay_millis), short(1), sized(job))
}

fn take_one() -> Vec<u8> {
    join!([3], long(1), long(1000), [0])
}

fn locked(file: File) -> File {
    FileExt::lock_exclusive(&file).unwrap();
    file
}

struct Peer {
    socket: UnixStream,
    calls: u64,
}

impl Peer {
    fn new(socket: UnixStream) -> Peer {
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Peer { socket, calls: 0 }
    }

    fn send(&mut self, frame: &[u8]) {
        self.socket.write_all(&sized(frame)).unwrap();
    }

    /// Returns `None` at the end of the connection.
    fn next(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_le_bytes(length) as usize];
        self.socket.read_exact(&mut frame).unwrap();
        // A warning is only logged, and an owner ignores the end of a wait that it does not know.
        if [WARNING, END_WAIT].contains(&frame[0]) { self.next() } else { Some(frame) }
    }

    fn greeting(home: &Path, role: &[u8], greeting: &[u8]) -> Peer {
        let mut client = Peer::new(UnixStream::connect(home.join("sharing/socket")).unwrap());
        client.send(&join!(HELLO, sized(role), short(7), sized(greeting)));
        assert_eq!(client.next().unwrap(), [WELCOME]);
        client
    }

    fn begin(&mut self, body: &[u8], is_repeat: bool, may_wait: bool) -> Vec<u8> {
        self.calls += u64::from(!is_repeat);
        self.send(&join!([CALL], long(self.calls), [0, is_repeat.into(), may_wait.into()], sized(body)));
        self.next().unwrap()
    }

    fn call(&mut self, body: &[u8]) -> Vec<u8> {
        let frame = self.begin(body, false, false);
        assert_eq!(frame, join!([ANSWER], long(self.calls), sized(&frame[13..])));
        frame[13..].to_vec()
    }

    /// Returns the bytes that name the attempt in later calls.
    fn take(&mut self, id: u64, attempts: u32, job: &[u8]) -> Vec<u8> {
        let answer = self.call(&take_one());
        let held = join!(long(id), answer[12..16], [0], answer[17..21]);
        assert_eq!(answer, join!(short(1), held, short(attempts), answer[25..33], sized(job)));
        held
    }

    /// Refuses each other version, as an owner of 993eb8ce does.
    fn welcoming(listener: &UnixListener) -> Peer {
        for _ in 0..10 {
            let mut owner = Peer::new(listener.accept().unwrap().0);
            let Some(hello) = owner.next() else { continue };
            if hello.starts_with(HELLO) {
                assert_eq!(hello, join!(HELLO, sized(b"a queue"), hello[24..28], sized(&NO_JOBS)));
                owner.send(&[WELCOME]);
                return owner;
            }
            let version = u32::from_le_bytes(hello[9..13].try_into().unwrap());
            let why = format!(
                "the process that serves it speaks protocol 1, and this one {version}. Use the same release of \
                 Stonelog in both"
            );
            owner.send(&join!([REFUSAL], sized(why.as_bytes())));
        }
        panic!("the client never greets with version 1");
    }

    fn answer(&mut self, expected: &[u8], kind: u8, body: &[u8]) {
        let call = self.next().unwrap();
        assert_eq!(call, join!([CALL], call[1..12], sized(expected)));
        assert!(call[9] < 32 && call[10] == 0 && call[11] <= 1, "{call:?}");
        self.send(&join!([kind], call[1..9], sized(body)));
    }
}

fn register(home: &Path) -> File {
    // An owner removes the file of a client unless it is locked.
    let file = locked(File::create(home.join("new")).unwrap());
    fs::rename(home.join("new"), home.join("sharing/client-00000007")).unwrap();
    file
}

#[test]
fn a_client_of_993eb8ce_makes_each_call() {
    let home = tempfile::tempdir().unwrap();
    let queue = QueueOptions::new().shared(true).open(&home).unwrap();
    let _alive = register(home.path());
    let mut client = Peer::greeting(home.path(), b"a queue", &NO_JOBS);
    let number = |number| join!([3], long(number));
    assert_eq!(client.call(&configure(2)), DONE);
    assert_eq!(client.begin(&take_one(), false, true), join!([WAITING], long(2)));
    client.send(&join!([END_WAIT], long(2)));
    assert_eq!(client.next().unwrap(), join!([NOTHING], long(2)));

    assert_eq!(client.call(&push(b"a", 0)), long(0));
    let unseen = client.take(0, 1, b"a");
    assert_eq!(client.call(&join!([9], unseen)), DONE);
    assert_eq!(client.call(&join!([5], unseen)), DONE);
    for attempt in 1..=2 {
        let failing = client.take(0, attempt, b"a");
        assert_eq!(client.call(&join!([6], failing, sized(b"down"))), DONE);
    }
    let list = client.call(&join!([15, 3], long(0), short(9)));
    let times = join!(list[23..31], OMITTED, [1], list[41..49]);
    assert_eq!(list, join!([4], short(1), long(0), [3], short(2), sized(b"a"), times, sized(b"down")));
    assert_eq!(client.call(&join!([10], short(1), long(0))), number(1));
    let hopeless = client.take(0, 1, b"a");
    assert_eq!(client.call(&join!([8], hopeless, sized(b"nonsense"))), DONE);
    assert_eq!(client.call(&join!([11], short(1), long(0))), number(1));

    assert_eq!(client.call(&push(b"b", HOUR_MILLIS)), long(1));
    assert_eq!(client.call(&push(b"c", 0)), long(2));
    let postponed = client.take(2, 1, b"c");
    assert_eq!(client.call(&join!([7], postponed, long(HOUR_MILLIS))), DONE);
    let stats = client.call(&[16]);
    assert_eq!(stats[..58], join!([5], long(2), long(2), [0; 40], [1]));
    assert_eq!(client.call(&join!([12], short(1), long(1))), number(1));
    assert_eq!(client.call(&[17]), number(3));
    assert_eq!(client.call(&join!([13], long(3))), number(1));
    assert_eq!(client.call(&[14]), DONE);
    queue.close().unwrap();
    assert_eq!(client.next().unwrap(), [GOODBYE]);
}

#[test]
fn a_client_of_993eb8ce_keeps_its_job_and_repeats_its_push_across_a_takeover() {
    let home = tempfile::tempdir().unwrap();
    let open = || QueueOptions::new().shared(true).open(&home).unwrap();
    let first = open();
    let _alive = register(home.path());
    let mut client = Peer::greeting(home.path(), b"a queue", &NO_JOBS);
    client.call(&push(b"a", 0));
    let held = client.take(0, 1, b"a");
    let answer = client.begin(&push(b"b", 0), false, false);
    first.close().unwrap();

    let second = open();
    let greeting = join!([0], short(1), held, short(1), long(0));
    let mut client = Peer { calls: client.calls, ..Peer::greeting(home.path(), b"a queue", &greeting) };
    assert_eq!(client.begin(&push(b"b", 0), true, false), answer);
    assert_eq!(second.stats().unwrap().running, 1);
    assert_eq!(client.call(&join!([4], short(1), held)), DONE);
    let left = second.jobs(None).map(Result::unwrap).map(|job| (job.id, job.state));
    assert_eq!(Vec::from_iter(left), [(1, JobState::Waiting)]);
}

#[test]
fn a_client_of_993eb8ce_appends() {
    let home = tempfile::tempdir().unwrap();
    let _owner = Appender::open(&home).unwrap();
    let _alive = register(home.path());
    let mut client = Peer::greeting(home.path(), b"a log", &[]);
    assert_eq!(client.call(&join!(OMITTED, short(2), sized(b"a"), sized(b"b"))), join!(long(0), long(2)));
    let failure = client.begin(&join!(given(1), short(1), sized(b"c")), false, false);
    let error = join!(sized(&failure[17..failure.len() - 17]), [5], long(1), long(2));
    assert_eq!(failure, join!([FAILURE], long(2), sized(&error)));
}

#[test]
fn an_owner_of_993eb8ce_is_understood() {
    let home = tempfile::tempdir().unwrap();
    let options = QueueOptions::new().shared(true).lock_timeout(PATIENCE);
    options.clone().open(&home).unwrap().close().unwrap();
    let _owns = locked(File::open(home.path().join("sharing")).unwrap());
    let listener = UnixListener::bind(home.path().join("new")).unwrap();
    fs::rename(home.path().join("new"), home.path().join("sharing/socket")).unwrap();

    let directory = home.path().to_path_buf();
    let program = std::thread::spawn(move || {
        let queue = options.max_attempts(2).open(directory).unwrap();
        assert_eq!(queue.push_delayed("a", Duration::from_millis(HOUR_MILLIS)).unwrap(), 41);
        assert!(matches!(queue.push("b"), Err(Error::NoSpace { needed: 4096, .. })));
        let job = queue.take_batch(1, 1000, Duration::ZERO).unwrap().remove(0);
        assert_eq!((job.id(), job.attempts(), &*job), (40, 2, &b"c"[..]));
        assert!(matches!(job.ack(), Err(Error::JobExpired { id: 40, .. })));
        let stats = queue.stats().unwrap();
        assert_eq!([stats.waiting, stats.delayed, stats.running, stats.failed], [4, 3, 2, 1]);
    });
    let mut owner = Peer::welcoming(&listener);
    owner.answer(&configure(2), ANSWER, &DONE);
    owner.answer(&push(b"a", HOUR_MILLIS), ANSWER, &long(41));
    owner.answer(&push(b"b", 0), FAILURE, &join!(sized(b"the disk is full"), [1], long(4096)));
    let held = join!(long(40), short(9), [0], short(56));
    owner.answer(&take_one(), ANSWER, &join!(short(1), held, short(2), long(1), sized(b"c")));
    owner.answer(&join!([4], short(1), held), ANSWER, &join!([2], long(40)));
    owner.answer(&[16], ANSWER, &join!([5], long(4), long(3), long(2), long(1), [0; 24], OMITTED));
    program.join().unwrap();
}
