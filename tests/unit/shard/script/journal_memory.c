/* Reuses the in-memory WAL of the command tests, with its checks. */
#include "tests/unit/shard/cmd/journal_memory.c"
