/* Damage, repairs and their report. */
#include "../check.h"

#include <glob.h>

static uint32_t flags_of(stonelog_log *log, const char *words) {
    uint32_t flags = UINT32_MAX;
    const char *text = "";
    OK(stonelog_log_recovery(log, &flags, &text, &error));
    CHECK(strstr(text, words));
    return flags;
}

static void make_log_and_delete_its_second_store(void) {
    static const char record[500];
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_SEGMENT_BYTES, 4096));
    CHECK(flags_of(log, "a new log") == STONELOG_RECOVERY_CREATED);
    GIVES(NONE, stonelog_log_lost_range(log, 0, NULL, NULL, &error));
    for (int i = 0; i < 40; i++)
        OK(stonelog_log_append(log, record, sizeof record, NULL, &error));
    stonelog_log_free(log);
    glob_t stores;
    CHECK(glob("log/*.store", 0, NULL, &stores) == 0 && stores.gl_pathc > 3);
    CHECK(unlink(stores.gl_pathv[1]) == 0);
    globfree(&stores);
}

TEST(a_repair_is_reported_until_it_is_acknowledged) {
    make_log_and_delete_its_second_store();
    stonelog_log *log = NULL;
    FAILS(DAMAGED, "log-repair", stonelog_log_open("log", NULL, &log, &error));
    stonelog_log_free(open_log(OPTIONS(STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_ACCEPT_LOSS)));
    log = open_log(NULL);
    CHECK(flags_of(log, "repair") == (STONELOG_RECOVERY_REPAIRED | STONELOG_RECOVERY_LOST_RECORDS));
    uint64_t first = 0, end = 0;
    OK(stonelog_log_lost_range(log, 0, &first, &end, &error));
    GIVES(NONE, stonelog_log_lost_range(log, 1, &first, &end, &error));
    CHECK(first > 0 && end > first + 1);

    stonelog_reader *reader = NULL;
    struct record record;
    OK(stonelog_reader_open(log, first - 1, &reader, &error));
    OK(stonelog_reader_next(reader, INTO(record)));
    FAILS(LOST, "a reader does", stonelog_reader_next(reader, INTO(record)));
    OK(stonelog_reader_next(reader, INTO(record)));
    CHECK(record.offset == end);
    stonelog_reader_free(reader);

    OK(stonelog_log_acknowledge_repair(log, &error));
    stonelog_log_free(log);
    log = open_log(NULL);
    CHECK(flags_of(log, "closed cleanly") == 0);
    stonelog_log_free(log);
}

TEST(a_lost_manifest_costs_the_consumers) {
    stonelog_log *log = open_log(NULL);
    append(log, "one");
    stonelog_log_free(log);
    CHECK(unlink("log/MANIFEST") == 0);
    log = open_log(OPTIONS(STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_ACCEPT_LOSS));
    uint32_t losses = STONELOG_RECOVERY_LOST_CONSUMERS | STONELOG_RECOVERY_LOST_RECORDS;
    CHECK((flags_of(log, "repair") & losses) == STONELOG_RECOVERY_LOST_CONSUMERS);
    stonelog_log_free(log);
}
