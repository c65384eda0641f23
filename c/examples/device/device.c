/* A device buffers its readings, and uploads them in order over a link that fails.
 *
 *     cc device.c -o device -pthread $(pkg-config --cflags --libs stonelog-static)
 *     sensor | ./device DIRECTORY HOST PORT
 *
 * Each line of the input is a reading. An upload is one connection, with the queue's identity in
 * its first line, and a line "ID READING" for each reading. The receiver answers "ok". After a
 * failure or a crash, readings can come twice, so it skips the ids that it has for this identity.
 * SIGTERM or Ctrl-C stops the device, and the rest waits for its next start.
 *
 * To spare the flash, set STONELOG_DURABILITY_INTERVAL. A power cut can then cost the newest
 * readings, but no other reading gets their ids.
 */
#define _POSIX_C_SOURCE 200809L

#include <inttypes.h>
#include <netdb.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include <stonelog.h>

enum { BATCH_READINGS = 500, BATCH_BYTES = 32 << 10 };

static stonelog_queue *queue;
static sigset_t stop_signals;

static void die(const char *why) {
    fprintf(stderr, "device: %s\n", why);
    _exit(1);
}

static void print_warning(void *context, int level, const char *message) {
    fprintf(context, "%s: %s\n", level == STONELOG_LEVEL_ERROR ? "error" : "warning", message);
}

/* Nobody can repair this device, so it must go on even if that costs readings. */
static stonelog_options *new_options(void) {
    stonelog_error *error = NULL;
    stonelog_options *options = NULL;
    if (stonelog_options_new(&options, &error) < 0)
        die(stonelog_error_message(error));
    stonelog_options_set(options, STONELOG_OPT_AUTO_REPAIR, STONELOG_REPAIR_ACCEPT_LOSS, NULL);
    return options;
}

/* Cancels a tenth of the readings, the oldest ones. Returns false if there are none. */
static bool drop_some_readings(const char *directory) {
    stonelog_error *error = NULL;
    stonelog_options *options = new_options();
    stonelog_queue *unlimited = NULL;
    stonelog_list *oldest = NULL;
    int64_t stats[STONELOG_STAT_WAITING + 1];
    if (stonelog_queue_open(directory, options, &unlimited, &error) < 0 ||
        stonelog_queue_stats(unlimited, stats, STONELOG_STAT_WAITING + 1, &error) < 0 ||
        stonelog_list_open(unlimited, STONELOG_JOBS_ALL, &oldest, &error) < 0)
        die(stonelog_error_message(error));
    size_t wanted = (size_t)stats[STONELOG_STAT_WAITING] / 10 + 1, count = 0;
    uint64_t *ids = calloc(wanted, sizeof *ids);
    while (ids && count < wanted &&
           stonelog_list_next(oldest, &ids[count], NULL, NULL, NULL, NULL, &error) == STONELOG_OK)
        count++;
    if (error || stonelog_queue_cancel(unlimited, ids, count, NULL, &error) < 0)
        die(stonelog_error_message(error));
    free(ids);
    stonelog_list_free(oldest);
    stonelog_queue_free(unlimited);
    stonelog_options_free(options);
    return count > 0;
}

static void open_queue(const char *directory) {
    stonelog_error *error = NULL;
    stonelog_options *options = new_options();
    /* In a long outage, the oldest readings give way. The opening reports a bad option. */
    stonelog_options_set(options, STONELOG_OPT_MAX_BYTES, 1 << 20, NULL);
    stonelog_options_set(options, STONELOG_OPT_WHEN_FULL, STONELOG_FULL_DROP_OLDEST, NULL);
    for (;;) {
        int result = stonelog_queue_open(directory, options, &queue, &error);
        if (result == STONELOG_OK)
            break;
        /* These options are valid, so an earlier firmware has stored more than they allow. */
        if (result != STONELOG_ERR_INVALID || !drop_some_readings(directory))
            die(stonelog_error_message(error));
        stonelog_error_free(error);
    }
    stonelog_options_free(options);
}

static void store(const char *reading, size_t length) {
    stonelog_error *error = NULL;
    uint64_t id = 0;
    int result = stonelog_queue_push(queue, reading, length, NULL, &id, NULL, &error);
    if (result == STONELOG_OK)
        dprintf(STDOUT_FILENO, "stored %" PRIu64 "\n", id);
    else if (result == STONELOG_ERR_POISONED)
        die(stonelog_error_message(error)); /* the next start recovers the queue */
    else
        fprintf(stderr, "a reading is not stored: %s\n", stonelog_error_message(error));
    stonelog_error_free(error);
}

static void *store_readings(void *input) {
    char *line = NULL;
    size_t capacity = 0;
    ssize_t length = 0;
    while ((length = getline(&line, &capacity, input)) > 0)
        store(line, (size_t)length - (line[length - 1] == '\n'));
    free(line);
    return NULL;
}

/* A signal handler must not call Stonelog, so a thread waits for the signal. */
static void *stop_at_signal(void *signals) {
    int number = 0;
    sigwait(signals, &number);
    stonelog_queue_stop(queue, NULL);
    return NULL;
}

/* Returns a socket, or -1. */
static int connect_to(const char *host, const char *port) {
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    const struct timeval timeout = {.tv_sec = 60};
    struct addrinfo *addresses = NULL;
    if (getaddrinfo(host, port, &hints, &addresses) != 0)
        return -1;
    int link = -1;
    for (struct addrinfo *address = addresses; address && link < 0; address = address->ai_next) {
        link = socket(address->ai_family, SOCK_STREAM, 0);
        if (link >= 0 && (setsockopt(link, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) ||
                          setsockopt(link, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) ||
                          connect(link, address->ai_addr, address->ai_addrlen))) {
            close(link);
            link = -1;
        }
    }
    freeaddrinfo(addresses);
    return link;
}

static bool send_bytes(int link, const void *data, size_t length) {
    return send(link, data, length, MSG_NOSIGNAL) == (ssize_t)length;
}

static bool send_reading(int link, const stonelog_job *reading) {
    uint64_t id = 0;
    const void *data = NULL;
    size_t length = 0;
    char head[32];
    stonelog_job_get(reading, &id, NULL, &data, &length, NULL);
    snprintf(head, sizeof head, "%" PRIu64 " ", id);
    return send_bytes(link, head, strlen(head)) && send_bytes(link, data, length) &&
           send_bytes(link, "\n", 1);
}

static bool upload(const char *host, const char *port, stonelog_job **readings, size_t count) {
    /* If the queue has lost its files, the ids begin at 0 again, and this changes. */
    char identity[STONELOG_IDENTITY_SIZE];
    stonelog_error *error = NULL;
    if (stonelog_queue_identity(queue, identity, &error) < 0)
        die(stonelog_error_message(error));
    int link = connect_to(host, port);
    if (link < 0)
        return false;
    bool has_begun = send_bytes(link, identity, strlen(identity)) && send_bytes(link, "\n", 1);
    size_t sent = 0;
    while (has_begun && sent < count && send_reading(link, readings[sent]))
        sent++;
    char answer[2];
    bool is_accepted = sent == count && shutdown(link, SHUT_WR) == 0 &&
                       recv(link, answer, 2, MSG_WAITALL) == 2 && memcmp(answer, "ok", 2) == 0;
    close(link);
    return is_accepted;
}

static void upload_until_stopped(const char *host, const char *port) {
    stonelog_error *error = NULL;
    stonelog_job *readings[BATCH_READINGS];
    size_t count = 0;
    while (stonelog_queue_borrow_batch(queue, BATCH_READINGS, BATCH_BYTES, STONELOG_FOREVER,
                                       readings, &count, &error) == STONELOG_OK) {
        bool has_arrived = upload(host, port, readings, count);
        if (has_arrived && stonelog_queue_ack_batch(queue, readings, count, &error) < 0)
            die(stonelog_error_message(error));
        for (size_t i = 0; i < count; i++)
            stonelog_job_free(readings[i]); /* unacknowledged ones return to their places */
        if (!has_arrived) {
            fprintf(stderr, "the upload to %s:%s has failed, and is tried again\n", host, port);
            nanosleep(&(struct timespec){.tv_nsec = 200000000}, NULL);
        }
    }
    if (error)
        die(stonelog_error_message(error));
}

int main(int argc, char **argv) {
    if (argc != 4)
        die("usage: device DIRECTORY HOST PORT");
    stonelog_set_warning_callback(print_warning, stderr, NULL);
    open_queue(argv[1]);

    sigemptyset(&stop_signals);
    sigaddset(&stop_signals, SIGTERM);
    sigaddset(&stop_signals, SIGINT);
    pthread_sigmask(SIG_BLOCK, &stop_signals, NULL);
    pthread_t sensor, stopper;
    if (pthread_create(&sensor, NULL, store_readings, stdin) != 0 ||
        pthread_create(&stopper, NULL, stop_at_signal, &stop_signals) != 0)
        die("a thread could not be started");
    upload_until_stopped(argv[2], argv[3]);

    /* The sensor's thread may still push. So the queue is closed, but not freed. */
    stonelog_error *error = NULL;
    if (stonelog_queue_close(queue, &error) < 0)
        die(stonelog_error_message(error));
    _exit(0); /* exit may wait for the lock of stdin, which that thread holds */
}
