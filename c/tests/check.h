/* What the tests in C share. Each test runs in its own process, in an empty directory. */
#ifndef CHECK_H
#define CHECK_H

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <stonelog.h>

void add_test(const char *name, void (*run)(void));

#define TEST(name)                                                                                 \
    static void name(void);                                                                        \
    __attribute__((constructor)) static void add_##name(void) { add_test(#name, name); }           \
    static void name(void)

/* Two tests: with a shared queue, and with another. `SHARING` is the pair for OPTIONS. */
#define QUEUE_TEST(name)                                                                           \
    static void name(bool is_shared);                                                              \
    TEST(name##_unshared) { name(false); }                                                         \
    TEST(name##_shared) { name(true); }                                                            \
    static void name(bool is_shared)
#define SHARING STONELOG_OPT_SHARED, is_shared
/* Two pairs for OPTIONS. */
#define INTERVAL(ms)                                                                               \
    STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_INTERVAL, STONELOG_OPT_SYNC_INTERVAL_MS, ms

/* Each call in OK, GIVES and FAILS gets `&error`. */
extern __thread stonelog_error *error;

__attribute__((noreturn)) void fail(const char *file, int line, const char *what);
void check_result(const char *file, int line, int result, int expected, const char *words);

#define CHECK(condition) ((condition) ? (void)0 : fail(__FILE__, __LINE__, #condition))
#define OK(call) check_result(__FILE__, __LINE__, call, STONELOG_OK, NULL)
#define GIVES(name, call) check_result(__FILE__, __LINE__, call, STONELOG_##name, NULL)
#define FAILS(name, words, call) check_result(__FILE__, __LINE__, call, STONELOG_ERR_##name, words)

/* Pairs of an option and its value. The result is valid until the next use. */
#define OPTIONS(...) options_of((const int64_t[]){__VA_ARGS__, 0})
stonelog_options *options_of(const int64_t *pairs);

struct record {
    uint64_t offset;
    const void *data;
    size_t length;
};
#define INTO(record) &(record).offset, &(record).data, &(record).length, &error
bool record_is(struct record record, uint64_t offset, const char *text);

struct batch {
    uint64_t first;
    const void *const *data;
    const size_t *lengths;
    size_t count;
};
#define INTO_BATCH(batch) &(batch).first, &(batch).data, &(batch).lengths, &(batch).count, &error
/* Whether it has one record for each letter. */
bool batch_is(struct batch batch, uint64_t first, const char *letters);

stonelog_log *open_log(const stonelog_options *options);
uint64_t append(stonelog_log *log, const char *text);
/* One record for each letter. */
void append_letters(stonelog_log *log, const char *letters);
/* The same, as one batch. */
void append_batch(stonelog_log *log, const char *letters);
bool has_offsets(stonelog_log *log, uint64_t first, uint64_t durable_end, uint64_t end);

stonelog_queue *open_queue(const stonelog_options *options);
uint64_t push(stonelog_queue *queue, const char *text, const stonelog_options *options);
/* Waits for a job, which must be this one. */
stonelog_job *take(stonelog_queue *queue, const char *text, uint32_t attempts);
bool job_is(const stonelog_job *job, const char *text, uint32_t attempts);
void finish(stonelog_job *job);
int64_t stat_of(stonelog_queue *queue, size_t index);

pthread_t start(void *(*run)(void *), void *argument);
void join(pthread_t thread);
/* Makes it likely that other threads are waiting. No result may depend on that. */
void let_others_run(void);

#endif
