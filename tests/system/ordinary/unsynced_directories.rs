//! Some filesystems cannot sync a directory. The log then syncs the whole filesystem, or fails. A
//! sandbox can also forbid the call with which the log checks a sync.

#![allow(unsafe_code, reason = "a system call filter stands in for such a filesystem")]
#![cfg(target_os = "linux")]

use stonelog::{Error, IoFailure, Options};

/// Makes `call` fail with EINVAL in this thread, and in all threads that this thread starts later. The
/// log syncs files with `fdatasync`, so refusing `fsync` affects only directories.
fn refuse(call: libc::c_long) {
    let statement = |code: u32, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let mut filter = [
        // Load the number of the system call.
        statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0),
        libc::sock_filter { jf: 1, ..statement(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, call as u32) },
        statement(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ERRNO | libc::EINVAL as u32),
        statement(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: the kernel copies the filter program during the call, and the program is valid during
    // the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program), 0);
    }
}

#[test]
fn the_log_works_if_the_whole_filesystem_can_be_synced() {
    testkit::alone::alone(|place| {
        refuse(libc::SYS_fsync);
        let log = Options::new().segment_bytes(4096).open(place.join("log")).unwrap();
        for _ in 0..60 {
            log.append(vec![7; 300]).unwrap();
        }
        log.truncate_front(30).unwrap();
        log.close().unwrap();
        drop(log);
        assert_eq!(Options::new().open(place.join("log")).unwrap().offsets(), 30..60);
    });
}

#[test]
fn the_log_does_not_open_if_nothing_makes_its_names_durable() {
    testkit::alone::alone(|place| {
        refuse(libc::SYS_fsync);
        refuse(libc::SYS_syncfs);
        let error = Options::new().open(place.join("log")).unwrap_err();
        assert!(matches!(error, Error::Io { failure: IoFailure::Sync, .. }), "{error}");
    });
}

#[test]
fn syncs_are_still_checked_if_a_sandbox_forbids_extended_attributes() {
    testkit::alone::alone(|place| {
        let warnings = super::warnings::count("may not notice a sync");
        refuse(libc::SYS_fremovexattr);
        Options::new().open(place.join("log")).unwrap().append("paid 42").unwrap();
        assert_eq!(warnings(), 0);
    });
}
