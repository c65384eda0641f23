/* The library calls this fdatasync instead of that of the C library. */
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fildes) {
    usleep(20000);
    return (int)syscall(SYS_fdatasync, fildes);
}
