/* The commands that update numbers, booleans, strings and arrays in place. They change all matches,
 * even for a legacy path, which replies only with the result of the last match. */
#include <math.h>

#include "engines/json/call.h"
#include "shard/exec/foreign.h"
#include "shard/exec/reply_room.h"

struct update {
    /* Sets the edit and the reply value of one match. A match of the wrong JSON type is left
     * unchanged. Returns false after an error reply. */
    bool (*plan)(struct json_call *c, struct json_match *m, const struct update *u);
    const char *event;
    const char *ending; /* The end of the error for a legacy path that finds nothing to change. */
    json_ref value;
    uint32_t depth; /* The nesting depth of the value. */
    int64_t first, last;
    /* If set, it replies while the document is unchanged. Returns false after an error reply. */
    bool (*reply_first)(const struct json_call *c, const struct json_match *last);
};

static bool plan_insert(struct json_call *c, struct json_match *m, const struct update *u);

/* Recreates a missing key when a command imported from Redis inserts into its root array. JSON.DEL
 * had emptied the array: Moon deleted the key, but the source kept it. */
static bool refill(struct json_call *c, const struct update *u, const struct json_match **last_out)
{
    if (u->plan != plan_insert || c->path.first != NULL || !exec_is_foreign(c->x))
        return exec_refuse(c->x, JSON_NO_KEY);
    struct json_match *m = arena_alloc(c->x->scratch, sizeof *m);
    *m = (struct json_match){.edit = {.verb = EDIT_SET, .place = BYTES_LIT(""), .value = u->value},
                             .answer = json__integer(c->x, json_count(u->value))};
    *last_out = c->matches = m;
    c->count = 1;
    return json__check_depth(c, u->depth) && json__add_edit(c, &m->edit) &&
           json__commit(c, u->event, 0);
}

/* Runs the update on all matches. *last_out is the last match that produced a reply value. */
static bool apply(struct json_call *c, const struct update *u, const struct json_match **last_out)
{
    *last_out = NULL;
    if (!json__open(c, c->x->argv[1])) return false;
    if (c->root == NULL) return refill(c, u, last_out);
    if (!json__select(c)) return false;
    for (uint32_t i = 0; i < c->count; i++) {
        if (!u->plan(c, &c->matches[i], u)) return false;
        if (c->matches[i].answer != NULL) *last_out = &c->matches[i];
    }
    if (*last_out == NULL && c->path.is_legacy && u->ending != NULL)
        return json__refuse_path(c, u->ending);
    if (!json__add_edits(c, json__order(c, false))) return false;
    if (u->reply_first != NULL && !u->reply_first(c, *last_out)) return json__give_up(c);
    return json__commit(c, u->event, 0);
}

static void reply_each(const struct json_call *c, void (*reply)(struct exec *x, json_ref v))
{
    reply_array(c->x->reply, c->count);
    for (uint32_t i = 0; i < c->count && !c->x->reply->errored; i++) {
        if (c->matches[i].answer != NULL)
            reply(c->x, c->matches[i].answer);
        else
            reply_null(c->x->reply);
    }
}

static void run(struct json_call *c, const struct update *u,
                void (*reply)(struct exec *x, json_ref v))
{
    const struct json_match *last;
    if (!apply(c, u, &last)) return;
    if (c->path.is_legacy)
        reply(c->x, last->answer);
    else
        reply_each(c, reply);
}

static void reply_text(struct exec *x, json_ref v)
{
    (void)json__reply_text(x, v);
}

static bool begin(struct json_call *c, struct exec *x, uint32_t argc_max)
{
    if (x->argc > argc_max) exec_reply_arity(x);
    return x->argc <= argc_max && json__begin(c, x, 2);
}

static bool set_to(struct json_match *m, json_ref v)
{
    m->edit.verb = EDIT_SET;
    m->edit.value = m->answer = v;
    return true;
}

/* ---- JSON.CLEAR and JSON.TOGGLE */

void json__run_clear(struct exec *x)
{
    static const uint8_t zero[] = {TAG_SMALL}, array[] = {TAG_ARRAY, 1, 0},
                         object[] = {TAG_OBJECT, 1, 0};
    struct json_call c;
    if (!begin(&c, x, 3) || !json__open(&c, x->argv[1]) ||
        !(c.root != NULL ? json__select(&c) : exec_refuse(x, JSON_NO_KEY)))
        return;
    for (uint32_t i = 0; i < c.count; i++) {
        struct json_match *m = &c.matches[i];
        if (json_is_number(m->value) && json_number(m->value) != 0) (void)set_to(m, zero);
        if (json_is_container(m->value) && json_count(m->value) > 0)
            (void)set_to(m, json_kind(m->value) == KIND_ARRAY ? array : object);
    }
    struct json_order order = json__order(&c, true);
    if (json__add_edits(&c, order) && json__commit(&c, "json.clear", 0))
        reply_i64(x->reply, order.count);
}

static bool plan_toggle(struct json_call *c, struct json_match *m, const struct update *u)
{
    static const uint8_t truths[] = {TAG_FALSE, TAG_TRUE};
    (void)c;
    (void)u;
    return json_kind(m->value) != KIND_BOOLEAN || set_to(m, &truths[*m->value == TAG_FALSE]);
}

static void reply_bit(struct exec *x, json_ref v)
{
    reply_i64(x->reply, *v == TAG_TRUE);
}

void json__run_toggle(struct exec *x)
{
    static const struct update u = {plan_toggle, "json.toggle", .ending = " or not a bool"};
    struct json_call c;
    if (begin(&c, x, 3)) run(&c, &u, c.path.is_legacy ? reply_text : reply_bit);
}

/* ---- numbers */

enum { ADD, MULTIPLY, RAISE };

static bool power_overflows(int64_t base, int64_t exponent, int64_t *out)
{
    for (*out = 1; exponent > 0; exponent >>= 1) {
        if ((exponent & 1) && __builtin_mul_overflow(*out, base, out)) return true;
        if (exponent > 1 && __builtin_mul_overflow(base, base, &base)) return true;
    }
    return false;
}

/* Like json_integer_of(), but also accepts unsigned integers up to 2^64 - 1. */
static bool wide_integer_of(json_ref v, __int128 *out)
{
    int64_t integer;
    bool is_signed = json_integer_of(v, &integer);
    *out = is_signed ? (__int128)integer : *v == TAG_UNSIGNED ? (__int128)load64(v + 1) : 0;
    return is_signed || *v == TAG_UNSIGNED;
}

/* Adds or multiplies in 128 bits, for when a or b is above INT64_MAX. */
static bool plan_wide(struct json_call *c, struct json_match *m, __int128 a, __int128 b, bool adds)
{
    __int128 whole;
    bool overflows =
        adds ? __builtin_add_overflow(a, b, &whole) : __builtin_mul_overflow(a, b, &whole);
    if (overflows || whole < INT64_MIN || whole > UINT64_MAX)
        return exec_refuse(c->x, "ERR numeric overflow");
    if (whole <= INT64_MAX) return set_to(m, json__integer(c->x, (int64_t)whole));
    uint8_t *value = arena_alloc(c->x->scratch, JSON_HEAD_MAX);
    *value = TAG_UNSIGNED;
    store64(value + 1, (uint64_t)whole);
    return set_to(m, value);
}

static bool plan_number(struct json_call *c, struct json_match *m, const struct update *u)
{
    int64_t a, b, whole;
    if (!json_is_number(m->value)) return true;
    if (!json_is_number(u->value)) return exec_refuse(c->x, "ERR bad input number");
    if (json_integer_of(m->value, &a) && json_integer_of(u->value, &b) &&
        (u->first != RAISE || b >= 0)) {
        bool overflows = u->first == ADD        ? __builtin_add_overflow(a, b, &whole)
                         : u->first == MULTIPLY ? __builtin_mul_overflow(a, b, &whole)
                                                : power_overflows(a, b, &whole);
        return overflows ? exec_refuse(c->x, "ERR numeric overflow")
                         : set_to(m, json__integer(c->x, whole));
    }
    __int128 wide_a, wide_b;
    if (u->first != RAISE && wide_integer_of(m->value, &wide_a) &&
        wide_integer_of(u->value, &wide_b))
        return plan_wide(c, m, wide_a, wide_b, u->first == ADD);
    double x = json_number(m->value), y = json_number(u->value);
    double result = u->first == ADD ? x + y : u->first == MULTIPLY ? x * y : pow(x, y);
    if (!isfinite(result)) return exec_refuse(c->x, "ERR result is not a number");
    uint8_t *value = arena_alloc(c->x->scratch, JSON_HEAD_MAX);
    (void)json_put_double(value, result);
    return set_to(m, value);
}

static void reply_numbers_as_text(const struct json_call *c)
{
    static const uint8_t null[] = {TAG_NULL};
    struct buf flat = {.tag = MEM_EXEC};
    size_t opened = json_open(&flat);
    for (uint32_t i = 0; i < c->count; i++)
        json_flatten(&flat, c->matches[i].answer != NULL ? c->matches[i].answer : null);
    json_close(&flat, opened, TAG_ARRAY, c->count);
    reply_text(c->x, flat.data);
    buf_free(&flat);
}

/* RESP3 gets an array of numbers for either kind of path. */
static void calculate(struct exec *x, int operation, const char *event)
{
    const struct json_match *last;
    struct json_parsed by;
    struct json_call c;
    bool is_resp3 = x->reply->proto == 3;
    if (!begin(&c, x, 4) || !json__parse(x, x->argv[3], &by)) return;
    struct update u = {plan_number, event, is_resp3 ? NULL : " or does not contains a number",
                       .value = by.value, .first = operation};
    if (!apply(&c, &u, &last)) return;
    if (is_resp3)
        reply_each(&c, json__reply_number);
    else if (c.path.is_legacy)
        reply_text(x, last->answer);
    else
        reply_numbers_as_text(&c);
}

void json__run_numincrby(struct exec *x)
{
    calculate(x, ADD, "json.numincrby");
}

void json__run_nummultby(struct exec *x)
{
    calculate(x, MULTIPLY, "json.nummultby");
}

void json__run_numpowby(struct exec *x)
{
    calculate(x, RAISE, "json.numpowby");
}

/* ---- strings */

static bool plan_strappend(struct json_call *c, struct json_match *m, const struct update *u)
{
    if (json_kind(m->value) != KIND_STRING) return true;
    if (json_kind(u->value) != KIND_STRING) {
        reply_errorf(c->x->reply,
                     "WRONGTYPE wrong type of path value - expected string but found %s",
                     json_kind_name(json_kind(u->value)));
        return false;
    }
    m->edit.verb = EDIT_APPEND;
    m->edit.value = u->value;
    m->answer =
        json__integer(c->x, (int64_t)(json_string_of(m->value).len + json_string_of(u->value).len));
    return true;
}

void json__run_strappend(struct exec *x)
{
    struct json_parsed more;
    struct json_call c;
    if (!(x->argc == 3 ? json__begin(&c, x, x->argc) : begin(&c, x, 4)) ||
        !json__parse(x, x->argv[x->argc - 1], &more))
        return;
    struct update u = {plan_strappend, "json.strappend", " or not a string", .value = more.value};
    run(&c, &u, json__reply_number);
}

/* ---- arrays */

#define NOT_AN_ARRAY " or not an array"
#define AT_THE_END INT64_MAX

/* Reads the arguments from `first` on as one array. */
static bool read_values(struct exec *x, uint32_t first, struct update *u)
{
    struct buf flat = {.tag = MEM_EXEC};
    struct json_parsed parsed;
    size_t opened = json_open(&flat);
    struct arena_mark mark = arena_mark(x->scratch);
    for (uint32_t i = first; i < x->argc; i++, arena_rewind(x->scratch, mark)) {
        if (!json__parse(x, x->argv[i], &parsed)) {
            buf_free(&flat);
            return false;
        }
        json_flatten(&flat, parsed.value);
        if (parsed.depth >= u->depth) u->depth = parsed.depth + 1;
    }
    json_close(&flat, opened, TAG_ARRAY, x->argc - first);
    u->value = json__keep(x, &flat);
    return true;
}

static bool plan_insert(struct json_call *c, struct json_match *m, const struct update *u)
{
    if (json_kind(m->value) != KIND_ARRAY) return true;
    int64_t count = json_count(m->value);
    int64_t index = u->first == AT_THE_END ? count : u->first < 0 ? u->first + count : u->first;
    if (index < 0 || index > count) return exec_refuse(c->x, "ERR index out of bounds");
    m->edit.verb = index == count ? EDIT_APPEND : EDIT_INSERT;
    m->edit.from = (uint32_t)index;
    m->edit.value = u->value;
    m->answer = json__integer(c->x, count + json_count(u->value));
    return json__check_depth(c, m->depth + u->depth);
}

void json__run_arrappend(struct exec *x)
{
    struct update u = {plan_insert, "json.arrappend", NOT_AN_ARRAY, .first = AT_THE_END};
    struct json_call c;
    if (json__begin(&c, x, 2) && read_values(x, 3, &u)) run(&c, &u, json__reply_number);
}

void json__run_arrinsert(struct exec *x)
{
    struct update u = {plan_insert, "json.arrinsert", .ending = NOT_AN_ARRAY};
    struct json_call c;
    if (!json__begin(&c, x, 2) || !exec_arg_i64(x, 3, &u.first) || !read_values(x, 4, &u)) return;
    u.first -= u.first == AT_THE_END;
    run(&c, &u, json__reply_number);
}

static uint32_t clamp(int64_t index, int64_t count)
{
    if (index < 0) index += count;
    return (uint32_t)(index < 0 ? 0 : index < count ? index : count - 1);
}

/* The result for "nothing was popped". Only its address matters. */
static const uint8_t nothing_popped[] = {TAG_LARGE_ARRAY};

static bool plan_pop(struct json_call *c, struct json_match *m, const struct update *u)
{
    if (json_kind(m->value) != KIND_ARRAY) return true;
    m->answer = nothing_popped;
    if (json_count(m->value) == 0) return true;
    m->edit.verb = EDIT_POP;
    m->edit.from = clamp(u->first, json_count(m->value));
    json_ref element = json_element(m->value, m->edit.from);
    /* Matches may contain each other, so the popped elements together can be far larger than the
     * document. */
    if (m != c->matches && !exec_take_memory(c->x, 3 * json_memory(element)))
        return exec_refuse(c->x, ERR_BUDGET);
    m->answer = element;
    return true;
}

/* FORMAT without a further argument is a legacy path, not the option. */
static enum json_format format_of_pop(const struct exec *x)
{
    return x->argc > 3 && bytes_is(x->argv[2], "FORMAT") ? json__format_of(x->argv[3])
                                                         : FORMAT_NONE;
}

static void reply_popped(struct exec *x, json_ref v)
{
    enum json_format format = format_of_pop(x);
    if (v == nothing_popped)
        reply_null(x->reply);
    else
        (format == FORMAT_EXPAND    ? json__reply_expanded
         : format == FORMAT_EXPAND1 ? json__reply_expanded1
                                    : reply_text)(x, v);
}

#define TEXT_BYTES_PER_BYTE 8u /* The most text for one byte of a stored value. */

/* Returns the length of the value's text, or a bound on it if that is small. */
static size_t text_bytes(json_ref v)
{
    size_t bytes = TEXT_BYTES_PER_BYTE * json_memory(v);
    if (bytes <= SMALL_REPLY_BYTES) return bytes;
    struct buf piece = {.tag = MEM_EXEC};
    uint64_t at[JSON_DEPTH_MAX + 1] = {0};
    bytes = 0;
    for (bool has_more = true; has_more; piece.len = 0) {
        has_more = json_print_piece(&piece, v, at, SMALL_REPLY_BYTES);
        bytes += piece.len;
    }
    buf_free(&piece);
    return bytes;
}

/* An expanded value takes up to twice as much as its text. */
static bool afford_popped(const struct json_call *c)
{
    size_t bytes = 0;
    if (exec_affords_any_reply(c->x, c->key.change.e.record)) return true;
    for (uint32_t i = 0; i < c->count; i++) {
        json_ref v = c->matches[i].answer;
        bytes += reply_bulk_bytes(v != NULL && v != nothing_popped ? text_bytes(v) : 0);
    }
    return exec_afford_reply(c->x, format_of_pop(c->x) == FORMAT_EXPAND ? 2 * bytes : bytes);
}

static bool reply_all_popped(const struct json_call *c, const struct json_match *last)
{
    if (!afford_popped(c)) return false;
    if (c->path.is_legacy)
        reply_popped(c->x, last->answer);
    else
        reply_each(c, reply_popped);
    return !c->x->reply->errored;
}

static const char *refusal_of_format(const struct exec *x)
{
    if (x->argc < 5 || !bytes_is(x->argv[2], "FORMAT")) return NULL;
    if (format_of_pop(x) <= FORMAT_STRING) return JSON_WRONG_FORMAT;
    if (exec_is_foreign(x)) return NULL;
    if (x->reply->proto != 3) return JSON_NEEDS_RESP3;
    return x->argv[4].len > 0 && x->argv[4].data[0] == '$'
               ? NULL
               : "ERR FORMAT takes no legacy path: begin the path with $";
}

void json__run_arrpop(struct exec *x)
{
    struct update u = {plan_pop, "json.arrpop", NOT_AN_ARRAY, .first = -1,
                       .reply_first = reply_all_popped};
    struct json_call c;
    const struct json_match *last;
    uint32_t path = format_of_pop(x) != FORMAT_NONE ? 4 : 2;
    const char *error = refusal_of_format(x);
    if (error != NULL)
        reply_error(x->reply, error);
    else if (x->argc > path + 2)
        exec_reply_arity(x);
    else if (json__begin(&c, x, path) &&
             (x->argc < path + 2 || exec_arg_i64(x, path + 1, &u.first)))
        (void)apply(&c, &u, &last);
}

static bool plan_trim(struct json_call *c, struct json_match *m, const struct update *u)
{
    if (json_kind(m->value) != KIND_ARRAY) return true;
    int64_t count = json_count(m->value);
    if (count > 0 && u->first < count && clamp(u->first, count) <= clamp(u->last, count)) {
        m->edit.from = clamp(u->first, count);
        m->edit.count = clamp(u->last, count) - m->edit.from + 1;
    }
    if (m->edit.count < count) m->edit.verb = EDIT_TRIM;
    m->answer = json__integer(c->x, m->edit.count);
    return true;
}

void json__run_arrtrim(struct exec *x)
{
    struct update u = {plan_trim, "json.arrtrim", .ending = NOT_AN_ARRAY};
    struct json_call c;
    if (begin(&c, x, 5) && exec_arg_i64(x, 3, &u.first) && exec_arg_i64(x, 4, &u.last))
        run(&c, &u, json__reply_number);
}
