/* Runs the event loop of the header, while a push to a full queue waits for a sync for ever. */
#include "../check.h"

#include <poll.h>
#include <sys/socket.h>
#include <sys/syscall.h>

/* test_examples.py cuts that file from the header. */
#ifdef FROM_HEADER
#include "from_header.h"

static bool holds_syncs, has_held_one;

/* The library calls this one instead of that of the C library. */
int fdatasync(int fildes) {
    while (__atomic_load_n(&holds_syncs, __ATOMIC_SEQ_CST)) {
        __atomic_store_n(&has_held_one, true, __ATOMIC_SEQ_CST);
        usleep(1000);
    }
    return (int)syscall(SYS_fdatasync, fildes);
}

static void *push_large_job(void *queue) {
    static const char data[60000];
    OK(stonelog_queue_push(queue, data, sizeof data, NULL, NULL, NULL, &error));
    return NULL;
}

QUEUE_TEST(the_loop_goes_on_while_no_sync_ends) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING, STONELOG_OPT_MAX_BYTES, 1 << 20,
                                               STONELOG_OPT_WHEN_FULL, STONELOG_FULL_DROP_OLDEST,
                                               STONELOG_OPT_LOCK_TIMEOUT_MS, STONELOG_FOREVER));
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
    push(queue, "first", NULL);
    pthread_t server = start(serve_jobs, queue);
    CHECK(poll(&(struct pollfd){.fd = ends[0], .events = POLLIN}, 1, -1) == 1);
    while (stat_of(queue, STONELOG_STAT_DROPPED) == 0)
        push_large_job(queue);

    __atomic_store_n(&holds_syncs, true, __ATOMIC_SEQ_CST);
    pthread_t pusher = start(push_large_job, queue);
    while (!__atomic_load_n(&has_held_one, __ATOMIC_SEQ_CST))
        usleep(1000);
    CHECK(job_is(begin_job(), "first", 1));
    OK(stonelog_queue_stop(queue, &error));
    CHECK(end_job(true));
    __atomic_store_n(&holds_syncs, false, __ATOMIC_SEQ_CST);

    join(pusher);
    join(server);
    uint64_t cancelled = 1;
    OK(stonelog_queue_cancel(queue, &(uint64_t){0}, 1, &cancelled, &error));
    CHECK(cancelled == 0 && stat_of(queue, STONELOG_STAT_RUNNING) == 0);
    stonelog_queue_free(queue);
}
#endif
