/* engines/search/query/find_ask.c: coordinates FT.SEARCH on the node that received it: it asks the
 * shards, merges their answers, asks again, and replies. */
#include <float.h>
#include <math.h>
#include <stdio.h>

#include "engines/search/query/field_map.h"
#include "engines/search/query/hybrid.h"
#include "shard/base/limits.h"
#include "shard/base/memory/account.h"
#include "shard/base/minmax.h"

#define LOADED_AT_ONCE 4096u /* One load request asks for the fields of at most this many hits. */
#define FREED_HITS 32768u    /* Freeing more hits than this takes several slices. */

struct loaded {
    struct loaded *next;
    struct kept_answers parts;
};

static void free_loads(struct asking *a)
{
    for (; a->loads != NULL; a->loads = a->loads->next, pace()) {
        kept_answers_discard(&a->loads->parts);
        kept_answers_free(&a->loads->parts);
    }
    a->loaded = 0;
    a->loaded_bytes = 0;
    work_memory_release(&a->memory);
}

void asking_free(struct asking *a)
{
    free_loads(a);
    if (a->hybrid != NULL) hybrid_free(a->hybrid);
    hits_free(&a->hits);
    kept_answers_free(&a->parts);
    arena_free(&a->arena);
    mem_free(MEM_EXEC, a, sizeof *a);
}

/* ---- the reply */

static void reply_sort_key(struct reply *r, const struct asking *a, const struct hit *one)
{
    char number[48];
    struct buf text;
    bool is_composed = a->find.sorts_count > 1;
    if ((is_composed || a->order.by == BY_NUMBER) && !isnan(one->number)) {
        int len = snprintf(number, sizeof number, "#%.17g", one->number);
        reply_bulk(r, bytes_view(number, (size_t)len));
    } else if (is_composed ? sort_key_has_first(one->text)
                           : a->order.by == BY_TEXT && one->text.data != NULL) {
        buf_init(&text, MEM_EXEC);
        buf_add_byte(&text, '$');
        if (is_composed)
            sort_key_first_text(one->text, a->find.sorts[0].descending, &text);
        else
            buf_add_bytes(&text, one->text);
        reply_bulk(r, buf_bytes(&text));
        buf_free(&text);
    } else {
        reply_null(r);
    }
}

static bool has_any_score(const struct asking *a)
{
    return a->query.knn.k > 0 && a->query.knn.score_as.len == 0;
}

static bool yield_of(const struct asking *a, struct bytes name, uint32_t *at)
{
    *at = 0;
    if (has_any_score(a) && bytes_is(name, ANY_SCORE)) return true;
    for (uint32_t i = 0; i < a->yields_count; i++)
        if (bytes_equal(a->yields[i], name)) {
            *at = i;
            return true;
        }
    return false;
}

static void add_pair(struct reply *r, struct bytes name, struct bytes value, int64_t *pairs)
{
    reply_bulk(r, name);
    reply_bulk(r, value);
    ++*pairs;
}

static void add_yield(struct reply *r, struct bytes name, double distance, int64_t *pairs)
{
    char number[48];
    /* Print 12 digits, as RediSearch does. That is exact for a float; other values get all their
     * digits. */
    bool is_float = fabs(distance) <= (double)FLT_MAX && (double)(float)distance == distance;
    size_t len = is_float ? (size_t)snprintf(number, sizeof number, "%.12g", distance)
                          : num_format_double(number, distance);
    if (!isnan(distance)) add_pair(r, name, bytes_view(number, len), pairs);
}

/* Takes the payload from the front of a document's fields. Its data is NULL if there is none. */
static struct bytes take_payload(struct bytes *fields)
{
    struct reader in = {fields->data, fields->data + fields->len};
    if (fields->len == 0 || read_bytes(&in).data != NULL) return bytes_view(NULL, 0);
    struct bytes payload = read_bytes(&in);
    *fields = bytes_view(in.at, (size_t)(in.end - in.at));
    return payload;
}

static void reply_payload(struct reply *r, struct bytes fields)
{
    struct bytes payload = take_payload(&fields);
    if (payload.data != NULL)
        reply_bulk(r, payload);
    else
        reply_null(r);
}

void asking_reply_fields(struct reply *r, const struct asking *a, const struct hit *one,
                         struct bytes fields)
{
    int64_t pairs = 0;
    uint32_t at;
    struct field_map map = field_map_begin(r);
    if (a->find.with_payloads) (void)take_payload(&fields);
    if (a->names_keys) add_pair(r, BYTES_LIT("__key"), one->key, &pairs);
    for (uint32_t i = 0; i < a->yields_count && (a->shows_scores || !a->find.has_return); i++)
        add_yield(r, a->yields[i], one->yields[i], &pairs);
    if (has_any_score(a) && !a->find.has_return)
        add_yield(r, BYTES_LIT(ANY_SCORE), one->yields[0], &pairs);
    if (a->cache_hit != NULL) add_pair(r, BYTES_LIT("cache_hit"), bytes_of(a->cache_hit), &pairs);
    struct args returns = a->find.returns;
    struct shown s = {0};
    for (struct reader in = {fields.data, fields.data + fields.len}; in.at < in.end;) {
        struct bytes name = read_bytes(&in), value = read_bytes(&in);
        bool returned = find_next_shown(&returns, &s);
        /* This score has already been written. */
        if (returned && a->shows_scores && yield_of(a, s.as, &at)) continue;
        if (returned && yield_of(a, s.name, &at))
            add_yield(r, s.as, one->yields[at], &pairs);
        else if (value.data != NULL)
            add_pair(r, name, value, &pairs);
        else if (returned && !a->names_keys && bytes_is(s.name, "__key"))
            add_pair(r, name, one->key, &pairs);
    }
    field_map_end(r, map, pairs);
}

/* Writes a hit's score. With EXPLAINSCORE, the shard has put the explanation at the front of
 * `fields`, from where it is removed. */
static void reply_score(struct reply *r, const struct asking *a, const struct hit *one,
                        struct bytes *fields)
{
    if (a->find.explains_score) reply_array(r, 2);
    reply_double(r, one->score);
    if (!a->find.explains_score) return;
    struct reader in = {fields->data, fields->data + fields->len};
    reply_raw(r, read_bytes(&in));
    *fields = bytes_view(in.at, (size_t)(in.end - in.at));
}

void asking_reply_resp2(struct reply *r, const struct asking *a, const struct bytes *fields,
                        uint32_t more)
{
    uint8_t proto = r->proto;
    r->proto = 2;
    const struct find *f = &a->find;
    int64_t each = 1 + f->with_scores + f->with_raw_ids + f->with_payloads + f->with_sort_keys +
                   !f->no_content;
    reply_array(r, 1 + each * a->hits.count + more);
    reply_i64(r, (int64_t)a->total);
    for (uint32_t i = 0; i < a->hits.count; i++, pace()) {
        const struct hit *one = &a->hits.v[i];
        struct bytes own = fields != NULL ? fields[i] : BYTES_LIT("");
        paced_room(r->out, one->key.len + own.len + ITEM_ROOM);
        reply_bulk(r, one->key);
        if (f->with_scores) reply_score(r, a, one, &own);
        if (f->with_raw_ids) reply_i64(r, (int64_t)one->place + 1);
        if (f->with_payloads) reply_payload(r, own);
        if (f->with_sort_keys) reply_sort_key(r, a, one);
        if (!f->no_content) asking_reply_fields(r, a, one, own);
    }
    r->proto = proto;
}

static void reply_maps(struct reply *r, const struct asking *a, const struct bytes *fields)
{
    const struct find *f = &a->find;
    reply_map(r, 5);
    reply_status(r, "attributes");
    reply_array(r, 0);
    reply_status(r, "total_results");
    reply_i64(r, (int64_t)a->total);
    reply_status(r, "format");
    reply_status(r, "STRING");
    reply_status(r, "results");
    reply_array(r, a->hits.count);
    for (uint32_t i = 0; i < a->hits.count; i++, pace()) {
        const struct hit *one = &a->hits.v[i];
        struct bytes own = fields != NULL ? fields[i] : BYTES_LIT("");
        paced_room(r->out, one->key.len + own.len + ITEM_ROOM);
        reply_map(r, 2 + f->with_scores + f->with_raw_ids + f->with_payloads + f->with_sort_keys +
                         !f->no_content);
        reply_status(r, "id");
        reply_bulk(r, one->key);
        if (f->with_scores) {
            reply_status(r, "score");
            reply_score(r, a, one, &own);
        }
        if (f->with_raw_ids) reply_status(r, "raw_id");
        if (f->with_raw_ids) reply_i64(r, (int64_t)one->place + 1);
        if (f->with_payloads) {
            reply_status(r, "payload");
            reply_payload(r, own);
        }
        if (f->with_sort_keys) {
            reply_status(r, "sortkey");
            reply_sort_key(r, a, one);
        }
        if (!f->no_content) {
            reply_status(r, "extra_attributes");
            asking_reply_fields(r, a, one, own);
        }
        reply_status(r, "values");
        reply_array(r, 0);
    }
    reply_status(r, "warning");
    reply_array(r, a->is_partial);
    if (a->is_partial) reply_status(r, ERR_LATE);
}

static void write_hits(struct call *c, const struct asking *a, const struct bytes *fields)
{
    if (a->reply != NULL) {
        a->reply(c, a, fields);
        return;
    }
    profile_begin_reply(&a->profile, c->reply);
    if (c->reply->proto == 3)
        reply_maps(c->reply, a, fields);
    else
        asking_reply_resp2(c->reply, a, fields, 0);
    profile_end_reply(&a->profile, c->reply);
}

/* The names of scores are repeated for each hit, so the shards' answers do not bound the reply. */
static void write_found(struct call *c, const struct asking *a, const struct bytes *fields)
{
    struct reply *r = c->reply;
    r->start = r->out != NULL ? r->out->len : 0;
    r->may_refuse = true;
    write_hits(c, a, fields);
    r->may_refuse = false;
    if (r->too_large) reply_refuse_large(r);
}

struct long_reply {
    struct asking *asking;
    const struct bytes *fields;
    struct buf wire;
    uint8_t proto;
};

static void write_long(void *long_reply)
{
    struct long_reply *l = long_reply;
    struct reply reply = {.out = &l->wire, .proto = l->proto};
    write_found(&(struct call){.reply = &reply}, l->asking, l->fields);
    paced_discard(l->asking->hits.v, l->asking->hits.cap * sizeof *l->asking->hits.v);
    kept_answers_discard(&l->asking->parts);
    free_loads(l->asking);
}

static void send_long(struct call *c, void *long_reply)
{
    struct long_reply *l = long_reply;
    reply_take(c->reply, &l->wire);
    asking_free(l->asking);
}

/* True if there are or were so many hits that the reply is written in slices, after the callback
 * that merges the shards' answers has returned. */
static bool has_long_reply(const struct asking *a)
{
    return a->hits.count > LONG_ITEMS || a->hits.cap > FREED_HITS;
}

/* Replies and frees `a`. */
static void reply_found(struct call *c, struct asking *a, const struct bytes *fields)
{
    if (!has_long_reply(a)) {
        write_found(c, a, fields);
        asking_free(a);
        return;
    }
    struct long_reply *l = arena_alloc(&a->arena, sizeof *l);
    *l = (struct long_reply){a, fields, {.tag = MEM_REPLY}, c->reply->proto};
    paced_call(c, true, write_long, send_long, l);
}

/* ---- The third request: the hits' fields. */

static bool shows_fields(const struct asking *a)
{
    return !a->find.no_content || a->find.with_payloads || a->find.explains_score;
}

/* Lists the fields of each hit, and drops the hits whose fields could not be loaded. */
static void list_fields(void *asking)
{
    struct asking *a = asking;
    struct hits *h = &a->hits;
    uint32_t kept = 0;
    a->fields = arena_alloc(&a->arena, h->count * sizeof *a->fields + 1);
    for (uint32_t i = 0; i < h->count; i++, pace()) {
        if (h->v[i].fields.data == NULL) continue;
        a->fields[kept] = h->v[i].fields;
        if (kept++ < i) h->v[kept - 1] = h->v[i];
    }
    a->total -= h->count - kept;
    h->count = kept;
}

static void reply_listed(struct call *c, void *asking)
{
    struct asking *a = asking;
    !is_abandoned(c) ? reply_found(c, a, a->fields) : asking_free(a);
}

static void reply_loaded(struct call *c, struct asking *a)
{
    paced_call(c, a->hits.count > LOADED_AT_ONCE, list_fields, reply_listed, a);
}

static void search_again(struct call *c, struct asking *a)
{
    struct hybrid *hybrid = a->hybrid;
    if (hybrid != NULL) {
        a->hybrid = NULL;
        asking_free(a);
        hybrid_run_again(c, hybrid);
        return;
    }
    free_loads(a);
    hits_free(&a->hits);
    a->hits = (struct hits){0};
    a->total = 0;
    a->reads_at_match = true;
    asking_begin(c, a);
}

/* Returns the number of hits in the next load request. */
static uint32_t next_load(const struct asking *a)
{
    uint32_t left = a->hits.count - a->loaded;
    return left < LOADED_AT_ONCE ? left : LOADED_AT_ONCE;
}

/* Keeps the shards' answers to a load request, and returns them. Returns NULL if they exceed the
 * work budget. */
static const struct bytes *keep_load(struct asking *a, const struct bytes *parts, uint32_t count)
{
    struct loaded *kept = arena_alloc(&a->arena, sizeof *kept);
    *kept = (struct loaded){a->loads, keep_parts(parts, count, true, &a->arena)};
    a->loads = kept;
    for (uint32_t i = 0; i < count; i++)
        a->loaded_bytes += parts[i].len;
    return work_memory_resize(&a->memory, a->loaded_bytes) ? kept->parts.v : NULL;
}

/* Assigns the loaded fields to their hits. Returns true if all requested hits got their fields. */
static bool take_load(struct asking *a, const struct bytes *parts, uint32_t count)
{
    struct hit *hits = a->hits.v + a->loaded;
    uint32_t asked = next_load(a);
    for (uint32_t i = 0; i < count; i++)
        for (struct reader r = {parts[i].data, parts[i].data + parts[i].len}; r.at < r.end;) {
            struct hit *one = &hits[read_u32(&r)];
            struct bytes fields = read_bytes(&r);
            if (one->fields.data == NULL)
                one->fields = fields.data != NULL ? fields : BYTES_LIT("");
        }
    a->loaded += asked;
    for (uint32_t i = 0; i < asked; i++)
        if (hits[i].fields.data == NULL) return false;
    return true;
}

static void ask_load(struct call *c, struct asking *a);

static void join_load(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct asking *a = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (a->loaded + next_load(a) == a->hits.count) {
        profile_note(&a->profile, "Loading time");
        profile_stage(&a->profile, "Loader", a->hits.count);
    }
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        asking_free(a);
        return;
    }
    const struct bytes *kept = has_long_reply(a) ? keep_load(a, part, count) : part;
    if (kept == NULL) {
        reply_error(c->reply, ERR_BUDGET);
        asking_free(a);
        return;
    }
    bool is_whole = take_load(a, kept, count);
    if (!is_whole && !a->reads_at_match && !a->find.has_as_of)
        search_again(c, a);
    else if (a->loaded < a->hits.count)
        ask_load(c, a);
    else
        reply_loaded(c, a);
}

void find_ask_shards(struct call *c, struct find *f, struct bytes question, engine_join *join,
                     void *arg)
{
    if (f->timeout_ms > 0 && f->deadline_ns == 0)
        f->deadline_ns = clock_mono_ns(&clock_real) + f->timeout_ms * UINT64_C(1000000);
    engine_ask_hints = (struct ask_hints){f->deadline_ns, f->times};
    engine_ask(c, &search_engine, question, join, arg);
    engine_ask_hints = (struct ask_hints){0};
}

static void ask_load(struct call *c, struct asking *a)
{
    const struct hit *hits = a->hits.v + a->loaded;
    uint32_t count = next_load(a);
    struct buf question;
    buf_init(&question, MEM_EXEC);
    question_write(&question, ASK_LOAD, a->db, a->argv, a->argc);
    write_u32(&question, count);
    for (uint32_t i = 0; i < count; i++)
        write_bytes(&question, hits[i].key);
    for (uint32_t i = 0; i < count; i++)
        write_u32(&question, hits[i].stamp);
    find_ask_shards(c, &a->find, buf_bytes(&question), join_load, a);
    buf_free(&question);
}

void asking_show(struct call *c, struct asking *a)
{
    if (!shows_fields(a)) {
        reply_found(c, a, NULL);
        return;
    }
    for (uint32_t i = 0; i < a->hits.count; i++)
        if (a->hits.v[i].fields.data == NULL) {
            ask_load(c, a);
            return;
        }
    reply_loaded(c, a);
}

/* ---- The second request: the matches. */

static void give_up(struct call *c, struct asking *a)
{
    if (a->then != NULL) a->then(c, a->arg, NULL);
    asking_free(a);
}

static void cut(struct asking *a)
{
    struct hits *h = &a->hits;
    uint32_t skipped = a->find.offset < h->count ? a->find.offset : h->count;
    h->count -= skipped;
    if (skipped > 0) memmove(h->v, h->v + skipped, h->count * sizeof *h->v);
    if (h->count > a->find.count) h->count = a->find.count;
}

static void cut_page(void *asking)
{
    struct asking *a = asking;
    hits_sort(&a->hits);
    a->total = a->hits.count;
    cut(a);
}

static void show_page(struct call *c, void *asking)
{
    !is_abandoned(c) ? asking_show(c, asking) : asking_free(asking);
}

void asking_show_page(struct call *c, struct asking *a)
{
    paced_call(c, a->hits.count > LONG_ITEMS, cut_page, show_page, a);
}

static void read_versions(struct asking *a, struct reader *parts, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (parts[i].at == parts[i].end) return;
    a->versions = arena_alloc(&a->arena, count * sizeof *a->versions);
    for (uint32_t i = 0; i < count; i++) {
        a->versions[i].began = read_u64(&parts[i]);
        a->versions[i].ended = read_u64(&parts[i]);
    }
}

static void collect(void *asking)
{
    struct asking *a = asking;
    const struct bytes *parts = a->parts.v;
    uint32_t count = a->parts.count;
    uint32_t k = a->query.knn.k, wanted = a->find.offset + a->find.count;
    struct reader r[ANSWER_PARTS_MAX];
    for (uint32_t i = 0; i < count; i++) {
        r[i] = (struct reader){parts[i].data, parts[i].data + parts[i].len};
        a->profile.is_partial = a->is_partial |= total_is_partial(r[i]);
        a->total += read_total(&r[i]);
        a->metric = (enum vector_metric)read_u32(&r[i]);
        a->order.by = (enum order_by) * r[i].at++;
    }
    profile_stage(&a->profile, "Index", k > 0 && a->total > k ? k : a->total);
    a->order.descending = a->find.sorts_count == 1 && a->find.sorts[0].descending;
    hits_init(&a->hits, k > 0 ? (struct order){.by = BY_DISTANCE} : a->order, k > 0 ? k : wanted);
    for (uint32_t i = 0; i < count; i++)
        hits_read(&a->hits, &r[i], i);
    if (a->then != NULL || a->profile.on) read_versions(a, r, count);
    for (uint32_t i = 0; a->profile.on && i < count; i++)
        figures_add(&a->profile.figures, &r[i]);
    hits_sort(&a->hits);
    if (a->find.without_count && wanted > 0) a->total = a->hits.count;
    /* KNN: the first sort kept the k nearest of all shards. Now sort those as the client asked. */
    if (k > 0) {
        a->total = a->hits.count;
        a->hits.order = a->order;
        hits_sort(&a->hits);
    }
    cut(a);
    profile_stage(&a->profile, "Sorter", a->hits.count);
}

static void collected(struct call *c, void *asking)
{
    struct asking *a = asking;
    if (is_abandoned(c)) {
        give_up(c, a);
    } else if (a->then == NULL) {
        asking_show(c, a);
    } else {
        a->then(c, a->arg, a);
        asking_free(a);
    }
}

/* Twice the wanted hits are held between two prunings, in an array that doubles. */
static bool has_room_to_collect(const struct asking *a, const struct bytes *parts, uint32_t count)
{
    size_t bytes = 0, wanted = max_u64(a->query.knn.k, (uint64_t)a->find.offset + a->find.count);
    for (uint32_t i = 0; i < count; i++)
        bytes += parts[i].len;
    bytes = min_u64(4 * bytes, bytes + 4 * wanted * sizeof(struct hit));
    return bytes < WORK_STEP_BYTES || account_takes_work(a->memory.tenant, bytes);
}

static void join_find(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct asking *a = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    profile_note(&a->profile, "Matching time");
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        give_up(c, a);
        return;
    }
    if (!has_room_to_collect(a, part, count)) {
        reply_error(c->reply, ERR_BUDGET);
        give_up(c, a);
        return;
    }
    kept_answers_free(&a->parts);
    a->parts = keep_parts(part, count, false, &a->arena);
    paced_call(c, a->parts.are_long, collect, collected, a);
}

static void ask_find(struct call *c, struct asking *a, struct bytes counts)
{
    struct buf question;
    buf_init(&question, MEM_EXEC);
    question_write(&question, ASK_FIND, a->db, a->argv, a->argc);
    write_bytes(&question, counts);
    /* Send k and the key prefix separately, because commands that build on FT.SEARCH may have
     * overridden them. */
    write_u32(&question, a->query.knn.k);
    write_bytes(&question, a->query.key_prefix);
    buf_add_byte(&question, a->reads_at_match && shows_fields(a) && !a->find.has_as_of
                                ? FIND_FIELDS
                                : FIND_STAMPS);
    /* Only RESP3 can say that a result is partial. */
    bool may_be_partial = search_settings.on_timeout == ON_TIMEOUT_RETURN && c->reply->proto == 3 &&
                          a->then == NULL && a->reply == NULL && a->query.knn.k == 0;
    buf_add_byte(&question, (a->find.without_count ? FIND_UNCOUNTED : 0) |
                                (may_be_partial ? FIND_PARTIAL : 0));
    if (a->then != NULL) a->question = copy_bytes(buf_bytes(&question), &a->arena);
    find_ask_shards(c, &a->find, buf_bytes(&question), join_find, a);
    buf_free(&question);
}

/* ---- The first request: how many documents have each word. */

static void counted(struct call *c, void *asking, struct bytes counts)
{
    struct asking *a = asking;
    profile_note(&a->profile, "Counting time");
    profile_stage(&a->profile, "Scorer", a->query.words);
    !is_abandoned(c) ? ask_find(c, a, counts) : give_up(c, a);
}

static void join_count(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct asking *a = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        give_up(c, a);
        return;
    }
    match_join_counts(c, &a->query, part, count, counted, a);
}

static void ask_count(struct call *c, struct asking *a)
{
    struct buf question;
    buf_init(&question, MEM_EXEC);
    question_write(&question, ASK_COUNT, a->db, a->argv, a->argc);
    find_ask_shards(c, &a->find, buf_bytes(&question), join_count, a);
    buf_free(&question);
}

/* ---- the command */

/* Validates LIMIT. Without a LIMIT, the default of 10 results is lowered to max_search_results if
 * that is smaller. */
static bool fit_limit(struct find *f, struct buf *why)
{
    int64_t most = search_settings.max_search_results;
    if (!f->has_limit && most >= 0 && f->count > most) f->count = (uint32_t)most;
    return find_check_limit(f->offset, f->count, most, why);
}

struct asking *asking_new(struct call *c, const struct bytes *argv, uint32_t argc)
{
    struct asking *a = mem_zalloc(MEM_EXEC, sizeof *a);
    struct buf why;
    buf_init(&why, MEM_EXEC);
    arena_init(&a->arena);
    a->argc = argc;
    a->argv = find_copy_args(argv, &a->argc, &a->arena);
    a->db = c->db;
    bool ok = find_read(&a->find, a->argv, a->argc, &a->arena, &why) &&
              find_read_query(&a->find, &a->query, &a->arena, &why) && fit_limit(&a->find, &why);
    if (ok) {
        a->memory = work_memory_for(a->find.index);
        a->yields_count = match_yield_names(&a->query, &a->arena, a->yields);
        a->reads_at_match = a->find.explains_score;
    } else {
        buf_add_byte(&why, 0);
        reply_error(c->reply, (const char *)why.data);
        asking_free(a);
    }
    buf_free(&why);
    return ok ? a : NULL;
}

void asking_begin(struct call *c, struct asking *a)
{
    bool scores = a->find.with_scores || (a->find.sorts_count == 0 && a->query.knn.k == 0);
    if (a->query.words > 0 && (scores || match_has_patterns(a->query.root)))
        ask_count(c, a);
    else
        ask_find(c, a, bytes_view(NULL, 0));
}

void search__find(struct call *c, bool profiles)
{
    uint64_t begin_ns = profiles ? slice_until(0) : 0;
    struct asking *a = asking_new(c, c->argv, c->argc);
    if (a == NULL) return;
    if (profiles) profile_start(&a->profile, begin_ns, &a->find, &a->query, &a->arena);
    if (a->find.expand_hops > 0) {
        search__expanded_find(c, a);
        return;
    }
    if (a->find.has_sparse) {
        if (profiles)
            reply_error(c->reply, "FT.PROFILE does not take SPARSE: profile KNN on each field");
        else
            search__sparse_find(c, a);
        asking_free(a);
        return;
    }
    asking_begin(c, a);
}

void search__run_find(struct call *c)
{
    if (c->argc > 3 && bytes_is(c->argv[3], "HYBRID"))
        search__run_mixed_find(c);
    else
        search__find(c, false);
}
