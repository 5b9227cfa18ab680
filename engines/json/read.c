/* The commands that read. A path that begins with `$` gets an array with an entry for each match. A legacy path gets its first
 * match alone, and an error or null if there is none, as each command does in Redis. */
#include "engines/json/call.h"

#define ERR_TOO_LONG "ERR the reply would be longer than 2 GB, or there is no memory for it"

/* ---- JSON.GET and JSON.MGET */

/* An upper bound on the bytes of JSON text for each byte of a document's memory. */
#define TEXT_PER_BYTE 6u
#define PRINT_STEPS 4u /* Printing one byte of numbers takes about as long as this many steps. */

struct printing {
    struct exec *x;
    struct buf text;
    const struct json_layout *layout;
    /* The text size allowed so far. Output beyond the size of the whole document is charged to the
     * work budget. */
    size_t allowed;
    uint32_t level, count;
    bool is_list, failed, is_refused;
};

static bool may_grow(void *ctx, size_t bytes)
{
    struct printing *p = ctx;
    if (likely(bytes <= p->allowed)) return true;
    p->is_refused = !exec_take_memory(p->x, 2 * (bytes - p->allowed));
    if (!p->is_refused) p->allowed = bytes;
    return !p->is_refused;
}

static const char *why_failed(const struct printing *p)
{
    return p->is_refused ? ERR_BUDGET : ERR_TOO_LONG;
}

static bool print_match(void *ctx, json_ref v, const struct json_trail *trail)
{
    struct printing *p = ctx;
    size_t before = p->text.len;
    (void)trail;
    if (p->count++ > 0) buf_add_byte(&p->text, ',');
    p->failed = (p->is_list && !json_print_break(&p->text, p->layout, p->level + 1)) ||
                !json_print(&p->text, v, p->layout, p->level + p->is_list) ||
                !may_grow(p, p->text.len);
    /* A path can match one value many times. Printing is limited by memory and not by steps, but
     * QUERY KILL and a workspace's time limit end it. */
    if (p->count > 1 && !p->failed)
        p->failed = !json__may_go_on(p->x, PRINT_STEPS * (p->text.len - before));
    return p->is_list && !p->failed;
}

/* Returns an error, or NULL. A legacy path that matches nothing leaves p->count at 0. */
static const char *print_matches(const struct json_call *c, struct printing *p)
{
    p->count = 0;
    if (p->allowed < TEXT_PER_BYTE * json_memory(c->root))
        p->allowed = TEXT_PER_BYTE * json_memory(c->root);
    if (p->is_list) buf_add_byte(&p->text, '[');
    if (!json__follow(c, print_match, p)) return JSON_PATH_TOO_COSTLY;
    if (p->failed ||
        (p->is_list && p->count > 0 && !json_print_break(&p->text, p->layout, p->level)))
        return why_failed(p);
    if (p->is_list) buf_add_byte(&p->text, ']');
    return NULL;
}

static bool print_path(const struct json_call *c, struct printing *p)
{
    const char *error = print_matches(c, p);
    if (error != NULL) return exec_refuse(c->x, error);
    return p->is_list || p->count > 0 || json__refuse_path(c, "");
}

#define GET_PATHS_MAX 4096u

struct get {
    struct json_layout layout;
    struct bytes format;
    uint32_t *paths, count; /* The indexes in argv of the distinct paths. */
};

/* Returns true if argv[i] starts the FORMAT option. Without a format name after it, FORMAT is read
 * as a legacy path to a member of that name. */
static bool is_format_option(const struct exec *x, const struct get *g, uint32_t i)
{
    return bytes_is(x->argv[i], "FORMAT") && i + 1 < x->argc &&
           (json__format_of(x->argv[i + 1]) != FORMAT_NONE ||
            (g->count == 0 && x->reply->proto == 3 && bytes_is(x->argv[i + 1], "JSON")));
}

static bool read_get_options(struct exec *x, struct get *g)
{
    if (x->argc > GET_PATHS_MAX) return exec_refuse(x, "ERR JSON.GET takes at most 4,096 words");
    g->paths = arena_alloc(x->scratch, x->argc * sizeof *g->paths);
    for (uint32_t i = 2; i < x->argc; i++) {
        struct bytes word = x->argv[i], *option = NULL;
        if (word.len > 0 && word.data[0] > '.') {
            if (bytes_is(word, "NOESCAPE")) continue;
            if (bytes_is(word, "INDENT")) option = &g->layout.indent;
            if (bytes_is(word, "NEWLINE")) option = &g->layout.newline;
            if (bytes_is(word, "SPACE")) option = &g->layout.space;
            if (is_format_option(x, g, i)) option = &g->format;
        }
        if (option != NULL && ++i == x->argc) {
            exec_reply_arity(x);
            return false;
        }
        if (option != NULL) *option = x->argv[i];
        bool is_new = option == NULL;
        for (uint32_t k = 0; is_new && k < g->count; k++)
            is_new = !bytes_equal(x->argv[g->paths[k]], word);
        if (is_new) g->paths[g->count++] = i;
    }
    enum json_format format = g->format.len > 0 ? json__format_of(g->format) : FORMAT_STRING;
    if (format == FORMAT_STRING) return true;
    if (format < FORMAT_EXPAND1) return exec_refuse(x, JSON_WRONG_FORMAT);
    return x->reply->proto == 3 || exec_refuse(x, JSON_NEEDS_RESP3);
}

static bool reply_fits(const struct json_call *c);

/* Replies with a list of matches for each path. All paths are evaluated before the reply begins,
 * because any of them may fail. */
static void reply_expanded(const struct json_call *first, const struct get *g)
{
    struct exec *x = first->x;
    uint32_t count = g->count > 0 ? g->count : 1;
    struct json_call *all = arena_alloc(x->scratch, count * sizeof *all);
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        all[i].root = first->root;
        if (!json__begin(&all[i], x, g->count > 0 ? g->paths[i] : x->argc) ||
            !json__select(&all[i]) || !reply_fits(&all[i]))
            return;
        for (uint32_t k = 0; i > 0 && k < all[i].count; k++)
            bytes += TEXT_PER_BYTE * json_memory(all[i].matches[k].value);
    }
    if (!exec_take_memory(x, bytes)) {
        reply_error(x->reply, ERR_BUDGET);
        return;
    }
    reply_array(x->reply, count);
    for (const struct json_call *c = all; c < all + count; c++) {
        reply_array(x->reply, c->count);
        for (uint32_t k = 0; k < c->count; k++)
            (json__format_of(g->format) == FORMAT_EXPAND
                 ? json__reply_expanded
                 : json__reply_expanded1)(x, c->matches[k].value);
    }
}

/* Prints an object with one member for each path. If any path begins with `$`, every member is an
 * array of matches. */
static bool print_paths(struct json_call *c, const struct get *g, struct printing *p)
{
    struct exec *x = c->x;
    struct arena_mark mark = arena_mark(x->scratch);
    for (uint32_t i = 0; i < g->count; i++, arena_rewind(x->scratch, mark)) {
        if (!json__begin(c, x, g->paths[i])) return false;
        p->is_list |= !c->path.is_legacy;
    }
    p->level = 1;
    for (uint32_t i = 0; i < g->count; i++, arena_rewind(x->scratch, mark)) {
        buf_add_byte(&p->text, i == 0 ? '{' : ',');
        if (!json__begin(c, x, g->paths[i])) return false;
        if (!json_print_break(&p->text, p->layout, 1) ||
            !json_print_string(&p->text, c->path_text) ||
            !may_grow(p, p->text.len + g->layout.space.len))
            return exec_refuse(x, why_failed(p));
        buf_add_byte(&p->text, ':');
        buf_add_bytes(&p->text, g->layout.space);
        if (!print_path(c, p)) return false;
    }
    buf_add_bytes(&p->text, g->layout.newline);
    buf_add_byte(&p->text, '}');
    return true;
}

static uint32_t count_path_words(const struct exec *x, const struct get *g)
{
    uint32_t count = 0;
    for (uint32_t i = 2; g->count > 0 && i < x->argc; i++)
        count += bytes_equal(x->argv[i], x->argv[g->paths[0]]);
    return count + g->count - (g->count > 0);
}

void json__run_get(struct exec *x)
{
    struct json_call c;
    struct get g = {.count = 0};
    if (!read_get_options(x, &g) || !json__begin(&c, x, g.count > 0 ? g.paths[0] : x->argc) ||
        !json__read(&c, x->argv[1]))
        return;
    if (c.root == NULL) {
        reply_null(x->reply);
        return;
    }
    if (unlikely(g.format.len > 0) && json__format_of(g.format) != FORMAT_STRING) {
        reply_expanded(&c, &g);
        return;
    }
    bool is_plain = g.layout.indent.len + g.layout.newline.len + g.layout.space.len == 0;
    struct printing p = {.x = x,
                         .text.tag = MEM_EXEC,
                         .layout = is_plain ? NULL : &g.layout,
                         .is_list = !c.path.is_legacy};
    g.layout.may_grow = may_grow;
    g.layout.ctx = &p;
    (void)buf_room(&p.text, JSON_PACKED_MAX);
    if (x->argc > 3 && count_path_words(x, &g) > 1 ? print_paths(&c, &g, &p) : print_path(&c, &p))
        reply_bulk(x->reply, buf_bytes(&p.text));
    buf_free(&p.text);
}

void json__run_mget(struct exec *x)
{
    struct json_call c;
    if (!json__begin(&c, x, x->argc - 1) || !exec_afford_keys(x, 1, x->argc - 2)) return;
    struct printing p = {.x = x, .text.tag = MEM_EXEC, .is_list = !c.path.is_legacy};
    struct arena_mark mark = arena_mark(x->scratch);
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 1; i + 1 < x->argc; i++) {
        c.root = json_of_record(exec_read(x, x->argv[i]));
        json__allow_steps(&c);
        if (x->events == NULL) arena_rewind(x->scratch, mark);
        p.text.len = p.count = 0;
        p.failed = p.is_refused = false;
        const char *error = c.root != NULL ? print_matches(&c, &p) : NULL;
        if (error != NULL)
            reply_error(x->reply, error);
        else if (p.text.len > 0)
            reply_bulk(x->reply, buf_bytes(&p.text));
        else
            reply_null(x->reply);
    }
    buf_free(&p.text);
}

/* ---- Commands that reply with one result for each match. */

#define ANY_KIND ((enum json_kind)(KIND_OBJECT + 1))

struct question {
    enum json_kind kind;
    void (*answer)(struct exec *x, json_ref v, const void *arg);
    const void *arg;
    /* If a legacy path matches nothing, reply with null instead of an error. */
    bool no_match_is_null;
};

static void answer_matches(const struct json_call *c, const struct question *q)
{
    struct exec *x = c->x;
    if (!c->path.is_legacy) reply_array(x->reply, c->count);
    for (const struct json_match *m = c->matches; m != NULL && m < c->matches + c->count; m++) {
        if (q->kind == ANY_KIND || json_kind(m->value) == q->kind)
            q->answer(x, m->value, q->arg);
        else if (!c->path.is_legacy)
            reply_null(x->reply);
        else
            reply_errorf(x->reply, "WRONGTYPE wrong type of path value - expected %s but found %s",
                         json_kind_name(q->kind), json_kind_name(json_kind(m->value)));
    }
    if (!c->path.is_legacy || c->count > 0) return;
    if (q->no_match_is_null)
        reply_null(x->reply);
    else
        (void)json__refuse_path(c, "");
}

static bool find(struct json_call *c, struct exec *x, uint32_t key_arg, uint32_t argc_max)
{
    if (x->argc > argc_max) exec_reply_arity(x);
    return x->argc <= argc_max && json__begin(c, x, key_arg + 1) &&
           json__read(c, x->argv[key_arg]) && (c->root == NULL || json__select(c));
}

static void ask(struct exec *x, struct question q)
{
    struct json_call c;
    if (!find(&c, x, 1, 3)) return;
    if (c.root != NULL)
        answer_matches(&c, &q);
    else if (c.path.is_legacy)
        reply_null(x->reply);
    else
        reply_error(x->reply, JSON_NO_KEY);
}

static void answer_type(struct exec *x, json_ref v, const void *arg)
{
    (void)arg;
    reply_bulk_text(x->reply, json_kind_name(json_kind(v)));
}

void json__run_type(struct exec *x)
{
    struct json_call c;
    if (!find(&c, x, 1, 3)) return;
    if (x->reply->proto == 3) reply_array(x->reply, 1);
    if (c.root == NULL)
        reply_null(x->reply);
    else
        answer_matches(&c, &(struct question){ANY_KIND, answer_type, .no_match_is_null = true});
}

static void answer_length(struct exec *x, json_ref v, const void *arg)
{
    (void)arg;
    reply_i64(x->reply, json_is_container(v) ? json_count(v) : (int64_t)json_string_of(v).len);
}

void json__run_strlen(struct exec *x)
{
    ask(x, (struct question){.kind = KIND_STRING, .answer = answer_length});
}

void json__run_arrlen(struct exec *x)
{
    ask(x, (struct question){.kind = KIND_ARRAY, .answer = answer_length});
}

void json__run_objlen(struct exec *x)
{
    ask(x, (struct question){KIND_OBJECT, answer_length, .no_match_is_null = true});
}

static void answer_names(struct exec *x, json_ref v, const void *arg)
{
    (void)arg;
    reply_array(x->reply, json_count(v));
    JSON_EACH (it, v)
        reply_bulk(x->reply, it.name);
}

void json__run_objkeys(struct exec *x)
{
    ask(x, (struct question){KIND_OBJECT, answer_names, .no_match_is_null = true});
}

static void answer_resp(struct exec *x, json_ref v, const void *arg)
{
    enum json_kind kind = json_kind(v);
    if (kind == KIND_NULL) reply_null(x->reply);
    if (kind == KIND_BOOLEAN) reply_status(x->reply, *v == TAG_TRUE ? "true" : "false");
    if (kind == KIND_STRING) reply_bulk(x->reply, json_string_of(v));
    if (json_is_number(v)) json__reply_number(x, v);
    if (!json_is_container(v)) return;
    reply_array(x->reply, 1 + (int64_t)json_count(v) * (kind == KIND_OBJECT ? 2 : 1));
    reply_status(x->reply, kind == KIND_OBJECT ? "{" : "[");
    JSON_EACH (it, v) {
        if (kind == KIND_OBJECT) reply_bulk(x->reply, it.name);
        answer_resp(x, it.value, arg);
    }
}

/* Matches may contain each other, so their total size may be far more than the document's. */
static bool reply_fits(const struct json_call *c)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < c->count; i++)
        bytes += json_memory(c->matches[i].value);
    size_t own = c->root != NULL ? json_memory(c->root) : 0;
    if (bytes > own && !exec_take_memory(c->x, 4 * (bytes - own)))
        return exec_refuse(c->x, ERR_BUDGET);
    return (bytes <= JSON_BYTES_MAX && json_can_allocate(4 * bytes)) ||
           exec_refuse(c->x, ERR_TOO_LONG);
}

void json__run_resp(struct exec *x)
{
    struct json_call c;
    if (!find(&c, x, 1, 3) || !reply_fits(&c)) return;
    if (c.root == NULL)
        reply_null(x->reply);
    else
        answer_matches(&c, &(struct question){.kind = ANY_KIND, .answer = answer_resp});
}

static void answer_memory(struct exec *x, json_ref v, const void *arg)
{
    (void)arg;
    reply_i64(x->reply, (int64_t)json_memory(v));
}

void json__run_memory(struct exec *x)
{
    struct json_call c;
    if (!find(&c, x, 2, 4)) return;
    if (c.root == NULL && c.path.is_legacy)
        reply_i64(x->reply, 0);
    else
        answer_matches(&c, &(struct question){.kind = ANY_KIND, .answer = answer_memory});
}

struct wanted {
    json_ref value;
    int64_t from, end; /* An end of 0 means the end of the array. */
};

static void answer_index(struct exec *x, json_ref array, const void *arg)
{
    const struct wanted *w = arg;
    struct json_iter it;
    int64_t count = json_count(array), found = -1;
    int64_t from = w->from < 0 ? w->from + count : w->from < count ? w->from : count - 1;
    int64_t end = w->end <= 0 ? w->end + count : w->end;
    json_begin(&it, array, from > 0 ? (uint32_t)from : 0);
    while (found < 0 && json_next(&it) && it.index < end)
        if (json_same(it.value, w->value, true)) found = it.index;
    reply_i64(x->reply, found);
}

void json__run_arrindex(struct exec *x)
{
    struct json_call c;
    struct json_parsed parsed;
    struct wanted w = {.from = 0};
    if (!json__parse(x, x->argv[3], &parsed) || (x->argc > 4 && !exec_arg_i64(x, 4, &w.from)) ||
        (x->argc > 5 && !exec_arg_i64(x, 5, &w.end)) || !find(&c, x, 1, 6))
        return;
    w.value = parsed.value;
    uint64_t steps = 0;
    for (uint32_t i = 0; i < c.count; i++)
        steps +=
            json_kind(c.matches[i].value) == KIND_ARRAY ? 2 * json_memory(c.matches[i].value) : 0;
    if (c.root == NULL)
        (void)json__refuse_path(&c, "");
    else if (!exec_spend(x, steps))
        reply_error(x->reply, JSON_PATH_TOO_COSTLY);
    else
        answer_matches(&c, &(struct question){KIND_ARRAY, answer_index, .arg = &w});
}
