/* engines/search/index/saving.c: writes the posting lists of a shard's indexes into a snapshot, in
 * slices on the shard's thread (saved.h).
 *
 * The index keeps changing meanwhile. The terms are written first. Then follows the list of the
 * documents that have kept their numbers since saving began. A document whose text changes gets a
 * new number, so all postings of the listed documents have been written. */
#include "engines/search/index/room.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/loading.h"
#include "engines/search/records.h"
#include "engines/search/search.h"
#include "shard/base/codec.h"
#include "shard/base/crc.h"
#include "shard/base/xxh3.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"

#define SAVED_DOCS (4 * EXEC_KEYS_AHEAD) /* The most documents in one piece. */
#define PIECE_ROOM 20000u
#define SAMPLED_DOCS 32u
/* Indexing this many documents, over all shards, justifies a checkpoint. */
#define UNSAVED_DOCS 100000u

uint32_t piece_crc(const struct piece_head *head, struct bytes body)
{
    return crc32c(crc32c(0, head, offsetof(struct piece_head, crc)), body.data, body.len);
}

uint64_t words_fingerprint(const struct definition *def, const struct values *v)
{
    uint64_t pair[2] = {def->on_json, 0};
    for (uint32_t i = 0; i < def->fields_count; i++) {
        const struct field *f = &def->fields[i];
        bool is_language = i == def->named_count && def->language_field.data != NULL;
        if (!is_language && (f->kind != FIELD_TEXT || f->unindexed)) continue;
        struct bytes rest = v->v[i], one;
        bool has_texts = rest.data != document_misfit.data;
        for (uint64_t which = 1; has_texts && document_next(f, &rest, &one); which++) {
            uint64_t field = is_language ? TEXT_FIELDS_MAX : f->text;
            pair[0] += which << 16 | field << 1 | (one.len == 0 && f->knows_empty);
            pair[1] = xxh3(one);
            pair[0] = xxh3(bytes_view(pair, sizeof pair));
        }
    }
    return pair[0];
}

void words_stop_saving(struct engine_state *e)
{
    if (e->saving.ix == NULL) return;
    e->saving.ix->saves_words = false;
    text_saving_free(&e->saving.terms);
    e->saving.ix = NULL;
}

void words_note_built(struct index *ix)
{
    const struct shard *s = engine_shard(ix->host);
    uint64_t unsaved = ix->lacks_checkpoint ? ix->docs.count : ix->built_docs;
    if (ix->text != NULL && unsaved * s->count >= UNSAVED_DOCS && search_settings.saves_words &&
        db_tier(s->ks) == NULL)
        ix->engine->wants_checkpoint = true;
    ix->lacks_checkpoint = false;
    ix->built_docs = 0;
}

bool search_wants_checkpoint(const struct shard_shared *node, uint32_t shards)
{
    bool wants = false;
    for (uint32_t i = 0; i < shards; i++) {
        const struct engine_state *e = engine_state_on(node->shards[i], &search_engine);
        if (e == NULL || e->builds) return false;
        wants |= e->wants_checkpoint;
    }
    return wants;
}

void search_note_checkpoint(struct shard *s)
{
    struct engine_state *e = engine_state_on(s, &search_engine);
    if (e == NULL) return;
    e->wants_checkpoint = false;
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next) {
        ix->lacks_checkpoint = ix->restore != NULL;
        ix->built_docs = 0;
    }
}

void words_freeze(struct engine_state *e, bool on)
{
    words_stop_saving(e);
    on = on && search_settings.saves_words;
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        ix->saves_words = on && ix->text != NULL;
}

void search_leave_out_words(struct shard *s)
{
    struct engine_state *e = engine_state_on(s, &search_engine);
    if (e != NULL) words_freeze(e, false);
}

/* Returns a random document, or NULL if more than a quarter of a sample is offloaded. Saving is not
 * worth it then: a restore would read those documents back one by one, which is slower than
 * indexing them as they are loaded. */
static const struct doc *sample_resident(const struct index *ix)
{
    const struct doc *doc = NULL;
    struct rng rng = engine_shard(ix->host)->rng;
    uint32_t cold = 0;
    for (uint32_t i = 0; i < SAMPLED_DOCS && ix->docs.count > 0; i++) {
        doc = table_random(&ix->docs.by_key, &rng);
        struct db_key key = db_key(ix->def->db, doc_key(doc));
        const struct record *r = engine_peek(ix->host, &key);
        cold += r != NULL && record_is_cold(r);
    }
    return cold <= SAMPLED_DOCS / 4 ? doc : NULL;
}

static void begin(struct engine_state *e, struct index *ix)
{
    const struct shard *s = engine_shard(e->host);
    const struct doc *doc = ix->restore == NULL ? sample_resident(ix) : NULL;
    ix->saves_words = false;
    if (doc == NULL) return;
    e->saving = (struct words_saving){.ix = ix,
                                      .slot = doc->slot,
                                      .head = {.version = WORDS_VERSION,
                                               .shard = (uint16_t)s->index,
                                               .shards = (uint16_t)s->count,
                                               .segment = clock_ticks() ^ (uintptr_t)ix << 16,
                                               .signature = text_signature(ix->text),
                                               .catalog = e->version}};
    text_saving_begin(ix->text, &e->saving.terms);
}

static void write_doc(struct index *ix, const struct doc *doc, const struct db_key *key,
                      struct buf *out)
{
    const struct record *r = engine_peek(ix->host, key);
    struct values *v = &ix->engine->now;
    struct text_length length;
    if (!document_fits(ix->def, r) || record_is_cold(r) || stand_ins_choose(ix, key, r) != r)
        return;
    if (!room_try_to_read(ix, r)) return;
    index_use_language(ix, v);
    if (!text_length_of(ix->text, doc->number, &length)) return;
    const uint64_t numbers[] = {doc->number, (uint64_t)doc->written_us, length.words, length.most,
                                doc->len};
    uint8_t *start = buf_room(out, sizeof(uint64_t) + COUNT_OF(numbers) * VARINT_BYTES_MAX);
    uint8_t *to = start + sizeof(uint64_t);
    store64(start, words_fingerprint(ix->def, v));
    for (size_t i = 0; i < COUNT_OF(numbers); i++)
        to = varint_put(to, numbers[i]);
    out->len += (size_t)(to - start);
    buf_add_bytes(out, doc_key(doc));
}

/* Writes the next documents, from at most one window. Returns true if there are more. */
static bool write_docs(struct words_saving *w, struct buf *out)
{
    struct index *ix = w->ix;
    struct db_key keys[SAVED_DOCS];
    const struct doc *docs[SAVED_DOCS];
    uint32_t count = 0;
    if (w->next_doc % WINDOW_DOCS == 0) w->next_doc = docs_next(&ix->docs, w->next_doc);
    while (w->next_doc < w->terms.end && count < SAVED_DOCS) {
        const struct doc *doc = docs[count] = docs_at(&ix->docs, w->next_doc++);
        if (doc != NULL) keys[count++] = db_key(ix->def->db, doc_key(doc));
        if (w->next_doc % WINDOW_DOCS == 0) break;
    }
    for (uint32_t i = 0; i < count; i++) {
        if (i % EXEC_KEYS_AHEAD == 0)
            exec_load(engine_shard(ix->host)->ks, keys + i,
                      count - i < EXEC_KEYS_AHEAD ? count - i : EXEC_KEYS_AHEAD, false);
        write_doc(ix, docs[i], &keys[i], out);
    }
    return w->next_doc < w->terms.end;
}

static void put_piece(struct words_saving *w, struct bytes body, engine_put *put, void *to)
{
    const struct definition *def = w->ix->def;
    w->head.crc = piece_crc(&w->head, body);
    /* The record has catalog change number 0, so older versions skip it as a change that they have
     * seen. */
    const struct bytes args[WORDS_ARGS] = {BYTES_LIT("0"), def->name,
                                           bytes_view(&w->head, sizeof w->head), body};
    put(to, &(struct engine_record){.kind = RECORD_SAVED_WORDS,
                                    .slot = w->slot,
                                    .db = def->db,
                                    .args = args,
                                    .argc = WORDS_ARGS});
    w->head.number++;
}

bool words_save(struct engine_state *e, engine_put *put, void *to)
{
    struct words_saving *w = &e->saving;
    if (w->ix == NULL) {
        struct index *ix = e->indexes;
        while (ix != NULL && !ix->saves_words)
            ix = ix->next;
        if (ix != NULL) begin(e, ix);
        return ix != NULL;
    }
    struct buf body = {.tag = MEM_ENGINE};
    (void)buf_room(&body, PIECE_ROOM);
    bool more = w->head.kind == PIECE_TERMS ? text_save(w->ix->text, &w->terms, &body)
                                            : write_docs(w, &body);
    if (!more && w->head.kind == PIECE_DOCS) w->head.kind = PIECE_LAST_DOCS;
    if (body.len > 0 || w->head.kind == PIECE_LAST_DOCS) put_piece(w, buf_bytes(&body), put, to);
    buf_free(&body);
    if (w->head.kind == PIECE_LAST_DOCS)
        words_stop_saving(e);
    else if (!more)
        w->head.kind = PIECE_DOCS;
    return true;
}
