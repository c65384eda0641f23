/* Makes a disk like the usual volume of a cloud: a sync takes 1 ms longer, and 3,000 fit into a second.
 * kafka-bench builds this file, and preloads it into each server. Each process has its own limit. */
#define _GNU_SOURCE
#include <pthread.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000L

static void wait_for_turn(void) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static long next_turn;
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long now = time.tv_sec * SECOND + time.tv_nsec;

    pthread_mutex_lock(&lock);
    long turn = next_turn > now ? next_turn : now;
    next_turn = turn + SECOND / 3000;
    pthread_mutex_unlock(&lock);

    long end = turn + SECOND / 1000;
    time = (struct timespec){end / SECOND, end % SECOND};
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, 0);
}

int fdatasync(int file) {
    wait_for_turn();
    return syscall(SYS_fdatasync, file);
}

/* Kafka calls this one. */
int fsync(int file) {
    wait_for_turn();
    return syscall(SYS_fsync, file);
}
