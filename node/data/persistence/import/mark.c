/* node/data/persistence/import/mark.c: the file log/IMPORT, which the main thread writes. Its one
 * line is "begun NAME" during an import and "done NAME" afterwards. It describes the WAL's
 * contents, so it is stored in the WAL's directory and removed with it. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "node/data/persistence/import/import_priv.h"
#include "shard/base/durable.h"

#define MARK "log/IMPORT"

static char read_files[IMPORT_PATH_MAX];

const char *import_read_files(void)
{
    return read_files;
}

static enum rc say(struct buf *why, const char *what, int64_t negative_errno)
{
    buf_addf(why, "%s: %s", what, strerror((int)-negative_errno));
    return rc_from_errno((int)negative_errno);
}

static enum rc mark(const char *word, struct buf *why)
{
    char line[IMPORT_PATH_MAX + 16];
    (void)snprintf(line, sizeof line, "%s %s\n", word, import__plan.names);
    return durable_replace(MARK, bytes_of(line), false) ? RC_OK : say(why, MARK, -errno);
}

/* Reads the file log/IMPORT and fills read_files. Returns the first letter of its line, or 0 if
 * there is no such file. */
static char read_mark(struct io *io)
{
    char line[IMPORT_PATH_MAX + 16] = "";
    int fd = io->ops->file_open(io, MARK, O_RDONLY, 0);
    if (fd < 0) return 0;
    int64_t n = io->ops->file_pread(io, fd, line, sizeof line - 1, 0);
    (void)io->ops->file_close(io, fd);
    if (n <= 0) return 0;
    line[strcspn(line, "\n")] = 0;
    const char *name = strchr(line, ' ');
    (void)snprintf(read_files, sizeof read_files, "%s", name == NULL ? "" : name + 1);
    return line[0];
}

enum import_state import__state(struct io *io)
{
    switch (read_mark(io)) {
    case 'b':
        read_files[0] = 0;
        return IMPORT_CUT;
    case 'd':
        return IMPORT_DONE;
    default:
        return IMPORT_NEVER;
    }
}

enum rc import__begin(struct io *io, struct buf *why)
{
    (void)io;
    return node.journal_set == NULL ? RC_OK : mark("begun", why);
}

/* ---- Syncing the WAL and marking the import as done. */

struct sync {
    struct buf *why;
    enum rc rc;
};

static void sync_log(void *ctx, const char *name)
{
    struct sync *s = ctx;
    char path[300];
    if (s->rc != RC_OK || strncmp(name, "log-", 4) != 0) return;
    (void)snprintf(path, sizeof path, "log/%s", name);
    /* The file may have disappeared since it was listed. */
    if (!durable_sync(path) && errno != ENOENT) s->rc = say(s->why, path, -errno);
}

enum rc import__end(struct io *io, struct buf *why)
{
    struct sync s = {.why = why};
    (void)snprintf(read_files, sizeof read_files, "%s", import__plan.names);
    mem_free(MEM_NODE, import__plan.commands, import__plan.cap * sizeof *import__plan.commands);
    import__plan.commands = NULL;
    import__plan.count = import__plan.cap = 0;
    if (node.journal_set == NULL) return RC_OK;
    int err = io->ops->file_list(io, "log", sync_log, &s);
    if (err < 0) return say(why, "log", err);
    return s.rc == RC_OK ? mark("done", why) : s.rc;
}
