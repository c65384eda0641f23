/* Appends so quickly that a log with write-through would copy into a map. The check is orders.c. */

#include <stdio.h>
#include <stonelog.h>

int main(void) {
    static const char large[16000];
    stonelog_options *options = NULL;
    stonelog_log *log = NULL;
    int failed = stonelog_options_new(&options, NULL);
    failed |= stonelog_options_set(options, STONELOG_OPT_DURABILITY, STONELOG_DURABILITY_MANUAL, NULL);
    failed |= stonelog_options_set(options, STONELOG_OPT_WRITE_THROUGH, 1, NULL);
    failed |= stonelog_log_open("data", options, &log, NULL);
    for (int record = 0; record < 200; record++) {
        failed |= stonelog_log_append(log, large, sizeof large, NULL, NULL);
    }
    failed |= stonelog_log_append(log, "last", 4, NULL, NULL);
    failed |= stonelog_log_close(log, NULL);
    return failed != 0 || puts("stored 200 last") < 0;
}
