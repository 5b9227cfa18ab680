/* LMOVEM and BLMOVEM move several elements to another list, or within one. The elements are pushed
 * before they are dropped, because only pushing can fail. */
#include "shard/cmd/cmd.h"
#include "shard/exec/exec.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"
#include "shard/types/list.h"

#define RECORD_ELEMENTS 128u
#define ELEMENT_LOG_BYTES 16u

struct move {
    enum list_end from, to;
    uint64_t count;
    bool exactly, in_bulk;
    /* Copies of the elements, in the order that they will have in the target. */
    struct bytes *elements;
    size_t reply_bytes;
};

/* ---- arguments */

static bool parse_either(struct exec *x, uint32_t i, const char *no, const char *yes, bool *out)
{
    *out = bytes_is(x->argv[i], yes);
    if (*out || bytes_is(x->argv[i], no)) return true;
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

static bool parse(struct exec *x, uint32_t options_at, struct move *m)
{
    bool from_tail, to_tail;
    int64_t count = 1;
    if (!parse_either(x, 3, "LEFT", "RIGHT", &from_tail) ||
        !parse_either(x, 4, "LEFT", "RIGHT", &to_tail))
        return false;
    *m = (struct move){from_tail ? LIST_TAIL : LIST_HEAD, to_tail ? LIST_TAIL : LIST_HEAD,
                       .count = 1};
    if (x->argc == options_at) return true;
    if (x->argc != options_at + 3) {
        reply_error(x->reply, ERR_SYNTAX);
        return false;
    }
    bool parsed = parse_either(x, options_at, "COUNT", "EXACTLY", &m->exactly) &&
                  exec_arg_range(x, options_at + 1, 1, INT64_MAX,
                                 "ERR count should be greater than 0", &count) &&
                  parse_either(x, options_at + 2, "OBO", "BULK", &m->in_bulk);
    m->count = (uint64_t)count;
    return parsed;
}

/* ---- The steps of a move */

/* Copies the elements, and returns their size in the WAL. */
static size_t copy_elements(struct exec *x, const struct record *source, struct move *m)
{
    struct list_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes element;
    bool reverses = !m->in_bulk && m->from == m->to;
    size_t bytes = 0;
    m->elements = arena_alloc(x->scratch, m->count * sizeof *m->elements);
    bool ok = list_iter_start(source, m->from == LIST_HEAD ? 0 : -(int64_t)m->count, 1, &it);
    for (uint64_t i = 0; ok && i < m->count && list_iter_next(&it, tmp, &element); i++) {
        uint8_t *copy = arena_alloc(x->scratch, element.len);
        if (element.len > 0) memcpy(copy, element.data, element.len);
        m->elements[reverses ? m->count - 1 - i : i] = bytes_view(copy, element.len);
        bytes += element.len + ELEMENT_LOG_BYTES;
        m->reply_bytes += reply_bulk_bytes(element.len);
    }
    return bytes + (m->count / RECORD_ELEMENTS + 2) * (x->argv[1].len + x->argv[2].len + 64);
}

static struct bytes pushed_element(const struct move *m, uint64_t i)
{
    return m->elements[m->to == LIST_TAIL ? i : m->count - 1 - i];
}

/* Returns false after an error reply, with the list unchanged. */
static bool push_all(struct exec *x, struct change *c, const struct move *m)
{
    uint64_t pushed = 0;
    if (c->e.record == NULL) c->e.record = list_try_new(c->key.name, -1);
    while (c->e.record != NULL && pushed < m->count &&
           list_try_push(&c->e.record, m->to, pushed_element(m, pushed)))
        pushed++;
    if (pushed == m->count) return true;
    if (pushed > 0) list_drop(&c->e.record, m->to, pushed);
    exec_abandon(x, c);
    return false;
}

static void log_push(struct exec *x, const struct change *c, const struct move *m)
{
    struct bytes args[1 + RECORD_ELEMENTS] = {c->key.name};
    for (uint64_t i = 0; i < m->count;) {
        uint32_t argc = 1;
        while (i < m->count && argc < COUNT_OF(args))
            args[argc++] = pushed_element(m, i++);
        exec_log(x, c, m->to == LIST_HEAD ? OP_LPUSH : OP_RPUSH, args, argc);
    }
}

static void log_pop(struct exec *x, const struct change *c, const struct move *m)
{
    char count[NUM_I64_TEXT_MAX];
    const struct bytes args[] = {c->key.name, bytes_view(count, num_format_u64(count, m->count))};
    exec_log(x, c, m->from == LIST_HEAD ? OP_LPOP : OP_RPOP, args, COUNT_OF(args));
}

static const char *push_event(const struct move *m)
{
    return m->to == LIST_HEAD ? "lpush" : "rpush";
}

static const char *pop_event(const struct move *m)
{
    return m->from == LIST_HEAD ? "lpop" : "rpop";
}

/* ---- Moving. These return false after an error reply. */

static bool move_between(struct exec *x, const struct move *m)
{
    struct change source, target;
    exec_open(x, x->argv[2], &target);
    if (!push_all(x, &target, m) || !exec_commit(x, &target, NOTIFY_LIST, push_event(m)))
        return false;
    exec_open(x, x->argv[1], &source);
    exec_log_group_begin(x);
    log_pop(x, &source, m);
    log_push(x, &target, m);
    exec_log_group_end(x);
    list_drop(&source.e.record, m->from, m->count);
    return exec_commit(x, &source, NOTIFY_LIST, pop_event(m));
}

/* Moves elements within one list. If all of them move, they are pushed at the opposite end, so that
 * a replay of the WAL never empties the list, which would lose its TTL. */
static bool move_round(struct exec *x, const struct move *asked, uint64_t len)
{
    struct move m = *asked;
    struct change c;
    if (m.count == len) m.to = m.from == LIST_HEAD ? LIST_TAIL : LIST_HEAD;
    exec_open(x, x->argv[1], &c);
    if (!push_all(x, &c, &m)) return false;
    if (m.from == m.to)
        list_remove(&c.e.record, m.to == LIST_HEAD ? m.count : len - m.count, m.count);
    else
        list_drop(&c.e.record, m.from, m.count);
    exec_commit(x, &c, NOTIFY_LIST, push_event(asked)); /* The key exists, so this cannot fail. */
    exec_notify(x, &c.key, NOTIFY_LIST, pop_event(asked));
    exec_log_group_begin(x);
    (m.from == m.to ? log_pop : log_push)(x, &c, &m);
    (m.from == m.to ? log_push : log_pop)(x, &c, &m);
    exec_log_group_end(x);
    return true;
}

/* Both keys are read before either changes. The source exists, and if it is a list, it has enough
 * elements. */
static void move(struct exec *x, struct move *m)
{
    struct db_key source_key = exec_key(x, x->argv[1]), target_key = exec_key(x, x->argv[2]);
    const struct record *source = exec_peek(x, &source_key), *target = exec_peek(x, &target_key);
    if (record_type(source) != VALUE_LIST ||
        (target != NULL && record_type(target) != VALUE_LIST)) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return;
    }
    if (m->count > list_len(source)) m->count = list_len(source);
    size_t log_bytes = copy_elements(x, source, m);
    if (!exec_afford_reply(x, m->reply_bytes) || !exec_reserve(x, log_bytes)) return;
    if (source == target ? !move_round(x, m, list_len(source)) : !move_between(x, m)) return;
    reply_array(x->reply, (int64_t)m->count);
    for (uint64_t i = 0; i < m->count; i++)
        reply_bulk(x->reply, m->elements[i]);
}

static bool lacks_elements(struct exec *x, const struct move *m)
{
    struct db_key key = exec_key(x, x->argv[1]);
    const struct record *r = exec_peek(x, &key);
    return r == NULL || (m->exactly && record_type(r) == VALUE_LIST && list_len(r) < m->count);
}

static void lmovem(struct exec *x)
{
    struct move m;
    if (!parse(x, 5, &m)) return;
    if (lacks_elements(x, &m))
        reply_null_array(x->reply);
    else
        move(x, &m);
}

static void blmovem(struct exec *x)
{
    struct move m;
    if (!parse(x, 6, &m) || !exec_arg_timeout(x, 5)) return;
    if (!lacks_elements(x, &m)) {
        if (exec_take_reply(x)) move(x, &m);
    } else if (!exec_wait(x, VALUE_LIST, 1, 1)) {
        reply_null_array(x->reply);
    }
}

/* The copies of short elements take many times their memory, so every client is under the veto. */
static void run_move(struct exec *x)
{
    exec_run_under_veto(x, x->spec->flags & CMD_BLOCKING ? blmovem : lmovem);
}

static const struct cmd_key_spec move_keys[] = {
    {.flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .begin_index = 1, .step = 1},
    {.flags = KEY_RW | KEY_INSERT, .begin_index = 2, .step = 1},
};

// clang-format off
#define MOVES .keys = {1, 2, 1}, .group = "list", .key_specs = move_keys, .key_specs_count = COUNT_OF(move_keys), .since = "8.10.0", \
    .complexity = "O(M), M the elements moved", .preset = PRESET_DATA
static const struct cmd_spec rows[] = {
    {.name = "BLMOVEM", .run = run_move, .arity = -6, .flags = CMD_WRITE | CMD_DENYOOM | CMD_BLOCKING, .acl = ACL_LIST | ACL_BLOCKING,
     .spread = SPREAD_WAIT_MOVE, MOVES, .txn = IN_TXN_REFUSED, .summary = "As LMOVEM, but waits until the source has enough elements.",
     .syntax = "source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout [<COUNT count | EXACTLY exactly> <OBO | BULK>]"},
    {.name = "LMOVEM", .run = run_move, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM, .acl = ACL_LIST, .spread = SPREAD_KEY, MOVES,
     .summary = "Moves elements from an end of a list to an end of another (or the same) list and returns them.",
     .syntax = "source destination <LEFT | RIGHT> <LEFT | RIGHT> [<COUNT count | EXACTLY exactly> <OBO | BULK>]"},
};
// clang-format on

const struct cmd_table list_move_cmds = {.rows = rows, .count = COUNT_OF(rows)};
