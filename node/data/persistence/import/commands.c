/* node/data/persistence/import/commands.c: runs the commands of an append-only file in order. A
 * command may name keys on any shard, so worker 0 runs them while the other workers are paused.
 * Expiry was already decided when the file was written, so no key expires during the import. */
#include <pthread.h>
#include <stdio.h>

#include "engines/search/records.h"
#include "node/core/commands.h"
#include "node/data/persistence/import/import.h"
#include "node/data/persistence/import/import_priv.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"
#include "shard/base/num.h"
#include "shard/resp/parse.h"

#define SLICE_NS UINT64_C(1000000)
#define SLICE_COMMANDS 64u

/* ---- Reading commands from the file. */

/* Skips Redis 7's annotation lines, such as "#TS:…". */
static enum rc skip_notes(struct rdb_in *in)
{
    while (in->rc == RC_OK && rdb_offset(in) < in->size) {
        if (!rdb_need(in, 1)) return in->rc;
        if (*in->at != '#') return RC_OK;
        size_t len = 0;
        do {
            if (rdb_offset(in) + ++len > in->size) return RC_AGAIN;
            if (!rdb_need(in, len)) return in->rc;
        } while (in->at[len - 1] != '\n');
        in->at += len;
    }
    return in->rc != RC_OK ? in->rc : RC_NOTFOUND;
}

enum rc import__next_command(struct import_file *f, struct arena *args, struct resp_request *out)
{
    static const struct resp_limits limits = {
        .multibulk_max = INT32_MAX, .bulk_max = STRING_BYTES_MAX, .authenticated = true};
    struct rdb_in *in = &f->in;
    struct resp_parser parser = {0};
    enum rc rc = skip_notes(in);
    if (rc != RC_OK) return rc;
    if (*in->at != '*') {
        (void)rdb_fail(in, RC_CORRUPT, "expected '*' at the start of a command, but found 0x%02x",
                       *in->at);
        return RC_CORRUPT;
    }
    for (;;) {
        size_t have = (size_t)(in->end - in->at);
        switch (resp_parse(&parser, &limits, args, in->at, have, out)) {
        case RESP_DONE:
            in->at += out->wire_bytes;
            if (out->argc > 0) import_adapt(&import__plan.writer, out, args);
            if (out->argc > 0) return RC_OK;
            (void)rdb_fail(in, RC_CORRUPT, "a command without a name");
            return RC_CORRUPT;
        case RESP_BAD:
            (void)rdb_fail(in, RC_CORRUPT, "%s", parser.error);
            return RC_CORRUPT;
        case RESP_MORE:
            break;
        }
        uint64_t left = in->size - rdb_offset(in);
        size_t want = parser.bytes_wanted > have ? parser.bytes_wanted : have + 1;
        if (want > left) return RC_AGAIN;
        if (!rdb_need(in, want)) return in->rc;
    }
}

/* ---- which commands are accepted */

static bool refuse(struct rdb_in *in, uint64_t at, const struct resp_request *r, const char *why)
{
    return rdb_fail_at(in, at, RC_UNSUPPORTED, "%.*s: %s",
                       (int)(r->argv->len < 40 ? r->argv->len : 40), (const char *)r->argv->data,
                       why);
}

/* Returns true for commands that change no data and are skipped. check.c has already paired
 * MULTI and EXEC. Redis before version 7 logs SCRIPT LOAD. PFDEBUG changes only encodings. */
static bool is_passed(struct bytes name)
{
    return bytes_is(name, "multi") || bytes_is(name, "exec") || bytes_is(name, "ping") ||
           bytes_is(name, "script") || bytes_is(name, "pfdebug");
}

static struct {
    const char *name, *like;
    cmd_run *run;
    struct cmd_spec spec;
} internal[] = {
    {"FT._CREATEIFNX", "FT._CREATEIFNX", .run = search_replay_create},
    {"FT._DROPINDEXIFX", "FT._DROPINDEXIFX", .run = search_replay_drop},
    {"FT._DROPIFX", "FT._DROPIFX", .run = search_replay_drop},
    {"FT._ALIASADDIFNX", "FT.ALIASUPDATE", .run = NULL},
};

static void copy_internal_rows(void)
{
    for (size_t i = 0; i < COUNT_OF(internal); i++) {
        internal[i].spec = *commands_by_own_name(internal[i].like);
        if (internal[i].run != NULL) internal[i].spec.run = internal[i].run;
    }
}

const struct cmd_spec *import_find_internal(struct bytes name)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    if (name.len < 4 || (name.data[0] != '_' && name.data[3] != '_')) return NULL;
    (void)pthread_once(&once, copy_internal_rows);
    /* Redis 8.10 may write its search commands with `_` in front. */
    bool is_prefixed = name.len > 4 && bytes_is(bytes_view(name.data, 4), "_FT.");
    if (is_prefixed) name = bytes_view(name.data + 1, name.len - 1);
    for (size_t i = 0; i < COUNT_OF(internal); i++)
        if (bytes_is(name, internal[i].name)) return &internal[i].spec;
    return is_prefixed ? commands_find(name) : NULL;
}

bool import__can_run(struct rdb_in *in, uint64_t at, const struct resp_request *r,
                     const struct cmd_spec **out)
{
    *out = NULL;
    if (is_passed(r->argv[0]) || bytes_is(r->argv[0], "select")) return true;
    const struct cmd_spec *spec = import_find_internal(r->argv[0]);
    if (spec == NULL) spec = commands_find_call(r->argv, r->argc);
    if (spec == NULL) return refuse(in, at, r, "Moon does not have this command");
    if (spec->run == NULL) return refuse(in, at, r, "this is not a write command");
    if (!spec_fits_arity(spec, r->argc)) return refuse(in, at, r, "wrong number of arguments");
    *out = spec;
    return true;
}

/* ---- Running the commands, on worker 0. */

struct replay {
    struct worker *worker;
    struct import_file *file;
    struct buf said;
    struct buf about; /* The key of the command that has failed. */
    uint64_t at;      /* File offset of the current command. */
    uint8_t db;
};

static bool select_db(struct replay *p, const struct resp_request *r)
{
    int64_t db;
    if (r->argc != 2 || !num_parse_i64(r->argv[1], &db) || db < 0 ||
        db >= p->worker->shard.databases)
        return refuse(&p->file->in, p->at, r,
                      "no such database; the setting `databases` says how many there are");
    p->db = (uint8_t)db;
    return true;
}

/* As in Redis, a command with a relative TTL counts from the time at which it is read. A TIME
 * option supplies the clock explicitly. */
int64_t import_time_of(const struct request *rq)
{
    uint32_t traits = rq->spec != NULL ? rq->spec->traits : 0;
    bool is = traits & TRAIT_FROM_NOW;
    int64_t then_ms;
    for (uint32_t i = 5; i + 1 < rq->argc && (traits & TRAIT_TIME_OPTION); i++)
        if (bytes_is(rq->argv[i], "time") && num_parse_i64(rq->argv[i + 1], &then_ms))
            return then_ms;
    for (uint32_t i = 2; i < rq->argc && (traits & TRAIT_TTL_OPTIONS); i++) {
        if (bytes_is(rq->argv[i], "absttl")) is = false;
        if (i > 2 && (bytes_is(rq->argv[i], "ex") || bytes_is(rq->argv[i], "px"))) is = true;
    }
    return is ? clock_wall_us(&clock_real) / 1000 : 0;
}

static bool run(struct replay *p, const struct resp_request *r)
{
    struct cross *cross = &p->worker->cross;
    const struct cmd_spec *spec;
    if (bytes_is(r->argv[0], "select")) return select_db(p, r);
    if (!import__can_run(&p->file->in, p->at, r, &spec)) return false;
    if (spec == NULL) return true;
    struct request rq = {.spec = spec,
                         .argv = r->argv,
                         .argc = r->argc,
                         .wire_bytes =
                             (uint32_t)(r->wire_bytes < UINT32_MAX ? r->wire_bytes : UINT32_MAX),
                         .key = {.db = p->db},
                         .access = ACCESS_FOREIGN};
    if (spec->keys.first > 0 && (uint32_t)spec->keys.first < r->argc)
        rq.key = db_key(p->db, r->argv[spec->keys.first]);
    struct reply reply = {.out = &p->said, .proto = 2};
    p->said.len = 0;
    cross->home_ms = cross->others_ms = cross->home->run.now_ms = import_time_of(&rq);
    dispatch_run_held(cross, &rq, &reply);
    if (!reply.errored) return true;
    bool may_pass = memcmp(p->said.data, "-OOM", 4) == 0 || memcmp(p->said.data, "-MIS", 4) == 0;
    return rdb_fail_at(&p->file->in, p->at, may_pass ? RC_NOMEM : RC_CORRUPT,
                       "%.*s is refused: %.*s", (int)r->argv[0].len, (const char *)r->argv[0].data,
                       (int)(p->said.len > 2 ? p->said.len - 2 : 0), (const char *)p->said.data);
}

static enum rc run_or_skip(struct replay *p, const struct resp_request *r)
{
    struct rdb_in *in = &p->file->in;
    const uint8_t *next = in->at;
    if (run(p, r)) return RC_OK;
    struct bytes key = r->argv[r->argc > 1];
    if (!import_may_skip(in->rc) || bytes_is(r->argv[0], "select")) {
        import_add_name(&p->about, key);
        return in->rc;
    }
    import_note_skipped("a command about", key, p->db, in->bad);
    in->at = next;
    in->rc = RC_OK;
    return RC_OK;
}

static bool logs_behind(void)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct journal *j = node.workers[i]->shard.journal;
        if (j != NULL && journal_behind(j)) return true;
    }
    return false;
}

/* Runs commands for about a millisecond. Returns RC_NOTFOUND at the end of the file. */
static enum rc run_some(struct replay *p)
{
    struct worker *w = p->worker;
    struct resp_request r;
    uint64_t until_ns = clock_mono_ns(&clock_real) + SLICE_NS;
    enum rc rc = RC_OK;
    if (!cross_take_all(w)) return RC_CLOSED;
    while (rc == RC_OK && clock_mono_ns(&clock_real) < until_ns && !logs_behind()) {
        struct arena_mark mark = arena_mark(&w->args);
        p->at = rdb_offset(&p->file->in);
        rc = import__next_command(p->file, &w->args, &r);
        if (rc == RC_OK) rc = run_or_skip(p, &r);
        arena_rewind(&w->args, mark);
    }
    cross_leave_all(w);
    return rc;
}

static enum rc run_file(struct worker *w, const struct import_part *part, uint64_t *done,
                        struct buf *why)
{
    struct import_file f;
    enum rc rc = import__open(&f, w->shard.io, part->path, why);
    if (rc != RC_OK) return rc;
    import__go_to(&f, part->from, part->to);
    struct replay p = {.worker = w, .file = &f, .about.tag = MEM_NODE};
    buf_init(&p.said, MEM_NODE);
    while (rc == RC_OK) {
        rc = run_some(&p);
        /* Worker 0 runs the commands for all shards, so it reports the progress of all. */
        for (uint32_t i = 0; i < node.shards; i++)
            atomic_store_explicit(&node.workers[i]->replayed_bytes,
                                  *done + rdb_offset(&f.in) - part->from, memory_order_relaxed);
        reactor_turn(&w->shard.reactor, false);
        if (atomic_load(&node.stopping)) rc = RC_CLOSED;
    }
    *done += part->to - part->from;
    if (rc != RC_NOTFOUND && rc != RC_CLOSED) rc = import__explain(&f, why);
    if (p.about.len > 0)
        buf_addf(why, " (about %.*s)%s", (int)p.about.len, (const char *)p.about.data,
                 rc == RC_CORRUPT ? "; " IMPORT_NEXT_STEP : "");
    buf_free(&p.about);
    buf_free(&p.said);
    import__close(&f);
    return rc == RC_NOTFOUND ? RC_OK : rc;
}

/* Runs one index definition. If Moon refuses it, a warning names it and the keys are imported
 * without it. */
static void run_definition(struct worker *w, const struct bytes *argv, uint32_t argc, size_t bytes)
{
    struct buf said = {.tag = MEM_NODE};
    struct reply reply = {.out = &said, .proto = 2};
    char name[32];
    (void)snprintf(name, sizeof name, "%.*s", (int)argv[0].len, (const char *)argv[0].data);
    struct request rq = {.spec = commands_by_own_name(name),
                         .argv = argv,
                         .argc = argc,
                         .wire_bytes = (uint32_t)bytes + 16 * argc};
    if (spec_fits_arity(rq.spec, argc)) dispatch_run_held(&w->cross, &rq, &reply);
    if (said.len == 0 || reply.errored)
        log_warning("import", "%s{name} %.*s{object} of Redis is NOT taken over: %.*s{reason}",
                    name, (int)argv[1].len, (const char *)argv[1].data,
                    said.len > 3 ? (int)said.len - 3 : 0,
                    said.len > 3 ? (const char *)said.data + 1 : "");
    buf_free(&said);
}

static enum rc run_definitions(struct worker *w)
{
    struct bytes rest = buf_bytes(&import__plan.definitions);
    struct buf argv = {.tag = MEM_NODE};
    while (rest.len > 0 && !atomic_load(&node.stopping) && cross_take_all(w)) {
        for (uint32_t i = 0; i < SLICE_COMMANDS && rest.len > 0 && !logs_behind(); i++) {
            size_t before = rest.len;
            uint32_t argc = rdb_take_command(&rest, &argv);
            run_definition(w, (const void *)argv.data, argc, before - rest.len);
        }
        cross_leave_all(w);
        reactor_turn(&w->shard.reactor, false);
    }
    buf_free(&argv);
    buf_free(&import__plan.definitions);
    return rest.len == 0 ? RC_OK : RC_CLOSED;
}

enum rc import__commands(struct worker *w, struct buf *why)
{
    uint64_t done = import__plan.keys.to;
    enum rc rc = run_definitions(w);
    for (uint32_t i = 0; i < import__plan.count && rc == RC_OK; i++)
        rc = run_file(w, &import__plan.commands[i], &done, why);
    return rc;
}
