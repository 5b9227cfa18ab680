/* The commands that read an array, except ARGREP (grep.c). */
#include <stdio.h>

#include "engines/array/commands.h"
#include "shard/base/num.h"

#define RANGE_MAX 1000000u /* ARGETRANGE needs a limit, since its reply includes gaps. */

static void reply_element(struct reply *r, const struct array *a, uint64_t index)
{
    struct bytes text = array_get(a, index);
    if (text.data != NULL)
        reply_bulk(r, text);
    else
        reply_null(r);
}

static bool parse_range(struct exec *x, uint64_t *from, uint64_t *to)
{
    return array__arg_index(x, 2, from) && array__arg_index(x, 3, to);
}

/* ---- elements */

void array__run_get(struct exec *x)
{
    struct array *a;
    uint64_t index;
    if (array__read(x, &a) && array__arg_index(x, 2, &index)) reply_element(x->reply, a, index);
}

void array__run_mget(struct exec *x)
{
    struct array *a;
    uint64_t index;
    if (!array__read(x, &a)) return;
    for (uint32_t i = 2; i < x->argc; i++)
        if (!array__arg_index(x, i, &index)) return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 2; i < x->argc && array__arg_index(x, i, &index); i++)
        reply_element(x->reply, a, index);
}

void array__run_getrange(struct exec *x)
{
    struct array *a;
    uint64_t from, to;
    if (!parse_range(x, &from, &to) || !array__read(x, &a)) return;
    struct array_walk w = array_walk(a, from, to);
    if (w.high - w.low >= RANGE_MAX) {
        reply_errorf(x->reply, "ERR range exceeds maximum of %u items", RANGE_MAX);
        return;
    }
    reply_array(x->reply, (int64_t)(w.high - w.low + 1));
    bool more = array_next(&w);
    for (uint64_t i = 0; i <= w.high - w.low; i++) {
        if (more && w.index == (w.back ? from - i : from + i)) {
            reply_bulk(x->reply, w.text);
            more = array_next(&w);
        } else {
            reply_null(x->reply);
        }
    }
}

static bool parse_scan(struct exec *x, int64_t *limit)
{
    *limit = INT64_MAX;
    if (x->argc == 4) return true;
    if (x->argc != 6) {
        exec_reply_arity(x);
        return false;
    }
    return bytes_is(x->argv[4], "LIMIT") ? array__arg_limit(x, 5, limit)
                                         : exec_refuse(x, ERR_SYNTAX);
}

void array__run_scan(struct exec *x)
{
    struct array *a;
    uint64_t from, to;
    int64_t limit, count = 0;
    if (!parse_range(x, &from, &to) || !parse_scan(x, &limit) || !array__read(x, &a)) return;
    struct reply_later later = reply_later(x->reply, '*');
    for (struct array_walk w = array_walk(a, from, to); count < limit && array_next(&w); count++) {
        reply_array(x->reply, 2);
        array__reply_index(x->reply, w.index);
        reply_bulk(x->reply, w.text);
    }
    reply_later_done(x->reply, later, count);
}

void array__run_lastitems(struct exec *x)
{
    struct array *a = NULL;
    int64_t wanted;
    if (!exec_arg_range(x, 2, INT64_MIN, INT64_MAX, "ERR invalid COUNT", &wanted)) return;
    if (wanted > 0 && x->argc > 3 && (x->argc > 4 || !bytes_is(x->argv[3], "REV"))) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (wanted > 0 && !array__read(x, &a)) return;
    uint64_t count = a != NULL ? lower((uint64_t)wanted, a->count) : 0, len = array_len(a);
    reply_array(x->reply, (int64_t)count);
    for (uint64_t i = 0; i < count; i++) {
        uint64_t age = x->argc > 3 ? i : count - 1 - i;
        reply_element(x->reply, a, age < a->next ? a->next - 1 - age : len - 1 - (age - a->next));
    }
}

/* ---- Statistics. */

void array__run_len(struct exec *x)
{
    struct array *a;
    if (array__read(x, &a)) array__reply_index(x->reply, array_len(a));
}

void array__run_count(struct exec *x)
{
    struct array *a;
    if (array__read(x, &a)) array__reply_index(x->reply, a != NULL ? a->count : 0);
}

void array__run_next(struct exec *x)
{
    struct array *a;
    if (!array__read(x, &a)) return;
    if (a != NULL && a->next > ARRAY_INDEX_MAX)
        reply_null(x->reply);
    else
        array__reply_index(x->reply, a != NULL ? a->next : 0);
}

static void reply_figure(struct reply *r, const char *name, uint64_t figure)
{
    reply_bulk_text(r, name);
    array__reply_index(r, figure);
}

static void reply_mean(struct reply *r, const char *name, uint64_t sum, uint64_t count)
{
    reply_bulk_text(r, name);
    reply_double(r, count > 0 ? (double)sum / (double)count : 0);
}

/* Replies under the names that Redis's clients know. A slice counts as dense when more than half of
 * its indexes are used. */
static void reply_slices(struct reply *r, const struct array *a)
{
    uint64_t slices[2] = {0}, room[2] = {0}, elements[2] = {0};
    for (struct idtree_cursor c = idtree_from(&a->slices, STREAM_ID_MIN); c.leaf != NULL;
         idtree_step(&c, false)) {
        const struct array_slice *s = idtree_at(c)->item;
        uint32_t count = (uint32_t)__builtin_popcountll(s->used);
        bool dense = count > ARRAY_SLICE / 2;
        slices[dense]++;
        room[dense] += s->cap;
        elements[dense] += count;
    }
    reply_figure(r, "dense-slices", slices[true]);
    reply_figure(r, "sparse-slices", slices[false]);
    reply_mean(r, "avg-dense-size", room[true], slices[true]);
    reply_mean(r, "avg-dense-fill", elements[true], room[true]);
    reply_mean(r, "avg-sparse-size", room[false], slices[false]);
}

void array__run_info(struct exec *x)
{
    struct array *a;
    if (x->argc > 3 || (x->argc == 3 && !bytes_is(x->argv[2], "FULL"))) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if (!array__read(x, &a)) return;
    if (a == NULL) {
        reply_error(x->reply, "ERR no such key");
        return;
    }
    reply_map(x->reply, x->argc == 3 ? 12 : 7);
    reply_figure(x->reply, "count", a->count);
    reply_figure(x->reply, "len", array_len(a));
    reply_figure(x->reply, "next-insert-index", a->next > ARRAY_INDEX_MAX ? 0 : a->next);
    reply_figure(x->reply, "slices", a->slices.count);
    reply_figure(x->reply, "directory-size", a->slices.count);
    reply_figure(x->reply, "super-dir-entries", 0);
    reply_figure(x->reply, "slice-size", ARRAY_SLICE);
    if (x->argc == 3) reply_slices(x->reply, a);
}

/* ---- AROP */

enum operation { SUM, LEAST, GREATEST, AND, OR, XOR, MATCH, USED };

static bool parse_number(struct bytes text, long double *out)
{
    int64_t whole;
    if (!num_parse_i64(text, &whole)) return num_parse_ldouble(text, out);
    *out = (long double)whole;
    return true;
}

static void reply_arithmetic(struct reply *r, struct array_walk *w, enum operation op)
{
    long double result = 0, number;
    bool any = false;
    while (array_next(w)) {
        if (!parse_number(w->text, &number)) continue;
        if (op == SUM && any)
            result += number;
        else if (!any || (op == LEAST ? number < result : number > result))
            result = number;
        any = true;
    }
    char text[64];
    if (any)
        reply_bulk(r, bytes_view(text, (size_t)snprintf(text, sizeof text, "%.17Lg", result)));
    else
        reply_null(r);
}

static void reply_bitwise(struct reply *r, struct array_walk *w, enum operation op)
{
    int64_t result = op == AND ? -1 : 0;
    long double number;
    bool any = false;
    while (array_next(w)) {
        if (!parse_number(w->text, &number) || !(number >= -0x1p63L && number < 0x1p63L)) continue;
        int64_t bits = (int64_t)number;
        result = op == AND ? result & bits : op == OR ? result | bits : result ^ bits;
        any = true;
    }
    if (any)
        reply_i64(r, result);
    else
        reply_null(r);
}

static bool parse_operation(struct exec *x, enum operation *out)
{
    static const char *const names[] = {"SUM", "MIN", "MAX", "AND", "OR", "XOR", "MATCH", "USED"};
    for (*out = SUM; !bytes_is(x->argv[4], names[*out]); ++*out)
        if (*out == USED) return exec_refuse(x, "ERR unknown operation");
    if (*out == MATCH) return x->argc == 6 || exec_refuse(x, "ERR MATCH requires a value argument");
    if (x->argc != 5) exec_reply_arity(x);
    return x->argc == 5;
}

void array__run_op(struct exec *x)
{
    struct array *a;
    enum operation op;
    uint64_t from, to, count = 0;
    if (!parse_range(x, &from, &to) || !parse_operation(x, &op) || !array__read(x, &a)) return;
    struct array_walk w = array_walk(a, lower(from, to), higher(from, to));
    if (op <= GREATEST) {
        reply_arithmetic(x->reply, &w, op);
    } else if (op <= XOR) {
        reply_bitwise(x->reply, &w, op);
    } else {
        while (array_next(&w))
            count += op == USED || bytes_equal(w.text, x->argv[5]);
        array__reply_index(x->reply, count);
    }
}
