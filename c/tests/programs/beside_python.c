/* test_programs.py has the other side. */
#include "../check.h"

#include <sys/wait.h>

TEST(parent_and_child) {
    stonelog_queue *queue = open_queue(OPTIONS(STONELOG_OPT_SHARED, 1));
    finish(take(queue, "for the parent", 1));
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        stonelog_job *job = take(queue, "for the child", 1);
        OK(stonelog_job_set_aside(job, "a reason from C", &error));
        stonelog_job_free(job);
        dprintf(STDOUT_FILENO, "taken\n");
    }
    for (int i = 0; i < 50; i++) {
        char text[32];
        snprintf(text, sizeof text, "%s %d", child ? "parent" : "child", i);
        push(queue, text, NULL);
    }
    stonelog_queue_free(queue);
    int status = 0;
    CHECK(child == 0 || (wait(&status) == child && status == 0));
}
