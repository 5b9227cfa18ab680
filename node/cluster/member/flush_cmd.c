/* node/cluster/member/flush_cmd.c: SFLUSH and CLUSTER FLUSHSLOT, which delete the keys of some slots in
 * all databases. Both run on every shard, and each shard deletes the keys of its own slots. The
 * keys are deleted as by UNLINK, so replicas, indexes, history and change capture need to know
 * nothing of these commands. */
#include "node/cluster/member/cluster.h"
#include "node/core/commands.h"
#include "shard/exec/exec.h"

#define ERR_SLOT "ERR Invalid or out of range slot"

struct choice {
    bool slot[SLOT_COUNT];
};

/* Returns NULL after replying an error if cluster mode is off. A single node still follows the log
 * of a member of a Redis cluster, which deletes the slots that have moved away. */
static struct choice *choice_new(struct exec *x)
{
    if ((x->access & ACCESS_FOREIGN) || worker_self()->map != NULL)
        return memset(arena_alloc(x->scratch, sizeof(struct choice)), 0, sizeof(struct choice));
    reply_error(x->reply, "ERR This instance has cluster support disabled");
    return NULL;
}

static bool is_mode(struct bytes word)
{
    return bytes_is(word, "SYNC") || bytes_is(word, "ASYNC");
}

static bool choose(struct exec *x, struct choice *c, struct bytes from, struct bytes to)
{
    uint64_t first, last;
    if (!num_parse_u64(from, &first) || !num_parse_u64(to, &last) || first >= SLOT_COUNT ||
        last >= SLOT_COUNT) {
        reply_error(x->reply, ERR_SLOT);
        return false;
    }
    if (first > last) {
        reply_errorf(x->reply, "ERR start slot number %u is greater than end slot number %u",
                     (unsigned)first, (unsigned)last);
        return false;
    }
    for (; first <= last && !c->slot[first]; first++)
        c->slot[first] = true;
    if (first <= last)
        reply_errorf(x->reply, "ERR Slot %u specified multiple times", (unsigned)first);
    return first > last;
}

/* Removes other groups' slots from the selection. Such slots have keys here only while they are
 * being imported, and this node does not own those keys yet. */
static void keep_own_slots(struct choice *c)
{
    const struct worker *w = worker_self();
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        c->slot[slot] &= w->map->group_of[slot] == w->map->nodes[w->map_me].group;
}

/* Returns false after replying an error if a selected slot is being migrated key by key, because
 * its keys are then on two nodes. */
static bool none_is_moving(struct exec *x, const struct choice *c)
{
    const struct slotmap *map = worker_self()->map;
    for (uint32_t i = 0; i < map->marks_count; i++) {
        if (!c->slot[map->marks[i].slot]) continue;
        reply_errorf(x->reply,
                     "ERR Slot %u is being migrated: finish or cancel that with CLUSTER SETSLOT",
                     map->marks[i].slot);
        return false;
    }
    return true;
}

/* ---- Deleting the keys of slots. */

struct doomed {
    struct exec *x;
    struct bytes *names;
    size_t count, log_bytes;
};

static void doom(void *ctx, struct record *r)
{
    struct doomed *d = ctx;
    struct bytes name = record_key(r);
    name.data = memcpy(arena_alloc(d->x->scratch, name.len), name.data, name.len);
    d->names[d->count++] = name;
    d->log_bytes += name.len + DEL_RECORD_BYTES;
}

static bool flush_slot(struct exec *x, uint8_t db, uint16_t slot)
{
    struct doomed d = {.x = x};
    d.names = arena_alloc(x->scratch, db_slot_count(x->ks, db, slot) * sizeof *d.names);
    db_slot_each(x->ks, db, slot, doom, &d);
    if (!exec_reserve(x, d.log_bytes)) return false;
    exec_log_group_begin(x);
    for (size_t i = 0; i < d.count; i++) {
        struct change c;
        exec_open_at(x, db_key(db, d.names[i]), &c);
        if (c.e.record == NULL) continue;
        exec_log(x, &c, OP_DEL, &d.names[i], 1);
        exec_delete(x, &c, NOTIFY_GENERIC, NULL);
    }
    exec_log_group_end(x);
    return true;
}

/* Deletes the keys of the selected slots. Returns false after replying an error. If the WAL runs
 * out of memory midway, the earlier slots stay emptied. */
static bool flush_slots(struct exec *x, struct choice *c)
{
    bool is_member = worker_self() != NULL && worker_self()->map != NULL;
    bool ok = !is_member || none_is_moving(x, c);
    if (is_member) keep_own_slots(c);
    for (uint32_t db = 0; db < x->shard->databases; db++)
        for (uint32_t slot = db_next_slot(x->ks, (uint8_t)db, 0); ok && slot < SLOT_COUNT;
             slot = db_next_slot(x->ks, (uint8_t)db, slot + 1)) {
            struct arena_mark mark = arena_mark(x->scratch);
            ok = !c->slot[slot] || flush_slot(x, (uint8_t)db, (uint16_t)slot);
            arena_rewind(x->scratch, mark);
        }
    return ok;
}

/* ---- the commands */

/* Replies the slot ranges that were flushed. The shards' replies are concatenated, so only the
 * first shard lists them. */
static void reply_ranges(struct exec *x, const struct choice *c)
{
    struct reply_later later = reply_later(x->reply, '*');
    int64_t count = 0;
    for (uint32_t slot = 0; x->shard->index == 0 && slot < SLOT_COUNT; slot++) {
        if (!c->slot[slot]) continue;
        reply_array(x->reply, 2);
        reply_i64(x->reply, slot);
        while (slot + 1 < SLOT_COUNT && c->slot[slot + 1])
            slot++;
        reply_i64(x->reply, slot);
        count++;
    }
    reply_later_done(x->reply, later, count);
}

static void run_sflush(struct exec *x)
{
    uint32_t end = x->argc - is_mode(x->argv[x->argc - 1]);
    struct choice *c = choice_new(x);
    if (c == NULL) return;
    if (end % 2 == 0) {
        exec_reply_arity(x);
        return;
    }
    for (uint32_t i = 1; i < end; i += 2)
        if (!choose(x, c, x->argv[i], x->argv[i + 1])) return;
    if (flush_slots(x, c)) reply_ranges(x, c);
}

static void run_flushslot(struct exec *x)
{
    struct choice *c = choice_new(x);
    if (c == NULL || !choose(x, c, x->argv[2], x->argv[2])) return;
    if (x->argc > 4 || (x->argc == 4 && !is_mode(x->argv[3])))
        reply_error(x->reply, ERR_SYNTAX);
    else if (flush_slots(x, c))
        reply_ok(x->reply);
}

// clang-format off
#define FLUSHES(more) .flags = CMD_WRITE | CMD_SHRINKS | CMD_NO_VALUE | CMD_NOSCRIPT | (more), .acl = ACL_KEYSPACE | ACL_DANGEROUS, .preset = PRESET_ADMIN, \
    .traits = TRAIT_FLUSHES_SLOTS, .temporal = HISTORY_RECORDED, .complexity = "O(N), N the number of keys in the slots"
static const struct cmd_spec subs[] = {
    {.name = "FLUSHSLOT", .run = run_flushslot, .arity = -3, FLUSHES(CMD_ADMIN | CMD_NO_ASYNC_LOADING), .spread = SPREAD_EVERY_OK, .group = "cluster", .since = "9.0.0",
     .summary = "Deletes the keys of a slot of this node.", .syntax = "slot [ASYNC | SYNC]"},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
    {.name = "SFLUSH", .run = run_sflush, .arity = -3, FLUSHES(0), .spread = SPREAD_EVERY_CONCAT, .proxy = VIA_ALL_JOIN, .group = "server", .since = "8.0.0",
     .summary = "Deletes the keys of those slots in some ranges that this node has, and returns those slots.", .syntax = "first-slot last-slot [first-slot last-slot ...] [ASYNC | SYNC]"},
};
// clang-format on

const struct cmd_table cluster_flush_cmds = {.rows = rows, .count = COUNT_OF(rows)};
