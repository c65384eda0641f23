/* Bad arguments give an error that names them, and change nothing. test_interface.py also passes
 * NULL for all arguments of each function. */
#include "../check.h"

TEST(a_bad_pointer_or_length_appends_nothing) {
    stonelog_log *log = NULL;
    FAILS(MISUSE, "`log`", stonelog_log_open("log", NULL, NULL, &error));
    CHECK(access("log", F_OK) != 0);
    FAILS(MISUSE, "`directory`", stonelog_log_open(NULL, NULL, &log, &error));
    FAILS(INVALID, "empty", stonelog_log_open("", NULL, &log, &error));
    log = open_log(NULL);
    const void *data[] = {"a", NULL};
    const size_t lengths[] = {1, 1};
    uint64_t offset = 77;
    FAILS(MISUSE, "`data`", stonelog_log_append(log, NULL, 1, &offset, &error));
    FAILS(MISUSE, "length", stonelog_log_append(log, "a", (size_t)-1, &offset, &error));
    FAILS(MISUSE, "`data[i]`", stonelog_log_append_batch(log, data, lengths, 2, &offset, &error));
    FAILS(MISUSE, "`lengths`", stonelog_log_append_batch(log, data, NULL, 1, &offset, &error));
    CHECK(offset == 77 && has_offsets(log, 0, 0, 0));

    stonelog_consumer *consumer = NULL;
    FAILS(MISUSE, "`record`", stonelog_log_read(log, 0, NULL, NULL, NULL, &error));
    FAILS(MISUSE, "`reader`", stonelog_reader_open(log, 0, NULL, &error));
    FAILS(MISUSE, "`name`", stonelog_consumer_open(log, NULL, &consumer, &error));
    FAILS(INVALID, "UTF-8", stonelog_consumer_open(log, "\xff", &consumer, &error));
    FAILS(INVALID, "empty", stonelog_consumer_open(log, "", &consumer, &error));
    stonelog_log_free(log);
}

TEST(a_misuse_costs_no_attempt) {
    stonelog_queue *queue = open_queue(NULL), *other = NULL;
    OK(stonelog_queue_open("other", NULL, &other, &error));
    push(queue, "one", NULL);
    push(queue, "two", NULL);
    stonelog_job *jobs[2] = {NULL};
    size_t count = 0;
    FAILS(MISUSE, "`job`", stonelog_queue_take(queue, 0, NULL, &error));
    FAILS(INVALID, "STONELOG_FOREVER", stonelog_queue_take(queue, -1, jobs, &error));
    FAILS(MISUSE, "`jobs`", stonelog_queue_take_batch(queue, 1, 9, 0, NULL, &count, &error));
    FAILS(MISUSE, "`count`", stonelog_queue_take_batch(queue, 1, 9, 0, jobs, NULL, &error));
    FAILS(MISUSE, "length", stonelog_queue_take_batch(queue, SIZE_MAX, 9, 0, jobs, &count, &error));
    FAILS(INVALID, "`max_jobs`", stonelog_queue_take_batch(queue, 0, 9, 0, jobs, &count, &error));
    FAILS(INVALID, "`max_bytes`", stonelog_queue_take_batch(queue, 1, 0, 0, jobs, &count, &error));

    jobs[0] = take(queue, "one", 1);
    FAILS(MISUSE, "another queue", stonelog_queue_ack_batch(other, jobs, 1, &error));
    FAILS(MISUSE, "`jobs[i]`", stonelog_queue_ack_batch(queue, jobs, 2, &error));
    jobs[1] = jobs[0];
    FAILS(MISUSE, "twice", stonelog_queue_ack_batch(queue, jobs, 2, &error));
    jobs[1] = take(queue, "two", 1);
    OK(stonelog_job_ack(jobs[1], &error));
    FAILS(MISUSE, "job 1 has already ended", stonelog_queue_ack_batch(queue, jobs, 2, &error));
    FAILS(MISUSE, "ended", stonelog_job_ack(jobs[1], &error));
    FAILS(MISUSE, "ended", stonelog_job_extend(jobs[1], &error));
    stonelog_job_free(jobs[1]);
    finish(jobs[0]);
    stonelog_queue_free(other);
    stonelog_queue_free(queue);
}

#define LOG_REFUSES(words, ...)                                                                    \
    FAILS(INVALID, words, stonelog_log_open("new", OPTIONS(__VA_ARGS__), &log, &error))
#define QUEUE_REFUSES(words, ...)                                                                  \
    FAILS(INVALID, words, stonelog_queue_open("new", OPTIONS(__VA_ARGS__), &queue, &error))

TEST(a_bad_option_opens_nothing) {
    stonelog_log *log = NULL;
    LOG_REFUSES("STONELOG_OPT_MAX_BYTES does not apply to a log", STONELOG_OPT_MAX_BYTES, 1 << 20);
    LOG_REFUSES("0 or 1", STONELOG_OPT_READ_ONLY, 2);
    LOG_REFUSES("octal", STONELOG_OPT_FILE_MODE, 640);
    LOG_REFUSES("negative", STONELOG_OPT_RETAIN_BYTES, -1);
    LOG_REFUSES("uint32_t", STONELOG_OPT_MAX_RECORD_BYTES, INT64_C(1) << 32);
    LOG_REFUSES("OPT_SEGMENT_BYTES", STONELOG_OPT_SEGMENT_BYTES, 1);
    LOG_REFUSES("STONELOG_REPAIR_", STONELOG_OPT_AUTO_REPAIR, true);
    LOG_REFUSES("STONELOG_DURABILITY_", STONELOG_OPT_DURABILITY, STONELOG_REPAIR_NEVER);
    LOG_REFUSES("needs", STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_INTERVAL);
    LOG_REFUSES("needs", STONELOG_OPT_SYNC_INTERVAL_MS, 10);
    LOG_REFUSES("0 or 1", STONELOG_OPT_WRITE_THROUGH, 2);

    stonelog_queue *queue = NULL;
    QUEUE_REFUSES("does not apply to a queue", STONELOG_OPT_WRITE_THROUGH, 1);
    QUEUE_REFUSES("does not have", STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_MANUAL);
    QUEUE_REFUSES("needs", STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_INTERVAL);
    QUEUE_REFUSES("needs", STONELOG_OPT_SYNC_INTERVAL_MS, 10);
    QUEUE_REFUSES("1 or more", INTERVAL(0));
    QUEUE_REFUSES("1 or more", INTERVAL(STONELOG_FOREVER));
    QUEUE_REFUSES("is -1", INTERVAL(-1));
    QUEUE_REFUSES("does not apply to a queue", STONELOG_OPT_READ_ONLY, 1);
    QUEUE_REFUSES("needs STONELOG_OPT_MAX_BYTES", STONELOG_OPT_WHEN_FULL, STONELOG_FULL_REFUSE);
    QUEUE_REFUSES("needs", STONELOG_OPT_BACKOFF_FIRST_MS, 1);
    QUEUE_REFUSES("needs", STONELOG_OPT_BACKOFF_LONGEST_MS, 1);
    QUEUE_REFUSES("OPT_MAX_BYTES", STONELOG_OPT_MAX_BYTES, 1);
    QUEUE_REFUSES("OPT_MAX_ATTEMPTS", STONELOG_OPT_MAX_ATTEMPTS, 0);
    QUEUE_REFUSES("OPT_MAX_TRACKED_JOBS", STONELOG_OPT_MAX_TRACKED_JOBS, 0);
    stonelog_options *options = OPTIONS(STONELOG_OPT_CREATE_IF_MISSING, 0);
    FAILS(NOT_FOUND, "new", stonelog_queue_open("new", options, &queue, &error));
    OK(stonelog_options_set_bytes(options, STONELOG_OPT_KEY, "k", 1, &error));
    FAILS(INVALID, "STONELOG_OPT_KEY", stonelog_queue_open("new", options, &queue, &error));

    FAILS(INVALID, "takes bytes", stonelog_options_set(options, STONELOG_OPT_KEY, 1, &error));
    FAILS(INVALID, "takes a number",
          stonelog_options_set_bytes(options, STONELOG_OPT_SHARED, "1", 1, &error));
    FAILS(INVALID, stonelog_version(), stonelog_options_set(options, 9999, 1, &error));
    FAILS(INVALID, "no option 9999", stonelog_log_open("new", options, &log, &error));
    CHECK(!log && !queue && access("new", F_OK) != 0);
}

static int try_push(stonelog_queue *queue, const stonelog_options *options) {
    return stonelog_queue_push(queue, "job", 3, options, NULL, NULL, &error);
}

TEST(a_bad_option_pushes_nothing) {
    static const char key[256];
    stonelog_queue *queue = open_queue(NULL);
    FAILS(INVALID, "-128 to 127", try_push(queue, OPTIONS(STONELOG_OPT_PRIORITY, 128)));
    FAILS(INVALID, "DELAY_MS is -1", try_push(queue, OPTIONS(STONELOG_OPT_DELAY_MS, -1)));
    FAILS(INVALID, "DELAY_MS", try_push(queue, OPTIONS(STONELOG_OPT_DELAY_MS, STONELOG_FOREVER)));
    FAILS(INVALID, "to a push", try_push(queue, OPTIONS(STONELOG_OPT_SHARED, 1)));
    stonelog_options *options = OPTIONS(STONELOG_OPT_PRIORITY, 0);
    for (size_t length = 0; length <= sizeof key; length += sizeof key) {
        OK(stonelog_options_set_bytes(options, STONELOG_OPT_KEY, key, length, &error));
        FAILS(INVALID, "OPT_KEY", try_push(queue, options));
    }
    CHECK(push(queue, "first", NULL) == 0);
    stonelog_queue_free(queue);
}
