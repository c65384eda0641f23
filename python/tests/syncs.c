/* For LD_PRELOAD. Each sync adds a byte to the file `syncs`: "m" on the main thread, and else "s". If
 * the file `failing-sync` exists, one sync removes it, and fails. Both are in the current directory. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void require(int condition) {
    if (!condition)
        _exit(77);
}

/* As if the disk had never got the job with these words, or anything after it. */
static void lose_last_writes(int file) {
    static const char words[] = "taken back";
    struct stat status;
    require(fstat(file, &status) == 0);
    char *bytes = mmap(NULL, status.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(bytes != MAP_FAILED);
    char *lost = memmem(bytes, status.st_size, words, strlen(words));
    if (lost)
        memset(lost, 0, bytes + status.st_size - lost);
    munmap(bytes, status.st_size);
}

static int counted(long call, int file) {
    int syncs = open("syncs", O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    require(write(syncs, gettid() == getpid() ? "m" : "s", 1) == 1 && close(syncs) == 0);
    if (unlink("failing-sync") != 0)
        return (int)syscall(call, file);
    lose_last_writes(file);
    errno = EIO;
    return -1;
}

int fsync(int file) { return counted(SYS_fsync, file); }

int fdatasync(int file) { return counted(SYS_fdatasync, file); }
