/* SQLite at its fastest for one durable writer: WAL, an exclusive lock, no mutex, a memory map and
 * prepared statements. Its queue is the same table as its log, with no further index. */
#include "subject.h"

#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>

static sqlite3 *database;
static sqlite3_stmt *insert, *select_all;

static int check(int result) {
    if (result == SQLITE_OK || result == SQLITE_ROW || result == SQLITE_DONE)
        return result;
    fprintf(stderr, "%s\n", sqlite3_errmsg(database));
    exit(1);
}

static void execute(const char *sql) { check(sqlite3_exec(database, sql, NULL, NULL, NULL)); }

static void open_with(const char *page_size_pragma) {
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX;
    check(sqlite3_open_v2("log.sqlite", &database, flags, NULL));
    execute(page_size_pragma);
    execute("pragma locking_mode = exclusive; pragma journal_mode = wal;"
            "pragma synchronous = full; pragma mmap_size = 1000000000;"
            "create table log (number integer primary key, data blob not null)");
    check(sqlite3_prepare_v2(database, "insert into log (data) values (?)", -1, &insert, NULL));
    check(sqlite3_prepare_v2(database, "select data from log order by number", -1, &select_all,
                             NULL));
}

void open_log(void) { open_with("pragma page_size = 4096"); }

void append(const void *record) {
    check(sqlite3_bind_blob(insert, 1, record, RECORD_BYTES, SQLITE_STATIC));
    check(sqlite3_step(insert));
    check(sqlite3_reset(insert));
}

void append_batch(const void *record) {
    execute("begin");
    for (int i = 0; i < BATCH_RECORDS; i++)
        append(record);
    execute("commit");
}

uint64_t scan(void) {
    uint64_t sum = 0;
    while (check(sqlite3_step(select_all)) == SQLITE_ROW) {
        const unsigned char *data = sqlite3_column_blob(select_all, 0);
        sum += data[sqlite3_column_bytes(select_all, 0) - 1];
    }
    check(sqlite3_reset(select_all));
    return sum;
}

/* A commit writes whole pages, so small ones suit single jobs. */
void open_queue(void) { open_with("pragma page_size = 1024"); }

void push(const void *job) { append(job); }
