"""Makes random system calls on a few files and directories. The argument is the seed."""

import contextlib
import ctypes
import fcntl
import os
import random
import shutil
import sys
import threading

dice = random.Random(int(sys.argv[1]))
libc = ctypes.CDLL(None)
home = os.getcwd()
root = os.open(".", os.O_RDONLY)
files = [os.open("first", os.O_RDWR | os.O_CREAT)]


def name():
    return "/".join(dice.choices(["a", "b", 'c ,"<é>\udcff'], k=dice.choice([1, 1, 2])))


def path():
    return dice.choice(["", "./", f"{home}/", f"/proc/self/fd/{root}/", f"{home}/a/../"]) + name()


def file():
    return dice.choice(files)


def data():
    return dice.randbytes(dice.choice([0, 1, 7, 600, 5000]))


def place():
    return dice.randrange(9000)


def flags():
    choices = [os.O_CREAT, os.O_CREAT, os.O_CREAT, os.O_APPEND, os.O_TRUNC, os.O_EXCL, os.O_DSYNC]
    return os.O_RDWR | sum(set(dice.choices(choices, k=2)))


def close():
    if len(files) > 1:
        os.close(files.pop(dice.randrange(len(files))))


def reuse_as_pipe():
    number = os.dup(file())
    reader, writer = os.pipe()
    os.dup2(reader, number)
    os.write(writer, b"abc")
    os.read(number, 3)
    for descriptor in number, reader, writer:
        os.close(descriptor)


def link_unnamed():
    files.append(os.open(".", os.O_TMPFILE | os.O_RDWR))
    os.write(files[-1], data())
    os.link(f"/proc/self/fd/{files[-1]}", name(), src_dir_fd=root, dst_dir_fd=root)


def fallocate():
    keep_size, punch_hole, zero_range = 1, 2, 16
    mode = dice.choice([0, keep_size, keep_size | punch_hole, zero_range, keep_size | zero_range])
    libc.fallocate(file(), mode, ctypes.c_long(place()), ctypes.c_long(place()))


def with_flags(call, content, how):
    """A Python that was built for an old glibc has no flags in os.preadv and os.pwritev."""
    buffer = ctypes.create_string_buffer(content, len(content))
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(buffer), len(content))
    call(file(), vector, 1, ctypes.c_long(dice.choice([-1, place()])), how)


def in_thread():
    thread = threading.Thread(target=calls, args=[3])
    thread.start()
    thread.join()


def in_child():
    script = f"printf child >&9; cat <&9; echo more >> b; printf again >> /dev/fd/9 # {place()}"
    inherited = file()
    if (child := os.fork()) == 0:
        os.dup2(inherited, 9)
        os.set_inheritable(9, True)
        quiet = os.open("/dev/null", os.O_WRONLY)
        os.dup2(quiet, 1)
        os.execv("/bin/sh", ["sh", "-c", script])
    os.waitpid(child, 0)


CALLS = [
    lambda: files.append(os.open(path(), flags())),
    lambda: files.append(os.open(name(), flags(), dir_fd=root)),
    lambda: files.append(os.open(f"/proc/self/fd/{file()}", flags())),
    lambda: files.append(os.dup(file())),
    lambda: os.dup2(file(), file(), inheritable=dice.random() < 0.5),
    lambda: fcntl.fcntl(file(), fcntl.F_SETFL, dice.choice([0, os.O_APPEND])),
    lambda: os.write(file(), data()),
    lambda: os.write(file(), data()),
    lambda: os.writev(file(), [data() for _ in range(dice.choice([2, 40]))]),
    lambda: os.pwrite(file(), data(), place()),
    lambda: with_flags(libc.pwritev2, data(), dice.choice([0, 2, 16])),
    lambda: os.read(file(), place()),
    lambda: os.readv(file(), [bytearray(3), bytearray(place())]),
    lambda: with_flags(libc.preadv2, bytes(9), 1),
    lambda: os.lseek(file(), place(), dice.randrange(3)),
    lambda: os.ftruncate(file(), place()),
    lambda: os.truncate(path(), place()),
    lambda: os.fdatasync(dice.choice([root, file()])),
    lambda: os.mkdir(path()),
    lambda: os.rmdir(path()),
    lambda: os.rename(path(), path()),
    lambda: os.rename(name(), name(), src_dir_fd=root),
    lambda: os.link(path(), path()),
    lambda: os.symlink(dice.choice(["", f"{home}/"]) + name(), path()),
    lambda: os.remove(path()),
    lambda: shutil.copy(path(), path()),
    lambda: os.chdir(path()),
    lambda: os.fchdir(root),
    close,
    reuse_as_pipe,
    link_unnamed,
    fallocate,
    in_thread,
    in_child,
]


def calls(count):
    for _ in range(count):
        with contextlib.suppress(OSError):
            dice.choice(CALLS)()


calls(400)
