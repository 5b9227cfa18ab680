/* node/data/persistence/import/import_priv.h: the import plan, the buffered file reader and the steps
 * of an import. Each section says which thread runs it. */
#ifndef MOON_NODE_DATA_PERSISTENCE_IMPORT_IMPORT_PRIV_H
#define MOON_NODE_DATA_PERSISTENCE_IMPORT_IMPORT_PRIV_H

#include "node/data/persistence/dump_file.h"
#include "node/data/persistence/import/import.h"
#include "shard/rdb/rdb.h"

#define IMPORT_PATH_MAX 600

/* ---- The file that records the state of the import (mark.c), on the main thread. IMPORT_CUT
 * means that an import was interrupted, so the WAL holds only part of it. */
enum import_state { IMPORT_NEVER, IMPORT_CUT, IMPORT_DONE };
enum import_state import__state(struct io *io);
/* Records that an import has begun. A startup that finds it unfinished starts it again. */
MUST_CHECK enum rc import__begin(struct io *io, struct buf *why);
/* Syncs the WAL and records that the import is done, so that the files are not read again. All
 * workers must have finished. */
MUST_CHECK enum rc import__end(struct io *io, struct buf *why);

/* ---- Finding the files to import (plan.c), on the main thread. import__look() finds and
 * validates them without changing anything. *found_out is false if there are none. It returns
 * RC_CLOSED if `watch` stopped it; for other errors *why gives file, offset and reason. */
/* A progress callback. Returning false stops the validation. */
typedef bool import_watch(void *ctx, uint64_t done, uint64_t total);
MUST_CHECK enum rc import__look(struct io *io, import_watch *watch, void *ctx, bool *found_out,
                                struct buf *why);
uint64_t import__bytes(void); /* Returns the number of bytes to import. */
/* Called instead of import__look() on a node that has data of its own. It only reports the files
 * that are ignored. */
void import__pass_over(void);

/* ---- Loading the data (keys.c, commands.c). Each worker builds its own keys; then worker 0
 * runs all commands. Both functions return RC_CLOSED on shutdown. */
MUST_CHECK enum rc import__keys(struct worker *w, struct buf *why);
MUST_CHECK enum rc import__commands(struct worker *w, struct buf *why);

/* ---- The buffered file reader (file.c), for any thread. */

struct import_file {
    struct dump_file dump;
    struct rdb_in in;
    struct io *io;
    int fd;
    const char *path;
    uint8_t *data;
    size_t cap;
};
/* Opens a file for buffered reading, borrowing `path`. On failure *why has the reason. */
MUST_CHECK enum rc import__open(struct import_file *f, struct io *io, const char *path,
                                struct buf *why);
void import__close(struct import_file *f);
/* Seeks to offset `from`, and treats `to` as the end of the file. */
void import__go_to(struct import_file *f, uint64_t from, uint64_t to);
/* Writes the reader's error to *why, with path and offset, and returns its code. */
enum rc import__explain(const struct import_file *f, struct buf *why);

/* A byte range of one file that holds either RDB data or commands. */
struct import_part {
    char path[IMPORT_PATH_MAX];
    uint64_t from, to;
};
struct import_plan {
    struct import_part keys; /* keys.to is 0 if there is no RDB data. */
    struct import_part *commands;
    uint32_t count, cap;
    /* The source is an append-only file, so expired keys are loaded too: later commands may
     * depend on them. */
    bool as_of_log;
    struct import_writer writer;
    char names[IMPORT_PATH_MAX];
    /* The RDB_COMMANDS entries (index definitions) that worker 0 finds among the keys and runs
     * afterwards. */
    struct buf definitions;
};
extern struct import_plan import__plan;
void import__add_commands(const char *path, uint64_t from, uint64_t to);

/* ---- check.c validates a whole file and reports progress to `watch`. *end_out is the end of
 * the RDB data, or of the last complete command or transaction. */
struct import_check {
    struct io *io;
    import_watch *watch;
    void *ctx;
    uint64_t done, total;
    bool last; /* This is the last file, so it may be truncated. */
};
MUST_CHECK enum rc import__check_keys(struct import_check *c, const char *path, uint64_t *end_out,
                                      struct buf *why);
MUST_CHECK enum rc import__check_commands(struct import_check *c, const char *path, uint64_t from,
                                          uint64_t *end_out, struct buf *why);

/* Appends the name of the last key, and what the operator can do about it. */
void import__name_key(const struct rdb_file *f, struct buf *why);

/* Reads the next command of a file, borrowed until the next call (commands.c). Returns
 * RC_NOTFOUND at the end of the file, or RC_AGAIN if the file ends inside the command. */
struct resp_request;
MUST_CHECK enum rc import__next_command(struct import_file *f, struct arena *args,
                                        struct resp_request *out);

struct cmd_spec;
/* Looks up a command from the file, and sets *out to NULL if it needs no running. Returns false,
 * with the error in `in`, if it cannot be run. */
MUST_CHECK bool import__can_run(struct rdb_in *in, uint64_t at, const struct resp_request *r,
                                const struct cmd_spec **out);

#endif
