/* Arrays in Redis's files (shard/rdb/types.h), and their effects as Redis's commands. */
#include "engines/array/effects.h"

#include "shard/base/num.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"

#define PAIRS_MAX 64u

/* ---- The form in RDB files. */

/* Reads one element from an RDB file as text. Redis stores an element as a number if the number
 * prints as the same text. */
static bool take_element(struct rdb_in *in, char room[static NUM_DOUBLE_TEXT_MAX + 2],
                         struct bytes *out)
{
    uint64_t kind, whole;
    double real;
    if (!rdb_take_length(in, &kind)) return false;
    if (kind == RDB_ELEMENT_TEXT || kind == RDB_ELEMENT_SHORT_TEXT)
        return rdb_take_text(in, RDB_PASSING, out);
    if (kind == RDB_ELEMENT_INTEGER && rdb_take_u64(in, &whole)) {
        *out = bytes_view(room, num_format_i64(room, (int64_t)whole));
        return true;
    }
    if (kind != RDB_ELEMENT_DOUBLE || !rdb_take_double(in, &real)) return false;
    size_t len = num_format_double(room, real);
    room[len] = 0;
    if (strpbrk(room, ".en") == NULL) {
        room[len++] = '.';
        room[len++] = '0';
    }
    *out = bytes_view(room, len);
    return true;
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    uint64_t count, has_cursor, last = UINT64_MAX;
    if (!rdb_take_length(in, &count) || !rdb_take_length(in, &has_cursor) || has_cursor > 1 ||
        (has_cursor && !rdb_take_length(in, &last)))
        return false;
    struct array *a = array_of(l.value);
    a->next = last + 1;
    for (; count > 0; count--) {
        char room[NUM_DOUBLE_TEXT_MAX + 2];
        struct bytes text;
        uint64_t index;
        array_word word;
        if (!rdb_take_length(in, &index) || index > ARRAY_INDEX_MAX ||
            !take_element(in, room, &text) || text.len > UINT32_MAX)
            return false;
        if (!array_try_reserve(a, index, text, &word))
            return rdb_fail(in, RC_NOMEM, "no memory for a value");
        array_put(a, index, word);
    }
    return true;
}

/* `at` has the index after the last element that was saved. */
static bool save_piece(struct buf *out, const struct engine_value *v, struct bytes key,
                       uint64_t *at, size_t end)
{
    (void)key;
    const struct array *a = array_of(v);
    if (*at == 0) {
        rdb_add_length(out, a->count);
        rdb_add_length(out, a->next != 0);
        if (a->next != 0) rdb_add_length(out, a->next - 1);
    }
    for (struct array_walk w = array_walk(a, *at, ARRAY_INDEX_MAX); array_next(&w);) {
        int64_t whole;
        rdb_add_length(out, w.index);
        if (num_parse_i64(w.text, &whole) && whole > INT32_MIN && whole < INT32_MAX) {
            rdb_add_length(out, RDB_ELEMENT_INTEGER);
            buf_add(out, &whole, sizeof whole);
        } else {
            rdb_add_length(out, w.text.len < 8 ? RDB_ELEMENT_SHORT_TEXT : RDB_ELEMENT_TEXT);
            rdb_add_text(out, w.text);
        }
        *at = w.index + 1;
        if (out->len >= end && w.index < ARRAY_INDEX_MAX) return true;
    }
    return false;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    (void)save_piece(out, v, key, &(uint64_t){0}, SIZE_MAX);
}

const struct rdb_form array_form = {.load = load, .save = save, .save_piece = save_piece};

/* ---- Translation to Redis's commands. */

bool array_as_commands(struct bytes effect, struct engine_commands *to)
{
    static const char *const names[] = {
        [ARRAY_SET] = "ARMSET", [ARRAY_DELETE] = "ARDELRANGE", [ARRAY_SEEK] = "ARSEEK"};
    struct bytes words[2 + 2 * PAIRS_MAX];
    char numbers[COUNT_OF(words)][NUM_I64_TEXT_MAX];
    struct array_effect e;
    uint32_t n = 2;
    words[1] = to->key;
    while (array_take_effect(&effect, &e)) {
        words[0] = bytes_of(names[e.kind]);
        words[n] = bytes_view(numbers[n], num_format_u64(numbers[n], e.index));
        n++;
        if (e.kind == ARRAY_SET) words[n] = e.text;
        if (e.kind == ARRAY_DELETE)
            words[n] = bytes_view(numbers[n], num_format_u64(numbers[n], e.last));
        n += e.kind != ARRAY_SEEK;
        if (e.kind != ARRAY_SEEK && n < COUNT_OF(words) && effect.len > 0 &&
            effect.data[0] == e.kind)
            continue;
        to->add(to, words, n);
        n = 2;
    }
    return true;
}
