//! By default, only the user who runs the log can open its files.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use stonelog::{Appender, Error, Log, Options, Queue, QueueOptions};

use super::forked::{fork, wait};

/// Returns the permissions of a directory and of everything in it.
fn modes(directory: &Path) -> Vec<(String, u32)> {
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o7777;
    let mut modes = vec![(String::new(), mode(directory))];
    for entry in std::fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        modes.push((entry.file_name().into_string().unwrap(), mode(&entry.path())));
    }
    modes
}

fn work(log: &Log) {
    for _ in 0..60 {
        log.append(vec![7; 300]).unwrap();
    }
    log.truncate_front(20).unwrap();
    log.close().unwrap();
}

#[test]
fn only_the_owner_has_access_by_default() {
    testkit::alone::alone(|place| {
        let directory = place.join("new/log");
        work(&Options::new().segment_bytes(4096).open(&directory).unwrap());
        for (name, mode) in modes(&directory) {
            assert_eq!(mode, if name.is_empty() { 0o700 } else { 0o600 }, "{name}");
        }
        assert_eq!(modes(&place.join("new")), [(String::new(), 0o700), ("log".to_string(), 0o700)]);
    });
}

#[test]
fn group_read_permission_can_be_enabled() {
    testkit::alone::alone(|place| {
        let directory = place.join("log");
        work(&Options::new().file_mode(0o640).segment_bytes(4096).open(&directory).unwrap());
        for (name, mode) in modes(&directory) {
            let expected = match name.as_str() {
                "" => 0o750,
                "LOCK" => 0o600,
                _ => 0o640,
            };
            assert_eq!(mode, expected, "{name}");
        }
    });
}

/// A service opens its log as root, and then becomes another user. The service can still use its
/// open files, but cannot create new ones.
#[test]
#[allow(unsafe_code, reason = "setuid for all threads has no safe form")]
fn a_user_without_permission_is_told_what_failed() {
    testkit::alone::alone(|place| {
        let log = Options::new().segment_bytes(64 << 10).open(place.join("log")).unwrap();
        log.append(b"first").unwrap();
        // SAFETY: `setuid` takes a number, and does not access memory.
        if unsafe { libc::setuid(12_345) } != 0 {
            return testkit::skip("root", "the test changes its user");
        }
        let error = (0..1000).find_map(|_| log.append([7; 1000]).err()).unwrap();
        let end = log.offsets().end;
        println!("{error}");
        let Error::Io { action, source, .. } = &error else { panic!("{error}") };
        assert_eq!((*action, source.kind()), ("creating", std::io::ErrorKind::PermissionDenied), "{error}");
        assert!(!error.is_no_space());
        // The log is not poisoned, and all records can be read.
        assert_eq!(log.read(0).unwrap().len(), 5);
        assert!(!matches!(log.append([7; 1000]).unwrap_err(), Error::Poisoned { .. }));
        assert_eq!(log.offsets().end, end);
    });
}

const SERVICE: u32 = 12_345;
type Opening = fn(&Path) -> stonelog::Result<()>;
const OPENINGS: [Opening; 5] = [
    |directory| Queue::open(directory).map(drop),
    |directory| QueueOptions::new().shared(true).open(directory).map(drop),
    |directory| Log::open(directory).map(drop),
    |directory| Appender::open(directory).map(drop),
    |directory| Log::open(directory).or_else(|_| Log::open_read_only(directory)).map(drop),
];

#[allow(unsafe_code, reason = "setuid for all threads has no safe form")]
fn as_service(work: impl FnOnce()) {
    wait(fork(|| {
        // SAFETY: `setuid` takes a number, and does not access memory.
        assert_eq!(unsafe { libc::setuid(SERVICE) }, 0);
        work();
    }));
}

fn check_that_the_advice_helps(open: Opening, directory: &Path) {
    let command = format!("chown -R {SERVICE} {}", directory.canonicalize().unwrap().display());
    as_service(|| {
        let error = open(directory).unwrap_err();
        let message = error.to_string();
        assert!(message.contains("belong to root") && message.ends_with(&command), "{message}");
        assert!(matches!(error, Error::Io { source, .. } if source.raw_os_error() == Some(libc::EACCES)));
    });
    assert!(std::process::Command::new("sh").args(["-c", &command]).status().unwrap().success());
    as_service(|| open(directory).unwrap());
}

#[test]
fn a_service_is_told_how_to_get_the_files_that_root_has_created() {
    if !rustix::process::geteuid().is_root() {
        return testkit::skip("root", "the test changes its user");
    }
    testkit::alone::alone(|place| {
        chown(place, Some(SERVICE), None).unwrap();
        for (number, open) in OPENINGS.into_iter().enumerate() {
            let [empty, missing] = ["empty", "missing"].map(|name| place.join(format!("{name}-{number}")));
            as_service(|| std::fs::create_dir(&empty).unwrap());
            open(&empty).unwrap();
            check_that_the_advice_helps(open, &empty);
            open(&missing).unwrap();
            as_service(|| {
                let message = open(&missing.join("below")).unwrap_err().to_string();
                assert!(
                    !message.contains("chown"),
                    "it would give away a directory above the log: {message}"
                );
            });
            check_that_the_advice_helps(open, &missing);
        }
    });
}
