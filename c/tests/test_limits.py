"""Runs the library under the limits of a service manager. It works, or its error names the cause.

The limits are seccomp filters, rlimits, mounts and umasks.
"""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from support import TESTS, Case, build, run

KINDS = "log", "through", "queue", "shared"
EPERM, EACCES, ENOSYS, EAFNOSUPPORT = "1", "13", "38", "97"
# systemd's SystemCallFilter=~@privileged @resources, as far as a library might call them.
UNUSUAL_CALLS = """chown fchown fchownat lchown setrlimit setpriority ioprio_set mbind set_mempolicy
    sched_setaffinity sched_setattr sched_setscheduler mincore io_uring_setup""".split()
# No other process has this user, so the limit of tasks counts only ours.
AS_STRANGER = "setpriv", f"--reuid={2**30 + os.getpid()}", f"--regid={2**30}", "--clear-groups"


def mounting(command):
    return "unshare", "--mount", "sh", "-c", f'{command} && exec "$@"', "-"


class Limits(Case):
    @classmethod
    def setUpClass(cls):
        place = tempfile.TemporaryDirectory()
        cls.addClassCleanup(place.cleanup)
        os.chmod(place.name, 0o755)
        source = TESTS / "programs/limited.c"
        cls.program = build(f"{place.name}/limited", "-D_GNU_SOURCE", source, package="stonelog-static")
        macros = run("cc", "-dM", "-E", "-include", "sys/syscall.h", "-xc", os.devnull)
        cls.numbers = dict(re.findall(r"#define __NR(?:3264)?_(\w+) (\d+)", macros))

    def setUp(self):
        super().setUp()
        os.chmod(".", 0o777)
        os.mkdir("disk")

    def needs(self, right, *probe):
        if subprocess.run(probe, capture_output=True, check=False).returncode != 0:
            self.assertIn(right, os.environ.get("STONELOG_MAY_SKIP", right))
            self.skipTest(f"it needs {right}")

    def denying(self, answer, *calls):
        return answer, *(self.numbers[call] for call in calls if call in self.numbers)

    def check(self, expected, *, before=(), sandbox=(), kinds=KINDS, directory="data"):
        for kind in kinds:
            with self.subTest(kind=kind, before=before, sandbox=sandbox):
                shutil.rmtree(directory, ignore_errors=True)
                output = run(*before, self.program, directory, kind, *sandbox)
                self.assertRegex(output, expected)
                self.assertNotRegex(output, r"::|virus|disk works|has a bug| [a-z]+_(bytes|front)\b")

    def works(self, **limits):
        self.check(r"\Aok\n\Z", **limits)

    def test_it_writes_zeros_if_fallocate_is_forbidden(self):
        self.works(sandbox=self.denying(EPERM, "fallocate"))
        for answer in EACCES, ENOSYS:
            self.works(sandbox=self.denying(answer, "fallocate"), kinds=["log"])

    def test_it_makes_no_call_that_a_strict_filter_kills(self):
        self.works(sandbox=self.denying("kill", *UNUSUAL_CALLS))
        self.assertEqual(run(self.program, "killed", "log", *self.denying("kill", "flock"), status=-31), "")

    def test_it_does_without_the_calls_that_only_ask_or_advise(self):
        calls = "statx", "statfs", "fstatfs", "prlimit64", "getrlimit", "madvise", "getrandom", "readlink"
        self.works(sandbox=self.denying(EPERM, *calls))

    def test_a_forbidden_call_is_blamed_on_the_sandbox(self):
        for calls in ["fdatasync"], ["flock"], ["renameat", "renameat2"], ["clone", "clone3"]:
            self.check("^-5 1 .*SystemCallFilter", sandbox=self.denying(EPERM, *calls))
        self.check("^-5 38 .*SystemCallFilter", sandbox=self.denying(ENOSYS, "flock"), kinds=["queue"])
        for sandbox in self.denying(EPERM, "bind"), self.denying(ENOSYS, "flock"):
            self.check("STONELOG_OPT_SHARED.*sandbox", sandbox=sandbox, kinds=["shared"])

    def test_only_sharing_needs_unix_sockets(self):
        sandbox = self.denying(EAFNOSUPPORT, "socket", "socketpair")
        self.works(sandbox=sandbox, kinds=["log", "queue"])
        self.check("^-5 97 .*Allow AF_UNIX", sandbox=sandbox, kinds=["shared"])

    def test_a_limit_of_open_files(self):
        self.check("^-5 24 .*LimitNOFILE", before=["prlimit", "--nofile=5"])
        self.works(before=["prlimit", "--nofile=48"])

    def test_a_limit_of_the_file_size_raises_no_signal(self):
        for size in 0, 20_000, 200_000:
            self.check("(?m)^-(5|11) 27 .*LimitFSIZE.*STONELOG_OPT_", before=["prlimit", f"--fsize={size}"])

    def test_a_limit_of_tasks(self):
        self.needs("root", *AS_STRANGER, "true")
        self.check("^-5 11 starting a thread.*TasksMax", before=[*AS_STRANGER, "prlimit", "--nproc=1"])
        self.check(r"ok\n\Z", before=[*AS_STRANGER, "prlimit", "--nproc=2"], kinds=["queue"])

    def test_a_limit_of_memory(self):
        self.works(before=["prlimit", f"--as={100 << 20}", "--memlock=0"])
        self.check("^-5 11 starting a thread.*ulimit -d", before=["prlimit", f"--data={1 << 20}"])

    def test_a_umask_does_not_lock_the_owner_out(self):
        stranger = AS_STRANGER if os.geteuid() == 0 else ()
        for mask in "0177", "0377":
            self.works(before=[*stranger, "sh", "-c", f'umask {mask} && exec "$@"', "-"])
            self.assertEqual(Path("data").stat().st_mode & 0o777, 0o700)
        self.check("^-5 13 .*umask", before=[*stranger, "sh", "-c", 'umask 0777 && exec "$@"', "-"])

    def test_mounts(self):
        self.needs("namespaces", *mounting("mount -t tmpfs none disk"), "true")
        self.works(before=mounting("mount -t tmpfs -o noexec,nodev,nosuid none disk"), directory="disk/data")
        self.works(before=mounting("mount -t tmpfs none /proc && mount -t tmpfs none /dev"))
        for option, expected in ("ro", "^-5 30 .*ReadWritePaths"), ("nr_inodes=5", "(?m)^-6 0 .*no inodes"):
            self.check(expected, before=mounting(f"mount -t tmpfs -o {option} none disk"), directory="disk/data")
