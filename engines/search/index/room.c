#include "engines/search/index/room.h"

#include "engines/search/question.h"
#include "engines/search/search.h"
#include "engines/workspace/workspace.h"
#include "shard/base/allowance.h"
#include "shard/base/headroom.h"
#include "shard/base/log.h"
#include "shard/exec/engines.h"

/* The process's memory is checked after this much growth of a shard's indexes. */
#define UNCHECKED_BYTES (256 << 10)
/* What indexes leave free of the process's memory, beyond a sixteenth: one table may double. */
#define RESERVE_BYTES (8 << 20)
#define OLD_VALUES_BYTES_MIN (2u << 20)
#define OLD_VALUES_COPIES 4u
/* An index may take this many times the bytes of its documents. */
#define EXPANSION 32u

static bool fits_workspace(const struct index *ix, int64_t more)
{
    return workspace_has_index_room(engine_shard(ix->host), ix->def->scope, more);
}

static bool may_grow(void *index, int64_t grown)
{
    struct index *ix = index;
    if (!fits_workspace(ix, grown))
        ix->suspension.cause = OVER_QUOTA;
    else if (!headroom_has(RESERVE_BYTES))
        ix->suspension.cause = OVER_MEMORY;
    return !room_is_suspended(ix);
}

static const char *cause_of(const struct index *ix)
{
    return ix->suspension.cause == OVER_QUOTA
               ? "it does not fit the BYTES quota of its workspace. Delete documents or other "
                 "indexes, or have the quota raised with WS QUOTA id BYTES n"
               : "it does not fit the memory of the node. Delete documents or other indexes, or "
                 "give the node more memory";
}

static COLD void suspend(struct index *ix)
{
    const struct shard *s = engine_shard(ix->host);
    log_warning("search", "index %.*s{index} is suspended on shard %u{shard}: %s{reason}",
                (int)(ix->def->name.len < 256 ? ix->def->name.len : 256),
                (const char *)ix->def->name.data, s->index, cause_of(ix));
    ix->engine->has_suspended = true;
    search_count_bytes(ix->engine, ix);
    ix->suspension.wanted_bytes = ix->counted_bytes;
    search_count_bytes(ix->engine, catalog_replace(ix, ix->suspension));
    /* The workspace pays for the old index until it is freed, or else its other indexes could each
     * grow as far before that. */
    ix->unfreed_bytes = ix->counted_bytes;
    workspace_count_index(s, ix->def->name, (int64_t)ix->unfreed_bytes);
}

void room_begin(struct index *ix)
{
    allowance_begin(may_grow, ix);
}

bool room_end(struct index *ix)
{
    struct engine_state *e = ix->engine;
    int64_t grown = allowance_end();
    if (ix->def->scope.len > 0) search_count_bytes(e, ix);
    if (grown > 0 && !room_is_suspended(ix)) {
        e->unchecked_bytes += grown;
        if (e->unchecked_bytes >= UNCHECKED_BYTES || !fits_workspace(ix, 0)) {
            e->unchecked_bytes = 0;
            (void)may_grow(ix, 0);
        }
    }
    if (likely(!room_is_suspended(ix))) return true;
    suspend(ix);
    return false;
}

bool room_for_document(struct index *ix)
{
    if (likely(fits_workspace(ix, 0))) return true;
    ix->suspension.cause = OVER_QUOTA;
    suspend(ix);
    return false;
}

bool room_for_old_values(struct index *ix, size_t bytes, size_t document_bytes)
{
    if (bytes <= OLD_VALUES_BYTES_MIN + OLD_VALUES_COPIES * document_bytes) return true;
    /* The buffer doubles as it grows. */
    if (may_grow(ix, (int64_t)bytes) && headroom_has(2 * bytes)) return true;
    if (!room_is_suspended(ix)) ix->suspension.cause = OVER_MEMORY;
    suspend(ix);
    return false;
}

/* An index that waits for its saved words is still empty, but they take memory. */
static struct index *largest_index(struct engine_state *e)
{
    struct index *largest = NULL;
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next) {
        if (ix->docs.count == 0 && ix->restore == NULL) continue;
        search_count_bytes(e, ix);
        if (largest == NULL || ix->counted_bytes > largest->counted_bytes) largest = ix;
    }
    return largest;
}

void room_for_keys(struct engine_state *e, size_t bytes)
{
    e->unchecked_bytes += (int64_t)bytes;
    if (e->unchecked_bytes < UNCHECKED_BYTES) return;
    e->unchecked_bytes = 0;
    /* The next key may be as large as this one. */
    while (!headroom_has(RESERVE_BYTES / 2 + 2 * bytes)) {
        struct index *ix = e->dropped == NULL ? largest_index(e) : NULL;
        if (ix != NULL) {
            ix->suspension.cause = OVER_MEMORY;
            suspend(ix);
        }
        if (e->dropped == NULL) return;
        search_free_dropped(e, 0);
        if (e->dropped != NULL) return;
    }
}

struct index *room_resume(struct index *ix)
{
    const struct suspension *s = &ix->suspension;
    if (likely(!room_is_suspended(ix)) || s->is_pinned) return ix;
    /* Without that margin, an index that has just failed would be built for each query. The shards
     * of one node share the room, and each may need as much. */
    uint64_t wanted = (s->wanted_bytes + s->wanted_bytes / 8) * engine_shard(ix->host)->count;
    bool has_room = fits_workspace(ix, (int64_t)wanted) && headroom_has(wanted + RESERVE_BYTES);
    if (!has_room && s->deleted_bytes * EXPANSION < s->wanted_bytes) return ix;
    return catalog_replace(ix, (struct suspension){0});
}

bool room_refuses(const struct index *ix, struct buf *why)
{
    if (likely(!room_is_suspended(ix))) return false;
    buf_addf(why, "OOM the index is suspended: %s", cause_of(ix));
    return true;
}

bool room_refuses_answer(const struct index *ix, struct buf *out)
{
    if (likely(!room_is_suspended(ix))) return false;
    answer_error(out, "");
    return room_refuses(ix, out);
}
