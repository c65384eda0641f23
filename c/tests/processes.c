/* Forks, kills, signals and descriptors. These tests run without the address sanitizer: it installs
 * signal handlers, and a fork can leave its allocator locked. */
#include "check.h"

#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>

static pid_t checked_fork(void) {
    pid_t child = fork();
    CHECK(child >= 0);
    return child;
}

static int status_of(pid_t child) {
    int status = -1;
    CHECK(waitpid(child, &status, 0) == child);
    return status;
}

static void kill_child(pid_t child) {
    CHECK(kill(child, SIGKILL) == 0);
    CHECK(WTERMSIG(status_of(child)) == SIGKILL);
}

enum { BATCH = 3, LONGEST_TEXT = 1500, HOUR_MS = 3600000 };

static const char *text_of(uint64_t offset, char *text) {
    snprintf(text, LONGEST_TEXT, "%0*d", (int)(offset * 37 % LONGEST_TEXT), (int)offset);
    return text;
}

/* After each acknowledged batch, it reports the end of the log. */
static void write_for_ever(const stonelog_options *options, int reports) {
    stonelog_log *log = open_log(options);
    uint64_t end = 0;
    OK(stonelog_log_offsets(log, NULL, NULL, &end, &error));
    for (;;) {
        char texts[BATCH][LONGEST_TEXT];
        const void *data[BATCH];
        size_t lengths[BATCH];
        for (int i = 0; i < BATCH; i++) {
            data[i] = text_of(end + i, texts[i]);
            lengths[i] = strlen(texts[i]);
        }
        OK(stonelog_log_append_batch(log, data, lengths, BATCH, NULL, &error));
        end += BATCH;
        CHECK(write(reports, &end, sizeof end) == sizeof end);
    }
}

static void check_records_after_a_kill(uint64_t acknowledged_end) {
    stonelog_log *log = open_log(NULL);
    stonelog_reader *reader = NULL;
    uint32_t flags = 0;
    uint64_t first = 0, end = 0;
    OK(stonelog_log_recovery(log, &flags, NULL, &error));
    CHECK((flags & ~STONELOG_RECOVERY_CUT) == STONELOG_RECOVERY_NOT_CLOSED);
    OK(stonelog_log_offsets(log, &first, &end, NULL, &error));
    CHECK(end == acknowledged_end || end == acknowledged_end + BATCH);
    OK(stonelog_reader_open(log, first, &reader, &error));
    for (uint64_t offset = first; offset < end; offset++) {
        char text[LONGEST_TEXT];
        struct record record;
        OK(stonelog_reader_next(reader, INTO(record)));
        CHECK(record_is(record, offset, text_of(offset, text)));
    }
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

static void kill_a_writer(const stonelog_options *options, int after_micros) {
    int reports[2];
    uint64_t end = 0;
    CHECK(pipe(reports) == 0);
    pid_t writer = checked_fork();
    if (writer == 0)
        write_for_ever(options, reports[1]);
    close(reports[1]);
    CHECK(read(reports[0], &end, sizeof end) == sizeof end);
    usleep(after_micros);
    kill_child(writer);
    while (read(reports[0], &end, sizeof end) > 0)
        continue;
    close(reports[0]);
    check_records_after_a_kill(end);
}

TEST(kills_lose_no_acknowledged_record) {
    for (int round = 0; round < (getenv("STONELOG_FULL") ? 300 : 30); round++)
        kill_a_writer(OPTIONS(STONELOG_OPT_SEGMENT_BYTES, 16384), round * 613 % 9000);
}

TEST(a_reader_waits_for_the_batches_of_another_process) {
    int reports[2];
    uint64_t end = 0;
    CHECK(pipe(reports) == 0);
    pid_t writer = checked_fork();
    if (writer == 0) {
        /* So the writer ends with its parent, also after a failed check. */
        close(reports[0]);
        write_for_ever(OPTIONS(STONELOG_OPT_SEGMENT_BYTES, 16384), reports[1]);
    }
    CHECK(read(reports[0], &end, sizeof end) == sizeof end);
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_READ_ONLY, 1));
    stonelog_reader *reader = NULL;
    OK(stonelog_reader_open(log, 0, &reader, &error));
    OK(stonelog_log_offsets(log, NULL, &end, NULL, &error));
    for (uint64_t first = 0; first < end + 90; first += BATCH) {
        char text[LONGEST_TEXT];
        struct batch batch;
        OK(stonelog_reader_wait_batch(reader, STONELOG_FOREVER, INTO_BATCH(batch)));
        CHECK(batch.first == first && batch.count == BATCH);
        for (size_t i = 0; i < BATCH; i++) {
            struct record record = {first + i, batch.data[i], batch.lengths[i]};
            CHECK(record_is(record, first + i, text_of(first + i, text)));
        }
        /* A full pipe would stop the writer. */
        uint64_t reported = 0;
        CHECK(first == 0 || read(reports[0], &reported, sizeof reported) == sizeof reported);
    }
    kill_child(writer);
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

static int unsynced_kills(void) { return getenv("STONELOG_FULL") ? 1000 : 24; }

/* With buffered reads, the log writes with system calls. Otherwise, it can copy into a map. */
TEST(kills_lose_no_record_that_was_written_through) {
    for (int round = 0; round < unsynced_kills(); round++) {
        kill_a_writer(OPTIONS(INTERVAL(round % 2 ? HOUR_MS : 1), STONELOG_OPT_WRITE_THROUGH, 1,
                              STONELOG_OPT_BUFFERED_READS, round % 3 == 0,
                              STONELOG_OPT_SEGMENT_BYTES, 1 << 18),
                      round * 613 % 3000);
        stonelog_log *log = open_log(NULL);
        uint64_t end = 0;
        OK(stonelog_log_offsets(log, NULL, NULL, &end, &error));
        OK(stonelog_log_truncate_front(log, end, &error));
        stonelog_log_free(log);
    }
}

TEST(an_exit_without_a_close_keeps_what_was_flushed_or_written_through) {
    for (int writes_through = 0; writes_through <= 1; writes_through++) {
        pid_t writer = checked_fork();
        if (writer == 0) {
            stonelog_log *log =
                open_log(OPTIONS(INTERVAL(HOUR_MS), STONELOG_OPT_WRITE_THROUGH, writes_through));
            append(log, "flushed");
            OK(stonelog_log_flush(log, &error));
            append(log, "appended");
            push(open_queue(OPTIONS(INTERVAL(HOUR_MS))), "job", NULL);
            exit(0);
        }
        CHECK(status_of(writer) == 0);
        stonelog_log *log = open_log(NULL);
        CHECK(writes_through ? has_offsets(log, 0, 3, 3) : has_offsets(log, 0, 1, 1));
        stonelog_log_free(log);
        stonelog_queue *queue = open_queue(NULL);
        finish(take(queue, "job", 1));
        stonelog_queue_free(queue);
    }
}

enum { MOST_JOBS = 1 << 26, MOST_WORKERS = 3 };

/* What the workers have seen, in memory that outlives them. A job's data is its index here. */
static struct {
    uint32_t count;
    volatile bool has_worked;
    volatile struct {
        bool is_pushed, is_taken, is_acknowledged;
        uint64_t pushed_id, taken_id;
    } jobs[MOST_JOBS];
} *seen;

static bool finish_a_job(stonelog_queue *queue, int64_t timeout_ms) {
    stonelog_job *job = NULL;
    int result = stonelog_queue_take(queue, timeout_ms, &job, &error);
    if (result == STONELOG_NONE)
        return false;
    OK(result);
    uint64_t id = 0;
    uint32_t index = 0;
    const void *data = NULL;
    OK(stonelog_job_get(job, &id, NULL, &data, NULL, &error));
    memcpy(&index, data, sizeof index);
    CHECK(!seen->jobs[index].is_acknowledged);
    CHECK(!seen->jobs[index].is_taken || seen->jobs[index].taken_id == id);
    seen->jobs[index].taken_id = id;
    seen->jobs[index].is_taken = true;
    finish(job);
    seen->jobs[index].is_acknowledged = true;
    return true;
}

static stonelog_queue *open_for_work(bool is_shared, int64_t interval_ms) {
    return open_queue(OPTIONS(SHARING, INTERVAL(interval_ms), STONELOG_OPT_MAX_ATTEMPTS,
                              STONELOG_UNLIMITED, STONELOG_OPT_LOCK_TIMEOUT_MS, STONELOG_FOREVER));
}

static void work_for_ever(stonelog_queue *queue) {
    for (int turn = 0;; turn++) {
        uint32_t data[256] = {__atomic_fetch_add(&seen->count, 1, __ATOMIC_SEQ_CST)};
        uint32_t index = data[0];
        uint64_t id = 0;
        CHECK(index < MOST_JOBS);
        OK(stonelog_queue_push(queue, data, 4 + index * 37 % 1000, NULL, &id, NULL, &error));
        seen->jobs[index].pushed_id = id;
        seen->jobs[index].is_pushed = true;
        for (int i = 0; i < turn % 3; i++)
            finish_a_job(queue, 0);
        if (turn == 1)
            seen->has_worked = true;
    }
}

static pid_t start_worker(bool is_shared, int64_t interval_ms) {
    seen->has_worked = false;
    pid_t worker = checked_fork();
    if (worker == 0)
        work_for_ever(open_for_work(is_shared, interval_ms));
    while (!seen->has_worked) {
        CHECK(waitpid(worker, NULL, WNOHANG) == 0);
        usleep(500);
    }
    return worker;
}

static pid_t owner_of_queue(void) {
    char text[32] = "";
    int lock = open("queue/LOCK", O_RDONLY);
    CHECK(lock >= 0 && read(lock, text, sizeof text - 1) >= 0);
    close(lock);
    return (pid_t)strtol(text, NULL, 10);
}

static void drain_and_check_jobs(bool is_shared) {
    stonelog_queue *queue = open_for_work(is_shared, HOUR_MS);
    while (stat_of(queue, STONELOG_STAT_WAITING) > 0)
        finish_a_job(queue, STONELOG_FOREVER);
    stonelog_queue_free(queue);
    for (uint32_t i = 0; i < seen->count; i++) {
        if (seen->jobs[i].is_pushed)
            CHECK(seen->jobs[i].is_taken && seen->jobs[i].taken_id == seen->jobs[i].pushed_id);
    }
}

QUEUE_TEST(kills_lose_no_push_and_no_acknowledgement_of_an_interval) {
    const int flags = MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE;
    seen = mmap(NULL, sizeof *seen, PROT_READ | PROT_WRITE, flags, -1, 0);
    CHECK(seen != MAP_FAILED);
    const int count = is_shared ? MOST_WORKERS : 1;
    pid_t workers[MOST_WORKERS];
    int owners = 0;
    for (int i = 0; i < count; i++)
        workers[i] = start_worker(is_shared, HOUR_MS);
    for (int round = 0; round < unsynced_kills(); round++) {
        usleep(round * 613 % 3000);
        pid_t owner = owner_of_queue();
        int victim = 0;
        while (victim < count - 1 && (workers[victim] == owner) != (round % 2 == 0))
            victim++;
        owners += workers[victim] == owner;
        kill_child(workers[victim]);
        workers[victim] = start_worker(is_shared, round % 3 ? HOUR_MS : 2);
    }
    for (int i = 0; i < count; i++)
        kill_child(workers[i]);
    CHECK(owners >= unsynced_kills() / 4 && (owners < unsynced_kills()) == is_shared);
    drain_and_check_jobs(is_shared);
}

static int syncs;

/* The library calls this one instead of that of the C library. */
int fdatasync(int fildes) {
    __atomic_fetch_add(&syncs, 1, __ATOMIC_SEQ_CST);
    return (int)syscall(SYS_fdatasync, fildes);
}

static int take_syncs(void) { return __atomic_exchange_n(&syncs, 0, __ATOMIC_SEQ_CST); }

QUEUE_TEST(an_interval_spares_the_syncs) {
    enum { JOBS = 100 };
    for (int has_interval = 0; has_interval <= 1; has_interval++) {
        stonelog_queue *queue =
            open_queue(has_interval ? OPTIONS(SHARING, INTERVAL(HOUR_MS)) : OPTIONS(SHARING));
        take_syncs();
        for (int i = 0; i < JOBS; i++) {
            push(queue, "job", NULL);
            finish(take(queue, "job", 1));
        }
        CHECK(has_interval ? take_syncs() < JOBS / 10 : take_syncs() >= 2 * JOBS);
        OK(stonelog_queue_sync(queue, &error));
        CHECK(take_syncs() >= has_interval);
        stonelog_queue_free(queue);
    }
}

static void *wait_for_a_record(void *consumer) {
    OK(stonelog_consumer_wait(consumer, STONELOG_FOREVER, NULL, NULL, NULL, &error));
    return NULL;
}

QUEUE_TEST(a_child_cannot_harm_its_parents_handles) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    push(queue, "of the parent", NULL);
    stonelog_job *job = take(queue, "of the parent", 1);
    stonelog_log *log = open_log(NULL);
    stonelog_reader *reader = NULL;
    stonelog_consumer *consumer = NULL;
    OK(stonelog_reader_open(log, 0, &reader, &error));
    OK(stonelog_consumer_open(log, "waiting", &consumer, &error));
    pthread_t waiter = start(wait_for_a_record, consumer);
    let_others_run();
    pid_t child = checked_fork();
    if (child == 0) {
        FAILS(FORKED, "parent", stonelog_log_append(log, "x", 1, NULL, &error));
        FAILS(FORKED, "parent", stonelog_log_offsets(log, NULL, NULL, NULL, &error));
        FAILS(FORKED, "parent", stonelog_reader_wait(reader, 0, NULL, NULL, NULL, &error));
        FAILS(FORKED, "parent", stonelog_reader_next_batch(reader, NULL, NULL, NULL, NULL, &error));
        FAILS(FORKED, "parent", stonelog_reader_last_record(reader, NULL, NULL, &error));
        FAILS(FORKED, "parent", stonelog_consumer_last_record(consumer, NULL, NULL, &error));
        FAILS(FORKED, "parent", stonelog_consumer_wait(consumer, 0, NULL, NULL, NULL, &error));
        FAILS(FORKED, "parent", stonelog_job_ack(job, &error));
        int pushed = stonelog_queue_push(queue, "x", 1, NULL, NULL, NULL, NULL);
        CHECK(pushed == (is_shared ? STONELOG_OK : STONELOG_ERR_FORKED));
    } else {
        CHECK(status_of(child) == 0 && stat_of(queue, STONELOG_STAT_WAITING) == is_shared);
        FAILS(LOCKED, "lock", stonelog_log_open("log", NULL, &log, &error));
        CHECK(append(log, "first") == 0);
        join(waiter);
        OK(stonelog_job_ack(job, &error));
    }
    stonelog_queue_free(queue);
    stonelog_job_free(job);
    stonelog_log_free(log);
    stonelog_reader_free(reader);
    stonelog_consumer_free(consumer);
}

/* The signals below 32 in a line of /proc. The C library uses the next ones. */
static uint32_t signals_in(const char *path, const char *name) {
    char status[8192] = "";
    int file = open(path, O_RDONLY);
    CHECK(file >= 0 && read(file, status, sizeof status - 1) > 0);
    close(file);
    const char *line = strstr(status, name);
    CHECK(line);
    return strtoull(line + strlen(name), NULL, 16) & INT32_MAX;
}

TEST(the_program_keeps_its_signals) {
    uint32_t ignored = signals_in("/proc/self/status", "SigIgn:");
    uint32_t blocked = signals_in("/proc/self/status", "SigBlk:");
    push(open_queue(OPTIONS(STONELOG_OPT_SHARED, 1)), "job", NULL);
    append(open_log(NULL), "record");
    stonelog_reader *reader = NULL;
    OK(stonelog_reader_open(open_log(OPTIONS(STONELOG_OPT_READ_ONLY, 1)), 0, &reader, &error));
    OK(stonelog_reader_wait(reader, STONELOG_FOREVER, NULL, NULL, NULL, &error));
    GIVES(NONE, stonelog_reader_wait(reader, 10, NULL, NULL, NULL, &error));
    CHECK(signals_in("/proc/self/status", "SigIgn:") == ignored);
    CHECK(signals_in("/proc/self/status", "SigBlk:") == blocked);
    CHECK(signals_in("/proc/self/status", "SigCgt:") == 0);

    /* If any thread accepted this signal, it would end the process. */
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    kill(getpid(), SIGTERM);
    CHECK(sigwaitinfo(&signals, NULL) == SIGTERM);
}

static volatile sig_atomic_t alarms;

static void count_alarm(int number) { alarms += number == SIGALRM; }

TEST(a_signal_ends_no_call) {
    const struct sigaction without_restart = {.sa_handler = count_alarm};
    const struct itimerval often = {.it_interval.tv_usec = 300, .it_value.tv_usec = 300};
    CHECK(sigaction(SIGALRM, &without_restart, NULL) == 0);
    CHECK(setitimer(ITIMER_REAL, &often, NULL) == 0);
    stonelog_log *log = open_log(NULL);
    stonelog_queue *owner = open_queue(OPTIONS(STONELOG_OPT_SHARED, 1));
    stonelog_queue *client = open_queue(OPTIONS(STONELOG_OPT_SHARED, 1));
    for (uint64_t round = 0; round < 20 || alarms < 100; round++) {
        CHECK(append(log, "record") == round);
        CHECK(push(client, "job", OPTIONS(STONELOG_OPT_DELAY_MS, 5)) == round);
        finish(take(round % 2 ? client : owner, "job", 1));
    }
    OK(stonelog_queue_close(owner, &error));
    OK(stonelog_queue_close(client, &error));
}

TEST(a_dead_owner_raises_no_sigpipe) {
    signal(SIGPIPE, SIG_DFL);
    for (uint64_t round = 0; round < 5; round++) {
        int status = 0;
        pid_t owner = checked_fork();
        if (owner == 0) {
            stonelog_queue *queue = open_queue(OPTIONS(STONELOG_OPT_SHARED, 1));
            raise(SIGSTOP);
            while (stat_of(queue, STONELOG_STAT_WAITING) < (int64_t)round * 20 + 5)
                continue;
            raise(SIGKILL);
        }
        CHECK(waitpid(owner, &status, WUNTRACED) == owner && WIFSTOPPED(status));
        kill(owner, SIGCONT);
        stonelog_queue *queue = open_queue(OPTIONS(STONELOG_OPT_SHARED, 1));
        for (uint64_t i = 0; i < 20; i++)
            CHECK(push(queue, "job", NULL) == round * 20 + i);
        CHECK(WTERMSIG(status_of(owner)) == SIGKILL);
        stonelog_queue_free(queue);
    }
}

TEST(no_file_gets_a_standard_descriptor) {
    close(STDIN_FILENO);
    close(STDOUT_FILENO);
    append(open_log(NULL), "record");
    char paths[2][16] = {"", ""};
    CHECK(readlink("/proc/self/fd/0", paths[0], 15) > 0 && strcmp(paths[0], "/dev/null") == 0);
    CHECK(readlink("/proc/self/fd/1", paths[1], 15) > 0 && strcmp(paths[1], "/dev/null") == 0);
}

static bool has_open_files_in(const char *directory) {
    char here[PATH_MAX], place[PATH_MAX + 16], text[PATH_MAX + 128];
    bool is_held = false;
    CHECK(getcwd(here, sizeof here));
    snprintf(place, sizeof place, "%s/%s", here, directory);
    for (int number = 0; number < 64; number++) {
        char link[32];
        snprintf(link, sizeof link, "/proc/self/fd/%d", number);
        ssize_t length = readlink(link, text, sizeof text - 1);
        text[length < 0 ? 0 : length] = 0;
        is_held |= strstr(text, place) != NULL;
    }
    FILE *maps = fopen("/proc/self/maps", "r");
    CHECK(maps);
    while (fgets(text, sizeof text, maps))
        is_held |= strstr(text, place) != NULL;
    fclose(maps);
    return is_held;
}

/* Otherwise, the program could not unmount the card. */
TEST(nothing_holds_the_directory_of_a_freed_log) {
    for (uint64_t round = 0; round < 6; round++) {
        stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_SEGMENT_BYTES, 4096));
        stonelog_log *outside = open_log(OPTIONS(STONELOG_OPT_READ_ONLY, 1));
        stonelog_reader *reader = NULL;
        stonelog_consumer *consumer = NULL;
        OK(stonelog_reader_open(outside, round, &reader, &error));
        OK(stonelog_consumer_open(outside, "consumer", &consumer, &error));
        OK(stonelog_log_append(log, (char[3000]){0}, 3000, NULL, &error));
        OK(stonelog_reader_wait(reader, STONELOG_FOREVER, NULL, NULL, NULL, &error));
        GIVES(NONE, stonelog_reader_wait(reader, 1, NULL, NULL, NULL, &error));
        OK(stonelog_log_truncate_front(log, round, &error));
        CHECK(has_open_files_in("log"));
        stonelog_log_free(log);
        if (round % 2)
            stonelog_log_free(outside);
        stonelog_consumer_free(consumer);
        stonelog_reader_free(reader);
        if (round % 2 == 0)
            stonelog_log_free(outside);
        CHECK(!has_open_files_in("log"));
    }
}

QUEUE_TEST(nothing_holds_the_directory_of_a_freed_queue) {
    for (int round = 0; round < (is_shared ? 16 : 4); round++) {
        stonelog_queue *queue = open_queue(OPTIONS(SHARING, INTERVAL(1)));
        stonelog_queue *client = is_shared ? open_queue(OPTIONS(SHARING)) : NULL;
        push(queue, "job", OPTIONS(STONELOG_OPT_DELAY_MS, 1));
        finish(take(queue, "job", 1));
        CHECK(has_open_files_in("queue"));
        stonelog_queue_free(round % 2 ? queue : client);
        stonelog_queue_free(round % 2 ? client : queue);
        CHECK(!has_open_files_in("queue"));
    }
}

TEST(freeing_returns_the_descriptors) {
    const struct rlimit few = {.rlim_cur = 64, .rlim_max = 64};
    CHECK(setrlimit(RLIMIT_NOFILE, &few) == 0);
    for (uint64_t round = 0; round < few.rlim_cur; round++) {
        stonelog_log *log = open_log(NULL);
        stonelog_queue *queue = open_queue(NULL);
        CHECK(append(log, "record") == round && push(queue, "job", NULL) == round);
        stonelog_queue_free(queue);
        stonelog_log_free(log);
    }
}
