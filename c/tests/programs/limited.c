/* Does a day's work under the limits that its caller has set. It prints "ok", or the first error.
 *
 *     limited DIRECTORY log|through|queue|shared [ERRNO|kill SYSCALL_NUMBER...]
 *
 * The last arguments install a seccomp filter, as a service manager does. */
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <stonelog.h>

enum { MOST_CALLS = 64, ROUNDS = 7, PATIENCE_MS = 300000 };

static stonelog_error *error;
static const char *directory;
static const char data[50000];

static void check(int result) {
    if (result == STONELOG_OK)
        return;
    dprintf(STDOUT_FILENO, "%d %d %s\n", result, stonelog_error_errno(error),
            stonelog_error_message(error));
    _exit(0);
}

static void deny(const char *answer, char **calls) {
    struct sock_filter rules[2 * MOST_CALLS + 2] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr))};
    unsigned action = strcmp(answer, "kill") == 0 ? SECCOMP_RET_KILL_PROCESS
                                                  : SECCOMP_RET_ERRNO | strtoul(answer, NULL, 10);
    unsigned short count = 1;
    for (; *calls && count < 2 * MOST_CALLS; calls++) {
        unsigned call = strtoul(*calls, NULL, 10);
        rules[count++] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1);
        rules[count++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, action);
    }
    rules[count++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
    const struct sock_fprog filter = {.len = count, .filter = rules};
    if (*calls || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ||
        prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter))
        abort();
}

static stonelog_options *with(int option, int64_t value) {
    stonelog_options *options = NULL;
    check(stonelog_options_new(&options, &error));
    check(stonelog_options_set(options, option, value, &error));
    return options;
}

static void use_log(bool writes_through) {
    stonelog_options *writing = with(STONELOG_OPT_WRITE_THROUGH, writes_through);
    stonelog_options *reading = with(STONELOG_OPT_READ_ONLY, 1);
    stonelog_log *log = NULL, *outside = NULL;
    stonelog_consumer *consumer = NULL;
    if (writes_through) {
        stonelog_options_set(writing, STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_MANUAL, NULL);
        stonelog_options_set(writing, STONELOG_OPT_SEGMENT_BYTES, 256 << 10, NULL);
    }
    check(stonelog_log_open(directory, writing, &log, &error));
    check(stonelog_log_open(directory, reading, &outside, &error));
    check(stonelog_consumer_open(outside, "consumer", &consumer, &error));
    uint64_t offset = 0;
    for (int i = 0; i < ROUNDS; i++)
        check(stonelog_log_append(log, data, sizeof data, NULL, &error));
    check(stonelog_log_sync(log, &error));
    for (int i = 0; i < ROUNDS; i++)
        check(stonelog_consumer_wait(consumer, PATIENCE_MS, &offset, NULL, NULL, &error));
    check(stonelog_consumer_commit(consumer, offset + 1, &error));
    check(stonelog_log_truncate_front(log, offset, &error));
    check(stonelog_log_close(log, &error));
    stonelog_consumer_free(consumer);
    stonelog_log_free(outside);
    stonelog_log_free(log);
    stonelog_options_free(reading);
    stonelog_options_free(writing);
}

static void use_queue(bool is_shared) {
    stonelog_options *options = with(STONELOG_OPT_SHARED, is_shared);
    stonelog_queue *pusher = NULL;
    check(stonelog_queue_open(directory, options, &pusher, &error));
    stonelog_queue *worker = pusher;
    if (is_shared)
        check(stonelog_queue_open(directory, options, &worker, &error));
    for (int i = 0; i < ROUNDS; i++) {
        stonelog_job *job = NULL;
        check(stonelog_queue_push(pusher, data, sizeof data, NULL, NULL, NULL, &error));
        check(stonelog_queue_take(worker, PATIENCE_MS, &job, &error));
        check(stonelog_job_ack(job, &error));
        stonelog_job_free(job);
    }
    check(stonelog_queue_close(pusher, &error));
    if (is_shared)
        stonelog_queue_free(worker);
    stonelog_queue_free(pusher);
    stonelog_options_free(options);
}

static void print_warning(void *context, int level, const char *message) {
    (void)context;
    dprintf(STDOUT_FILENO, "warning %d: %s\n", level, message);
}

int main(int argc, char **argv) {
    if (argc < 3)
        return 2;
    directory = argv[1];
    stonelog_set_warning_callback(print_warning, NULL, NULL);
    if (argc > 3)
        deny(argv[3], argv + 4);
    /* The second opening finds files. */
    for (int life = 0; life < 2; life++) {
        if (strcmp(argv[2], "queue") == 0 || strcmp(argv[2], "shared") == 0)
            use_queue(strcmp(argv[2], "shared") == 0);
        else
            use_log(strcmp(argv[2], "through") == 0);
    }
    dprintf(STDOUT_FILENO, "ok\n");
    return 0;
}
