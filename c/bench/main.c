/* Runs one workload, and prints its records a second and the process's status. rust.rs does the
 * same. The first half of each workload is not timed: SQLite is slower while its WAL grows. */
#define _POSIX_C_SOURCE 200809L

#include "subject.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { WRITES = 2000, SCANNED_RECORDS = 500000, SCANS = 10 };

static unsigned char record[RECORD_BYTES];

static double seconds_of(void (*work)(const void *), int times) {
    struct timespec start, end;
    clock_gettime(CLOCK_MONOTONIC, &start);
    for (int i = 0; i < times; i++)
        work(record);
    clock_gettime(CLOCK_MONOTONIC, &end);
    return (double)(end.tv_sec - start.tv_sec) + (double)(end.tv_nsec - start.tv_nsec) / 1e9;
}

static double rate_of(void (*work)(const void *), int times) {
    seconds_of(work, times);
    return times / seconds_of(work, times);
}

static void checked_scan(const void *unused) {
    (void)unused;
    if (scan() != SCANNED_RECORDS)
        abort();
}

static double run(const char *workload) {
    if (strcmp(workload, "push") == 0) {
        open_queue();
        return rate_of(push, WRITES);
    }
    open_log();
    if (strcmp(workload, "append") == 0)
        return rate_of(append, WRITES);
    seconds_of(append_batch, SCANNED_RECORDS / BATCH_RECORDS);
    return rate_of(checked_scan, SCANS) * SCANNED_RECORDS;
}

int main(int argc, char **argv) {
    if (argc != 2)
        return 2;
    memset(record, 1, sizeof record);
    printf("Rate: %.0f\n", run(argv[1]));
    FILE *status = fopen("/proc/self/status", "r");
    if (!status)
        return 1;
    for (char line[256]; fgets(line, sizeof line, status);)
        fputs(line, stdout);
    return fclose(status);
}
