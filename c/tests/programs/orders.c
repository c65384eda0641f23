/* A program and its check for `log-repair crash-test`. orders.py is the same program in Python.
 *
 *   orders write KIND DURABILITY SEED    KIND is log, queue or shared
 *   orders check KIND                    DURABILITY is always, synced or unsynced
 *
 * Each line of output has a verb, an offset or id, and the text of a record or job. */

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <stonelog.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { THREADS = 3, ORDERS = 4, MOST_BYTES = 3000, MOST_JOBS = 2 * THREADS * ORDERS };

static stonelog_log *log_handle;
static stonelog_queue *queue;
static bool calls_sync;
static unsigned long long seed;
static __thread stonelog_error *error;

static int must(int result) {
    if (result < 0) {
        (void)fprintf(stderr, "%s\n", stonelog_error_message(error));
        _exit(1);
    }
    return result;
}

static void require(bool holds, const char *problem, uint64_t number) {
    if (!holds) {
        (void)fprintf(stderr, "order %" PRIu64 " %s\n", number, problem);
        _exit(1);
    }
}

static void promise(const char *verb, uint64_t number, const void *text, size_t length) {
    char line[MOST_BYTES + 100];
    int count = snprintf(line, sizeof line, "%s %" PRIu64 " %.*s\n", verb, number, (int)length,
                         (const char *)text);
    require(write(STDOUT_FILENO, line, (size_t)count) == count, "was not printed", number);
}

static void sync_if_asked(void) {
    if (calls_sync) {
        must(queue ? stonelog_queue_sync(queue, &error) : stonelog_log_sync(log_handle, &error));
    }
}

static void finish_a_job(void) {
    stonelog_job *job = NULL;
    uint64_t id = 0;
    if (must(stonelog_queue_take(queue, 0, &job, &error)) != STONELOG_OK) {
        return;
    }
    must(stonelog_job_get(job, &id, NULL, NULL, NULL, &error));
    promise("acking", id, "-", 1);
    must(stonelog_job_ack(job, &error));
    stonelog_job_free(job);
    sync_if_asked();
    promise("acked", id, "-", 1);
}

static void *place_orders(void *thread) {
    unsigned state = (unsigned)(seed * THREADS) + *(unsigned *)thread;
    char text[MOST_BYTES];
    for (int order = 0; order < ORDERS; order++) {
        size_t length = 1 + ((size_t)rand_r(&state) % (order % 2 ? MOST_BYTES : 40));
        uint64_t number = 0;
        memset(text, 'a' + (rand_r(&state) % 26), length);
        must(queue ? stonelog_queue_push(queue, text, length, NULL, &number, NULL, &error)
                   : stonelog_log_append(log_handle, text, length, &number, &error));
        sync_if_asked();
        promise("stored", number, text, length);
        if (queue && order % 2 == 1) {
            finish_a_job();
        }
    }
    return NULL;
}

static void open_orders(const char *kind, bool is_always) {
    stonelog_options *options = NULL;
    must(stonelog_options_new(&options, &error));
    must(stonelog_options_set(options, STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_NEVER, &error));
    if (strcmp(kind, "log") == 0) {
        int durability = is_always ? STONELOG_DURABILITY_ALWAYS : STONELOG_DURABILITY_MANUAL;
        must(stonelog_options_set(options, STONELOG_OPT_DURABILITY, durability, &error));
        must(stonelog_options_set(options, STONELOG_OPT_SEGMENT_BYTES, 8192, &error));
        must(stonelog_log_open("data", options, &log_handle, &error));
    } else {
        if (!is_always) {
            must(stonelog_options_set(options, STONELOG_OPT_DURABILITY,
                                      STONELOG_DURABILITY_INTERVAL, &error));
            must(stonelog_options_set(options, STONELOG_OPT_SYNC_INTERVAL_MS, 600000, &error));
        }
        must(stonelog_options_set(options, STONELOG_OPT_SHARED, kind[0] == 's', &error));
        must(stonelog_options_set(options, STONELOG_OPT_MAX_BYTES, 1 << 20, &error));
        must(stonelog_queue_open("data", options, &queue, &error));
    }
    stonelog_options_free(options);
}

static int write_orders(const char *kind, const char *durability) {
    pid_t child = strcmp(kind, "shared") == 0 ? fork() : -1;
    pthread_t threads[THREADS];
    unsigned numbers[THREADS];
    int status = 0;
    seed += child == 0;
    calls_sync = strcmp(durability, "synced") == 0;
    open_orders(kind, strcmp(durability, "always") == 0);
    for (unsigned thread = 0; thread < THREADS; thread++) {
        numbers[thread] = thread;
        pthread_create(&threads[thread], NULL, place_orders, &numbers[thread]);
    }
    for (unsigned thread = 0; thread < THREADS; thread++) {
        pthread_join(threads[thread], NULL);
    }
    must(queue ? stonelog_queue_close(queue, &error) : stonelog_log_close(log_handle, &error));
    if (child > 0) {
        waitpid(child, &status, 0);
    }
    return status != 0;
}

static bool is_text(const void *data, size_t length, const char *text) {
    return length == strlen(text) && memcmp(data, text, length) == 0;
}

/* With the text "-", any job with this id counts. */
static bool is_stored(uint64_t number, const char *text) {
    const void *data = NULL;
    size_t length = 0;
    bool is_found = false;
    if (queue) {
        stonelog_list *list = NULL;
        uint64_t id = 0;
        must(stonelog_list_open(queue, STONELOG_JOBS_ALL, &list, &error));
        while (must(stonelog_list_next(list, &id, NULL, &data, &length, NULL, &error)) == 0) {
            is_found |= id == number && (text[0] == '-' || is_text(data, length, text));
        }
        stonelog_list_free(list);
    } else {
        stonelog_record *record = NULL;
        int result = stonelog_log_read(log_handle, number, &record, &data, &length, NULL);
        is_found = result == STONELOG_OK && is_text(data, length, text);
        stonelog_record_free(record);
    }
    return is_found;
}

static int check_orders(const char *kind) {
    char line[MOST_BYTES + 100];
    uint64_t missing[MOST_JOBS];
    uint64_t acking[MOST_JOBS];
    size_t missing_count = 0;
    size_t acking_count = 0;
    open_orders(kind, true);
    while (fgets(line, sizeof line, stdin)) {
        char *text = NULL;
        line[strcspn(line, "\n")] = '\0';
        uint64_t number = strtoull(line + strcspn(line, " "), &text, 10);
        if (strncmp(line, "acking ", 7) == 0) {
            acking[acking_count++] = number;
        } else if (strncmp(line, "acked ", 6) == 0) {
            require(!is_stored(number, text + 1), "is back", number);
        } else if (!is_stored(number, text + 1)) {
            missing[missing_count++] = number;
        }
    }
    for (size_t one = 0; one < missing_count; one++) {
        bool may_be_done = false;
        for (size_t other = 0; other < acking_count; other++) {
            may_be_done |= missing[one] == acking[other];
        }
        require(may_be_done, "is lost", missing[one]);
    }
    must(queue ? stonelog_queue_close(queue, &error) : stonelog_log_close(log_handle, &error));
    return 0;
}

int main(int count, char **words) {
    if (count == 5) {
        seed = strtoull(words[4], NULL, 10);
        return write_orders(words[2], words[3]);
    }
    return count == 3 ? check_orders(words[2]) : 2;
}
