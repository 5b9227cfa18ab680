/* node/data/persistence/log_check.h: `moon --check-log DIR` validates the WAL of a stopped node and
 * reports the result. With log-repair it also cuts the WAL at the damage. `moonctl data` runs it
 * (cli/data.c). It runs on the main thread and serves no clients. */
#ifndef MOON_NODE_DATA_PERSISTENCE_LOG_CHECK_H
#define MOON_NODE_DATA_PERSISTENCE_LOG_CHECK_H

#include "shard/journal/journal.h"

/* The process's exit status. The numbers match moonctl's (cli/cli.h). */
enum log_check_exit {
    LOG_CHECK_OK = 0, /* The WAL is intact or was repaired. A torn tail counts as intact. */
    LOG_CHECK_FAILED = 1,
    LOG_CHECK_NOT_FOUND = 3,
    LOG_CHECK_IN_USE = 5,
    LOG_CHECK_DAMAGED = 10 /* The WAL is damaged, and nothing was changed. */
};

/* Checks the WAL in config.dir. Findings, including what a repair would lose, go to stdout, and
 * failures to stderr. It changes files only if config.log_repair is set and the WAL is damaged. */
int log_check_run(struct io *io);

/* Returns the options for opening this node's WAL, from the current settings. They borrow
 * node.dir. */
struct journal_opts node_journal_opts(bool repair);

#endif
