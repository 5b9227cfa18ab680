#include "engines/search/index/emptying.h"

#include "engines/search/index/room.h"
#include "engines/search/loading.h"
#include "engines/search/records.h"
#include "engines/search/version.h"
#include "shard/base/stat.h"
#include "shard/db/hidden.h"
#include "shard/exec/engines.h"
#include "shard/exec/images.h"

#define SLICE_DOCS 256u
/* A shard with at most this many documents deletes them in the final command, without slices. */
#define ONE_STEP_DOCS 1024u
#define SCAN_US 500u
#define PATIENCE_US 2000000u

struct emptying {
    struct index *old;
    /* Registered as a reader of `old`, to keep that index from being freed. */
    struct reading reading;
    uint32_t next; /* The document of `old` with which the next slice begins. */
    uint64_t give_up_ns;
    bool keeps; /* A slice has left out a key that may be a document. */
};

_Atomic bool search_has_deleted_arrivals;
static _Atomic uint64_t unfinished_slices;
/* How many indexes are being emptied, on all shards. No shard counts their documents any more. */
static _Atomic uint32_t emptyings;

uint64_t search_unfinished_slices(void)
{
    return unfinished_slices;
}

void emptying_end(struct index *ix)
{
    struct emptying *y = ix->emptying;
    if (y == NULL) return;
    index_end_reading(ix->host, y->old, &y->reading);
    mem_free(MEM_ENGINE, y, sizeof *y);
    ix->emptying = NULL;
    emptyings--;
}

struct index *emptying_original(const struct index *ix)
{
    return ix->emptying != NULL ? ix->emptying->old : NULL;
}

bool emptying_goes_on(struct index *ix)
{
    if (ix->emptying != NULL && slice_over(ix->emptying->give_up_ns)) emptying_end(ix);
    return ix->emptying != NULL;
}

/* Replaces `old` by an empty index, and returns the new one. */
static struct index *begin(struct engine_state *e, struct index *old)
{
    struct emptying *y = mem_zalloc(MEM_ENGINE, sizeof *y);
    struct index **link = &e->indexes;
    y->old = old;
    y->reading.next = old->readings;
    old->readings = &y->reading;
    while (*link != old)
        link = &(*link)->next;
    catalog_restart(e, link);
    (*link)->emptying = y;
    emptyings++;
    return *link;
}

struct judged {
    struct index *ix;
    bool is_wanted;
};

static void judge(void *judged, struct record *r)
{
    struct judged *j = judged;
    j->is_wanted = room_try_wants(j->ix, r, &j->ix->emptying->keeps);
}

void emptying_delete_key(struct exec *x, struct bytes name)
{
    struct change c;
    if (db_is_hidden(x->ks, slot_of_key(name))) search_has_deleted_arrivals = true;
    exec_open(x, name, &c);
    if (c.e.record == NULL) {
        exec_put_back(x, &c);
        return;
    }
    exec_log(x, &c, OP_DEL, &name, 1);
    exec_delete(x, &c, NOTIFY_GENERIC, "del");
}

/* Deletes a document's key, unless the key has since been overwritten by a value that the index
 * does not cover. */
static void delete_doc(struct exec *x, struct index *ix, const struct doc *doc)
{
    struct db_key key = db_key(ix->def->db, doc_key(doc));
    const struct record *r = engine_peek(ix->host, &key);
    struct judged j = {ix, r != NULL && document_fits(ix->def, r)};
    if (j.is_wanted && ix->def->filter != NULL)
        engine_with_value(ix->host, (struct record *)(uintptr_t)r, judge, &j);
    if (j.is_wanted) emptying_delete_key(x, key.name);
}

/* Returns the first document from `number` on, or NULL. */
static const struct doc *doc_from(const struct docs *docs, uint32_t number)
{
    for (; number < docs->end; number++) {
        if (number % WINDOW_DOCS == 0 && (number = docs_next(docs, number)) == NO_DOC) break;
        if (docs_at(docs, number) != NULL) return docs_at(docs, number);
    }
    return NULL;
}

/* Returns false after replying an error. */
static bool delete_some(struct exec *x, struct index *ix, uint32_t most)
{
    struct emptying *y = ix->emptying;
    const struct docs *docs = &y->old->docs;
    const struct doc *doc = doc_from(docs, y->next);
    size_t bytes = 0;
    uint32_t count = 0;
    struct images images = {.is_slice = true};
    for (; doc != NULL && count < most; doc = doc_from(docs, doc->number + 1), count++) {
        struct db_key key = db_key(ix->def->db, doc_key(doc));
        images_add(x, &key, &images);
        bytes += doc->len + DEL_RECORD_BYTES;
    }
    if (!images_admit(x, ix->def->scope, images) || (count > 0 && !exec_reserve(x, bytes)))
        return false;
    for (; count > 0; count--) {
        doc = doc_from(docs, y->next);
        y->next = doc->number + 1;
        delete_doc(x, ix, doc);
    }
    return true;
}

bool emptying_finish(struct exec *x, struct index *ix, bool *keeps)
{
    if (!delete_some(x, ix, UINT32_MAX)) return false;
    *keeps |= ix->emptying->keeps;
    emptying_end(ix);
    ix->scans = false;
    return true;
}

enum verdict { VERDICT_GO, VERDICT_BUILD, VERDICT_REFUSE };

/* The history of all documents is judged before the first one goes. They are known once every shard has
 * built the index. */
static enum verdict judge_history(const struct exec *x)
{
    bool is_building = false;
    if (image_judge == NULL || !image_judge->may_outgrow(x->shard, scope_of(x->argv[1])))
        return VERDICT_GO;
    for (uint32_t i = 0; i < x->shard->count; i++) {
        const struct index *ix = catalog_index_on(x, x->shard->shared->shards[i]);
        if (ix != NULL && ix->emptying != NULL) return VERDICT_GO;
        is_building |= ix != NULL && index_is_building(ix);
    }
    if (is_building) return VERDICT_BUILD;
    return catalog_refuse_history(x, true) == NULL ? VERDICT_GO : VERDICT_REFUSE;
}

/* Returns true if there is more to do. Without slices, the command itself replies a refusal. */
static bool run_slice(struct exec *x, struct engine_state *e, struct index *ix,
                      enum verdict verdict)
{
    if (verdict == VERDICT_REFUSE) return false;
    if (ix->emptying == NULL) {
        if (!search_build(e, ix, slice_until(SCAN_US)) || verdict == VERDICT_BUILD) return true;
        if (room_is_suspended(ix) || ix->may_have_skipped_keys || ix->docs.count <= ONE_STEP_DOCS)
            return false;
        ix = begin(e, ix);
    }
    ix->emptying->give_up_ns = slice_until(PATIENCE_US);
    exec_log_group_begin(x);
    bool ok = delete_some(x, ix, SLICE_DOCS);
    exec_log_group_end(x);
    return ok && doc_from(&ix->emptying->old->docs, ix->emptying->next) != NULL;
}

void search_run_drop_slice(struct exec *x)
{
    static _Thread_local enum verdict verdict; /* One thread runs all shards in their order. */
    if (x->shard->index == 0) verdict = judge_history(x);
    struct engine_state *e = engine_state_of(x, &search_engine);
    struct index *ix = catalog_look(e, x->key.db, x->argv[1]);
    if (ix != NULL && run_slice(x, e, ix, verdict)) unfinished_slices++;
    if (!x->reply->errored) reply_ok(x->reply);
}

bool search_may_have_many(const struct shard *s)
{
    return emptyings > 0 ||
           stat_get(&engine_state_on(s, &search_engine)->docs_count) > ONE_STEP_DOCS;
}

bool search_drops_keys(const struct request *rq)
{
    bool deletes;
    return rq->spec->rights == NEEDS_SEARCH_DD &&
           search_drop_fault(rq->spec, rq->argv, rq->argc, &deletes) == NULL && deletes;
}
