//! A shared queue meets other users, a container and a full disk. python/tests has more with real processes.

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, geteuid, kill_process, waitpid};
use stonelog::{Queue, QueueOptions};
use testkit::alone::{self, alone};

use super::filesystem::{self, Filesystem};
use super::forked::{fork, wait};

const SERVICE: u32 = 12_345;
/// All users here are in it.
const GROUP: u32 = 23_456;

fn open(place: &Path) -> stonelog::Result<Queue> {
    QueueOptions::new().shared(true).open(place.join("queue"))
}

/// Starts a process that serves the queue until it is killed.
fn serve(place: &Path) -> Pid {
    let (mut reader, mut writer) = std::io::pipe().unwrap();
    let child = fork(move || {
        let _queue = open(place).unwrap();
        writer.write_all(b"x").unwrap();
        loop {
            std::thread::park();
        }
    });
    reader.read_exact(&mut [0]).unwrap();
    Pid::from_raw(child).unwrap()
}

fn kill(process: Pid) {
    kill_process(process, Signal::KILL).unwrap();
    waitpid(Some(process), WaitOptions::empty()).unwrap();
}

#[allow(unsafe_code, reason = "setuid has no safe form")]
fn as_user(user: u32, work: impl FnOnce()) {
    wait(fork(|| {
        // SAFETY: these calls take only numbers.
        assert_eq!(unsafe { [libc::setgid(GROUP), libc::setuid(user)] }, [0, 0]);
        work();
    }));
}

#[test]
fn only_writers_connect_and_root_leaves_nothing_in_their_way() {
    if !geteuid().is_root() {
        return testkit::skip("root", "it changes its user");
    }
    alone(|place| {
        chown(place, Some(SERVICE), Some(SERVICE)).unwrap();
        fs::set_permissions(place, Permissions::from_mode(0o755)).unwrap();
        as_user(SERVICE, || drop(QueueOptions::new().file_mode(0o644).open(place.join("queue")).unwrap()));
        rustix::process::umask(0o077.into());
        let root = serve(place);
        as_user(SERVICE, || assert_eq!(open(place).unwrap().push("served by root").unwrap(), 0));
        as_user(SERVICE + 1, || {
            assert!(open(place).unwrap_err().to_string().contains("no permission"));
            let refused = UnixStream::connect(place.join("queue/sharing/socket")).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::PermissionDenied);
        });
        kill(root);
        as_user(SERVICE, || open(place).unwrap().take(Duration::ZERO).unwrap().unwrap().ack().unwrap());
        assert_eq!(fs::read_dir(place.join("queue/sharing")).unwrap().count(), 0);
    });
}

#[test]
fn the_users_of_a_group_take_turns_whatever_their_umask() {
    if !geteuid().is_root() {
        return testkit::skip("root", "it changes its user");
    }
    alone(|place| {
        chown(place, Some(SERVICE), Some(GROUP)).unwrap();
        fs::set_permissions(place, Permissions::from_mode(0o755)).unwrap();
        rustix::process::umask(0o007.into());
        as_user(SERVICE, || drop(QueueOptions::new().file_mode(0o660).open(place.join("queue")).unwrap()));
        rustix::process::umask(0o077.into());
        for turn in 1..5 {
            as_user(SERVICE + turn % 2, || {
                assert_eq!(open(place).unwrap().push("job").unwrap() + 1, u64::from(turn))
            });
        }
    });
}

#[test]
fn sharing_follows_no_link() {
    let place = tempfile::tempdir().unwrap();
    let place = place.path();
    open(place).unwrap();
    let other = std::os::unix::net::UnixListener::bind(place.join("other")).unwrap();
    other.set_nonblocking(true).unwrap();
    symlink(place.join("other"), place.join("queue/sharing/socket")).unwrap();
    open(place).unwrap();
    assert_eq!(other.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    fs::rename(place.join("queue/sharing"), place.join("elsewhere")).unwrap();
    symlink(place.join("elsewhere"), place.join("queue/sharing")).unwrap();
    assert!(open(place).is_err());
    assert_eq!(fs::read_dir(place.join("elsewhere")).unwrap().count(), 0);
}

/// The container has its own process ids, network and mounts, and sees the volume at another path.
#[test]
fn a_container_shares_the_queue_in_its_volume() {
    fn run<F: FnOnce(&Path)>(inside: F) {
        if let Some(place) = alone::place::<F>() {
            return inside(&place);
        }
        let [volume, mount] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let container = |program: &Path| {
            let mut command = std::process::Command::new("unshare");
            command.args(["--pid", "--fork", "--net", "--ipc", "--mount-proc", "sh", "-c"]);
            command.arg(r#"mount --bind "$0" "$1" && shift && exec "$@""#).args([
                volume.path(),
                mount.path(),
                program,
            ]);
            command
        };
        if let Err(why) = filesystem::succeeds(&mut container(Path::new("true"))) {
            return testkit::skip("namespaces", why);
        }
        let queue = open(volume.path()).unwrap();
        queue.push("job").unwrap();
        alone::run::<F>(container(&std::env::current_exe().unwrap()), mount.path());
        assert_eq!(queue.take(Duration::MAX).unwrap().unwrap().attempts(), 2);
    }
    // It ends with the job in its hands.
    run(|place| std::mem::forget(open(place).unwrap().take(Duration::ZERO).unwrap().unwrap()));
}

fn take_over_when_full(place: &Path) {
    let owner = serve(place);
    let queue = open(place).unwrap();
    let jobs = std::iter::from_fn(|| queue.push([7; 8000]).ok()).count();
    let mut filler = fs::File::create(place.join("filler")).unwrap();
    while filler.write_all(&[1; 1024]).and_then(|()| filler.sync_all()).is_ok() {}
    assert!(jobs > 100 && queue.push([7; 8000]).unwrap_err().is_no_space());
    kill(owner);
    let newcomer = open(place).unwrap();
    for worker in [&queue, &newcomer].into_iter().cycle().take(jobs) {
        worker.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
    }
    queue.push("it goes on").unwrap();
}

#[test]
fn a_takeover_works_on_a_full_tmpfs() {
    filesystem::on(Filesystem::Tmpfs, 6, |place| take_over_when_full(place));
}

#[test]
fn a_takeover_works_on_a_full_ext4() {
    filesystem::on(Filesystem::Ext4, 8, |place| take_over_when_full(place));
}
