/* The steps of benches/calls/run in C. benches/calls/steps.py explains the numbers. */

#include <stdio.h>
#include <stdlib.h>
#include <stonelog.h>
#include <time.h>

enum { BATCH = 50, WRITES = 100, READS = 5000, CUTS = 10 };

static uint64_t filled;
static const void *records[BATCH];
static size_t lengths[BATCH];

static stonelog_error *error;
static const void *data;
static size_t length;

static int checked(int result) {
    if (result < 0) {
        fprintf(stderr, "%s\n", stonelog_error_message(error));
        exit(1);
    }
    return result;
}

/* Prints the processor time since the last call, unless the step has no name. */
static void lap(const char *step) {
    static clock_t begun;
    if (step) printf("%s\t%f\n", step, (double)(clock() - begun) / CLOCKS_PER_SEC);
    begun = clock();
}

static void write_log(stonelog_log *log) {
    lap(nullptr);
    for (uint64_t i = 0; i < filled / BATCH; i++)
        checked(stonelog_log_append_batch(log, records, lengths, BATCH, nullptr, &error));
    lap("append batches");
    for (int i = 0; i < WRITES; i++)
        checked(stonelog_log_append(log, records[0], lengths[0], nullptr, &error));
    lap("append");
}

static void read_log(stonelog_log *log) {
    stonelog_reader *reader;
    lap(nullptr);
    checked(stonelog_reader_open(log, 0, &reader, &error));
    while (checked(stonelog_reader_next(reader, nullptr, &data, &length, &error)) == STONELOG_OK) {}
    stonelog_reader_free(reader);
    lap("scan");
    for (uint64_t i = 0; i < READS; i++) {
        stonelog_record *record;
        checked(stonelog_log_read(log, i * 7919 % filled, &record, &data, &length, &error));
        stonelog_record_free(record);
    }
    lap("read");
    for (uint64_t i = 0; i < READS; i++) {
        checked(stonelog_reader_open(log, i * 7919 % filled, &reader, &error));
        checked(stonelog_reader_next(reader, nullptr, &data, &length, &error));
        stonelog_reader_free(reader);
    }
    lap("first record of a range");
}

static void consume_and_cut(stonelog_log *log) {
    stonelog_consumer *consumer;
    checked(stonelog_consumer_open(log, "reader", &consumer, &error));
    lap(nullptr);
    for (uint64_t i = 1; i <= WRITES; i++) {
        checked(stonelog_consumer_wait(consumer, 0, nullptr, &data, &length, &error));
        checked(stonelog_consumer_commit(consumer, i, &error));
    }
    lap("commit a consumer");
    while (checked(stonelog_consumer_wait(consumer, 0, nullptr, &data, &length, &error)) == STONELOG_OK) {}
    lap("follow");
    checked(stonelog_consumer_remove(consumer, &error));
    stonelog_consumer_free(consumer);
    lap(nullptr);
    for (uint64_t cut = 1; cut <= CUTS; cut++)
        checked(stonelog_log_truncate_back(log, filled + WRITES - 2 * cut, &error));
    lap("truncate the back");
    for (uint64_t cut = 1; cut <= CUTS; cut++)
        checked(stonelog_log_truncate_front(log, cut * filled / CUTS, &error));
    lap("truncate the front");
}

static void push(stonelog_queue *queue) {
    lap(nullptr);
    for (uint64_t i = 0; i < filled / BATCH; i++)
        checked(stonelog_queue_push_batch(queue, records, lengths, BATCH, nullptr, nullptr, &error));
    lap("push batches");
    for (int i = 0; i < WRITES; i++)
        checked(stonelog_queue_push(queue, records[0], lengths[0], nullptr, nullptr, nullptr, &error));
    lap("push");
}

static void finish(stonelog_queue *queue, size_t most) {
    stonelog_job *jobs[BATCH];
    size_t count;
    checked(stonelog_queue_take_batch(queue, most, 16 << 20, 0, jobs, &count, &error));
    checked(stonelog_queue_ack_batch(queue, jobs, count, &error));
    for (size_t i = 0; i < count; i++) stonelog_job_free(jobs[i]);
}

static void work(stonelog_queue *queue) {
    int64_t waiting;
    stonelog_list *list;
    lap(nullptr);
    for (int i = 0; i < WRITES; i++) checked(stonelog_queue_stats(queue, &waiting, 1, &error));
    lap("count jobs");
    checked(stonelog_list_open(queue, STONELOG_JOBS_ALL, &list, &error));
    while (checked(stonelog_list_next(list, nullptr, nullptr, &data, &length, nullptr, &error)) == STONELOG_OK) {}
    stonelog_list_free(list);
    lap("list jobs");
    for (int i = 0; i < WRITES; i++) finish(queue, 1);
    lap("take and acknowledge");
    for (uint64_t i = 0; i < filled / BATCH / 2; i++) finish(queue, BATCH);
    lap("take and acknowledge batches");
}

static void with_log(void (*use)(stonelog_log *)) {
    stonelog_log *log;
    checked(stonelog_log_open("log", nullptr, &log, &error));
    if (use) use(log);
    checked(stonelog_log_close(log, &error));
    stonelog_log_free(log);
    lap(use ? nullptr : "open a log");
}

static void with_queue(void (*use)(stonelog_queue *)) {
    stonelog_queue *queue;
    checked(stonelog_queue_open("queue", nullptr, &queue, &error));
    if (use) use(queue);
    checked(stonelog_queue_close(queue, &error));
    stonelog_queue_free(queue);
    lap(use ? nullptr : "open a queue");
}

int main(int count, char **words) {
    if (count != 3) return 2;
    filled = strtoull(words[1], nullptr, 10) / BATCH * BATCH;
    for (int i = 0; i < BATCH; i++) {
        lengths[i] = strtoull(words[2], nullptr, 10);
        records[i] = calloc(1, lengths[i]);
    }
    with_log(write_log);
    with_log(nullptr);
    with_log(read_log);
    with_log(consume_and_cut);
    with_queue(push);
    with_queue(nullptr);
    with_queue(work);
}
