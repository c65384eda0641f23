/* Looks at a queue and its jobs, and changes them by their ids. */
#include "../check.h"

static void set_aside(stonelog_queue *queue, const char *text, const char *reason) {
    stonelog_job *job = take(queue, text, 1);
    OK(stonelog_job_set_aside(job, reason, &error));
    stonelog_job_free(job);
}

/* The id, the data, the attempts and the reason of each job. */
static bool lists(stonelog_queue *queue, int which, const char *expected) {
    char text[200] = "";
    stonelog_list *list = NULL;
    uint64_t id = 0;
    uint32_t attempts = 0;
    const void *data = NULL;
    size_t length = 0;
    const char *reason = NULL;
    OK(stonelog_list_open(queue, which, &list, &error));
    while (stonelog_list_next(list, &id, &attempts, &data, &length, &reason, &error) == 0) {
        size_t used = strlen(text);
        snprintf(text + used, sizeof text - used, "%d%.*s%u(%s)", (int)id, (int)length,
                 (const char *)data, attempts, reason);
    }
    GIVES(NONE, stonelog_list_next(list, NULL, NULL, NULL, NULL, NULL, &error));
    stonelog_list_free(list);
    return strcmp(text, expected) == 0;
}

QUEUE_TEST(failed_jobs_are_listed_retried_and_discarded) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    const char *texts[] = {"a", "b", "c", "d"};
    for (int i = 0; i < 4; i++)
        push(queue, texts[i], NULL);
    set_aside(queue, "a", "max_bytes is wrong");
    finish(take(queue, "b", 1));
    set_aside(queue, "c", NULL);
    CHECK(lists(queue, STONELOG_JOBS_FAILED, "0a1(max_bytes is wrong)2c1()"));
    CHECK(lists(queue, STONELOG_JOBS_ALL, "0a1(max_bytes is wrong)2c1()3d0()"));

    uint64_t changed = 0;
    OK(stonelog_queue_retry_failed(queue, (uint64_t[]){0, 1, 3}, 3, &changed, &error));
    CHECK(changed == 1);
    OK(stonelog_queue_discard_failed(queue, (uint64_t[]){0, 2, 3, 99}, 4, &changed, &error));
    CHECK(changed == 1 && lists(queue, STONELOG_JOBS_FAILED, ""));
    stonelog_queue_free(queue);

    queue = open_queue(OPTIONS(SHARING));
    finish(take(queue, "a", 1));
    finish(take(queue, "d", 1));
    CHECK(lists(queue, STONELOG_JOBS_ALL, ""));
    stonelog_queue_free(queue);
}

QUEUE_TEST(a_cancel_spares_running_jobs) {
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    push(queue, "a", NULL);
    push(queue, "b", OPTIONS(STONELOG_OPT_DELAY_MS, 3600000));
    stonelog_job *running = take(queue, "a", 1);
    stonelog_list *list = NULL;
    uint64_t changed = 7;
    FAILS(INVALID, "`which`", stonelog_list_open(queue, 0, &list, &error));
    FAILS(MISUSE, "`ids`", stonelog_queue_cancel(queue, NULL, 1, &changed, &error));
    FAILS(INVALID, "`ids`", stonelog_queue_cancel(queue, (uint64_t[]){1, 2}, 2, &changed, &error));
    CHECK(changed == 7);
    OK(stonelog_queue_cancel(queue, (uint64_t[]){0, 1}, 2, &changed, &error));
    CHECK(changed == 1 && lists(queue, STONELOG_JOBS_ALL, "0a1()"));
    finish(running);

    OK(stonelog_list_open(queue, STONELOG_JOBS_ALL, &list, &error));
    OK(stonelog_queue_close(queue, &error));
    stonelog_queue_free(queue);
    FAILS(CLOSED, "closed", stonelog_list_next(list, NULL, NULL, NULL, NULL, NULL, &error));
    stonelog_list_free(list);
}

QUEUE_TEST(the_identity_belongs_to_the_queue) {
    char first[STONELOG_IDENTITY_SIZE], later[STONELOG_IDENTITY_SIZE];
    stonelog_queue *queue = open_queue(OPTIONS(SHARING));
    OK(stonelog_queue_identity(queue, first, &error));
    CHECK(strspn(first, "0123456789abcdef") == 32 && first[32] == 0);
    OK(stonelog_queue_close(queue, &error));
    FAILS(CLOSED, "closed", stonelog_queue_identity(queue, later, &error));
    CHECK(strstr(stonelog_strerror(STONELOG_ERR_CLOSED), "closed"));
    stonelog_queue_free(queue);

    queue = open_queue(OPTIONS(STONELOG_OPT_SHARED, !is_shared));
    OK(stonelog_queue_identity(queue, later, &error));
    CHECK(strcmp(first, later) == 0);
    stonelog_queue_free(queue);

    CHECK(rename("queue", "old") == 0);
    queue = open_queue(OPTIONS(SHARING));
    OK(stonelog_queue_identity(queue, later, &error));
    CHECK(strcmp(first, later) != 0);
    stonelog_queue_free(queue);
}
