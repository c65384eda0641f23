/* Pushing, taking and ending jobs. */
#include "../check.h"

enum { HOUR_MS = 3600000 };

QUEUE_TEST(a_queue_syncs_at_an_interval_and_on_request) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING, INTERVAL(HOUR_MS)));
    push(queue, "done", NULL);
    push(queue, "waiting", NULL);
    OK(stonelog_queue_sync(queue, &error));
    finish(take(queue, "done", 1));
    OK(stonelog_queue_close(queue, &error));
    FAILS(CLOSED, "closed", stonelog_queue_sync(queue, &error));
    stonelog_queue_free(queue);
    queue = open_queue(NULL);
    finish(take(queue, "waiting", 1));
    stonelog_queue_free(queue);
}

QUEUE_TEST(a_job_comes_until_it_ends) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING, STONELOG_OPT_MAX_ATTEMPTS, 3));
    CHECK(push(queue, "weak", NULL) == 0);
    stonelog_job_free(take(queue, "weak", 1));
    for (uint32_t attempt = 2; attempt <= 3; attempt++) {
        stonelog_job *job = take(queue, "weak", attempt);
        OK(stonelog_job_fail(job, attempt == 2 ? NULL : "not UTF-8: \xff", &error));
        stonelog_job_free(job);
    }
    CHECK(push(queue, "bad", NULL) == 1);
    stonelog_job *job = take(queue, "bad", 1);
    OK(stonelog_job_extend(job, &error));
    CHECK(stat_of(queue, STONELOG_STAT_RUNNING) == 1);
    OK(stonelog_job_set_aside(job, "no such address", &error));
    stonelog_job_free(job);
    push(queue, "", NULL);
    finish(take(queue, "", 1));
    GIVES(NONE, stonelog_queue_take(queue, 1, &job, &error));

    /* The last count is one that a later release might add. */
    const int64_t expected[] = {0, 0, 0, 2, 0, 0, 0, -1, -1, 1, -1};
    for (size_t index = 0; index < sizeof expected / sizeof *expected; index++)
        CHECK(stat_of(queue, index) == expected[index]);
    stonelog_queue_free(queue);
}

QUEUE_TEST(one_call_acknowledges_a_job_and_takes_the_next) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    push(queue, "first", NULL);
    push(queue, "second", NULL);
    stonelog_job *first = take(queue, "first", 1), *second = NULL, *none = NULL;
    FAILS(MISUSE, "next", stonelog_job_ack_and_take(first, NULL, &error));
    OK(stonelog_job_ack_and_take(first, &second, &error));
    CHECK(job_is(second, "second", 1));
    FAILS(MISUSE, "ended", stonelog_job_ack_and_take(first, &none, &error));
    GIVES(NONE, stonelog_job_ack_and_take(second, &none, &error));
    CHECK(!none && stat_of(queue, STONELOG_STAT_RUNNING) == 0);
    stonelog_job_free(first);
    stonelog_job_free(second);
    CHECK(stat_of(queue, STONELOG_STAT_WAITING) == 0);
    stonelog_queue_free(queue);
}

QUEUE_TEST(a_queue_repairs_itself_only_as_far_as_it_may) {
    stonelog_queue *queue = open_queue(NULL);
    push(queue, "kept", NULL);
    stonelog_queue_free(queue);
    CHECK(unlink("queue/MANIFEST") == 0);
    for (int repair = STONELOG_REPAIR_NEVER; repair <= STONELOG_REPAIR_LOSSLESS; repair++) {
        stonelog_options *options = OPTIONS(SHARING, STONELOG_OPT_AUTO_REPAIR, repair);
        FAILS(DAMAGED, "log-repair", stonelog_queue_open("queue", options, &queue, &error));
    }
    FAILS(DAMAGED, "STONELOG_REPAIR_ACCEPT_LOSS",
          stonelog_queue_open("queue", OPTIONS(SHARING), &queue, &error));
    queue = open_queue(OPTIONS(SHARING, STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_ACCEPT_LOSS));
    finish(take(queue, "kept", 1));
    stonelog_queue_free(queue);
}

TEST(an_error_says_whether_calls_may_be_lost) {
    stonelog_queue *queue = open_queue(OPTIONS(INTERVAL(HOUR_MS)));
    stonelog_error *refused = NULL, *failed = NULL;
    CHECK(stonelog_queue_take(queue, 0, NULL, &refused) == STONELOG_ERR_MISUSE);
    CHECK(!stonelog_error_may_have_lost_calls(refused));
    push(queue, "in doubt", NULL);
    /* The next sync notices that. */
    CHECK(unlink("queue/0000000000000001.store") == 0);
    CHECK(stonelog_queue_sync(queue, &failed) == STONELOG_ERR_POISONED);
    CHECK(stonelog_error_may_have_lost_calls(failed));
    stonelog_error_free(refused);
    stonelog_error_free(failed);
    stonelog_queue_free(queue);
}

QUEUE_TEST(delays_priorities_and_keys_survive_a_reopening) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    push(queue, "reminder", OPTIONS(STONELOG_OPT_DELAY_MS, INT64_C(90) * 24 * HOUR_MS));
    CHECK(stat_of(queue, STONELOG_STAT_OLDEST_MS) >= 0);
    CHECK(stat_of(queue, STONELOG_STAT_OLDEST_DUE_MS) == -1);
    push(queue, "low", OPTIONS(STONELOG_OPT_PRIORITY, -128));
    stonelog_options *keyed = NULL;
    OK(stonelog_options_new(&keyed, &error));
    OK(stonelog_options_set_bytes(keyed, STONELOG_OPT_KEY, "k\0y", 3, &error));
    CHECK(push(queue, "report", keyed) == 2);
    const void *data = "high";
    const size_t length = 4;
    OK(stonelog_queue_push_batch(queue, &data, &length, 1, OPTIONS(STONELOG_OPT_PRIORITY, 127),
                                 NULL, &error));
    stonelog_queue_free(queue);

    queue = open_queue(OPTIONS(SHARING));
    uint64_t id = 0;
    bool is_new = true;
    OK(stonelog_queue_push(queue, "again", 5, keyed, &id, &is_new, &error));
    CHECK(id == 2 && !is_new);
    FAILS(INVALID, "STONELOG_OPT_KEY",
          stonelog_queue_push_batch(queue, &data, &length, 1, keyed, NULL, &error));
    CHECK(stat_of(queue, STONELOG_STAT_WAITING) == 4 && stat_of(queue, STONELOG_STAT_DELAYED) == 1);
    CHECK(stat_of(queue, STONELOG_STAT_OLDEST_DUE_MS) >= 0);
    finish(take(queue, "high", 1));
    finish(take(queue, "report", 1));
    finish(take(queue, "low", 1));
    CHECK(push(queue, "next report", keyed) == 4);
    stonelog_options_free(keyed);
    stonelog_queue_free(queue);
}

QUEUE_TEST(borrowing_uses_no_attempt) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    const void *data[] = {"bb", "ccc"};
    const size_t lengths[] = {2, 3};
    uint64_t first = 0;
    push(queue, "a", NULL);
    OK(stonelog_queue_push_batch(queue, data, lengths, 2, NULL, &first, &error));
    CHECK(first == 1);
    stonelog_job *jobs[3] = {NULL};
    size_t count = 0;
    for (int round = 0; round < 7; round++) {
        OK(stonelog_queue_borrow_batch(queue, 2, SIZE_MAX, 0, jobs, &count, &error));
        CHECK(count == 2 && job_is(jobs[0], "a", 0) && job_is(jobs[1], "bb", 0) && !jobs[2]);
        stonelog_job_free(jobs[1]);
        stonelog_job_free(jobs[0]);
    }
    OK(stonelog_queue_take_batch(queue, 3, 4, 0, jobs, &count, &error));
    OK(stonelog_queue_ack_batch(queue, jobs, count, &error));
    CHECK(count == 2 && job_is(jobs[0], "a", 1) && job_is(jobs[1], "bb", 1));
    stonelog_job_free(jobs[0]);
    stonelog_job_free(jobs[1]);
    finish(take(queue, "ccc", 1));
    GIVES(NONE, stonelog_queue_take_batch(queue, 3, 4, 0, jobs, &count, &error));
    CHECK(count == 2);
    OK(stonelog_queue_ack_batch(queue, NULL, 0, &error));
    stonelog_queue_free(queue);
}

QUEUE_TEST(a_job_outlives_its_queue) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    push(queue, "one", NULL);
    push(queue, "two", NULL);
    stonelog_job *job = take(queue, "one", 1);
    stonelog_queue_free(queue);
    finish(job);

    queue = open_queue(OPTIONS(SHARING));
    job = take(queue, "two", 1);
    OK(stonelog_queue_close(queue, &error));
    OK(stonelog_queue_close(queue, &error));
    stonelog_queue_free(queue);
    FAILS(CLOSED, "closed", stonelog_job_ack(job, &error));
    CHECK(job_is(job, "two", 1));
    stonelog_job_free(job);

    queue = open_queue(OPTIONS(SHARING));
    finish(take(queue, "two", 2));
    stonelog_queue_free(queue);
}

QUEUE_TEST(a_late_worker_loses_its_job) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING, STONELOG_OPT_TIME_LIMIT_MS, 20));
    push(queue, "slow", NULL);
    stonelog_job *late = take(queue, "slow", 1);
    stonelog_job_free(take(queue, "slow", 2));
    FAILS(JOB_EXPIRED, "time limit", stonelog_job_extend(late, &error));
    FAILS(JOB_EXPIRED, "time limit", stonelog_job_ack(late, &error));
    stonelog_job_free(late);
    stonelog_queue_free(queue);
}

static int push_a_megabyte(stonelog_queue *queue) {
    static const char job[1 << 15];
    int result = STONELOG_OK;
    for (int i = 0; i < 32 && result == STONELOG_OK; i++)
        result = stonelog_queue_push(queue, job, sizeof job, NULL, NULL, NULL, &error);
    return result;
}

QUEUE_TEST(a_full_queue_gives_up_or_drops) {
    stonelog_options *options =
        OPTIONS(SHARING, STONELOG_OPT_MAX_BYTES, 1 << 20, STONELOG_OPT_FULL_TIMEOUT_MS, 1);
    stonelog_queue *queue = open_queue(options);
    FAILS(QUEUE_FULL, "full", push_a_megabyte(queue));
    stonelog_queue_free(queue);

    queue = open_queue(OPTIONS(SHARING, STONELOG_OPT_MAX_BYTES, 1 << 20, STONELOG_OPT_WHEN_FULL,
                               STONELOG_FULL_DROP_OLDEST));
    int64_t before = stat_of(queue, STONELOG_STAT_WAITING);
    OK(push_a_megabyte(queue));
    int64_t dropped = stat_of(queue, STONELOG_STAT_DROPPED);
    CHECK(dropped > 0 && dropped + stat_of(queue, STONELOG_STAT_WAITING) == before + 32);
    stonelog_queue_free(queue);
}
