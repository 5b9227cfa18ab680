#include "tests/lib/probe_engine.h"

#include <string.h>

#include "shard/base/num.h"
#include "shard/base/slot.h"
#include "shard/base/stat.h"
#include "shard/exec/exec.h"

enum { RECORD_ADD = 1, RECORD_CLEAR = 2 };

#define CHAINS 4096u
/* For larger values only the size is compared, because some tests change them very often. */
#define DIGEST_ITEMS_MAX 256u

struct item { /* An item is a key or a counter. */
    struct item *next;
    uint64_t digest;
    int64_t count;
    uint16_t slot;
    uint8_t db;
    uint32_t len;
    uint8_t name[];
};

struct engine_state {
    struct engine_host *host;
    struct item *keys[CHAINS], *counters;
    uint64_t keys_count, sum, slices;
    size_t refuse_over;
    bool traces;
    struct buf trace, wrong;
};

/* ---- Text trace of the notifications */

static void trace(struct engine_state *e, const char *what, const struct db_key *key,
                  const char *before, const char *after)
{
    if (!e->traces) return;
    buf_addf(&e->trace, "%s %.*s", what, (int)key->name.len, (const char *)key->name.data);
    if (key->db != 0) buf_addf(&e->trace, ":%u", key->db);
    if (before != NULL) buf_addf(&e->trace, " %s", before);
    if (after != NULL) buf_addf(&e->trace, ">%s", after);
    buf_add_byte(&e->trace, '\n');
}

const char *probe_trace(struct engine_state *e)
{
    e->traces = true;
    buf_add_byte(&e->trace, 0);
    e->trace.len = 0;
    return (const char *)e->trace.data;
}

static const char *type_of(const struct record *r)
{
    return value_type_name(r != NULL ? record_type(r) : VALUE_NONE);
}

static void wrong(struct engine_state *e, const char *what, uint8_t db, struct bytes name)
{
    if (e->wrong.len == 0)
        buf_addf(&e->wrong, "%s: %u:%.*s", what, db, (int)name.len, (const char *)name.data);
}

/* ---- keys */

static uint64_t digest_of(const struct record *r)
{
    uint64_t size = value_len(r);
    uint64_t parts[3] = {size, size <= DIGEST_ITEMS_MAX ? value_digest(r) : 0,
                         (uint64_t)record_expire_ms(r)};
    return hash_bytes(bytes_view(parts, sizeof parts));
}

static struct bytes name_of(const struct item *i)
{
    return bytes_view(i->name, i->len);
}

static struct item **find(struct item **link, uint8_t db, struct bytes name)
{
    while (*link != NULL && !((*link)->db == db && bytes_equal(name_of(*link), name)))
        link = &(*link)->next;
    return link;
}

static struct item *make(struct item **link, const struct db_key *key)
{
    struct item *i = mem_zalloc(MEM_ENGINE, sizeof *i + key->name.len);
    i->db = key->db;
    i->slot = key->slot;
    i->len = (uint32_t)key->name.len;
    if (i->len > 0) memcpy(i->name, key->name.data, i->len);
    i->next = *link;
    return *link = i;
}

static void drop(struct item **link)
{
    struct item *i = *link;
    *link = i->next;
    mem_free(MEM_ENGINE, i, sizeof *i + i->len);
}

static struct item **find_key(struct engine_state *e, const struct db_key *key)
{
    return find(&e->keys[key->hash % CHAINS], key->db, key->name);
}

static bool admit(struct engine_state *e, const struct engine_write *w)
{
    return e->refuse_over == 0 || w->bytes <= e->refuse_over;
}

void probe_refuse_over(struct engine_state *e, size_t bytes)
{
    e->refuse_over = bytes;
}

static void before(struct engine_state *e, const struct db_key *key, const struct record *was)
{
    const struct item *i = *find_key(e, key);
    trace(e, "before", key, type_of(was), NULL);
    if ((i != NULL) != (was != NULL))
        wrong(e, "told of a key that is not there, or the reverse", key->db, key->name);
    else if (i != NULL && i->digest != digest_of(was))
        wrong(e, "changed without being told", key->db, key->name);
}

static const char *const whys[] = {
    [ENGINE_WRITTEN] = "written", [ENGINE_DELETED] = "deleted", [ENGINE_EXPIRED] = "expired",
    [ENGINE_EVICTED] = "evicted", [ENGINE_RENAMED] = "renamed", [ENGINE_MOVED] = "moved",
};

static void on_change(struct engine_state *e, const struct engine_change *c)
{
    struct item **link = find_key(e, c->key);
    trace(e, whys[c->why], c->key, value_type_name(c->type_before), type_of(c->record));
    if ((c->type_before != VALUE_NONE) != (*link != NULL))
        wrong(e, "type before", c->key->db, c->key->name);
    if ((c->why == ENGINE_RENAMED || c->why == ENGINE_MOVED) != (c->other != NULL))
        wrong(e, "other key", c->key->db, c->key->name);
    if (c->record == NULL) {
        if (*link != NULL) drop(link);
        e->keys_count--;
        return;
    }
    if (*link == NULL) {
        make(link, c->key);
        e->keys_count++;
    }
    (*link)->digest = digest_of(c->record);
}

static bool concerns(const struct item *i, const uint64_t *slots)
{
    return slots == NULL || (slots[i->slot / 64] >> i->slot % 64 & 1);
}

static void flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots)
{
    if (e->traces) buf_addf(&e->trace, "flushed %u %d\n", db, with);
    for (uint32_t c = 0; c < CHAINS; c++) {
        for (struct item **link = &e->keys[c]; *link != NULL;) {
            struct item *i = *link;
            if ((i->db != db && i->db != with) || !concerns(i, slots)) {
                link = &i->next;
            } else if (with < 0) {
                drop(link);
                e->keys_count--;
            } else {
                i->db = i->db == db ? (uint8_t)with : db;
                link = &i->next;
            }
        }
    }
}

/* ---- Counters, updated by the same code live and in replay */

static int64_t add(struct engine_state *e, const struct engine_record *u)
{
    int64_t n = 0;
    struct db_key key = {.name = u->args[0], .slot = u->slot, .db = u->db};
    struct item **link = find(&e->counters, key.db, key.name);
    struct item *i = *link != NULL ? *link : make(&e->counters, &key);
    if (num_parse_i64(u->args[1], &n)) i->count += n;
    return i->count;
}

static enum rc apply(struct engine_state *e, const struct engine_record *u)
{
    if (u->kind == RECORD_ADD && u->argc == 2) {
        (void)add(e, u);
        return RC_OK;
    }
    if (u->kind != RECORD_CLEAR) return RC_UNSUPPORTED;
    for (struct item *i = e->counters; i != NULL; i = i->next)
        if (engine_owns_slot(e->host, u, i->slot)) i->count = 0;
    return RC_OK;
}

int64_t probe_sum(const struct engine_state *e)
{
    int64_t sum = 0;
    for (const struct item *i = e->counters; i != NULL; i = i->next)
        sum += i->count;
    return sum;
}

static bool work(struct engine_state *e, uint32_t budget_us)
{
    (void)budget_us;
    stat_set(&e->sum, (uint64_t)probe_sum(e));
    return false;
}

static void run_add(struct exec *x)
{
    int64_t n;
    if (!exec_arg_i64(x, 2, &n)) return;
    struct change c;
    exec_open(x, x->argv[1], &c); /* Opening the key only ties the command to that key's shard. */
    exec_put_back(x, &c);
    struct engine_state *e = engine_state_of(x, &probe_engine);
    struct engine_record u = {
        .kind = RECORD_ADD, .slot = c.key.slot, .db = c.key.db, .args = x->argv + 1, .argc = 2};
    int64_t now = add(e, &u);
    engine_log(e->host, &u);
    engine_wake(e->host);
    reply_i64(x->reply, now);
}

static void run_clear(struct exec *x)
{
    struct engine_state *e = engine_state_of(x, &probe_engine);
    struct engine_record u = {.kind = RECORD_CLEAR, .slot = ENGINE_SLOT_ALL};
    (void)apply(e, &u);
    engine_log(e->host, &u);
    engine_wake(e->host);
    reply_ok(x->reply);
}

/* ---- Checks, and commands that query all shards */

static void count_key(void *ctx, struct record *r)
{
    (void)r;
    ++*(uint64_t *)ctx;
}

static bool check(const struct engine_state *e, struct buf *why)
{
    buf_add_bytes(why, buf_bytes(&e->wrong));
    for (uint32_t c = 0; c < CHAINS && why->len == 0; c++)
        for (const struct item *i = e->keys[c]; i != NULL; i = i->next) {
            struct db_key key = db_key(i->db, name_of(i));
            const struct record *r = engine_find(e->host, &key);
            if (r == NULL || digest_of(r) != i->digest)
                buf_addf(why, "%s: %u:%.*s\n", r == NULL ? "gone" : "another value", i->db,
                         (int)i->len, (const char *)i->name);
        }
    uint64_t keys = 0;
    for (uint32_t db = 0; db < DATABASES_MAX && why->len == 0; db++) {
        uint64_t cursor = 0;
        do
            cursor = engine_scan(e->host, (uint8_t)db, cursor, count_key, &keys);
        while (cursor != 0);
    }
    if (why->len == 0 && keys != e->keys_count)
        buf_addf(why, "%llu keys, told of %llu", (unsigned long long)keys,
                 (unsigned long long)e->keys_count);
    return why->len == 0;
}

struct summing {
    const struct item *next;
    int64_t sum;
};

static bool answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    (void)budget_us;
    struct summing *s = a->job;
    if (bytes_is(a->question, "check")) {
        if (check(e, a->out)) buf_addf(a->out, "ok");
        return false;
    }
    if (s == NULL) {
        a->job = s = mem_zalloc(MEM_ENGINE, sizeof *s);
        s->next = e->counters;
    }
    e->slices++;
    if (s->next != NULL) {
        s->sum += s->next->count;
        s->next = s->next->next;
        return true;
    }
    buf_addf(a->out, "%lld", (long long)s->sum);
    mem_free(MEM_ENGINE, s, sizeof *s);
    return false;
}

static void join_sum(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    (void)arg;
    int64_t sum = 0, one;
    for (uint32_t i = 0; i < count; i++)
        if (num_parse_i64(parts[i], &one)) sum += one;
    reply_i64(c->reply, sum);
}

static void join_check(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    (void)arg;
    reply_array(c->reply, count);
    for (uint32_t i = 0; i < count; i++)
        reply_bulk(c->reply, parts[i]);
}

static void run_sum(struct call *c)
{
    engine_ask(c, &probe_engine, BYTES_LIT("sum"), join_sum, NULL);
}

static void run_check(struct call *c)
{
    engine_ask(c, &probe_engine, BYTES_LIT("check"), join_check, NULL);
}

/* ---- Creation and destruction */

static struct engine_state *open(struct engine_host *host)
{
    struct engine_state *e = mem_zalloc(MEM_ENGINE, sizeof *e);
    e->host = host;
    buf_init(&e->trace, MEM_ENGINE);
    buf_init(&e->wrong, MEM_ENGINE);
    engine_listen(host, true);
    return e;
}

static void close(struct engine_state *e)
{
    for (uint32_t c = 0; c < CHAINS; c++)
        while (e->keys[c] != NULL)
            drop(&e->keys[c]);
    while (e->counters != NULL)
        drop(&e->counters);
    buf_free(&e->trace);
    buf_free(&e->wrong);
    mem_free(MEM_ENGINE, e, sizeof *e);
}

static uint64_t memory(const struct engine_state *e)
{
    return sizeof *e;
}

static void info(const struct engine_state *const *shards, uint32_t count, struct info_writer *w)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < count; i++)
        sum += stat_get(&shards[i]->sum);
    info_i64(w, "probe_sum", (int64_t)sum);
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "PROBE.ADD", .run = run_add, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM, .keys = {1, 1, 1}, .spread = SPREAD_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, .preset = PRESET_DATA, .group = "module", .since = "1.0.0", .complexity = "O(N)", .summary = "Adds to a counter.", .syntax = "key increment"},
    {.name = "PROBE.CHECK", .run_conn = run_check, .arity = 1, .flags = CMD_READONLY, .spread = SPREAD_CONN,
     .preset = PRESET_ADMIN, .group = "module", .since = "1.0.0", .complexity = "O(N)", .summary = "Compares what it was told with what is there.", .syntax = ""},
    {.name = "PROBE.CLEAR", .run = run_clear, .arity = 1, .flags = CMD_WRITE, .spread = SPREAD_EVERY_OK,
     .preset = PRESET_ADMIN, .group = "module", .since = "1.0.0", .complexity = "O(N)", .summary = "Sets all counters to 0.", .syntax = ""},
    {.name = "PROBE.SUM", .run_conn = run_sum, .arity = 1, .flags = CMD_READONLY, .spread = SPREAD_CONN,
     .preset = PRESET_ADMIN, .group = "module", .since = "1.0.0", .complexity = "O(N)", .summary = "Adds up all counters.", .syntax = ""},
};
// clang-format on
const struct cmd_table probe_cmds = {.rows = rows, .count = COUNT_OF(rows)};

const struct engine probe_engine = {
    .name = "probe",
    .id = ENGINE_ID_MAX,
    .cmds = &probe_cmds,
    .open = open,
    .close = close,
    .admit = admit,
    .before = before,
    .on_change = on_change,
    .flushed = flushed,
    .apply = apply,
    .work = work,
    .answer = answer,
    .memory = memory,
    .info = info,
    .check = check,
};
const struct engine *const probe_engines[] = {&probe_engine, NULL};
