/* Stonelog with its defaults: each write is durable, and each read verifies a checksum. */
#include "subject.h"

#include <stdio.h>
#include <stdlib.h>
#include <stonelog.h>

static stonelog_log *records;
static stonelog_queue *queue;
static stonelog_error *error;

static int check(int result) {
    if (result >= 0)
        return result;
    fprintf(stderr, "%s\n", stonelog_error_message(error));
    exit(1);
}

void open_log(void) { check(stonelog_log_open("log", NULL, &records, &error)); }

void append(const void *record) {
    check(stonelog_log_append(records, record, RECORD_BYTES, NULL, &error));
}

void append_batch(const void *record) {
    const void *data[BATCH_RECORDS];
    size_t lengths[BATCH_RECORDS];
    for (int i = 0; i < BATCH_RECORDS; i++) {
        data[i] = record;
        lengths[i] = RECORD_BYTES;
    }
    check(stonelog_log_append_batch(records, data, lengths, BATCH_RECORDS, NULL, &error));
}

uint64_t scan(void) {
    stonelog_reader *reader = NULL;
    const void *data = NULL;
    size_t length = 0;
    uint64_t sum = 0;
    check(stonelog_reader_open(records, 0, &reader, &error));
    while (check(stonelog_reader_next(reader, NULL, &data, &length, &error)) == STONELOG_OK)
        sum += ((const unsigned char *)data)[length - 1];
    stonelog_reader_free(reader);
    return sum;
}

void open_queue(void) { check(stonelog_queue_open("queue", NULL, &queue, &error)); }

void push(const void *job) {
    check(stonelog_queue_push(queue, job, RECORD_BYTES, NULL, NULL, NULL, &error));
}
