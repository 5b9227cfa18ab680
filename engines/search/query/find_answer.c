/* engines/search/query/find_answer.c: FT.SEARCH on one shard. */
#include <math.h>

#include "engines/search/index/past.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/query/awaited.h"
#include "engines/search/query/find.h"
#include "engines/search/query/plan.h"
#include "engines/search/text/words.h"
#include "shard/base/arena_steps.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/exec/engines.h"
#include "shard/types/hash.h"

#define EXPECTED_BYTES_MAX (64u << 20)
#define UNJUDGED_BYTES (1u << 20)
#define LOADS_AT_ONCE 64u /* This many documents are loaded between two reads of the clock. */

/* ---- Parsing the request, which is the same for count, find and load */

struct work { /* A shard's state for one request. */
    struct arena arena;
    struct asked asked;
    struct find find;
    struct query query;
    struct view *view; /* The view for AS_OF. */
    struct build_wait wait;
    struct buf why;
};

static bool begin(struct work *w, const struct engine_answer *a)
{
    arena_init(&w->arena);
    buf_init(&w->why, MEM_EXEC);
    const struct plan *plan = a->plan;
    if (plan != NULL && plan->is_read) {
        w->asked = plan->asked;
        w->find = plan->find;
        w->query = plan->query;
        /* Copy the root node, because matching modifies it. */
        w->query.root = memcpy(arena_alloc(&w->arena, sizeof *w->query.root), plan->query.root,
                               sizeof *w->query.root);
        return true;
    }
    question_read(&w->asked, a->question, &w->arena);
    return find_read(&w->find, w->asked.argv, w->asked.argc, &w->arena, &w->why) &&
           find_read_query(&w->find, &w->query, &w->arena, &w->why);
}

static struct index *index_of(struct engine_state *e, struct work *w)
{
    struct index *ix = catalog_look(e, w->asked.db, w->find.index);
    struct bytes name = scope_strip(w->find.index);
    if (ix == NULL)
        buf_addf(&w->why, "%.*s: no such index", (int)name.len, (const char *)name.data);
    return ix;
}

/* Returns the index to search, or its AS_OF view. NULL without an error means that it is not ready
 * yet, so call again. */
static struct index *index_to_search(struct engine_state *e, struct work *w,
                                     const struct engine_answer *a, uint64_t until)
{
    struct index *ix = index_of(e, w);
    if (ix == NULL) return NULL;
    /* Count this as a use of the index, even if AS_OF searches only its view. */
    search_keep_alive(ix);
    if (w->find.has_as_of) return past_prepare(e, ix, w->find.as_of_ms, &w->view, until, &w->why);
    w->wait.timeout_ms = w->find.timeout_ms;
    return wait_for_index(e, ix, a, &w->wait, until, &w->why) ? ix : NULL;
}

static void end(struct work *w, struct buf *out)
{
    past_release(w->view);
    if (w->why.len > 0) {
        buf_add_byte(&w->why, 0);
        answer_error(out, (const char *)w->why.data);
    }
    buf_free(&w->why);
    arena_free(&w->arena);
}

/* ---- Counting matches. */

struct counting {
    struct work w;
    struct match_counts counts;
    uint64_t end_ns; /* The deadline of TIMEOUT. */
};

bool answer_count(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    struct counting *c = a->job;
    bool ok = true;
    if (c == NULL) {
        a->job = c = mem_zalloc(MEM_EXEC, sizeof *c);
        ok = begin(&c->w, a);
        buf_add_byte(a->out, '+');
    }
    if (c->end_ns == 0) c->end_ns = until + c->w.find.timeout_ms * UINT64_C(1000000);
    if (ok && (a->cancelled || (c->w.find.timeout_ms > 0 && slice_over(c->end_ns)))) {
        buf_addf(&c->w.why, a->cancelled ? ERR_CANCELLED : ERR_LATE);
        ok = false;
    }
    const struct index *ix = ok ? index_to_search(e, &c->w, a, until) : NULL;
    if (ix == NULL && c->w.why.len == 0) { /* TIMEOUT counts from when the view is ready. */
        c->end_ns = 0;
        return true;
    }
    if (ix == NULL)
        match_give_up(&c->counts, &c->w.query);
    else if (match_count(ix, &c->w.query, &c->counts, &c->w.arena, until, a->out))
        return true;
    end(&c->w, a->out);
    mem_free(MEM_EXEC, c, sizeof *c);
    return false;
}

/* ---- A document's fields for the reply */

#define SHOWN_STEP_BYTES                                                                           \
    (4u << 20) /* The work budget is asked each time that this much is shown. */

struct showing {
    struct work *work;
    const struct definition *def; /* `def` and `words` are valid for one slice only. */
    struct highlighter *words;
    struct buf shown, fields;
    struct json_meter paths;
    size_t bytes; /* The size of all fields that were shown. */
};

static void begin_showing(struct showing *w, struct work *work, const struct index *ix)
{
    w->work = work;
    if (w->paths.end_ns == 0 && work->find.timeout_ms > 0)
        w->paths.end_ns = clock_mono_ns(&clock_real) + work->find.timeout_ms * UINT64_C(1000000);
    w->def = ix == NULL ? NULL : ix->def;
    w->words = show_open(&work->find.show, ix, &work->query);
    w->shown.tag = w->fields.tag = MEM_EXEC;
}

static void end_showing(struct showing *w)
{
    if (w->words != NULL) highlighter_free(w->words);
    buf_free(&w->shown);
    buf_free(&w->fields);
}

static void refuse_fields(struct showing *w)
{
    if (w->work->why.len == 0) buf_addf(&w->work->why, "%s", ERR_BUDGET);
}

/* A request's aliases and tags are repeated for each hit, so the data does not bound what is shown. */
static void count_shown(struct showing *w, size_t bytes)
{
    size_t steps = w->bytes / SHOWN_STEP_BYTES;
    w->bytes += bytes;
    if (w->bytes / SHOWN_STEP_BYTES > steps && !budget_takes_reply(w->bytes, 2 * w->bytes))
        refuse_fields(w);
}

static void write_counted(struct showing *w, struct bytes text, struct buf *out)
{
    count_shown(w, text.len);
    if (w->work->why.len == 0) write_bytes(out, text);
}

static void write_value(struct showing *w, struct bytes name, struct bytes value, struct buf *out)
{
    if (w->work->why.len > 0) return;
    if (!show_value(&w->work->find.show, w->words, w->def, name, &value, &w->shown))
        refuse_fields(w);
    write_counted(w, value, out);
}

static bool has_payloads(const struct showing *w)
{
    return w->def != NULL && w->def->payload_field.data != NULL;
}

/* Writes the document's payload. It precedes the fields, as a pair without a name. */
static void write_payload(struct showing *w, const struct record *r, struct buf *out)
{
    struct bytes value = document_show(NULL, r, w->def->payload_field, 2, &w->work->arena, NULL);
    if (value.data == NULL) return;
    write_bytes(out, bytes_view(NULL, 0));
    write_counted(w, value, out);
}

static void write_any(void *showing, struct bytes name, struct bytes value)
{
    struct showing *w = showing;
    if (has_payloads(w) && bytes_equal(name, w->def->payload_field)) return;
    if (w->def != NULL && w->def->language_field.data != NULL &&
        bytes_equal(name, w->def->language_field))
        return;
    write_counted(w, name, &w->fields);
    write_value(w, name, value, &w->fields);
}

/* Writes all fields. A JSON document is a single field, so the SORTBY fields are written separately
 * before it. */
static void write_all(struct showing *w, const struct record *r)
{
    const struct find *find = &w->work->find;
    for (uint32_t i = 0; i < find->sorts_count && w->def != NULL && w->def->on_json; i++) {
        const struct field *by = definition_field(w->def, find->sorts[i].name);
        if (by == NULL || by->kind == FIELD_VECTOR) continue;
        struct bytes first, all = document_field(by, r, &w->work->arena);
        if (document_next(by, &all, &first)) write_any(w, by->name, first);
    }
    if (!document_show_all(r, find->dialect, write_any, w)) refuse_fields(w);
}

static void write_returned(struct showing *w, const struct record *r, struct buf *out)
{
    struct work *work = w->work;
    struct args a = work->find.returns;
    /* RETURN can name a field many times, so the output counts against the work budget. */
    struct work_memory memory = work_memory_for(work->find.index);
    allowance_begin_query();
    for (struct shown s; work->why.len == 0 && find_next_shown(&a, &s);) {
        struct bytes value =
            document_show(w->def, r, s.name, work->find.dialect, &work->arena, &w->paths);
        if (value.data == document_misfit.data)
            buf_addf(&work->why, "%s", DOCUMENT_TOO_COSTLY);
        else if (value.data == document_no_room.data ||
                 !work_memory_resize(&memory, 3 * out->len) || allowance_is_spent())
            buf_addf(&work->why, "%s", ERR_BUDGET);
        write_counted(w, s.as, out);
        write_value(w, s.name, value, out);
    }
    (void)allowance_end();
    work_memory_release(&memory);
}

/* Returns a document's encoded fields. The result is valid until the next call. */
static struct bytes fields_of(struct showing *w, const struct record *r)
{
    const struct find *find = &w->work->find;
    struct arena_mark mark = arena_mark(&w->work->arena);
    w->fields.len = 0;
    if (find->with_payloads && has_payloads(w)) write_payload(w, r, &w->fields);
    if (find->has_return)
        write_returned(w, r, &w->fields);
    else if (!find->no_content)
        write_all(w, r);
    arena_rewind(&w->work->arena, mark);
    return w->fields.len > 0 && w->work->why.len == 0 ? buf_bytes(&w->fields) : BYTES_LIT("");
}

/* ---- Finding matches. */

struct sorting { /* One field of SORTBY. */
    struct order order;
    const struct field *field; /* NULL for a named distance. */
    uint32_t yield;            /* The number of that distance, from 1. */
};

static bool find_sorting(const struct sort_field *by, const struct definition *d,
                         const struct bytes *yields, uint32_t yields_count, struct sorting *out,
                         struct buf *why)
{
    *out = (struct sorting){.order = {BY_NUMBER, by->descending}};
    for (uint32_t i = 0; i < yields_count && out->yield == 0; i++)
        if (bytes_equal(yields[i], by->name)) out->yield = i + 1;
    if (out->yield > 0) return true;
    out->field = definition_field(d, by->name);
    if (out->field == NULL) {
        buf_addf(why, "Property `%.*s` not loaded nor in schema", (int)by->name.len,
                 (const char *)by->name.data);
        return false;
    }
    if (out->field->kind != FIELD_NUMERIC) out->order.by = BY_TEXT;
    return true;
}

struct finding {
    struct work w;
    struct engine_state *e;
    struct index *ix;
    struct match *match;
    struct sorting sorts[SORT_FIELDS_MAX];
    struct order order;
    struct hits hits;
    uint64_t total;
    struct versions versions;
    uint32_t yields;
    struct buf text, composed;
    size_t unjudged_bytes; /* The size of the hits and sort texts since may_keep() last asked. */
    struct awaited awaited;
    enum find_mode mode;
    struct showing show;
    bool matched; /* All matches have been found. */
    bool may_be_partial, is_partial;
    struct figures figures;
    struct paced paced;
    struct buf *out;
};

/* Returns false, and fails the search, if there is no room for one more hit or sort text. All that are
 * kept are copied into the answer, whose buffer doubles. So does the array of hits. */
HOT_INLINE bool may_keep(struct finding *f, size_t bytes)
{
    if (likely((f->unjudged_bytes += bytes) < UNJUDGED_BYTES)) return true;
    if (f->w.why.len > 0) return false;
    size_t more = bytes + 2 * (bytes + arena_bytes(&f->hits.texts[f->hits.texts_at]) +
                               f->hits.count * sizeof(struct hit));
    if (more >= UNJUDGED_BYTES && !account_takes_work(account_payer(), more)) {
        buf_addf(&f->w.why, "%s", ERR_BUDGET);
        return false;
    }
    f->unjudged_bytes = 0;
    return true;
}

static bool may_read(void *finding, int64_t grown)
{
    return grown <= 0 || may_keep(finding, (size_t)grown);
}

/* Returns the document's value of the SORTBY field. Its data is NULL if there is none. */
static struct bytes sort_value(struct finding *f, const struct field *by, const struct doc *doc)
{
    const struct labels *labels = index_labels(f->ix, by);
    if (labels != NULL) return labels_get(labels, doc->number);
    const struct record *r = index_hash(f->ix, doc);
    if (f->ix->def->on_json) allowance_begin(may_read, f);
    struct bytes first, all = document_field(by, r, &f->w.arena);
    if (f->ix->def->on_json) (void)allowance_end();
    (void)document_next(by, &all, &first);
    return first;
}

/* Returns the text to sort by. Sortable fields are lowercased, so that `b` comes after `A`. */
static struct bytes text_of(struct finding *f, const struct field *by, const struct doc *doc)
{
    struct arena_mark mark = arena_mark(&f->w.arena);
    struct bytes v = sort_value(f, by, doc);
    if (!may_keep(f, v.len)) v.len = 0;
    f->text.len = 0;
    if (!by->sortable || by->keeps_case || v.len == 0)
        buf_add_bytes(&f->text, v);
    else
        text_fold_case(v, &f->text);
    arena_rewind(&f->w.arena, mark);
    return v.data == NULL ? v : v.len == 0 ? BYTES_LIT("") : buf_bytes(&f->text);
}

static double number_of(struct finding *f, const struct sorting *s, const struct doc *doc,
                        const struct hit *one)
{
    double v;
    if (s->yield > 0) return one->yields[s->yield - 1];
    if (!s->field->unindexed)
        return numbers_get(f->ix->stores[s->field - f->ix->def->fields].numbers, doc->number);
    return num_parse_double(text_of(f, s->field, doc), &v) ? v : (double)NAN;
}

static void compose_sort_key(struct finding *f, const struct doc *doc, struct hit *one)
{
    f->composed.len = 0;
    for (const struct sorting *s = f->sorts; s < f->sorts + f->w.find.sorts_count; s++) {
        double v = s->order.by == BY_NUMBER ? number_of(f, s, doc, one) : (double)NAN;
        if (s == f->sorts) one->number = v;
        if (s->order.by == BY_NUMBER)
            sort_key_add_number(&f->composed, v, s->order.descending);
        else
            sort_key_add_text(&f->composed, text_of(f, s->field, doc), s->order.descending);
    }
    one->text = buf_bytes(&f->composed);
}

/* Once enough hits are kept, tells the matcher to skip documents that cannot beat the worst of
 * them; later documents lose ties. For sparse vectors a higher score means nearer, so the score
 * cutoff applies too. Dense vectors are never skipped. */
static void raise_bar(struct finding *f)
{
    enum order_by by = f->hits.order.by;
    if (!f->hits.full) return;
    if (by == BY_SCORE || by == BY_DISTANCE)
        match_skip_up_to(f->match, f->hits.worst.score);
    else if (f->sorts[0].order.by == BY_NUMBER)
        match_set_bar(f->match, f->hits.worst.number, f->w.find.sorts_count > 1);
}

HOT_INLINE struct hit hit_of(struct finding *f, const struct doc *doc, double score,
                             double distance)
{
    struct hit one = {.written_us = doc->written_us,
                      .place = doc->number,
                      .key = scope_remove(f->ix->def->scope, doc_key(doc)),
                      .score = score,
                      .distance = distance,
                      .stamp = doc->stamp};
    if (f->yields > 0) match_yields(f->match, doc, distance, one.yields);
    if (f->w.query.knn.k > 0) one.distance = one.yields[0];
    if (unlikely(f->w.find.by_hamming))
        one.score = score_by_hamming(f->ix, doc, f->w.find.payload, &f->w.arena);
    if (f->order.by == BY_NUMBER)
        one.number = number_of(f, f->sorts, doc, &one);
    else if (f->w.find.sorts_count > 1)
        compose_sort_key(f, doc, &one);
    else if (f->order.by == BY_TEXT)
        one.text = text_of(f, f->sorts[0].field, doc);
    return one;
}

static struct bytes fields_of_match(struct finding *f, const struct doc *doc)
{
    struct bytes fields = fields_of(&f->show, index_hash(f->ix, doc));
    if (!f->w.find.explains_score || f->w.why.len > 0) return fields;
    struct buf why = {.tag = MEM_EXEC};
    score_explain(&(struct explaining){f->match, f->ix, &f->w.query, &f->figures}, doc, &why);
    count_shown(&f->show, why.len);
    f->show.shown.len = 0;
    write_bytes(&f->show.shown, buf_bytes(&why));
    buf_add_bytes(&f->show.shown, fields);
    buf_free(&why);
    return buf_bytes(&f->show.shown);
}

static void on_match(void *ctx, const struct doc *doc, double score, double distance)
{
    struct finding *f = ctx;
    f->total++;
    struct hit one = hit_of(f, doc, score, distance);
    if (!may_keep(f, sizeof one + one.key.len)) return;
    if (unlikely(f->mode == FIND_FIELDS) && hits_want(&f->hits, &one))
        one.fields = fields_of_match(f, doc);
    hits_add(&f->hits, &one);
    raise_bar(f);
}

static bool reads_document(void *finding, const struct db_key *key, double score, double distance)
{
    struct finding *f = finding;
    if (f->w.find.by_hamming) return true;
    for (const struct sorting *s = f->sorts; s < f->sorts + f->w.find.sorts_count; s++)
        if (s->field != NULL && (s->order.by == BY_TEXT || s->field->unindexed) &&
            index_labels(f->ix, s->field) == NULL)
            return true;
    const struct doc *doc = f->mode == FIND_FIELDS ? docs_find(&f->ix->docs, key) : NULL;
    if (doc == NULL) return false;
    struct hit one = hit_of(f, doc, score, distance);
    return hits_want(&f->hits, &one);
}

static uint64_t version_of(const struct index *ix)
{
    return ix->changes << 32 | ix->stamp;
}

static bool begin_finding(struct finding *f, struct engine_state *e, const struct engine_answer *a)
{
    struct work *w = &f->w;
    struct bytes names[YIELDS_MAX];
    f->yields = match_yield_names(&w->query, &w->arena, names);
    for (uint32_t i = 0; i < w->find.sorts_count; i++)
        if (!find_sorting(&w->find.sorts[i], f->ix->def, names, f->yields, &f->sorts[i], &w->why))
            return false;
    f->order = (struct order){.by = w->query.knn.k > 0 ? BY_DISTANCE : BY_SCORE};
    if (w->find.sorts_count > 0)
        f->order = w->find.sorts_count == 1 ? f->sorts[0].order : (struct order){.by = BY_TEXT};
    struct bytes counts = read_bytes(&w->asked.rest);
    w->query.knn.k = read_u32(&w->asked.rest);
    w->query.key_prefix = read_bytes(&w->asked.rest);
    f->mode = w->asked.rest.at < w->asked.rest.end ? *w->asked.rest.at++ : FIND_KEYS;
    uint8_t flags = w->asked.rest.at < w->asked.rest.end ? *w->asked.rest.at : 0;
    f->may_be_partial = flags & FIND_PARTIAL;
    if (w->find.explains_score || is_profiled(w->asked.argv))
        figures_attach(&f->figures, &w->query, &w->arena);
    w->query.hidden_slots = a->hidden_slots;
    /* AS_OF views have private vector graphs, so they do not use the node's shared KNN plan. */
    w->query.plan = w->find.has_as_of ? NULL : a->plan;
    if (!match_open(e->host, f->ix, &w->query, counts, &f->match, &w->why)) return false;
    f->awaited = (struct awaited){.ix = f->ix, .take = on_match, .reads = reads_document, .ctx = f};
    match_set_timeout(f->match, w->find.timeout_ms);
    if (w->find.explains_score) match_expect_costly(f->match);
    /* A KNN keeps all k hits regardless of LIMIT, because other shards may have nearer ones. */
    struct order order = f->order;
    uint32_t keep = w->find.offset + w->find.count;
    if (w->query.knn.k > 0) {
        order = (struct order){.by = BY_DISTANCE};
        keep = w->query.knn.k;
    }
    hits_init(&f->hits, order, keep);
    f->hits.prunes_later = keep > LONG_ITEMS;
    const struct sorting *first = f->sorts;
    if (w->query.knn.k == 0 && first->order.by == BY_NUMBER && first->field != NULL)
        match_want_first(f->match, first->field, first->order.descending, keep);
    if (keep > 0 && (flags & FIND_UNCOUNTED)) match_forgo_count(f->match);
    if (keep == 0) match_skip_up_to(f->match, INFINITY);
    f->versions.began = version_of(f->ix);
    return true;
}

/* True if a large list of hits must be pruned or will soon have to grow. */
static bool need_upkeep(const struct hits *h)
{
    return h->prunes_later &&
           (hits_are_many(h) || (h->count > LONG_ITEMS && h->count > h->cap / 4 * 3));
}

static void keep_up(void *finding)
{
    struct hits *h = &((struct finding *)finding)->hits;
    hits_are_many(h) ? hits_prune(h) : hits_grow(h);
}

static void write_found(void *finding)
{
    struct finding *f = finding;
    hits_sort(&f->hits);
    buf_add_byte(f->out, '+');
    write_total(f->out, f->total + match_skipped(f->match), f->is_partial);
    write_u32(f->out, match_metric(f->match));
    buf_add_byte(f->out, (uint8_t)f->order.by);
    if (f->w.why.len == 0) hits_write(&f->hits, f->mode != FIND_KEYS, f->out);
    write_u64(f->out, f->versions.began);
    write_u64(f->out, f->versions.ended);
    paced_discard(f->hits.v, f->hits.cap * sizeof *f->hits.v);
    if (is_profiled(f->w.asked.argv)) figures_write(&f->figures, f->out);
}

/* Returns true to be called again. */
static bool find_some(struct finding *f, bool may_pace, uint64_t until)
{
    if (!f->matched && (paced_is_running(&f->paced) || need_upkeep(&f->hits))) {
        (void)paced_run(&f->paced, keep_up, f, until);
        return true;
    }
    if (f->mode == FIND_FIELDS) begin_showing(&f->show, &f->w, f->ix);
    if (!f->matched) f->versions.ended = version_of(f->ix);
    f->matched = f->matched || !awaited_step(&f->awaited, f->match, until);
    if (f->mode == FIND_FIELDS) end_showing(&f->show);
    if (!f->matched && f->may_be_partial && match_is_late(f->match) &&
        strcmp(match_why_late(f->match), ERR_LATE) == 0)
        f->matched = f->is_partial = true;
    if (!f->matched) return true;
    if (paced_is_running(&f->paced) || f->hits.count > LONG_ITEMS)
        return !may_pace || paced_run(&f->paced, write_found, f, until);
    write_found(f);
    return false;
}

static void end_finding(struct finding *f, struct buf *out)
{
    if (f->match != NULL) {
        hits_free(&f->hits);
        match_close(f->match);
    }
    end(&f->w, out);
    buf_free(&f->text);
    buf_free(&f->composed);
    awaited_free(&f->awaited);
    mem_free(MEM_EXEC, f, sizeof *f);
}

static struct finding *finding_new(struct engine_state *e, const struct engine_answer *a)
{
    struct finding *f = mem_zalloc(MEM_EXEC, sizeof *f);
    f->e = e;
    buf_init(&f->text, MEM_EXEC);
    buf_init(&f->composed, MEM_EXEC);
    (void)begin(&f->w, a); /* A failure is recorded in `why`. */
    return f;
}

/* Returns true while the index is not ready. After that, f->match is NULL if there was an error. */
static bool await_index(struct finding *f, const struct engine_answer *a, uint64_t until)
{
    if (a->cancelled && f->w.why.len == 0) buf_addf(&f->w.why, ERR_CANCELLED);
    if (f->w.why.len == 0) f->ix = index_to_search(f->e, &f->w, a, until);
    if (f->ix != NULL) (void)begin_finding(f, f->e, a);
    return f->ix == NULL && f->w.why.len == 0;
}

bool answer_find(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    if (a->job == NULL) a->job = finding_new(e, a);
    struct finding *f = a->job;
    if (f->match == NULL) {
        if (await_index(f, a, until)) return true;
        if (f->match == NULL) {
            end_finding(f, a->out);
            return false;
        }
        if (!plan_repeats(a->plan)) search_note_use(f->ix, f->w.find.dialect);
    }
    /* An index that was dropped or replaced is no longer updated, so start again with the current
     * one. */
    if (unlikely(f->ix->dropped) && !f->matched && !paced_is_running(&f->paced)) {
        bool has_failed = f->w.why.len > 0;
        end_finding(f, a->out);
        a->job = NULL;
        return !has_failed;
    }
    f->out = a->out;
    bool more = find_some(f, !a->is_borrowed, until);
    if (more && (paced_is_running(&f->paced) || (!a->cancelled && !match_is_late(f->match))))
        return true;
    if (more) buf_addf(&f->w.why, "%s", a->cancelled ? ERR_CANCELLED : match_why_late(f->match));
    end_finding(f, a->out);
    return false;
}

/* ---- Testing given documents against the query */

bool finding_open(struct finding **link, struct engine_state *e, const struct engine_answer *a,
                  uint64_t until)
{
    struct finding *f = *link != NULL ? *link : (*link = finding_new(e, a));
    if (f->match == NULL && await_index(f, a, until)) return true;
    if (f->w.why.len > 0 || !match_prepare(f->match, until)) return false;
    if (!a->cancelled && !match_is_late(f->match)) return true;
    buf_addf(&f->w.why, "%s", a->cancelled ? ERR_CANCELLED : match_why_late(f->match));
    return false;
}

const struct index *finding_index(const struct finding *f)
{
    return f->w.why.len == 0 ? f->ix : NULL;
}

void finding_judge(struct finding *f, const struct doc *doc)
{
    double score, distance;
    if (!match_judge(f->match, doc, &score, &distance)) return;
    if (f->mode == FIND_FIELDS) begin_showing(&f->show, &f->w, f->ix);
    on_match(f, doc, score, distance);
    if (f->mode == FIND_FIELDS) end_showing(&f->show);
}

bool finding_close(struct finding *f, struct buf *out)
{
    if (f->w.why.len == 0 && f->match != NULL && match_is_late(f->match))
        buf_addf(&f->w.why, "%s", match_why_late(f->match));
    bool ok = f->w.why.len == 0;
    if (ok) hits_write(&f->hits, true, out);
    end_finding(f, out);
    return ok;
}

/* ---- The load request: the fields of the listed keys */

struct loading {
    struct work w;
    struct engine_state *e;
    struct showing show;
    uint32_t next, count;
    struct reader stamps; /* The expected stamp (version) of each key. An older node sends none. */
};

static void write_loaded(struct loading *l, const struct record *r, struct buf *out)
{
    write_u32(out, l->next);
    write_bytes(out, fields_of(&l->show, r));
}

static void load_past(struct loading *l, const struct db_key *key, struct buf *out)
{
    struct work *w = &l->w;
    const struct index *ix = w->why.len == 0 ? index_of(l->e, w) : NULL;
    struct record *r = ix != NULL ? past_hash(l->e, ix, key, w->find.as_of_ms, &w->why) : NULL;
    if (r == NULL) return;
    write_loaded(l, r, out);
    record_free(r);
}

/* Writes one document's fields. Writes nothing if this shard lacks the key, or if the document has
 * changed since it matched. */
static void load_one(struct loading *l, const struct index *ix, struct bytes name, uint32_t stamp,
                     struct buf *out)
{
    struct db_key key = db_key(l->w.asked.db, name);
    if (l->w.find.has_as_of) {
        load_past(l, &key, out);
        return;
    }
    const struct record *r = ix != NULL ? index_record(ix, &key) : engine_find(l->e->host, &key);
    if (r == NULL || record_expired(r, engine_now_ms(l->e->host))) return;
    if (ix != NULL ? !document_fits(ix->def, r) : !document_is_type(record_type(r))) return;
    const struct doc *doc = stamp != 0 && ix != NULL ? docs_find(&ix->docs, &key) : NULL;
    if (stamp == 0 || (doc != NULL && doc->stamp == stamp)) write_loaded(l, r, out);
}

/* Returns true if the next document is in memory. Otherwise starts reading it and the next few from
 * disk, while the shard serves other clients. */
static bool next_is_resident(struct loading *l, struct bytes scope)
{
    struct asked ahead = l->w.asked;
    struct arena_mark mark = arena_mark(&l->w.arena);
    bool resident = false;
    for (uint32_t i = 0; !resident && i < LOADS_AT_ONCE && l->next + i < l->count; i++) {
        struct db_key key =
            db_key(ahead.db, scope_add(scope, read_bytes(&ahead.rest), &l->w.arena));
        resident = engine_prefetch(l->e->host, &key) && i == 0;
    }
    arena_rewind(&l->w.arena, mark);
    return resident;
}

/* Reserves output space for the remaining documents, estimated from the first ones. Growing a large
 * buffer later would block for long. */
static void expect_rest(const struct loading *l, struct buf *out)
{
    size_t bytes = out->len / l->next * (l->count - l->next) / 8 * 9;
    if (bytes > EXPECTED_BYTES_MAX) bytes = EXPECTED_BYTES_MAX;
    bool has_room = account_has_room(account_payer(), (int64_t)bytes) && buf_try_room(out, bytes);
    (void)has_room; /* If this fails, the buffer just grows on demand. */
}

/* Returns false, and fails the search, if there is no room for the copy that the reply needs. The
 * ledger looks only after a slice, in which every shard can load megabytes of large documents. */
static bool may_grow(struct loading *l, const struct buf *out)
{
    if (l->w.why.len == 0 && out->cap >= UNJUDGED_BYTES &&
        !account_takes_work(account_payer(), out->len))
        buf_addf(&l->w.why, "%s", ERR_BUDGET);
    return l->w.why.len == 0;
}

bool answer_load(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    struct loading *l = a->job;
    if (l == NULL) {
        a->job = l = mem_zalloc(MEM_EXEC, sizeof *l);
        l->e = e;
        bool ok = begin(&l->w, a);
        assert(ok); /* The find request has already parsed the same arguments. */
        l->count = read_u32(&l->w.asked.rest);
        l->stamps = l->w.asked.rest;
        for (uint32_t i = 0; i < l->count; i++)
            (void)read_bytes(&l->stamps);
        buf_add_byte(a->out, '+');
    }
    struct index *ix = catalog_look(e, l->w.asked.db, l->w.find.index), *words = ix;
    const struct show *show = &l->w.find.show;
    /* Only words that the index knows are marked, and it may have lost those of the past. */
    if (ix != NULL && l->w.find.has_as_of && !a->cancelled &&
        (show->highlight != NULL || show->summarize != NULL)) {
        words = past_prepare(e, ix, l->w.find.as_of_ms, &l->w.view, until, &l->w.why);
        if (words == NULL && l->w.why.len == 0) return true;
    }
    begin_showing(&l->show, &l->w, words);
    struct bytes scope = ix != NULL ? ix->def->scope : scope_of(l->w.find.index);
    if (a->cancelled && l->w.why.len == 0) buf_addf(&l->w.why, ERR_CANCELLED);
    bool more = l->next < l->count && l->w.why.len == 0;
    while (more) {
        if (!next_is_resident(l, scope)) break;
        struct bytes key = scope_add(scope, read_bytes(&l->w.asked.rest), &l->w.arena);
        uint32_t stamp = l->stamps.at < l->stamps.end ? read_u32(&l->stamps) : 0;
        size_t cap = a->out->cap;
        if (a->hidden_slots == NULL || !a->hidden_slots[slot_of_key(key)])
            load_one(l, ix, key, stamp, a->out);
        more = ++l->next < l->count && (a->out->cap == cap || may_grow(l, a->out));
        if (l->next == LOADS_AT_ONCE) expect_rest(l, a->out);
        if ((l->next % LOADS_AT_ONCE == 0 || l->show.paths.last != NULL) && slice_over(until))
            break;
    }
    end_showing(&l->show);
    if (more) return true;
    end(&l->w, a->out);
    mem_free(MEM_EXEC, l, sizeof *l);
    return false;
}
