/* node/operator/admin/himport.c: HIMPORT, with which a connection names a list of fields (a fieldset)
 * once and then sends hashes as values only. At admission, on the connection's worker, HIMPORT
 * SET has the name replaced by the list itself. It then needs no connection state wherever it
 * runs: on another shard or node, or at EXEC. */
#include <stdlib.h>

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/exec.h"
#include "shard/types/hash.h"

#define FIELDSETS_MAX 4096u
#define FIELDSETS_BYTES_MAX (16u << 20)
/* Copies of lists live as long as the batch. After so many bytes, a connection waits for the next. */
#define BATCH_COPIES_BYTES (128u << 10)
/* Begins an encoded field list. Each field follows as a u32 length and its bytes. */
#define LIST_MARK BYTES_LIT("\xff fields ")

/* ---- Buffers of length-prefixed strings ("rows"). A connection's row alternates between fieldset
 * names and field lists. */

static void add_text(struct buf *row, struct bytes text)
{
    uint32_t len = (uint32_t)text.len;
    buf_add(row, &len, sizeof len);
    buf_add_bytes(row, text);
}

static bool take_text(struct bytes *row, struct bytes *out)
{
    uint32_t len;
    if (row->len < sizeof len) return false;
    memcpy(&len, row->data, sizeof len);
    if (row->len - sizeof len < len) return false;
    *out = bytes_view(row->data + sizeof len, len);
    *row = bytes_view(out->data + len, row->len - sizeof len - len);
    return true;
}

/* ---- the fieldsets of a connection */

struct fieldsets {
    struct buf row;
    uint32_t count;
    uint64_t batch_id;
    size_t copied_bytes; /* in that batch */
};

static struct fieldsets *fieldsets_of(const struct conn *c)
{
    return c->module[CONN_MODULE(himport)];
}

static bool find_list(const struct conn *c, struct bytes name, struct bytes *out)
{
    if (fieldsets_of(c) == NULL) return false;
    struct bytes row = buf_bytes(&fieldsets_of(c)->row), own;
    while (take_text(&row, &own) && take_text(&row, out))
        if (bytes_equal(own, name)) return true;
    return false;
}

static bool discard(struct conn *c, struct bytes name)
{
    struct bytes list;
    if (!find_list(c, name, &list)) return false;
    struct fieldsets *all = fieldsets_of(c);
    size_t end = (size_t)(list.data + list.len - all->row.data);
    size_t bytes = 2 * sizeof(uint32_t) + name.len + list.len;
    memmove(all->row.data + end - bytes, all->row.data + end, all->row.len - end);
    all->row.len -= bytes;
    all->count--;
    return true;
}

static void discard_all(struct conn *c)
{
    if (fieldsets_of(c) == NULL) return;
    buf_free(&fieldsets_of(c)->row);
    mem_free(MEM_CONN, fieldsets_of(c), sizeof(struct fieldsets));
    c->module[CONN_MODULE(himport)] = NULL;
}

static bool has_duplicates(struct arena *arena, const struct bytes *fields, uint32_t count)
{
    struct arena_mark mark = arena_mark(arena);
    struct bytes *sorted = arena_alloc(arena, count * sizeof *sorted);
    qsort(memcpy(sorted, fields, count * sizeof *sorted), count, sizeof *sorted, bytes_order);
    uint32_t i = 1;
    while (i < count && !bytes_equal(sorted[i - 1], sorted[i]))
        i++;
    arena_rewind(arena, mark);
    return i < count;
}

static void run_prepare(struct call *call)
{
    struct conn *c = call_conn(call);
    size_t len = LIST_MARK.len;
    for (uint32_t i = 3; i < call->argc; i++)
        len += sizeof(uint32_t) + call->argv[i].len;
    if (fieldsets_of(c) == NULL) {
        c->module[CONN_MODULE(himport)] = mem_zalloc(MEM_CONN, sizeof(struct fieldsets));
        buf_init(&fieldsets_of(c)->row, MEM_CONN);
    }
    struct fieldsets *all = fieldsets_of(c);
    if (all->count == FIELDSETS_MAX ||
        all->row.len + call->argv[2].len + len > FIELDSETS_BYTES_MAX) {
        reply_error(call->reply, "ERR a connection has at most 4096 fieldsets and 16 MB of them: "
                                 "remove some with HIMPORT DISCARD");
        return;
    }
    /* A full buffer doubles. */
    size_t more = 2 * sizeof(uint32_t) + call->argv[2].len + len;
    if (all->row.len + more > all->row.cap &&
        !account_has_room(c->unread.tenant, (int64_t)(all->row.cap + more))) {
        reply_error(call->reply, ERR_BUDGET);
        return;
    }
    if (has_duplicates(&c->worker->args, call->argv + 3, call->argc - 3)) {
        reply_error(call->reply, "ERR duplicate field name in fieldset");
        return;
    }
    (void)discard(c, call->argv[2]);
    add_text(&all->row, call->argv[2]);
    buf_add(&all->row, &(uint32_t){(uint32_t)len}, sizeof(uint32_t));
    buf_add_bytes(&all->row, LIST_MARK);
    for (uint32_t i = 3; i < call->argc; i++)
        add_text(&all->row, call->argv[i]);
    all->count++;
    reply_ok(call->reply);
}

static void run_discard(struct call *call)
{
    reply_i64(call->reply, discard(call_conn(call), call->argv[2]));
}

static void run_discardall(struct call *call)
{
    const struct fieldsets *all = fieldsets_of(call_conn(call));
    reply_i64(call->reply, all != NULL ? all->count : 0);
    discard_all(call_conn(call));
}

/* ---- HIMPORT SET */

static bool may_copy(const struct conn *c, size_t bytes)
{
    struct fieldsets *all = fieldsets_of(c);
    if (all->batch_id != c->worker->batch_id) all->copied_bytes = 0;
    if (all->copied_bytes >= BATCH_COPIES_BYTES && (c->flags & CONN_READY)) return false;
    all->batch_id = c->worker->batch_id;
    all->copied_bytes += bytes;
    return true;
}

static enum admission add_fields(struct conn *c, struct request *rq)
{
    struct arena *arena = &c->worker->args;
    struct bytes list;
    if (rq->argc < 4 || !find_list(c, rq->argv[3], &list)) return ADMISSION_RUN;
    if (!may_copy(c, list.len)) return conn_postpone(c, WAIT_TURN);
    struct bytes *argv = arena_alloc(arena, rq->argc * sizeof *argv);
    rq->argv = memcpy(argv, rq->argv, rq->argc * sizeof *argv);
    argv[3] = bytes_view(memcpy(arena_alloc(arena, list.len), list.data, list.len), list.len);
    rq->wire_bytes += (uint32_t)list.len;
    return ADMISSION_RUN;
}

/* Builds the hash from a field list and the command's values. On NULL it has replied with an
 * error. */
static struct record *make_hash(struct exec *x, struct bytes list)
{
    struct bytes field;
    uint32_t count = 0;
    for (struct bytes rest = list; take_text(&rest, &field);)
        count++;
    if (count != x->argc - 4) {
        reply_error(x->reply, "ERR value count does not match fieldset field count");
        return NULL;
    }
    exec_build_for(x, x->argv[2]);
    struct record *hash = hash_try_new(x->argv[2], -1);
    for (uint32_t i = 4; hash != NULL && take_text(&list, &field); i++) {
        if (hash_set(&hash, field, x->argv[i]) != HASH_NOMEM) continue;
        exec_free_record(x, hash);
        hash = NULL;
    }
    if (hash == NULL) exec_reply_nomem(x);
    return hash;
}

static void run_set(struct exec *x)
{
    struct bytes list = x->argv[3];
    if (list.len < LIST_MARK.len || memcmp(list.data, LIST_MARK.data, LIST_MARK.len) != 0) {
        reply_error(x->reply, "ERR no such fieldset");
        return;
    }
    struct db_key key = exec_key(x, x->argv[2]);
    enum value_type was = exec_peek_type(x, &key);
    if (was != VALUE_NONE && was != VALUE_HASH) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return;
    }
    struct record *hash =
        make_hash(x, bytes_view(list.data + LIST_MARK.len, list.len - LIST_MARK.len));
    if (hash == NULL) return;
    if (!exec_reserve(x, exec_value_log_bytes(hash) + 2 * key.name.len)) {
        exec_free_record(x, hash);
        return;
    }
    exec_notify_replaced(x, &key, was, VALUE_HASH);
    if (exec_put_value(x, key, hash, NOTIFY_HASH, "hset")) reply_ok(x->reply);
}

static size_t conn_bytes(const struct conn *c)
{
    return fieldsets_of(c) != NULL ? fieldsets_of(c)->row.cap : 0;
}

const struct worker_module himport_module = {.admit[ADMIT_ADD_FIELDS] = add_fields,
                                             .conn_reset = discard_all,
                                             .conn_closed = discard_all,
                                             .conn_bytes = conn_bytes};

// clang-format off
#define OF_HASH .acl = ACL_HASH, .group = "hash", .since = "8.10.0"
#define OF_CONNECTION .flags = CMD_NOSCRIPT | CMD_NO_MULTI | CMD_STALE, OF_HASH, .preset = PRESET_SESSION, .workspace = IN_WS_AS_SENT, .txn = IN_TXN_PLAIN
static const struct cmd_spec subs[] = {
    {.name = "DISCARD", .run_conn = run_discard, .arity = 3, OF_CONNECTION, .complexity = "O(N), N the fieldsets of the connection",
     .summary = "Removes a fieldset of the connection.", .syntax = "fieldset-name"},
    {.name = "DISCARDALL", .run_conn = run_discardall, .arity = 2, OF_CONNECTION, .complexity = "O(1)",
     .summary = "Removes all fieldsets of the connection.", .syntax = ""},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, OF_HASH, .preset = PRESET_SESSION, .complexity = "O(1)",
     .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "PREPARE", .run_conn = run_prepare, .arity = -4, OF_CONNECTION, .complexity = "O(N log N), N the fields",
     .summary = "Gives a name to a list of fields, for HIMPORT SET on this connection.", .syntax = "fieldset-name field [field ...]"},
    {.name = "SET", .run = run_set, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM | CMD_NOSCRIPT | CMD_NEEDS_FIELDS, .keys = {2, 2, 1}, .key_flags = KEY_OW | KEY_UPDATE,
     .spread = SPREAD_KEY, OF_HASH, .preset = PRESET_DATA, .complexity = "O(N), N the fields",
     .summary = "Creates or replaces a hash, with a fieldset's fields and these values.", .syntax = "key fieldset-name value [value ...]"},
};
static const struct cmd_spec rows[] = {
    {.name = "HIMPORT", .arity = -2, .group = "hash", .since = "8.10.0", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .subs = subs, .subs_count = COUNT_OF(subs),
     .complexity = "Depends on subcommand.", .summary = "A container for commands that load many hashes with the same fields.", .syntax = ""},
};
// clang-format on

const struct cmd_table himport_cmds = {.rows = rows, .count = COUNT_OF(rows)};
