/* The HyperLogLog commands. A HyperLogLog estimates a set's size in a few kilobytes, and is stored
 * as a string. */
#include "shard/ds/hll.h"

#include <stdio.h>

#include "shard/cmd/cmd.h"
#include "shard/exec/images.h"
#include "shard/exec/meter.h"
#include "shard/exec/shard.h"
#include "shard/exec/undone.h"
#include "shard/types/str.h"

#define ERR_NOT_ONE "WRONGTYPE Key is not a valid HyperLogLog string value."
#define ERR_CORRUPT "INVALIDOBJ Corrupted HLL object detected"

/* Returns false after an error reply. A missing key gives a string of length 0. */
static bool read_one(struct exec *x, uint32_t arg, struct bytes *s_out)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[arg], VALUE_STRING, &r)) return false;
    *s_out = bytes_view("", 0);
    if (r == NULL) return true;
    if (record_encoding(r) != ENC_INT) *s_out = record_blob(r);
    if (hll_is_one(*s_out)) return true;
    reply_error(x->reply, ERR_NOT_ONE);
    return false;
}

/* ---- Changing a HyperLogLog. */

struct edit {
    struct change c;
    struct hll hll;
    bool in_place;
};

static bool in_scratch(struct exec *x, struct edit *e, struct bytes s, uint32_t raises)
{
    if (s.len > HLL_SPARSE_BYTES_MAX) return false;
    e->hll.cap = hll_room_bytes(s.len, raises);
    e->hll.bytes = arena_alloc(x->scratch, e->hll.cap);
    e->hll.len = s.len;
    memcpy(e->hll.bytes, s.data, s.len);
    return true;
}

/* Opens a HyperLogLog for a change. A dense value is changed in place. A sparse one is copied
 * first, because it may turn out to be corrupt halfway through. Returns false after an error
 * reply. */
static bool open_one(struct exec *x, struct bytes key, uint32_t raises, struct edit *e)
{
    const char *error = NULL;
    *e = (struct edit){.hll.sparse_max = atomic_load_explicit(&x->shard->shared->hll_sparse_max,
                                                              memory_order_relaxed)};
    if (!exec_open_as(x, key, VALUE_STRING, &e->c)) return false;
    if (e->c.e.record == NULL) {
        (void)in_scratch(x, e, bytes_view("", 0), raises + 1);
        hll_clear(&e->hll);
        return true;
    }
    struct bytes s =
        record_encoding(e->c.e.record) == ENC_INT ? bytes_view("", 0) : record_blob(e->c.e.record);
    if (!hll_is_one(s)) {
        error = ERR_NOT_ONE;
    } else if (hll_is_dense(s)) {
        e->hll.bytes = str_try_edit(&e->c.e.record, s.len);
        e->hll.len = e->hll.cap = s.len;
        e->in_place = true;
        if (e->hll.bytes != NULL) return true;
        exec_abandon(x, &e->c);
        return false;
    } else if (!in_scratch(x, e, s, raises)) {
        error = ERR_CORRUPT;
    }
    if (error != NULL) reply_error(x->reply, error);
    return error == NULL;
}

/* Stores the changed value. Returns false after an error reply, with the value unchanged. */
static bool close_changed(struct exec *x, struct edit *e, const char *event)
{
    struct record **r = &e->c.e.record;
    if (!e->in_place) {
        if (*r == NULL) *r = str_try_new(e->c.key.name, bytes_view("", 0), -1);
        if (*r == NULL || !str_try_resize(r, e->hll.len)) {
            exec_abandon(x, &e->c);
            return false;
        }
        memcpy(str_try_edit(r, e->hll.len), e->hll.bytes, e->hll.len);
    }
    return exec_commit(x, &e->c, NOTIFY_STRING, event);
}

static void close_corrupt(struct exec *x, struct edit *e)
{
    exec_put_back(x, &e->c);
    reply_error(x->reply, ERR_CORRUPT);
}

/* Logs the whole value, because a merge depends on other keys. The caller has reserved space in the
 * WAL. */
static void log_whole(struct exec *x, const struct edit *e)
{
    struct bytes args[3] = {e->c.key.name, record_blob(e->c.e.record), BYTES_LIT("KEEPTTL")};
    exec_log(x, &e->c, OP_SET, args, 3);
}

static bool reserve_whole(struct exec *x, struct bytes key)
{
    return exec_reserve(x, HLL_SPARSE_BYTES_MAX + key.len);
}

/* ---- PFADD */

static void run_pfadd(struct exec *x)
{
    struct edit e;
    if (!open_one(x, x->argv[1], x->argc - 2, &e)) return;
    bool changed = e.c.e.record == NULL;
    for (uint32_t i = 2; i < x->argc; i++) {
        enum hll_done done = hll_add(&e.hll, x->argv[i]);
        if (done == HLL_CORRUPT) {
            close_corrupt(x, &e);
            return;
        }
        changed |= done == HLL_CHANGED;
    }
    if (!changed) {
        exec_put_back(x, &e.c);
        reply_i64(x->reply, 0);
        return;
    }
    hll_outdate(&e.hll);
    if (!close_changed(x, &e, "pfadd")) return;
    exec_log_same(x, &e.c);
    reply_i64(x->reply, 1);
}

/* ---- PFCOUNT and PFMERGE */

/* Returns the merged registers of the keys from argv[first] on, or NULL after an error reply. */
static uint8_t *merge_all(struct exec *x, uint32_t first, bool *any_dense)
{
    if (!exec_afford_keys(x, first, x->argc - first)) return NULL;
    uint8_t *registers = arena_alloc(x->scratch, HLL_REGISTERS);
    memset(registers, 0, HLL_REGISTERS);
    for (uint32_t i = first; i < x->argc; i++) {
        struct bytes s;
        if (!read_one(x, i, &s)) return NULL;
        if (s.len == 0) continue;
        *any_dense |= hll_is_dense(s);
        if (hll_merge(s, registers)) continue;
        reply_error(x->reply, ERR_CORRUPT);
        return NULL;
    }
    return registers;
}

/* Caches the estimate in the value, as Redis does, so that the next PFCOUNT need not count. */
static void keep_estimate(struct exec *x, uint64_t count)
{
    struct bytes key = x->argv[1];
    if (shard_keeps_keys(x->shard->shared)) return; /* A replica must not change data on its own. */
    if (x->replay || undone_may_follow) return;
    /* The estimate is not worth a copy of the value in its history. */
    const struct db_key stored = exec_key(x, key);
    struct images copy = {.bytes = 0};
    images_add(x, &stored, &copy);
    if (copy.bytes > 0 || !exec_try_reserve(x, key.len + 64)) return;
    struct change c;
    exec_open(x, key, &c);
    uint8_t *bytes = str_try_edit(&c.e.record, 0);
    if (bytes == NULL) {
        exec_put_back(x, &c);
        return;
    }
    for (uint32_t i = 0; i < HLL_ESTIMATE_BYTES; i++)
        bytes[HLL_ESTIMATE_AT + i] = (uint8_t)(count >> 8 * i);
    struct bytes args[3] = {key, BYTES_LIT("8"),
                            bytes_view(bytes + HLL_ESTIMATE_AT, HLL_ESTIMATE_BYTES)};
    static_assert(HLL_ESTIMATE_AT == 8, "as the text says");
    if (exec_commit(x, &c, NOTIFY_STRING, NULL)) exec_log(x, &c, OP_SETRANGE, args, 3);
}

static void run_pfcount(struct exec *x)
{
    struct bytes s;
    uint64_t count;
    bool any_dense = false;
    bool alone = x->argc == 2;
    if (alone) {
        if (!read_one(x, 1, &s)) return;
        if (s.len == 0 || hll_estimated(s, &count)) {
            reply_i64(x->reply, s.len == 0 ? 0 : (int64_t)count);
            return;
        }
    }
    const uint8_t *registers = merge_all(x, 1, &any_dense);
    if (registers == NULL) return;
    count = hll_estimate(registers);
    if (alone) keep_estimate(x, count);
    reply_i64(x->reply, (int64_t)count);
}

static void run_pfmerge(struct exec *x)
{
    bool any_dense = false;
    const uint8_t *registers = merge_all(x, 1, &any_dense);
    struct edit e;
    if (registers == NULL || !reserve_whole(x, x->argv[1]) ||
        !open_one(x, x->argv[1], HLL_REGISTERS, &e))
        return;
    bool ok = !any_dense || hll_make_dense(&e.hll);
    /* Overwriting loses nothing, because the target is one of the merged sources. */
    if (ok && any_dense) hll_set_dense(&e.hll, registers);
    for (uint32_t i = 0; ok && !any_dense && i < HLL_REGISTERS; i++)
        if (registers[i] > 0) ok = hll_raise(&e.hll, i, registers[i]) != HLL_CORRUPT;
    if (!ok) {
        close_corrupt(x, &e);
        return;
    }
    hll_outdate(&e.hll);
    if (!close_changed(x, &e, "pfadd")) return;
    log_whole(x, &e);
    reply_ok(x->reply);
}

/* ---- PFDEBUG and PFSELFTEST */

/* Returns false after an error reply. */
static bool debug_dense(struct exec *x, bool *was_sparse)
{
    struct edit e;
    if (!reserve_whole(x, x->argv[2]) || !open_one(x, x->argv[2], 0, &e)) return false;
    *was_sparse = !e.in_place;
    if (!*was_sparse) {
        exec_put_back(x, &e.c);
        return true;
    }
    if (!hll_make_dense(&e.hll)) {
        close_corrupt(x, &e);
        return false;
    }
    if (!close_changed(x, &e, NULL)) return false;
    log_whole(x, &e);
    return true;
}

static void debug_todense(struct exec *x, struct bytes s)
{
    bool was_sparse;
    (void)s;
    if (debug_dense(x, &was_sparse)) reply_i64(x->reply, was_sparse);
}

static void debug_getreg(struct exec *x, struct bytes s)
{
    bool was_sparse;
    uint8_t *registers = arena_alloc(x->scratch, HLL_REGISTERS);
    memset(registers, 0, HLL_REGISTERS);
    if (!debug_dense(x, &was_sparse) || !read_one(x, 2, &s)) return;
    bool ok = hll_merge(s, registers);
    assert(ok); /* A dense value cannot be corrupt. */
    reply_array(x->reply, HLL_REGISTERS);
    for (uint32_t i = 0; i < HLL_REGISTERS; i++)
        reply_i64(x->reply, registers[i]);
}

static void debug_encoding(struct exec *x, struct bytes s)
{
    reply_status(x->reply, hll_is_dense(s) ? "dense" : "sparse");
}

static void debug_decode(struct exec *x, struct bytes s)
{
    if (hll_is_dense(s)) {
        reply_error(x->reply, "ERR HLL encoding is not sparse");
        return;
    }
    if (s.len > HLL_SPARSE_BYTES_MAX) {
        reply_error(x->reply, ERR_CORRUPT);
        return;
    }
    const uint8_t *p = s.data + HLL_HEAD_BYTES, *end = s.data + s.len;
    /* The longest output for one byte of code is "v:32,4 ". A two-byte code prints at most "Z:16384
     * ". */
    size_t cap = (size_t)(end - p) * sizeof "v:32,4" + 1, len = 0;
    char *text = arena_alloc(x->scratch, cap);
    for (struct hll_run run; p < end; p += run.bytes) {
        run = hll_run_at(p, end);
        int n = run.value > 0 ? snprintf(text + len, cap - len, "v:%u,%u ", run.value, run.count)
                              : snprintf(text + len, cap - len, "%c:%u ",
                                         run.bytes == 2 ? 'Z' : 'z', run.count);
        len += (size_t)n;
    }
    reply_bulk(x->reply, bytes_view(text, len > 0 ? len - 1 : 0));
}

static void run_pfdebug(struct exec *x)
{
    static const struct {
        const char *name;
        void (*run)(struct exec *x, struct bytes s);
    } subs[] = {{"GETREG", debug_getreg},
                {"DECODE", debug_decode},
                {"ENCODING", debug_encoding},
                {"TODENSE", debug_todense}};
    struct bytes s;
    if (!read_one(x, 2, &s)) return;
    if (s.len == 0) {
        reply_error(x->reply, "ERR The specified key does not exist");
        return;
    }
    for (size_t i = 0; i < COUNT_OF(subs); i++) {
        if (!bytes_is(x->argv[1], subs[i].name)) continue;
        subs[i].run(x, s);
        return;
    }
    reply_errorf(x->reply, "ERR Unknown PFDEBUG subcommand '%.*s'",
                 (int)(x->argv[1].len < 128 ? x->argv[1].len : 128), (const char *)x->argv[1].data);
}

#define TEST_ELEMENTS 10000u /* A self-test of this size takes a few milliseconds. */
/* The largest accepted relative error: five times the standard error. */
#define TEST_ERROR_MAX 0.04

struct test {
    uint8_t sparse[HLL_SPARSE_BYTES_MAX + 3], dense[HLL_DENSE_BYTES];
    uint8_t registers[2][HLL_REGISTERS];
};

static const char *compare(struct test *t, const struct hll *sparse, const struct hll *dense,
                           uint32_t elements)
{
    memset(t->registers, 0, sizeof t->registers);
    if (!hll_merge(bytes_view(sparse->bytes, sparse->len), t->registers[0]) ||
        !hll_merge(bytes_view(dense->bytes, dense->len), t->registers[1]))
        return "one is corrupt";
    if (memcmp(t->registers[0], t->registers[1], HLL_REGISTERS) != 0)
        return "sparse and dense registers differ";
    double off = (double)hll_estimate(t->registers[0]) - elements;
    return off > elements * TEST_ERROR_MAX || -off > elements * TEST_ERROR_MAX
               ? "the estimate is far off"
               : NULL;
}

/* Adds the same elements to a sparse and a dense value, and compares them at each power of ten. */
static const char *test_both(struct test *t)
{
    struct hll sparse = {.bytes = t->sparse, .cap = sizeof t->sparse, .sparse_max = UINT64_MAX};
    struct hll dense = {.bytes = t->dense, .cap = sizeof t->dense};
    const char *why = NULL;
    hll_clear(&sparse);
    hll_clear(&dense);
    if (!hll_make_dense(&dense)) return "an empty one is corrupt";
    for (uint32_t i = 1, next = 10; i <= TEST_ELEMENTS && why == NULL; i++) {
        struct bytes element = bytes_view(&i, sizeof i);
        if (hll_add(&sparse, element) != hll_add(&dense, element)) return "sparse and dense differ";
        if (i < next) continue;
        next *= 10;
        why = compare(t, &sparse, &dense, i);
    }
    return why;
}

static void run_pfselftest(struct call *c)
{
    struct test *t = mem_alloc(MEM_EXEC, sizeof *t);
    const char *why = test_both(t);
    mem_free(MEM_EXEC, t, sizeof *t);
    if (why == NULL)
        reply_ok(c->reply);
    else
        reply_errorf(c->reply, "TESTFAILED %s", why);
}

/* ---- Command specs. */

// clang-format off
static const struct cmd_key_spec pfmerge_specs[] = {
    {.flags = KEY_RW | KEY_ACCESS | KEY_INSERT, .begin_index = 1, .step = 1},
    {.flags = KEY_RO | KEY_ACCESS, .begin_index = 2, .last_key = -1, .step = 1},
};
static const struct cmd_key_spec pfcount_specs[] = {
    {.flags = KEY_RW | KEY_ACCESS, .begin_index = 1, .last_key = -1, .step = 1,
     .notes = "RW because it may change the internal representation of the key, and propagate to replicas"},
};
static const struct cmd_spec rows[] = {
    {.name = "PFADD", .run = run_pfadd, .arity = -2, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_HYPERLOGLOG, .keys = {1, 1, 1},
     .spread = SPREAD_KEY, .opcode = OP_PFADD, .key_flags = KEY_RW | KEY_INSERT, .group = "hyperloglog", .since = "2.8.9", .preset = PRESET_DATA,
     .complexity = "O(1) for each element", .summary = "Adds elements to a HyperLogLog, which is made if there is none.",
     .syntax = "key [element [element ...]]"},
    {.name = "PFCOUNT", .run = run_pfcount, .arity = -2, .flags = CMD_READONLY | CMD_MAY_REPLICATE, .acl = ACL_HYPERLOGLOG, .keys = {1, -1, 1}, .spread = SPREAD_KEY,
     .key_specs = pfcount_specs, .key_specs_count = COUNT_OF(pfcount_specs), .group = "hyperloglog", .since = "2.8.9",
     .complexity = "O(1) for one key that has not changed since, else O(N), N the number of keys", .preset = PRESET_DATA,
     .summary = "Estimates how many different elements HyperLogLogs have seen, together.", .syntax = "key [key ...]"},
    {.name = "PFDEBUG", .run = run_pfdebug, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_ADMIN, .acl = ACL_HYPERLOGLOG, .keys = {2, 2, 1},
     .spread = SPREAD_KEY, .key_flags = KEY_RW | KEY_ACCESS, .group = "hyperloglog", .since = "2.8.9", .complexity = "O(1)", .preset = PRESET_DATA, .workspace = IN_WS_REFUSED,
     .summary = "Shows the inside of a HyperLogLog: GETREG, DECODE, ENCODING, TODENSE.", .syntax = "subcommand key"},
    {.name = "PFMERGE", .run = run_pfmerge, .arity = -2, .flags = CMD_WRITE | CMD_DENYOOM, .acl = ACL_HYPERLOGLOG, .keys = {1, -1, 1}, .preset = PRESET_DATA,
     .spread = SPREAD_KEY, .key_specs = pfmerge_specs, .key_specs_count = COUNT_OF(pfmerge_specs), .group = "hyperloglog", .since = "2.8.9",
     .complexity = "O(N), N the number of keys", .summary = "Merges HyperLogLogs into the first.", .syntax = "destkey [sourcekey [sourcekey ...]]"},
    {.name = "PFSELFTEST", .run_conn = run_pfselftest, .arity = 1, .flags = CMD_ADMIN, .acl = ACL_HYPERLOGLOG, .spread = SPREAD_CONN, .preset = PRESET_ADMIN,
     .group = "hyperloglog", .since = "2.8.9", .complexity = "O(1)", .summary = "Checks that the HyperLogLogs of this build count right.", .syntax = ""},
};
// clang-format on

const struct cmd_table hll_cmds = {.rows = rows, .count = COUNT_OF(rows)};
