/* Conflict detection for reads that name no keys (predicates). Each is watched coarsely on every
 * shard: a search by the version of its index, a key listing by the keys that are created or
 * deleted, and anything else by all writes to the database. */
#include "engines/search/index/document.h"
#include "engines/search/version.h"
#include "engines/txn/draft_priv.h"
#include "shard/base/glob.h"
#include "shard/exec/meter.h"
#include "shard/types/value.h"

/* A transaction with more predicates than this watches the whole database instead, because every
 * write on the shard checks each predicate. */
#define PREDICATES_MAX 16u

struct watched_predicate {
    struct predicate is;
    struct bytes scope;
    struct watched_predicate *next;                /* Links the overlay's predicates. */
    struct watched_predicate *next_of_all, **link; /* These link the shard's predicates. */
    uint64_t index_version;
    bool changed;
    struct buf changed_key;
    uint8_t text[];
};

static struct bytes scan_option(const struct request *rq, const char *name, struct bytes preset)
{
    for (uint32_t i = 2; i + 1 < rq->argc; i += 2)
        if (bytes_is(rq->argv[i], name)) preset = rq->argv[i + 1];
    return preset;
}

static bool reads_index_only(const struct request *rq)
{
    for (uint32_t i = 3; i < rq->argc; i++)
        if (bytes_is(rq->argv[i], "GRAPH")) return false;
    return rq->spec->txn == IN_TXN_INDEX;
}

struct predicate predicate_of(const struct draft *d, const struct request *rq)
{
    struct predicate p = {.kind = PREDICATE_NAMES, .db = rq->key.db, .text = BYTES_LIT("*")};
    if (rq->spec->txn == IN_TXN_INDEX || rq->spec->txn == IN_TXN_DATABASE)
        p.kind = reads_index_only(rq) ? PREDICATE_INDEX : PREDICATE_DATABASE;
    if (p.kind == PREDICATE_INDEX || rq->spec->spread == SPREAD_EVERY_CONCAT) p.text = rq->argv[1];
    if (rq->spec->spread == SPREAD_CURSOR) p.text = scan_option(rq, "MATCH", p.text);
    if (p.kind == PREDICATE_NAMES) p.text = scope_remove(scope_bytes(&d->scope), p.text);
    return p;
}

static bool matches(struct bytes pattern, struct bytes name, int64_t *steps_left)
{
    return bytes_is(pattern, "*") || glob_match_within(pattern, name, steps_left);
}

/* Returns true if the name matches, or if matching would be too costly. Another client's write must
 * not pay for an expensive pattern, so that counts as a conflict. */
static bool may_match(struct bytes pattern, struct bytes name)
{
    int64_t steps_left = 0;
    return matches(pattern, name, &steps_left) || steps_left < 0;
}

/* ---- Watching predicates. */

bool draft_watches(const struct draft *d, const struct predicate *p)
{
    if (d->overlay[0] == NULL) return false;
    for (const struct watched_predicate *w = d->overlay[0]->predicates; w != NULL; w = w->next) {
        bool same = w->is.kind == p->kind && bytes_equal(w->is.text, p->text);
        if (w->is.db == p->db && (same || w->is.kind == PREDICATE_DATABASE)) return true;
    }
    return false;
}

static void watch_on(struct overlay *o, struct predicate p)
{
    if (o->predicates_count++ >= PREDICATES_MAX || p.text.len > UINT8_MAX)
        p = (struct predicate){.kind = PREDICATE_DATABASE, .db = p.db};
    struct watched_predicate *w = mem_alloc(MEM_EXEC, sizeof *w + p.text.len);
    *w = (struct watched_predicate){.is = p,
                                    .scope = scope_bytes(&o->scope),
                                    .next = o->predicates,
                                    .next_of_all = o->engine->predicates,
                                    .link = &o->engine->predicates,
                                    .changed_key.tag = MEM_EXEC};
    if (p.text.len > 0) memcpy(w->text, p.text.data, p.text.len);
    w->is.text.data = w->text;
    if (p.kind == PREDICATE_INDEX) w->index_version = search_index_version(o->shard, p.db, p.text);
    if (w->next_of_all != NULL) w->next_of_all->link = &w->next_of_all;
    o->predicates = o->engine->predicates = w;
}

void draft_watch(struct draft *d, const struct predicate *p)
{
    for (uint32_t i = 0; i < d->shard[0]->count; i++)
        watch_on(draft__overlay(d, i), *p);
}

static bool concerns(const struct watched_predicate *w, const struct engine_change *c)
{
    const struct predicate *p = &w->is;
    if (!scope_holds(w->scope, c->key->name)) return false;
    if (p->kind != PREDICATE_NAMES) return p->kind == PREDICATE_DATABASE;
    enum value_type type = c->record != NULL ? record_type(c->record) : VALUE_NONE;
    return type != c->type_before && may_match(p->text, scope_remove(w->scope, c->key->name));
}

void predicates__changed(struct engine_state *e, uint8_t db, const struct engine_change *change)
{
    for (struct watched_predicate *w = e->predicates; w != NULL; w = w->next_of_all) {
        if (w->changed || w->is.db != db || (change != NULL && !concerns(w, change))) continue;
        struct bytes name = change != NULL ? change->key->name : BYTES_LIT("*");
        w->changed = true;
        buf_addf(&w->changed_key, "%.*s", SHOWN(name));
    }
}

bool predicates__hold(const struct overlay *o, struct reply *reply)
{
    for (const struct watched_predicate *w = o->predicates; w != NULL; w = w->next) {
        const struct predicate *p = &w->is;
        if (p->kind == PREDICATE_INDEX &&
            search_index_version(o->shard, p->db, p->text) != w->index_version)
            draft__reply_conflict(o, reply, "index", p->text, "has changed");
        else if (w->changed)
            draft__reply_conflict(o, reply, "key", buf_bytes(&w->changed_key),
                                  "has changed the keyspace");
        else
            continue;
        return false;
    }
    return true;
}

static bool is_threatened(const struct watched_predicate *w, const struct txn_key *k)
{
    if (k->key.db != w->is.db || (!k->written && k->pushes == 0)) return false;
    if (!scope_holds(w->scope, k->key.name)) return false;
    if (w->is.kind == PREDICATE_INDEX) return search_covers(k->overlay->shard, &k->key);
    enum value_type type = k->copy != NULL ? record_type(k->copy) : VALUE_NONE;
    return w->is.kind == PREDICATE_DATABASE ||
           (type != k->type_before && may_match(w->is.text, scope_remove(w->scope, k->key.name)));
}

bool draft_is_threatened_by(const struct draft *d, const struct draft *writer)
{
    EACH_SHARD (i, d->shards & writer->written)
        for (const struct watched_predicate *w = d->overlay[i]->predicates; w != NULL;
             w = w->next) {
            if (writer->overlay[i]->swaps || draft__is_flushed(writer->overlay[i], w->is.db))
                return true;
            for (const struct txn_key *k = writer->overlay[i]->keys; k != NULL; k = k->next)
                if (is_threatened(w, k)) return true;
        }
    return false;
}

void predicates__free(struct overlay *o)
{
    for (struct watched_predicate *w = o->predicates, *next; w != NULL; w = next) {
        next = w->next;
        *w->link = w->next_of_all;
        if (w->next_of_all != NULL) w->next_of_all->link = w->link;
        buf_free(&w->changed_key);
        mem_free(MEM_EXEC, w, sizeof *w + w->is.text.len);
    }
}

/* ---- listings with the transaction's own writes */

/* Consumes the first line of a RESP reply that this node produced, and returns the number in it. */
static int64_t take_number(struct bytes *wire)
{
    size_t len = (size_t)((const uint8_t *)memchr(wire->data, '\r', wire->len) - wire->data);
    int64_t n = 0;
    bool ok = num_parse_i64(bytes_view(wire->data + 1, len - 1), &n);
    assert(ok);
    *wire = bytes_view(wire->data + len + 2, wire->len - len - 2);
    return n;
}

static struct bytes take_bulk(struct bytes *wire)
{
    size_t len = (size_t)take_number(wire);
    struct bytes text = bytes_view(wire->data, len);
    *wire = bytes_view(wire->data + len + 2, wire->len - len - 2);
    return text;
}

static int64_t count_added(const struct draft *d, uint8_t db)
{
    int64_t added = 0;
    EACH_SHARD (i, d->written)
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            if (k->written && k->key.db == db)
                added += (k->copy != NULL) - (!draft__is_flushed(k->overlay, db) &&
                                              db_peek(d->shard[i]->ks, &k->key) != NULL);
    return added;
}

static uint32_t list_written(const struct draft *d, const struct request *rq, struct reply *names,
                             int64_t *steps_left)
{
    struct bytes pattern = predicate_of(d, rq).text;
    struct bytes type = scan_option(rq, "TYPE", bytes_view(NULL, 0));
    uint32_t count = 0;
    EACH_SHARD (i, d->written) {
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next) {
            struct bytes name = scope_remove(scope_bytes(&d->scope), k->key.name);
            if (!k->written || k->key.db != rq->key.db || k->copy == NULL ||
                record_expired(k->copy, draft__passed_ms(k->overlay)) ||
                !matches(pattern, name, steps_left))
                continue;
            if (type.data != NULL && value_type_by_name(type) != record_type(k->copy)) continue;
            reply_bulk(names, name);
            count++;
        }
    }
    return count;
}

/* Keys that the transaction wrote are removed from the committed listing. Those that exist in the
 * transaction are added to the last page. */
void draft_list_keys(const struct draft *d, const struct request *rq, struct bytes committed,
                     struct reply *reply)
{
    int64_t number = take_number(&committed);
    struct bytes cursor = {0};
    if (rq->spec->spread == SPREAD_EVERY_SUM) {
        reply_i64(reply, number + count_added(d, rq->key.db));
        return;
    }
    if (rq->spec->spread == SPREAD_CURSOR) {
        cursor = take_bulk(&committed);
        number = take_number(&committed);
    }
    struct arena *scratch = &d->shard[0]->scratch;
    struct buf wire = {.tag = MEM_REPLY};
    struct reply names = {.out = &wire, .proto = reply->proto};
    int64_t steps_left = EXEC_STEPS;
    bool is_last = cursor.data == NULL || bytes_is(cursor, "0");
    uint32_t count = is_last ? list_written(d, rq, &names, &steps_left) : 0;
    if (steps_left < 0) {
        reply_error(reply, ERR_STEPS);
        buf_free(&wire);
        return;
    }
    if (cursor.data != NULL) {
        reply_array(reply, 2);
        reply_bulk(reply, cursor);
    }
    while (number-- > 0) {
        struct bytes name = take_bulk(&committed);
        struct arena_mark mark = arena_mark(scratch);
        struct db_key key = db_key(rq->key.db, scope_add(scope_bytes(&d->scope), name, scratch));
        const struct txn_key *k = draft__find(d, &key);
        arena_rewind(scratch, mark);
        if (k != NULL && k->written) continue;
        reply_bulk(&names, name);
        count++;
    }
    reply_array(reply, count);
    if (count > 0) reply_raw(reply, buf_bytes(&wire));
    buf_free(&wire);
}

/* ---- searches with the transaction's own writes */

static bool is_searched(const struct txn_key *k, struct shard *s, const struct request *rq)
{
    return k->written && k->key.db == rq->key.db && search_reads_key(s, rq, k->key.name);
}

bool draft_changes_search(const struct draft *d, struct shard *own, const struct request *rq)
{
    EACH_SHARD (i, d->written)
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next)
            if (is_searched(k, own, rq)) return true;
    return false;
}

bool draft_is_hidden_from(const struct draft *d, const struct request *rq)
{
    bool searches = rq->spec->preset == PRESET_SEARCH, lists = rq->spec->txn == IN_TXN_NAMES;
    if (searches && !search_follows_graphs(rq)) return false;
    enum value_type type =
        value_type_by_name(bytes_of(searches || lists ? "graphdata" : "TSDB-TYPE"));
    EACH_SHARD (i, d->written)
        for (const struct txn_key *k = d->overlay[i]->keys; k != NULL; k = k->next) {
            if (!k->written || k->key.db != rq->key.db) continue;
            bool was = k->type_before == type;
            bool is = k->copy != NULL ? record_type(k->copy) == type : was && k->kind != COPY_WHOLE;
            if (lists ? was != is : was || is) return true;
        }
    return false;
}

static bool show_document(struct draft *d, struct txn_key *k, const struct request *rq,
                          struct reply *reply)
{
    bool is_document = k->copy != NULL && document_is_type(record_type(k->copy));
    if (is_document && k->kind == COPY_PARTIAL && !sandbox__copy_whole(d, k, reply)) return false;
    search_show_uncommitted(k->overlay->shard, rq, &k->key, is_document ? k->copy : NULL);
    return true;
}

bool draft_show_documents(struct draft *d, const struct request *rq, struct reply *reply)
{
    bool ok = true;
    EACH_SHARD (i, d->written) {
        struct slab *own = slab_use(d->shard[i]->slab);
        for (struct txn_key *k = d->overlay[i]->keys; ok && k != NULL; k = k->next)
            ok = !is_searched(k, d->shard[i], rq) || show_document(d, k, rq, reply);
        (void)slab_use(own);
    }
    return ok;
}

void draft_withdraw_documents(const struct draft *d, const struct request *rq)
{
    EACH_SHARD (i, d->written) {
        struct slab *own = slab_use(d->shard[i]->slab);
        search_withdraw_uncommitted(d->shard[i], rq);
        (void)slab_use(own);
    }
}
