/* engines/search/aggregate/rows_read.c: the arguments of FT.AGGREGATE. */
#include <stdio.h>

#include "engines/search/aggregate/guard.h"
#include "engines/search/aggregate/rows.h"

#define COLUMNS_MAX 4096u /* Each name is searched among them one by one. */

struct parser {
    struct aggregate *a;
    const struct definition *def;
    struct arena *arena;
    struct buf *why;
    struct columns *columns; /* The columns at the step that is being parsed. */
    struct step **last;
    struct step *sort; /* The last sort, if no LIMIT or GROUPBY has followed it. */
    /* The link to the last LIMIT, if the rows before it were not sorted. */
    struct step **limit;
};

static bool refuse(struct parser *p, const char *text)
{
    if (p->why->len == 0) buf_addf(p->why, "%s", text);
    return false;
}

/* ---- columns */

static struct columns *new_columns(struct arena *arena)
{
    struct columns *c = arena_alloc(arena, sizeof *c);
    *c = (struct columns){0};
    return c;
}

/* If there are too many, the last one is reused, and the step is refused at its end. */
static uint32_t add_column(struct parser *p, struct bytes name)
{
    struct columns *c = p->columns;
    if (c->count > COLUMNS_MAX) {
        (void)refuse(p, "An aggregation has at most 4096 properties at once: load fewer");
        return COLUMNS_MAX;
    }
    if (c->count == c->cap) {
        uint32_t cap = c->cap == 0 ? 8 : c->cap * 2;
        struct column *v = arena_alloc(p->arena, cap * sizeof *v);
        if (c->count > 0) memcpy(v, c->v, c->count * sizeof *v);
        c->v = v;
        c->cap = cap;
    }
    c->v[c->count] = (struct column){.name = name};
    return c->count++;
}

static struct bytes bare(struct bytes name)
{
    return name.len > 0 && name.data[0] == '@' ? bytes_view(name.data + 1, name.len - 1) : name;
}

static uint32_t find_column(const struct columns *c, struct bytes name)
{
    for (uint32_t i = 0; i < c->count; i++)
        if (bytes_equal(c->v[i].name, name)) return i;
    return UINT32_MAX;
}

static uint32_t load(struct parser *p, struct bytes path, struct bytes name, bool asked)
{
    uint32_t at = find_column(p->columns, name);
    if (at != UINT32_MAX) return at;
    at = add_column(p, name);
    struct column *c = &p->columns->v[at];
    c->field = p->def == NULL ? NULL : definition_field(p->def, path);
    c->path = c->field != NULL ? c->field->path : path;
    c->loaded = true;
    c->lowers = !asked && c->field != NULL && c->field->sortable && !c->field->keeps_case;
    for (uint32_t i = 0; i < p->a->yields_count; i++)
        if (bytes_equal(p->a->yields[i], path)) c->yield = i + 1;
    c->is_score = bytes_is(path, "__score");
    c->is_key = bytes_is(path, "__key");
    c->is_terms = bytes_is(path, MATCHED_TERMS);
    return at;
}

/* Returns the number of the named column. A field of the index is added as a column on first use,
 * so it needs no LOAD. */
static uint32_t find_or_load(struct parser *p, struct bytes name, struct buf *why)
{
    uint32_t at = find_column(p->columns, name);
    if (at != UINT32_MAX) return at;
    bool known = p->columns->first &&
                 (p->def == NULL || p->columns->takes_all || bytes_is(name, MATCHED_TERMS));
    for (uint32_t i = 0; i < p->a->yields_count && p->columns->first; i++)
        known |= bytes_equal(p->a->yields[i], name);
    known |= p->columns->first && p->def != NULL && definition_field(p->def, name) != NULL;
    if (known) return load(p, name, name, false);
    if (why->len == 0)
        buf_addf(why, "Property `%.*s` not loaded nor in pipeline", (int)name.len,
                 (const char *)name.data);
    return UINT32_MAX;
}

static uint32_t resolve(struct parser *p, struct bytes name, struct buf *why)
{
    uint32_t at = find_or_load(p, name, why);
    if (at != UINT32_MAX) p->columns->v[at].is_used = true;
    return at;
}

static uint32_t name_of_expr(void *ctx, struct bytes name, struct buf *why)
{
    return resolve(ctx, name, why);
}

static bool read_column(struct parser *p, struct args *a, const char *step, uint32_t *out)
{
    struct bytes name;
    if (!args_take(a, &name)) return refuse(p, "Expected a property");
    if (name.len < 2 || name.data[0] != '@') {
        if (p->why->len == 0)
            buf_addf(p->why, "Bad arguments for %s: Unknown property `%.*s`. Did you mean `@%.*s`?",
                     step, (int)name.len, (const char *)name.data, (int)name.len,
                     (const char *)name.data);
        return false;
    }
    *out = resolve(p, bare(name), p->why);
    return *out != UINT32_MAX;
}

/* Reads a reducer's column, with or without its @. */
static bool read_argument(struct parser *p, struct args *a, uint32_t *out)
{
    struct bytes name;
    if (!args_field(a, &name)) return refuse(p, "Expected a property");
    *out = resolve(p, name, p->why);
    return *out != UINT32_MAX;
}

/* ---- steps */

static struct step *add_step(struct parser *p, enum step_kind kind)
{
    struct step *s = arena_alloc(p->arena, sizeof *s);
    *s = (struct step){.kind = kind, .columns = p->columns};
    *p->last = s;
    p->last = &s->next;
    return s;
}

static bool read_load(struct parser *p, struct args *a)
{
    struct args names;
    if (!p->columns->first) return refuse(p, "LOAD must stand before GROUPBY");
    if (args_word(a, "*")) {
        p->columns->takes_all = true;
        return true;
    }
    if (!args_list(a, &names)) return refuse(p, "Bad arguments for LOAD: Expected an argument");
    struct shown s;
    while (p->why->len == 0 && find_next_shown(&names, &s))
        (void)load(p, s.name, s.as, true);
    return true;
}

static bool read_apply(struct parser *p, struct args *a)
{
    struct bytes text, name;
    if (!args_take(a, &text)) return refuse(p, "APPLY needs an expression");
    struct expr *e = expr_read(text, name_of_expr, p, p->arena, p->why);
    if (e == NULL) return false;
    name = text;
    if (args_word(a, "AS") && !args_take(a, &name)) return refuse(p, "AS needs argument");
    struct step *s = add_step(p, STEP_APPLY);
    s->expr = e;
    s->column = find_column(p->columns, bare(name));
    if (s->column == UINT32_MAX) s->column = add_column(p, bare(name));
    p->columns->v[s->column].is_used = true;
    return true;
}

static bool read_filter(struct parser *p, struct args *a)
{
    struct bytes text;
    if (!args_take(a, &text)) return refuse(p, "FILTER needs an expression");
    struct expr *e = expr_read(text, name_of_expr, p, p->arena, p->why);
    if (e != NULL) add_step(p, STEP_FILTER)->expr = e;
    return e != NULL;
}

static bool read_sort_keys(struct parser *p, struct args keys, struct sort_key **out,
                           uint32_t *count)
{
    if (keys.count > 2 * COLUMNS_MAX) return refuse(p, "SORTBY names too many properties");
    *out = arena_alloc(p->arena, keys.count * sizeof **out + 1);
    while (args_left(&keys)) {
        struct sort_key *k = &(*out)[(*count)++];
        if (!read_column(p, &keys, "SORTBY", &k->column)) return false;
        k->descending = args_word(&keys, "DESC");
        if (!k->descending) (void)args_word(&keys, "ASC");
    }
    return true;
}

/* Moves a LIMIT that directly precedes SORTBY to after it. RediSearch does so too, and its clients
 * write the two in either order. The LIMIT is never moved past another step, because a node of the
 * previous release would not run that step. */
static void move_limit_behind(struct parser *p, struct step *sort)
{
    struct step *limit = *p->limit;
    if (sort->has_max && limit->count > 0) limit->count = sort->count;
    sort->count = limit->offset + limit->count;
    *p->limit = sort;
    sort->next = limit;
    limit->next = NULL;
    p->last = &limit->next;
    p->sort = NULL;
    p->limit = NULL;
}

static bool read_sort(struct parser *p, struct args *a)
{
    struct args keys;
    if (!args_list(a, &keys) || keys.count == 0)
        return refuse(p, "Bad arguments for SORTBY: Expected an argument");
    /* The first sort would keep its ten first rows, and the second would sort only those. */
    if (p->sort != NULL && p->sort->next == NULL && !p->sort->has_max)
        return refuse(
            p, "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step");
    struct step *s = add_step(p, STEP_SORT);
    if (!read_sort_keys(p, keys, &s->keys, &s->keys_count)) return false;
    s->count = 10;
    s->has_max = args_word(a, "MAX");
    p->a->sorted = p->sort = s;
    if (s->has_max && !args_u32(a, FIND_RESULTS_MAX, &s->count))
        return refuse(p, "Bad arguments for MAX: Could not convert argument to expected type");
    if (s->count == 0) s->count = FIND_RESULTS_MAX;
    if (p->limit != NULL && (*p->limit)->next == s) move_limit_behind(p, s);
    return true;
}

/* Parses LIMIT. After a SORTBY, it also sets how many rows the sort must keep. If a FILTER is
 * between the two, the sort must keep all rows. */
static bool read_limit(struct parser *p, struct args *a)
{
    uint32_t offset, count;
    if (!find_read_limit(a, &offset, &count, p->why) ||
        !find_check_limit(offset, 0, FIND_RESULTS_MAX, p->why) ||
        (p->def == NULL &&
         !find_check_limit(offset, count, search_settings.max_aggregate_results, p->why)))
        return false;
    if (p->sort != NULL && (p->sort->next == NULL || !p->sort->has_max)) {
        p->sort->count = offset + count;
        for (const struct step *s = p->sort; s != NULL; s = s->next)
            if (s->kind == STEP_FILTER) p->sort->count = UINT32_MAX;
    }
    p->sort = NULL;
    p->limit = p->a->sorted == NULL ? p->last : NULL;
    struct step *s = add_step(p, STEP_LIMIT);
    s->offset = offset;
    s->count = count;
    return true;
}

/* ---- GROUPBY n @column … { REDUCE function n argument … [AS name] } */

static struct bytes name_reducer(struct parser *p, const struct reduce *how, const struct args *v)
{
    struct buf name;
    buf_init(&name, MEM_EXEC);
    buf_addf(&name, "__generated_alias");
    for (const char *c = how->name; *c != 0; c++)
        buf_add_byte(&name, (uint8_t)(*c >= 'A' && *c <= 'Z' ? *c | 0x20 : *c));
    for (uint32_t i = 0; i < v->count; i++) {
        if (i > 0) buf_add_byte(&name, ',');
        buf_add_bytes(&name, bare(v->v[i]));
    }
    uint8_t *to = arena_alloc(p->arena, name.len);
    memcpy(to, name.data, name.len);
    struct bytes copy = bytes_view(to, name.len);
    buf_free(&name);
    return copy;
}

#define ERR_COLLECT                                                                                \
    "Bad arguments for COLLECT: write FIELDS <* | count @field ...> [SORTBY count @field [ASC | "  \
    "DESC] ...] [LIMIT offset count], with up to 64 fields"

/* Parses the FIELDS of COLLECT. `*` means all columns that the earlier steps have named. */
static bool read_collected(struct parser *p, struct args *v, struct collecting *c)
{
    struct args names = {0};
    if (!args_word(v, "FIELDS")) return refuse(p, ERR_COLLECT);
    bool takes_all = args_word(v, "*");
    if (!takes_all && !args_list(v, &names)) return refuse(p, ERR_COLLECT);
    uint32_t first = p->columns->first, count = takes_all ? p->columns->count - first : names.count;
    if (count > COLLECTED_MAX) return refuse(p, ERR_COLLECT);
    c->columns = arena_alloc(p->arena, count * sizeof *c->columns + 1);
    c->names = arena_alloc(p->arena, count * sizeof *c->names + 1);
    for (uint32_t i = 0, at = first; i < count; i++, at++) {
        if (!takes_all && !read_column(p, &names, "COLLECT", &at)) return false;
        if (p->columns->v[at].is_terms) continue;
        c->names[c->columns_count] = p->columns->v[at].name;
        c->columns[c->columns_count++] = at;
    }
    return true;
}

static bool read_collect(struct parser *p, struct args *v, struct reducer *r)
{
    struct collecting *c = arena_alloc(p->arena, sizeof *c);
    struct args keys;
    *c = (struct collecting){.count = LIMIT_MAX};
    r->collecting = c;
    r->column = 0;
    if (!read_collected(p, v, c)) return false;
    if (args_word(v, "SORTBY") &&
        !(args_list(v, &keys) && read_sort_keys(p, keys, &c->keys, &c->keys_count)))
        return refuse(p, ERR_COLLECT);
    if (args_word(v, "LIMIT") && !find_read_limit(v, &c->offset, &c->count, p->why)) return false;
    return (!args_left(v) && c->keys_count <= COLLECTED_MAX) || refuse(p, ERR_COLLECT);
}

static bool read_reducer(struct parser *p, struct args *a, struct reducer *r, struct bytes *name)
{
    struct bytes function;
    struct args v;
    if (!args_take(a, &function))
        return refuse(p, "Bad arguments for REDUCE: Expected an argument");
    if (!args_list(a, &v)) {
        buf_addf(p->why, "Bad arguments for %.*s: Expected an argument, but none provided",
                 (int)function.len, (const char *)function.data);
        return false;
    }
    *r = (struct reducer){
        .how = reduce_find(function), .column = UINT32_MAX, .by = UINT32_MAX, .number = 0};
    if (r->how == NULL) {
        buf_addf(p->why, "No such reducer: %.*s", (int)function.len, (const char *)function.data);
        return false;
    }
    if (v.count < r->how->min || v.count > r->how->max) {
        buf_addf(p->why, "Bad arguments for %s: %s", r->how->name,
                 r->how->max == 0 ? "Count accepts 0 values only" : "wrong number of them");
        return false;
    }
    *name = name_reducer(p, r->how, &v);
    if (bytes_is(function, "COLLECT") && !read_collect(p, &v, r)) return false;
    if (args_left(&v) && !read_argument(p, &v, &r->column)) return false;
    if (args_word(&v, "BY")) {
        if (!read_argument(p, &v, &r->by)) return false;
        r->descending = args_word(&v, "DESC");
        if (!r->descending) (void)args_word(&v, "ASC");
    } else if (args_left(&v) && !args_double(&v, &r->number)) {
        return refuse(p, "Bad arguments for REDUCE: Could not convert argument to expected type");
    }
    return !args_word(a, "AS") || args_take(a, name) || refuse(p, "AS needs argument");
}

/* A later step could read only one of two columns with the same name, and a RESP3 row could show
 * only one. */
static bool add_group_column(struct parser *p, struct bytes name)
{
    bool is_new = find_column(p->columns, name) == UINT32_MAX;
    if (is_new)
        (void)add_column(p, name);
    else
        buf_addf(p->why, "Property `%.*s` specified more than once", (int)name.len,
                 (const char *)name.data);
    return is_new;
}

static bool read_group(struct parser *p, struct args *a)
{
    struct args by;
    struct reducer reducers[64];
    struct bytes names[64];
    uint32_t count = 0;
    if (!args_list(a, &by)) return refuse(p, "Bad arguments for GROUPBY: Expected an argument");
    struct step *s = add_step(p, STEP_GROUP);
    p->a->sorted = p->sort = NULL;
    s->keys = arena_alloc(p->arena, by.count * sizeof *s->keys + 1);
    while (args_left(&by))
        if (!read_column(p, &by, "GROUPBY", &s->keys[s->keys_count++].column)) return false;
    for (; args_word(a, "REDUCE"); count++) {
        if (count == COUNT_OF(reducers)) return refuse(p, "Too many reducers");
        if (!read_reducer(p, a, &reducers[count], &names[count])) return false;
    }
    s->reducers = arena_alloc(p->arena, count * sizeof *s->reducers + 1);
    memcpy(s->reducers, reducers, count * sizeof *reducers);
    s->reducers_count = count;
    const struct columns *from = p->columns;
    p->columns = s->columns = new_columns(p->arena);
    for (uint32_t i = 0; i < s->keys_count; i++)
        if (!add_group_column(p, from->v[s->keys[i].column].name)) return false;
    for (uint32_t i = 0; i < count; i++)
        if (!add_group_column(p, names[i])) return false;
    return true;
}

/* ---- The whole command. */

static bool read_cursor(struct aggregate *a, struct args *v, struct parser *p)
{
    a->with_cursor = true;
    a->cursor_count = 1000;
    a->cursor_idle_ms = 300000;
    while (true) {
        if (args_word(v, "COUNT")) {
            if (!args_u32(v, FIND_RESULTS_MAX, &a->cursor_count) || a->cursor_count == 0)
                return refuse(
                    p, "Bad arguments for COUNT: Could not convert argument to expected type");
        } else if (args_word(v, "MAXIDLE")) {
            if (!args_u32(v, INT32_MAX, &a->cursor_idle_ms))
                return refuse(
                    p, "Bad arguments for MAXIDLE: Could not convert argument to expected type");
        } else {
            return true;
        }
    }
}

static bool read_fused_keys(struct parser *p, struct args *v)
{
    struct node *keys = p->a->query.root;
    *keys = (struct node){.kind = NODE_KEYS, .weight = 1, .slop = -1};
    p->a->is_raw = true;
    return args_list(v, &keys->fields) || refuse(p, "Expected a list of keys");
}

static bool read_step(struct parser *p, struct args *v)
{
    struct aggregate *a = p->a;
    if (args_word(v, "LOAD")) return read_load(p, v);
    if (args_word(v, "APPLY")) return read_apply(p, v);
    if (args_word(v, "FILTER")) return read_filter(p, v);
    if (args_word(v, "GROUPBY")) return read_group(p, v);
    if (args_word(v, "SORTBY")) return read_sort(p, v);
    if (args_word(v, "LIMIT")) return read_limit(p, v);
    if (args_word(v, "WITHCURSOR")) return read_cursor(a, v, p);
    if (args_word(v, "ADDSCORES")) {
        a->add_scores = true;
        (void)load(p, BYTES_LIT("__score"), BYTES_LIT("__score"), true);
        return true;
    }
    if (args_word(v, "WITHSORTKEYS")) return a->find.with_sort_keys = true;
    if (find_next_narrows(v)) /* read_query() has parsed this option already, so only skip it. */
        return find_read_narrowing(&(struct find){0}, v, p->arena, p->why);
    if (args_word(v, "NOCONTENT")) return a->find.no_content = true;
    if (args_word(v, FUSED_KEYS)) return read_fused_keys(p, v);
    if (args_next_is(v, "RETURN") || args_next_is(v, "HIGHLIGHT") || args_next_is(v, "SUMMARIZE")) {
        buf_addf(p->why, "%.*s is not supported on FT.AGGREGATE", (int)v->v[v->at].len,
                 (const char *)v->v[v->at].data);
        return false;
    }
    if (args_word(v, "AS_OF")) {
        buf_addf(p->why, FIND_NO_AS_OF);
        return false;
    }
    bool took;
    if (!find_read_common(&a->find, v, p->why, &took)) return false;
    if (took) return true;
    buf_addf(p->why, "Unknown argument `%.*s` at position %u for <main>", (int)v->v[v->at].len,
             (const char *)v->v[v->at].data, v->at - 2);
    return false;
}

/* Parses the query's options, which may also follow the pipeline steps. Argument lists of steps are
 * skipped, since they may contain words that look like options. */
static bool read_query(struct aggregate *a, struct args v, struct arena *arena, struct buf *why)
{
    static const char *const lists[] = {"LOAD", "GROUPBY", "SORTBY", FUSED_KEYS};
    while (args_left(&v)) {
        bool took;
        struct args list;
        if (args_next_is(&v, "PARAMS") || args_next_is(&v, "VERBATIM") ||
            args_next_is(&v, "DIALECT") || args_next_is(&v, "LENIENT") ||
            (args_next_is(&v, "LANGUAGE") && v.at + 1 < v.count &&
             text_knows_language(v.v[v.at + 1]))) {
            if (!find_read_common(&a->find, &v, why, &took)) return false;
        } else if (find_next_narrows(&v)) {
            if (!find_read_narrowing(&a->find, &v, arena, why)) return false;
        } else if (args_word(&v, "REDUCE")) {
            v.at += args_left(&v);
            if (!args_list(&v, &list)) continue;
        } else if (!args_any_word(&v, lists, COUNT_OF(lists))) {
            v.at += args_next_is(&v, "AS") ? 2 : 1;
        } else if (!args_list(&v, &list)) {
            continue; /* The step's own parser reports the error. */
        }
    }
    if (!find_read_query(&a->find, &a->query, arena, why)) return false;
    a->yields_count = match_yield_names(&a->query, arena, a->yields);
    return true;
}

/* Late loading costs another request to the shards. It pays only for a cursor, which keeps many
 * rows for long, or for a sort, which discards many. */
static bool loads_late(const struct aggregate *a)
{
    bool sorts = false;
    for (const struct step *s = a->steps; s != NULL; s = s->next)
        sorts |= s->kind == STEP_SORT;
    return !a->is_raw && a->last == a->first && (sorts || a->with_cursor);
}

bool aggregate_read(struct aggregate *a, const struct bytes *argv, uint32_t argc,
                    const struct definition *def, struct arena *arena, struct buf *why)
{
    struct args v = {.v = argv, .count = argc, .at = 3};
    *a = (struct aggregate){.find = {.index = argv[1],
                                     .text = argv[2],
                                     .slop = -1,
                                     .timeout_ms = (uint32_t)search_settings.timeout_ms}};
    if (!read_query(a, v, arena, why)) return false;
    a->is_raw = a->query.knn.k > 0;
    struct parser p = {.a = a, .def = def, .arena = arena, .why = why, .last = &a->steps};
    a->first = p.columns = new_columns(arena);
    a->first->first = true;
    /* Column 0 holds all fields for LOAD *, and is empty otherwise. */
    (void)add_column(&p, bytes_view(NULL, 0));
    const struct guard *guard = guard_of(arena);
    while (args_left(&v)) {
        if (!read_step(&p, &v) || why->len > 0) return false;
        if (guard != NULL && guard->why != NULL) return refuse(&p, guard->why);
    }
    a->query.scoring = a->find.scoring;
    a->last = p.columns;
    a->shared = a->steps;
    a->loads_late = loads_late(a);
    while (!a->is_raw && a->shared != NULL &&
           (a->shared->kind == STEP_APPLY || a->shared->kind == STEP_FILTER))
        a->shared = a->shared->next;
    return true;
}
