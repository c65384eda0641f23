/* What main.c measures. Each subject works in the current directory, and exits after an error. */
#ifndef SUBJECT_H
#define SUBJECT_H

#include <stdint.h>

enum { RECORD_BYTES = 128, BATCH_RECORDS = 1000 };

void open_log(void);
void append(const void *record);
void append_batch(const void *record);
/* Returns the sum of the last bytes of all records. */
uint64_t scan(void);

void open_queue(void);
void push(const void *job);

#endif
