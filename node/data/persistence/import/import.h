/* node/data/persistence/import/import.h: imports Redis's files from the directory of a node that has
 * no data of its own: an RDB file, or an append-only file of one or several parts. They are read
 * once, into the shards and the WAL, before the node serves. The main thread validates the files
 * and the workers load them. */
#ifndef MOON_NODE_DATA_PERSISTENCE_IMPORT_IMPORT_H
#define MOON_NODE_DATA_PERSISTENCE_IMPORT_IMPORT_H

#include <signal.h>

#include "node/core/worker.h"

/* ---- The startup code in node/data/persistence/load.c calls these functions. */

/* Returns false, with the reason, if the key of the file that would be imported is missing. */
MUST_CHECK bool import_can_decrypt(struct io *io, struct buf *why);
/* Discards the WAL if it holds an interrupted import. The main thread calls it after validation
 * and before replay. */
void import_drop_part(struct io *io, bool had_wal);
/* Runs the import, if there is one, on the main thread once the logs are open. Returns false
 * after logging an error, or on shutdown. */
MUST_CHECK bool import_run(struct io *io, const sigset_t *signals);
/* Runs a worker's share of import_run(). Returns false on shutdown. */
MUST_CHECK bool import_follow(struct worker *w);

/* ---- Adapting to the server that wrote the data, and skipping what Moon cannot import
 * (writer.c) */

struct import_writer {
    /* The source server deletes a JSON document when its last member is deleted, as RedisJSON 8
     * does. */
    bool deletes_empty_json;
    /* The source server has listed its modules, so their versions are not inferred from the
     * server's. */
    bool knows_modules;
};
/* Updates what is known about the source server from an auxiliary field of its RDB data. */
void import_note_about(struct import_writer *w, struct bytes name, struct bytes value);
/* Rewrites a command so that it has the same effect in Moon as it had on the source server. */
struct resp_request;
void import_adapt(const struct import_writer *w, struct resp_request *r, struct arena *arena);

#define IMPORT_NEXT_STEP "`import-skip-refused yes` goes on without it"
extern bool import_skips_refused; /* The setting import-skip-refused. */
/* Returns true if import-skip-refused allows skipping a key or command that failed with `rc`. */
bool import_may_skip(enum rc rc);
/* Reports a skipped key or command in the server log, and counts it. */
void import_note_skipped(const char *what, struct bytes key, uint32_t db, const char *why);
/* Works like rdb_skip_value(). With import-skip-refused it also skips the values of unknown
 * modules. */
struct rdb_in;
MUST_CHECK bool import_skip_value(struct rdb_in *in, uint8_t type);
/* Appends a name to an error text, quoted and truncated. */
void import_add_name(struct buf *why, struct bytes name);

/* Returns the clock value for a command that Redis has logged or replicated. It is usually 0, so
 * that no key counts as expired. */
int64_t import_time_of(const struct request *rq);

/* Returns the command spec of a command that Redis only logs and replicates, such as
 * FT._CREATEIFNX, or NULL. */
const struct cmd_spec *import_find_internal(struct bytes name);

/* ---- For INFO: the names of the files that were imported, and of those found but ignored.
 * Either may be empty. */
const char *import_read_files(void);
const char *import_unread_files(void);

#endif
