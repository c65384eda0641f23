/* Stonelog: an append-only log and a durable queue. What they acknowledge survives any crash.
 * This header is the reference for C99 and C++. docs/library/C.md shows how to begin.
 * SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * Results   A call returns STONELOG_OK, a positive result without data, or a negative error. It
 *           writes its outputs only with STONELOG_OK. An output may be NULL, unless it receives a
 *           handle or the number of handles. Any call can change errno.
 * Errors    The last argument may be NULL. Otherwise, a negative result stores an error there, and
 *           you free it. Other results leave it alone.
 * Bytes     Bytes are a pointer and a length. With the length 0, the pointer may be NULL. No call
 *           keeps the bytes or strings that you pass. Bytes that you get are read-only, not
 *           aligned, and not followed by a NUL.
 * Handles   Free each handle once, when no other call uses it. Any order works: a handle may
 *           outlive the one that it came from. Freeing NULL does nothing. When all handles of a
 *           directory are freed, nothing holds it, so you can unmount its filesystem.
 * Threads   Each handle can move between threads. Its type says whether they may use it at the same
 *           time. Do not cancel a thread during a call: close the log or the queue, which wakes it.
 * Stack     Each call fits into 48 KiB of stack, also one that repairs. Your callback comes on top.
 * Times     Times are milliseconds, and STONELOG_FOREVER has no limit. A negative time is an error.
 * Waits     A timeout limits only the wait for a record, a job, room or a lock. Even with 0, a call
 *           can wait for the disk, and for many syncs of another call. See "An event loop" below.
 * Signals   Stonelog installs no handler, and raises no SIGPIPE. Its threads block all signals
 *           except faults and SIGPROF. A signal ends no call. No function is safe in a signal
 *           handler.
 * fork      A child can go on using a shared queue. Inherited logs, other queues, readers,
 *           consumers and jobs give STONELOG_ERR_FORKED. The child may free them, and open its own.
 * Releases  Functions and numbers never change. Later releases add more, so expect unknown errors.
 */
#ifndef STONELOG_H
#define STONELOG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* The version of this header. The number is MAJOR * 1000000 + MINOR * 1000 + PATCH. */
#define STONELOG_VERSION "0.1.10"
#define STONELOG_VERSION_MAJOR 0
#define STONELOG_VERSION_MINOR 1
#define STONELOG_VERSION_PATCH 10
#define STONELOG_VERSION_NUMBER                                                                    \
    (STONELOG_VERSION_MAJOR * 1000000L + STONELOG_VERSION_MINOR * 1000L + STONELOG_VERSION_PATCH)

/* The version of the library, which can be later. The string is never freed. */
const char *stonelog_version(void);

/* ---- Results and errors ---------------------------------------------------------------------- */

#define STONELOG_OK 0
#define STONELOG_NONE 1    /* there is no further record, job or range, or none came in time */
#define STONELOG_STOPPED 2 /* a take after stonelog_queue_stop */

#define STONELOG_ERR_OTHER (-1)              /* see the message */
#define STONELOG_ERR_INTERNAL (-2)           /* a bug in Stonelog: free the handle, and reopen */
#define STONELOG_ERR_MISUSE (-3)             /* such as a NULL pointer; the call did nothing */
#define STONELOG_ERR_INVALID (-4)            /* an option or an argument has a bad value */
#define STONELOG_ERR_IO (-5)                 /* see stonelog_error_errno */
#define STONELOG_ERR_NO_SPACE (-6)           /* the disk is full: free space, and repeat the call */
#define STONELOG_ERR_NOT_FOUND (-7)          /* the directory has no log or queue */
#define STONELOG_ERR_LOCKED (-8)             /* another writer has it open */
#define STONELOG_ERR_BUSY (-9)               /* another process kept changing it: repeat the call */
#define STONELOG_ERR_CLOSED (-10)            /* the log or the queue is closed */
#define STONELOG_ERR_POISONED (-11)          /* a write or a sync has failed: close, and reopen */
#define STONELOG_ERR_FORKED (-12)            /* the handle belongs to the parent process */
#define STONELOG_ERR_READ_ONLY (-13)         /* the log accepts no changes */
#define STONELOG_ERR_TOO_LARGE (-14)         /* a record, a job, a batch or a name */
#define STONELOG_ERR_NEWER_FORMAT (-15)      /* a later release has written the files */
#define STONELOG_ERR_DAMAGED (-16)           /* acknowledged data has changed: run log-repair */
#define STONELOG_ERR_UNFINISHED (-17)        /* log-repair must finish a repair or a backup */
#define STONELOG_ERR_LOST (-18)              /* a repair has given up the record */
#define STONELOG_ERR_REMOVED (-19)           /* the offset is before the first record */
#define STONELOG_ERR_BEYOND_END (-20)        /* the offset is beyond the readable records */
#define STONELOG_ERR_TRUNCATED (-21)         /* truncate_back has removed what was already read */
#define STONELOG_ERR_REPLACED (-22)          /* the path now names another log: reopen */
#define STONELOG_ERR_POSITION_MISMATCH (-23) /* the position is from another history of the log */
#define STONELOG_ERR_STALE_COMMIT (-24)      /* another handle has committed for this consumer */
#define STONELOG_ERR_HELD_BACK (-25)         /* a consumer still needs the records */
#define STONELOG_ERR_NOT_A_QUEUE (-26)       /* the directory has a plain log */
#define STONELOG_ERR_QUEUE_FULL (-27)        /* the queue is at a limit; the call did nothing */
#define STONELOG_ERR_JOB_EXPIRED (-28)       /* the time limit has passed: stop the work */
#define STONELOG_ERR_UNANSWERED (-29)        /* no answer from the process that serves the queue */
#define STONELOG_ERR_INCOMPLETE_BATCH (-30)  /* the reader has passed a batch that is not whole */

/* A short text for any result, also for an unknown one. The string is never freed. The message of
 * an error says more. */
const char *stonelog_strerror(int result);

/* Threads may share an error. */
typedef struct stonelog_error stonelog_error;

/* What happened, to which file, and what to do next, in UTF-8. It is valid until you free the
 * error, and empty for NULL. The wording can change between releases. */
const char *stonelog_error_message(const stonelog_error *error);

/* The errno that caused STONELOG_ERR_IO or STONELOG_ERR_POISONED. It is 0 if there is none. */
int stonelog_error_errno(const stonelog_error *error);

/* Where to go on reading after STONELOG_ERR_TRUNCATED, STONELOG_ERR_POSITION_MISMATCH,
 * STONELOG_ERR_REMOVED or STONELOG_ERR_INCOMPLETE_BATCH. It is -1 if the error does not say
 * that. */
int64_t stonelog_error_next_offset(const stonelog_error *error);

/* Whether a failed write or sync may have taken back earlier calls of a queue with an interval:
 * those since its last sync. */
bool stonelog_error_may_have_lost_calls(const stonelog_error *error);

void stonelog_error_free(stonelog_error *error);

/* ---- Warnings -------------------------------------------------------------------------------- */

/* The levels have the numbers of syslog. */
#define STONELOG_LEVEL_ERROR 3
#define STONELOG_LEVEL_WARNING 4

/* It runs on any thread, also on several at once, while Stonelog may hold locks. So it must return
 * soon, and must not call Stonelog, throw or longjmp. The message is valid until it returns. */
typedef void (*stonelog_warning_callback)(void *context, int level, const char *message);

/* Sets where the warnings of all logs and queues go. NULL drops them, which is the default. When
 * this returns, the earlier callback no longer runs, so you can free its context. */
int stonelog_set_warning_callback(stonelog_warning_callback callback, void *context,
                                  stonelog_error **error);

/* ---- Options --------------------------------------------------------------------------------- */

/* The options of an opening or a push. Where a call takes options, NULL means the defaults. An
 * option that does not apply to the call is an error. You can free or reuse the options after the
 * call. Threads may share them while none changes them. */
typedef struct stonelog_options stonelog_options;

#define STONELOG_FOREVER INT64_MAX   /* a time without a limit */
#define STONELOG_UNLIMITED INT64_MAX /* no limit, for MAX_BYTES, MAX_ATTEMPTS and retention */

/* For logs and queues. Each comment ends with the default. A switch is 0 or 1. */
#define STONELOG_OPT_CREATE_IF_MISSING 1 /* a switch; 1 */
#define STONELOG_OPT_LOCK_TIMEOUT_MS 2   /* how long to wait for another writer; 0 */
#define STONELOG_OPT_FILE_MODE 3         /* the permissions of new files; 0600 */
/* A queue does not store these two. They hold for one handle, also in a forked child. */
#define STONELOG_OPT_DURABILITY 101       /* STONELOG_DURABILITY_ALWAYS */
#define STONELOG_OPT_SYNC_INTERVAL_MS 102 /* STONELOG_DURABILITY_INTERVAL needs it */
/* It is not stored either, so each process of a shared queue must set it. */
#define STONELOG_OPT_AUTO_REPAIR 103 /* STONELOG_REPAIR_NEVER; for a queue, ..._LOSSLESS */

/* For logs. */
#define STONELOG_OPT_READ_ONLY 100        /* a switch: take no lock, and create nothing; 0 */
#define STONELOG_OPT_SEGMENT_BYTES 104    /* the size of a file, from 4 KiB to 16 GiB; 64 MiB */
#define STONELOG_OPT_MAX_RECORD_BYTES 105 /* below 256 MiB; 16 MiB */
#define STONELOG_OPT_SAVE_SPACE 106       /* a switch: reserve little disk space in advance; 0 */
/* A switch: use no memory maps. With 0, reads are faster, but a failing disk raises SIGBUS; 1 */
#define STONELOG_OPT_BUFFERED_READS 107
/* Retention deletes the oldest records beyond these limits. By default, there are none. Records
 * that a consumer or the newest snapshot holds stay, up to the last two limits. It deletes only
 * whole batches, so the log can exceed a limit by one batch. */
#define STONELOG_OPT_RETAIN_BYTES 108
#define STONELOG_OPT_RETAIN_MS 109
#define STONELOG_OPT_RETAIN_RECORDS 110
#define STONELOG_OPT_RETAIN_HELD_BYTES 111
#define STONELOG_OPT_RETAIN_HELD_MS 112
/* A switch: a record survives a kill when its append has returned, even before its sync; 0 */
#define STONELOG_OPT_WRITE_THROUGH 113

/* With an interval, the calls of a queue survive the kill of any process. A power cut takes back
 * those of the last interval, and so can a failed sync. A shared queue then gives STONELOG_ERR_IO
 * once to a push or a take, and once to a sync or the close. Another gives STONELOG_ERR_POISONED.
 * stonelog_error_may_have_lost_calls recognises both. Ids have gaps after a crash. */
#define STONELOG_DURABILITY_ALWAYS 10   /* a call returns when its change is on the disk */
#define STONELOG_DURABILITY_INTERVAL 11 /* a background thread syncs it later */
#define STONELOG_DURABILITY_MANUAL 12   /* you call stonelog_log_sync; not for a queue */

#define STONELOG_REPAIR_NEVER 20       /* opening a damaged log or queue fails */
#define STONELOG_REPAIR_LOSSLESS 21    /* it repairs the files, if that loses nothing */
#define STONELOG_REPAIR_ACCEPT_LOSS 22 /* it keeps the intact records, and gives up the rest */

/* For queues. A shared queue stores those from MAX_BYTES on, except FULL_TIMEOUT_MS. An omitted one
 * then keeps its stored value. MAX_BYTES always sets WHEN_FULL too. */
#define STONELOG_OPT_SHARED 200           /* a switch: several processes, which all set it; 0 */
#define STONELOG_OPT_MAX_BYTES 201        /* the size of the directory, from 1 MiB; unlimited */
#define STONELOG_OPT_WHEN_FULL 202        /* it needs MAX_BYTES; STONELOG_FULL_WAIT */
#define STONELOG_OPT_FULL_TIMEOUT_MS 203  /* it needs MAX_BYTES and STONELOG_FULL_WAIT; for ever */
#define STONELOG_OPT_MAX_ATTEMPTS 204     /* then a job is set aside; 5, or a day of backoff */
#define STONELOG_OPT_TIME_LIMIT_MS 205    /* how long a worker may have a job; for ever */
#define STONELOG_OPT_MAX_TRACKED_JOBS 206 /* the jobs that take memory, such as delayed; 100,000 */
/* A failed job pauses. The pause doubles from the first value to the longest. Set both; 0 and 0 */
#define STONELOG_OPT_BACKOFF_FIRST_MS 207
#define STONELOG_OPT_BACKOFF_LONGEST_MS 208

#define STONELOG_FULL_WAIT 30        /* a push waits for room */
#define STONELOG_FULL_REFUSE 31      /* it returns STONELOG_ERR_QUEUE_FULL */
#define STONELOG_FULL_DROP_OLDEST 32 /* it drops the oldest jobs that no worker has */

/* For pushes. */
#define STONELOG_OPT_DELAY_MS 300 /* no worker gets the job earlier, up to ten years; 0 */
#define STONELOG_OPT_PRIORITY 301 /* from -128 to 127, and higher ones run first; 0 */
#define STONELOG_OPT_KEY 302      /* 1 to 255 bytes: see stonelog_queue_push; none */

int stonelog_options_new(stonelog_options **options, stonelog_error **error);

/* Sets an option, or replaces its value. The call that uses the options checks the values. So
 * nothing is opened or pushed with a bad one. It also fails after a failed setter. */
int stonelog_options_set(stonelog_options *options, int option, int64_t value,
                         stonelog_error **error);

/* The same for STONELOG_OPT_KEY. */
int stonelog_options_set_bytes(stonelog_options *options, int option, const void *data,
                               size_t length, stonelog_error **error);

void stonelog_options_free(stonelog_options *options);

/* ---- The log --------------------------------------------------------------------------------- */

/* Threads may share a log. Their appends then share syncs. */
typedef struct stonelog_log stonelog_log;

/* Opens the log in a directory: creates it, or recovers it after a crash. One handle at a time can
 * write. Any number can read with STONELOG_OPT_READ_ONLY, also in other processes.
 *
 * If a descriptor from 0 to 2 is closed, opening a log or a queue puts /dev/null there. So a stray
 * printf cannot overwrite records. */
int stonelog_log_open(const char *directory, const stonelog_options *options, stonelog_log **log,
                      stonelog_error **error);

/* Syncs the log, and unlocks it even if that fails. Other threads may be in calls: from now on,
 * changes and waits return STONELOG_ERR_CLOSED. Reads still work. You can close a log twice. */
int stonelog_log_close(stonelog_log *log, stonelog_error **error);

/* It closes the log first. An error of that becomes a warning. */
void stonelog_log_free(stonelog_log *log);

/* Appends a record. By default, it is durable when the call returns. */
int stonelog_log_append(stonelog_log *log, const void *data, size_t length, uint64_t *offset,
                        stonelog_error **error);

/* Appends `count` records, which get consecutive offsets. A crash keeps all of them or none. */
int stonelog_log_append_batch(stonelog_log *log, const void *const *data, const size_t *lengths,
                              size_t count, uint64_t *first_offset, stonelog_error **error);

/* Lets all appended records survive a kill, and an exit without a close. It does not wait for the
 * disk, so a power cut can still lose them. Readers see them after their sync. */
int stonelog_log_flush(stonelog_log *log, stonelog_error **error);

/* Makes all appended records durable. */
int stonelog_log_sync(stonelog_log *log, stonelog_error **error);

/* The records from `first` to below `durable_end` can be read. The next append gets `end`. */
int stonelog_log_offsets(stonelog_log *log, uint64_t *first, uint64_t *durable_end, uint64_t *end,
                         stonelog_error **error);

/* Shows a read-only log what the writer has done since. Consumers and stonelog_reader_wait do that
 * by themselves. */
int stonelog_log_refresh(stonelog_log *log, stonelog_error **error);

/* Durably removes the records below `first`. */
int stonelog_log_truncate_front(stonelog_log *log, uint64_t first, stonelog_error **error);

/* Durably removes the records from `end` on. New records get their offsets again. */
int stonelog_log_truncate_back(stonelog_log *log, uint64_t end, stonelog_error **error);

/* Applies the retention now. Otherwise, the log does that when it opens, when a file or the disk
 * is full, and once in a tenth of STONELOG_OPT_RETAIN_MS, but at most once a second. */
int stonelog_log_retain(stonelog_log *log, stonelog_error **error);

/* ---- What the recovery has found ------------------------------------------------------------- */

#define STONELOG_RECOVERY_CREATED 1U    /* the log is new */
#define STONELOG_RECOVERY_NOT_CLOSED 2U /* its last writer has not closed it */
#define STONELOG_RECOVERY_CUT 4U        /* an unacknowledged write was removed */
/* The others come at each opening, until you call stonelog_log_acknowledge_repair. */
#define STONELOG_RECOVERY_REPAIRED 8U        /* an automatic repair has run */
#define STONELOG_RECOVERY_LOST_RECORDS 16U   /* see stonelog_log_lost_range */
#define STONELOG_RECOVERY_UNCERTAIN_END 32U  /* an unknown number of the newest records is lost */
#define STONELOG_RECOVERY_LOST_CONSUMERS 64U /* their positions, and truncations, may be undone */

/* What the opening has found: the flags above, and a text for people. The text is valid until you
 * free the log. */
int stonelog_log_recovery(stonelog_log *log, uint32_t *flags, const char **text,
                          stonelog_error **error);

/* The repair has given up the offsets from `first` to below `end`. Count `index` up from 0, until
 * the result is STONELOG_NONE. */
int stonelog_log_lost_range(stonelog_log *log, size_t index, uint64_t *first, uint64_t *end,
                            stonelog_error **error);

/* Says that you have acted on the repair. Later openings no longer report it. */
int stonelog_log_acknowledge_repair(stonelog_log *log, stonelog_error **error);

/* ---- Reading --------------------------------------------------------------------------------- */

/* It owns the bytes of one record, and can keep the disk space of their file in use. */
typedef struct stonelog_record stonelog_record;

/* Reads one durable record, and verifies its checksum. `data` is valid until you free `record`,
 * also after a truncation, and after the log is freed. */
int stonelog_log_read(stonelog_log *log, uint64_t offset, stonelog_record **record,
                      const void **data, size_t *length, stonelog_error **error);

void stonelog_record_free(stonelog_record *record);

/* It reads the durable records in order. Only one thread at a time may use it. */
typedef struct stonelog_reader stonelog_reader;

int stonelog_reader_open(stonelog_log *log, uint64_t offset, stonelog_reader **reader,
                         stonelog_error **error);

/* Scans: gives the next record, or STONELOG_NONE at the end. Later calls give newer records. `data`
 * is valid until you read again with this reader, or free it.
 *
 * No record is skipped without an error. After STONELOG_ERR_REMOVED and STONELOG_ERR_LOST, the next
 * call goes on behind the gap. It also passes a record that gave STONELOG_ERR_DAMAGED, or that the
 * disk could not read. After STONELOG_ERR_TRUNCATED, open a new reader. */
int stonelog_reader_next(stonelog_reader *reader, uint64_t *offset, const void **data,
                         size_t *length, stonelog_error **error);

/* Follows: the same, but at the end it waits for a record, also for one of another process. */
int stonelog_reader_wait(stonelog_reader *reader, int64_t timeout_ms, uint64_t *offset,
                         const void **data, size_t *length, stonelog_error **error);

/* Gives the next whole batch, in the form that stonelog_log_append_batch takes. A single append is
 * a batch of one. Both arrays and their bytes are valid until you read again or free the reader.
 * Only a truncation shortens a batch, and what it leaves counts as whole.
 *
 * The result is STONELOG_ERR_INCOMPLETE_BATCH if the reader stands inside the batch, or if one of
 * its records is damaged or lost. Nobody knows whether such a record has ended its batch, so the
 * records up to the next end count too. The next call goes on after them. Other results are those
 * of stonelog_reader_next. */
int stonelog_reader_next_batch(stonelog_reader *reader, uint64_t *first_offset,
                               const void *const **data, const size_t **lengths, size_t *count,
                               stonelog_error **error);

/* The same, but at the end it waits for a batch, also for one of another process. */
int stonelog_reader_wait_batch(stonelog_reader *reader, int64_t timeout_ms, uint64_t *first_offset,
                               const void *const **data, const size_t **lengths, size_t *count,
                               stonelog_error **error);

/* Describes the last record that the reader has given, also as the end of a batch. Before the first
 * one, the result is STONELOG_NONE. `time_ms` says when it was written, counted from 1970 in UTC,
 * and is -1 if that is not known. The call reads no file, and leaves the record's bytes valid. */
int stonelog_reader_last_record(const stonelog_reader *reader, bool *ends_batch, int64_t *time_ms,
                                stonelog_error **error);

void stonelog_reader_free(stonelog_reader *reader);

/* ---- Consumers ------------------------------------------------------------------------------- */

/* A reader whose position the log stores under a name. Only one thread at a time may wait, seek or
 * ask for the last record. Other threads may make the other calls meanwhile, such as a commit after
 * a delivery. */
typedef struct stonelog_consumer stonelog_consumer;

/* It begins at the last commit, or else at the first record. The name has 1 to 200 bytes of UTF-8.
 * Use one handle for each name. On a read-only log, the consumer needs write access to the
 * directory, and a name that the writer does not use. */
int stonelog_consumer_open(stonelog_log *log, const char *name, stonelog_consumer **consumer,
                           stonelog_error **error);

/* Like stonelog_reader_wait. `data` is valid until you wait, seek or free. After
 * STONELOG_ERR_TRUNCATED or STONELOG_ERR_POSITION_MISMATCH, seek. */
int stonelog_consumer_wait(stonelog_consumer *consumer, int64_t timeout_ms, uint64_t *offset,
                           const void **data, size_t *length, stonelog_error **error);

/* Like stonelog_reader_wait_batch. Afterwards, commit `first_offset` plus `count`. */
int stonelog_consumer_wait_batch(stonelog_consumer *consumer, int64_t timeout_ms,
                                 uint64_t *first_offset, const void *const **data,
                                 const size_t **lengths, size_t *count, stonelog_error **error);

/* Like stonelog_reader_last_record. After a seek, the result is STONELOG_NONE again. */
int stonelog_consumer_last_record(stonelog_consumer *consumer, bool *ends_batch, int64_t *time_ms,
                                  stonelog_error **error);

/* Goes on reading at `offset`. It commits nothing. */
int stonelog_consumer_seek(stonelog_consumer *consumer, uint64_t offset, stonelog_error **error);

/* Durably notes that the records below `end` are done: pass the last offset plus 1. It must not be
 * beyond the record that the consumer reads next. */
int stonelog_consumer_commit(stonelog_consumer *consumer, uint64_t end, stonelog_error **error);

/* The `end` of the last commit, or else the log's first offset. `lag` counts the later records. */
int stonelog_consumer_position(stonelog_consumer *consumer, uint64_t *committed, uint64_t *lag,
                               stonelog_error **error);

/* Durably sets whether the uncommitted records are safe from retention and truncate_front. On a
 * read-only log, the hold stops only retention. */
int stonelog_consumer_hold(stonelog_consumer *consumer, bool holds, stonelog_error **error);

/* Removes the stored position and the hold. You still free the handle. */
int stonelog_consumer_remove(stonelog_consumer *consumer, stonelog_error **error);

void stonelog_consumer_free(stonelog_consumer *consumer);

/* ---- The queue ------------------------------------------------------------------------------- */

/* Threads may share a queue. It hands out each job until a worker acknowledges it. */
typedef struct stonelog_queue stonelog_queue;

/* Opens or creates a queue in a directory. A damaged queue goes on, and counts the loss. If it
 * is too damaged to open, or lacks a store, it repairs itself only if that loses nothing, and
 * otherwise returns STONELOG_ERR_DAMAGED. An unattended device sets STONELOG_OPT_AUTO_REPAIR.
 *
 * If its jobs do not fit a new MAX_BYTES, the result is STONELOG_ERR_INVALID. Then open it without
 * that option, cancel some of the oldest jobs, free it, and try again. device.c does that. */
int stonelog_queue_open(const char *directory, const stonelog_options *options,
                        stonelog_queue **queue, stonelog_error **error);

/* For a graceful stop: all takes of this handle return STONELOG_STOPPED, also those that wait.
 * Workers can still end their jobs, and all other calls work. */
int stonelog_queue_stop(stonelog_queue *queue, stonelog_error **error);

/* Other threads may be in calls: waiting and later ones return STONELOG_ERR_CLOSED. Jobs that have
 * not ended come again, as after a crash. Other processes go on. You can close a queue twice. */
int stonelog_queue_close(stonelog_queue *queue, stonelog_error **error);

/* An open queue closes as soon as its jobs have ended, and its lists are freed. An error of that
 * becomes a warning. */
void stonelog_queue_free(stonelog_queue *queue);

/* Makes all earlier pushes and acknowledgements durable. Only an interval needs that. Call it
 * before you tell another machine the id of a job. */
int stonelog_queue_sync(stonelog_queue *queue, stonelog_error **error);

#define STONELOG_IDENTITY_SIZE 33 /* 32 hexadecimal digits, and a NUL */

/* Writes a text that changes when ids can repeat: after the loss of all files, a restore, or damage
 * that hides what it has cost. A receiver that skips duplicates compares it together with the id.
 * Read it after the take, for each upload. A copy of the files keeps it, also in a disk image. */
int stonelog_queue_identity(stonelog_queue *queue, char *identity, stonelog_error **error);

/* Adds a job of up to 16 MiB, or a 16th of MAX_BYTES. By default, it is durable when the call
 * returns. After STONELOG_ERR_IO, STONELOG_ERR_POISONED or STONELOG_ERR_UNANSWERED, it may be
 * stored or not.
 *
 * While a job with the same STONELOG_OPT_KEY waits or runs, the call stores nothing. It then gives
 * STONELOG_OK, the id of that job, and false for `is_new`. */
int stonelog_queue_push(stonelog_queue *queue, const void *data, size_t length,
                        const stonelog_options *options, uint64_t *id, bool *is_new,
                        stonelog_error **error);

/* Adds `count` jobs, which get consecutive ids. A crash keeps all or none. It takes no key. */
int stonelog_queue_push_batch(stonelog_queue *queue, const void *const *data, const size_t *lengths,
                              size_t count, const stonelog_options *options, uint64_t *first_id,
                              stonelog_error **error);

#define STONELOG_STAT_WAITING 0          /* jobs that wait, including the delayed ones */
#define STONELOG_STAT_DELAYED 1          /* jobs whose delay or pause has not ended */
#define STONELOG_STAT_RUNNING 2          /* jobs that workers have */
#define STONELOG_STAT_FAILED 3           /* jobs that are set aside */
#define STONELOG_STAT_DROPPED 4          /* jobs that STONELOG_FULL_DROP_OLDEST has ever dropped */
#define STONELOG_STAT_LOST 5             /* jobs that damage has ever cost */
#define STONELOG_STAT_UNCOUNTED_LOSSES 6 /* how often damage has hidden whether it cost more */
#define STONELOG_STAT_OLDEST_MS 7        /* the age of the oldest waiting or running job */
#define STONELOG_STAT_OLDEST_DUE_MS 8    /* how long the oldest due job has waited */
#define STONELOG_STAT_TAKING_PROCESSES 9 /* the processes that take jobs */

/* Fills an array of any length with the counts of one moment. The names above are its indexes. An
 * element is -1 if there is no such job, or if the library does not know the value. */
int stonelog_queue_stats(stonelog_queue *queue, int64_t *stats, size_t count,
                         stonelog_error **error);

/* ---- Jobs ------------------------------------------------------------------------------------ */

/* Only one thread at a time may call with a job. Acknowledging it, failing it and setting it aside
 * each end it, even with an error: it may then come again. You always free it afterwards. */
typedef struct stonelog_job stonelog_job;

/* Takes the next job, which uses one of its attempts. Without one, the result is STONELOG_NONE or
 * STONELOG_STOPPED. */
int stonelog_queue_take(stonelog_queue *queue, int64_t timeout_ms, stonelog_job **job,
                        stonelog_error **error);

/* The same for up to `max_jobs`, for which `jobs` must have room. Together they have at most
 * `max_bytes`, and 64 MiB. The call waits only for the first job, which comes whatever its size. */
int stonelog_queue_take_batch(stonelog_queue *queue, size_t max_jobs, size_t max_bytes,
                              int64_t timeout_ms, stonelog_job **jobs, size_t *count,
                              stonelog_error **error);

/* The same for work whose failure is not the jobs' fault, such as an upload. It uses no attempt,
 * and has no time limit. Jobs that fail return to their places at once, so the order stays. */
int stonelog_queue_borrow_batch(stonelog_queue *queue, size_t max_jobs, size_t max_bytes,
                                int64_t timeout_ms, stonelog_job **jobs, size_t *count,
                                stonelog_error **error);

/* Acknowledges jobs of this handle with one sync. With STONELOG_ERR_MISUSE, no job has ended. With
 * STONELOG_ERR_JOB_EXPIRED, all but the late ones are acknowledged. */
int stonelog_queue_ack_batch(stonelog_queue *queue, stonelog_job *const *jobs, size_t count,
                             stonelog_error **error);

/* `id` is the same in each attempt. `attempts` includes this one, unless the job is borrowed.
 * `data` is valid until you free the job. */
int stonelog_job_get(const stonelog_job *job, uint64_t *id, uint32_t *attempts, const void **data,
                     size_t *length, stonelog_error **error);

/* After STONELOG_OK, the job never comes again, unless a power cut or a failed sync takes back an
 * interval. It also works if the queue or the disk is full. */
int stonelog_job_ack(stonelog_job *job, stonelog_error **error);

/* The same, and it takes the next job if one is ready now. In a shared queue, that saves a round
 * trip. STONELOG_NONE means that `job` is acknowledged, and that there is no next one: call
 * stonelog_queue_take then. You still free `job`. */
int stonelog_job_ack_and_take(stonelog_job *job, stonelog_job **next, stonelog_error **error);

/* The job comes again after its backoff, or is set aside after its last attempt. The reason may be
 * NULL. The queue keeps its first 1,000 bytes, and stonelog_list_next gives them. */
int stonelog_job_fail(stonelog_job *job, const char *reason, stonelog_error **error);

/* The same for a job that can never succeed. It is set aside at once. */
int stonelog_job_set_aside(stonelog_job *job, const char *reason, stonelog_error **error);

/* Begins the job's time limit again. */
int stonelog_job_extend(stonelog_job *job, stonelog_error **error);

/* A job that has not ended fails without a reason. */
void stonelog_job_free(stonelog_job *job);

/* ---- Listing and changing jobs --------------------------------------------------------------- */

/* It gives jobs by their ids, oldest first, and takes none. It holds about 1 MiB of them, so it can
 * be behind the queue. Only one thread at a time may use it. */
typedef struct stonelog_list stonelog_list;

#define STONELOG_JOBS_ALL 40
#define STONELOG_JOBS_FAILED 41 /* those that are set aside; they take space until you act */

int stonelog_list_open(stonelog_queue *queue, int which, stonelog_list **list,
                       stonelog_error **error);

/* Gives the next job, or STONELOG_NONE. An error ends the list. `reason` says why the last attempt
 * has failed, or is empty. It and `data` are valid until the next call with this list. */
int stonelog_list_next(stonelog_list *list, uint64_t *id, uint32_t *attempts, const void **data,
                       size_t *length, const char **reason, stonelog_error **error);

void stonelog_list_free(stonelog_list *list);

/* Durably gives failed jobs all their attempts again. It skips other ids, and counts the jobs that
 * it has `changed`. After an error, some of them may have changed. */
int stonelog_queue_retry_failed(stonelog_queue *queue, const uint64_t *ids, size_t count,
                                uint64_t *changed, stonelog_error **error);

/* The same, but it removes the failed jobs for ever. It also works if the queue is full. */
int stonelog_queue_discard_failed(stonelog_queue *queue, const uint64_t *ids, size_t count,
                                  uint64_t *changed, stonelog_error **error);

/* The same for all jobs that no worker has. An id that no push has got is an error. */
int stonelog_queue_cancel(stonelog_queue *queue, const uint64_t *ids, size_t count,
                          uint64_t *changed, stonelog_error **error);

/* ---- An event loop --------------------------------------------------------------------------- */

/* Of the calls with a queue or a job, only stonelog_job_get and stonelog_queue_stop never wait. So
 * leave the others to a thread, also pushes and borrows. This loop never waits:
 *
 *     static int ends[2]; // a socketpair; the loop polls ends[0]
 *
 *     static void *serve_jobs(void *queue) { // the thread
 *         stonelog_job *job;
 *         while (stonelog_queue_take(queue, STONELOG_FOREVER, &job, NULL) == STONELOG_OK) {
 *             bool is_done = false;
 *             if (write(ends[1], &job, sizeof job) > 0 && read(ends[1], &is_done, 1) && is_done)
 *                 stonelog_job_ack(job, NULL);
 *             stonelog_job_free(job);
 *         }
 *         return NULL;
 *     }
 *
 *     static stonelog_job *begin_job(void) { // the loop, when ends[0] is readable
 *         stonelog_job *job;
 *         return read(ends[0], &job, sizeof job) == sizeof job ? job : NULL;
 *     }
 *
 *     static bool end_job(bool is_done) { // the loop, at any later time
 *         return write(ends[0], &is_done, 1) == 1;
 *     }
 */

#ifdef __cplusplus
}
#endif

#endif
