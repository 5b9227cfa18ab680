/* engines/search/aggregate/rows_answer.c: runs FT.AGGREGATE on one shard. It builds rows from the
 * matching documents, and runs the pipeline steps that need no other shard's rows. */
#include <math.h>

#include "engines/search/aggregate/rows.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/query/awaited.h"
#include "engines/search/query/plan.h"
#include "engines/search/text/words.h"
#include "shard/base/hash.h"
#include "shard/base/memory/account.h"
#include "shard/exec/engines.h"

#define MATCHED_TERMS_MAX 100u /* The limit is that of RediSearch. */
#define COSTLY_STEPS 32u       /* With this many pipeline steps, one row can take milliseconds. */

struct making {
    struct engine_state *e;
    struct index *ix;
    struct guard guard;
    struct json_meter paths;
    struct arena arena;
    /* Memory for rows. It is rewound after each row that is filtered out or added to a group. */
    struct arena row_arena;
    struct asked asked;
    struct aggregate a;
    struct match *match;
    struct figures figures;
    struct awaited awaited;
    struct rows rows;
    struct groups *groups;
    struct shortcut *shortcut; /* The GROUPBY fast path, or NULL. */
    /* Rows that belong to very many groups. They are added at the end, in slices. */
    struct rows wide;
    uint64_t total;
    struct build_wait wait;
    enum rows_mode mode;
    bool reports_stamps;
    bool needs_hash, needs_terms;
    struct highlighter *words; /* Finds the words for matched_terms(). Valid for one slice only. */
    /* Some column is left for the coordinator to load later, which it must support. */
    bool loads_late;
    const struct step *sort; /* The first step that involves several rows, if that is a sort. */
    const struct value *bar; /* The last row that the sort has kept so far. */
    bool matched;            /* All matches have been found. */
    bool is_ending;          /* The answer is written; only freeing memory remains. */
    struct paced paced;
    /* This slice runs on another thread than later ones, so it must not start a fiber. */
    bool is_borrowed;
    struct buf *out, folded;
    struct buf why;
};

/* ---- Building one row. */

struct taking {
    struct value all;
    struct arena *arena;
};

static void take_pair(void *taking, struct bytes name, struct bytes value)
{
    struct taking *t = taking;
    struct value n = value_text(name), v = value_text(value);
    /* The guard is suspended, so its arena refuses nothing. */
    guard_expect(t->arena, name.len + value.len);
    if (guard_of(t->arena)->why != NULL) return;
    t->all.items[t->all.count++] = value_copy(&n, t->arena);
    t->all.items[t->all.count++] = value_copy(&v, t->arena);
}

static struct value take_all(struct making *m, const struct record *r)
{
    struct taking t = {{.kind = VALUE_ITEMS}, &m->row_arena};
    t.all.items = arena_alloc(t.arena, 2 * document_count_all(r) * sizeof *t.all.items + 1);
    jmp_buf *exit = guard_suspend(&m->guard);
    bool fits = document_show_all(r, m->a.find.dialect, take_pair, &t);
    guard_resume(&m->guard, exit);
    if (!fits) guard_fail(&m->guard, ERR_BUDGET);
    return t.all;
}

/* True if the column is read from the JSON document, where it may be a list. Columns that a step
 * reads get the field's single indexed value instead. */
static bool shows_json(const struct making *m, const struct column *c)
{
    return m->ix->def->on_json && !c->is_used;
}

static const struct labels *labels_of(const struct making *m, const struct column *c)
{
    return shows_json(m, c) ? NULL : index_labels(m->ix, c->field);
}

static struct value load(struct making *m, const struct column *c, const struct doc *doc,
                         const struct record *r)
{
    const struct labels *labels = labels_of(m, c);
    struct bytes text = labels != NULL ? labels_get(labels, doc->number) : bytes_view(NULL, 0);
    double number = NAN;
    jmp_buf *exit = guard_suspend(&m->guard);
    if (text.data == NULL && r != NULL)
        text = document_load(c->field != NULL ? m->ix->def : NULL, r,
                             c->field != NULL ? c->field->name : c->path, m->a.find.dialect,
                             &m->row_arena, &m->paths, c->is_used ? &number : NULL);
    guard_resume(&m->guard, exit);
    if (text.data == document_misfit.data) guard_fail(&m->guard, DOCUMENT_TOO_COSTLY);
    if (text.data == document_no_room.data) guard_fail(&m->guard, ERR_BUDGET);
    if (text.data == NULL) return (struct value){0};
    bool is_numeric = c->is_used && c->field != NULL && c->field->kind == FIELD_NUMERIC;
    if (!isnan(number) || (is_numeric && num_parse_double(text, &number)))
        return value_number(number);
    if (c->lowers) {
        m->folded.len = 0;
        text_fold_case(text, &m->folded);
        text = buf_bytes(&m->folded);
    }
    return value_text(copy_bytes(text, &m->row_arena));
}

static bool is_number(const struct making *m, const struct column *c)
{
    return c->field != NULL && c->field->kind == FIELD_NUMERIC && !c->field->unindexed &&
           !shows_json(m, c);
}

/* Returns true if the column must be read from the hash. The index has numbers and sortable tags,
 * which saves the cache misses of that lookup. */
static bool is_in_hash(const struct making *m, uint32_t i)
{
    const struct column *c = &m->a.first->v[i];
    if (i == 0) return m->a.first->takes_all;
    return column_is_of_hash(c) && !is_number(m, c) && labels_of(m, c) == NULL;
}

/* Decides which columns this shard reads. Columns that the coordinator will fetch later are marked
 * as not loaded. */
static void plan_loads(struct making *m, bool may_be_late)
{
    struct columns *c = m->a.first;
    /* A document's stamp does not change with fields outside the schema, so a late load could not
     * detect such a change. If a step reads such a field, all columns are therefore loaded now. */
    for (uint32_t i = 1; i < c->count; i++)
        may_be_late &= !is_in_hash(m, i) || c->v[i].field != NULL || !c->v[i].is_used;
    for (uint32_t i = c->count; i-- > 0;) {
        if (c->v[i].is_terms) m->needs_hash = m->needs_terms = true;
        if (!is_in_hash(m, i)) continue;
        bool is_late = may_be_late && column_may_be_late(c, i);
        m->loads_late |= is_late;
        m->needs_hash |= !is_late;
        c->v[i].loaded &= !is_late;
        if (i == 0 && is_late) c->takes_all = false;
    }
}

static struct value number_of(const struct index *ix, const struct column *c, const struct doc *doc)
{
    double v = numbers_get(ix->stores[c->field - ix->def->fields].numbers, doc->number);
    return isnan(v) ? (struct value){0} : value_number(v);
}

static void take_term(void *taking, struct bytes word)
{
    struct taking *t = taking;
    for (uint32_t i = 0; i < t->all.count; i++)
        if (bytes_equal(t->all.items[i].text, word)) return;
    if (t->all.count < MATCHED_TERMS_MAX)
        t->all.items[t->all.count++] = value_text(copy_bytes(word, t->arena));
}

/* Lists the words of the document that match the query, each once. */
static struct value matched_terms(struct making *m, const struct record *r)
{
    const struct definition *d = m->ix->def;
    struct value items[MATCHED_TERMS_MAX];
    struct taking t = {{.kind = VALUE_ITEMS, .items = items}, &m->row_arena};
    /* A field of JSON is collected in a buffer that doubles, and is then copied. */
    if (d->on_json && r != NULL) guard_expect(t.arena, 3 * value_bytes(r));
    jmp_buf *exit = guard_suspend(&m->guard);
    for (const struct field *f = d->fields; m->words != NULL && f < d->fields + d->fields_count;
         f++) {
        if (f->kind != FIELD_TEXT || f->unindexed) continue;
        struct arena texts;
        arena_init(&texts);
        for (struct bytes all = document_field(f, r, &texts), one; document_next(f, &all, &one);)
            highlighter_each(m->words, one, take_term, &t);
        arena_free(&texts);
    }
    guard_resume(&m->guard, exit);
    t.all.items = memcpy(arena_alloc(t.arena, t.all.count * sizeof *items + 1), items,
                         t.all.count * sizeof *items);
    return t.all;
}

static void fill_row(struct making *m, struct value *one, const struct record *r,
                     const struct doc *doc, double score, const double *yields)
{
    const struct columns *c = m->a.first;
    if (c->takes_all) one[0] = take_all(m, r);
    for (uint32_t i = 1; i < c->count; i++) {
        if (c->v[i].yield > 0)
            one[i] = value_number(yields[c->v[i].yield - 1]);
        else if (c->v[i].is_score)
            one[i] = value_number(score);
        else if (c->v[i].is_terms)
            one[i] = matched_terms(m, r);
        else if (c->v[i].is_key)
            one[i] = value_text(
                copy_bytes(scope_remove(m->ix->def->scope, doc_key(doc)), &m->row_arena));
        else if (c->v[i].loaded)
            one[i] = is_number(m, &c->v[i]) ? number_of(m->ix, &c->v[i], doc)
                                            : load(m, &c->v[i], doc, r);
    }
}

/* Builds the row of one document. One extra value after the columns holds the KNN distance, or the
 * document's key. */
static struct value *make_row(struct making *m, const struct doc *doc, double score,
                              double distance)
{
    const struct record *r = NULL;
    double yields[YIELDS_MAX];
    if (m->needs_hash) {
        struct db_key key = db_key(m->ix->def->db, doc_key(doc));
        r = index_record(m->ix, &key);
        if (!document_fits(m->ix->def, r)) return NULL;
    }
    uint32_t count = m->a.first->count;
    struct value *one = arena_alloc(&m->row_arena, (count + 1) * sizeof *one);
    memset(one, 0, count * sizeof *one);
    struct bytes name = scope_remove(m->ix->def->scope, doc_key(doc));
    one[count] = m->loads_late || m->reports_stamps ? value_text(copy_bytes(name, &m->row_arena))
                                                    : value_number(distance);
    one[count].count = doc->stamp; /* The stamp is kept in `count`, which text values do not use. */
    if (m->a.yields_count > 0) match_yields(m->match, doc, distance, yields);
    fill_row(m, one, r, doc, score, yields);
    return one;
}

/* ---- Fast path for GROUPBY of one field: if the index has all needed values, a document whose
 * group is cached is added without building a row */

#define SHORTCUT_BITS 9u
#define NAMED_BYTES_MAX 128u

struct shortcut {
    const struct labels *labels; /* The field's labels, or NULL if it is numeric. */
    /* For each column, its numeric store, or NULL if it has none. */
    const struct numbers **numbers;
    uint32_t by;
    struct value *row;
    /* A cache from field value to group. It is emptied for each slice, because a label may be freed
     * and its address reused. */
    struct known_group {
        uint64_t value;
        struct group *group;
    } known[1u << SHORTCUT_BITS];
    /* A slower cache by the label's text, from which `known` is filled again. */
    struct named_group {
        struct bytes text;
        struct group *group;
    } named[1u << SHORTCUT_BITS];
};

static struct known_group *known_group_of(struct shortcut *s, uint32_t doc, uint64_t *value_out)
{
    if (s->labels != NULL)
        *value_out = (uintptr_t)labels_get(s->labels, doc).data;
    else
        memcpy(value_out, &(double){numbers_get(s->numbers[s->by], doc)}, sizeof *value_out);
    return &s->known[*value_out * UINT64_C(0x9e3779b97f4a7c15) >> (64 - SHORTCUT_BITS)];
}

static struct named_group *named_group_of(struct shortcut *s, struct bytes label)
{
    return &s->named[hash_bytes(label) % COUNT_OF(s->named)];
}

static struct group *recall_group(struct shortcut *s, uint32_t doc)
{
    struct bytes label = s->labels != NULL ? labels_get(s->labels, doc) : bytes_view(NULL, 0);
    const struct named_group *named = label.len > 0 ? named_group_of(s, label) : NULL;
    return named != NULL && bytes_equal(named->text, label) ? named->group : NULL;
}

static void remember_group(struct making *m, uint32_t doc, struct group *group)
{
    struct shortcut *s = m->shortcut;
    uint64_t value;
    struct known_group *known = known_group_of(s, doc, &value);
    *known = (struct known_group){value, group};
    struct bytes label = s->labels != NULL ? labels_get(s->labels, doc) : bytes_view(NULL, 0);
    struct named_group *named = named_group_of(s, label);
    if (label.len > 0 && label.len <= NAMED_BYTES_MAX && named->group == NULL && group != NULL)
        *named = (struct named_group){copy_bytes(label, &m->arena), group};
}

static uint64_t take_known(void *making, uint32_t number, uint64_t bits)
{
    struct making *m = making;
    struct shortcut *s = m->shortcut;
    uint32_t columns = m->a.first->count;
    for (uint64_t value; bits != 0; bits &= bits - 1, m->total++) {
        uint32_t doc = number + (uint32_t)__builtin_ctzll(bits);
        struct known_group *known = known_group_of(s, doc, &value);
        if (known->group == NULL || known->value != value)
            *known = (struct known_group){value, recall_group(s, doc)};
        /* On a cache miss, stop here, so that rows are added in order. */
        if (known->group == NULL) break;
        for (uint32_t i = 1; i < columns; i++) {
            double v = s->numbers[i] != NULL ? numbers_get(s->numbers[i], doc) : (double)NAN;
            s->row[i] = isnan(v) ? (struct value){0} : value_number(v);
        }
        groups_add_to(m->groups, known->group, s->row);
    }
    return bits;
}

static void plan_shortcut(struct making *m, const struct step *group)
{
    const struct columns *c = m->a.first;
    if (m->a.steps != group || group->keys_count != 1 || m->needs_hash || m->a.yields_count > 0)
        return;
    const struct numbers **numbers = arena_alloc(&m->arena, c->count * sizeof *numbers);
    for (uint32_t i = 0; i < c->count; i++)
        numbers[i] = i > 0 && column_is_of_hash(&c->v[i]) && is_number(m, &c->v[i])
                         ? m->ix->stores[c->v[i].field - m->ix->def->fields].numbers
                         : NULL;
    for (const struct reducer *r = group->reducers; r < group->reducers + group->reducers_count;
         r++)
        if (!reduce_only_calculates(r->how) ||
            (r->column != UINT32_MAX && numbers[r->column] == NULL))
            return;
    uint32_t by = group->keys[0].column;
    const struct labels *labels =
        by > 0 && column_is_of_hash(&c->v[by]) ? labels_of(m, &c->v[by]) : NULL;
    if (labels == NULL && numbers[by] == NULL) return;
    m->shortcut = arena_alloc(&m->arena, sizeof *m->shortcut);
    *m->shortcut =
        (struct shortcut){.labels = labels,
                          .numbers = numbers,
                          .by = by,
                          .row = arena_alloc(&m->arena, c->count * sizeof(struct value))};
    match_offer_together(m->match, take_known, m);
}

struct matched {
    struct making *m;
    const struct doc *doc;
    double score, distance;
};

static void take_row(void *matched)
{
    const struct matched *found = matched;
    struct making *m = found->m;
    struct arena_mark mark = arena_mark(&m->row_arena);
    struct value *one = make_row(m, found->doc, found->score, found->distance);
    if (one == NULL) return;
    bool taken = m->a.is_raw || steps_take(m->a.steps, m->a.shared, one, &m->row_arena, &m->why);
    m->total += taken;
    taken = taken && (m->bar == NULL || rows_compare(one, m->bar, m->sort) < 0);
    if (taken && (m->groups == NULL || groups_find_wide(m->groups, one))) {
        rows_add(m->groups == NULL ? &m->rows : &m->wide, one, &m->arena);
        return;
    }
    struct group *group = taken ? groups_add(m->groups, one) : NULL;
    if (m->shortcut != NULL) remember_group(m, found->doc->number, group);
    arena_rewind(&m->row_arena, mark);
}

static void run_guarded(struct making *m, paced_work *work, void *arg)
{
    if (!guard_run(&m->guard, work, arg) && m->why.len == 0) buf_addf(&m->why, "%s", m->guard.why);
}

/* True if the pipeline begins with a LIMIT, and the rows made so far fill it. */
static bool has_enough(const struct making *m)
{
    const struct step *shared = m->a.shared;
    return !m->a.is_raw && shared != NULL && shared->kind == STEP_LIMIT && m->a.steps == shared &&
           m->mode != ROWS_OF_KEYS && m->rows.count >= shared->offset + shared->count;
}

static bool reads_document(void *making, const struct db_key *key, double score, double distance)
{
    const struct making *m = making;
    (void)key, (void)score, (void)distance;
    return m->needs_hash && m->why.len == 0 && !has_enough(m);
}

static void on_match(void *ctx, const struct doc *doc, double score, double distance)
{
    struct making *m = ctx;
    if (m->why.len > 0) return;
    if (has_enough(m)) {
        m->total++;
        match_skip_up_to(m->match, INFINITY);
        return;
    }
    if (m->shortcut != NULL && take_known(m, doc->number, 1) == 0) return;
    run_guarded(m, take_row, &(struct matched){m, doc, score, distance});
}

/* ---- Building all rows */

/* Returns the first step that involves several rows, which the shard runs partially, or NULL. */
static const struct step *shared_step(const struct making *m)
{
    return m->a.is_raw || m->mode == ROWS_OF_KEYS ? NULL : m->a.shared;
}

/* Restricts the query to the keys that are listed at the end of the request. */
static void narrow_to_keys(struct making *m)
{
    struct node *nodes = arena_alloc(&m->arena, 2 * sizeof *nodes);
    uint32_t count = read_u32(&m->asked.rest);
    struct bytes *keys = arena_alloc(&m->arena, count * sizeof *keys);
    for (uint32_t i = 0; i < count; i++)
        keys[i] = read_bytes(&m->asked.rest);
    nodes[0] = (struct node){.kind = NODE_AND, .kids = &nodes[1], .weight = 1, .slop = -1};
    nodes[1] = (struct node){.kind = NODE_KEYS,
                             .next = m->a.query.root,
                             .fields = {.v = keys, .count = count},
                             .weight = 1,
                             .slop = -1};
    m->a.query.root = nodes;
}

static void read_mode(struct making *m)
{
    const struct aggregate *a = &m->a;
    m->mode = m->asked.rest.at < m->asked.rest.end ? *m->asked.rest.at++ : ROWS_WHOLE;
    if (m->mode == ROWS_OF_KEYS) narrow_to_keys(m);
    /* The request for late columns does not carry the dialect, so JSON in the format of dialect 3
     * must be loaded now. */
    plan_loads(m, a->loads_late && (m->mode == ROWS_LATE || m->mode == ROWS_STAMPED) &&
                      (!m->ix->def->on_json || a->find.dialect < 3));
    bool is_fused = a->is_raw && a->query.knn.k == 0;
    m->reports_stamps =
        m->mode == ROWS_OF_KEYS || (m->mode == ROWS_STAMPED && (m->loads_late || is_fused));
}

/* All shards copy the texts of the expressions at the same moment, so each asks for all copies. */
static bool has_room_to_parse(const struct making *m)
{
    const struct bytes *argv = m->asked.argv;
    size_t bytes = 0;
    for (uint32_t i = 4; i < m->asked.argc; i++)
        if (bytes_is(argv[i - 1], "APPLY") || bytes_is(argv[i - 1], "FILTER")) bytes += argv[i].len;
    bytes *= engine_shard(m->e->host)->count;
    return bytes < WORK_STEP_BYTES || account_takes_work(work_memory_for(argv[1]).tenant, bytes);
}

/* Returns false without an error while the index is being built. Its definition may change
 * meanwhile, so the next call parses everything again. */
static bool begin(struct making *m, const struct engine_answer *answer, uint64_t until)
{
    struct aggregate *a = &m->a;
    arena_rewind(&m->arena, (struct arena_mark){0});
    question_read(&m->asked, answer->question, &m->arena);
    m->ix = catalog_look(m->e, m->asked.db, m->asked.argv[1]);
    if (m->ix == NULL) {
        struct bytes name = scope_strip(m->asked.argv[1]);
        buf_addf(&m->why, "%.*s: no such index", (int)name.len, (const char *)name.data);
        return false;
    }
    if (!has_room_to_parse(m)) {
        buf_addf(&m->why, ERR_BUDGET);
        return false;
    }
    if (!aggregate_read(a, m->asked.argv, m->asked.argc, m->ix->def, &m->arena, &m->why))
        return false;
    m->wait.timeout_ms = a->find.timeout_ms;
    work_memory_release(&m->guard.memory);
    m->guard.memory = work_memory_for(m->asked.argv[1]);
    if (!wait_for_index(m->e, m->ix, answer, &m->wait, until, &m->why)) return false;
    struct bytes counts = read_bytes(&m->asked.rest);
    read_mode(m);
    const struct step *shared = shared_step(m);
    if (shared != NULL && shared->kind == STEP_GROUP) m->groups = groups_new(shared, &m->arena);
    if (shared != NULL && shared->kind == STEP_SORT) m->sort = shared;
    if (!plan_repeats(answer->plan)) search_note_use(m->ix, a->find.dialect);
    if (is_profiled(m->asked.argv) && m->mode != ROWS_OF_KEYS)
        figures_attach(&m->figures, &a->query, &m->arena);
    a->query.plan = answer->plan;
    a->query.hidden_slots = answer->hidden_slots;
    if (!match_open(m->e->host, m->ix, &a->query, counts, &m->match, &m->why)) return false;
    m->awaited = (struct awaited){.ix = m->ix, .take = on_match, .reads = reads_document, .ctx = m};
    if (m->groups != NULL) plan_shortcut(m, shared);
    uint32_t steps = 0;
    for (const struct step *s = a->steps; s != shared; s = s->next)
        if (++steps == COSTLY_STEPS) match_expect_costly(m->match);
    match_set_timeout(m->match, a->find.timeout_ms);
    guard_set_timeout(&m->guard, a->find.timeout_ms);
    m->paths.end_ns = m->guard.end_ns;
    const struct column *by =
        m->sort != NULL && a->steps == shared ? &a->first->v[shared->keys[0].column] : NULL;
    if (by != NULL && column_is_of_hash(by) && is_number(m, by))
        match_want_first(m->match, by->field, shared->keys[0].descending, shared->count);
    return true;
}

static void prune(void *making)
{
    struct making *m = making;
    rows_sort(&m->rows, m->sort);
    if (m->rows.count == 0) return;
    m->bar = m->rows.v[m->rows.count - 1];
    const struct value *first = &m->bar[m->sort->keys[0].column];
    if (first->kind == VALUE_NUMBER)
        match_set_bar(m->match, first->number, m->sort->keys_count > 1);
}

static void write_stamped(const struct value *key, struct buf *out)
{
    struct value pair[] = {*key, value_number(key->count)};
    value_write(&(struct value){.kind = VALUE_ITEMS, .count = 2, .items = pair}, out);
}

static void write_rows(void *making)
{
    struct making *m = making;
    const struct step *shared = shared_step(m);
    uint32_t width = m->a.first->count + 1;
    buf_add_byte(m->out, '+');
    write_total(m->out, m->total + match_skipped(m->match), false);
    if (m->groups != NULL) {
        for (uint32_t i = 0; i < m->wide.count; i++)
            groups_add(m->groups, m->wide.v[i]);
        groups_write(m->groups, m->out);
        return;
    }
    if (m->sort != NULL) rows_sort(&m->rows, m->sort);
    uint32_t count = m->rows.count;
    if (shared != NULL && shared->kind == STEP_LIMIT && count > shared->offset + shared->count)
        count = shared->offset + shared->count;
    write_u32(m->out, count);
    for (uint32_t i = 0; i < count; i++, guard_step(&m->arena))
        for (uint32_t c = 0; c < width; c++) {
            paced_room(m->out, ITEM_ROOM);
            (m->reports_stamps && c + 1 == width ? write_stamped : value_write)(&m->rows.v[i][c],
                                                                                m->out);
            guard_expect(&m->arena, m->out->len);
        }
}

static void write_guarded(void *making)
{
    struct making *m = making;
    run_guarded(m, write_rows, m);
    figures_write(&m->figures, m->out);
}

static void grow_groups(void *groups)
{
    groups_make_room(groups);
}

static void grow_guarded(void *making)
{
    struct making *m = making;
    run_guarded(m, grow_groups, m->groups);
}

static void empty_arenas(void *making)
{
    struct making *m = making;
    guard_empty(&m->arena);
    guard_empty(&m->row_arena);
}

/* Runs the work, in slices if there are many items. Returns true to be called again. */
static bool run(struct making *m, paced_work *work, uint64_t items, uint64_t until)
{
    if (paced_is_running(&m->paced) || items > LONG_ITEMS)
        return m->is_borrowed || paced_run(&m->paced, work, m, until);
    work(m);
    return false;
}

/* Returns true to be called again. */
static bool make_some(struct making *m, uint64_t until)
{
    bool prunes = !m->matched && m->sort != NULL &&
                  (paced_is_running(&m->paced) || m->rows.count / 2 > m->sort->count);
    if (prunes && run(m, prune, m->rows.count, until)) return true;
    bool grows = !m->matched && m->groups != NULL &&
                 (paced_is_running(&m->paced) || groups_need_room(m->groups));
    if (grows && (run(m, grow_guarded, UINT64_MAX, until) || m->why.len > 0))
        return m->why.len == 0;
    if (m->needs_terms)
        m->words =
            show_open(&(struct show){.highlight = &(struct show_option){0}}, m->ix, &m->a.query);
    if (m->shortcut != NULL) memset(m->shortcut->known, 0, sizeof m->shortcut->known);
    m->matched = m->matched || !awaited_step(&m->awaited, m->match, until);
    if (m->words != NULL) highlighter_free(m->words);
    m->words = NULL;
    if (m->why.len > 0 || !m->matched) return m->why.len == 0;
    uint64_t items = m->wide.count > 0   ? UINT64_MAX
                     : m->groups != NULL ? m->total + m->guard.steps
                                         : m->rows.count;
    return run(m, write_guarded, items, until);
}

static void end(struct making *m, struct buf *out)
{
    if (m->why.len > 0) {
        buf_add_byte(&m->why, 0);
        answer_error(out, (const char *)m->why.data);
    }
    if (m->match != NULL) match_close(m->match);
    buf_free(&m->why);
    buf_free(&m->folded);
    awaited_free(&m->awaited);
    arena_free(&m->arena);
    arena_free(&m->row_arena);
    guard_free(&m->guard);
    mem_free(MEM_EXEC, m, sizeof *m);
}

/* Frees the state of a finished answer, in slices. Returns true to be called again. */
static bool end_in_slices(struct making *m, uint64_t until)
{
    if (m->match != NULL) match_close(m->match);
    m->match = NULL;
    m->is_ending = true;
    if (run(m, empty_arenas, guard_holds_much(&m->guard) ? UINT64_MAX : 0, until)) return true;
    end(m, m->out);
    return false;
}

bool answer_rows(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    struct making *m = a->job;
    if (m == NULL) {
        a->job = m = mem_zalloc(MEM_EXEC, sizeof *m);
        m->e = e;
        guard_init(&m->guard, BYTES_LIT(""));
        m->arena = m->row_arena = (struct arena){.meter = &m->guard.meter};
        buf_init(&m->why, MEM_EXEC);
        buf_init(&m->folded, MEM_EXEC);
    }
    m->out = a->out;
    m->is_borrowed = a->is_borrowed;
    if (m->is_ending) return end_in_slices(m, until);
    if (m->match == NULL && !begin(m, a, until)) {
        if (m->why.len == 0) return true;
        end(m, a->out);
        return false;
    }
    /* An index that was dropped or replaced is no longer updated, so start again with the current
     * one. */
    if (unlikely(m->ix->dropped) && !m->matched && !paced_is_running(&m->paced)) {
        end(m, a->out);
        a->job = NULL;
        return true;
    }
    m->paced.cancelled = a->cancelled;
    bool more = make_some(m, until);
    if (more && (paced_is_running(&m->paced) || (!a->cancelled && !match_is_late(m->match))))
        return true;
    if (more) buf_addf(&m->why, "%s", a->cancelled ? ERR_CANCELLED : match_why_late(m->match));
    return end_in_slices(m, until);
}
