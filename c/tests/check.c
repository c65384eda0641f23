/* Runs the test that the argument names. Without an argument, it lists the tests. */
#include "check.h"

enum { MOST_TESTS = 100, LONGEST_BATCH = 8 };

static struct {
    const char *name;
    void (*run)(void);
} tests[MOST_TESTS];
static size_t test_count;

__thread stonelog_error *error;

void add_test(const char *name, void (*run)(void)) {
    CHECK(test_count < MOST_TESTS);
    tests[test_count].name = name;
    tests[test_count].run = run;
    test_count++;
}

static void *run_test(void *index) {
    tests[*(size_t *)index].run();
    return NULL;
}

int main(int argc, char **argv) {
    for (size_t i = 0; i < test_count; i++) {
        if (argc == 1) {
            puts(tests[i].name);
        } else if (strcmp(argv[1], tests[i].name) == 0) {
#ifdef __SANITIZE_ADDRESS__
            /* Stale pointers on the stack of a living thread would hide leaks. */
            join(start(run_test, &i));
#else
            run_test(&i);
#endif
            return 0;
        }
    }
    CHECK(argc == 1);
    return 0;
}

void fail(const char *file, int line, const char *what) {
    fprintf(stderr, "%s:%d: %s\n", file, line, what);
    _exit(1);
}

/* Whether it names no call or option as Rust does. */
static bool is_in_terms_of_c(const char *message) {
    const char *words[] = {"::",       " max_",   " truncate_", "_limit",
                           "_timeout", "_bytes ", "option s"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (strstr(message, words[i]))
            return false;
    }
    return true;
}

void check_result(const char *file, int line, int result, int expected, const char *words) {
    const char *message = stonelog_error_message(error);
    bool is_right = words ? strstr(message, words) && is_in_terms_of_c(message) : !error;
    if (result != expected || !is_right) {
        fprintf(stderr, "the result is %d, and %d was expected\n", result, expected);
        fail(file, line, message);
    }
    stonelog_error_free(error);
    error = NULL;
}

stonelog_options *options_of(const int64_t *pairs) {
    static stonelog_options *options;
    stonelog_options_free(options);
    OK(stonelog_options_new(&options, &error));
    for (; pairs[0] != 0; pairs += 2)
        OK(stonelog_options_set(options, (int)pairs[0], pairs[1], &error));
    return options;
}

bool record_is(struct record record, uint64_t offset, const char *text) {
    return record.offset == offset && record.length == strlen(text) &&
           memcmp(record.data, text, record.length) == 0;
}

bool batch_is(struct batch batch, uint64_t first, const char *letters) {
    if (batch.first != first || batch.count != strlen(letters))
        return false;
    for (size_t i = 0; i < batch.count; i++) {
        if (batch.lengths[i] != 1 || *(const char *)batch.data[i] != letters[i])
            return false;
    }
    return true;
}

stonelog_log *open_log(const stonelog_options *options) {
    stonelog_log *log = NULL;
    OK(stonelog_log_open("log", options, &log, &error));
    return log;
}

uint64_t append(stonelog_log *log, const char *text) {
    uint64_t offset = UINT64_MAX;
    OK(stonelog_log_append(log, text, strlen(text), &offset, &error));
    return offset;
}

void append_letters(stonelog_log *log, const char *letters) {
    for (; *letters; letters++)
        OK(stonelog_log_append(log, letters, 1, NULL, &error));
}

void append_batch(stonelog_log *log, const char *letters) {
    const void *data[LONGEST_BATCH];
    size_t lengths[LONGEST_BATCH];
    size_t count = strlen(letters);
    CHECK(count <= LONGEST_BATCH);
    for (size_t i = 0; i < count; i++) {
        data[i] = &letters[i];
        lengths[i] = 1;
    }
    OK(stonelog_log_append_batch(log, data, lengths, count, NULL, &error));
}

bool has_offsets(stonelog_log *log, uint64_t first, uint64_t durable_end, uint64_t end) {
    uint64_t found[3];
    OK(stonelog_log_offsets(log, &found[0], &found[1], &found[2], &error));
    return found[0] == first && found[1] == durable_end && found[2] == end;
}

stonelog_queue *open_queue(const stonelog_options *options) {
    stonelog_queue *queue = NULL;
    OK(stonelog_queue_open("queue", options, &queue, &error));
    return queue;
}

uint64_t push(stonelog_queue *queue, const char *text, const stonelog_options *options) {
    uint64_t id = UINT64_MAX;
    bool is_new = false;
    OK(stonelog_queue_push(queue, text, strlen(text), options, &id, &is_new, &error));
    CHECK(is_new);
    return id;
}

bool job_is(const stonelog_job *job, const char *text, uint32_t attempts) {
    struct record bytes = {0};
    uint32_t found = UINT32_MAX;
    OK(stonelog_job_get(job, NULL, &found, &bytes.data, &bytes.length, &error));
    return found == attempts && record_is(bytes, 0, text);
}

stonelog_job *take(stonelog_queue *queue, const char *text, uint32_t attempts) {
    stonelog_job *job = NULL;
    OK(stonelog_queue_take(queue, STONELOG_FOREVER, &job, &error));
    if (!job_is(job, text, attempts))
        fail(__FILE__, __LINE__, text);
    return job;
}

void finish(stonelog_job *job) {
    OK(stonelog_job_ack(job, &error));
    stonelog_job_free(job);
}

int64_t stat_of(stonelog_queue *queue, size_t index) {
    /* One more element shows a write beyond the end. */
    int64_t *stats = calloc(index + 2, sizeof *stats);
    CHECK(stats);
    OK(stonelog_queue_stats(queue, stats, index + 1, &error));
    int64_t value = stats[index];
    CHECK(stats[index + 1] == 0);
    free(stats);
    return value;
}

pthread_t start(void *(*run)(void *), void *argument) {
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, run, argument) == 0);
    return thread;
}

void join(pthread_t thread) { CHECK(pthread_join(thread, NULL) == 0); }

void let_others_run(void) { usleep(50000); }
