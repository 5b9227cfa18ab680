/* ZMOVE, BZMOVE and ZMOVEMEMBER move members with their scores to another sorted set. The members are
 * added before they are removed, because only adding can fail. */
#include <stdlib.h>

#include "shard/base/minmax.h"
#include "shard/cmd/changes.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/zset_reply.h"
#include "shard/cmd/zset_shared.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"

#define ERR_MEMBERS "ERR expected MEMBERS, a number above 0, and that many members"
#define RECORD_MEMBERS 128u
#define MEMBER_BYTES (NUM_DOUBLE_TEXT_MAX + 32u) /* What a member takes besides its name. */

struct member {
    struct bytes name;
    double score;
};

struct move {
    enum { LOWEST, HIGHEST, BY_SCORE, NAMED } which;
    struct zset_range scores;
    uint32_t only;     /* For NAMED: ZSET_NX, ZSET_XX or 0. */
    uint32_t names_at; /* For NAMED: the position of the first name. */
    uint64_t count;
    struct member *members;
};

/* ---- Arguments. These return false after an error reply. */

static bool parse_count(struct exec *x, uint32_t at, struct move *m)
{
    int64_t count;
    m->count = m->which == BY_SCORE ? UINT64_MAX : 1;
    if (at == x->argc) return true;
    if (at + 2 != x->argc || !bytes_is(x->argv[at], "COUNT")) return exec_refuse(x, ERR_SYNTAX);
    if (!exec_arg_range(x, at + 1, 1, INT64_MAX, "ERR count should be greater than 0", &count))
        return false;
    m->count = (uint64_t)count;
    return true;
}

static bool parse_end(struct exec *x, struct move *m)
{
    m->which = bytes_is(x->argv[3], "MAX") ? HIGHEST : LOWEST;
    return m->which == HIGHEST || bytes_is(x->argv[3], "MIN") || exec_refuse(x, ERR_SYNTAX);
}

static bool parse_zmove(struct exec *x, struct move *m)
{
    if (!bytes_is(x->argv[3], "BYSCORE") || x->argc < 6)
        return parse_end(x, m) && parse_count(x, 4, m);
    m->which = BY_SCORE;
    return zset_parse_scores(x, 4, 5, &m->scores) && parse_count(x, 6, m);
}

/* NX or XX may stand before the list or after it. */
static bool parse_names(struct exec *x, struct move *m)
{
    m->which = NAMED;
    for (uint32_t at = 3; at < x->argc; at++) {
        if (bytes_is(x->argv[at], "NX") || bytes_is(x->argv[at], "XX")) {
            m->only |= bytes_is(x->argv[at], "NX") ? ZSET_NX : ZSET_XX;
            continue;
        }
        if (!bytes_is(x->argv[at], "MEMBERS") || m->count > 0 || at + 1 == x->argc)
            return exec_refuse(x, ERR_SYNTAX);
        m->names_at = at + 2;
        if (!num_parse_u64(x->argv[at + 1], &m->count) || m->count == 0 ||
            m->count > x->argc - m->names_at)
            return exec_refuse(x, ERR_MEMBERS);
        at += 1 + (uint32_t)m->count;
    }
    if (m->only == (ZSET_NX | ZSET_XX))
        return exec_refuse(x, "ERR XX and NX options at the same time are not compatible");
    return m->count > 0 || exec_refuse(x, ERR_MEMBERS);
}

/* ---- Choosing the members */

static void choose_ranks(struct exec *x, const struct record *source, struct move *m)
{
    struct zset_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    uint64_t rank = m->which == HIGHEST ? zset_len(source) - 1 : 0;
    m->count = min_u64(m->count, m->which == BY_SCORE ? zset_count_scores(source, &m->scores, &rank)
                                                      : zset_len(source));
    m->members = arena_alloc(x->scratch, (m->count + 1) * sizeof *m->members);
    zset_iter_start(source, rank, m->which == HIGHEST ? -1 : 1, &it);
    for (struct member *e = m->members;
         e < m->members + m->count && zset_iter_next(&it, tmp, &e->name, &e->score); e++)
        if (e->name.len > 0)
            e->name.data = memcpy(arena_alloc(x->scratch, e->name.len), e->name.data, e->name.len);
}

static int by_name_then_place(const void *a, const void *b)
{
    const struct bytes *one = *(const struct bytes *const *)a,
                       *other = *(const struct bytes *const *)b;
    int order = bytes_compare(*one, *other);
    return order != 0 ? order : (one > other) - (one < other);
}

/* Returns for each name whether an earlier one is the same. */
static bool *find_repeats(struct exec *x, const struct bytes *names, uint64_t count)
{
    const struct bytes **sorted = arena_alloc(x->scratch, count * sizeof *sorted);
    bool *repeats = arena_alloc(x->scratch, count);
    for (uint64_t i = 0; i < count; i++)
        sorted[i] = &names[i];
    qsort(sorted, count, sizeof *sorted, by_name_then_place);
    for (uint64_t i = 0; i < count; i++)
        repeats[sorted[i] - names] = i > 0 && bytes_equal(*sorted[i], *sorted[i - 1]);
    return repeats;
}

static void choose_named(struct exec *x, const struct record *source, const struct record *target,
                         struct move *m)
{
    const struct bytes *names = x->argv + m->names_at;
    const bool *repeats = find_repeats(x, names, m->count);
    uint64_t chosen = 0;
    m->members = arena_alloc(x->scratch, m->count * sizeof *m->members);
    for (uint64_t i = 0; i < m->count; i++) {
        double score;
        bool is_there = m->only != 0 && target != NULL && zset_score(target, names[i], &score);
        if (!repeats[i] && is_there == (m->only == ZSET_XX) && zset_score(source, names[i], &score))
            m->members[chosen++] = (struct member){names[i], score};
    }
    m->count = chosen;
}

/* ---- Moving */

static bool afford(struct exec *x, const struct move *m)
{
    size_t bytes = 0, keys = x->argv[1].len + x->argv[2].len + 128;
    for (uint64_t i = 0; i < m->count; i++)
        bytes += m->members[i].name.len + MEMBER_BYTES;
    return exec_afford_reply(x, bytes) &&
           exec_reserve(x, 2 * bytes + (m->count / RECORD_MEMBERS + 1) * keys);
}

/* Logs the members as ZADD or ZREM. */
static void log_members(struct exec *x, const struct change *c, enum opcode op,
                        const struct move *m)
{
    struct bytes args[1 + 2 * RECORD_MEMBERS] = {c->key.name};
    char scores[RECORD_MEMBERS][NUM_DOUBLE_TEXT_MAX];
    for (uint64_t i = 0; i < m->count;) {
        uint32_t argc = 1;
        for (uint32_t n = 0; n < RECORD_MEMBERS && i < m->count; n++, i++) {
            if (op == OP_ZADD)
                args[argc++] =
                    bytes_view(scores[n], num_format_double(scores[n], m->members[i].score));
            args[argc++] = m->members[i].name;
        }
        exec_log(x, c, op, args, argc);
    }
}

/* If memory runs out halfway, only the members that have arrived move, and m->count says how many. Returns
 * false after an error reply, with nothing changed. */
static bool add_to_target(struct exec *x, struct change *target, struct move *m)
{
    uint64_t added = 0;
    exec_open(x, x->argv[2], target);
    if (target->e.record == NULL) target->e.record = zset_try_new(target->key.name, -1);
    while (target->e.record != NULL && added < m->count &&
           zset_put(&target->e.record, m->members[added].name, m->members[added].score) >= 0)
        added++;
    m->count = added;
    if (added == 0) exec_abandon(x, target);
    return added > 0 && exec_commit(x, target, NOTIFY_ZSET, NULL);
}

static void move_chosen(struct exec *x, struct move *m)
{
    struct change source, target;
    if (!afford(x, m) || !add_to_target(x, &target, m)) return;
    exec_open(x, x->argv[1], &source);
    exec_log_group_begin(x);
    log_members(x, &source, OP_ZREM, m);
    log_members(x, &target, OP_ZADD, m);
    exec_log_group_end(x);
    reply_array(x->reply, (int64_t)m->count);
    for (const struct member *e = m->members; e < m->members + m->count; e++) {
        zset_reply_pair(x->reply, e->name, e->score);
        zset_remove(&source.e.record, e->name);
    }
    (void)exec_commit(x, &source, NOTIFY_ZSET, "zrem"); /* The key exists, so this cannot fail. */
    exec_notify(x, &target.key, NOTIFY_ZSET, "zadd");
    changes_were(x, m->count);
}

/* Both keys are read before either changes. */
static void move(struct exec *x, struct move *m)
{
    struct db_key source_key = exec_key(x, x->argv[1]), target_key = exec_key(x, x->argv[2]);
    const struct record *source = exec_peek(x, &source_key), *target = exec_peek(x, &target_key);
    if (source != NULL && (record_type(source) != VALUE_ZSET ||
                           (target != NULL && record_type(target) != VALUE_ZSET))) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return;
    }
    if (source == NULL || source == target)
        m->count = 0;
    else if (m->which == NAMED)
        choose_named(x, source, target, m);
    else
        choose_ranks(x, source, m);
    if (m->count == 0)
        reply_null_array(x->reply);
    else
        move_chosen(x, m);
}

static void zmove(struct exec *x)
{
    struct move m = {.count = 0};
    if (parse_zmove(x, &m)) move(x, &m);
}

static void run_zmovemember(struct exec *x)
{
    struct move m = {.count = 0};
    if (parse_names(x, &m)) move(x, &m);
}

static void bzmove(struct exec *x)
{
    struct move m = {.count = 0};
    struct db_key source = exec_key(x, x->argv[1]);
    if (!parse_end(x, &m) || !exec_arg_timeout(x, 4) || !parse_count(x, 5, &m)) return;
    if (exec_peek_type(x, &source) != VALUE_NONE || bytes_equal(x->argv[1], x->argv[2])) {
        if (exec_take_reply(x)) move(x, &m);
    } else if (!exec_wait(x, VALUE_ZSET, 1, 1)) {
        reply_null_array(x->reply);
    }
}

/* The copies of short members take many times their memory, so every client is under the veto. */
static void run_zmove(struct exec *x)
{
    exec_run_under_veto(x, x->spec->flags & CMD_BLOCKING ? bzmove : zmove);
}

static const struct cmd_key_spec move_keys[] = {
    {.flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .begin_index = 1, .step = 1},
    {.flags = KEY_RW | KEY_UPDATE, .begin_index = 2, .step = 1},
};

// clang-format off
#define MOVES .keys = {1, 2, 1}, .group = "sorted-set", .key_specs = move_keys, .key_specs_count = COUNT_OF(move_keys), .since = "8.12.0", \
    .complexity = "O(K*(log(N)+log(M))), K the members moved, N and M the sizes of the two sets", .preset = PRESET_DATA
static const struct cmd_spec rows[] = {
    {.name = "BZMOVE", .run = run_zmove, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM | CMD_BLOCKING, .acl = ACL_SORTEDSET | ACL_BLOCKING,
     .spread = SPREAD_WAIT_MOVE, MOVES, .txn = IN_TXN_REFUSED, .summary = "As ZMOVE, but waits until the source has a member.",
     .syntax = "source destination <MIN | MAX> timeout [COUNT count]"},
    {.name = "ZMOVE", .run = run_zmove, .arity = -4, .flags = CMD_WRITE | CMD_DENYOOM, .acl = ACL_SORTEDSET, .spread = SPREAD_KEY, MOVES,
     .summary = "Moves the lowest or highest members, or a range of scores, to another sorted set, and returns them with their scores.",
     .syntax = "source destination <MIN | MAX | BYSCORE min max> [COUNT count]"},
    {.name = "ZMOVEMEMBER", .run = run_zmovemember, .arity = -6, .flags = CMD_WRITE | CMD_DENYOOM, .acl = ACL_SORTEDSET, .spread = SPREAD_KEY, MOVES,
     .summary = "Moves the named members to another sorted set, and returns them with their scores.",
     .syntax = "source destination [NX | XX] MEMBERS nummembers member [member ...]"},
};
// clang-format on

const struct cmd_table zset_move_cmds = {.rows = rows, .count = COUNT_OF(rows)};
