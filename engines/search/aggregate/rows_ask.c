/* engines/search/aggregate/rows_ask.c: the coordinator's side of FT.AGGREGATE, and FT.CURSOR, which
 * returns the rows page by page. A cursor stores only the columns that the pipeline steps read. The
 * other fields are fetched from the shards for each page.
 *
 * A document may have changed by then. A query without a cursor is then repeated with whole rows. A
 * cursor asks the shards to rebuild the changed rows, keeps them at their old positions, and leaves
 * out those that no longer match. */
#include <math.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "engines/search/aggregate/cursors.h"
#include "engines/search/aggregate/rows.h"
#include "engines/search/query/field_map.h"
#include "engines/search/query/hybrid.h"
#include "engines/search/rights.h"
#include "shard/base/limits.h"

#define FEW_STEPS 8u
/* How often a hybrid query is repeated because a hit has changed. After that, changed documents are
 * left out. */
#define HYBRID_REPEATS_MAX 3u

struct result {
    struct result *next; /* Links the cursors. */
    uint64_t id;
    int64_t until_ms; /* The cursor is dropped at this time if nobody reads it. */
    struct guard guard;
    struct arena arena;
    uint8_t db;
    struct bytes *argv; /* Copies of the arguments. */
    uint32_t argc;
    struct aggregate a;
    struct kept_answers parts; /* The shards' answers, into which the rows' texts point. */
    struct buf why;
    struct fused *fused; /* The hits of FT.HYBRID, or NULL for FT.AGGREGATE. */
    uint32_t page;       /* The number of rows in the reply that is being made. */
    /* After a full page the cursor stays open, as in RediSearch, even if no rows remain. */
    bool is_page_full;
    struct bytes counts; /* The document frequencies of the query's words, for scoring. */
    bool reads_at_match; /* The shards load all fields when they match, instead of late. */
    bool is_outdated;    /* A document that the hybrid query found has changed since. */
    struct rows rows;
    uint64_t total;
    uint32_t at; /* The number of rows that were sent. */
    struct profile profile;
};

static void result_free(struct result *s)
{
    buf_free(&s->why);
    kept_answers_free(&s->parts);
    if (s->fused != NULL) hits_free(&s->fused->hits);
    if (s->fused != NULL && s->fused->hybrid != NULL) hybrid_free(s->fused->hybrid);
    arena_free(&s->arena);
    guard_free(&s->guard);
    mem_free(MEM_EXEC, s, sizeof *s);
}

/* ---- Cursors. They belong to the node, since any connection may continue one. They are few and
 * short-lived. */

#define CURSORS_MAX 128u /* The most cursors of one index. */
#define SERIAL_BITS (53u - SEARCH_CURSOR_ORIGIN_BITS)
#define SERIAL_MAX ((1u << SERIAL_BITS) - 1)

_Atomic uint32_t search_cursor_origin;
static struct {
    pthread_mutex_t lock;
    struct result *all;
    uint32_t count;
    uint64_t last;
} cursors = {.lock = PTHREAD_MUTEX_INITIALIZER};

static bool is_of(const struct result *s, uint8_t db, struct bytes index, bool any_in_scope)
{
    return any_in_scope ? scope_holds(scope_of(index), s->argv[1])
                        : s->db == db && bytes_equal(index, s->argv[1]);
}

/* Removes a cursor from the list and returns it, so that the caller has exclusive use of it. With
 * id 0, returns any cursor that has timed out. */
static struct result *take_cursor(uint64_t id, uint8_t db, struct bytes index, bool of_any_index)
{
    struct result *found = NULL;
    int64_t now = (int64_t)clock_now_ms();
    (void)pthread_mutex_lock(&cursors.lock);
    for (struct result **link = &cursors.all; *link != NULL; link = &(*link)->next)
        if (id == 0 ? (*link)->until_ms <= now
                    : (*link)->id == id && is_of(*link, db, index, of_any_index)) {
            found = *link;
            *link = found->next;
            cursors.count--;
            break;
        }
    (void)pthread_mutex_unlock(&cursors.lock);
    return found;
}

void search_sweep_cursors(void)
{
    struct result *old;
    while ((old = take_cursor(0, 0, BYTES_LIT(""), true)) != NULL)
        result_free(old);
}

void search_end_cursors_if(bool (*must_end)(void *ctx, uint64_t tenant, size_t bytes), void *ctx)
{
    (void)pthread_mutex_lock(&cursors.lock);
    for (struct result *s = cursors.all; s != NULL; s = s->next)
        if (must_end(ctx, s->guard.memory.tenant, s->guard.memory.held)) s->until_ms = 0;
    (void)pthread_mutex_unlock(&cursors.lock);
    search_sweep_cursors();
}

static bool is_of_tenant(void *wanted, uint64_t tenant, size_t bytes)
{
    (void)bytes;
    return tenant == *(uint64_t *)wanted;
}

void search_end_cursors(struct bytes scope)
{
    search_end_cursors_if(is_of_tenant, &(uint64_t){account_of_name(scope)});
}

static uint32_t count_cursors(uint8_t db, struct bytes index, uint32_t *all_out)
{
    uint32_t own = 0;
    search_sweep_cursors();
    (void)pthread_mutex_lock(&cursors.lock);
    for (const struct result *s = cursors.all; s != NULL; s = s->next)
        own += s->db == db && bytes_equal(s->argv[1], index);
    *all_out = cursors.count;
    (void)pthread_mutex_unlock(&cursors.lock);
    return own;
}

/* Puts the cursor on the list and returns its id. From then on another thread may take it. */
static uint64_t put_cursor(struct result *s)
{
    (void)pthread_mutex_lock(&cursors.lock);
    /* A cursor from before a restart must not name one of these. */
    if (cursors.last == 0) cursors.last = (uint32_t)hash_bytes(BYTES_LIT("cursors"));
    if (s->id == 0)
        s->id = (uint64_t)search_cursor_origin << SERIAL_BITS | (cursors.last++ % SERIAL_MAX + 1);
    uint64_t id = s->id;
    s->until_ms = (int64_t)clock_now_ms() + s->a.cursor_idle_ms;
    s->next = cursors.all;
    cursors.all = s;
    cursors.count++;
    (void)pthread_mutex_unlock(&cursors.lock);
    return id;
}

void search_reply_cursor_stats(struct reply *r, uint8_t db, struct bytes index)
{
    static const char *const names[] = {"global_idle", "global_total", "index_capacity",
                                        "index_total"};
    uint32_t all, own = count_cursors(db, index, &all);
    const uint32_t values[] = {all, all, CURSORS_MAX, own};
    reply_map(r, COUNT_OF(names));
    for (uint32_t i = 0; i < COUNT_OF(names); i++) {
        reply_status(r, names[i]);
        reply_i64(r, values[i]);
    }
}

/* ---- the reply */

static void reply_field(struct reply *r, struct bytes name, const struct value *v, int64_t *pairs)
{
    reply_bulk(r, name);
    value_reply(r, v);
    ++*pairs;
}

static void reply_row(struct reply *r, const struct columns *c, const struct value *one)
{
    int64_t pairs = 0;
    struct field_map map = field_map_begin(r);
    for (uint32_t i = 0; c->first && i + 1 < one[0].count; i += 2)
        reply_field(r, one[0].items[i].text, &one[0].items[i + 1], &pairs);
    for (uint32_t i = c->first; i < c->count; i++) {
        bool is_among_all =
            c->takes_all && column_is_of_hash(&c->v[i]) && bytes_equal(c->v[i].name, c->v[i].path);
        bool is_nan = c->v[i].yield > 0 && one[i].kind == VALUE_NUMBER && isnan(one[i].number);
        bool absent = c->v[i].loaded &&
                      (value_is_null(&one[i]) || is_among_all || is_nan || c->v[i].is_terms);
        if (!absent) reply_field(r, c->v[i].name, &one[i], &pairs);
    }
    field_map_end(r, map, pairs);
}

static void reply_sort_key(struct reply *r, const struct aggregate *a, const struct value *row)
{
    char number[VALUE_TEXT_MAX];
    const struct value *v = a->sorted != NULL ? &row[a->sorted->keys[0].column] : NULL;
    if (v == NULL || value_is_null(v)) {
        reply_null(r);
        return;
    }
    struct buf text = {.tag = MEM_EXEC};
    buf_add_byte(&text, v->kind == VALUE_NUMBER ? '#' : '$');
    buf_add_bytes(&text, value_as_text(v, number));
    reply_bulk(r, buf_bytes(&text));
    buf_free(&text);
}

static void reply_whole_row(struct reply *r, const struct aggregate *a, const struct value *row)
{
    const struct find *f = &a->find;
    bool is_map = r->proto == 3;
    if (is_map) reply_map(r, 1 + f->with_sort_keys + !f->no_content);
    if (is_map && f->with_sort_keys) reply_status(r, "sortkey");
    if (f->with_sort_keys) reply_sort_key(r, a, row);
    if (is_map && !f->no_content) reply_status(r, "extra_attributes");
    if (!f->no_content) reply_row(r, a->last, row);
    if (!is_map) return;
    reply_status(r, "values");
    reply_array(r, 0);
}

static void reply_rows(struct reply *r, const struct result *s, struct value *const *rows,
                       uint32_t count)
{
    /* Clients recognise the end of a cursor by an empty page whose total is 0. */
    int64_t total = count == 0 && s->at > 0 ? 0 : (int64_t)s->total;
    if (r->proto == 3) {
        reply_map(r, 5);
        reply_status(r, "attributes");
        reply_array(r, 0);
        reply_status(r, "total_results");
        reply_i64(r, total);
        reply_status(r, "format");
        reply_status(r, "STRING");
        reply_status(r, "results");
        reply_array(r, count);
    } else {
        reply_array(r, 1 + (int64_t)count * (s->a.find.with_sort_keys + !s->a.find.no_content));
        reply_i64(r, total);
    }
    for (uint32_t i = 0; i < count; i++, pace())
        reply_whole_row(r, &s->a, rows[i]);
    if (r->proto != 3) return;
    reply_status(r, "warning");
    reply_array(r, 0);
}

static void reply_fused(struct reply *r, const struct result *s, struct value *const *rows,
                        uint32_t count)
{
    hybrid_reply_head(r, s->total, count);
    for (uint32_t i = 0; i < count; i++, pace())
        reply_row(r, s->a.last, rows[i]);
    hybrid_reply_tail(r, s->fused->hybrid->begin_ns);
}

struct page { /* One reply's worth of rows: result->page rows, starting at result->at. */
    struct result *result;
    struct arena arena;
    struct value **rows; /* An entry is NULL if the row's document has changed or was deleted. */
    uint32_t count, changed;
    struct rows made; /* The rows of changed documents, as rebuilt by the shards. */
    /* Limits the pipeline steps on the rebuilt rows, which allocate from `values`. */
    struct guard guard;
    struct arena values;
    struct buf wire; /* `wire` and `reply` hold a page that is written in slices. */
    struct reply reply;
};

static struct page *page_new(struct result *s)
{
    struct page *p = mem_zalloc(MEM_EXEC, sizeof *p);
    p->result = s;
    p->wire.tag = MEM_REPLY;
    arena_init(&p->arena);
    guard_init(&p->guard, s->argv[1]);
    p->values = (struct arena){.meter = &p->guard.meter};
    return p;
}

/* Frees the page, and also p->result if the page still owns it. */
static void page_free(struct page *p)
{
    if (p->result != NULL) result_free(p->result);
    arena_free(&p->arena);
    arena_free(&p->values);
    guard_free(&p->guard);
    buf_free(&p->wire);
    mem_free(MEM_EXEC, p, sizeof *p);
}

static void write_page(const struct page *p, struct reply *r)
{
    const struct result *s = p->result;
    r->start = r->out != NULL ? r->out->len : 0;
    r->may_refuse = true;
    if (s->a.with_cursor) reply_array(r, 2);
    if (!s->a.with_cursor) profile_begin_reply(&s->profile, r);
    (s->fused != NULL && !s->a.with_cursor ? reply_fused : reply_rows)(r, s, p->rows, p->count);
    if (!s->a.with_cursor) profile_end_reply(&s->profile, r);
    r->may_refuse = false;
}

static void end_page(struct call *c, struct page *p)
{
    bool too_large = c->reply->too_large;
    struct result *s = p->result;
    s->at += s->page;
    bool stays = s->is_page_full && !too_large;
    if (too_large)
        reply_refuse_large(c->reply);
    else if (s->a.with_cursor)
        reply_i64(c->reply, stays ? (int64_t)put_cursor(s) : 0);
    if (stays) p->result = NULL;
    page_free(p);
}

static void write_long_page(void *page)
{
    struct page *p = page;
    struct result *s = p->result;
    write_page(p, &p->reply);
    guard_empty(&p->arena);
    if (s->a.with_cursor || s->fused != NULL) return;
    kept_answers_discard(&s->parts);
    kept_answers_free(&s->parts);
    guard_empty(&s->arena);
}

static void send_long_page(struct call *c, void *page)
{
    struct page *p = page;
    if (is_abandoned(c)) {
        page_free(p);
        return;
    }
    c->reply->start = c->reply->out->len;
    c->reply->too_large = p->reply.too_large;
    if (!p->reply.too_large) reply_take(c->reply, &p->wire);
    end_page(c, p);
}

/* True if writing a page of `rows` rows, or freeing the result afterwards, takes several slices. */
static bool is_long_page(const struct result *s, uint32_t rows)
{
    return rows > LONG_ITEMS || (!s->a.with_cursor && guard_holds_much(&s->guard));
}

/* Replies with the page, and frees it. Rows that point into short shard answers are written at
 * once: those answers are freed when the join callback returns, and hold few rows. */
static void reply_page(struct call *c, struct page *p)
{
    const struct result *s = p->result;
    for (uint32_t i = 0; i < s->page; i++)
        if (p->rows[i] != NULL) p->rows[p->count++] = p->rows[i];
    if (is_long_page(s, p->count) && (s->parts.are_long || s->a.loads_late)) {
        p->reply = (struct reply){.out = &p->wire, .proto = c->reply->proto};
        paced_call(c, true, write_long_page, send_long_page, p);
        return;
    }
    write_page(p, c->reply);
    end_page(c, p);
}

/* ---- Third request to the shards: loading the fields that no step reads */

/* Returns the document key that is stored after a row's columns. Its data is NULL if the shard
 * stored none. */
static struct bytes key_of(const struct result *s, const struct value *row)
{
    const struct value *key = &row[s->a.first->count];
    if (key->kind == VALUE_ITEMS) key = key->items;
    return key->kind == VALUE_TEXT ? key->text : bytes_view(NULL, 0);
}

static uint32_t stamp_of_row(const struct result *s, const struct value *row)
{
    const struct value *key = &row[s->a.first->count];
    return key->kind == VALUE_ITEMS ? (uint32_t)key->items[1].number : 0;
}

/* Returns the key from which the row's remaining fields must be loaded. Its data is NULL if the row
 * is complete. */
static struct bytes late_key(const struct result *s, const struct value *row)
{
    return s->a.loads_late ? key_of(s, row) : bytes_view(NULL, 0);
}

/* A copy of the row, with the names and values that a shard has loaded. */
static struct value *complete_row(const struct columns *c, const struct value *row,
                                  struct bytes fields, struct arena *arena)
{
    struct value *one =
        memcpy(arena_alloc(arena, c->count * sizeof *one), row, c->count * sizeof *one);
    struct reader r = {fields.data, fields.data + fields.len};
    for (uint32_t i = 1; i < c->count; i++) {
        if (!column_may_be_late(c, i)) continue;
        (void)read_bytes(&r);
        struct bytes value = read_bytes(&r);
        if (value_is_null(&one[i]) && value.data != NULL) one[i] = value_text(value);
    }
    if (!c->takes_all) return one;
    /* Each name and each value takes at least 8 bytes, for its length, which bounds their
     * number. */
    one[0] = (struct value){.kind = VALUE_ITEMS,
                            .items = arena_alloc(arena, fields.len / 8 * sizeof *one + 1)};
    while (r.at < r.end)
        one[0].items[one[0].count++] = value_text(read_bytes(&r));
    return one;
}

/* Runs a rebuilt row through the APPLY and FILTER steps that the shard did not run. Returns false
 * if the row is filtered out. */
static bool passes_steps(struct page *p, struct value *row)
{
    struct result *s = p->result;
    for (const struct step *step = s->a.shared; step != NULL; step = step->next)
        if ((step->kind == STEP_APPLY || step->kind == STEP_FILTER) &&
            !steps_take(step, step->next, row, &p->values, &s->why))
            return false;
    return true;
}

static int by_row_key(const void *a, const void *b, void *result)
{
    return bytes_compare(key_of(result, *(struct value *const *)a),
                         key_of(result, *(struct value *const *)b));
}

static struct value *find_row(const struct result *s, const struct rows *sorted, struct bytes key)
{
    for (uint32_t low = 0, high = sorted->count; low < high;) {
        uint32_t middle = low + (high - low) / 2;
        int order = bytes_compare(key, key_of(s, sorted->v[middle]));
        if (order == 0) return sorted->v[middle];
        if (order < 0)
            high = middle;
        else
            low = middle + 1;
    }
    return NULL;
}

static void read_rows(const struct result *s, struct reader *r, struct rows *out,
                      struct arena *arena)
{
    uint32_t width = s->a.first->count + 1;
    for (uint32_t left = read_u32(r); left > 0; left--, pace()) {
        struct value *one = arena_alloc(arena, width * sizeof *one);
        for (uint32_t c = 0; c < width; c++)
            one[c] = value_read(r, arena);
        rows_add(out, one, arena);
    }
}

static void replace_changed(void *page)
{
    struct page *p = page;
    struct result *s = p->result;
    if (p->made.count > 1) qsort_r(p->made.v, p->made.count, sizeof *p->made.v, by_row_key, s);
    for (uint32_t i = 0; i < s->page && s->why.len == 0; i++) {
        const struct value *was = s->rows.v[s->at + i];
        struct value *row = p->rows[i] == NULL ? find_row(s, &p->made, key_of(s, was)) : NULL;
        if (row != NULL && stamp_of_row(s, row) != 0 && passes_steps(p, row)) p->rows[i] = row;
    }
}

static void join_changed(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct page *p = arg;
    struct result *s = p->result;
    struct bytes part[ANSWER_PARTS_MAX];
    bool ok = !is_abandoned(c) && !answers_failed(c, part, parts, count);
    for (uint32_t i = 0; ok && i < count; i++) {
        struct bytes kept = copy_bytes(part[i], &p->arena);
        struct reader r = {kept.data, kept.data + kept.len};
        (void)read_total(&r);
        read_rows(s, &r, &p->made, &p->arena);
    }
    if (ok && !guard_run(&p->guard, replace_changed, p) && s->why.len == 0)
        buf_addf(&s->why, "%s", p->guard.why);
    if (s->why.len > 0) reply_errorf(c->reply, "%.*s", (int)s->why.len, (const char *)s->why.data);
    if (ok && s->why.len == 0)
        reply_page(c, p);
    else
        page_free(p);
}

static void write_rows_question(struct buf *out, const struct result *s, enum rows_mode mode)
{
    question_write(out, ASK_ROWS, s->db, s->argv, s->argc);
    write_bytes(out, s->counts);
    if (mode != ROWS_WHOLE) buf_add_byte(out, (uint8_t)mode);
}

static void ask_changed(struct call *c, struct page *p)
{
    const struct result *s = p->result;
    struct buf question = {.tag = MEM_EXEC};
    write_rows_question(&question, s, ROWS_OF_KEYS);
    write_u32(&question, p->changed);
    for (uint32_t i = 0; i < s->page; i++)
        if (p->rows[i] == NULL) write_bytes(&question, key_of(s, s->rows.v[s->at + i]));
    engine_ask(c, &search_engine, buf_bytes(&question), join_changed, p);
    buf_free(&question);
}

static void complete_page(struct page *p, const struct bytes *parts, uint32_t count)
{
    const struct result *s = p->result;
    size_t bytes = s->page * sizeof(struct bytes);
    struct bytes *fields = memset(arena_alloc(&p->arena, bytes), 0, bytes);
    uint32_t loaded = 0, asked = 0;
    for (uint32_t i = 0; i < count; i++)
        for (struct reader r = {parts[i].data, parts[i].data + parts[i].len}; r.at < r.end;) {
            uint32_t at = read_u32(&r);
            loaded += fields[at].data == NULL;
            fields[at] = read_bytes(&r);
        }
    for (uint32_t i = 0; i < s->page; i++)
        p->changed += late_key(s, s->rows.v[s->at + i]).data != NULL;
    p->changed -= loaded;
    p->rows = arena_alloc(&p->arena, s->page * sizeof *p->rows);
    for (uint32_t i = 0; i < s->page; i++) {
        p->rows[i] = s->rows.v[s->at + i];
        if (late_key(s, p->rows[i]).data == NULL) continue;
        struct bytes own = fields[asked++];
        /* Copy the fields if they must outlive the shards' answers: while changed rows are rebuilt,
         * or while a long page is written. */
        if (own.data != NULL && (p->changed > 0 || is_long_page(s, s->page)))
            own = copy_bytes(own, &p->arena);
        p->rows[i] = own.data != NULL ? complete_row(s->a.first, p->rows[i], own, &p->arena) : NULL;
    }
}

static void repeat_whole(struct call *c, const struct result *s);

static void join_late(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct result *s = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    struct page *p = page_new(s);
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        page_free(p);
        return;
    }
    complete_page(p, part, count);
    if (p->changed == 0) {
        reply_page(c, p);
    } else if (s->a.with_cursor) {
        ask_changed(c, p);
    } else {
        repeat_whole(c, s);
        page_free(p);
    }
}

/* Asks the shards for the page's late columns, with the request that FT.SEARCH uses to load the
 * fields of its hits. */
static void ask_late(struct call *c, struct result *s, uint32_t keys)
{
    const struct columns *all = s->a.first;
    char number[NUM_I64_TEXT_MAX];
    struct buf question = {.tag = MEM_EXEC};
    struct arena_mark mark = arena_mark(&s->arena);
    struct bytes *argv = arena_alloc(&s->arena, (5 + 3 * (size_t)all->count) * sizeof *argv);
    uint32_t argc = 5;
    for (uint32_t i = 1; i < all->count; i++) {
        if (!column_may_be_late(all, i)) continue;
        argv[argc++] = all->v[i].path;
        argv[argc++] = BYTES_LIT("AS");
        argv[argc++] = BYTES_LIT("_");
    }
    const struct bytes head[] = {BYTES_LIT("FT.SEARCH"), s->argv[1], BYTES_LIT("*"),
                                 BYTES_LIT("RETURN"),
                                 bytes_view(number, num_format_u64(number, argc - 5))};
    memcpy(argv, head, sizeof head);
    question_write(&question, ASK_LOAD, s->db, argv, all->takes_all ? 3 : argc);
    arena_rewind(&s->arena, mark);
    write_u32(&question, keys);
    for (uint32_t i = 0; i < s->page; i++)
        if (late_key(s, s->rows.v[s->at + i]).data != NULL)
            write_bytes(&question, late_key(s, s->rows.v[s->at + i]));
    for (uint32_t i = 0; i < s->page; i++)
        if (late_key(s, s->rows.v[s->at + i]).data != NULL)
            write_u32(&question, stamp_of_row(s, s->rows.v[s->at + i]));
    engine_ask(c, &search_engine, buf_bytes(&question), join_late, s);
    buf_free(&question);
}

/* Returns false if the result cannot stay as a cursor. The error has then been replied, and `s` freed. */
static bool may_keep(struct call *c, struct result *s)
{
    uint32_t all;
    if (count_cursors(s->db, s->argv[1], &all) >= CURSORS_MAX)
        reply_errorf(c->reply,
                     "Too many cursors allocated for index: %u are open; read them to their end or "
                     "use FT.CURSOR DEL",
                     CURSORS_MAX);
    else if (!work_memory_keep(&s->guard.memory, s->guard.meter.bytes))
        reply_error(c->reply, ERR_BUDGET);
    else
        return true;
    result_free(s);
    return false;
}

/* Replies with the next `count` rows. Takes ownership of `s`. */
static void reply_some(struct call *c, struct result *s, uint32_t count)
{
    uint32_t left = s->rows.count - s->at, keys = 0;
    s->is_page_full = s->a.with_cursor && count <= left && left > 0;
    s->page = s->is_page_full ? count : left;
    if (s->id == 0 && s->is_page_full && !may_keep(c, s)) return;
    for (uint32_t i = 0; s->a.loads_late && i < s->page; i++)
        keys += late_key(s, s->rows.v[s->at + i]).data != NULL;
    if (keys > 0) {
        ask_late(c, s, keys);
        return;
    }
    struct page *p = page_new(s);
    p->rows = s->page > 0 ? s->rows.v + s->at : NULL;
    reply_page(c, p);
}

/* ---- Second request to the shards: the rows */

static int by_key(const void *a, const void *b)
{
    pace();
    return bytes_compare(((const struct hit *)a)->key, ((const struct hit *)b)->key);
}

/* Gives each row its hybrid scores, and stores its rank in the extra value after the columns. Drops
 * the rows of documents that have changed since the hybrid query found them. */
static void add_fused(struct result *s)
{
    const struct columns *c = s->a.first;
    struct hits *hits = &s->fused->hits;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < hits->count; i++)
        hits->v[i].place = i;
    if (hits->count > 0) qsort(hits->v, hits->count, sizeof *hits->v, by_key);
    for (uint32_t i = 0; i < s->rows.count; i++, pace()) {
        struct value *row = s->rows.v[i];
        const struct hit *one =
            bsearch(&(struct hit){.key = row[1].text}, hits->v, hits->count, sizeof *one, by_key);
        assert(one != NULL);
        if (one->stamp != 0 && one->stamp != stamp_of_row(s, row)) continue;
        s->rows.v[kept++] = row;
        row[c->count] = value_number((double)one->place);
        for (uint32_t at = 1; at < c->count; at++)
            for (uint32_t n = 0; n < FUSED_SCORES; n++)
                if (c->v[at].loaded && bytes_equal(c->v[at].path, s->fused->names[n]))
                    row[at] =
                        isnan(one->yields[n]) ? (struct value){0} : value_number(one->yields[n]);
    }
    s->rows.count = kept;
    s->is_outdated = kept < hits->count;
}

/* Keeps the k nearest rows of all shards. */
static void keep_nearest(struct result *s, uint32_t k)
{
    struct sort_key by = {.column = s->a.first->count};
    rows_sort(&s->rows,
              &(struct step){.kind = STEP_SORT, .keys = &by, .keys_count = 1, .count = k});
    s->total = s->rows.count;
}

static const char *const stage_names[] = {[STEP_APPLY] = "Projector",
                                          [STEP_FILTER] = "Filter",
                                          [STEP_SORT] = "Sorter",
                                          [STEP_LIMIT] = "Pager/Limiter",
                                          [STEP_GROUP] = "Grouper"};

static void join_and_run(void *result)
{
    struct result *s = result;
    const struct step *from = s->a.shared;
    struct groups *groups = !s->a.is_raw && from != NULL && from->kind == STEP_GROUP
                                ? groups_new(from, &s->arena)
                                : NULL;
    for (uint32_t i = 0; i < s->parts.count; i++) {
        struct reader r = {s->parts.v[i].data, s->parts.v[i].data + s->parts.v[i].len};
        s->total += read_total(&r);
        if (groups != NULL)
            groups_merge(groups, &r);
        else
            read_rows(s, &r, &s->rows, &s->arena);
        figures_add(&s->profile.figures, &r);
    }
    profile_stage(&s->profile, "Index", s->total);
    if (groups != NULL) {
        groups_finish(groups, &s->rows);
        s->total = s->rows.count;
        from = from->next;
        profile_stage(&s->profile, stage_names[STEP_GROUP], s->total);
    }
    if (s->fused != NULL) add_fused(s);
    if (s->a.is_raw) keep_nearest(s, s->a.query.knn.k > 0 ? s->a.query.knn.k : s->rows.count);
    for (; from != NULL; from = from->next) {
        if (!step_run(from, &s->rows, &s->total, &s->arena, &s->why)) return;
        profile_stage(&s->profile, stage_names[from->kind], s->rows.count);
    }
    int64_t most = search_settings.max_aggregate_results;
    if (!s->a.with_cursor && s->fused == NULL && most >= 0 && s->rows.count > most)
        s->rows.count = (uint32_t)most;
}

static void run(void *result)
{
    struct result *s = result;
    if (!guard_run(&s->guard, join_and_run, s) && s->why.len == 0)
        buf_addf(&s->why, "%s", s->guard.why);
}

static void refuse(struct call *c, struct result *s)
{
    reply_errorf(c->reply, "%.*s", (int)s->why.len, (const char *)s->why.data);
    result_free(s);
}

static void repeat_hybrid(struct call *c, struct result *s)
{
    struct hybrid *h = s->fused->hybrid;
    s->fused->hybrid = NULL;
    result_free(s);
    hybrid_run_again(c, h);
}

static void open_leg_cursor(struct call *c, struct result *s)
{
    if (!may_keep(c, s)) return;
    struct hybrid *h = s->fused->hybrid;
    s->fused->hybrid = NULL;
    hybrid_cursor_opened(c, h, put_cursor(s));
}

static void ran(struct call *c, void *result)
{
    struct result *s = result;
    profile_note(&s->profile, "Joining time");
    if (is_abandoned(c))
        result_free(s);
    else if (s->why.len > 0)
        refuse(c, s);
    else if (s->is_outdated && s->fused->hybrid->repeats < HYBRID_REPEATS_MAX)
        repeat_hybrid(c, s);
    else if (s->fused != NULL && s->a.with_cursor)
        open_leg_cursor(c, s);
    else
        reply_some(c, s, s->a.cursor_count);
}

/* True if the coordinator's steps may be slow even for few rows: GROUPBY on a list puts a row into
 * many groups, and each step visits all rows. */
static bool may_take_long(const struct aggregate *a)
{
    uint32_t count = 0;
    for (const struct step *s = a->shared; s != NULL; s = s->next)
        if (++count > FEW_STEPS || (s->kind == STEP_GROUP && (s != a->shared || a->is_raw)))
            return true;
    return false;
}

static void join_rows(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct result *s = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        result_free(s);
        return;
    }
    profile_note(&s->profile, "Matching time");
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += part[i].len;
    guard_expect(&s->arena, bytes);
    if (s->guard.why != NULL) {
        buf_addf(&s->why, "%s", s->guard.why);
        refuse(c, s);
        return;
    }
    guard_set_timeout(&s->guard, s->a.find.timeout_ms);
    /* The answers are freed when this function returns, so work that goes on later needs copies. */
    bool in_slices = may_take_long(&s->a);
    kept_answers_free(&s->parts);
    s->parts = keep_parts(part, count, in_slices || s->a.with_cursor || s->a.loads_late, &s->arena);
    paced_call(c, in_slices || s->parts.are_long, run, ran, s);
}

static void ask_rows(struct call *c, struct result *s, struct bytes counts)
{
    struct buf question;
    buf_init(&question, MEM_EXEC);
    s->counts = counts.len > 0 ? copy_bytes(counts, &s->arena) : counts;
    write_rows_question(&question, s, s->reads_at_match ? ROWS_WHOLE : ROWS_STAMPED);
    find_ask_shards(c, &s->a.find, buf_bytes(&question), join_rows, s);
    buf_free(&question);
}

/* ---- First request to the shards: the document frequencies of the words, if the rows need
 * scores */

static void counted(struct call *c, void *result, struct bytes counts)
{
    !is_abandoned(c) ? ask_rows(c, result, counts) : result_free(result);
}

static void join_count(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct result *s = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        result_free(s);
        return;
    }
    match_join_counts(c, &s->a.query, part, count, counted, s);
}

/* Writes the arguments `name number list…` to `to`, and returns how many it wrote. */
static uint32_t put_option(struct bytes *to, const char *name, uint32_t number, struct args list,
                           struct arena *arena)
{
    char text[NUM_I64_TEXT_MAX];
    to[0] = bytes_of(name);
    to[1] = copy_bytes(bytes_view(text, num_format_u64(text, number)), arena);
    if (list.count > 0) memcpy(to + 2, list.v, list.count * sizeof *to);
    return 2 + list.count;
}

/* Asks the shards for document frequencies, as FT.SEARCH does. Passes on the options that affect
 * which terms the query has. */
static void ask_count(struct call *c, struct result *s)
{
    struct buf question;
    const struct find *f = &s->a.find;
    uint32_t argc = 3;
    struct bytes *argv =
        arena_alloc(&s->arena, (f->params.count + f->fields.count + 16) * sizeof *argv);
    memcpy(argv, s->argv, 3 * sizeof *argv);
    argc += put_option(argv + argc, "PARAMS", f->params.count, f->params, &s->arena);
    argc += put_option(argv + argc, "INFIELDS", f->fields.count, f->fields, &s->arena);
    if (f->slop >= 0)
        argc += put_option(argv + argc, "SLOP", (uint32_t)f->slop, (struct args){0}, &s->arena);
    if (f->in_order) argv[argc++] = BYTES_LIT("INORDER");
    if (s->a.find.verbatim) argv[argc++] = BYTES_LIT("VERBATIM");
    if (s->a.find.lenient) argv[argc++] = BYTES_LIT("LENIENT");
    if (s->a.find.language.len > 0) argv[argc++] = BYTES_LIT("LANGUAGE");
    if (s->a.find.language.len > 0) argv[argc++] = s->a.find.language;
    argv[argc++] = BYTES_LIT("DIALECT");
    argv[argc++] = bytes_of(s->a.find.dialect == 1 ? "1" : "2");
    buf_init(&question, MEM_EXEC);
    question_write(&question, ASK_COUNT, s->db, argv, argc);
    find_ask_shards(c, &s->a.find, buf_bytes(&question), join_count, s);
    buf_free(&question);
}

/* ---- commands */

/* The distances that a query names become columns without a LOAD. This adds an explicit LOAD for
 * them to the shards' request, so that nodes of all versions build the same columns. */
static void load_yields(struct result *s)
{
    char number[NUM_I64_TEXT_MAX];
    uint32_t count = s->a.yields_count;
    struct bytes *argv = arena_alloc(&s->arena, (s->argc + 2 + count) * sizeof *argv);
    memcpy(argv, s->argv, 3 * sizeof *argv);
    argv[3] = BYTES_LIT("LOAD");
    argv[4] = copy_bytes(bytes_view(number, num_format_u64(number, count)), &s->arena);
    memcpy(argv + 5, s->a.yields, count * sizeof *argv);
    memcpy(argv + 5 + count, s->argv + 3, (s->argc - 3) * sizeof *argv);
    s->argv = argv;
    s->argc += 2 + count;
}

static bool shows_yields(const struct aggregate *a)
{
    uint32_t shown = 0;
    for (uint32_t i = 1; i < a->first->count; i++)
        shown |= 1u << a->first->v[i].yield;
    return (uint32_t)__builtin_popcount(shown >> 1) == a->yields_count;
}

static struct result *result_new(const struct call *c, const struct bytes *argv, uint32_t argc)
{
    struct result *s = mem_zalloc(MEM_EXEC, sizeof *s);
    buf_init(&s->why, MEM_EXEC);
    guard_init(&s->guard, argv[1]);
    s->arena = (struct arena){.meter = &s->guard.meter};
    s->argc = argc;
    s->argv = find_copy_args(argv, &s->argc, &s->arena);
    s->db = c->db;
    return s;
}

static void begin(struct call *c, struct result *s)
{
    bool ok = aggregate_read(&s->a, s->argv, s->argc, NULL, &s->arena, &s->why);
    if (ok && !shows_yields(&s->a)) {
        load_yields(s);
        ok = aggregate_read(&s->a, s->argv, s->argc, NULL, &s->arena, &s->why);
    }
    if (ok && s->profile.on)
        profile_start(&s->profile, s->profile.begin_ns, &s->a.find, &s->a.query, &s->arena);
    if (!ok)
        refuse(c, s);
    else if (s->a.query.words > 0 && (s->a.add_scores || match_has_patterns(s->a.query.root)))
        ask_count(c, s);
    else
        ask_rows(c, s, bytes_view(NULL, 0));
}

static void repeat_whole(struct call *c, const struct result *s)
{
    struct result *again = result_new(c, s->argv, s->argc);
    again->db = s->db;
    again->profile = (struct profile){.on = s->profile.on, .begin_ns = s->profile.begin_ns};
    again->reads_at_match = true;
    begin(c, again);
}

void search__aggregate(struct call *c, bool profiles)
{
    struct result *s = result_new(c, c->argv, c->argc);
    if (profiles) s->profile = (struct profile){.on = true, .begin_ns = slice_until(0)};
    begin(c, s);
}

void search__aggregate_fused(struct call *c, const struct bytes *argv, uint32_t argc,
                             const struct fused *fused)
{
    struct result *s = result_new(c, argv, argc);
    s->fused = memcpy(arena_alloc(&s->arena, sizeof *fused), fused, sizeof *fused);
    for (uint32_t i = 0; i < FUSED_SCORES; i++)
        s->fused->names[i] = copy_bytes(fused->names[i], &s->arena);
    begin(c, s);
}

void search__run_aggregate(struct call *c)
{
    search__aggregate(c, false);
}

struct reading_on {
    struct result *result;
    uint32_t count;
};

/* If the index has been dropped, the cursor's rows are useless. */
static void join_cursor(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct reading_on *r = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    bool is_dropped = count > 0 && bytes_equal(parts[0], BYTES_LIT("-" ERR_NO_INDEX));
    if (is_dropped)
        reply_error(c->reply, ERR_NO_INDEX ". The index was dropped while the cursor was idle");
    if (is_dropped || is_abandoned(c) || answers_failed(c, part, parts, count))
        result_free(r->result);
    else
        reply_some(c, r->result, r->count);
    mem_free(MEM_EXEC, r, sizeof *r);
}

static void read_cursor(struct call *c, struct result *s)
{
    struct args a = {.v = c->argv, .count = c->argc, .at = 4};
    struct reading_on *r = mem_alloc(MEM_EXEC, sizeof *r);
    *r = (struct reading_on){.result = s, .count = s->a.cursor_count};
    if (args_word(&a, "COUNT") && !args_u32(&a, FIND_RESULTS_MAX, &r->count))
        r->count = s->a.cursor_count;
    ask_info(c, c->argv[2], join_cursor, r);
}

uint64_t search_cursor_origin_of(const struct request *rq)
{
    uint64_t id;
    return rq->spec->run_conn == search__run_cursor && num_parse_u64(rq->argv[3], &id)
               ? id >> SERIAL_BITS
               : 0;
}

void search__run_cursor(struct call *c)
{
    uint64_t id;
    bool reads = bytes_is(c->argv[1], "READ"), deletes = bytes_is(c->argv[1], "DEL");
    if (bytes_is(c->argv[1], "GC")) {
        search_sweep_cursors();
        reply_i64(c->reply, 0);
        return;
    }
    if (!reads && !deletes) {
        reply_error(c->reply, "Unknown subcommand");
        return;
    }
    /* The user's rights were checked for the index that the command names. */
    bool reads_all = search_caller_may_read(c, scope_of(c->argv[2]), bytes_view(NULL, 0));
    struct result *s = num_parse_u64(c->argv[3], &id) && id > 0
                           ? take_cursor(id, c->db, c->argv[2], reads_all)
                           : NULL;
    if (s == NULL) {
        reply_error(c->reply, deletes ? "Cursor does not exist" : "Cursor not found");
    } else if (reads) {
        read_cursor(c, s);
    } else {
        result_free(s);
        reply_ok(c->reply);
    }
}
