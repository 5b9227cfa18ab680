/* engines/graph/procedures/derived.c: keeps full-text and vector indexes up to date with the graph.
 *
 * A write only marks an entity's id as pending. Background work indexes the committed value and
 * clears the mark. A query first indexes the pending ids as its own snapshot has them. It leaves
 * the marks set, since that snapshot may be old or be rolled back. It also checks each hit against
 * its snapshot.
 *
 * Background work and other queries can change an index entry so that it differs from that
 * snapshot, before the search or while it pauses. They log the id, and the search evaluates the
 * logged ids from their property values instead.
 *
 * An index that does not fit is suspended. It frees its content, and remembers only which pages of ids
 * it had. The search that resumes it marks all their ids as pending. */
#include "engines/graph/procedures/derived_priv.h"

#include <stdio.h>

#include "engines/search/field/lap.h"
#include "engines/search/vector/inspect.h"
#include "engines/workspace/workspace.h"
#include "shard/base/assert.h"
#include "shard/base/clock.h"
#include "shard/base/hash.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#define PAGE_IDS 128
#define PAGE_BYTES (PAGE_IDS * sizeof(struct entry))
#define MOVED_IDS 8 /* The entries of one step of compaction. It divides PAGE_IDS. */
#define DIMENSION_MAX 32768
#define STOP_WORDS_MAX 4096
#define UNCHECKED_BYTES (32u << 10) /* The process's memory is checked after values of this size. */
#define RESERVE_BYTES (8u << 20)
#define STACKS_BYTES                                                                               \
    (72u << 20) /* Address space for the stack of a query, which may drop the index. */
#define NO_ROOM "OOM the index does not fit "
#define OVER_QUOTA                                                                                 \
    NO_ROOM "the BYTES quota of its workspace. Drop indexes of its graphs, or have the quota "     \
            "raised with WS QUOTA id BYTES n"
#define OVER_MEMORY NO_ROOM "the memory of the node. Drop indexes, or give the node more memory"
#define RETRY_PART 16 /* A suspended index is tried again once this part of its ids has changed. */
#define FIRST_FREES 8u
#define FREED_VECTORS 1024u

struct entry {
    union {
        uint8_t *text; /* A copy of the text, which the text index needs to remove the document. */
        uint64_t hash; /* The hash of the vector. */
    };
    uint32_t len, doc; /* `len` is 0 if the entity is not in the index. */
    bool pending;
};

struct logged {
    uint64_t txn; /* The newest transaction when the item was logged. */
    uint32_t id;
    bool is_changed; /* The index entry was changed. Otherwise only its pending mark was cleared. */
};

static uint32_t id_at(const struct buf *ids, size_t i)
{
    return ((const uint32_t *)(const void *)ids->data)[i];
}

static struct entry **page_of(const struct gderived *d, size_t id)
{
    return (struct entry **)(void *)d->pages.data + id / PAGE_IDS;
}

static size_t id_bound(const struct gderived *d)
{
    return d->pages.len / sizeof(void *) * PAGE_IDS;
}

static struct entry *entry_of(const struct gderived *d, uint32_t id)
{
    return *page_of(d, id) + id % PAGE_IDS;
}

/* ---- Memory */

static void count(struct gderived *d, size_t bytes)
{
    workspace_totals_count_index(d->payer, (int64_t)bytes - (int64_t)d->counted_bytes);
    d->counted_bytes = bytes;
    bool has_content = bytes > 0 && d->content != CONTENT_NONE;
    if (has_content != d->is_counted) d->payer->graph_indexes += has_content ? 1 : -1;
    d->is_counted = has_content;
}

void gderived_charge(struct gderived *d, uint64_t tenant)
{
    if (d->tenant != tenant && d->payer != NULL) {
        count(d, 0);
        workspace_release_totals(d->payer);
        d->payer = NULL;
    }
    d->tenant = tenant;
    if (tenant != 0 && d->payer == NULL) d->payer = workspace_retain_totals(tenant);
    if (d->payer != NULL) count(d, gderived_bytes(d));
}

static bool fits_quota(const struct gderived *d, size_t more)
{
    return d->payer == NULL || workspace_totals_may_exceed(d->payer, (int64_t)more);
}

bool gderived_refuse(struct gctx *c)
{
    return gctx_fail(c, OVER_QUOTA);
}

/* Returns NULL if an entry may take `bytes`, of which some are `allocated` and charged already, or
 * else the error. The process needs room for twice as much, because arrays double. */
static const char *why_no_room(const struct gderived *d, size_t bytes, size_t allocated)
{
    static _Thread_local size_t unchecked_bytes;
    if (!fits_quota(d, bytes - allocated)) return OVER_QUOTA;
    if ((unchecked_bytes += bytes) < UNCHECKED_BYTES) return NULL;
    size_t more = 2 * bytes - allocated;
    if (!headroom_has(RESERVE_BYTES + more) || !headroom_may_map(STACKS_BYTES + more))
        return OVER_MEMORY;
    unchecked_bytes = 0;
    return NULL;
}

struct growth {
    struct gderived *index;
    size_t wanted_bytes;
    const char *error;
};

/* A text is charged as it grows, so that other shards see whose memory it is. Its postings are written
 * last, and take about an eighth more. */
static bool may_grow(void *growth, int64_t grown)
{
    struct growth *g = growth;
    gderived_charge(g->index, g->index->tenant);
    g->wanted_bytes = (size_t)(grown + grown / 8);
    g->error = why_no_room(g->index, g->wanted_bytes, (size_t)grown);
    return g->error == NULL;
}

/* ---- options */

static bool make_text(struct gctx *c, struct gderived *d, struct gvalue given)
{
    struct gvalue language = gv_string(BYTES_LIT("english")), stop_words = gv_null(),
                  weight = gv_int(1), no_stem = gv_bool(false), phonetic = gv_null();
    const struct goption options[] = {
        {"language", GV_STRING, &language}, {"stopwords", GV_LIST, &stop_words},
        {"weight", GV_FLOAT, &weight},      {"nostem", GV_BOOL, &no_stem},
        {"phonetic", GV_STRING, &phonetic}, {0}};
    if (!gproc__options(c, given, options) ||
        !gproc__expect_range(c, "the number of stopwords", gv_int(stop_words.len), 0,
                             STOP_WORDS_MAX))
        return false;
    char name[32];
    snprintf(name, sizeof name, "%.*s", (int)language.len, (const char *)language.text);
    if (!text_knows_language(gv_bytes(language)))
        return gctx_fail(
            c, "ArgumentError: unknown language '%s': give its English name, like 'german'", name);
    d->weight = gv_double(weight);
    if (!(d->weight >= 0 && d->weight <= 1e9))
        return gctx_fail(c, "ArgumentError: weight must be from 0 to 1e9");
    struct bytes *words = gctx_alloc(c, stop_words.len * sizeof *words);
    if (words == NULL) return false;
    for (uint32_t i = 0; i < stop_words.len; i++) {
        if (!gproc__expect(c, "a stopword", stop_words.items[i], GV_STRING)) return false;
        words[i] = gv_bytes(stop_words.items[i]);
    }
    d->text = text_new(
        &(struct text_opts){.language = name,
                            .stop_words = stop_words.type == GV_LIST ? words : NULL,
                            .stop_words_count = stop_words.len,
                            .fields = 1,
                            .weights = {1},
                            .no_stem = no_stem.b,
                            .phonetic = phonetic.len > 0 && !bytes_is(gv_bytes(phonetic), "no"),
                            .k1 = 1.2,
                            .b = 0.75});
    return true;
}

static bool make_vectors(struct gctx *c, struct gderived *d, struct gvalue given)
{
    struct gvalue dimension = gv_null(), metric = gv_string(BYTES_LIT("euclidean")), m = gv_int(16),
                  ef_build = gv_int(200), ef = gv_int(0);
    const struct goption options[] = {{"dimension", GV_INT, &dimension},
                                      {"similarityFunction", GV_STRING, &metric},
                                      {"M", GV_INT, &m},
                                      {"efConstruction", GV_INT, &ef_build},
                                      {"efRuntime", GV_INT, &ef},
                                      {0}};
    if (!gproc__options(c, given, options) ||
        !gproc__expect_range(c, "the option dimension", dimension, 1, DIMENSION_MAX) ||
        !gproc__expect_range(c, "M", m, 2, 128) ||
        !gproc__expect_range(c, "efConstruction", ef_build, 1, 4096) ||
        !gproc__expect_range(c, "efRuntime", ef, 0, 4096))
        return false;
    d->cosine = bytes_is(gv_bytes(metric), "cosine");
    if (!d->cosine && !bytes_is(gv_bytes(metric), "euclidean"))
        return gctx_fail(c, "ArgumentError: similarityFunction must be 'euclidean' or 'cosine'");
    d->dimension = (uint32_t)dimension.i;
    d->ef_runtime = (uint32_t)ef.i;
    d->vectors = vectors_new(&(struct vector_opts){.dim = d->dimension,
                                                   .metric = d->cosine ? VECTOR_COSINE : VECTOR_L2,
                                                   .type = VECTOR_FLOAT32,
                                                   .m = (uint16_t)m.i,
                                                   .ef_construction = (uint16_t)ef_build.i,
                                                   .ctx = d});
    return true;
}

static bool make_content(struct gctx *c, struct gderived *d, const struct graph_index *index)
{
    if (!(index->kind == GRAPH_INDEX_FULLTEXT ? make_text : make_vectors)(c, d, index->options))
        return false;
    d->content = CONTENT_USABLE;
    return true;
}

struct gderived *gderived_new(struct gctx *c, const struct graph_index *index)
{
    struct gderived *d = mem_zalloc(MEM_ENGINE, sizeof *d);
    d->on = (struct graph_index_key){index->edges, index->label, index->keys[0]};
    buf_init(&d->pages, MEM_ENGINE);
    buf_init(&d->pending, MEM_ENGINE);
    buf_init(&d->owners, MEM_ENGINE);
    buf_init(&d->log, MEM_ENGINE);
    buf_init(&d->links.records, MEM_ENGINE);
    buf_init(&d->lost, MEM_ENGINE);
    if (make_content(c, d, index)) {
        gderived_charge(d, c->memory.tenant);
        if (fits_quota(d, 0)) return d;
        gderived_free(d);
        (void)gderived_refuse(c);
        return NULL;
    }
    mem_free(MEM_ENGINE, d, sizeof *d);
    if (index->kind == GRAPH_INDEX_VECTOR) gctx_lead_error(c, "Invalid vector index configuration");
    return NULL;
}

/* ---- Freeing and suspending */

static void mark_lost(struct gderived *d, size_t id)
{
    while (d->lost.len <= id / PAGE_IDS)
        buf_add_byte(&d->lost, 0);
    d->lost.data[id / PAGE_IDS] = 1;
}

static void free_last_page(struct gderived *d)
{
    struct entry *page = *page_of(d, id_bound(d) - 1);
    d->pages.len -= sizeof(void *);
    if (page == NULL) return;
    mark_lost(d, id_bound(d));
    for (size_t i = 0; d->text != NULL && i < PAGE_IDS; i++)
        mem_free(MEM_ENGINE, page[i].text, page[i].len);
    mem_free(MEM_ENGINE, page, PAGE_BYTES);
}

static void free_some(struct gderived *d)
{
    d->content = CONTENT_FREEING;
    if (d->pages.len > 0) {
        free_last_page(d);
        return;
    }
    if (d->text != NULL ? text_free_some(d->text)
                        : !vectors_free_slice(d->vectors, &d->free_cursor, FREED_VECTORS))
        return;
    struct buf *bufs[] = {&d->pages, &d->pending, &d->owners, &d->links.records};
    for (size_t i = 0; i < COUNT_OF(bufs); i++)
        buf_free(bufs[i]);
    d->text = NULL;
    d->vectors = NULL;
    d->entry_bytes = d->free_cursor = 0;
    d->content = CONTENT_NONE;
    gderived_charge(d, d->tenant);
}

void gderived_free(struct gderived *d)
{
    gderived_charge(d, 0);
    while (d->content != CONTENT_NONE)
        free_some(d);
    buf_free(&d->log);
    buf_free(&d->lost);
    mem_free(MEM_ENGINE, d, sizeof *d);
}

/* The workspace pays for all of the content until it is freed. */
size_t gderived_bytes(const struct gderived *d)
{
    size_t bytes = sizeof *d + d->log.cap + d->lost.cap;
    if (d->content != CONTENT_USABLE) return d->content == CONTENT_NONE ? bytes : d->counted_bytes;
    return bytes + d->pages.cap + d->pending.cap + d->owners.cap + d->links.records.cap +
           d->entry_bytes + (d->text != NULL ? text_bytes(d->text) : vectors_bytes(d->vectors));
}

static bool is_suspended(const struct gderived *d)
{
    return d->suspension.error != NULL;
}

static void suspend(struct gderived *d, const char *error, uint32_t culprit, size_t needed_bytes)
{
    uint32_t pages = 0;
    for (size_t id = PAGE_IDS; id < id_bound(d); id += PAGE_IDS)
        pages += *page_of(d, id) != NULL;
    d->viewer = d->checker = 0;
    d->suspension = (struct gsuspension){.error = error,
                                         .needed_bytes = needed_bytes,
                                         .changes = 1 + pages * (PAGE_IDS / RETRY_PART),
                                         .culprit = culprit};
}

bool gderived_suspend_if_outgrown(struct gderived *d)
{
    if (likely(!d->has_new_page) || is_suspended(d)) return false;
    d->has_new_page = false;
    const char *error = why_no_room(d, PAGE_BYTES, PAGE_BYTES);
    if (error != NULL) suspend(d, error, GRAPH_NONE, gderived_bytes(d));
    return error != NULL;
}

bool gderived_shed_some(struct gderived *d)
{
    if (!is_suspended(d) || d->searches > 0 || d->content == CONTENT_NONE) return false;
    free_some(d);
    return true;
}

/* ---- Compaction */

struct gderived *gderived_move(struct gderived *d)
{
    struct buf *bufs[] = {&d->pages, &d->pending, &d->owners, &d->log, &d->lost};
    for (size_t i = 0; i < COUNT_OF(bufs); i++)
        bufs[i]->data = mem_move(bufs[i]->data, bufs[i]->cap);
    d = mem_move(d, sizeof *d);
    if (d->content != CONTENT_USABLE) return d;
    if (d->text != NULL)
        d->text = text_move(d->text);
    else
        d->vectors = vectors_move(d->vectors, d);
    return d;
}

bool gderived_compact_terms(struct gderived *d, uint64_t *at)
{
    struct lap lap;
    static_assert(sizeof lap == sizeof *at, "the cursor holds a lap");
    memcpy(&lap, at, sizeof lap);
    bool has_more = d->content == CONTENT_USABLE && d->text != NULL && text_compact(d->text, &lap);
    memcpy(at, &lap, sizeof lap);
    return has_more;
}

bool gderived_compact_entries(struct gderived *d, uint64_t *at)
{
    if (*at >= id_bound(d)) return false;
    struct entry **page = page_of(d, *at);
    size_t first = *at % PAGE_IDS;
    if (first == 0) *page = mem_move(*page, PAGE_BYTES);
    bool has_texts = *page != NULL && d->text != NULL;
    for (size_t i = first; has_texts && i < first + MOVED_IDS; i++)
        (*page)[i].text = mem_move((*page)[i].text, (*page)[i].len);
    *at += has_texts ? MOVED_IDS : PAGE_IDS - first;
    return true;
}

/* ---- The log of index entries that open transactions must recheck */

static uint64_t log_end(const struct gderived *d)
{
    return d->log_start + d->log.len / sizeof(struct logged);
}

static const struct logged *logged_at(const struct gderived *d, uint64_t position)
{
    assert(position >= d->log_start && position < log_end(d));
    return (const struct logged *)(const void *)d->log.data + (position - d->log_start);
}

/* Returns the position of the first item that was logged after that transaction began. */
static uint64_t log_since(const struct gderived *d, uint64_t txn)
{
    uint64_t low = d->log_start, high = log_end(d);
    while (low < high) {
        uint64_t middle = low + (high - low) / 2;
        if (logged_at(d, middle)->txn < txn)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void log_entry(struct gderived *d, uint32_t id, bool is_changed)
{
    const struct logged item = {.txn = d->newest_txn, .id = id, .is_changed = is_changed};
    buf_add(&d->log, &item, sizeof item);
}

void gderived_txn_begins(struct gderived *d, uint64_t number)
{
    d->newest_txn = number;
}

void gderived_txns_ended(struct gderived *d, uint64_t below)
{
    uint64_t unused = log_since(d, below) - d->log_start;
    size_t bytes = unused * sizeof(struct logged);
    /* Trim only when half the log is unused, so that the total cost of moving stays linear. */
    if (bytes == 0 || bytes < d->log.len / 2) return;
    buf_consume(&d->log, bytes);
    buf_shrink(&d->log, 4096);
    d->log_start += unused;
}

/* ---- Building the content of an index. */

static void mark_pending(struct gderived *d, uint32_t id)
{
    const void *none = NULL;
    while (id >= id_bound(d))
        buf_add(&d->pages, &none, sizeof none);
    if (*page_of(d, id) == NULL) {
        *page_of(d, id) = mem_zalloc(MEM_ENGINE, PAGE_BYTES);
        d->entry_bytes += PAGE_BYTES;
        d->has_new_page = true;
    }
    if (!entry_of(d, id)->pending) buf_add(&d->pending, &id, sizeof id);
    entry_of(d, id)->pending = true;
}

bool gderived_changed(struct gderived *d, uint32_t id)
{
    size_t before = d->entry_bytes;
    d->viewer = 0;
    if (is_suspended(d)) {
        mark_lost(d, id);
        if (id == d->suspension.culprit || --d->suspension.changes == 0)
            d->suspension.needed_bytes = 0;
        return true;
    }
    if (id / PAGE_IDS < d->lost.len && d->lost.data[id / PAGE_IDS]) return true;
    mark_pending(d, id);
    if (d->entry_bytes == before) return true;
    gderived_charge(d, d->tenant);
    return fits_quota(d, 0);
}

struct gvalue gderived__value(struct gctx *c, const struct gderived *d, uint32_t id)
{
    struct gvalue entity = gderived__entity(d, id), v = gv_null();
    if (!graph_exists(c->txn, entity)) return v;
    if (d->on.edges ? graph_edge(c->txn, id).type != d->on.label
                    : !graph_has_label(c->txn, id, d->on.label))
        return v;
    if (!graph_property(c, entity, d->on.key, &v)) return gv_null();
    return (d->text != NULL ? v.type == GV_STRING : v.type == GV_VECTOR && v.len == d->dimension)
               ? v
               : gv_null();
}

static void free_text(struct gderived *d, struct entry *e)
{
    mem_free(MEM_ENGINE, e->text, e->len);
    d->entry_bytes -= e->len;
    e->text = NULL;
    e->len = 0;
}

/* Sets g->error if the text does not fit. The entity is then not in the index. */
static void put_text(struct gderived *d, uint32_t id, struct bytes text, struct growth *g)
{
    struct entry *e = entry_of(d, id);
    if (e->len > 0) text_remove(d->text, e->doc, 0, bytes_view(e->text, e->len));
    free_text(d, e);
    if (text.len == 0) return;
    allowance_begin(may_grow, g);
    e->len = (uint32_t)text.len;
    d->entry_bytes += text.len;
    e->text = memcpy(mem_alloc(MEM_ENGINE, text.len), text.data, text.len);
    e->doc = (uint32_t)(d->owners.len / sizeof id);
    buf_add(&d->owners, &id, sizeof id);
    text_put(d->text, e->doc, 0, text);
    (void)allowance_end();
    if (g->error == NULL) {
        /* This writes the postings, so that they are charged at once. */
        (void)text_work(d->text, 0);
        return;
    }
    text_take_back(d->text);
    free_text(d, e);
}

static void put_vector(struct gderived *d, uint32_t id, struct bytes blob)
{
    struct entry *e = entry_of(d, id);
    uint64_t hash = blob.len > 0 ? hash_bytes(blob) : 0;
    enum rc rc = blob.len > 0 ? vectors_put(d->vectors, id, blob) : RC_INVALID;
    if (rc == RC_NOMEM) mem_die(blob.len);
    if (rc != RC_OK && e->len > 0) vectors_remove(d->vectors, id);
    e->len = rc == RC_OK ? (uint32_t)blob.len : 0;
    e->hash = hash;
}

static struct bytes bytes_of_value(const struct gderived *d, struct gvalue v)
{
    return d->text != NULL ? gv_bytes(v) : bytes_view(v.floats, v.len * sizeof(float));
}

static bool has_value(const struct gderived *d, uint32_t id, struct gvalue v)
{
    const struct entry *e = entry_of(d, id);
    struct bytes value = bytes_of_value(d, v);
    if (e->len != value.len || value.len == 0) return e->len == value.len;
    return d->text != NULL ? bytes_equal(value, bytes_view(e->text, e->len))
                           : e->hash == hash_bytes(value);
}

/* Sets g->error if the value does not fit. */
static void put_value(struct gderived *d, uint32_t id, struct bytes value, struct growth *g)
{
    g->wanted_bytes = value.len;
    g->error = value.len > 0 ? why_no_room(d, value.len, 0) : NULL;
    if (g->error != NULL) return;
    if (d->text != NULL)
        put_text(d, id, value, g);
    else
        put_vector(d, id, value);
    gderived_charge(d, d->tenant);
    log_entry(d, id, true);
}

static bool check_active(struct gctx *c, const struct gderived *d)
{
    return !is_suspended(d) || gctx_fail(c, "%s", d->suspension.error);
}

static bool refresh(struct gctx *c, struct growth *g, uint32_t id)
{
    struct gderived *d = g->index;
    struct gpool mark = c->scratch;
    struct gvalue v = gderived__value(c, d, id);
    if (c->failed || !check_active(c, d)) return false;
    if (d->viewer != c->random) d->viewer = 0;
    /* Mark the id again: if reading its value suspended the query, background work may have cleared
     * the mark. */
    mark_pending(d, id);
    if (!has_value(d, id, v)) put_value(d, id, bytes_of_value(d, v), g);
    if (g->error != NULL) return gctx_fail(c, "%s", g->error);
    gpool_rewind(c, &c->scratch, mark);
    return gctx_work(c, 20 + v.len);
}

static bool tidy(struct gderived *d, uint32_t budget_us)
{
    bool more = d->text != NULL ? text_work(d->text, budget_us)
                                : (d->pending.len == 0 && gderived__restore_links(d)) ||
                                      vectors_work(d->vectors, budget_us);
    gderived_charge(d, d->tenant);
    return more;
}

/* A query that finds no room suspends nothing, because its values may be old or be rolled back. Without
 * the margin, an index that has just failed would be built for each search. */
static void give_up(struct gctx *c, const struct growth *g, uint32_t id)
{
    size_t bytes = gderived_bytes(g->index) + g->wanted_bytes;
    suspend(g->index, g->error, id, bytes + bytes / 8);
    /* A small index goes at once, or those of other graphs would be suspended for its memory. */
    for (uint32_t i = 0; i < FIRST_FREES && gderived_shed_some(g->index); i++)
        continue;
    graph_request_upkeep(c->txn);
}

bool gderived_work(struct gderived *d, struct gctx *c, uint32_t budget_us)
{
    struct growth g = {.index = d};
    if (is_suspended(d)) return false;
    if (d->pending.len == 0) return tidy(d, budget_us);
    uint64_t began = clock_ticks();
    do {
        uint32_t id = id_at(&d->pending, d->pending.len / sizeof id - 1);
        if (!refresh(c, &g, id)) {
            if (g.error != NULL) give_up(c, &g, id);
            break;
        }
        entry_of(d, id)->pending = false;
        log_entry(d, id, false);
        d->pending.len -= sizeof id;
    } while (d->pending.len > 0 && clock_ticks_to_ns(clock_ticks() - began) / 1000 < budget_us);
    buf_shrink(&d->pending, 4096);
    return true;
}

uint32_t gderived__owner(struct gctx *c, const struct gderived *d, uint32_t doc)
{
    uint32_t id = id_at(&d->owners, doc);
    struct gvalue seen = gderived__value(c, d, id);
    const struct entry *e = entry_of(d, id);
    bool same =
        e->len > 0 && e->doc == doc && bytes_equal(gv_bytes(seen), bytes_view(e->text, e->len));
    return gctx_work(c, 8 + seen.len / 256) && same ? id : GRAPH_NONE;
}

/* ---- Opening indexes for a search */

bool gderived__find(struct gctx *c, enum graph_index_kind kind, bool edges, struct gvalue label,
                    struct gvalue key, struct gidset *out)
{
    if (!gproc__expect(c, "the label", label, GV_STRING)) return false;
    uint32_t label_id =
        graph_name_find(c->txn, edges ? GRAPH_TYPES : GRAPH_LABELS, gv_bytes(label));
    struct graph_index index;
    for (uint32_t cursor = 0; graph_next_index(c, &cursor, &index);) {
        if (index.kind != kind || index.edges != edges || index.label != label_id) continue;
        if (key.type != GV_NULL &&
            index.keys[0] != graph_name_find(c->txn, GRAPH_KEYS, gv_bytes(key)))
            continue;
        struct gid *found = gidset_add(c, out, index.keys[0]);
        if (found == NULL) return false;
        found->item = index.derived;
    }
    /* As in FalkorDB, a missing full-text index gives no rows and no error. */
    if (out->count > 0 || kind == GRAPH_INDEX_FULLTEXT) return !c->failed;
    return gctx_fail(
        c,
        "ArgumentError: there is no such VECTOR index on :%.*s: see CALL db.indexes(), or "
        "make it with CREATE VECTOR INDEX",
        (int)label.len, (const char *)label.text);
}

static bool has_room_to_resume(const struct gderived *d)
{
    size_t needed = d->suspension.needed_bytes, more = needed - min_u64(needed, gderived_bytes(d));
    return fits_quota(d, more) && headroom_has(RESERVE_BYTES + more);
}

static bool remake_content(struct gctx *c, struct gderived *d)
{
    struct graph_index index;
    for (uint32_t cursor = 0; graph_next_index(c, &cursor, &index);)
        if (index.derived == d) return d->content == CONTENT_USABLE || make_content(c, d, &index);
    return false;
}

/* Whenever this pauses, another search may do the same. */
static bool resume(struct gctx *c, struct gderived *d)
{
    if (!has_room_to_resume(d)) return check_active(c, d);
    while (d->content == CONTENT_FREEING) {
        free_some(d);
        if (!gctx_work(c, FREED_VECTORS)) return false;
    }
    if (!remake_content(c, d)) return false;
    d->suspension.error = NULL;
    gderived_charge(d, d->tenant);
    return true;
}

static bool restore_lost_pages(struct gctx *c, struct gderived *d)
{
    while (check_active(c, d) && d->lost.len > 0) {
        size_t page = --d->lost.len;
        bool fits = true;
        for (size_t i = 0; d->lost.data[page] && i < PAGE_IDS; i++)
            fits &= gderived_changed(d, (uint32_t)(page * PAGE_IDS + i));
        if (!(fits ? gctx_work(c, PAGE_IDS) : gderived_refuse(c))) return false;
    }
    return !c->failed;
}

static bool catch_up(struct gctx *c, struct gderived *d)
{
    if (d->viewer != 0 && d->viewer == c->random) return true;
    if ((is_suspended(d) && !resume(c, d)) || !restore_lost_pages(c, d)) return false;
    graph_repeat_changes(c->txn, d);
    d->viewer = c->random;
    for (size_t i = 0; i < d->pending.len / sizeof(uint32_t); i++)
        if (!refresh(c, &(struct growth){.index = d}, id_at(&d->pending, i))) return false;
    return true;
}

bool gderived__open(struct gctx *c, const struct gidset *indexes)
{
    for (uint32_t i = 0; i < indexes->count; i++)
        ((struct gderived *)indexes->items[i].item)->searches++;
    for (uint32_t i = 0; i < indexes->count; i++)
        if (!catch_up(c, indexes->items[i].item)) return false;
    return true;
}

void gderived__close(struct gctx *c, const struct gidset *indexes)
{
    for (uint32_t i = 0; i < indexes->count; i++) {
        struct gderived *d = indexes->items[i].item;
        d->searches--;
        if (is_suspended(d) || d->pending.len > 0) graph_request_upkeep(c->txn);
    }
}

/* ---- Index entries that differ ("have drifted") from a query's snapshot */

static bool add_drifted(struct gctx *c, struct gderived *d, uint64_t end, struct gidset *ids)
{
    uint64_t at = log_since(d, graph_txn_number(c->txn));
    bool agrees = true;
    if (d->checker == c->random && d->checked > at) at = d->checked;
    for (; at < end && gctx_work(c, 8); at++) {
        struct gpool mark = c->scratch;
        uint32_t id = logged_at(d, at)->id;
        bool is_same = has_value(d, id, gderived__value(c, d, id));
        gpool_rewind(c, &c->scratch, mark);
        agrees &= is_same;
        if (!is_same && gidset_add(c, ids, id) == NULL) return false;
    }
    d->checker = agrees && !c->failed ? c->random : 0;
    d->checked = end;
    return !c->failed;
}

bool gderived__begin_drift(struct gctx *c, const struct gidset *indexes, struct gdrift *out)
{
    *out = (struct gdrift){.from = gctx_alloc(c, indexes->count * sizeof *out->from)};
    for (uint32_t i = 0; i < indexes->count && !c->failed; i++) {
        out->from[i] = log_end(indexes->items[i].item);
        (void)add_drifted(c, indexes->items[i].item, out->from[i], &out->ids);
    }
    return !c->failed;
}

bool gderived__end_drift(struct gctx *c, const struct gidset *indexes, struct gdrift *drift)
{
    for (uint32_t i = 0; i < indexes->count; i++) {
        const struct gderived *d = indexes->items[i].item;
        for (uint64_t end = log_end(d); drift->from[i] < end; drift->from[i]++) {
            struct logged item = *logged_at(d, drift->from[i]);
            if (!gctx_work(c, 1) ||
                (item.is_changed && gidset_add(c, &drift->ids, item.id) == NULL))
                return false;
        }
    }
    return true;
}

bool gderived__copy(struct gctx *c, const struct gidset *indexes, const struct gidset *ids,
                    struct gidset *out)
{
    struct graph_index index;
    for (uint32_t cursor = 0; graph_next_index(c, &cursor, &index);) {
        const struct gid *shared = gidset_find(indexes, index.keys[0]);
        if (shared == NULL || shared->item != index.derived) continue;
        struct gid *own = gidset_add(c, out, index.keys[0]);
        if (own == NULL || (own->item = gderived_new(c, &index)) == NULL) return false;
        for (uint32_t i = 0; i < ids->count; i++)
            if (!refresh(c, &(struct growth){.index = own->item}, ids->items[i].id)) return false;
    }
    return !c->failed;
}
