/* Two copies of Stonelog share a queue in one process, across a fork and a dlclose. The arguments
 * are two builds of plugin.c. The first has the static library. */
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <stonelog.h>

#define CHECK(condition) ((condition) ? (void)0 : (fputs(#condition "\n", stderr), exit(1)))

static int call(void *plugin, const char *name) {
    int (*function)(void) = NULL;
    void *symbol = dlsym(plugin, name);
    CHECK(symbol);
    memcpy((void *)&function, (const void *)&symbol, sizeof function);
    return function();
}

static void push_in_a_child(void *plugin, int id) {
    int status = -1;
    if (fork() == 0)
        _exit(call(plugin, "push") != id);
    CHECK(wait(&status) > 0 && status == 0);
}

int main(int argc, char **argv) {
    CHECK(argc == 3);
    /* The C library also keeps a plugin that has thread-local destructors. Here it has none yet. */
    void *first = dlopen(argv[1], RTLD_NOW);
    CHECK(first && call(first, "drop_warnings") == STONELOG_OK && dlclose(first) == 0);
    first = dlopen(argv[1], RTLD_NOW | RTLD_NOLOAD);
    void *second = dlopen(argv[2], RTLD_NOW);
    CHECK(first && second);

    CHECK(call(first, "open_log") == STONELOG_OK);
    CHECK(call(second, "open_log") == STONELOG_ERR_LOCKED);
    CHECK(call(first, "open_queue") == STONELOG_OK && call(second, "open_queue") == STONELOG_OK);
    CHECK(call(first, "push") == 0 && call(second, "push") == 1);
    push_in_a_child(first, 2);

    CHECK(call(first, "free_all") == STONELOG_OK && dlclose(first) == 0);
    CHECK(call(second, "open_log") == STONELOG_OK && call(second, "push") == 3);
    push_in_a_child(second, 4);
    CHECK(call(second, "free_all") == STONELOG_OK && dlclose(second) == 0);
    CHECK(dlopen("libstonelog.so.0", RTLD_NOW | RTLD_NOLOAD));
    return 0;
}
