/* node/data/persistence/import/check.c: validates the checksums, lengths and value types of all files
 * before anything is imported. It runs on the main thread. The inner structure of a value is
 * only validated later, when the value is built. */
#include "node/data/persistence/import/import_priv.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/rdb/types.h"
#include "shard/resp/parse.h"

#define REPORT_BYTES (4u << 20)

/* Reports progress every REPORT_BYTES. Returns false if the callback asks to stop. */
static bool report(struct import_check *c, const struct import_file *f, uint64_t *reported)
{
    uint64_t at = rdb_offset(&f->in);
    if (likely(at - *reported < REPORT_BYTES)) return true;
    *reported = at;
    return c->watch(c->ctx, c->done + at, c->total);
}

static bool fits(struct rdb_file *f)
{
    if (f->db < config.databases) return true;
    return rdb_fail_at(f->in, f->key_offset, RC_UNSUPPORTED,
                       "a key is in database %u, but this node has only %u: set databases %u",
                       f->db, config.databases, f->db + 1);
}

void import__name_key(const struct rdb_file *f, struct buf *why)
{
    buf_addf(why, " (key ");
    import_add_name(why, f->key);
    buf_addf(why, " of database %u)", f->db);
}

enum rc import__check_keys(struct import_check *c, const char *path, uint64_t *end_out,
                           struct buf *why)
{
    struct import_file file;
    struct rdb_file f;
    uint64_t reported = 0;
    enum rdb_what what = RDB_BAD;
    bool in_key = false;
    enum rc rc = import__open(&file, c->io, path, why);
    if (rc != RC_OK) return rc;
    file.in.sums = file.in.reports = true;
    if (rdb_open(&f, &file.in)) what = rdb_next(&f);
    while (what != RDB_BAD && what != RDB_END) {
        in_key = what == RDB_KEY;
        if (!report(c, &file, &reported)) rc = RC_CLOSED;
        if (rc != RC_OK) break;
        if (what == RDB_ABOUT) import_note_about(&import__plan.writer, f.key, f.value);
        if (in_key && (!fits(&f) || !import_skip_value(&file.in, f.type))) break;
        in_key = false;
        what = rdb_next(&f);
    }
    if (rc == RC_OK && file.in.rc != RC_OK) {
        rc = import__explain(&file, why);
        if (in_key) import__name_key(&f, why);
        if (in_key && rc == RC_UNSUPPORTED && f.type == RDB_MODULE)
            buf_addf(why, "; " IMPORT_NEXT_STEP);
    }
    *end_out = rdb_offset(&file.in);
    c->done += *end_out;
    import__close(&file);
    return rc;
}

/* ---- Validating the commands of an append-only file. */

static void report_cut(const struct import_file *f, uint64_t end, uint64_t size, bool in_multi)
{
    log_warning("import",
                "%s{path} ends in the middle of a %s{kind}: its last %llu{bytes} bytes, from "
                "offset %llu{offset} on, are left out",
                f->path, in_multi ? "transaction (MULTI)" : "command",
                (unsigned long long)(size - end), (unsigned long long)end);
}

/* Decides whether a file's truncated end is acceptable. Only the last file may be truncated; an
 * incomplete command, or a MULTI without its EXEC, is then left out. */
static enum rc check_end(const struct import_check *c, const struct import_file *f, enum rc rc,
                         uint64_t end, bool in_multi, struct buf *why)
{
    if (end == f->in.size) return RC_OK;
    if (!c->last) {
        buf_addf(why,
                 "%s, at offset %llu: the file ends in the middle of a %s, but others follow it",
                 f->path, (unsigned long long)end, in_multi ? "transaction" : "command");
        return RC_CORRUPT;
    }
    report_cut(f, end, f->in.size, in_multi && rc == RC_NOTFOUND);
    return RC_OK;
}

enum rc import__check_commands(struct import_check *c, const char *path, uint64_t from,
                               uint64_t *end_out, struct buf *why)
{
    struct import_file f;
    struct arena args;
    struct resp_request rq;
    const struct cmd_spec *spec;
    uint64_t reported = from;
    bool in_multi = false;
    enum rc rc = import__open(&f, c->io, path, why);
    if (rc != RC_OK) return rc;
    import__go_to(&f, from, f.in.size);
    arena_init(&args);
    *end_out = from;
    for (;;) {
        struct arena_mark mark = arena_mark(&args);
        uint64_t at = rdb_offset(&f.in);
        rc = import__next_command(&f, &args, &rq);
        if (rc == RC_OK && !import_may_skip(RC_UNSUPPORTED) &&
            !import__can_run(&f.in, at, &rq, &spec))
            break;
        if (rc == RC_OK && bytes_is(rq.argv[0], "multi")) in_multi = true;
        if (rc == RC_OK && bytes_is(rq.argv[0], "exec")) in_multi = false;
        arena_rewind(&args, mark);
        if ((rc == RC_OK || rc == RC_NOTFOUND) && !in_multi) *end_out = rdb_offset(&f.in);
        if (rc == RC_OK && !report(c, &f, &reported)) rc = RC_CLOSED;
        if (rc != RC_OK) break;
    }
    if (rc == RC_NOTFOUND || rc == RC_AGAIN)
        rc = check_end(c, &f, rc, *end_out, in_multi, why);
    else if (rc != RC_CLOSED)
        rc = import__explain(&f, why);
    if (rc == RC_UNSUPPORTED && rq.argc > 1) {
        buf_addf(why, " (about ");
        import_add_name(why, rq.argv[1]);
        buf_addf(why, "); " IMPORT_NEXT_STEP);
    }
    c->done += f.in.size - from;
    arena_free(&args);
    import__close(&f);
    return rc;
}
