/* A plugin with its own copy of Stonelog. plugin_host.c loads two of them. */
#include <stonelog.h>

static stonelog_queue *queue;
static stonelog_log *records;

int drop_warnings(void) { return stonelog_set_warning_callback(NULL, NULL, NULL); }

int open_queue(void) {
    stonelog_options *options = NULL;
    stonelog_options_new(&options, NULL);
    stonelog_options_set(options, STONELOG_OPT_SHARED, 1, NULL);
    int result = stonelog_queue_open("queue", options, &queue, NULL);
    stonelog_options_free(options);
    return result;
}

int open_log(void) { return stonelog_log_open("log", NULL, &records, NULL); }

/* Returns the id, or an error. */
int push(void) {
    uint64_t id = 0;
    int result = stonelog_queue_push(queue, "job", 3, NULL, &id, NULL, NULL);
    return result < 0 ? result : (int)id;
}

int free_all(void) {
    int result = stonelog_queue_close(queue, NULL);
    stonelog_queue_free(queue);
    stonelog_log_free(records);
    return result;
}
