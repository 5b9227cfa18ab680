/* engines/search/aggregate/rows_ask.c: FT.AGGREGATE where it was sent, and FT.CURSOR, which hands out rows that are all there. */
#include <math.h>
#include <pthread.h>

#include "engines/search/aggregate/rows.h"
#include "shard/base/limits.h"

struct result {
    struct result *next; /* of the cursors */
    uint64_t id;
    int64_t until_ms; /* forgotten then, if nobody reads */
    struct arena arena;
    uint8_t db;
    struct bytes *argv; /* copies */
    uint32_t argc;
    struct aggregate a;
    struct buf parts; /* where texts of rows lie */
    struct rows rows;
    uint64_t total;
    uint32_t at; /* rows that were replied */
    struct profile profile;
};

static void result_free(struct result *s)
{
    buf_free(&s->parts);
    arena_free(&s->arena);
    mem_free(MEM_ENGINE, s, sizeof *s);
}

/* ---- cursors: of the node, since any connection may read on. Few, and soon gone. */

#define CURSORS_MAX 128u
static struct {
    pthread_mutex_t lock;
    struct result *all;
    uint32_t count;
    uint64_t last;
} cursors = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int64_t now_ms(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000000);
}

/* Out of the list: whoever reads has it alone. id 0: one whose time is over. */
static struct result *take_cursor(uint64_t id, struct bytes scope)
{
    struct result *found = NULL;
    int64_t now = now_ms();
    (void)pthread_mutex_lock(&cursors.lock);
    for (struct result **link = &cursors.all; *link != NULL; link = &(*link)->next)
        if (id == 0 ? (*link)->until_ms <= now
                    : (*link)->id == id && scope_holds(scope, (*link)->argv[1])) {
            found = *link;
            *link = found->next;
            cursors.count--;
            break;
        }
    (void)pthread_mutex_unlock(&cursors.lock);
    return found;
}

static void drop_old(void)
{
    struct result *old;
    while ((old = take_cursor(0, BYTES_LIT(""))) != NULL)
        result_free(old);
}

static bool cursors_are_full(void)
{
    drop_old();
    (void)pthread_mutex_lock(&cursors.lock);
    bool full = cursors.count >= CURSORS_MAX;
    (void)pthread_mutex_unlock(&cursors.lock);
    return full;
}

/* Returns its id; from then on another thread may take it. */
static uint64_t put_cursor(struct result *s)
{
    (void)pthread_mutex_lock(&cursors.lock);
    if (s->id == 0) s->id = ++cursors.last;
    uint64_t id = s->id;
    s->until_ms = now_ms() + s->a.cursor_idle_ms;
    s->next = cursors.all;
    cursors.all = s;
    cursors.count++;
    (void)pthread_mutex_unlock(&cursors.lock);
    return id;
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
    struct reply_later later = reply_later(r, '%');
    for (uint32_t i = 0; c->first && i + 1 < one[0].count; i += 2)
        reply_field(r, one[0].items[i].text, &one[0].items[i + 1], &pairs);
    for (uint32_t i = c->first; i < c->count; i++) {
        bool absent =
            c->v[i].loaded && (value_is_null(&one[i]) ||
                               (c->takes_all && c->v[i].yield == 0 && !c->v[i].is_score &&
                                !c->v[i].is_key && bytes_equal(c->v[i].name, c->v[i].path)));
        if (!absent) reply_field(r, c->v[i].name, &one[i], &pairs);
    }
    reply_later_done(r, later, pairs);
}

static void reply_rows(struct reply *r, const struct result *s, uint32_t count)
{
    if (r->proto == 3) {
        reply_map(r, 5);
        reply_status(r, "attributes");
        reply_array(r, 0);
        reply_status(r, "total_results");
        reply_i64(r, (int64_t)s->total);
        reply_status(r, "format");
        reply_status(r, "STRING");
        reply_status(r, "results");
        reply_array(r, count);
    } else {
        reply_array(r, 1 + (int64_t)count);
        reply_i64(r, (int64_t)s->total);
    }
    for (uint32_t i = 0; i < count; i++) {
        if (r->proto == 3) {
            reply_map(r, 2);
            reply_status(r, "extra_attributes");
        }
        reply_row(r, s->a.last, s->rows.v[s->at + i]);
        if (r->proto != 3) continue;
        reply_status(r, "values");
        reply_array(r, 0);
    }
    if (r->proto != 3) return;
    reply_status(r, "warning");
    reply_array(r, 0);
}

/* s is taken. */
static void reply_some(struct call *c, struct result *s, uint32_t count)
{
    uint32_t left = s->rows.count - s->at;
    if (count > left) count = left;
    if (!s->a.with_cursor) {
        profile_begin_reply(&s->profile, c->reply);
        reply_rows(c->reply, s, left);
        profile_end_reply(&s->profile, c->reply);
        result_free(s);
        return;
    }
    if (s->id == 0 && count < left && cursors_are_full()) {
        reply_errorf(
            c->reply,
            "Too many cursors allocated: %u are open; read them to their end or use FT.CURSOR DEL",
            CURSORS_MAX);
        result_free(s);
        return;
    }
    reply_array(c->reply, 2);
    reply_rows(c->reply, s, count);
    s->at += count;
    if (s->at < s->rows.count) {
        reply_i64(c->reply, (int64_t)put_cursor(s));
        return;
    }
    reply_i64(c->reply, 0);
    result_free(s);
}

/* ---- the second question: rows */

static void read_rows(struct result *s, struct reader *r)
{
    uint32_t width = s->a.first->count + 1;
    for (uint32_t left = read_u32(r); left > 0; left--) {
        struct value *one = arena_alloc(&s->arena, width * sizeof *one);
        for (uint32_t c = 0; c < width; c++)
            one[c] = value_read(r, &s->arena);
        rows_add(&s->rows, one, &s->arena);
    }
}

/* The k nearest of all shards. */
static void keep_nearest(struct result *s)
{
    struct sort_key by = {.column = s->a.first->count};
    struct step nearest = {
        .kind = STEP_SORT, .keys = &by, .keys_count = 1, .count = s->a.query.knn.k};
    rows_sort(&s->rows, &nearest);
    s->total = s->rows.count;
}

static bool run(struct result *s, const struct bytes *parts, uint32_t count, struct buf *why)
{
    const struct step *from = s->a.query.knn.k > 0 ? s->a.steps : s->a.shared;
    struct groups *groups = s->a.query.knn.k == 0 && from != NULL && from->kind == STEP_GROUP
                                ? groups_new(from, &s->arena)
                                : NULL;
    for (uint32_t i = 0; i < count; i++) {
        struct reader r = {parts[i].data, parts[i].data + parts[i].len};
        s->total += read_total(&r);
        if (groups != NULL)
            groups_merge(groups, &r);
        else
            read_rows(s, &r);
    }
    if (groups != NULL) {
        groups_finish(groups, &s->rows);
        groups_free(groups);
        s->total = s->rows.count;
        from = from->next;
    }
    if (s->a.query.knn.k > 0) keep_nearest(s);
    return steps_run(from, &s->rows, &s->total, &s->arena, why);
}

/* Texts of rows stay where they were read: so the parts stay, too. */
static void keep_parts(struct result *s, struct bytes *parts, uint32_t count)
{
    size_t at = 0;
    for (uint32_t i = 0; i < count; i++)
        buf_add_bytes(&s->parts, parts[i]);
    for (uint32_t i = 0; i < count; i++) {
        parts[i].data = s->parts.data + at;
        at += parts[i].len;
    }
}

static void join_rows(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct result *s = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    struct buf why;
    if (c->conn == NULL || totals_failed(c, part, parts, count)) {
        result_free(s);
        return;
    }
    buf_init(&why, MEM_ENGINE);
    profile_note(&s->profile, "Matching time");
    if (s->a.with_cursor) keep_parts(s, part, count);
    bool ok = run(s, part, count, &why);
    profile_note(&s->profile, "Joining time");
    if (ok) {
        reply_some(c, s, s->a.cursor_count);
    } else {
        buf_add_byte(&why, 0);
        reply_error(c->reply, (const char *)why.data);
        result_free(s);
    }
    buf_free(&why);
}

static void ask_rows(struct call *c, struct result *s, struct bytes counts)
{
    struct buf question;
    buf_init(&question, MEM_ENGINE);
    question_write(&question, ASK_ROWS, s->db, s->argv, s->argc);
    write_bytes(&question, counts);
    engine_ask(c, &search_engine, buf_bytes(&question), join_rows, s);
    buf_free(&question);
}

/* ---- the first: how many have the words, if scores are rows' business */

static void join_count(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct result *s = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (c->conn == NULL || answers_failed(c, part, parts, count)) {
        result_free(s);
        return;
    }
    struct buf counts;
    buf_init(&counts, MEM_ENGINE);
    match_join_counts(part, count, &counts);
    ask_rows(c, s, buf_bytes(&counts));
    buf_free(&counts);
}

/* As FT.SEARCH asks, with what makes the query: its text, parameters, VERBATIM. */
static void ask_count(struct call *c, struct result *s)
{
    struct buf question;
    const struct args *params = &s->a.find.params;
    char number[NUM_I64_TEXT_MAX];
    uint32_t argc = 5 + params->count + s->a.find.verbatim;
    struct bytes *argv = arena_alloc(&s->arena, argc * sizeof *argv);
    memcpy(argv, s->argv, 3 * sizeof *argv);
    argv[3] = BYTES_LIT("PARAMS");
    argv[4] = bytes_view(number, num_format_u64(number, params->count));
    if (params->count > 0) memcpy(argv + 5, params->v, params->count * sizeof *argv);
    if (s->a.find.verbatim) argv[argc - 1] = BYTES_LIT("VERBATIM");
    buf_init(&question, MEM_ENGINE);
    question_write(&question, ASK_COUNT, s->db, argv, argc);
    engine_ask(c, &search_engine, buf_bytes(&question), join_count, s);
    buf_free(&question);
}

/* ---- commands */

void search__aggregate(struct call *c, bool profiles)
{
    struct result *s = mem_zalloc(MEM_ENGINE, sizeof *s);
    profile_start(&s->profile, profiles);
    struct buf why;
    buf_init(&why, MEM_ENGINE);
    buf_init(&s->parts, MEM_ENGINE);
    arena_init(&s->arena);
    s->argv = copy_args(c->argv, c->argc, &s->arena);
    s->argc = c->argc;
    s->db = c->db;
    if (!aggregate_read(&s->a, s->argv, s->argc, NULL, &s->arena, &why)) {
        buf_add_byte(&why, 0);
        reply_error(c->reply, (const char *)why.data);
        result_free(s);
    } else if (s->a.query.words > 0 && (s->a.add_scores || match_has_patterns(s->a.query.root))) {
        ask_count(c, s);
    } else {
        ask_rows(c, s, bytes_view(NULL, 0));
    }
    buf_free(&why);
}

void search__run_aggregate(struct call *c)
{
    search__aggregate(c, false);
}

struct reading_on {
    struct result *result;
    uint32_t count;
};

/* The index may have gone: then its rows are of no use. */
static void join_cursor(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct reading_on *r = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (c->conn == NULL || answers_failed(c, part, parts, count))
        result_free(r->result);
    else
        reply_some(c, r->result, r->count);
    mem_free(MEM_ENGINE, r, sizeof *r);
}

static void read_cursor(struct call *c, struct result *s)
{
    struct args a = {.v = c->argv, .count = c->argc, .at = 4};
    struct reading_on *r = mem_alloc(MEM_ENGINE, sizeof *r);
    *r = (struct reading_on){.result = s, .count = s->a.cursor_count};
    if (args_word(&a, "COUNT") && !args_u32(&a, FIND_RESULTS_MAX, &r->count))
        r->count = s->a.cursor_count;
    ask_info(c, c->argv[2], join_cursor, r);
}

void search__run_cursor(struct call *c)
{
    uint64_t id;
    bool reads = bytes_is(c->argv[1], "READ"), deletes = bytes_is(c->argv[1], "DEL");
    if (!reads && !deletes) {
        reply_error(c->reply, "Unknown subcommand");
        return;
    }
    struct result *s =
        num_parse_u64(c->argv[3], &id) && id > 0 ? take_cursor(id, scope_of(c->argv[2])) : NULL;
    if (s == NULL) {
        reply_error(c->reply, deletes ? "Cursor does not exist" : "Cursor not found");
    } else if (reads) {
        read_cursor(c, s);
    } else {
        result_free(s);
        reply_ok(c->reply);
    }
}
