"""An owner knows a client of this release by its lock file, before that client has greeted."""

import os
import signal
import subprocess
import sys

import pytest

import stonelog

CLIENT = "import stonelog, sys; q = stonelog.Queue(sys.argv[1], shared=True); print(); input()"


@pytest.mark.skipif(sys.platform == "win32", reason="only one process can share there")
def test_a_frozen_client_keeps_the_format_low_only_without_its_mark(tmp_path):
    first_owner = stonelog.Queue(tmp_path, shared=True)
    command = [sys.executable, "-u", "-c", CLIENT, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        try:
            assert client.stdout.readline()
            client.send_signal(signal.SIGSTOP)
            os.waitpid(client.pid, os.WUNTRACED)
            first_owner.close()
            [lock_file] = tmp_path.glob("sharing/client-*")
            marked = lock_file.stat().st_mode
            with stonelog.Queue(tmp_path, shared=True) as queue:
                # This is the mode of release 0.1.6.
                lock_file.chmod(0o666)
                with pytest.raises(stonelog.UsageError, match="Upgrade"):
                    queue.push(b"urgent", priority=1)
                lock_file.chmod(marked)
                assert queue.push(b"urgent", priority=1) == 0
        finally:
            client.kill()
