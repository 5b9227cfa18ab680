/* engines/search/index/restore.c: fills an index from saved posting lists, in slices on the shard's
 * thread (saved.h). Keys are served meanwhile, and queries wait as they do for a scan.
 *
 * While the node loads, the index only notes the names of the keys that arrive. Then it adopts each
 * saved document whose text still has the saved fingerprint, and indexes its other fields as usual.
 * Next it loads the postings of those documents. Finally it indexes the noted keys that it still
 * lacks. So the saved data need not agree with the keys: a difference only costs time. */
#include "engines/search/index/room.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/loading.h"
#include "engines/search/search.h"
#include "shard/base/codec.h"
#include "shard/base/log.h"
#include "shard/base/stat.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"

#define BATCH_KEYS (2 * EXEC_KEYS_AHEAD)
#define NOTED_BYTES 16000u /* The most bytes of noted keys in one piece. */
#define FEW_KEYS 4096u
/* The share of the reported progress that reading the saved segments accounts for. */
#define SEGMENTS_SHARE 0.9
#define LOADED_BYTES 4096u /* One step stops loading terms after this many bytes. */
#define AT_ONCE_BYTES (2u << 20)

enum stage { WAITS, DROPS_DOCS, FREES_TEXT, ADOPTS, LOADS_TERMS, RELEASES, CATCHES_UP, ENDS };

struct source {
    struct source *next;
    struct segment *segment;
    struct renumbering numbers;
    uint64_t behind; /* One more than the last saved number that was read. */
    bool is_usable;
};

struct restore {
    enum stage stage;
    bool must_scan; /* The noted keys are incomplete, so a full scan must follow. */
    struct pieces noted;
    uint64_t noted_count, noted_bytes;
    struct source *sources, *source;
    struct piece *piece; /* The current piece of `source`. */
    size_t at;           /* The read offset in `piece`, or in the first piece of `noted`. */
    uint32_t next_dropped;
    struct text *old_text;
    uint64_t adopted, bytes, bytes_done;
};

static void report(const struct index *ix, const char *why)
{
    struct bytes name = scope_strip(ix->def->name);
    log_warning("search", "index %.*s{index}: its saved words %s{reason}, so it is built again",
                (int)name.len, (const char *)name.data, why);
}

/* ---- Waiting for the keys */

static void begin(struct index *ix, bool may_scan)
{
    struct engine_state *e = ix->engine;
    /* Finish the index's initial scan now, while few keys are loaded. That avoids a long scan after
     * the load. */
    if (may_scan && e->loads && db_count(engine_shard(ix->host)->ks, ix->def->db) < FEW_KEYS)
        (void)search_build(e, ix, UINT64_MAX);
    if (ix->dropped) return;
    ix->restore = mem_zalloc(MEM_ENGINE, sizeof *ix->restore);
    ix->restore->must_scan = ix->scans;
    /* Outside a load, the saved postings are not in this node's WAL. */
    ix->lacks_checkpoint = !e->loads;
    ix->scans = true;
    ix->cursor = 0;
    engine_listen(ix->host, true);
}

void restore_add(struct index *ix, struct segment *g, bool may_scan)
{
    if (ix->restore == NULL) begin(ix, may_scan);
    if (ix->restore == NULL) { /* The scan has suspended the index. */
        while (segment_release(g, engine_shard(ix->host)))
            continue;
        return;
    }
    struct source **link = &ix->restore->sources;
    while (*link != NULL)
        link = &(*link)->next;
    *link = mem_alloc(MEM_ENGINE, sizeof **link);
    **link = (struct source){.segment = g};
}

void restore_inherit(struct index *ix, struct index *old)
{
    if (!restore_waits(old) || ix->text == NULL) return;
    ix->restore = old->restore;
    ix->restore->must_scan = true;
    old->restore = NULL;
}

bool restore_waits(const struct index *ix)
{
    return ix->restore != NULL && ix->restore->stage == WAITS;
}

static void note_key(struct index *ix, struct bytes name)
{
    struct restore *r = ix->restore;
    uint32_t len = (uint32_t)name.len;
    /* When few keys change again and again, a scan is cheaper than their list. */
    if (r->noted_count++ > FEW_KEYS + 4 * db_count(engine_shard(ix->host)->ks, ix->def->db))
        r->must_scan = true;
    if (r->must_scan) return;
    if (r->noted.first == NULL || r->noted.last->bytes.len > NOTED_BYTES) pieces_add(&r->noted);
    buf_add(&r->noted.last->bytes, &len, sizeof len);
    buf_add_bytes(&r->noted.last->bytes, name);
    r->noted_bytes += sizeof len + len;
}

bool restore_defers(struct index *ix, const struct db_key *key)
{
    if (ix->restore->stage >= RELEASES) return false;
    note_key(ix, key->name);
    return true;
}

/* Decides which segments are read. */
static void choose_sources(struct index *ix)
{
    struct restore *r = ix->restore;
    const char *why = NULL;
    r->stage = RELEASES;
    for (struct source *s = r->sources; s != NULL; s = s->next) {
        bool fits = s->segment->head.signature == text_signature(ix->text);
        s->is_usable = fits && segment_is_whole(s->segment);
        if (!s->is_usable)
            why = fits ? "lack a piece" : "are those of other TEXT fields or another version";
        if (!s->is_usable) continue;
        r->stage = DROPS_DOCS;
        r->bytes += s->segment->bytes;
    }
    if (why != NULL) report(ix, why);
}

/* Starts the restore. A small index is restored at once, if it fits in the remaining
 * *budget_bytes. */
static void start(struct index *ix, uint64_t *budget_bytes)
{
    struct restore *r = ix->restore;
    choose_sources(ix);
    search_give_work(ix->engine, ix);
    /* Estimate a noted document at 16 times the size of its key. */
    uint64_t bytes = r->bytes + 16 * r->noted_bytes;
    if (r->must_scan || bytes > *budget_bytes) return;
    *budget_bytes -= bytes;
    (void)search_build(ix->engine, ix, UINT64_MAX);
}

void search_set_loading(struct shard *s, bool on)
{
    struct engine_state *e = engine_state_on(s, &search_engine);
    uint64_t budget_bytes = AT_ONCE_BYTES;
    if (e == NULL) return;
    if (!on) segments_notice(e, NOTICE_LAST);
    e->loads = on;
    if (on) return;
    search_note_arrival(s);
    for (struct index *ix = e->indexes, *next; ix != NULL; ix = next) {
        next = ix->next;
        if (restore_waits(ix)) start(ix, &budget_bytes);
    }
    graphs_end_loading(e);
}

/* ---- Emptying the index, if it got documents before the saved segments arrived or the restore
 * failed */

static void enter_source(struct restore *r, struct source *s)
{
    while (s != NULL && !s->is_usable)
        s = s->next;
    r->source = s;
    r->at = 0;
    if (s != NULL) r->piece = (r->stage == ADOPTS ? s->segment->docs : s->segment->terms).first;
}

static void drop_docs(struct index *ix)
{
    struct restore *r = ix->restore;
    if (r->old_text == NULL) r->old_text = index_renew_text(ix);
    for (uint32_t i = 0; i < BATCH_KEYS && r->next_dropped < ix->docs.end; i++) {
        const struct doc *doc = docs_at(&ix->docs, r->next_dropped++);
        if (doc == NULL) continue;
        struct buf name = {.tag = MEM_ENGINE};
        buf_add_bytes(&name, doc_key(doc));
        struct db_key key = db_key(ix->def->db, buf_bytes(&name));
        if (ix->stand_ins != NULL) stand_ins_forget(ix, &key);
        values_read(&ix->engine->was, ix->def, engine_find(ix->host, &key));
        note_key(ix, key.name);
        index_change(ix, &key, &ix->engine->was, NULL, -1);
        buf_free(&name);
    }
    if (r->next_dropped == ix->docs.end) r->stage = FREES_TEXT;
}

static void free_text(struct index *ix)
{
    struct restore *r = ix->restore;
    if (text_free_some(r->old_text)) return;
    r->old_text = NULL;
    r->stage = ADOPTS;
    ix->docs.written_us = 0;
    enter_source(r, r->sources);
}

static void give_up(struct index *ix, const char *why)
{
    struct restore *r = ix->restore;
    report(ix, why);
    for (struct source *s = r->sources; s != NULL; s = s->next)
        s->is_usable = false;
    r->stage = DROPS_DOCS;
    r->adopted = 0;
}

/* ---- Reading the segments */

/* Advances past a piece of a segment that has been read, and frees it unless another shard needs
 * it. */
static void leave_piece(struct index *ix)
{
    struct restore *r = ix->restore;
    struct segment *g = r->source->segment;
    struct pieces *list = r->stage == ADOPTS ? &g->docs : &g->terms;
    r->bytes_done += r->piece->bytes.len;
    r->piece = r->piece->next;
    r->at = 0;
    for (int i = 0; i < 2 && list->first != r->piece && segment_is_mine(g, engine_shard(ix->host));
         i++)
        pieces_drop_first(list);
}

/* Returns false if there is nothing more to read in this stage. */
static bool find_bytes(struct index *ix, struct bytes *out)
{
    struct restore *r = ix->restore;
    while (r->source != NULL && (r->piece == NULL || r->at == r->piece->bytes.len))
        r->piece != NULL ? leave_piece(ix) : enter_source(r, r->source->next);
    if (r->source == NULL) return false;
    *out = bytes_view(r->piece->bytes.data + r->at, r->piece->bytes.len - r->at);
    return true;
}

bool saved_doc_take(struct bytes *from, uint64_t *behind, struct saved_doc *doc, struct bytes *key)
{
    enum { NUMBER, WRITTEN, WORDS, MOST, LEN, FIELDS };
    static const uint64_t most[FIELDS] = {NO_DOC - 1, INT64_MAX, INT32_MAX, UINT16_MAX, UINT32_MAX};
    uint64_t v[FIELDS];
    if (from->len < sizeof doc->fingerprint) return false;
    const uint8_t *at = from->data + sizeof doc->fingerprint, *end = from->data + from->len;
    for (size_t i = 0; i < FIELDS; i++)
        if ((at = varint_get(at, end, &v[i])) == NULL || v[i] > most[i]) return false;
    if (v[NUMBER] < *behind || v[LEN] > (size_t)(end - at)) return false;
    *behind = v[NUMBER] + 1;
    *doc = (struct saved_doc){load64(from->data),
                              (uint32_t)v[NUMBER],
                              (int64_t)v[WRITTEN],
                              {(uint32_t)v[WORDS], (uint16_t)v[MOST]}};
    *key = bytes_view(at, v[LEN]);
    *from = bytes_view(at + v[LEN], (size_t)(end - at) - v[LEN]);
    return true;
}

/* Prefetches the keys' values. Returns false if some are on disk; reading them has then begun. */
static bool fetch_keys(const struct index *ix, const struct db_key *keys, uint32_t count,
                       bool may_wait)
{
    const struct keyspace *ks = engine_shard(ix->host)->ks;
    bool are_resident = true;
    for (uint32_t i = 0; i < count; i += EXEC_KEYS_AHEAD)
        exec_load(ks, keys + i, count - i < EXEC_KEYS_AHEAD ? count - i : EXEC_KEYS_AHEAD, false);
    for (uint32_t i = 0; may_wait && db_tier(ks) != NULL && i < count; i++)
        are_resident &= engine_prefetch(ix->host, &keys[i]);
    return are_resident;
}

struct adoption {
    struct index *ix;
    const struct db_key *key;
    const struct saved_doc *saved;
};

static void adopt(void *adoption, struct record *record)
{
    const struct adoption *a = adoption;
    struct index *ix = a->ix;
    struct values *v = &ix->engine->now;
    if (room_is_suspended(ix) || !index_wants(ix, a->key->db, record)) return;
    values_read(v, ix->def, record);
    if (words_fingerprint(ix->def, v) != a->saved->fingerprint) return;
    text_renumber(ix->text, &ix->restore->source->numbers, a->saved->number, ix->docs.end);
    const struct doc *doc =
        index_add_without_words(ix, a->key, v, record_expire_ms(record), a->saved->written_us);
    if (doc == NULL || room_is_suspended(ix)) return;
    text_adopt(ix->text, doc->number, a->saved->length);
    if (unlikely(record->flags & RECORD_TIMED)) stand_ins_watch(ix, a->key, record);
    ix->restore->adopted++;
}

/* Returns false if it waits for the disk. */
static bool adopt_docs(struct index *ix, bool may_wait)
{
    struct restore *r = ix->restore;
    const struct shard *s = engine_shard(ix->host);
    struct saved_doc saved[BATCH_KEYS];
    struct db_key keys[BATCH_KEYS];
    struct bytes rest, name;
    uint32_t count = 0;
    if (!find_bytes(ix, &rest)) {
        r->stage = r->adopted > 0 ? LOADS_TERMS : RELEASES;
        enter_source(r, r->sources);
        return true;
    }
    uint64_t behind = r->source->behind;
    while (rest.len > 0 && count < BATCH_KEYS) {
        if (!saved_doc_take(&rest, &behind, &saved[count], &name)) {
            give_up(ix, "are damaged");
            return true;
        }
        keys[count] = db_key(ix->def->db, name);
        count += slot_shard(keys[count].slot, s->count) == s->index;
    }
    if (!fetch_keys(ix, keys, count, may_wait)) return false;
    for (uint32_t i = 0; i < count; i++)
        table_prefetch_bucket(&ix->docs.by_key, keys[i].hash);
    r->source->behind = behind;
    r->at = r->piece->bytes.len - rest.len;
    for (uint32_t i = 0; i < count; i++) {
        struct record *record = (struct record *)(uintptr_t)engine_peek(ix->host, &keys[i]);
        if (document_fits(ix->def, record) && docs_find(&ix->docs, &keys[i]) == NULL)
            engine_with_value(ix->host, record, adopt, &(struct adoption){ix, &keys[i], &saved[i]});
    }
    return true;
}

static void load_terms(struct index *ix)
{
    struct restore *r = ix->restore;
    struct engine_state *e = ix->engine;
    struct bytes rest;
    if (!find_bytes(ix, &rest)) {
        stat_set(&e->restored_docs, stat_get(&e->restored_docs) + r->adopted);
        r->stage = RELEASES;
        return;
    }
    size_t before = rest.len;
    for (uint32_t i = 0; i < BATCH_KEYS && rest.len > 0 && before - rest.len < LOADED_BYTES; i++) {
        enum rc rc = text_load_term(ix->text, &r->source->numbers, &rest);
        if (rc == RC_OK) continue;
        give_up(ix, rc == RC_CORRUPT ? "are damaged" : "come from another stemmer");
        return;
    }
    r->at += before - rest.len;
}

/* Releases the next saved segment, or a part of it. Returns true if there is more to release. */
static bool release_source(struct index *ix)
{
    struct source *s = ix->restore->sources;
    if (s == NULL) return false;
    if (segment_release(s->segment, engine_shard(ix->host))) return true;
    ix->restore->sources = s->next;
    renumbering_free(&s->numbers);
    mem_free(MEM_ENGINE, s, sizeof *s);
    return true;
}

/* ---- Indexing the keys that the saved segments lack */

/* Returns false if it waits for the disk. */
static bool catch_up(struct index *ix, bool may_wait)
{
    struct restore *r = ix->restore;
    const struct buf *names = &r->noted.first->bytes;
    struct db_key keys[BATCH_KEYS];
    uint32_t seen = 0, count = 0;
    size_t at = r->at;
    for (; seen < BATCH_KEYS && at < names->len; seen++) {
        struct bytes name =
            bytes_view(names->data + at + sizeof(uint32_t), load32(names->data + at));
        at += sizeof(uint32_t) + name.len;
        keys[seen] = db_key(ix->def->db, name);
        table_prefetch_bucket(&ix->docs.by_key, keys[seen].hash);
    }
    for (uint32_t i = 0; i < seen; i++)
        (void)table_prefetch_item(&ix->docs.by_key, keys[i].hash);
    for (uint32_t i = 0; i < seen; i++)
        if (docs_find(&ix->docs, &keys[i]) == NULL) keys[count++] = keys[i];
    if (!fetch_keys(ix, keys, count, may_wait)) return false;
    for (uint32_t i = 0; i < count; i++)
        search_index_key(ix, &keys[i]);
    r->at = at < names->len ? at : 0;
    if (r->at == 0) pieces_drop_first(&r->noted);
    return true;
}

bool restore_free_some(struct index *ix)
{
    struct restore *r = ix->restore;
    if (r == NULL) return false;
    if (release_source(ix)) return true;
    if (r->old_text != NULL) {
        if (!text_free_some(r->old_text)) r->old_text = NULL;
    } else if (r->noted.first != NULL) {
        pieces_drop_first(&r->noted);
    } else {
        mem_free(MEM_ENGINE, r, sizeof *r);
        ix->restore = NULL;
    }
    return ix->restore != NULL;
}

static void finish(struct index *ix)
{
    struct restore *r = ix->restore;
    struct bytes name = scope_strip(ix->def->name);
    if (r->adopted > 0)
        log_write(r->adopted >= FEW_KEYS ? LOG_NOTICE : LOG_VERBOSE, "search",
                  "index %.*s{index}: shard %u{shard} has taken the words of %llu{documents} "
                  "documents from the saved index",
                  (int)name.len, (const char *)name.data, engine_shard(ix->host)->index,
                  (unsigned long long)r->adopted);
    ix->restored_share = restore_progress(ix);
    r->stage = ENDS;
}

/* Returns false if it waits for the disk. */
static bool step(struct index *ix, bool may_wait)
{
    struct restore *r = ix->restore;
    switch (r->stage) {
    case WAITS: /* The caller needs the index now, before the load has ended. */
        choose_sources(ix);
        break;
    case DROPS_DOCS:
        drop_docs(ix);
        break;
    case FREES_TEXT:
        free_text(ix);
        break;
    case ADOPTS:
        return adopt_docs(ix, may_wait);
    case LOADS_TERMS:
        load_terms(ix);
        break;
    case RELEASES:
        r->at = 0;
        if (!release_source(ix)) r->stage = CATCHES_UP;
        break;
    case CATCHES_UP:
        if (r->noted.first != NULL && !r->must_scan) return catch_up(ix, may_wait);
        finish(ix);
        break;
    case ENDS: {
        bool must_scan = r->must_scan;
        if (!restore_free_some(ix)) ix->scans = must_scan;
    }
    }
    return true;
}

/* Like step(). It also returns false if the index has been suspended. The last stage only frees
 * memory, and the one before it measures each document by itself. */
static bool step_within_room(struct index *ix, bool may_wait)
{
    if (ix->restore->stage >= CATCHES_UP) return step(ix, may_wait) && !ix->dropped;
    room_begin(ix);
    bool goes_on = step(ix, may_wait);
    return room_end(ix) && goes_on;
}

bool restore_work(struct index *ix, uint64_t until)
{
    bool may_wait = until != UINT64_MAX;
    if (may_wait && restore_waits(ix)) return false;
    while (step_within_room(ix, may_wait) && ix->restore != NULL && !slice_over(until))
        continue;
    return ix->restore == NULL;
}

double restore_progress(const struct index *ix)
{
    const struct restore *r = ix->restore;
    if (r == NULL) return ix->restored_share;
    return r->adopted > 0 ? SEGMENTS_SHARE * (double)r->bytes_done / (double)r->bytes : 0;
}
