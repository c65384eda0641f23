/* With -Wl,--wrap=main, this runs a test on a stack full of a pattern, and prints how many bytes of
 * it the test has used. Its own tests make the deepest calls: openings that repair. */
#include "check.h"

#include <fcntl.h>
#include <glob.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/stat.h>

enum { STACK_BYTES = 1 << 20, PATTERN = 0xa5 };

struct run {
    int argc;
    char **argv;
    sigset_t signals;
    int status;
    uintptr_t top;
};

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
int __real_main(int argc, char **argv);

static void *run_main(void *argument) {
    struct run *run = argument;
    run->top = (uintptr_t)__builtin_frame_address(0);
    pthread_sigmask(SIG_SETMASK, &run->signals, NULL);
    run->status = __real_main(run->argc, run->argv);
    return NULL;
}

int __wrap_main(int argc, char **argv) {
    unsigned char *stack =
        mmap(NULL, STACK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(stack != MAP_FAILED);
    memset(stack, PATTERN, STACK_BYTES);
    /* Signals go to the test, as if it were the main thread. */
    struct run run = {.argc = argc, .argv = argv};
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &run.signals);

    pthread_attr_t attributes;
    pthread_t thread;
    CHECK(pthread_attr_init(&attributes) == 0);
    CHECK(pthread_attr_setstack(&attributes, stack, STACK_BYTES) == 0);
    CHECK(pthread_create(&thread, &attributes, run_main, &run) == 0);
    join(thread);
    while (*stack == PATTERN)
        stack++;
    if (argc > 1)
        printf("%zu\n", (size_t)(run.top - (uintptr_t)stack));
    return run.status;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* Each kind of damage leads to another part of the repair. The working directory is the log's. */
typedef void damage(const char *store);

static void overwrite(const char *file, off_t position, const void *bytes, size_t length) {
    int descriptor = open(file, O_WRONLY);
    CHECK(pwrite(descriptor, bytes, length, position) == (ssize_t)length);
    close(descriptor);
}

static size_t read_start(const char *file, void *bytes, size_t length) {
    int descriptor = open(file, O_RDONLY);
    ssize_t count = read(descriptor, bytes, length);
    CHECK(count > 2048);
    close(descriptor);
    return (size_t)count;
}

static const char zeros[512];
static char content[1 << 20];

static void delete_store(const char *store) { CHECK(unlink(store) == 0); }

static void shorten_store(const char *store) { CHECK(truncate(store, 2000) == 0); }

static void move_store(const char *store) {
    CHECK(mkdir("lost+found", 0700) == 0 && rename(store, "lost+found/#12") == 0);
}

static void erase_head(const char *store) { overwrite(store, 0, zeros, sizeof zeros); }

static void erase_base(const char *store) { overwrite(store, 512, zeros, sizeof zeros); }

static void flip_bits(const char *store) {
    read_start(store, content, 4096);
    content[20] ^= 1;
    content[1500] ^= 1;
    overwrite(store, 0, content, 2048);
}

static void shift_bytes(const char *store) {
    size_t length = read_start(store, content, sizeof content);
    overwrite(store, 1503, content + 1500, length - 1500);
}

static void exchange_sectors(const char *store) {
    read_start(store, content, 4096);
    overwrite(store, 0, content + 1536, 512);
    overwrite(store, 1536, content, 512);
}

static damage *const damages[] = {delete_store, shorten_store, move_store,  erase_head,
                                  erase_base,   flip_bits,     shift_bytes, exchange_sectors};
enum { DAMAGES = sizeof damages / sizeof *damages };

/* Each case has a directory of its own. The later half of the cases also lose the MANIFEST. */
static void repair_each_damage(const char *directory, void (*fill)(void), void (*reopen)(void)) {
    for (int number = 0; number < 2 * DAMAGES; number++) {
        char place[] = "caseXXXXXX";
        CHECK(mkdtemp(place) && chdir(place) == 0);
        fill();
        glob_t stores;
        CHECK(chdir(directory) == 0 && glob("*.store", 0, NULL, &stores) == 0);
        CHECK(stores.gl_pathc > 2);
        damages[number % DAMAGES](stores.gl_pathv[1]);
        globfree(&stores);
        bool loses_manifest = number >= DAMAGES;
        CHECK((!loses_manifest || unlink("MANIFEST") == 0) && chdir("..") == 0);
        reopen();
        /* With its MANIFEST, a log may open without a repair. */
        CHECK(chdir(directory) == 0 && (!loses_manifest || access("repair", F_OK) == 0));
        CHECK(chdir("../..") == 0);
    }
}

/* It formats nothing: the stack of printf is not Stonelog's. */
static void count_warning(void *count, int level, const char *message) {
    (void)level;
    __atomic_fetch_add((size_t *)count, strlen(message), __ATOMIC_RELAXED);
}

static void hear_warnings(void) {
    static size_t count;
    OK(stonelog_set_warning_callback(count_warning, &count, &error));
}

static void fill_log(void) {
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_SEGMENT_BYTES, 4096, INTERVAL(1000)));
    memset(content, 'x', 700);
    for (int i = 0; i < 20; i++)
        OK(stonelog_log_append(log, content, 700, NULL, &error));
    stonelog_log_free(log);
}

static void reopen_log(void) {
    stonelog_log *log = open_log(OPTIONS(STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_ACCEPT_LOSS));
    for (uint64_t offset = 0; offset < 20; offset++) {
        stonelog_record *record = NULL;
        /* It may be lost or damaged. */
        stonelog_log_read(log, offset, &record, NULL, NULL, NULL);
        stonelog_record_free(record);
    }
    append(log, "after the repair");
    stonelog_log_free(log);
}

TEST(a_log_repairs_itself) {
    hear_warnings();
    repair_each_damage("log", fill_log, reopen_log);
}

static bool shares_queue;

static void fill_queue(void) {
    stonelog_queue *queue = open_queue(OPTIONS(STONELOG_OPT_SHARED, shares_queue,
                                               STONELOG_OPT_MAX_BYTES, 4 << 20, INTERVAL(1000)));
    memset(content, 'x', 8000);
    for (int i = 0; i < 100; i++)
        OK(stonelog_queue_push(queue, content, 8000, NULL, NULL, NULL, &error));
    stonelog_queue_free(queue);
}

static void reopen_queue(void) {
    stonelog_queue *queue = open_queue(OPTIONS(STONELOG_OPT_SHARED, shares_queue,
                                               STONELOG_OPT_MAX_BYTES, 5 << 20, INTERVAL(1000),
                                               STONELOG_OPT_AUTO_REPAIR,
                                               STONELOG_REPAIR_ACCEPT_LOSS));
    push(queue, "after the repair", NULL);
    stonelog_job *job = NULL;
    while (stonelog_queue_take(queue, 0, &job, NULL) == STONELOG_OK)
        finish(job);
    stonelog_queue_free(queue);
}

QUEUE_TEST(a_queue_repairs_itself) {
    hear_warnings();
    shares_queue = is_shared;
    repair_each_damage("queue", fill_queue, reopen_queue);
}
