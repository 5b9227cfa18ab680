/* Code that the JSON commands share: parsing arguments, finding matches and committing edits. */
#include "engines/json/call.h"

#include <stdlib.h>

#include "shard/base/planted.h"
#include "shard/cmd/store.h"

#define ERR_TOO_LARGE "ERR a JSON document may take at most 512 MB: spread it over several keys"
#define COPIES_BYTES_MAX (64u << 20)
#define ERR_TOO_MANY_COPIES                                                                        \
    "ERR the copies of this value for all matches of the path would take more than 64 MB: use a "  \
    "path with fewer matches, in several commands"
#define QUOTED_MAX 200u
/* One step of path evaluation is charged as this many steps of the command's work meter. */
#define PATH_STEP 4

/* ---- arguments */

bool json__refuse_path(const struct json_call *c, const char *ending)
{
    struct bytes text = c->path_text;
    bool is_dotted = text.len > 0 && text.data[0] == '.';
    if (is_dotted && text.len == 1) text.len = 0;
    reply_errorf(c->x->reply, "ERR Path '%s%.*s' does not exist%s",
                 !c->path.is_legacy ? ""
                 : is_dotted        ? "$"
                                    : "$.",
                 (int)(text.len < QUOTED_MAX ? text.len : QUOTED_MAX), (const char *)text.data,
                 ending);
    return false;
}

static bool refuse_with(struct exec *x, struct buf *why)
{
    reply_errorf(x->reply, "%.*s", (int)why->len, (const char *)why->data);
    buf_free(why);
    return false;
}

bool json__parse(struct exec *x, struct bytes text, struct json_parsed *out)
{
    struct buf why = {.tag = MEM_EXEC};
    *out = json_parse(text, x->scratch);
    if (likely(out->value != NULL)) return true;
    if (out->error == json_no_memory) {
        exec_reply_nomem(x);
        return false;
    }
    buf_addf(&why, "ERR ");
    json_say_error(&why, text, out);
    return refuse_with(x, &why);
}

bool json__begin(struct json_call *c, struct exec *x, uint32_t path_arg)
{
    struct buf why = {.tag = MEM_EXEC};
    c->x = x;
    c->path_text = path_arg < x->argc ? x->argv[path_arg] : BYTES_LIT(".");
    c->path_arg = path_arg;
    c->matches = NULL;
    c->count = c->cap = 0;
    c->places_bytes = c->copies_bytes = 0;
    c->writes = c->failed = false;
    buf_init(&c->effect, MEM_EXEC);
    return json_path_read(&c->path, c->path_text, x->scratch, &why) || refuse_with(x, &why);
}

void json__allow_steps(struct json_call *c)
{
    struct exec_meter *m = exec_meter(c->x);
    if (c->root != NULL && m->steps_left >= 0)
        m->steps_left += PATH_STEP * json_path_steps_for(c->root);
}

bool json__read(struct json_call *c, struct bytes key)
{
    struct engine_value *v;
    if (!engine_key_read(c->x, key, &json_type, &v)) return false;
    c->root = v != NULL ? json_root(v) : NULL;
    json__allow_steps(c);
    return true;
}

bool json__open(struct json_call *c, struct bytes key)
{
    if (c->path.projection != NULL)
        return exec_refuse(c->x, "ERR this path computes a value, so it names no place to change");
    json__opening = &c->path;
    bool is_open = engine_key_open(c->x, key, &json_type, &c->key);
    json__opening = NULL;
    if (!is_open) return false;
    c->writes = true;
    c->root = c->key.value != NULL ? json_root(c->key.value) : NULL;
    json__allow_steps(c);
    return true;
}

/* ---- matches */

static uint8_t *put_trail(uint8_t *to, const struct json_trail *trail)
{
    return trail == NULL ? to : json_put_step(put_trail(to, trail->up), trail->step);
}

static bool make_room(struct json_call *c)
{
    size_t cap = c->cap == 0 ? 1 : 2 * (size_t)c->cap, bytes = cap * sizeof *c->matches;
    if (bytes > 4 * (size_t)JSON_BYTES_MAX ||
        (!planted(MATCHES_FREE) && !exec_take_memory(c->x, bytes)) || !json_can_allocate(2 * bytes))
        return false;
    struct json_match *more = arena_alloc(c->x->scratch, bytes);
    if (c->count > 0) memcpy(more, c->matches, c->count * sizeof *more);
    c->matches = more;
    c->cap = (uint32_t)cap;
    return true;
}

static bool note_match(void *ctx, json_ref v, const struct json_trail *trail)
{
    struct json_call *c = ctx;
    size_t bytes = 0;
    c->failed = c->places_bytes > JSON_BYTES_MAX || (c->count == c->cap && !make_room(c));
    if (c->failed) return false;
    struct json_match *m = &c->matches[c->count++];
    *m = (struct json_match){.value = v};
    if (!c->writes) return !c->path.is_legacy;
    for (const struct json_trail *t = trail; t != NULL; t = t->up, m->depth++)
        bytes += JSON_STEP_HEAD_MAX + t->step.name.len;
    c->failed = !exec_take_memory(c->x, bytes + 16);
    if (c->failed || !exec_spend(c->x, (uint64_t)PATH_STEP * m->depth)) return false;
    uint8_t *place = arena_alloc(c->x->scratch, bytes + 1);
    m->edit.place = bytes_view(place, (size_t)(put_trail(place, trail) - place));
    c->places_bytes += bytes;
    return true;
}

/* Returns the extra bytes needed to write the command's values to every match after the first. The
 * values are the arguments after the path; in JSON.MSET, only the next one. */
static size_t copies_bytes(const struct json_call *c)
{
    const struct exec *x = c->x;
    uint32_t end = x->spec->keys.last != x->spec->keys.first ? c->path_arg + 2 : x->argc;
    uint64_t bytes = 0;
    for (uint32_t i = c->path_arg + 1; i < end; i++)
        bytes += x->argv[i].len;
    return bytes * (c->count - 1);
}

bool json__check_copies(struct exec *x, size_t bytes)
{
    return bytes <= COPIES_BYTES_MAX || exec_refuse(x, ERR_TOO_MANY_COPIES);
}

static bool must_stop(const void *x)
{
    return exec_must_stop(x);
}

bool json__may_go_on(const struct exec *x, uint64_t steps)
{
    struct exec_meter *m = exec_meter(x);
    if ((m->unpolled += steps) < EXEC_POLL_STEPS) return true;
    m->unpolled = 0;
    return !exec_must_stop(x);
}

bool json__follow(const struct json_call *c, json_found *found, void *ctx)
{
    struct exec_meter *m = exec_meter(c->x);
    int64_t before = m->steps_left < 0 ? -1 : m->steps_left / PATH_STEP;
    struct json_limits limits = {before, m->is_unlimited ? NULL : &m->memory, must_stop, c->x};
    bool whole = json_path_select_within(&c->path, c->root, c->x->scratch, &limits, found, ctx);
    uint64_t steps = whole ? PATH_STEP * (uint64_t)(before - limits.steps_left) : UINT64_MAX;
    /* Many short evaluations add up to a long command too. */
    return exec_spend(c->x, steps) && whole && json__may_go_on(c->x, steps);
}

bool json__select(struct json_call *c)
{
    if (!json__follow(c, note_match, c)) return exec_refuse(c->x, JSON_PATH_TOO_COSTLY);
    if (c->failed) return exec_refuse(c->x, ERR_BUDGET);
    if (c->count <= 1 || !c->writes) return true;
    c->copies_bytes = copies_bytes(c);
    /* JSON.MSET asks its quota once for all keys, before it changes any. */
    if (c->x->spec->keys.last == c->x->spec->keys.first &&
        !store_fits_quota(c->x, c->copies_bytes, c->x->argv[1], NULL))
        return false;
    /* Charge the copies twice: they are held in the effect and again in the WAL's buffers. */
    return json__check_copies(c->x, c->copies_bytes) &&
           (exec_take_memory(c->x, 2 * c->copies_bytes) || exec_refuse(c->x, ERR_BUDGET));
}

bool json__check_depth(const struct json_call *c, uint32_t depth)
{
    return depth <= JSON_DEPTH_MAX ||
           exec_refuse(c->x, "ERR recursion limit exceeded: a document has at most 128 levels");
}

static int by_place(const void *left, const void *right)
{
    const struct json_match *const *a = left, *const *b = right;
    return bytes_compare((*a)->edit.place, (*b)->edit.place);
}

struct json_order json__order(struct json_call *c, bool outermost)
{
    struct json_match **all = arena_alloc(c->x->scratch, (c->count + 1) * sizeof(void *));
    uint32_t count = 0, kept = 0;
    for (uint32_t i = 0; i < c->count; i++)
        if (c->matches[i].edit.verb != 0) all[count++] = &c->matches[i];
    if (count > 1) qsort(all, count, sizeof(void *), by_place);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes own = all[i]->edit.place;
        struct bytes last = kept > 0 ? all[kept - 1]->edit.place : own;
        if (outermost && own.len > last.len) own.len = last.len;
        if (kept == 0 || !bytes_equal(own, last)) all[kept++] = all[i];
    }
    return (struct json_order){all, kept};
}

/* ---- Committing a change. */

bool json__give_up(struct json_call *c)
{
    buf_free(&c->effect);
    return false;
}

bool json__add_edit(struct json_call *c, const struct json_edit *e)
{
    size_t value_bytes = e->value != NULL ? json_bytes(e->value).len : 0;
    size_t bytes = JSON_HEAD_MAX * 2 + e->place.len + value_bytes;
    bool replaces_root = e->verb == EDIT_SET && e->place.len == 0;
    size_t had = replaces_root || (c->x->spec->flags & CMD_SHRINKS) ? 0 : json_memory(c->root);
    if (had + c->effect.len + bytes > JSON_BYTES_MAX) {
        reply_error(c->x->reply, ERR_TOO_LARGE);
        return json__give_up(c);
    }
    if (!buf_try_room(&c->effect, bytes)) {
        exec_reply_nomem(c->x);
        return json__give_up(c);
    }
    json_add_edit(&c->effect, e);
    return true;
}

bool json__add_edits(struct json_call *c, struct json_order order)
{
    while (order.count-- > 0)
        if (!json__add_edit(c, &order.matches[order.count]->edit)) return false;
    return true;
}

static bool prepare_key(struct json_call *c, int64_t expire_ms)
{
    struct engine_key *k = &c->key;
    if (!exec_reserve(c->x, 2 * (k->change.key.name.len + JSON_RECORD_BYTES) + c->effect.len) ||
        !engine_key_create(c->x, k))
        return false;
    if (!json_may_apply(c->effect.len) ||
        (expire_ms != 0 && !record_try_set_expire(&k->change.e.record, expire_ms))) {
        exec_abandon(c->x, &k->change);
        return false;
    }
    k->data_before = mem_thread_data_bytes();
    return true;
}

static bool commit_with_time(struct json_call *c, const char *event, int64_t expire_ms)
{
    char text[NUM_I64_TEXT_MAX];
    struct change *change = &c->key.change;
    const struct bytes args[] = {change->key.name,
                                 bytes_view(text, num_format_i64(text, expire_ms))};
    exec_log_group_begin(c->x);
    bool ok = engine_key_commit(c->x, &c->key, buf_bytes(&c->effect), event);
    if (ok) exec_log(c->x, change, OP_PEXPIREAT, args, COUNT_OF(args));
    exec_log_group_end(c->x);
    if (ok) exec_notify(c->x, &change->key, NOTIFY_GENERIC, "expire");
    return ok;
}

bool json__commit(struct json_call *c, const char *event, int64_t expire_ms)
{
    if (c->effect.len == 0) return true;
    if (!prepare_key(c, expire_ms)) return json__give_up(c);
    (void)json_apply_edits(c->key.value, json_edits_of(buf_bytes(&c->effect), true));
    bool ok = expire_ms != 0 ? commit_with_time(c, event, expire_ms)
                             : engine_key_commit(c->x, &c->key, buf_bytes(&c->effect), event);
    buf_free(&c->effect);
    return ok;
}

/* ---- values and replies */

json_ref json__integer(struct exec *x, int64_t v)
{
    uint8_t *value = arena_alloc(x->scratch, JSON_HEAD_MAX);
    (void)json_put_integer(value, v);
    return value;
}

json_ref json__keep(struct exec *x, struct buf *flat)
{
    json_ref v = memcpy(arena_alloc(x->scratch, flat->len), flat->data, flat->len);
    buf_free(flat);
    return v;
}

bool json__reply_text(struct exec *x, json_ref v)
{
    struct buf text = {.tag = MEM_EXEC};
    bool ok = json_print(&text, v, NULL, 0);
    if (ok)
        reply_bulk(x->reply, buf_bytes(&text));
    else
        exec_reply_nomem(x);
    buf_free(&text);
    return ok;
}

void json__reply_number(struct exec *x, json_ref v)
{
    int64_t integer;
    if (json_integer_of(v, &integer))
        reply_i64(x->reply, integer);
    else
        reply_double(x->reply, json_number(v));
}

enum json_format json__format_of(struct bytes word)
{
    static const char *const names[] = {"STRING", "STRINGS", "EXPAND1", "EXPAND"};
    for (uint32_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_is(word, names[i])) return (enum json_format)(FORMAT_STRING + i);
    return FORMAT_NONE;
}

void json__reply_expanded1(struct exec *x, json_ref v)
{
    if (json_is_container(v))
        (void)json__reply_text(x, v);
    else
        json__reply_expanded(x, v);
}

void json__reply_expanded(struct exec *x, json_ref v)
{
    if (json_is_number(v)) {
        json__reply_number(x, v);
    } else if (json_kind(v) == KIND_STRING) {
        reply_bulk(x->reply, json_string_of(v));
    } else if (json_kind(v) == KIND_BOOLEAN) {
        reply_bool(x->reply, *v == TAG_TRUE);
    } else if (!json_is_container(v)) {
        reply_null(x->reply);
    } else {
        (json_kind(v) == KIND_OBJECT ? reply_map : reply_array)(x->reply, json_count(v));
        JSON_EACH (it, v) {
            if (it.name.data != NULL) reply_bulk(x->reply, it.name);
            json__reply_expanded(x, it.value);
        }
    }
}
