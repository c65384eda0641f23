//! A shared queue meets other users, a container and a full disk. python/tests has more with real processes.

mod lost_directory;

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitOptions, geteuid, kill_process, setrlimit, waitpid,
};
use stonelog::{Appender, Options, Queue, QueueOptions};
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
    hold(|| open(place).unwrap())
}

/// Starts a process that keeps what `make` returns, until it is killed.
fn hold<T>(make: impl FnOnce() -> T) -> Pid {
    let (mut reader, mut writer) = std::io::pipe().unwrap();
    let child = fork(move || {
        let _held = make();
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
        for entry in fs::read_dir(place.join("queue/sharing")).unwrap().map(Result::unwrap) {
            assert!(entry.file_name().to_string_lossy().starts_with("spare-"), "{entry:?}");
            as_user(SERVICE, || drop(fs::File::options().write(true).open(entry.path()).unwrap()));
        }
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

    fs::remove_dir_all(place.join("queue/sharing")).unwrap();
    fs::create_dir(place.join("elsewhere")).unwrap();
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

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(120);

fn patient() -> QueueOptions {
    QueueOptions::new().shared(true).lock_timeout(PATIENCE)
}

fn appender(place: &Path) -> Appender {
    Options::new().lock_timeout(PATIENCE).open_appender(place.join("log")).unwrap()
}

/// Each call takes what has become free.
fn filler(place: &Path) -> impl Fn() {
    let file = fs::File::options().create(true).append(true).open(place.join("filler")).unwrap();
    move || {
        for bytes in (12..27).rev().map(|power| 1 << power) {
            while fallocate(&file, FallocateFlags::empty(), file.metadata().unwrap().len(), bytes).is_ok() {}
        }
    }
}

/// A takeover, a new worker and a restart each finish a job.
fn drain_without_new_files(place: &Path) {
    let open = || patient().open(place.join("queue")).unwrap();
    let work = |queue: &Queue| queue.take(PATIENCE).unwrap().unwrap().ack().unwrap();
    let fill = filler(place);
    let owner = hold(open);
    let client = open();
    client.push_batch(["a", "b", "c"]).unwrap();
    fill();
    assert_eq!(fs::File::create(place.join("new")).unwrap_err().kind(), ErrorKind::StorageFull);
    kill(owner);
    work(&client);
    fill();
    work(&open());
    drop(client);
    fill();
    let [_idle, worker] = [open(), open()];
    work(&worker);
    assert_eq!(worker.stats().unwrap(), Default::default());
}

#[test]
fn a_queue_drains_on_a_full_xfs() {
    filesystem::on(Filesystem::Xfs, 320, |place| drain_without_new_files(place));
}

#[test]
fn a_takeover_on_a_full_xfs_takes_its_reserve_back() {
    filesystem::on(Filesystem::Xfs, 320, |place| {
        let reserve = || fs::metadata(place.join("queue/MANIFEST.next")).unwrap().len();
        patient().open(place.join("queue")).unwrap().push("job").unwrap();
        let before = reserve();
        filler(place)();
        let _queue = patient().open(place.join("queue")).unwrap();
        assert!(reserve() > before / 4 * 3, "{} of {before}", reserve());
    });
}

#[test]
fn a_queue_can_become_shared_on_a_full_xfs() {
    filesystem::on(Filesystem::Xfs, 320, |place| {
        Queue::open(place.join("queue")).unwrap().push("job").unwrap();
        filler(place)();
        let [_idle, worker] = [(); 2].map(|()| patient().open(place.join("queue")).unwrap());
        assert!(place.join("queue/sharing/socket").exists());
        worker.take(PATIENCE).unwrap().unwrap().ack().unwrap();
    });
}

#[test]
fn appenders_use_the_space_of_their_log_on_a_full_xfs() {
    filesystem::on(Filesystem::Xfs, 320, |place| {
        let owner = hold(|| appender(place));
        appender(place).append("before").unwrap();
        filler(place)();
        // More processes than spare files come and die.
        (0..40).for_each(|_| kill(hold(|| appender(place))));
        let client = appender(place);
        assert_eq!(client.append("of a new process").unwrap(), 1);
        fs::File::create(place.join("filler")).unwrap();
        kill(owner);
        assert_eq!(client.append("after a takeover").unwrap(), 2);
    });
}

#[test]
fn an_idle_owner_makes_its_deleted_files_again() {
    let place = tempfile::tempdir().unwrap();
    let place = place.path();
    let open = || patient().open(place.join("queue")).unwrap();
    let _owners = (open(), appender(place));
    for (number, name) in (0..).zip(["sharing/socket", "sharing"]) {
        for log in ["queue", "log"] {
            fs::rename(place.join(log).join(name), place.join(format!("removed-{log}-{number}"))).unwrap();
        }
        assert_eq!([open().push("job").unwrap(), appender(place).append("record").unwrap()], [number; 2]);
    }
}

#[test]
fn an_owner_that_leaks_all_descriptors_holds_up_nobody() {
    alone(|place| {
        let open = || patient().open(place.join("queue")).unwrap();
        let owner = open();
        owner.push("job").unwrap();
        let worker = hold(|| open().take(PATIENCE).unwrap().unwrap());
        let (mut reader, mut writer) = std::io::pipe().unwrap();
        let newcomer = fork(|| {
            reader.read_exact(&mut [0]).unwrap();
            let queue = open();
            queue.push("of the newcomer").unwrap();
            // It serves until the first owner has finished both jobs.
            while queue.stats().unwrap() != Default::default() {
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        let limit = rustix::process::getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(256), ..limit }).unwrap();
        let leak = || std::iter::from_fn(|| fs::File::open("/dev/null").ok()).collect::<Vec<_>>();
        let mut leaked = leak();
        kill(worker);
        let job = owner.take(PATIENCE).unwrap().unwrap();
        leaked.extend(leak());
        writer.write_all(b"x").unwrap();
        let next = owner.take(PATIENCE).unwrap().unwrap();
        owner.ack_batch([job, next]).unwrap();
        wait(newcomer);
    });
}
