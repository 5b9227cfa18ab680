#include "engines/search/index/room.h"

#include <unistd.h>

#include "engines/json/path.h"
#include "engines/search/index/document.h"
#include "engines/search/loading.h"
#include "engines/search/question.h"
#include "engines/search/search.h"
#include "engines/search/vector/team.h"
#include "engines/workspace/workspace.h"
#include "shard/base/clock.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/minmax.h"
#include "shard/base/stat.h"
#include "shard/exec/engines.h"

/* The process's memory is checked after this much growth of a shard's indexes. */
#define UNCHECKED_BYTES (256 << 10)
/* What indexes leave free of the process's memory, beyond a sixteenth: one table may double. */
#define RESERVE_BYTES (8 << 20)
#define OLD_VALUES_BYTES_MIN (2u << 20)
#define OLD_VALUES_COPIES 4u
/* An index may take this many times the bytes of its documents. */
#define EXPANSION 32u
/* A document is costly if its indexes read this much from it, and this part of the quota. */
#define COSTLY_BYTES (64u << 10)
#define COSTLY_PART (4 * EXPANSION)
/* An index that reads less than this part of what another reads is not to blame. */
#define LIGHT_PART 16u
/* After this much CPU time, one change reaches only the indexes that read less than LIGHT_BYTES. */
#define PASS_NS_MAX UINT64_C(500000000)
#define FEW_INDEXES 4u
#define UNTIMED_NS UINT64_C(1000000)
#define LIGHT_BYTES (4u << 10)
#define YIELD_MS_MAX 2000u

static bool fits_workspace(const struct index *ix, int64_t more)
{
    const struct shard *s = engine_shard(ix->host);
    struct bytes scope = ix->def->scope;
    return workspace_may_exceed(s, scope, more) ||
           workspace_may_exceed(s, scope, more - workspace_leaving_bytes(s, scope));
}

/* A node that evicts is often a little above maxmemory. */
static bool is_within_maxmemory(void)
{
    int64_t max = (int64_t)memory_budget.maxmemory,
            excess = memory_budget.excess + memory_budget.keys_excess;
    return max != 0 && !headroom_has_ceiling &&
           (int64_t)budget_use().lasting + excess <= max + max / 32;
}

/* Indexes also leave room for what each shard's WAL and checkpoint may have to write, up to an eighth of
 * the process's memory, unless maxmemory does that already. */
static size_t reserve_bytes(const struct engine_state *e)
{
    if (is_within_maxmemory()) return RESERVE_BYTES;
    const struct shard *s = engine_shard(e->host);
    size_t logs = s->journal != NULL ? (size_t)2 * JOURNAL_BEHIND_BYTES * s->count : 0,
           most = memory_budget.process_bytes / 8;
    return RESERVE_BYTES + (logs < most ? logs : most);
}

static bool fits_process(const struct index *ix, size_t more)
{
    return headroom_has(more + reserve_bytes(ix->engine));
}

/* ---- Growth and suspension */

static bool may_grow(void *index, int64_t grown)
{
    struct index *ix = index;
    bool lacks_memory = allowance_lacks_memory();
    if (!lacks_memory && !fits_workspace(ix, grown))
        ix->suspension.cause = OVER_QUOTA;
    else if (lacks_memory || !fits_process(ix, 0))
        ix->suspension.cause = OVER_MEMORY;
    return !room_is_suspended(ix);
}

static const char *cause_of(const struct index *ix)
{
    if (ix->suspension.lacked_time)
        return "too many indexes read the documents of one command. A query builds it again if it "
               "fits the BYTES quota of its workspace";
    return ix->suspension.cause == OVER_QUOTA
               ? "it does not fit the BYTES quota of its workspace. Delete documents or other "
                 "indexes, or have the quota raised with WS QUOTA id BYTES n"
               : "it does not fit the memory of the node. Delete documents or other indexes, or "
                 "give the node more memory";
}

/* Returns what the indexes of the workspace take, without those that were suspended before `ix` and
 * are not freed yet. */
static uint64_t workspace_bytes(const struct index *ix)
{
    const struct workspace *ws = workspace_find(engine_shard(ix->host), ix->def->scope);
    if (ws == NULL || ix->suspension.cause != OVER_QUOTA) return UINT64_MAX;
    int64_t bytes = ws->totals->index_bytes;
    for (const struct index *old = ix->engine->dropped; old != NULL; old = old->next)
        if (old != ix && old->unfreed_bytes > 0 && bytes_equal(old->def->scope, ix->def->scope))
            bytes -= (int64_t)old->unfreed_bytes;
    return bytes > 0 ? (uint64_t)bytes : 0;
}

/* Returns the room that indexes may need on the node, if they take `bytes` on this shard. Each shard
 * may need as much, but together not more than `most`. Without the margin, an index that has just
 * failed would be built for each query. */
static uint64_t needed_for(const struct index *ix, uint64_t bytes, uint64_t most)
{
    uint64_t all = bytes * engine_shard(ix->host)->count;
    if (most < all) all = most;
    return all + all / 8;
}

/* Every shard must parse a bare definition before its index can answer. */
static void add_missing_bytes(struct index *ix)
{
    ix->suspension.wanted_bytes += ix->def->missing_bytes;
    ix->suspension.needed_bytes += ix->def->missing_bytes * engine_shard(ix->host)->count;
}

static COLD void announce(const struct index *ix)
{
    const struct shard *s = engine_shard(ix->host);
    log_warning("search", "index %.*s{index} is suspended on shard %u{shard}: %s{reason}",
                (int)(ix->def->name.len < 256 ? ix->def->name.len : 256),
                (const char *)ix->def->name.data, s->index, cause_of(ix));
    const struct workspace *ws = workspace_find(s, ix->def->scope);
    if (ws != NULL) ws->totals->is_squeezed = true;
    ix->engine->has_suspended = true;
}

static void refund_vectors(void *totals, uint64_t bytes)
{
    workspace_totals_count_index(totals, -(int64_t)bytes);
    workspace_release_totals(totals);
}

/* Vectors stay until every other shard has left their graph too, which takes seconds. Returns their bytes. */
static uint64_t keep_paying_for_vectors(const struct index *ix)
{
    uint64_t tenant = work_memory_for(ix->def->scope).tenant, all = 0;
    for (uint32_t i = 0; tenant != 0 && i < ix->def->fields_count; i++) {
        if (ix->def->fields[i].kind != FIELD_VECTOR) continue;
        struct workspace_totals *totals = workspace_retain_totals(tenant);
        if (totals == NULL) break;
        uint64_t bytes = vectors_refund_when_freed(ix->stores[i].vectors, refund_vectors, totals);
        workspace_totals_count_index(totals, (int64_t)bytes);
        all += bytes;
    }
    return all;
}

static COLD void suspend(struct index *ix)
{
    /* Hundreds of other indexes may be about to take the same step. */
    ix->engine->unchecked_bytes = UNCHECKED_BYTES;
    announce(ix);
    search_count_bytes(ix->engine, ix);
    ix->suspension.wanted_bytes = ix->counted_bytes;
    ix->suspension.needed_bytes = needed_for(ix, ix->counted_bytes, workspace_bytes(ix));
    add_missing_bytes(ix);
    search_count_bytes(ix->engine, catalog_replace(ix, ix->suspension));
    /* The workspace pays for the old index until it is freed, or else its other indexes could each
     * grow as far before that. */
    ix->unfreed_bytes = ix->counted_bytes - min_u64(keep_paying_for_vectors(ix), ix->counted_bytes);
    workspace_count_index(engine_shard(ix->host), ix->def->name, (int64_t)ix->unfreed_bytes);
}

struct suspension room_complete(struct engine_state *e, struct definition **def,
                                const struct index *old)
{
    size_t more = (*def)->missing_bytes;
    if (more == 0) return (struct suspension){0};
    struct index planned = {.host = e->host, .engine = e, .def = *def};
    bool fits_quota =
        fits_workspace(&planned, (int64_t)more - (old != NULL ? (int64_t)old->counted_bytes : 0));
    /* Each shard also leaves room for those after it, which may be about to parse it. */
    const struct shard *s = engine_shard(e->host);
    if (fits_quota && fits_process(&planned, more * (s->count - s->index))) {
        *def = definition_whole_copy(planned.def);
        definition_free(planned.def);
    } else {
        planned.suspension.cause = fits_quota ? OVER_MEMORY : OVER_QUOTA;
        add_missing_bytes(&planned);
        announce(&planned);
    }
    return planned.suspension;
}

/* An index cannot bear a failed allocation. It is suspended between two of them instead. */
void room_begin(struct index *ix)
{
    veto_begin_exemption();
    allowance_begin(may_grow, ix);
}

bool room_end(struct index *ix)
{
    struct engine_state *e = ix->engine;
    int64_t grown = allowance_end();
    veto_end_exemption();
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

/* The text is collected in a buffer that doubles, and is then copied. */
static bool has_room_to_read(int64_t grown)
{
    return !allowance_lacks_memory() && (grown <= 0 || headroom_has(2 * (size_t)grown));
}

static bool may_read_on(void *index, int64_t grown)
{
    struct index *ix = index;
    if (!has_room_to_read(grown)) ix->suspension.cause = OVER_MEMORY;
    return !room_is_suspended(ix);
}

static bool may_read_to_add(void *index, int64_t grown)
{
    return may_read_on(index, grown) && may_grow(index, grown);
}

static void begin_reading(allowance_judge *judge, void *ctx)
{
    veto_begin_exemption();
    allowance_begin(judge, ctx);
}

static void end_reading(void)
{
    (void)allowance_end();
    veto_end_exemption();
}

void room_begin_reading(struct index *ix)
{
    begin_reading(may_read_on, ix);
}

bool room_end_reading(struct index *ix)
{
    end_reading();
    if (likely(!room_is_suspended(ix))) return true;
    suspend(ix);
    return false;
}

bool room_wants(struct index *ix, uint8_t db, const struct record *r)
{
    if (likely(ix->def->filter == NULL)) return index_wants(ix, db, r);
    room_begin_reading(ix);
    bool wants = index_wants(ix, db, r);
    return room_end_reading(ix) && wants;
}

static bool cut_short(void *is_cut, int64_t grown)
{
    (void)grown;
    *(bool *)is_cut = true;
    return false;
}

static bool cut_without_room(void *is_cut, int64_t grown)
{
    return has_room_to_read(grown) || cut_short(is_cut, grown);
}

bool room_try_wants(struct index *ix, const struct record *r, bool *lacks_memory)
{
    bool is_cut = ix->def->missing_bytes > 0; /* A bare definition cannot tell. */
    begin_reading(cut_without_room, &is_cut);
    bool wants = index_wants(ix, ix->def->db, r);
    end_reading();
    *lacks_memory |= is_cut;
    return wants && !is_cut;
}

static bool read_unless_cut(struct index *ix, const struct record *r, allowance_judge *cut)
{
    bool is_cut = false;
    begin_reading(cut, &is_cut);
    values_read(&ix->engine->now, ix->def, r);
    end_reading();
    return !is_cut;
}

bool room_try_to_read(struct index *ix, const struct record *r)
{
    return read_unless_cut(ix, r, cut_without_room);
}

bool room_to_read(struct index *ix, const struct record *r)
{
    if (ix->def->on_json) begin_reading(may_read_to_add, ix);
    values_read(&ix->engine->now, ix->def, r);
    return !ix->def->on_json || room_end_reading(ix);
}

bool room_for_document(struct index *ix)
{
    bool is_due = ix->engine->unchecked_bytes >= UNCHECKED_BYTES;
    if (likely(!is_due && fits_workspace(ix, 0)) || may_grow(ix, 0)) return true;
    suspend(ix);
    return false;
}

/* A buffer doubles as it grows, and a copy of a hash may replace an older one. */
bool room_for_copy(struct index *ix, size_t bytes)
{
    if (bytes <= UNCHECKED_BYTES || (may_grow(ix, (int64_t)bytes) && headroom_has(2 * bytes)))
        return true;
    if (!room_is_suspended(ix)) ix->suspension.cause = OVER_MEMORY;
    suspend(ix);
    return false;
}

bool room_for_old_values(struct index *ix, size_t bytes, size_t document_bytes)
{
    return bytes <= OLD_VALUES_BYTES_MIN + OLD_VALUES_COPIES * document_bytes ||
           room_for_copy(ix, bytes);
}

static size_t values_bytes(const struct index *ix, const struct values *v)
{
    size_t bytes = 0;
    for (uint32_t i = 0; v != NULL && i < ix->def->fields_count; i++)
        bytes += v->v[i].len;
    return bytes;
}

/* The thread's CPU time is costly to read, but does not count a pause of the process. */
static uint64_t time_of(struct index_pass *pass)
{
    uint64_t now = clock_ticks();
    if (pass->began_ticks == 0) pass->began_ticks = now;
    uint64_t ns = clock_ticks_to_ns(now - pass->began_ticks);
    if (likely(ns < UNTIMED_NS && pass->cpu_ns == 0)) return ns;
    uint64_t cpu_ns = clock_thread_cpu_ns();
    if (pass->cpu_ns == 0) pass->cpu_ns = cpu_ns;
    return UNTIMED_NS + cpu_ns - pass->cpu_ns;
}

/* One command can change many documents, so a workspace's passes in a loop iteration are also added up. */
static bool is_late(const struct index *ix, struct index_pass *pass)
{
    struct engine_state *e = ix->engine;
    if (pass->began_ticks == 0) pass->tenant = work_memory_for(ix->def->scope).tenant;
    uint64_t turn = engine_shard(e->host)->reactor.turns, ns = max_u64(time_of(pass), pass->ns);
    if (e->passes.turn != turn || e->passes.tenant != pass->tenant) e->passes.ns = 0;
    e->passes.turn = turn;
    e->passes.tenant = pass->tenant;
    e->passes.ns += ns - pass->ns;
    pass->ns = ns;
    return ns > PASS_NS_MAX ||
           (e->passes.ns > 2 * PASS_NS_MAX && pass->indexes > FEW_INDEXES && !e->loads);
}

/* Its next query builds a suspended index again, in slices. */
static bool stays_in_late_pass(struct index *ix)
{
    if (account_quota(work_memory_for(ix->def->scope).tenant) == 0) return true;
    ix->suspension.cause = OVER_QUOTA;
    ix->suspension.lacked_time = true;
    suspend(ix);
    return false;
}

/* Such an index may pass over all of a document, however little it finds. */
static bool searches_in(const struct index *ix, const struct record *r)
{
    const struct definition *d = ix->def;
    bool searches = d->filter != NULL;
    for (uint32_t i = 0; i < d->fields_count; i++)
        searches |= d->fields[i].json != NULL && !d->fields[i].json->is_static;
    return searches && document_fits(d, r);
}

bool room_has_time_to_read(struct index *ix, const struct record *r, struct index_pass *pass)
{
    if (ix->def->scope.len == 0) return true;
    pass->indexes++;
    return !is_late(ix, pass) || !searches_in(ix, r) || stays_in_late_pass(ix);
}

bool room_has_time_to_change(struct index *ix, const struct values *was, const struct values *now,
                             struct index_pass *pass)
{
    return ix->def->scope.len == 0 ||
           likely(values_bytes(ix, was) + values_bytes(ix, now) < LIGHT_BYTES) ||
           !is_late(ix, pass) || stays_in_late_pass(ix);
}

/* ---- A costly document. Copies reach the limit in different indexes, because they index in another
 * order. So all that read much of the document are suspended, and they resume together. */

/* A field is read no further than the size of its document, and then counts as that much. */
static size_t bytes_read(struct index *ix, const struct index *failed, const struct record *r,
                         struct index_pass *pass)
{
    struct values *v = &ix->engine->now;
    bool is_cut = false;
    if (!bytes_equal(ix->def->scope, failed->def->scope)) return 0;
    if (is_late(ix, pass) && searches_in(ix, r)) return value_bytes(r);
    if (!room_try_wants(ix, r, &is_cut)) return 0;
    is_cut = !read_unless_cut(ix, r, cut_short);
    size_t bytes = values_bytes(ix, v);
    return is_cut ? bytes + value_bytes(r) : bytes;
}

void room_blame(const struct index *failed, const struct db_key *key, const struct record *r)
{
    if (failed->suspension.cause != OVER_QUOTA) return;
    const struct covered *first = coverage_find(&failed->engine->coverage, key);
    struct suspension all = {
        .cause = OVER_QUOTA, .wanted_bytes = failed->counted_bytes, .culprit = key->hash};
    struct index_pass pass = {0};
    size_t sum = 0, most = 0;
    for (const struct covered *c = first; c != NULL; c = c->next) {
        size_t bytes = bytes_read(c->index, failed, r, &pass);
        sum += bytes;
        if (bytes > most) most = bytes;
    }
    if (sum < COSTLY_BYTES ||
        sum < account_quota(work_memory_for(failed->def->scope).tenant) / COSTLY_PART)
        return;
    uint64_t in_workspace = workspace_bytes(failed);
    for (const struct covered *c = first; c != NULL; c = c->next) {
        struct index *ix = c->index;
        if (bytes_read(ix, failed, r, &pass) <= most / LIGHT_PART) continue;
        if (!room_is_suspended(ix)) {
            ix->suspension.cause = OVER_QUOTA;
            suspend(ix);
            all.wanted_bytes += ix->counted_bytes;
        }
        c->index->suspension.culprit = all.culprit;
    }
    all.needed_bytes = needed_for(failed, all.wanted_bytes, in_workspace);
    for (const struct covered *c = first; c != NULL; c = c->next)
        if (c->index->suspension.culprit == all.culprit) c->index->suspension = all;
}

void room_note_change(struct index *ix, const struct engine_change *c)
{
    if (c->bytes < c->bytes_before) ix->suspension.deleted_bytes += c->bytes_before - c->bytes;
    if (c->bytes < c->bytes_before && c->key->hash == ix->suspension.culprit)
        ix->suspension.wanted_bytes = 0;
}

void room_note_drop(const struct index *dropped)
{
    uint64_t culprit = dropped->suspension.culprit;
    for (struct index *ix = dropped->engine->indexes; culprit != 0 && ix != NULL; ix = ix->next)
        if (ix->suspension.culprit == culprit) ix->suspension.wanted_bytes = 0;
}

/* ---- Giving way to keys. A start builds indexes while it loads keys, and they must not take the
 * room of the keys that follow, or a node that was full could never start again. */

/* An index that waits for its saved words is still empty, but they take memory. So do the postings
 * of deleted documents. */
static bool has_content(const struct index *ix)
{
    return ix->docs.end > 0 || ix->restore != NULL;
}

static bool has_only_bulk(const struct index *ix)
{
    return !has_content(ix) && definition_is_bulky(ix->def) && ix->def->shares == 0;
}

/* Frees the content of an index, or else what its definition has parsed. */
static void give_way(struct index *ix)
{
    if (has_only_bulk(ix)) definition_make_bare(ix->def);
    if (room_is_suspended(ix)) {
        add_missing_bytes(ix);
        search_count_bytes(ix->engine, ix);
    } else {
        ix->suspension.cause = OVER_MEMORY;
        suspend(ix);
    }
}

static bool can_give_way(const struct index *ix)
{
    return room_is_suspended(ix) ? has_only_bulk(ix)
                                 : has_content(ix) || definition_is_bulky(ix->def);
}

static struct index *largest_index(struct engine_state *e)
{
    struct index *largest = NULL;
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next) {
        if (!can_give_way(ix)) continue;
        search_count_bytes(e, ix);
        if (largest == NULL || ix->counted_bytes > largest->counted_bytes) largest = ix;
    }
    return largest;
}

static bool has_only_garbage(const struct index *ix)
{
    return ix->docs.end > 0 && ix->docs.count == 0 && ix->restore == NULL && !ix->def->skips_scan;
}

/* Frees this shard's largest indexes until the process has `bytes` of room. Returns false if that is
 * not enough. */
static bool yield(struct engine_state *e, size_t bytes)
{
    while (!headroom_has(bytes)) {
        struct index *ix = e->dropped == NULL ? largest_index(e) : NULL;
        if (ix != NULL && has_only_garbage(ix))
            (void)catalog_replace(ix, (struct suspension){0});
        else if (ix != NULL)
            give_way(ix);
        else if (e->dropped == NULL)
            return false;
        search_free_dropped(e, 0);
        if (e->dropped != NULL) return false;
    }
    return true;
}

static _Atomic int32_t asked_shards;

bool search_owes_memory(void)
{
    return asked_shards > 0;
}

void room_yield_if_asked(struct engine_state *e)
{
    size_t bytes = e->yield_bytes;
    if (likely(bytes == 0)) return;
    (void)yield(e, bytes);
    e->yield_bytes = 0;
    asked_shards--;
}

static void yield_held(struct engine_state *other, size_t bytes)
{
    struct slab *own = slab_use(engine_shard(other->host)->slab);
    (void)yield(other, bytes);
    (void)slab_use(own);
}

/* Waits for the other shard, because keys are loaded faster than a busy machine may let it answer. That
 * shard may be waiting for this one, so the wait is limited, and is not repeated before it has answered. */
static void ask_to_yield(struct engine_state *e, struct engine_state *other, size_t bytes)
{
    if (stat_get(&other->bytes) < UNCHECKED_BYTES || atomic_exchange(&other->yield_bytes, bytes))
        return;
    asked_shards++;
    engine_wake_remote(other->host);
    for (uint32_t ms = 0; ms < YIELD_MS_MAX && other->yield_bytes != 0; ms++) {
        room_yield_if_asked(e);
        (void)usleep(1000);
    }
}

void room_for_keys(struct engine_state *e, size_t bytes)
{
    const struct shard *s = engine_shard(e->host);
    e->unchecked_bytes += (int64_t)bytes;
    if (e->unchecked_bytes < UNCHECKED_BYTES) return;
    e->unchecked_bytes = 0;
    /* The next key may be as large as this one. */
    size_t room = reserve_bytes(e) - RESERVE_BYTES / 2 + 2 * bytes;
    if (likely(yield(e, room))) return;
    for (uint32_t i = 0; i < s->count && !headroom_has(room); i++) {
        const struct shard *at = s->shared->shards[i];
        struct engine_state *other = at != NULL ? engine_state_on(at, &search_engine) : NULL;
        if (other == NULL || other == e) continue;
        if (shard_is_held_here(s->shared, i))
            yield_held(other, room);
        else
            ask_to_yield(e, other, room);
    }
}

/* ---- Queries */

struct index *room_resume(struct index *ix)
{
    const struct suspension *s = &ix->suspension;
    if (likely(!room_is_suspended(ix)) || s->is_pinned) return ix;
    int64_t needed = (int64_t)s->needed_bytes;
    bool has_room = fits_workspace(ix, needed) && fits_process(ix, s->needed_bytes);
    if (!has_room && s->deleted_bytes * EXPANSION < s->wanted_bytes) return ix;
    for (struct index **link = &ix->engine->indexes; s->culprit != 0 && *link != NULL;
         link = &(*link)->next)
        if (*link != ix && (*link)->suspension.culprit == s->culprit &&
            !(*link)->suspension.is_pinned)
            catalog_restart(ix->engine, link);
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
