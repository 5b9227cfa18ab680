/* tests/unit/shard/cmd/journal_memory.h: what the in-memory WAL of these tests offers in addition
 * to journal.h. */
#ifndef MOON_TESTS_CMD_JOURNAL_MEMORY_H
#define MOON_TESTS_CMD_JOURNAL_MEMORY_H

#include "shard/journal/journal.h"

/* Simulates a crash after the first `records` records of WAL 0 reached the disk; UINT64_MAX keeps
 * all. A replay then finds those records, except for an incomplete last group. The real WAL does
 * the same (tests/unit/shard/journal/test_crash.c). */
void journal_memory_crash(struct journal_set *set, uint64_t records);
/* Returns the header of that WAL record of log 0. */
struct journal_head journal_memory_head(const struct journal_set *set, uint64_t number);
struct journal_head journal_memory_head_of(const struct journal_set *set, uint32_t log,
                                           uint64_t number);

#endif
