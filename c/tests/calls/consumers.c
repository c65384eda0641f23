/* Consumers, in the writer and beside it. */
#include "../check.h"

static stonelog_consumer *open_consumer(stonelog_log *log) {
    stonelog_consumer *consumer = NULL;
    OK(stonelog_consumer_open(log, "billing", &consumer, &error));
    return consumer;
}

static bool reads(stonelog_consumer *consumer, uint64_t offset, const char *text) {
    struct record record;
    OK(stonelog_consumer_wait(consumer, STONELOG_FOREVER, INTO(record)));
    return record_is(record, offset, text);
}

static bool is_at(stonelog_consumer *consumer, uint64_t committed, uint64_t lag) {
    uint64_t found[2];
    OK(stonelog_consumer_position(consumer, &found[0], &found[1], &error));
    return found[0] == committed && found[1] == lag;
}

TEST(a_consumer_resumes_at_its_commit) {
    stonelog_log *log = open_log(NULL);
    append_letters(log, "abc");
    stonelog_log_free(log);
    for (int is_read_only = 0; is_read_only <= 1; is_read_only++) {
        log = open_log(OPTIONS(STONELOG_OPT_READ_ONLY, is_read_only));
        stonelog_consumer *consumer = open_consumer(log), *rival = open_consumer(log);
        CHECK(is_at(consumer, 0, 3) && reads(consumer, 0, "a") && reads(consumer, 1, "b"));
        FAILS(INVALID, "only up to 2", stonelog_consumer_commit(consumer, 3, &error));
        OK(stonelog_consumer_commit(consumer, 1, &error));
        FAILS(STALE_COMMIT, "billing", stonelog_consumer_commit(rival, 0, &error));
        stonelog_log_free(log);
        stonelog_consumer_free(rival);
        stonelog_consumer_free(consumer);

        log = open_log(OPTIONS(STONELOG_OPT_READ_ONLY, is_read_only));
        consumer = open_consumer(log);
        CHECK(is_at(consumer, 1, 2) && reads(consumer, 1, "b"));
        OK(stonelog_consumer_remove(consumer, &error));
        OK(stonelog_consumer_commit(consumer, 2, &error));
        OK(stonelog_consumer_remove(consumer, &error));
        stonelog_consumer_free(consumer);
        stonelog_log_free(log);
    }
}

TEST(a_consumer_holds_its_records_or_hears_of_their_removal) {
    stonelog_log *log = open_log(NULL);
    stonelog_consumer *consumer = open_consumer(log);
    append_letters(log, "abcd");
    OK(stonelog_consumer_seek(consumer, 1, &error));
    OK(stonelog_consumer_commit(consumer, 1, &error));
    OK(stonelog_consumer_hold(consumer, true, &error));
    FAILS(HELD_BACK, "billing", stonelog_log_truncate_front(log, 3, &error));
    OK(stonelog_consumer_hold(consumer, false, &error));
    OK(stonelog_log_truncate_front(log, 3, &error));
    FAILS(REMOVED, "offset 1", stonelog_consumer_wait(consumer, 0, NULL, NULL, NULL, &error));
    CHECK(reads(consumer, 3, "d"));
    GIVES(NONE, stonelog_consumer_wait(consumer, 0, NULL, NULL, NULL, &error));
    OK(stonelog_consumer_seek(consumer, 9, &error));
    FAILS(BEYOND_END, "9", stonelog_consumer_wait(consumer, 0, NULL, NULL, NULL, &error));
    FAILS(BEYOND_END, "9", stonelog_consumer_commit(consumer, 9, &error));
    stonelog_consumer_free(consumer);
    stonelog_log_free(log);
}

TEST(a_late_commit_does_not_cover_records_that_reuse_its_offsets) {
    stonelog_log *log = open_log(NULL);
    stonelog_consumer *consumer = open_consumer(log);
    append_letters(log, "ab");
    CHECK(reads(consumer, 0, "a") && reads(consumer, 1, "b"));
    OK(stonelog_log_truncate_back(log, 1, &error));
    append_letters(log, "BC");
    OK(stonelog_consumer_commit(consumer, 2, &error));
    stonelog_consumer_free(consumer);

    consumer = open_consumer(log);
    int result = stonelog_consumer_wait(consumer, 0, NULL, NULL, NULL, &error);
    CHECK(stonelog_error_next_offset(error) == 1);
    FAILS(POSITION_MISMATCH, "cannot continue", result);
    OK(stonelog_consumer_seek(consumer, 1, &error));
    CHECK(reads(consumer, 1, "B"));
    OK(stonelog_consumer_commit(consumer, 2, &error));
    CHECK(is_at(consumer, 2, 1));
    stonelog_consumer_free(consumer);
    stonelog_log_free(log);
}
