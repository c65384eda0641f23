/* Forks, kills, signals and descriptors. These tests run without the address sanitizer: it installs
 * signal handlers, and a fork can leave its allocator locked. */
#include "check.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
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

enum { BATCH = 3, LONGEST_TEXT = 1500 };

static const char *text_of(uint64_t offset, char *text) {
    snprintf(text, LONGEST_TEXT, "%0*d", (int)(offset * 37 % LONGEST_TEXT), (int)offset);
    return text;
}

/* After each acknowledged batch, it reports the end of the log. */
static void write_for_ever(int reports) {
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_SEGMENT_BYTES, 16384));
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
    uint64_t end = 0;
    OK(stonelog_log_recovery(log, &flags, NULL, &error));
    CHECK((flags & ~STONELOG_RECOVERY_CUT) == STONELOG_RECOVERY_NOT_CLOSED);
    OK(stonelog_log_offsets(log, NULL, &end, NULL, &error));
    CHECK(end == acknowledged_end || end == acknowledged_end + BATCH);
    OK(stonelog_reader_open(log, 0, &reader, &error));
    for (uint64_t offset = 0; offset < end; offset++) {
        char text[LONGEST_TEXT];
        struct record record;
        OK(stonelog_reader_next(reader, INTO(record)));
        CHECK(record_is(record, offset, text_of(offset, text)));
    }
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

TEST(kills_lose_no_acknowledged_record) {
    for (int round = 0; round < (getenv("STONELOG_FULL") ? 300 : 30); round++) {
        int reports[2];
        uint64_t end = 0;
        CHECK(pipe(reports) == 0);
        pid_t writer = checked_fork();
        if (writer == 0)
            write_for_ever(reports[1]);
        close(reports[1]);
        CHECK(read(reports[0], &end, sizeof end) == sizeof end);
        usleep(round * 613 % 9000);
        kill_child(writer);
        while (read(reports[0], &end, sizeof end) > 0)
            continue;
        close(reports[0]);
        check_records_after_a_kill(end);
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
