/* Whole batches, and the time and the batch of each record. */
#include "../check.h"

#include <glob.h>
#include <time.h>

static int64_t now_ms(void) {
    struct timespec now;
    CHECK(clock_gettime(CLOCK_REALTIME, &now) == 0);
    return ((int64_t)now.tv_sec * 1000) + (now.tv_nsec / 1000000);
}

static stonelog_log *open_ledger(const stonelog_options *options) {
    stonelog_log *log = open_log(options);
    append_batch(log, "ab");
    append(log, "c");
    append_batch(log, "def");
    return log;
}

static stonelog_reader *open_reader(stonelog_log *log, uint64_t offset) {
    stonelog_reader *reader = NULL;
    OK(stonelog_reader_open(log, offset, &reader, &error));
    return reader;
}

static bool gives(stonelog_reader *reader, uint64_t first, const char *letters) {
    struct batch batch;
    OK(stonelog_reader_next_batch(reader, INTO_BATCH(batch)));
    return batch_is(batch, first, letters);
}

TEST(a_reader_tells_the_end_of_a_batch_and_the_time) {
    stonelog_log *log = open_log(NULL);
    int64_t before = now_ms();
    append_batch(log, "ab");
    int64_t between = now_ms();
    while (now_ms() == between)
        continue;
    append(log, "c");
    for (int waits = 0; waits <= 1; waits++) {
        stonelog_reader *reader = open_reader(log, 0);
        GIVES(NONE, stonelog_reader_last_record(reader, NULL, NULL, &error));
        for (uint64_t offset = 0; offset < 3; offset++) {
            struct record record;
            bool ends_batch = false;
            int64_t time_ms = 0;
            OK(waits ? stonelog_reader_wait(reader, 0, INTO(record))
                     : stonelog_reader_next(reader, INTO(record)));
            OK(stonelog_reader_last_record(reader, &ends_batch, &time_ms, &error));
            CHECK(*(const char *)record.data == "abc"[offset] && ends_batch == (offset > 0));
            CHECK(before <= time_ms && time_ms <= now_ms() && (time_ms > between) == (offset == 2));
        }
        stonelog_reader_free(reader);
    }
    stonelog_log_free(log);
}

static void *append_later(void *log) {
    let_others_run();
    append_batch(log, "gh");
    return NULL;
}

TEST(a_reader_gives_whole_batches_and_waits_for_more) {
    stonelog_log *log = open_ledger(NULL);
    stonelog_reader *reader = open_reader(log, 0);
    struct batch batch = {0};
    CHECK(gives(reader, 0, "ab") && gives(reader, 2, "c") && gives(reader, 3, "def"));
    GIVES(NONE, stonelog_reader_next_batch(reader, INTO_BATCH(batch)));
    GIVES(NONE, stonelog_reader_wait_batch(reader, 1, INTO_BATCH(batch)));
    FAILS(INVALID, "-1", stonelog_reader_wait_batch(reader, -1, INTO_BATCH(batch)));
    CHECK(!batch.data && batch.count == 0);

    pthread_t writer = start(append_later, log);
    OK(stonelog_reader_wait_batch(reader, STONELOG_FOREVER, INTO_BATCH(batch)));
    join(writer);
    OK(stonelog_log_append_batch(log, batch.data, batch.lengths, batch.count, NULL, &error));
    CHECK(batch_is(batch, 6, "gh"));
    append(log, "");
    CHECK(gives(reader, 8, "gh"));
    OK(stonelog_reader_next_batch(reader, INTO_BATCH(batch)));
    stonelog_log_free(log);
    CHECK(batch.count == 1 && batch.lengths[0] == 0 && batch.data[0]);
    stonelog_reader_free(reader);
}

TEST(a_reader_inside_a_batch_passes_its_rest) {
    stonelog_log *log = open_ledger(NULL);
    stonelog_reader *reader = open_reader(log, 0);
    OK(stonelog_reader_next(reader, NULL, NULL, NULL, &error));
    int result = stonelog_reader_next_batch(reader, NULL, NULL, NULL, NULL, &error);
    CHECK(stonelog_error_next_offset(error) == 2);
    FAILS(INCOMPLETE_BATCH, "1..2", result);
    CHECK(gives(reader, 2, "c"));
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

TEST(a_truncation_cuts_a_batch_and_retention_does_not) {
    stonelog_log *log = open_ledger(OPTIONS(STONELOG_OPT_RETAIN_RECORDS, 2));
    stonelog_reader *reader = open_reader(log, 0);
    OK(stonelog_log_retain(log, &error));
    CHECK(has_offsets(log, 3, 6, 6));
    OK(stonelog_log_truncate_back(log, 5, &error));
    append(log, "F");
    FAILS(REMOVED, "offset 0", stonelog_reader_next_batch(reader, NULL, NULL, NULL, NULL, &error));
    CHECK(gives(reader, 3, "de") && gives(reader, 5, "F"));
    OK(stonelog_log_truncate_back(log, 5, &error));
    append(log, "G");
    FAILS(TRUNCATED, "offset 5",
          stonelog_reader_wait_batch(reader, 0, NULL, NULL, NULL, NULL, &error));
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

static void damage_record(const char *text) {
    static char content[8192];
    glob_t stores;
    CHECK(glob("log/*.store", 0, NULL, &stores) == 0);
    FILE *store = fopen(stores.gl_pathv[0], "r+");
    CHECK(store);
    size_t length = fread(content, 1, sizeof content, store);
    const char *found = memmem(content, length, text, strlen(text));
    CHECK(found && fseek(store, found - content, SEEK_SET) == 0);
    CHECK(fputs("????", store) >= 0 && fclose(store) == 0);
    globfree(&stores);
}

TEST(a_lost_record_costs_its_whole_batch) {
    stonelog_log *log = open_ledger(NULL);
    const void *data[] = {"the debit", "the credit"};
    const size_t lengths[] = {9, 10};
    OK(stonelog_log_append_batch(log, data, lengths, 2, NULL, &error));
    append_batch(log, "ij");
    stonelog_log_free(log);
    damage_record("the debit");
    CHECK(unlink("log/MANIFEST") == 0);

    log = open_log(OPTIONS(STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_ACCEPT_LOSS));
    stonelog_reader *reader = open_reader(log, 3);
    CHECK(gives(reader, 3, "def"));
    int result = stonelog_reader_next_batch(reader, NULL, NULL, NULL, NULL, &error);
    CHECK(stonelog_error_next_offset(error) == 8);
    FAILS(INCOMPLETE_BATCH, "6..8", result);
    CHECK(gives(reader, 8, "ij"));
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

TEST(a_consumer_commits_between_two_batches) {
    int64_t before = now_ms();
    stonelog_log *log = open_ledger(NULL);
    const char *batches[] = {"ab", "c", "def"};
    uint64_t first = 0;
    for (int i = 0; i < 3; i++) {
        stonelog_consumer *consumer = NULL;
        struct batch batch;
        bool ends_batch = false;
        int64_t time_ms = 0;
        OK(stonelog_consumer_open(log, "projection", &consumer, &error));
        GIVES(NONE, stonelog_consumer_last_record(consumer, NULL, NULL, &error));
        OK(stonelog_consumer_wait_batch(consumer, 0, INTO_BATCH(batch)));
        OK(stonelog_consumer_last_record(consumer, &ends_batch, &time_ms, &error));
        CHECK(batch_is(batch, first, batches[i]) && ends_batch);
        CHECK(before <= time_ms && time_ms <= now_ms());
        first += batch.count;
        OK(stonelog_consumer_commit(consumer, first, &error));
        OK(stonelog_consumer_seek(consumer, 0, &error));
        GIVES(NONE, stonelog_consumer_last_record(consumer, NULL, NULL, &error));
        stonelog_consumer_free(consumer);
    }
    stonelog_log_free(log);
}
