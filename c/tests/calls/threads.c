/* Handles that threads share, and calls that wake other threads. */
#include "../check.h"

#include <semaphore.h>

enum { THREADS = 4, EACH = 50, ALL = THREADS * EACH };

static void run_in_threads(void *(*run)(void *), void *argument) {
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++)
        threads[i] = start(run, argument);
    for (int i = 0; i < THREADS; i++)
        join(threads[i]);
}

static void *append_and_read(void *log) {
    for (int i = 0; i < EACH; i++) {
        char text[64];
        snprintf(text, sizeof text, "%d of thread %d", i, gettid());
        stonelog_record *owner = NULL;
        struct record read = {0};
        OK(stonelog_log_read(log, append(log, text), &owner, &read.data, &read.length, &error));
        CHECK(record_is(read, 0, text));
        stonelog_record_free(owner);
        OK(stonelog_log_sync(log, &error));
        OK(stonelog_log_retain(log, &error));
    }
    return NULL;
}

static sem_t has_read_all;

static void *consume_until_closed(void *consumer) {
    struct record record;
    for (uint64_t offset = 0; offset < ALL; offset++) {
        OK(stonelog_consumer_wait(consumer, STONELOG_FOREVER, INTO(record)));
        CHECK(record.offset == offset);
    }
    sem_post(&has_read_all);
    FAILS(CLOSED, "closed", stonelog_consumer_wait(consumer, STONELOG_FOREVER, INTO(record)));
    return NULL;
}

static void *commit_all(void *consumer) {
    OK(stonelog_consumer_hold(consumer, true, &error));
    OK(stonelog_consumer_commit(consumer, ALL, &error));
    return NULL;
}

TEST(threads_append_and_commit_while_consumers_wait) {
    stonelog_log *logs[2];
    stonelog_consumer *consumers[2];
    pthread_t threads[2];
    sem_init(&has_read_all, 0, 0);
    for (int i = 0; i < 2; i++) {
        logs[i] = open_log(OPTIONS(STONELOG_OPT_READ_ONLY, i));
        OK(stonelog_consumer_open(logs[i], i ? "outside" : "inside", &consumers[i], &error));
        threads[i] = start(consume_until_closed, consumers[i]);
    }
    run_in_threads(append_and_read, logs[0]);
    sem_wait(&has_read_all);
    sem_wait(&has_read_all);
    let_others_run();
    for (int i = 0; i < 2; i++) {
        run_in_threads(commit_all, consumers[i]);
        stonelog_log_free(logs[i]);
        join(threads[i]);
        stonelog_consumer_free(consumers[i]);
    }
}

static int runs_by_id[ALL];

static void *push_and_work(void *queue) {
    for (int i = 0; i < EACH; i++) {
        uint64_t id = ALL;
        push(queue, "job", NULL);
        stonelog_job *job = take(queue, "job", 1);
        OK(stonelog_job_get(job, &id, NULL, NULL, NULL, &error));
        CHECK(id < ALL && stat_of(queue, STONELOG_STAT_RUNNING) >= 1);
        __atomic_add_fetch(&runs_by_id[id], 1, __ATOMIC_SEQ_CST);
        finish(job);
    }
    return NULL;
}

QUEUE_TEST(threads_get_each_job_once) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    run_in_threads(push_and_work, queue);
    for (int id = 0; id < ALL; id++)
        CHECK(runs_by_id[id] == 1);
    stonelog_queue_free(queue);
}

static void *take_until_stopped(void *queue) {
    stonelog_job *job = NULL;
    size_t count = 0;
    GIVES(STOPPED, stonelog_queue_take(queue, STONELOG_FOREVER, &job, &error));
    GIVES(STOPPED, stonelog_queue_borrow_batch(queue, 1, 1, 0, &job, &count, &error));
    return NULL;
}

static void *take_until_closed(void *queue) {
    stonelog_job *job = NULL;
    FAILS(CLOSED, "closed", stonelog_queue_take(queue, STONELOG_FOREVER, &job, &error));
    return NULL;
}

QUEUE_TEST(stopping_and_closing_wake_a_worker) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    push(queue, "running", NULL);
    stonelog_job *job = take(queue, "running", 1);
    pthread_t worker = start(take_until_stopped, queue);
    let_others_run();
    OK(stonelog_queue_stop(queue, &error));
    join(worker);
    finish(job);
    stonelog_queue_free(queue);

    queue = open_queue(OPTIONS(SHARING));
    worker = start(take_until_closed, queue);
    let_others_run();
    OK(stonelog_queue_close(queue, &error));
    join(worker);
    stonelog_queue_free(queue);
}

static sem_t is_warned;

static void count_slowly(void *count, int level, const char *message) {
    CHECK(level == STONELOG_LEVEL_WARNING && strstr(message, "no effect"));
    CHECK(strstr(message, "directory=log"));
    sem_post(&is_warned);
    let_others_run();
    ++*(int *)count;
}

static void *cause_a_warning(void *unused) {
    stonelog_log_free(open_log(OPTIONS(STONELOG_OPT_RETAIN_HELD_BYTES, 1)));
    return unused;
}

TEST(a_callback_has_ended_when_it_is_replaced) {
    int count = 0;
    sem_init(&is_warned, 0, 0);
    OK(stonelog_set_warning_callback(count_slowly, &count, &error));
    pthread_t thread = start(cause_a_warning, NULL);
    sem_wait(&is_warned);
    OK(stonelog_set_warning_callback(NULL, NULL, &error));
    CHECK(count == 1);
    join(thread);
    cause_a_warning(NULL);
    CHECK(count == 1);
}
