/* Appending, reading and truncating. */
#include "../check.h"

TEST(records_survive_a_reopening) {
    stonelog_log *log = open_log(NULL);
    CHECK(append(log, "one") == 0);
    const void *data[] = {NULL, "t\0o"};
    const size_t lengths[] = {0, 3};
    uint64_t first = 0;
    OK(stonelog_log_append_batch(log, data, lengths, 2, &first, &error));
    CHECK(first == 1);
    OK(stonelog_log_append_batch(log, NULL, NULL, 0, &first, &error));
    CHECK(first == 3);
    OK(stonelog_log_close(log, &error));
    OK(stonelog_log_close(log, &error));
    FAILS(CLOSED, "closed", stonelog_log_append(log, "x", 1, NULL, &error));
    stonelog_log_free(log);

    log = open_log(NULL);
    stonelog_reader *reader = NULL;
    struct record record;
    OK(stonelog_reader_open(log, 0, &reader, &error));
    OK(stonelog_reader_next(reader, INTO(record)));
    CHECK(record_is(record, 0, "one"));
    OK(stonelog_reader_next(reader, INTO(record)));
    CHECK(record_is(record, 1, ""));
    OK(stonelog_reader_next(reader, INTO(record)));
    CHECK(record.length == 3 && memcmp(record.data, "t\0o", 3) == 0);
    GIVES(NONE, stonelog_reader_next(reader, INTO(record)));
    GIVES(NONE, stonelog_reader_wait(reader, 1, INTO(record)));
    CHECK(record.offset == 2 && record.length == 3);
    append(log, "later");
    OK(stonelog_reader_next(reader, INTO(record)));
    CHECK(record_is(record, 3, "later"));
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

TEST(a_record_is_readable_after_its_sync) {
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_MANUAL));
    stonelog_record *record = NULL;
    append(log, "one");
    OK(stonelog_log_flush(log, &error));
    CHECK(has_offsets(log, 0, 0, 1));
    FAILS(BEYOND_END, "stonelog_log_sync", stonelog_log_read(log, 0, &record, NULL, NULL, &error));
    CHECK(!record);
    OK(stonelog_log_sync(log, &error));
    CHECK(has_offsets(log, 0, 1, 1));
    stonelog_log_free(log);
}

TEST(records_and_readers_outlive_their_log) {
    for (int is_buffered = 0; is_buffered <= 1; is_buffered++) {
        stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_BUFFERED_READS, is_buffered));
        stonelog_record *owner = NULL;
        stonelog_reader *reader = NULL;
        struct record read = {0}, followed;
        append(log, "kept");
        OK(stonelog_log_read(log, 0, &owner, &read.data, &read.length, &error));
        OK(stonelog_reader_open(log, 0, &reader, &error));
        stonelog_log_free(log);
        OK(stonelog_reader_wait(reader, 0, INTO(followed)));

        log = open_log(NULL);
        OK(stonelog_log_truncate_back(log, 0, &error));
        append(log, "over");
        OK(stonelog_log_truncate_back(log, 0, &error));
        stonelog_log_free(log);
        CHECK(record_is(followed, 0, "kept"));
        stonelog_reader_free(reader);
        CHECK(record_is(read, 0, "kept"));
        stonelog_record_free(owner);
    }
}

TEST(a_reader_reports_each_truncation) {
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_RETAIN_RECORDS, 4));
    stonelog_reader *reader = NULL;
    struct record record;
    append_letters(log, "abcdef");
    OK(stonelog_reader_open(log, 0, &reader, &error));
    OK(stonelog_log_retain(log, &error));
    CHECK(has_offsets(log, 2, 6, 6));
    OK(stonelog_log_truncate_front(log, 3, &error));
    int result = stonelog_reader_next(reader, INTO(record));
    CHECK(stonelog_error_next_offset(error) == 3);
    FAILS(REMOVED, "offset 3", result);
    OK(stonelog_reader_next(reader, INTO(record)));
    CHECK(record_is(record, 3, "d"));
    OK(stonelog_reader_next(reader, INTO(record)));

    OK(stonelog_log_truncate_back(log, 4, &error));
    append_letters(log, "EF");
    result = stonelog_reader_wait(reader, 0, INTO(record));
    CHECK(stonelog_error_next_offset(error) == 4);
    FAILS(TRUNCATED, "offset 4", result);
    FAILS(BEYOND_END, "99", stonelog_log_truncate_front(log, 99, &error));
    stonelog_reader_free(reader);
    stonelog_log_free(log);
}

TEST(only_one_handle_writes) {
    stonelog_log *other = NULL;
    FAILS(NOT_FOUND, "no log",
          stonelog_log_open("log", OPTIONS(STONELOG_OPT_READ_ONLY, 1), &other, &error));
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_MAX_RECORD_BYTES, 3));
    FAILS(TOO_LARGE, "STONELOG_OPT_MAX_RECORD_BYTES",
          stonelog_log_append(log, "four", 4, NULL, &error));
    FAILS(LOCKED, "STONELOG_OPT_LOCK_TIMEOUT_MS", stonelog_log_open("log", NULL, &other, &error));
    other = open_log(OPTIONS(STONELOG_OPT_READ_ONLY, 1));
    FAILS(READ_ONLY, "read-only", stonelog_log_append(other, "x", 1, NULL, &error));
    append(log, "one");
    stonelog_log_free(log);
    CHECK(has_offsets(other, 0, 0, 0));
    OK(stonelog_log_refresh(other, &error));
    CHECK(has_offsets(other, 0, 1, 1));

    stonelog_queue *queue = NULL;
    FAILS(NOT_A_QUEUE, "as a queue", stonelog_queue_open("log", NULL, &queue, &error));
    CHECK(rename("log", "moved") == 0);
    stonelog_log_free(open_log(NULL));
    FAILS(REPLACED, "again", stonelog_log_refresh(other, &error));
    stonelog_log_free(other);
}

TEST(a_path_is_bytes_and_an_error_has_its_errno) {
    stonelog_log *log = NULL, *inner = NULL;
    OK(stonelog_log_open("caf\xe9", NULL, &log, &error));
    int result = stonelog_log_open("caf\xe9/MANIFEST/log", NULL, &inner, &error);
    CHECK(stonelog_error_errno(error) == ENOTDIR && stonelog_error_next_offset(error) == -1);
    FAILS(IO, "MANIFEST", result);
    stonelog_log_free(log);
}
