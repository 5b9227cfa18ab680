/* The commands that add, remove, test, sample and scan the members of one set, and SMOVE. Unions
 * and the like are in set_algebra.c. */
#include "shard/types/set.h"
#include "shard/base/minmax.h"
#include "shard/cmd/changes.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/scan_args.h"
#include "shard/exec/exec.h"
#include "shard/exec/inverse.h"
#include "shard/exec/long_names.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"
#include "shard/types/timed.h"

/* ---- adding and removing */

/* Adds the members from argv[from] on, and returns how many were new. *done_out is the index at
 * which memory ran out, or argc. */
static int64_t add_members(struct exec *x, struct record **r, uint32_t from, uint32_t *done_out)
{
    int64_t added = 0;
    uint32_t i = from;
    for (; i < x->argc; i++) {
        int one = set_add(r, x->argv[i]);
        if (unlikely(one < 0)) break;
        added += one;
    }
    *done_out = i;
    return added;
}

static void run_sadd(struct exec *x)
{
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_SET, &c)) return;
    bool ok = true;
    if (c.e.record == NULL)
        ok = (c.e.record = set_try_new(c.key.name, x->argv[2], x->argc - 2, -1)) != NULL;
    else
        ok = set_try_expect(&c.e.record, x->argc - 2);
    uint32_t done = 0;
    int64_t added = ok ? add_members(x, &c.e.record, 2, &done) : 0;
    if (!ok || (added == 0 && done < x->argc)) {
        exec_abandon(x, &c);
        return;
    }
    if (added == 0)
        exec_put_back(x, &c);
    else if (!exec_commit(x, &c, NOTIFY_SET, "sadd"))
        return;
    if (added > 0) changes_were(x, (uint64_t)added);
    /* Log exactly what was applied. */
    if (added > 0) exec_log(x, &c, OP_SADD, x->argv + 1, done - 1);
    if (done < x->argc)
        exec_reply_nomem(x);
    else
        reply_i64(x->reply, added);
}

static void run_srem(struct exec *x)
{
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_SET, &c)) return;
    if (c.e.record == NULL) {
        reply_i64(x->reply, 0);
        return;
    }
    int64_t removed = 0;
    for (uint32_t i = 2; i < x->argc && set_len(c.e.record) > 0; i++)
        removed += set_remove(&c.e.record, x->argv[i]);
    if (removed > 0) exec_log_same(x, &c);
    if (removed > 0)
        (void)exec_commit(x, &c, NOTIFY_SET, "srem"); /* The key exists, so this cannot fail. */
    else
        exec_put_back(x, &c);
    if (removed > 0) changes_were(x, (uint64_t)removed);
    reply_i64(x->reply, removed);
}

/* Adds the member to the destination. Returns false after an error reply, with nothing changed, if
 * memory runs out. */
static bool move_in(struct exec *x, struct db_key key, struct bytes member, int64_t time_ms,
                    struct change *to)
{
    exec_open_at(x, key, to);
    if (time_ms >= 0 && !exec_afford_field_time(x, key.name, to->e.record)) return false;
    if (to->e.record == NULL) to->e.record = set_try_new(to->key.name, member, 1, -1);
    if (to->e.record == NULL || set_add(&to->e.record, member) < 0) {
        exec_abandon(x, to);
        return false;
    }
    if (time_ms >= 0 && !set_try_set_time(&to->e.record, member, time_ms)) {
        (void)set_remove(&to->e.record, member);
        exec_abandon(x, to);
        return false;
    }
    /* No event is sent yet: as in Redis, it must follow the event of the removal from the
     * source. */
    return exec_commit(x, to, NOTIFY_SET, NULL);
}

static void log_moved_in(struct exec *x, const struct change *to, struct bytes member,
                         int64_t time_ms)
{
    char when[NUM_I64_TEXT_MAX];
    const struct bytes timed[] = {to->key.name, bytes_view(when, num_format_i64(when, time_ms)),
                                  BYTES_LIT("MEMBERS"), BYTES_LIT("1"), member};
    exec_log(x, to, OP_SADD, (struct bytes[]){to->key.name, member}, 2);
    if (time_ms >= 0) exec_log(x, to, OP_SPEXPIREAT, timed, COUNT_OF(timed));
}

static void move_out(struct exec *x, struct db_key key, struct bytes member)
{
    struct change from;
    exec_open_at(x, key, &from);
    struct bytes args[2] = {from.key.name, member};
    exec_log(x, &from, OP_SREM, args, 2);
    (void)set_remove(&from.e.record, member);
    (void)exec_commit(x, &from, NOTIFY_SET, "srem"); /* The key exists, so this cannot fail. */
}

/* The two keys may be in two slots, so there are two WAL records. Both keys are read before either
 * changes. The member takes its TTL along, unless the destination has that member already. */
static void run_smove(struct exec *x)
{
    struct db_key from = exec_key(x, x->argv[1]), to = exec_key(x, x->argv[2]);
    struct bytes member = x->argv[3];
    const struct record *source = exec_peek(x, &from), *target = exec_peek(x, &to);
    if (source == NULL) {
        reply_i64(x->reply, 0);
        return;
    }
    if (record_type(source) != VALUE_SET || (target != NULL && record_type(target) != VALUE_SET)) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return;
    }
    int64_t time_ms = set_time(source, member);
    bool there = time_ms != -2, added = target == NULL || !set_has(target, member);
    if (there && !bytes_equal(from.name, to.name)) {
        struct change c;
        if (time_ms >= 0 &&
            !exec_reserve(x, from.name.len + 2 * to.name.len + 3 * member.len + 256))
            return;
        if (added && !move_in(x, to, member, time_ms, &c)) return;
        exec_log_group_begin(x);
        if (added) log_moved_in(x, &c, member, time_ms);
        move_out(x, from, member);
        exec_log_group_end(x);
        if (added) exec_notify(x, &to, NOTIFY_SET, "sadd");
    }
    reply_i64(x->reply, there);
}

/* ---- Reading. */

static inline bool has_live(const struct exec *x, const struct record *r, struct bytes member)
{
    return r != NULL && set_has(r, member) && !timed_is_expired(r, member, x->now_ms);
}

static void run_sismember(struct exec *x)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_SET, &r)) return;
    reply_i64(x->reply, has_live(x, r, x->argv[2]));
}

static void run_smismember(struct exec *x)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_SET, &r)) return;
    reply_array(x->reply, (int64_t)x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++)
        reply_i64(x->reply, has_live(x, r, x->argv[i]));
}

static void run_scard(struct exec *x)
{
    struct record *r;
    if (!exec_read_fields(x, &r)) return;
    reply_i64(x->reply, r == NULL ? 0 : (int64_t)timed_live_count(r, x->now_ms));
}

static void reply_members(struct exec *x, const struct record *r)
{
    struct set_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member;
    reply_set(x->reply, r == NULL ? 0 : (int64_t)set_len(r));
    if (r == NULL) return;
    set_iter_start(r, &it);
    while (set_iter_next(&it, tmp, &member))
        reply_bulk(x->reply, member);
}

static void run_smembers(struct exec *x)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_SET, &r)) return;
    reply_members(x, r);
}

/* ---- Random members. */

#define REDRAWS_MAX 128 /* Each finds a live member in at least half of the cases. */

/* Logs the chosen members, since a replay of SPOP would choose others. */
static void log_popped(struct exec *x, const struct change *c, struct bytes *args, uint32_t argc)
{
    exec_log(x, c, OP_SREM, args, argc);
}

static void pop_one(struct exec *x, struct change *c)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member = set_random(c->e.record, x->rng, tmp);
    if (!exec_afford_reply(x, member.len) || !exec_reserve(x, member.len + c->key.name.len)) return;
    reply_bulk(x->reply, member);
    struct bytes args[2] = {c->key.name, member};
    log_popped(x, c, args, 2);
    (void)set_remove(&c->e.record, member);
    (void)exec_commit(x, c, NOTIFY_SET, "spop");
}

static bool afford_members(struct exec *x, const struct record *r)
{
    struct set_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member;
    size_t bytes = 0;
    if (exec_affords_any_reply(x, r)) return true;
    for (set_iter_start(r, &it); set_iter_next(&it, tmp, &member);)
        bytes += reply_bulk_bytes(member.len);
    return exec_afford_reply(x, bytes);
}

/* Pops all members, which deletes the key. */
static void pop_all(struct exec *x, struct change *c)
{
    uint64_t popped = set_len(c->e.record);
    if (!inverse_affords_removal(x, c->e.record, popped)) return;
    if (!afford_members(x, c->e.record)) return;
    reply_members(x, c->e.record);
    struct bytes name = c->key.name;
    exec_log(x, c, OP_DEL, &name, 1);
    exec_notify(x, &c->key, NOTIFY_SET, "spop");
    exec_delete(x, c, NOTIFY_GENERIC, "del");
    changes_were(x, popped);
}

/* Adds a member's address to a set with open addressing, and returns true if it is new. Members of
 * a table do not move while it is read. */
static bool is_drawn_first(const uint8_t **seen, uint64_t mask, struct bytes member)
{
    for (uint64_t i = (uintptr_t)member.data * UINT64_C(0x9e3779b97f4a7c15) >> 32;; i++) {
        if (seen[i & mask] == member.data) return false;
        if (seen[i & mask] != NULL) continue;
        seen[i & mask] = member.data;
        return true;
    }
}

typedef void member_drawn(struct exec *x, struct bytes member, void *ctx);

/* Returns false, with nothing picked, if there is no memory to remember the picked members. */
static bool draw_few(struct exec *x, const struct record *r, uint64_t count, member_drawn *drawn,
                     void *ctx)
{
    char tmp[NUM_I64_TEXT_MAX];
    uint64_t places = 4;
    while (places < 2 * count)
        places *= 2;
    const uint8_t **seen = mem_try_zalloc(MEM_EXEC, places * sizeof *seen);
    if (seen == NULL) return false;
    while (count > 0) {
        struct bytes member = set_random(r, x->rng, tmp);
        if (timed_is_expired(r, member, exec_passed_ms(x)) ||
            !is_drawn_first(seen, places - 1, member))
            continue;
        drawn(x, member, ctx);
        count--;
    }
    mem_free(MEM_EXEC, seen, places * sizeof *seen);
    return true;
}

/* Picks `count` different members. For a few members of a table it retries on duplicates. Otherwise
 * it walks the set once, by selection sampling (Knuth 3.4.2, algorithm S). */
static void draw_distinct(struct exec *x, const struct record *r, uint64_t count,
                          member_drawn *drawn, void *ctx)
{
    struct set_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes member;
    uint64_t left = timed_live_count(r, exec_passed_ms(x));
    bool few = record_encoding(r) == ENC_HASHTABLE && count <= left / 8;
    if (few && draw_few(x, r, count, drawn, ctx)) return;
    set_iter_start(r, &it);
    while (count > 0 && set_iter_next(&it, tmp, &member)) {
        if (timed_is_expired(r, member, exec_passed_ms(x)) || rng_below(x->rng, left--) >= count)
            continue;
        drawn(x, member, ctx);
        count--;
    }
}

#define POP_CHUNK 256u
#define KEY_BYTES_PER_POPPED                                                                       \
    16u /* Each record repeats the key, so a long key gets larger chunks. */

struct popped {
    struct buf members; /* Each member is preceded by its length, a size_t. */
    size_t reply_bytes;
    size_t room; /* Beyond a reply of this size, the members are only measured. */
};

static void keep_popped(struct exec *x, struct bytes member, void *ctx)
{
    struct popped *p = ctx;
    (void)x;
    p->reply_bytes += reply_bulk_bytes(member.len);
    if (p->reply_bytes > p->room) return;
    buf_add(&p->members, &member.len, sizeof member.len);
    buf_add_bytes(&p->members, member);
}

/* Copies `count` random members. If they are large, the same ones are drawn again once there is room
 * for them. Returns false after an error reply. */
static bool draw_popped(struct exec *x, const struct record *r, uint64_t count, struct popped *p)
{
    const struct rng first = *x->rng;
    for (p->room = SMALL_REPLY_BYTES;; *x->rng = first) {
        p->members.len = p->reply_bytes = 0;
        draw_distinct(x, r, count, keep_popped, p);
        if (p->reply_bytes <= p->room) return true;
        p->room = p->reply_bytes;
        if (!exec_afford_reply(x, p->room)) return false;
        if (!buf_try_room(&p->members, p->room)) return exec_refuse(x, ERR_BUDGET);
    }
}

/* Removes the members, and logs them in records of at most `chunk` members. */
static void remove_popped(struct exec *x, struct change *c, struct bytes members, uint64_t chunk)
{
    struct bytes *args = arena_alloc(x->scratch, (chunk + 1) * sizeof *args);
    args[0] = c->key.name;
    exec_log_group_begin(x);
    for (size_t at = 0; at < members.len;) {
        uint32_t n = 1;
        for (; n <= chunk && at < members.len; n++) {
            memcpy(&args[n].len, members.data + at, sizeof args[n].len);
            args[n].data = members.data + at + sizeof args[n].len;
            at += sizeof args[n].len + args[n].len;
            reply_bulk(x->reply, args[n]);
            (void)set_remove(&c->e.record, args[n]);
        }
        log_popped(x, c, args, n);
    }
    exec_log_group_end(x);
}

/* The members are picked first, so that only their real size is reserved in the WAL. */
static void pop_some(struct exec *x, struct change *c, uint64_t count)
{
    struct popped p = {.members.tag = MEM_EXEC};
    uint64_t chunk = min_u64(count, max_u64(POP_CHUNK, c->key.name.len / KEY_BYTES_PER_POPPED));
    if (draw_popped(x, c->e.record, count, &p) &&
        exec_reserve(x, p.members.len + ((count - 1) / chunk + 1) * (c->key.name.len + 64))) {
        reply_set(x->reply, (int64_t)count);
        remove_popped(x, c, buf_bytes(&p.members), chunk);
        (void)exec_commit(x, c, NOTIFY_SET, "spop");
        changes_were(x, count);
    }
    buf_free(&p.members);
}

static void run_spop(struct exec *x)
{
    struct change c;
    int64_t count = 0;
    if (x->argc > 3) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (x->argc == 3 &&
        !exec_arg_range(x, 2, 0, INT64_MAX, "ERR value is out of range, must be positive", &count))
        return;
    if (!exec_open_as(x, x->argv[1], VALUE_SET, &c)) return;
    if (c.e.record == NULL) {
        if (x->argc == 2)
            reply_null(x->reply);
        else
            reply_set(x->reply, 0);
        return;
    }
    uint64_t len = set_len(c.e.record);
    if (x->argc == 2)
        pop_one(x, &c);
    else if (count == 0)
        reply_set(x->reply, 0);
    else if ((uint64_t)count >= len)
        pop_all(x, &c);
    else
        pop_some(x, &c, (uint64_t)count);
}

static void reply_drawn(struct exec *x, struct bytes member, void *ctx)
{
    (void)ctx;
    reply_bulk(x->reply, member);
}

static void reply_distinct(struct exec *x, const struct record *r, uint64_t count)
{
    count = min_u64(count, timed_live_count(r, exec_passed_ms(x)));
    reply_array(x->reply, (int64_t)count);
    draw_distinct(x, r, count, reply_drawn, NULL);
}

static bool random_count(struct exec *x, int64_t *count_out)
{
    if (!exec_arg_i64(x, 2, count_out)) return false;
    if (*count_out >= -RANDOM_DRAWS_MAX) return true;
    if (*count_out == INT64_MIN)
        reply_errorf(x->reply, "ERR value is out of range, value must between %lld and %lld",
                     (long long)-INT64_MAX, (long long)INT64_MAX);
    else
        reply_errorf(x->reply, "ERR value is out of range, a count below -%lld is refused",
                     (long long)RANDOM_DRAWS_MAX);
    return false;
}

/* Reads the set for SRANDMEMBER, and returns false after an error reply. Expired members that have to stay
 * are drawn again, which needs no copy of the set as long as they are few. */
static bool read_for_draws(struct exec *x, struct record **r_out)
{
    if (!exec_read_fields(x, r_out)) return false;
    struct record *r = *r_out;
    if (likely(r == NULL || !record_is_due(r, x->now_ms)) ||
        timed_live_count(r, x->now_ms) > set_len(r) / 2)
        return true;
    *r_out = exec_peek(x, &x->key);
    return true;
}

static struct bytes draw_live(struct exec *x, const struct record *r, char tmp[NUM_I64_TEXT_MAX])
{
    struct bytes member = set_random(r, x->rng, tmp);
    for (int i = 0; i < REDRAWS_MAX && timed_is_expired(r, member, exec_passed_ms(x)); i++)
        member = set_random(r, x->rng, tmp);
    return member;
}

static void run_srandmember(struct exec *x)
{
    struct record *r;
    int64_t count = 0;
    char tmp[NUM_I64_TEXT_MAX];
    if (x->argc > 3) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (x->argc == 3 && !random_count(x, &count)) return;
    if (!read_for_draws(x, &r)) return;
    if (x->argc == 2) {
        if (r == NULL)
            reply_null(x->reply);
        else
            reply_bulk(x->reply, draw_live(x, r, tmp));
        return;
    }
    if (r == NULL || count == 0) {
        reply_array(x->reply, 0);
        return;
    }
    if (count > 0) {
        reply_distinct(x, r, (uint64_t)count);
        return;
    }
    reply_array(x->reply, -count);
    for (; exec_draws_on(x, (uint64_t)-count); count++)
        reply_bulk(x->reply, draw_live(x, r, tmp));
}

/* ---- SSCAN */

struct sscan {
    struct exec *x;
    const struct record *record;
    const struct scan_args *args;
    int64_t found;
    uint64_t seen;
};

static void sscan_each(void *ctx, struct bytes member)
{
    struct sscan *s = ctx;
    s->seen++;
    if (!scan_wants(s->args, member) || timed_is_expired(s->record, member, s->x->now_ms)) return;
    reply_bulk(s->x->reply, member);
    s->found++;
}

static void run_sscan(struct exec *x)
{
    uint64_t cursor;
    struct record *r;
    struct scan_args args;
    if (!scan_parse_cursor(x, 2, &cursor)) return;
    if (!exec_read_fields(x, &r)) return;
    if (r == NULL) {
        scan_reply_empty(x);
        return;
    }
    if (!scan_parse_options(x, 3, 0, &args)) return;
    struct buf members;
    struct reply inner = scan_collect(x, &members);
    struct reply *outer = x->reply;
    struct sscan s = {.x = x, .record = r, .args = &args};
    x->reply = &inner;
    uint64_t steps = scan_steps_max(&args);
    uint64_t position = scan_position_of(cursor);
    do {
        position = set_scan(r, position, sscan_each, &s);
    } while (position != 0 && --steps > 0 && s.seen < (uint64_t)args.count);
    x->reply = outer;
    scan_reply_collected(x, scan_cursor_of(position), s.found, &inner);
}

/* ---- Command specs. */

// clang-format off
#define SET_ROW .acl = ACL_SET, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "set"

static const struct cmd_key_spec smove_specs[] = {
    {.flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .begin_index = 1, .step = 1},
    {.flags = KEY_RW | KEY_INSERT, .begin_index = 2, .step = 1},
};
static const struct cmd_spec rows[] = {
    {.name = "SADD", .element = 2, .run = run_sadd, .arity = -3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, SET_ROW, .opcode = OP_SADD, .key_flags = KEY_RW | KEY_INSERT, .preset = PRESET_DATA, .temporal = HISTORY_MEMBERS, .copy = COPIES_ELEMENTS,
     .since = "1.0.0", .complexity = "O(N), N the members given", .summary = "Adds members to a set, creating it if there is none.", .syntax = "key member [member ...]",
     .history = "2.4.0:Accepts multiple `member` arguments."},
    {.name = "SCARD", .run = run_scard, .arity = 2, .flags = CMD_READONLY | CMD_FAST, SET_ROW, .key_flags = KEY_RO, .preset = PRESET_DATA, .copy = COPIES_LENGTH,
     .since = "1.0.0", .complexity = "O(1)", .summary = "Returns the number of members of a set.", .syntax = "key"},
    {.name = "SISMEMBER", .element = 2, .run = run_sismember, .arity = 3, .flags = CMD_READONLY | CMD_FAST, SET_ROW, .key_flags = KEY_RO, .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .since = "1.0.0", .complexity = "O(1)", .summary = "Tells whether a member is in a set.", .syntax = "key member"},
    {.name = "SMEMBERS", .run = run_smembers, .arity = 2, .flags = CMD_READONLY, SET_ROW, .key_flags = KEY_RO | KEY_ACCESS, .preset = PRESET_DATA,
     .since = "1.0.0", .complexity = "O(N), N the number of members", .summary = "Returns all members of a set.", .syntax = "key", .tips = "nondeterministic_output_order"},
    {.name = "SMISMEMBER", .element = 2, .run = run_smismember, .arity = -3, .flags = CMD_READONLY | CMD_FAST, SET_ROW, .key_flags = KEY_RO | KEY_ACCESS, .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .since = "6.2.0", .complexity = "O(N), N the members given", .summary = "Returns for each given member whether it is in a set.", .syntax = "key member [member ...]"},
    {.name = "SMOVE", .run = run_smove, .arity = 4, .flags = CMD_WRITE | CMD_FAST, .acl = ACL_SET, .keys = {1, 2, 1}, .spread = SPREAD_KEY, .group = "set",
     .key_specs = smove_specs, .key_specs_count = COUNT_OF(smove_specs), .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .copy = COPIES_ELEMENTS, .traits = TRAIT_ADDS_KEY,
     .since = "1.0.0", .complexity = "O(1)", .summary = "Moves a member from one set to another.", .syntax = "source destination member"},
    {.name = "SPOP", .run = run_spop, .arity = -2, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, SET_ROW, .key_flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .since = "1.0.0", .complexity = "O(1) without count, else O(N), N the count", .summary = "Removes members drawn at random from a set and returns them.", .syntax = "key [count]",
     .tips = "nondeterministic_output", .history = "3.2.0:Added the `count` argument."},
    {.name = "SRANDMEMBER", .run = run_srandmember, .arity = -2, .flags = CMD_READONLY, SET_ROW, .key_flags = KEY_RO | KEY_ACCESS, .preset = PRESET_DATA,
     .since = "1.0.0", .complexity = "O(1) without count, else O(N), N the count", .summary = "Returns members drawn at random from a set.", .syntax = "key [count]",
     .tips = "nondeterministic_output", .history = "2.6.0:Added the optional `count` argument."},
    {.name = "SREM", .element = 2, .run = run_srem, .arity = -3, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, SET_ROW, .opcode = OP_SREM, .key_flags = KEY_RW | KEY_DELETE, .preset = PRESET_DATA, .temporal = HISTORY_MEMBERS, .copy = COPIES_ELEMENTS,
     .since = "1.0.0", .complexity = "O(N), N the members given", .summary = "Removes members from a set; an empty set is deleted.", .syntax = "key member [member ...]",
     .history = "2.4.0:Accepts multiple `member` arguments."},
    {.name = "SSCAN", .run = run_sscan, .arity = -3, .flags = CMD_READONLY, SET_ROW, .key_flags = KEY_RO | KEY_ACCESS, .preset = PRESET_DATA,
     .since = "2.8.0", .complexity = "O(1) for each call, O(N) for a whole iteration", .summary = "Iterates over the members of a set.", .syntax = "key cursor [MATCH pattern] [COUNT count]",
     .tips = "nondeterministic_output"},
};
// clang-format on

const struct cmd_table set_cmds = {.rows = rows, .count = COUNT_OF(rows)};
