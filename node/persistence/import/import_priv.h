/* node/persistence/import/import_priv.h: what is to be read, and a file through a window. */
#ifndef MOON_NODE_PERSISTENCE_IMPORT_IMPORT_PRIV_H
#define MOON_NODE_PERSISTENCE_IMPORT_IMPORT_PRIV_H

#include "node/persistence/dump_file.h"
#include "node/persistence/import/import.h"
#include "shard/rdb/rdb.h"

#define IMPORT_PATH_MAX 600

/* ---- mark.c: main. CUT: an import did not come to its end, so what the log holds is a part of it. */
enum import_state { IMPORT_NEVER, IMPORT_CUT, IMPORT_DONE };
enum import_state import__state(struct io *io);
/* From here on a start that finds the import cut off begins it anew. */
MUST_CHECK enum rc import__begin(struct io *io, struct buf *why);
/* All workers are through: it is on the disk, and will not be read again. */
MUST_CHECK enum rc import__end(struct io *io, struct buf *why);

/* ---- plan.c: main. Finds the files and looks through all of them; nothing is changed. *found_out false: there are none.
 * RC_CLOSED: stopped. Else *why names file, place and reason. */
typedef bool import_watch(void *ctx, uint64_t done, uint64_t total); /* false stops */
MUST_CHECK enum rc import__look(struct io *io, import_watch *watch, void *ctx, bool *found_out,
                                struct buf *why);
uint64_t import__bytes(void); /* of what was found */
/* Instead: this node needs none. Says what lies there all the same. */
void import__pass_over(void);

/* ---- keys.c, commands.c: each worker its keys; then worker 0, while the others turn, the commands of all. RC_CLOSED: the node
 * stops. */
MUST_CHECK enum rc import__keys(struct worker *w, struct buf *why);
MUST_CHECK enum rc import__commands(struct worker *w, struct buf *why);

/* ---- file.c */

struct import_file {
    struct dump_file dump;
    struct rdb_in in;
    struct io *io;
    int fd;
    const char *path;
    uint8_t *data;
    size_t cap;
};
/* RC_OK, or *why. `path` is borrowed. From offset `from` to `to`. */
MUST_CHECK enum rc import__open(struct import_file *f, struct io *io, const char *path,
                                struct buf *why);
void import__close(struct import_file *f);
/* The file goes on at this offset, and ends (`to`) as if no more were there. */
void import__go_to(struct import_file *f, uint64_t from, uint64_t to);
/* What in.rc says, with path and offset. Returns it. */
enum rc import__explain(const struct import_file *f, struct buf *why);

/* A part of the data: keys of an RDB file, or commands. */
struct import_part {
    char path[IMPORT_PATH_MAX];
    uint64_t from, to;
};
struct import_plan {
    struct import_part keys; /* to 0: none */
    struct import_part *commands;
    uint32_t count, cap;
    bool as_of_log; /* what is past its time is still there: commands that follow count on it */
    char names[IMPORT_PATH_MAX];
    struct buf
        definitions; /* RDB_COMMANDS, which worker 0 has met among the keys and runs after them */
};
extern struct import_plan import__plan;
void import__add_commands(const char *path, uint64_t from, uint64_t to);

/* check.c: through all of a file, told to watch. *end_out: where the keys end, or the last command that counts. */
struct import_check {
    struct io *io;
    import_watch *watch;
    void *ctx;
    uint64_t done, total;
    bool last; /* its end may be cut off */
};
MUST_CHECK enum rc import__check_keys(struct import_check *c, const char *path, uint64_t *end_out,
                                      struct buf *why);
MUST_CHECK enum rc import__check_commands(struct import_check *c, const char *path, uint64_t from,
                                          uint64_t *end_out, struct buf *why);

/* commands.c: the next one of a file. RC_NOTFOUND: its end. RC_AGAIN: the file ends within it. Borrowed until the next. */
struct resp_request;
MUST_CHECK enum rc import__next_command(struct import_file *f, struct arena *args,
                                        struct resp_request *out);

struct cmd_spec;
/* *out NULL: there is nothing to do. False: in->rc, and so on. */
MUST_CHECK bool import__can_run(struct rdb_in *in, uint64_t at, const struct resp_request *r,
                                const struct cmd_spec **out);

#endif
