/* node/across/inverse.c: the inverses of the changes that a script with an undo list (undo.c) makes to
 * large lists and sorted sets in place. Each inverse is an ordinary effect, and they are applied last
 * to first. This code runs inside the script, on its thread. */
#include "node/across/across_priv.h"
#include "node/commands.h"
#include "shard/base/log.h"
#include "shard/types/trail.h"
#include "shard/types/zset.h"

/* These commands change their keys only through the functions that report to the trail. */
static const char *const invertible[] = {"lpush",
                                         "rpush",
                                         "lpushx",
                                         "rpushx",
                                         "lpop",
                                         "rpop",
                                         "rpoplpush",
                                         "lmove",
                                         "ltrim",
                                         "lset",
                                         "zadd",
                                         "zincrby",
                                         "zrem",
                                         "zpopmin",
                                         "zpopmax",
                                         "zremrangebyrank",
                                         "zremrangebyscore",
                                         "zremrangebylex"};
static uint16_t invertible_ids[COUNT_OF(invertible)];

static _Thread_local struct {
    struct buf effects, starts; /* The inverses as items, and the offset of each as a size_t. */
    struct db_key keys[2];      /* The running command's keys whose changes are noted. */
    uint32_t keys_count;
} inverses;

static void add(uint8_t db, enum opcode op, const struct bytes *args, uint32_t argc)
{
    inverses.effects.tag = inverses.starts.tag = MEM_SCRIPT;
    buf_add(&inverses.starts, &inverses.effects.len, sizeof(size_t));
    wire__add_item(&inverses.effects,
                   &(struct item){.kind = (uint8_t)op, .db = db, .argc = argc, .argv = args});
}

/* Notes an effect on r's key with up to two further arguments, unless the undo list has a copy of r. */
static void note(const struct record *r, enum opcode op, uint32_t count, struct bytes first,
                 struct bytes second)
{
    for (uint32_t i = 0; i < inverses.keys_count; i++) {
        if (!bytes_equal(inverses.keys[i].name, record_key(r))) continue;
        add(inverses.keys[i].db, op, (struct bytes[]){record_key(r), first, second}, 1 + count);
        return;
    }
}

static void list_grows(const struct record *r, enum list_end end)
{
    char text[NUM_I64_TEXT_MAX];
    int64_t len = (int64_t)list_len(r);
    struct bytes bound = bytes_view(text, num_format_i64(text, end == LIST_HEAD ? -len : len - 1));
    if (len == 0)
        note(r, OP_DEL, 0, bound, bound);
    else if (end == LIST_HEAD)
        note(r, OP_LTRIM, 2, bound, BYTES_LIT("-1"));
    else
        note(r, OP_LTRIM, 2, BYTES_LIT("0"), bound);
}

static void list_shrinks(const struct record *r, enum list_end end, uint64_t count)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct list_iter it;
    struct bytes element;
    if (!list_iter_start(r, end == LIST_HEAD ? 0 : -1, end == LIST_HEAD ? 1 : -1, &it)) return;
    while (count-- > 0 && list_iter_next(&it, tmp, &element))
        note(r, end == LIST_HEAD ? OP_LPUSH : OP_RPUSH, 1, element, element);
}

static void element_changes(const struct record *r, int64_t index)
{
    char tmp[NUM_I64_TEXT_MAX], text[NUM_I64_TEXT_MAX];
    struct list_iter it;
    struct bytes element;
    if (list_iter_start(r, index, 1, &it) && list_iter_next(&it, tmp, &element))
        note(r, OP_LSET, 2, bytes_view(text, num_format_i64(text, index)), element);
}

static void note_score(const struct record *r, struct bytes member, double score)
{
    char text[NUM_DOUBLE_TEXT_MAX];
    note(r, OP_ZADD, 2, bytes_view(text, num_format_double(text, score)), member);
}

static void member_changes(const struct record *r, struct bytes member)
{
    double score;
    if (zset_score(r, member, &score))
        note_score(r, member, score);
    else
        note(r, OP_ZREM, 1, member, member);
}

static void ranks_go(const struct record *r, uint64_t first, uint64_t count)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct zset_iter it;
    struct bytes member;
    double score;
    zset_iter_start(r, first, 1, &it);
    while (count-- > 0 && zset_iter_next(&it, tmp, &member, &score))
        note_score(r, member, score);
}

static const struct value_trail trail = {list_grows, list_shrinks, element_changes, member_changes,
                                         ranks_go};

void inverse__init(void)
{
    for (size_t i = 0; i < COUNT_OF(invertible); i++)
        invertible_ids[i] = commands_by_own_name(invertible[i])->id;
}

bool inverse__exists(const struct cmd_spec *spec)
{
    for (size_t i = 0; i < COUNT_OF(invertible); i++)
        if (invertible_ids[i] == spec->id) return true;
    return false;
}

void inverse__keep_expiry(const struct db_key *key, const struct record *r)
{
    char text[NUM_I64_TEXT_MAX];
    int64_t ms = record_expire_ms(r);
    if (ms >= 0)
        add(key->db, OP_PEXPIREAT,
            (struct bytes[]){key->name, bytes_view(text, num_format_i64(text, ms))}, 2);
}

void inverse__follow(const struct db_key *key)
{
    assert(inverses.keys_count < COUNT_OF(inverses.keys));
    inverses.keys[inverses.keys_count++] = *key;
    value_trail = &trail;
}

void inverse__pause(void)
{
    inverses.keys_count = 0;
    value_trail = NULL;
}

size_t inverse__bytes(void)
{
    return inverses.effects.len + inverses.starts.len;
}

void inverse__end(bool undoes, struct arena *arena)
{
    const size_t *start = (const void *)inverses.starts.data;
    struct arena_mark mark = arena_mark(arena);
    struct item effect;
    for (size_t i = inverses.starts.len / sizeof *start; undoes && i-- > 0;) {
        struct bytes rest =
            bytes_view(inverses.effects.data + start[i], inverses.effects.len - start[i]);
        if (!wire__take_item(&rest, arena, &effect)) continue;
        struct db_key key = db_key(effect.db, effect.argv[0]);
        if (!store__apply(&key, effect.kind, effect.argv, effect.argc))
            log_warning("script", "a script was undone in part: the allocator refused an element");
        arena_rewind(arena, mark);
    }
    buf_free(&inverses.effects);
    buf_free(&inverses.starts);
}
