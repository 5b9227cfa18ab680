/* SORT orders the elements of a list, set or sorted set by their own values, or by those of other
 * keys, which BY and GET name with a pattern. Those keys may be on any shard, so with such a
 * pattern the command holds all shards (any_key in spec.h). */
#include "shard/cmd/sort.h"

#include <math.h>
#include <stdlib.h>

#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/store.h"
#include "shard/exec/foreign.h"
#include "shard/exec/loads.h"
#include "shard/exec/meter.h"
#include "shard/exec/shard.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/zset.h"

struct sort {
    struct exec *x;
    /* The pattern of BY. If its data is NULL, the elements themselves are compared. */
    struct bytes by;
    /* Skip sorting, because the BY pattern names the same key for all elements. */
    bool as_they_come;
    bool alpha, descending;
    int64_t offset, count; /* A negative count means all elements. */
    uint32_t first_get,
        gets; /* The number of GET options, and the index in argv from which to look for them. */
    uint32_t store_arg;
    /* Set only while sort_look_ahead() collects the keys that SORT will read. */
    struct sort_ahead *ahead;
    bool lacks_memory; /* A pattern has named an offloaded value that could not be loaded. */
};

#define LOOK_BYTES 256u
#define FREE_GETS 32u
#define FREE_PATTERN_BYTES 4096u
#define GET_STEPS 24u

struct item {
    struct bytes element;
    union {
        double number;
        /* The text to compare under ALPHA. Its data is NULL if the key is missing. */
        struct bytes text;
    };
    int64_t place; /* Under ALPHA, this orders equal texts before their elements do. */
};

/* ---- arguments */

/* Returns how many arguments the option at argv[i] takes, and sets *what_out to its first
 * letter. */
static uint32_t option_args(const struct bytes *argv, uint32_t argc, uint32_t i, char *what_out)
{
    static const struct {
        const char *name;
        uint32_t args;
    } options[] = {{"LIMIT", 2}, {"BY", 1}, {"GET", 1}, {"STORE", 1}};
    for (size_t k = 0; k < COUNT_OF(options); k++) {
        if (!bytes_is(argv[i], options[k].name) || i + options[k].args >= argc) continue;
        *what_out = options[k].name[0];
        return options[k].args;
    }
    *what_out = 0;
    return 0;
}

static uint32_t find_keys(const struct bytes *argv, uint32_t argc, uint32_t *positions_out)
{
    uint32_t n = 0;
    char what;
    if (argc > 1) positions_out[n++] = 1;
    for (uint32_t i = 2; i < argc; i++) {
        uint32_t args = option_args(argv, argc, i, &what);
        if (what == 'S') {
            positions_out[1] = i + 1; /* If STORE is repeated, the last one wins. */
            n = 2;
        }
        i += args;
    }
    return n;
}

static uint32_t find_one_key(const struct bytes *argv, uint32_t argc, uint32_t *positions_out)
{
    (void)argv;
    positions_out[0] = 1;
    return argc > 1;
}

bool sort_is_pattern(struct bytes text)
{
    return text.len > 0 && memchr(text.data, '*', text.len) != NULL;
}

/* Returns true if the pattern's keys may be in another slot than `key`. A {tag} before the star
 * fixes their slot. */
static bool is_elsewhere(struct bytes pattern, struct bytes key)
{
    const uint8_t *star = memchr(pattern.data, '*', pattern.len);
    struct bytes before = bytes_view(pattern.data, (size_t)(star - pattern.data));
    const uint8_t *open = before.len > 0 ? memchr(before.data, '{', before.len) : NULL;
    const uint8_t *close = open != NULL ? memchr(open, '}', (size_t)(star - open)) : NULL;
    return close == NULL || close == open + 1 || slot_of_key(before) != slot_of_key(key);
}

static bool any_key(const struct bytes *argv, uint32_t argc)
{
    char what;
    for (uint32_t i = 2; i < argc; i++) {
        uint32_t args = option_args(argv, argc, i, &what);
        if ((what == 'B' || what == 'G') && sort_is_pattern(argv[i + 1]) &&
            is_elsewhere(argv[i + 1], argv[1]))
            return true;
        i += args;
    }
    return false;
}

static bool parse_option(struct sort *s, uint32_t i, char what, bool stores)
{
    struct exec *x = s->x;
    switch (what) {
    case 'L':
        return exec_arg_i64(x, i + 1, &s->offset) && exec_arg_i64(x, i + 2, &s->count);
    case 'B':
        s->by = x->argv[i + 1];
        s->as_they_come = !sort_is_pattern(s->by);
        return true;
    case 'G':
        if (s->gets++ == 0) s->first_get = i;
        return true;
    case 'S':
        s->store_arg = i + 1;
        if (stores) return true;
    }
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

/* Returns false after an error reply. */
static bool parse(struct sort *s, bool stores)
{
    struct exec *x = s->x;
    for (uint32_t i = 2; i < x->argc; i++) {
        char what;
        uint32_t args = option_args(x->argv, x->argc, i, &what);
        if (what == 0 && bytes_is(x->argv[i], "ASC"))
            s->descending = false;
        else if (what == 0 && bytes_is(x->argv[i], "DESC"))
            s->descending = true;
        else if (what == 0 && bytes_is(x->argv[i], "ALPHA"))
            s->alpha = true;
        else if (!parse_option(s, i, what, stores))
            return false;
        i += args;
    }
    return true;
}

/* ---- values that a pattern names */

static struct bytes copy(struct exec *x, struct bytes v)
{
    uint8_t *own = arena_alloc(x->scratch, v.len + 1);
    if (v.len > 0) memcpy(own, v.data, v.len);
    return bytes_view(own, v.len);
}

/* An arrow names a field only after the star. */
struct bytes sort_name_of(struct exec *x, struct bytes pattern, struct bytes element,
                          struct bytes *field_out)
{
    const uint8_t *star = memchr(pattern.data, '*', pattern.len), *end = pattern.data + pattern.len;
    size_t before = (size_t)(star - pattern.data);
    *field_out = bytes_view(NULL, 0);
    for (const uint8_t *p = star + 1; p + 2 < end; p++) {
        if (p[0] != '-' || p[1] != '>') continue;
        *field_out = bytes_view(p + 2, (size_t)(end - p - 2));
        end = p;
        break;
    }
    size_t after = (size_t)(end - star - 1);
    uint8_t *name = arena_alloc(x->scratch, before + element.len + after + 1);
    memcpy(name, pattern.data, before);
    if (element.len > 0) memcpy(name + before, element.data, element.len);
    memcpy(name + before + element.len, star + 1, after);
    return bytes_view(name, before + element.len + after);
}

/* Looks up the value that a pattern names, and returns false if there is none. The view points into
 * tmp, or lasts until something changes. */
static bool value_of(struct sort *s, struct bytes pattern, struct bytes element,
                     char tmp[NUM_I64_TEXT_MAX], struct bytes *out)
{
    struct exec *x = s->x;
    struct bytes field;
    *out = element;
    if (bytes_equal(pattern, BYTES_LIT("#"))) return true;
    if (!sort_is_pattern(pattern)) return false;
    struct arena_mark mark = arena_mark(x->scratch);
    struct bytes name = sort_name_of(x, pattern, element, &field);
    if (s->ahead == NULL && (s->lacks_memory || !exec_afford_load(x, name))) {
        s->lacks_memory = true;
        arena_rewind(x->scratch, mark);
        return false;
    }
    const void *last_event = x->events != NULL ? x->events_tail : NULL;
    const struct record *r = s->ahead != NULL ? s->ahead->peek(s->ahead, name) : exec_read(x, name);
    if (s->ahead == NULL && (x->events == NULL || x->events_tail == last_event))
        arena_rewind(x->scratch, mark);
    if (r == NULL) return false;
    if (field.data != NULL)
        return record_type(r) == VALUE_HASH && hash_get(r, field, tmp, out) &&
               !hash_is_expired(r, field, x->now_ms);
    if (record_type(r) != VALUE_STRING) return false;
    *out = str_view(r, tmp);
    return true;
}

/* ---- Collecting the elements. */

struct items {
    struct exec *x;
    struct item *at;
    uint64_t count, room;
};

/* Adds an element. Returns false if enough have been collected. */
static bool add(struct items *to, struct bytes element, const char *tmp)
{
    if (to->count == to->room) return false;
    if (element.data == (const uint8_t *)tmp) element = copy(to->x, element);
    to->at[to->count++].element = element;
    return true;
}

static void take_list(struct items *to, const struct record *r, uint64_t first, bool descending)
{
    struct list_iter it;
    struct bytes v;
    char tmp[NUM_I64_TEXT_MAX];
    int64_t from = descending ? -1 - (int64_t)first : (int64_t)first;
    if (!list_iter_start(r, from, descending ? -1 : 1, &it)) return;
    while (list_iter_next(&it, tmp, &v) && add(to, v, tmp)) {
    }
}

static void take_set(struct items *to, const struct record *r, uint64_t first)
{
    struct set_iter it;
    struct bytes v;
    char tmp[NUM_I64_TEXT_MAX];
    set_iter_start(r, &it);
    while (set_iter_next(&it, tmp, &v))
        if (first > 0)
            first--;
        else if (!add(to, v, tmp))
            return;
}

static void take_zset(struct items *to, const struct record *r, uint64_t first, bool descending)
{
    struct zset_iter it;
    struct bytes v;
    double score;
    char tmp[NUM_I64_TEXT_MAX];
    zset_iter_start(r, descending ? zset_len(r) - 1 - first : first, descending ? -1 : 1, &it);
    while (zset_iter_next(&it, tmp, &v, &score) && add(to, v, tmp)) {
    }
}

/* Returns how many of `count` elements LIMIT keeps, and sets *first_out to the index of the
 * first. */
static uint64_t window(const struct sort *s, uint64_t count, uint64_t *first_out)
{
    *first_out = s->offset > 0 ? (uint64_t)s->offset : 0;
    if (*first_out >= count) return 0;
    count -= *first_out;
    return s->count >= 0 && (uint64_t)s->count < count ? (uint64_t)s->count : count;
}

static void take(const struct sort *s, struct items *to, const struct record *r)
{
    uint64_t first = 0;
    to->room = r == NULL ? 0 : value_len(r);
    if (s->as_they_come) to->room = window(s, to->room, &first);
    if (to->room == 0) return;
    to->at = arena_alloc(to->x->scratch, to->room * sizeof *to->at);
    bool descending = s->as_they_come && s->descending;
    if (record_type(r) == VALUE_LIST)
        take_list(to, r, first, descending);
    else if (record_type(r) == VALUE_SET)
        take_set(to, r, first);
    else
        take_zset(to, r, first, descending);
}

/* ---- Sorting the elements. */

/* Returns false if the text is not a number. A SORT … STORE from Redis 7.0 or 8.0 must give the
 * same list here, so it reads numbers as strtod() does, like those versions. */
static bool to_number(struct exec *x, struct bytes text, double *out)
{
    if (likely(num_parse_double(text, out))) return true;
    if (!exec_is_foreign(x)) return false;
    char *end, *own = arena_alloc(x->scratch, text.len + 1);
    if (text.len > 0) memcpy(own, text.data, text.len);
    own[text.len] = 0;
    *out = strtod(own, &end);
    return *end == 0 && !isnan(*out);
}

/* Makes an item sort by `v`, whose data is NULL for a missing value. Returns false after an error
 * reply. */
static bool set_weight(const struct sort *s, struct item *item, struct bytes v)
{
    if (s->alpha) {
        item->text = v;
    } else if (v.data == NULL) {
        item->number = 0;
    } else if (!to_number(s->x, v, &item->number)) {
        reply_error(s->x->reply, "ERR One or more scores can't be converted into double");
        return false;
    }
    return true;
}

/* Finds the value by which each item is sorted. Returns false after an error reply. */
static bool weigh(struct sort *s, struct items *items)
{
    for (uint64_t i = 0; i < items->count; i++) {
        struct item *item = &items->at[i];
        struct bytes v = item->element;
        char tmp[NUM_I64_TEXT_MAX];
        if (s->by.data != NULL && !value_of(s, s->by, item->element, tmp, &v))
            v = bytes_view(NULL, 0);
        if (s->alpha && v.data == (const uint8_t *)tmp) v = copy(s->x, v);
        if (!set_weight(s, item, v)) return false;
    }
    return true;
}

/* Ties are broken by the elements, so that the order is always the same. */
static int by_number(const void *a, const void *b)
{
    const struct item *x = a, *y = b;
    if (x->number != y->number) return x->number < y->number ? -1 : 1;
    return bytes_compare(x->element, y->element);
}

static int by_text(const void *a, const void *b)
{
    const struct item *x = a, *y = b;
    if ((x->text.data == NULL) != (y->text.data == NULL)) return x->text.data == NULL ? -1 : 1;
    int by = bytes_compare(x->text, y->text);
    if (by == 0) by = (x->place > y->place) - (x->place < y->place);
    return by != 0 ? by : bytes_compare(x->element, y->element);
}

static void turn(struct items *items)
{
    for (uint64_t i = 0, k = items->count; i + 1 < k; i++) {
        struct item t = items->at[i];
        items->at[i] = items->at[--k];
        items->at[k] = t;
    }
}

/* Sorts the items by their values, and keeps those that LIMIT selects. */
static void arrange(const struct sort *s, struct items *items)
{
    uint64_t first;
    if (items->count == 0) return;
    /* Equal texts are ordered by their elements. Redis leaves them in the order of the value, also
     * with DESC, so a command from its log does that too. */
    int64_t step = !exec_is_foreign(s->x) ? 0 : s->descending ? -1 : 1;
    for (uint64_t i = 0; s->alpha && i < items->count; i++)
        items->at[i].place = step * (int64_t)i;
    qsort(items->at, items->count, sizeof *items->at, s->alpha ? by_text : by_number);
    if (s->descending) turn(items);
    items->count = window(s, items->count, &first);
    if (items->count > 0) items->at += first;
}

/* ---- The result: the elements, or the values that GET names for each. */

/* Returns the index in argv of the next GET's pattern, from i on. */
static uint32_t next_get(const struct exec *x, uint32_t i)
{
    char what;
    for (;; i++) {
        uint32_t args = option_args(x->argv, x->argc, i, &what);
        if (what == 'G') return i + 1;
        i += args;
    }
}

struct sink {
    struct exec *x;
    struct bytes *kept; /* The values to store, or NULL if they are sent as the reply. */
    uint64_t count;
};

static void put(struct sink *to, bool there, struct bytes v, const char *tmp)
{
    if (to->kept != NULL)
        to->kept[to->count++] = !there                           ? bytes_view("", 0)
                                : v.data == (const uint8_t *)tmp ? copy(to->x, v)
                                                                 : v;
    else if (there)
        reply_bulk(to->x->reply, v);
    else
        reply_null(to->x->reply);
}

static void put_item(struct sort *s, struct sink *to, const struct item *item)
{
    if (s->gets == 0) {
        put(to, true, item->element, NULL);
        return;
    }
    for (uint32_t n = 0, i = s->first_get; n < s->gets; n++) {
        char tmp[NUM_I64_TEXT_MAX];
        struct bytes v;
        uint32_t pattern = next_get(to->x, i);
        bool there = value_of(s, to->x->argv[pattern], item->element, tmp, &v);
        put(to, there, v, tmp);
        i = pattern + 1;
    }
}

/* Builds the list to store. Returns NULL if memory runs out. */
static struct record *build(struct bytes key, const struct sink *from)
{
    struct record *fresh = list_try_new(key, -1);
    for (uint64_t i = 0; fresh != NULL && i < from->count; i++) {
        if (list_try_push(&fresh, LIST_TAIL, from->kept[i])) continue;
        record_free(fresh);
        fresh = NULL;
    }
    return fresh;
}

/* Checks that the list to be stored fits the work budget. It can be huge, because GET can name one
 * large value for every element. */
static bool has_room_for(struct exec *x, const struct sink *kept)
{
    size_t bytes = 0;
    for (uint64_t i = 0; i < kept->count; i++)
        bytes += kept->kept[i].len;
    if (exec_take_memory(x, bytes)) return true;
    reply_error(x->reply, ERR_BUDGET);
    return false;
}

static void answer(struct sort *s, const struct items *items)
{
    struct exec *x = s->x;
    struct sink to = {.x = x};
    uint64_t count = items->count * (s->gets > 0 ? s->gets : 1);
    x->reply->may_refuse = s->store_arg == 0;
    if (s->store_arg == 0)
        reply_array(x->reply, (int64_t)count);
    else
        to.kept = arena_alloc(x->scratch, (count + 1) * sizeof *to.kept);
    for (uint64_t i = 0; i < items->count; i++)
        put_item(s, &to, &items->at[i]);
    if (s->lacks_memory) {
        if (!x->reply->muted) x->reply->out->len = x->reply->start;
        reply_error(x->reply, ERR_BUDGET);
        return;
    }
    if (s->store_arg == 0 || (s->gets > 0 && !has_room_for(x, &to))) return;
    struct bytes key = x->argv[s->store_arg];
    /* This must come last, because reading other keys has switched to their shards. */
    exec_build_for(x, key);
    store_result(x, key, build(key, &to), NOTIFY_LIST, "sortstore");
}

static bool is_sortable(const struct record *r)
{
    enum value_type t = r == NULL ? VALUE_LIST : record_type(r);
    return t == VALUE_LIST || t == VALUE_SET || t == VALUE_ZSET;
}

/* A set has no order, so it is sorted if the result is stored or a script could depend on it. */
static void give_set_an_order(struct sort *s, const struct record *r)
{
    if (!s->as_they_come || r == NULL || record_type(r) != VALUE_SET) return;
    if (s->store_arg == 0 && !s->x->in_script) return;
    s->as_they_come = false;
    s->alpha = true;
    s->by = bytes_view(NULL, 0);
}

/* Returns the work to charge for building a key name from each BY and GET pattern for each element.
 * A few patterns of usual length are free. */
static uint64_t pattern_steps(const struct sort *s, const struct record *r)
{
    uint64_t bytes = s->by.len, first, len = r != NULL ? value_len(r) : 0;
    for (uint32_t n = 0, i = s->first_get; n < s->gets; n++, i++) {
        i = next_get(s->x, i);
        bytes += s->x->argv[i].len;
    }
    uint64_t steps =
        bytes > FREE_PATTERN_BYTES ? COPY_STEPS(len * (bytes - FREE_PATTERN_BYTES)) : 0;
    if (r == NULL || s->gets <= FREE_GETS) return steps;
    return steps + (s->gets - FREE_GETS) *
                       (GET_STEPS * window(s, len, &first) + COPY_STEPS(value_bytes(r)) / 16);
}

static void sort(struct exec *x)
{
    struct sort s = {.x = x, .count = -1};
    if (!parse(&s, !(x->spec->flags & CMD_READONLY))) return;
    const struct record *r = exec_read(x, x->argv[1]);
    if (!is_sortable(r)) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return;
    }
    if (!exec_spend(x, pattern_steps(&s, r))) {
        reply_error(x->reply, ERR_STEPS);
        return;
    }
    struct items items = {.x = x};
    give_set_an_order(&s, r);
    take(&s, &items, r);
    if (!s.as_they_come) {
        if (!weigh(&s, &items)) return;
        arrange(&s, &items);
    }
    answer(&s, &items);
}

/* ---- Finding the keys that a SORT will read */

bool sort_has_patterns(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc)
{
    for (uint32_t i = 2, args; spec->any_key == any_key && i < argc; i += 1 + args) {
        char what;
        args = option_args(argv, argc, i, &what);
        if ((what == 'B' || what == 'G') && sort_is_pattern(argv[i + 1])) return true;
    }
    return false;
}

/* The caller keeps each name that it is shown. This runs before the command, and so outside the veto. */
static bool has_room_to_look(const struct sort *s, const struct record *r)
{
    if (r == NULL) return true;
    uint64_t bytes = (value_len(r) * LOOK_BYTES + 3 * value_bytes(r)) * (s->gets + 1);
    return bytes < WORK_STEP_BYTES ||
           (!account_must_stop(work_memory_for(s->x->argv[1]).tenant, bytes) &&
            headroom_has(2 * bytes));
}

static void look_ahead(struct sort *s, const struct record *r)
{
    struct items items = {.x = s->x};
    uint64_t first;
    if (pattern_steps(s, r) > EXEC_STEPS || !has_room_to_look(s, r)) return;
    give_set_an_order(s, r);
    take(s, &items, r);
    if (!s->as_they_come && !weigh(s, &items)) return;
    if (!s->as_they_come && s->gets > 0 && window(s, items.count, &first) < items.count) {
        s->ahead->is_unfinished = s->ahead->has_missed;
        if (s->ahead->is_unfinished) return;
        arrange(s, &items);
    }
    for (uint32_t n = 0, i = s->first_get; n < s->gets; n++, i++) {
        char tmp[NUM_I64_TEXT_MAX];
        struct bytes v;
        i = next_get(s->x, i);
        for (uint64_t k = 0; k < items.count; k++)
            (void)value_of(s, s->x->argv[i], items.at[k].element, tmp, &v);
    }
}

void sort_look_ahead(const struct bytes *argv, uint32_t argc, const struct record *r,
                     struct sort_ahead *ahead)
{
    struct buf errors = {.tag = MEM_REPLY};
    struct reply unsent = {.out = &errors, .proto = 2};
    struct exec x = {.argv = argv,
                     .argc = argc,
                     .reply = &unsent,
                     .scratch = ahead->arena,
                     .now_ms = ahead->now_ms};
    struct sort s = {.x = &x, .count = -1, .ahead = ahead};
    if (is_sortable(r) && parse(&s, true)) look_ahead(&s, r);
    buf_free(&errors);
}

/* ---- The steps of a SORT whose keys are on several nodes */

bool sort_plan(struct exec *x, struct sort_plan *out)
{
    struct sort s = {.x = x, .count = -1};
    if (!parse(&s, x->spec->flags & CMD_WRITE)) return false;
    struct bytes *argv = arena_alloc(x->scratch, (x->argc + 2) * sizeof *argv);
    struct bytes *gets = arena_alloc(x->scratch, (s.gets + 1) * sizeof *gets);
    *out = (struct sort_plan){.argv = argv, .gets = gets};
    if (!s.as_they_come) out->by = s.by;
    if (s.store_arg != 0) out->store = x->argv[s.store_arg];
    argv[out->argc++] = BYTES_LIT("SORT_RO");
    argv[out->argc++] = x->argv[1];
    if (s.by.data != NULL) {
        argv[out->argc++] = BYTES_LIT("BY");
        argv[out->argc++] = BYTES_LIT("-");
    }
    for (uint32_t i = 2, args; i < x->argc; i += 1 + args) {
        char what;
        args = option_args(x->argv, x->argc, i, &what);
        if (what == 'G') gets[out->gets_count++] = x->argv[i + 1];
        for (uint32_t k = 0; out->by.data == NULL && (what == 0 || what == 'L') && k <= args; k++)
            argv[out->argc++] = x->argv[i + k];
    }
    if (s.gets == 0) gets[out->gets_count++] = BYTES_LIT("#");
    return true;
}

bool sort_by_values(struct exec *x, struct bytes *elements, const struct bytes *values,
                    uint64_t *count)
{
    struct sort s = {.x = x, .count = -1};
    struct items items = {.at = arena_alloc(x->scratch, (*count + 1) * sizeof *items.at),
                          .count = *count};
    if (!parse(&s, true)) return false;
    for (uint64_t i = 0; i < items.count; i++) {
        items.at[i].element = elements[i];
        if (!set_weight(&s, &items.at[i], values[i])) return false;
    }
    arrange(&s, &items);
    for (*count = 0; *count < items.count; ++*count)
        elements[*count] = items.at[*count].element;
    return true;
}

/* Short elements take fifty times their memory here, so it is under the veto for every client. */
static void run_sort(struct exec *x)
{
    exec_run_under_veto(x, sort);
}

/* ---- Command specs. */

#define SORTS                                                                                      \
    .keys = {1, 1, 1}, .spread = SPREAD_KEY, .any_key = any_key,                                   \
    .acl = ACL_LIST | ACL_SET | ACL_SORTEDSET | ACL_DANGEROUS, .group = "generic"

// clang-format off
static const struct cmd_key_spec sort_specs[] = {
    {.flags = KEY_RO | KEY_ACCESS, .begin_index = 1, .step = 1},
    {.flags = KEY_RO | KEY_ACCESS, .notes = "Keys that the patterns of BY and GET name."},
    {.flags = KEY_OW | KEY_UPDATE, .notes = "What STORE names."},
};
static const struct cmd_spec rows[] = {
    {.name = "SORT", .run = run_sort, .arity = -2, .flags = CMD_WRITE | CMD_DENYOOM | CMD_MOVABLE_KEYS, SORTS, .find_keys = find_keys,
     .key_specs = sort_specs, .key_specs_count = 3, .since = "1.0.0", .preset = PRESET_DATA, .workspace = IN_WS_SORT, .rights = NEEDS_SORT,
     .complexity = "O(N+M*log(M)), N the number of elements, M of those returned",
     .summary = "Sorts the elements of a list, a set or a sorted set, by themselves or by other keys.",
     .syntax = "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA] [STORE destination]"},
    {.name = "SORT_RO", .run = run_sort, .arity = -2, .flags = CMD_READONLY | CMD_MOVABLE_KEYS, SORTS, .find_keys = find_one_key,
     .key_specs = sort_specs, .key_specs_count = 2, .since = "7.0.0", .preset = PRESET_DATA, .workspace = IN_WS_SORT, .rights = NEEDS_SORT,
     .complexity = "O(N+M*log(M)), N the number of elements, M of those returned",
     .summary = "Sorts like SORT, without the option STORE.",
     .syntax = "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]"},
};
// clang-format on

const struct cmd_table sort_cmds = {.rows = rows, .count = COUNT_OF(rows)};
