/* node/data/persistence/import/plan.c: finds Redis's files and chooses which to import, on the main
 * thread. It chooses as Redis does, except that with `appendonly yes` and no append-only file it
 * falls back to the RDB file. */
#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>

#include "node/data/persistence/import/import_priv.h"
#include "node/data/persistence/load.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/resp/parse.h"

#define MANIFEST_BYTES_MAX (1u << 20)

struct import_plan import__plan;
static char unread[IMPORT_PATH_MAX];

const char *import_unread_files(void)
{
    return unread;
}

static bool is_there(const char *path)
{
    struct stat found;
    return path[0] != 0 && stat(path, &found) == 0 && found.st_size > 0;
}

static uint64_t size_of(const char *path)
{
    struct stat found;
    return stat(path, &found) == 0 ? (uint64_t)found.st_size : 0;
}

void import__add_commands(const char *path, uint64_t from, uint64_t to)
{
    struct import_plan *p = &import__plan;
    if (p->count == p->cap) {
        uint32_t cap = p->cap == 0 ? 4 : p->cap * 2;
        p->commands = mem_resize(MEM_NODE, p->commands, p->cap * sizeof *p->commands,
                                 cap * sizeof *p->commands);
        p->cap = cap;
    }
    struct import_part *part = &p->commands[p->count++];
    *part = (struct import_part){.from = from, .to = to};
    (void)snprintf(part->path, sizeof part->path, "%s", path);
}

/* ---- The manifest of an append-only file has lines "file NAME seq N type b|i|h". Type h marks
 * obsolete files, which are ignored. */

struct names {
    char (*path)[IMPORT_PATH_MAX];
    uint32_t count;
};

static struct bytes value_of(const struct resp_request *line, const char *word)
{
    for (uint32_t i = 0; i + 1 < line->argc; i += 2)
        if (bytes_is(line->argv[i], word)) return line->argv[i + 1];
    return bytes_view("", 0);
}

static enum rc take_line(struct names *n, const struct resp_request *line, const char *dir,
                         const char *manifest, struct buf *why)
{
    if (line->argc == 0 || line->argv[0].data[0] == '#') return RC_OK;
    struct bytes name = value_of(line, "file"), type = value_of(line, "type");
    bool known = bytes_is(type, "b") || bytes_is(type, "i") || bytes_is(type, "h");
    if (name.len == 0 || !known || memchr(name.data, '/', name.len) != NULL ||
        name.len + strlen(dir) + 2 > IMPORT_PATH_MAX) {
        buf_addf(why, "%s: a line lacks a valid file name or type", manifest);
        return RC_CORRUPT;
    }
    if (bytes_is(type, "h")) return RC_OK;
    n->path =
        mem_resize(MEM_NODE, n->path, n->count * sizeof *n->path, (n->count + 1) * sizeof *n->path);
    (void)snprintf(n->path[n->count++], sizeof *n->path, "%s/%.*s", dir, (int)name.len,
                   (const char *)name.data);
    return RC_OK;
}

static enum rc read_manifest(struct io *io, const char *dir, const char *manifest,
                             struct names *out, struct buf *why)
{
    static const struct resp_limits limits = {
        .multibulk_max = 0, .bulk_max = 0, .authenticated = true};
    struct import_file f;
    struct arena args;
    struct resp_request line;
    enum rc rc = import__open(&f, io, manifest, why);
    if (rc != RC_OK) return rc;
    arena_init(&args);
    if (f.in.size > MANIFEST_BYTES_MAX || !rdb_need(&f.in, f.in.size)) {
        buf_addf(why, "%s cannot be read: %s", manifest, f.in.bad);
        rc = RC_CORRUPT;
    }
    while (rc == RC_OK && f.in.at < f.in.end) {
        struct resp_parser parser = {0};
        size_t left = (size_t)(f.in.end - f.in.at);
        if (*f.in.at == '*' ||
            resp_parse(&parser, &limits, &args, f.in.at, left, &line) != RESP_DONE) {
            buf_addf(why, "%s, at offset %llu: this is not a valid manifest line", manifest,
                     (unsigned long long)rdb_offset(&f.in));
            rc = RC_CORRUPT;
            break;
        }
        f.in.at += line.wire_bytes;
        rc = take_line(out, &line, dir, manifest, why);
    }
    arena_free(&args);
    import__close(&f);
    return rc;
}

/* ---- validating the files in order */

static enum rc begins_as_rdb(struct io *io, const char *path, bool *out, struct buf *why)
{
    struct import_file f;
    enum rc rc = import__open(&f, io, path, why);
    if (rc != RC_OK) return rc;
    *out = f.in.size >= 6 && rdb_need(&f.in, 6) &&
           (memcmp(f.in.at, "REDIS", 5) == 0 || memcmp(f.in.at, "VALKEY", 6) == 0);
    import__close(&f);
    return RC_OK;
}

/* Validates one file and adds it to the plan. Only the first file may hold RDB data; commands
 * may follow that data or fill a file of their own. */
static enum rc look_through(struct import_check *c, const char *path, bool first, bool is_log,
                            struct buf *why)
{
    uint64_t end = 0, last;
    bool keys = !is_log;
    enum rc rc = is_log && first ? begins_as_rdb(c->io, path, &keys, why) : RC_OK;
    if (rc == RC_OK && keys) {
        rc = import__check_keys(c, path, &end, why);
        (void)snprintf(import__plan.keys.path, IMPORT_PATH_MAX, "%s", path);
        import__plan.keys.to = end;
    }
    if (rc != RC_OK || !is_log || (keys && end == size_of(path))) return rc;
    rc = import__check_commands(c, path, end, &last, why);
    if (rc == RC_OK) import__add_commands(path, end, last);
    return rc;
}

static enum rc look_at_all(struct import_check *c, const struct names *n, bool is_log,
                           struct buf *why)
{
    enum rc rc = RC_OK;
    for (uint32_t i = 0; i < n->count; i++)
        c->total += size_of(n->path[i]);
    for (uint32_t i = 0; i < n->count && rc == RC_OK; i++) {
        c->last = i + 1 == n->count;
        rc = look_through(c, n->path[i], i == 0, is_log, why);
    }
    return rc;
}

/* ---- choosing the files */

struct there { /* The configured file names. A name is empty if that file does not exist. */
    char dump[256], dir[256], single[256], manifest[IMPORT_PATH_MAX];
};

static void look_for(struct there *t)
{
    config_text("dbfilename", t->dump);
    config_text("appenddirname", t->dir);
    config_text("appendfilename", t->single);
    (void)snprintf(t->manifest, sizeof t->manifest, "%s/%s.manifest", t->dir, t->single);
    if (!is_there(t->dump)) t->dump[0] = 0;
    if (!is_there(t->manifest)) t->manifest[0] = 0;
    if (!is_there(t->dir)) t->dir[0] = 0;
    if (!is_there(t->single)) t->single[0] = 0;
}

static void note_unread(const struct there *t, const char *read)
{
    const char *const names[] = {t->dump, t->dir, t->single};
    size_t used = 0;
    unread[0] = 0;
    for (size_t i = 0; i < COUNT_OF(names); i++) {
        if (names[i][0] == 0 || strcmp(names[i], read) == 0 || used + 260 > sizeof unread) continue;
        used += (size_t)snprintf(unread + used, sizeof unread - used, "%s%s", used > 0 ? " " : "",
                                 names[i]);
    }
}

static enum rc choose(struct io *io, const struct there *t, struct names *n, struct buf *why)
{
    const char *what = t->dump;
    enum rc rc = RC_OK;
    if (log_is_wanted() && t->manifest[0] != 0) {
        what = t->dir;
        rc = read_manifest(io, t->dir, t->manifest, n, why);
    } else {
        if (log_is_wanted() && t->single[0] != 0) what = t->single;
        if (what[0] != 0) {
            n->path = mem_alloc(MEM_NODE, sizeof *n->path);
            (void)snprintf(n->path[n->count++], sizeof *n->path, "%s", what);
        }
    }
    import__plan.as_of_log = what != t->dump;
    (void)snprintf(import__plan.names, sizeof import__plan.names, "%s", what);
    return rc;
}

bool import_can_decrypt(struct io *io, struct buf *why)
{
    struct there t;
    struct import_file f;
    look_for(&t);
    bool has_log = log_is_wanted() && (t.manifest[0] != 0 || t.single[0] != 0);
    if (has_log || t.dump[0] == 0 || import__open(&f, io, t.dump, why) != RC_OK) return true;
    /* With a cipher the key is there, and the import reports the damage. */
    bool can = !f.dump.encrypted || rdb_need(&f.in, 1) || f.dump.cipher != NULL;
    if (!can) buf_addf(why, "%s: %s", t.dump, f.in.bad);
    import__close(&f);
    return can;
}

uint64_t import__bytes(void)
{
    uint64_t bytes = import__plan.keys.to;
    for (uint32_t i = 0; i < import__plan.count; i++)
        bytes += import__plan.commands[i].to - import__plan.commands[i].from;
    return bytes;
}

/* Returns true if Moon wrote this RDB file, as save points and BGSAVE do even with the WAL on. */
static bool is_ours(const char *path)
{
    char head[256];
    FILE *f = fopen(path, "rb");
    size_t n = f == NULL ? 0 : fread(head, 1, sizeof head, f);
    if (f != NULL) (void)fclose(f);
    return memmem(head, n, RDB_OURS, strlen(RDB_OURS)) != NULL;
}

void import__pass_over(void)
{
    struct there t;
    const char *read = import_read_files();
    look_for(&t);
    if (t.dump[0] != 0 && is_ours(t.dump)) t.dump[0] = 0;
    note_unread(&t, read);
    if (unread[0] != 0 && read[0] == 0)
        log_notice(
            "import",
            "%s{path}: data of redis-server, which is not read: this node has data of its own",
            unread);
}

enum rc import__look(struct io *io, import_watch *watch, void *ctx, bool *found_out,
                     struct buf *why)
{
    struct there t;
    struct names n = {0};
    struct import_check c = {.io = io, .watch = watch, .ctx = ctx};
    look_for(&t);
    enum rc rc = choose(io, &t, &n, why);
    *found_out = n.count > 0;
    note_unread(&t, import__plan.names);
    if (unread[0] != 0)
        log_warning("import", "%s{path}: data of redis-server, which is NOT read%s%s", unread,
                    *found_out ? ": it is taken from " : "", import__plan.names);
    if (rc == RC_OK && *found_out) rc = look_at_all(&c, &n, import__plan.as_of_log, why);
    mem_free(MEM_NODE, n.path, n.count * sizeof *n.path);
    return rc;
}
