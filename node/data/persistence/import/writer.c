/* node/data/persistence/import/writer.c: adapts commands to the behaviour of the server that wrote an
 * append-only file or a replication stream, and handles keys and commands that Moon cannot import.
 * Any thread may call these functions. */
#include "node/data/persistence/import/import.h"
#include "shard/base/log.h"
#include "shard/exec/foreign.h"
#include "shard/rdb/module.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"
#include "shard/resp/parse.h"

#define NAME_BYTES_SHOWN 80u

bool import_skips_refused;

static _Atomic uint64_t skipped;

void import_note_about(struct import_writer *w, struct bytes name, struct bytes value)
{
    /* From Redis 8 on, the bundled modules have the same version as the server. */
    if (w->knows_modules || !bytes_is(name, "redis-ver") || value.len < 2) return;
    w->deletes_empty_json = value.data[0] >= '8' || value.data[1] != '.';
}

void import_adapt(const struct import_writer *w, struct resp_request *r, struct arena *arena)
{
    if (likely(r->argv[0].len < 8)) return;
    bool keeps = r->argc == 3 && !w->deletes_empty_json &&
                 (bytes_is(r->argv[0], "JSON.DEL") || bytes_is(r->argv[0], "JSON.FORGET"));
    bool trims = r->argc > 4 && bytes_is(r->argv[0], "TRIMSLOTS");
    if (!keeps && !trims) return;
    struct bytes *words = arena_alloc(arena, (r->argc + 1) * sizeof *words);
    memcpy(words, r->argv, r->argc * sizeof *words);
    if (keeps) {
        words[r->argc++] = BYTES_LIT(FOREIGN_KEEP_EMPTY);
    } else {
        /* Turn TRIMSLOTS into SFLUSH. The slot ranges follow RANGES and their count. */
        words += 2;
        r->argc -= 2;
        words[0] = BYTES_LIT("SFLUSH");
    }
    r->argv = words;
}

void import_add_name(struct buf *why, struct bytes name)
{
    size_t shown = name.len < NAME_BYTES_SHOWN ? name.len : NAME_BYTES_SHOWN;
    buf_add_byte(why, '"');
    for (size_t i = 0; i < shown; i++) {
        uint8_t ch = name.data[i];
        if (ch >= ' ' && ch < 127 && ch != '"' && ch != '\\')
            buf_add_byte(why, ch);
        else
            buf_addf(why, "\\x%02x", ch);
    }
    buf_addf(why, "%s\"", shown < name.len ? "..." : "");
}

bool import_may_skip(enum rc rc)
{
    return import_skips_refused &&
           (rc == RC_CORRUPT || rc == RC_UNSUPPORTED || rc == RC_TOOBIG || rc == RC_INVALID);
}

void import_note_skipped(const char *what, struct bytes key, uint32_t db, const char *why)
{
    struct buf name = {.tag = MEM_NODE};
    import_add_name(&name, key);
    atomic_fetch_add(&skipped, 1);
    log_warning("import", "SKIPPED %s{kind} %.*s{key} of database %u{db}: %s{reason}", what,
                (int)name.len, (const char *)name.data, db, why);
    buf_free(&name);
}

bool import_skip_value(struct rdb_in *in, uint8_t type)
{
    char module[RDB_MODULE_NAME_BYTES];
    return type == RDB_MODULE && import_skips_refused ? rdb_skip_any_module(in, module)
                                                      : rdb_skip_value(in, type);
}
