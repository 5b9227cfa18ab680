/* The DEBUG subcommands that test suites of clients and servers use. Only harmless ones are here,
 * and the node refuses all of them unless enable-debug-command allows them. */
#include <errno.h>
#include <stdio.h>
#include <time.h>

#include "shard/base/glob.h"
#include "shard/cmd/cmd.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"
#include "shard/rdb/rdb.h"
#include "shard/types/str.h"

static void run_ok(struct call *c)
{
    reply_ok(c->reply);
}

/* The longest DEBUG SLEEP. A longer one is surely a mistake, since the shard serves no other client
 * meanwhile. */
#define SLEEP_S_MAX 3600.0

/* Deliberately blocks the connection's shard, with all its clients. */
static void run_sleep(struct call *c)
{
    double seconds;
    if (!num_parse_double(c->argv[2], &seconds)) {
        reply_error(c->reply, ERR_NOT_FLOAT);
        return;
    }
    if (!(seconds > 0)) seconds = 0;
    if (seconds > SLEEP_S_MAX) seconds = SLEEP_S_MAX;
    struct timespec left = {.tv_sec = (time_t)seconds,
                            .tv_nsec = (long)((seconds - (double)(time_t)seconds) * 1e9)};
    while (nanosleep(&left, &left) != 0 && errno == EINTR)
        continue;
    reply_ok(c->reply);
}

#define TEXT_MAX (64 << 20) /* The longest string that DEBUG generates. */

static void run_stringmatch_len(struct call *c)
{
    int64_t len;
    uint8_t *text = NULL;
    if (num_parse_i64(c->argv[2], &len) && len >= 0 && len <= TEXT_MAX)
        text = mem_try_alloc(MEM_EXEC, (size_t)len + 1);
    if (text == NULL) {
        reply_error(c->reply, ERR_NOT_INT);
        return;
    }
    memset(text, 'a', (size_t)len);
    reply_i64(c->reply, glob_match(c->argv[3], bytes_view(text, (size_t)len), false));
    mem_free(MEM_EXEC, text, (size_t)len + 1);
}

static void run_check(struct exec *x)
{
    struct buf why = {.tag = MEM_EXEC};
    if (engines_check(x->shard, &why))
        reply_ok(x->reply);
    else
        reply_errorf(x->reply, "ERR %.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
}

static void run_set_active_expire(struct exec *x)
{
    int64_t on;
    if (!exec_arg_i64(x, 2, &on)) return;
    atomic_store_explicit(&x->shard->shared->active_expire, on != 0, memory_order_relaxed);
    reply_ok(x->reply);
}

static void run_object(struct exec *x)
{
    struct db_key key = exec_key(x, x->argv[2]);
    const struct record *r = db_find(x->ks, &key); /* db_find() returns expired keys too. */
    if (r == NULL) {
        reply_error(x->reply, ERR_NO_KEY);
        return;
    }
    char text[256];
    unsigned lru = r->lru[0] | (unsigned)r->lru[1] << 8 | (unsigned)r->lru[2] << 16;
    (void)snprintf(
        text, sizeof text,
        "Value at:%p refcount:1 encoding:%s serializedlength:%zu lru:%u lru_seconds_idle:%llu",
        (const void *)r, value_encoding_name(r), value_bytes(r), lru,
        (unsigned long long)(db_idle_ms(r, x->now_ms) / 1000));
    reply_status(x->reply, text);
}

/* Replies with forty hex digits for each key, like Redis but with another hash. Equal values have
 * equal digests, and a missing key has zeros. */
static void run_digest_value(struct exec *x)
{
    reply_array(x->reply, (int64_t)x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++) {
        struct db_key key = exec_key(x, x->argv[i]);
        const struct record *r = exec_peek(x, &key);
        uint64_t digest = r == NULL ? 0 : value_digest(r);
        /* The digest depends on whether the key has a TTL, but not on its value. */
        if (r != NULL && record_expire_ms(r) != -1) digest = ~digest;
        char text[64];
        (void)snprintf(text, sizeof text, "%040llx", (unsigned long long)digest);
        reply_status(x->reply, text);
    }
}

/* ---- POPULATE */

#define ERR_POSITIVE "ERR value is out of range, must be positive"
#define POPULATE_NUMBER_MAX INT32_MAX

struct populate {
    int64_t count, size; /* Values are cut or padded with zeros to `size`, unless it is 0. */
    char *name, *value;
    size_t prefix_len;
};

/* Returns false after an error reply. */
static bool read_populate(struct exec *x, struct populate *p)
{
    struct bytes prefix = x->argc > 3 ? x->argv[3] : BYTES_LIT("key");
    *p = (struct populate){.prefix_len = prefix.len + 1};
    if (x->argc > 5) {
        reply_error(x->reply, "ERR unknown subcommand or wrong number of arguments for 'POPULATE'. "
                              "Try DEBUG HELP.");
        return false;
    }
    if (!exec_arg_range(x, 2, 0, POPULATE_NUMBER_MAX, ERR_POSITIVE, &p->count) ||
        (x->argc > 4 && !exec_arg_range(x, 4, 0, TEXT_MAX, ERR_POSITIVE, &p->size)))
        return false;
    p->name = arena_alloc(x->scratch, p->prefix_len + NUM_I64_TEXT_MAX);
    p->value = arena_alloc(x->scratch, (size_t)p->size + sizeof "value:" + NUM_I64_TEXT_MAX);
    if (prefix.len > 0) memcpy(p->name, prefix.data, prefix.len);
    p->name[prefix.len] = ':';
    return true;
}

static struct bytes value_of(const struct populate *p, int64_t i)
{
    const size_t head = sizeof "value:" - 1;
    memcpy(p->value, "value:", head);
    size_t len = head + num_format_i64(p->value + head, i);
    if (p->size == 0) return bytes_view(p->value, len);
    if (len < (size_t)p->size) memset(p->value + len, 0, (size_t)p->size - len);
    return bytes_view(p->value, (size_t)p->size);
}

/* Adds the key unless it exists. Returns false after an error reply. */
static bool add_key(struct exec *x, struct bytes name, struct bytes value)
{
    struct change c;
    struct bytes args[] = {name, value};
    if (!exec_reserve(x, 2 * name.len + value.len + 64)) return false;
    exec_open(x, name, &c);
    if (c.e.record != NULL) return true;
    c.e.record = str_try_new(name, value, -1);
    if (c.e.record == NULL) {
        exec_reply_nomem(x);
        return false;
    }
    if (!exec_commit(x, &c, NOTIFY_STRING, NULL)) return false;
    exec_log(x, &c, OP_SET, args, COUNT_OF(args));
    return true;
}

/* Each shard creates the keys of its own slots. */
static void run_populate(struct exec *x)
{
    struct populate p;
    if (!read_populate(x, &p)) return;
    for (int64_t i = 0; i < p.count; i++) {
        struct arena_mark mark = arena_mark(x->scratch);
        size_t len = p.prefix_len + num_format_i64(p.name + p.prefix_len, i);
        struct bytes name = bytes_view(p.name, len);
        if (slot_shard(slot_of_key(name), x->shards) == x->shard_index &&
            !add_key(x, name, value_of(&p, i)))
            return;
        if (x->events == NULL) arena_rewind(x->scratch, mark);
    }
    reply_ok(x->reply);
}

/* ---- RELOAD encodes each value in Redis's format and replaces it by the decoded copy. There are
 * no events, and nothing is logged. */

/* The records that one scan step found. They are collected first, because nothing may change during
 * the step. */
struct seen {
    struct seen *next;
    struct record *record;
};
struct reload {
    struct exec *x;
    struct seen *seen;
    struct buf payload;
};

static void note_record(void *ctx, struct record *r)
{
    struct reload *l = ctx;
    struct seen *s = arena_alloc(l->x->scratch, sizeof *s);
    *s = (struct seen){.next = l->seen, .record = r};
    l->seen = s;
}

static struct record *build_again(const struct record *r, struct buf *payload)
{
    struct bytes value;
    struct rdb_in in;
    struct record *fresh = NULL;
    uint8_t type;
    payload->len = 0;
    if (!rdb_try_dump(payload, r) || !rdb_payload_open(buf_bytes(payload), &type, &value))
        return NULL;
    rdb_in_init(&in, value);
    if (!rdb_load_value(&in, type, record_key(r), record_expire_ms(r), &fresh)) fresh = NULL;
    rdb_in_free(&in);
    if (fresh != NULL) memcpy(fresh->lru, r->lru, sizeof fresh->lru);
    return fresh;
}

static bool reload_seen(struct reload *l, uint8_t db)
{
    for (const struct seen *s = l->seen; s != NULL; s = s->next) {
        struct db_key key = db_key(db, record_key(s->record));
        struct record *fresh = build_again(db_find(l->x->ks, &key), &l->payload);
        if (fresh == NULL) return false;
        if (!exec_put_value(l->x, db_key(db, record_key(fresh)), fresh, NOTIFY_GENERIC, NULL))
            return false;
    }
    return true;
}

static bool reload_db(struct reload *l, uint8_t db)
{
    uint64_t cursor = 0;
    bool ok = true;
    do {
        struct arena_mark mark = arena_mark(l->x->scratch);
        l->seen = NULL;
        cursor = db_scan(l->x->ks, db, cursor, note_record, l);
        ok = reload_seen(l, db);
        arena_rewind(l->x->scratch, mark);
    } while (cursor != 0 && ok);
    return ok;
}

#define ERR_RELOAD "ERR Error trying to load the RDB dump, check server logs."

static bool has_keys(const struct exec *x)
{
    for (uint32_t db = 0; db < x->databases; db++)
        if (db_count(x->ks, (uint8_t)db) > 0) return true;
    return false;
}

/* Parses the options, and returns NULL or an error. Without a flush, the saved keys conflict with
 * the existing ones, unless MERGE is given. */
static const char *read_reload(const struct exec *x)
{
    bool merge = false, beside = false, unsaved = false;
    for (uint32_t i = 2; i < x->argc; i++) {
        merge |= bytes_is(x->argv[i], "MERGE");
        beside |= bytes_is(x->argv[i], "NOFLUSH");
        unsaved |= bytes_is(x->argv[i], "NOSAVE");
        if (!bytes_is(x->argv[i], "MERGE") && !bytes_is(x->argv[i], "NOFLUSH") &&
            !bytes_is(x->argv[i], "NOSAVE"))
            return "ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.";
    }
    if (unsaved)
        return "ERR DEBUG RELOAD NOSAVE is not there yet: RDB files are loaded at a start only";
    return beside && !merge && has_keys(x) ? ERR_RELOAD : NULL;
}

static void run_reload(struct exec *x)
{
    struct exec quiet = *x;
    struct reload l = {.x = &quiet};
    bool ok = true;
    const char *error = read_reload(x);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    buf_init(&l.payload, MEM_EXEC);
    quiet.replay = REPLAY_RECORD | REPLAY_UNLOGGED | REPLAY_UNSTAMPED;
    quiet.now_ms = 0;
    for (uint32_t db = 0; db < x->databases && ok; db++)
        ok = reload_db(&l, (uint8_t)db);
    buf_free(&l.payload);
    if (ok)
        reply_ok(x->reply);
    else
        reply_error(x->reply, ERR_RELOAD);
}

/* ---- Command specs. */

#define DEBUG_FLAGS                                                                                \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED,                   \
    .acl = ACL_ADMIN | ACL_DANGEROUS
#define DEBUG_IN_SCRIPTS                                                                           \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED,                   \
    .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0"
#define DEBUG_ROW DEBUG_FLAGS, .group = "server", .since = "1.0.0"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "CHANGE-REPL-ID", .run_conn = run_ok, .arity = 2, DEBUG_ROW, .spread = SPREAD_CONN, .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Accepted without effect.", .syntax = ""},
    {.name = "CHECK", .run = run_check, .arity = 2, DEBUG_ROW, .spread = SPREAD_EVERY_OK, .complexity = "O(N), N the keys", .preset = PRESET_ADMIN,
     .summary = "Checks that the search indexes agree with the keys.", .syntax = ""},
    {.name = "DIGEST-VALUE", .run = run_digest_value, .arity = -3, DEBUG_ROW, .keys = {2, -1, 1}, .spread = SPREAD_GATHER,
     .key_flags = KEY_RO | KEY_ACCESS, .complexity = "O(N), N the number of elements of the values", .preset = PRESET_ADMIN, .proxy = VIA_SLOT,
     .summary = "Returns a signature of the value of each key.", .syntax = "key [key ...]"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, DEBUG_ROW, .spread = SPREAD_CONN, .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Tells what the subcommands of DEBUG do.", .syntax = ""},
    {.name = "JMAP", .run_conn = run_ok, .arity = 2, DEBUG_ROW, .spread = SPREAD_CONN, .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Accepted without effect.", .syntax = ""},
    {.name = "OBJECT", .run = run_object, .arity = 3, DEBUG_ROW, .keys = {2, 2, 1}, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .proxy = VIA_SLOT,
     .key_flags = KEY_RO, .complexity = "O(1)", .summary = "Shows how the value of a key is stored.", .syntax = "key"},
    {.name = "POPULATE", .run = run_populate, .arity = -3, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_PROTECTED | CMD_WRITE | CMD_DENYOOM, .preset = PRESET_ADMIN,
     .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .spread = SPREAD_EVERY_OK, .complexity = "O(N), N the number of keys",
     .summary = "Makes many strings.", .syntax = "count [prefix [size]]"},
    {.name = "QUICKLIST-PACKED-THRESHOLD", .run_conn = run_ok, .arity = 3, DEBUG_ROW, .spread = SPREAD_CONN, .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Accepted without effect.", .syntax = "size"},
    {.name = "RELOAD", .run = run_reload, .arity = -2, DEBUG_ROW, .spread = SPREAD_EVERY_OK, .complexity = "O(N), N the bytes of all values", .preset = PRESET_ADMIN,
     .summary = "Saves every value as Redis does and loads it again.", .syntax = "[MERGE] [NOFLUSH] [NOSAVE]"},
    {.name = "SET-ACTIVE-EXPIRE", .run = run_set_active_expire, .arity = 3, DEBUG_ROW, .spread = SPREAD_EVERY_OK, .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Switches expiry in the background on or off.", .syntax = "<0 | 1>"},
    {.name = "SLEEP", .run_conn = run_sleep, .arity = 3, DEBUG_IN_SCRIPTS, .spread = SPREAD_CONN, .complexity = "O(1)", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS,
     .summary = "Stops the shard of this connection for some seconds.", .syntax = "seconds"},
    {.name = "STRINGMATCH-LEN", .run_conn = run_stringmatch_len, .arity = 4, DEBUG_ROW, .spread = SPREAD_CONN, .preset = PRESET_ADMIN,
     .complexity = "O(N), N the length of the text; more with stars", .summary = "Matches a text of a length against a pattern.",
     .syntax = "length pattern"},
};

static const struct cmd_spec rows[] = {
    {.name = "DEBUG", .arity = -2, DEBUG_ROW, .spread = SPREAD_CONN, .subs = subs, .subs_count = COUNT_OF(subs), .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .complexity = "Depends on subcommand.", .summary = "Container of commands for tests.", .syntax = ""},
};
// clang-format on

const struct cmd_table debug_cmds = {.rows = rows, .count = COUNT_OF(rows)};
