/* Makes the searches ("legs") of a hybrid query agree on one version of each document (engines/search/DESIGN.md).
 *
 * The legs run one after the other. If the index has changed meanwhile, the coordinator sends the
 * hits of all legs to the shards once more. A shard confirms the documents that have not changed
 * since the first leg began. It re-evaluates each of the others for all legs at once, and these
 * results replace the legs' earlier ones for that document. */
#include <stdlib.h>

#include "engines/search/index/past.h"
#include "engines/search/index/room.h"
#include "engines/search/query/hybrid.h"

/* How often the query is repeated to replace lost hits. After that, a leg keeps fewer hits than
 * wanted. */
#define REPEATS_MAX 3u

/* ---- On each shard. The request has one ASK_FIND for each leg, then keys with their stamps. */

struct judging {
    struct arena arena;
    struct asked asked;
    struct bytes questions[LEGS]; /* Each leg's request. Its data is NULL if the leg is not used. */
    struct finding *legs[LEGS];
    bool are_open;
    struct buf unchanged; /* One flag byte for each key processed so far. */
};

/* Returns true if there is more to do. */
static bool open_legs(struct judging *j, struct engine_state *e, const struct engine_answer *a,
                      uint64_t until)
{
    for (uint32_t leg = 0; leg < LEGS; leg++) {
        struct engine_answer own = *a;
        own.question = j->questions[leg];
        if (own.question.data != NULL && finding_open(&j->legs[leg], e, &own, until)) return true;
    }
    j->are_open = true;
    return false;
}

static bool has_failed(const struct judging *j)
{
    for (uint32_t leg = 0; leg < LEGS; leg++)
        if (j->legs[leg] != NULL && finding_index(j->legs[leg]) == NULL) return true;
    return false;
}

/* True if a leg's index was dropped or replaced, and so is no longer updated. */
static bool is_outdated(const struct judging *j)
{
    for (uint32_t leg = 0; leg < LEGS; leg++) {
        const struct index *ix = j->legs[leg] != NULL ? finding_index(j->legs[leg]) : NULL;
        if (ix != NULL && ix->dropped) return true;
    }
    return false;
}

/* Returns true if there is more to do. */
static bool judge_some(struct judging *j, struct engine_state *e, const struct engine_answer *a,
                       uint64_t until)
{
    struct index *ix = catalog_look(e, j->asked.db, j->asked.argv[0]);
    /* Opening the legs produces the error for a missing index. */
    if (ix == NULL) return open_legs(j, e, a, until);
    if (!search_build(e, ix, until)) return true;
    if (room_is_suspended(ix)) return open_legs(j, e, a, until);
    while (j->asked.rest.at < j->asked.rest.end) {
        struct reader r = j->asked.rest;
        struct db_key key =
            db_key(ix->def->db, scope_add(ix->def->scope, read_bytes(&r), &j->arena));
        uint32_t stamp = read_u32(&r);
        bool is_hidden = a->hidden_slots != NULL && a->hidden_slots[key.slot];
        const struct doc *doc = is_hidden ? NULL : docs_find(&ix->docs, &key);
        bool has_changed = doc != NULL && index_changed_since(ix, doc, stamp);
        if (has_changed && !j->are_open && open_legs(j, e, a, until)) return true;
        if (has_changed && has_failed(j)) return false;
        if (has_changed && !index_prefetch(ix, doc)) return true;
        for (uint32_t leg = 0; has_changed && leg < LEGS; leg++)
            if (j->legs[leg] != NULL) finding_judge(j->legs[leg], doc);
        buf_add_byte(&j->unchanged, doc != NULL && !has_changed);
        j->asked.rest = r;
        if (slice_over(until)) return true;
    }
    return false;
}

bool answer_judge(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct judging *j = a->job;
    if (j == NULL) {
        a->job = j = mem_zalloc(MEM_EXEC, sizeof *j);
        arena_init(&j->arena);
        j->unchanged.tag = MEM_EXEC;
        question_read(&j->asked, a->question, &j->arena);
        for (uint32_t leg = 0; leg < LEGS; leg++)
            j->questions[leg] = read_bytes(&j->asked.rest);
    }
    bool begins_again = !a->cancelled && is_outdated(j);
    if (!a->cancelled && !begins_again && judge_some(j, e, a, slice_until(budget_us))) return true;
    struct buf ignored = {.tag = MEM_EXEC}, *out = begins_again ? &ignored : a->out;
    buf_add_byte(out, '+');
    write_bytes(out, buf_bytes(&j->unchanged));
    for (uint32_t leg = 0; leg < LEGS; leg++)
        if (j->legs[leg] == NULL)
            hits_write(&(struct hits){0}, true, out);
        else if (!finding_close(j->legs[leg], out))
            out = &ignored; /* Only the first error is sent. */
    if (a->cancelled) answer_error(a->out, ERR_CANCELLED);
    buf_free(&ignored);
    buf_free(&j->unchanged);
    arena_free(&j->arena);
    mem_free(MEM_EXEC, j, sizeof *j);
    a->job = NULL;
    return begins_again;
}

/* ---- On the coordinator */

struct candidate {
    struct bytes key;
    uint32_t shard;
    bool is_unchanged;
};

struct candidates {
    struct hybrid *hybrid;
    struct candidate *v; /* Sorted by key, without duplicates. */
    uint32_t count;
};

static int by_key(const void *a, const void *b)
{
    return bytes_compare(((const struct candidate *)a)->key, ((const struct candidate *)b)->key);
}

static struct candidates *list_candidates(struct hybrid *h)
{
    struct candidates *all = arena_alloc(&h->arena, sizeof *all);
    size_t count = 0;
    for (const struct leg *leg = h->legs; leg < h->legs + LEGS; leg++)
        count += leg->hits.count;
    struct candidate *v = arena_alloc(&h->arena, count * sizeof *v + 1), *to = v;
    for (const struct leg *leg = h->legs; leg < h->legs + LEGS; leg++)
        for (uint32_t i = 0; i < leg->hits.count; i++)
            *to++ = (struct candidate){.key = copy_bytes(leg->hits.v[i].key, &h->arena),
                                       .shard = (uint32_t)(leg->hits.v[i].place >> 32)};
    qsort(v, count, sizeof *v, by_key);
    *all = (struct candidates){.hybrid = h, .v = v};
    for (size_t i = 0; i < count; i++)
        if (all->count == 0 || by_key(&v[i], &v[all->count - 1]) != 0) v[all->count++] = v[i];
    return all;
}

/* Replaces a leg's hits for changed documents by the shards' re-evaluated ones. Returns false if
 * the leg now has too few hits although more documents may match, so that the query must be
 * repeated. */
static bool renew_leg(const struct candidates *all, uint32_t at, struct reader *parts,
                      uint32_t count)
{
    struct leg *leg = &all->hybrid->legs[at];
    struct hits old = leg->hits, judged;
    bool was_cut = old.count > 0 && old.count == leg->asked;
    hits_init(&judged, old.order, all->count);
    for (uint32_t i = 0; i < count; i++)
        hits_read(&judged, &parts[i], i);
    hits_init(&leg->hits, (struct order){.by = BY_SCORE}, leg->asked);
    for (uint32_t i = 0; i < old.count; i++) {
        const struct candidate *one = bsearch(&(struct candidate){.key = old.v[i].key}, all->v,
                                              all->count, sizeof *one, by_key);
        if (one->is_unchanged) hits_add(&leg->hits, &old.v[i]);
    }
    for (uint32_t i = 0; i < judged.count; i++) {
        struct hit one = hybrid_leg_hit(all->hybrid, at, judged.v[i]);
        /* If the leg's list was truncated, drop a hit that now ranks below the old last one: unseen
         * documents may rank higher. */
        if (!was_cut || one.score >= old.v[old.count - 1].score) hits_add(&leg->hits, &one);
    }
    hits_sort(&leg->hits);
    hits_free(&judged);
    hits_free(&old);
    return !was_cut || leg->hits.count >= leg->wanted;
}

static void join_judged(struct call *c, void *candidates, const struct bytes *parts, uint32_t count)
{
    struct candidates *all = candidates;
    struct hybrid *h = all->hybrid;
    struct bytes part[ANSWER_PARTS_MAX];
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) {
        hybrid_free(h);
        return;
    }
    struct reader *r = arena_alloc(&h->arena, count * sizeof *r);
    for (uint32_t i = 0; i < count; i++) {
        r[i] = (struct reader){part[i].data, part[i].data + part[i].len};
        struct bytes unchanged = read_bytes(&r[i]);
        for (uint32_t k = 0; k < unchanged.len && k < all->count; k++)
            all->v[k].is_unchanged |= unchanged.data[k] != 0;
    }
    bool are_whole = true;
    for (uint32_t leg = 0; leg < LEGS; leg++)
        are_whole &= renew_leg(all, leg, r, count);
    are_whole || h->repeats >= REPEATS_MAX ? hybrid_finish(c, h) : hybrid_run_again(c, h);
}

static bool may_disagree(const struct hybrid *h)
{
    uint32_t legs = 0;
    bool has_changed = false;
    for (const struct leg *leg = h->legs; leg < h->legs + LEGS; leg++)
        legs += leg->question.data != NULL;
    for (uint32_t i = 0; h->versions != NULL && i < h->shards; i++)
        has_changed |= h->versions[i].began != h->versions[i].ended;
    return legs > 1 && has_changed;
}

void hybrid_judge(struct call *c, struct hybrid *h)
{
    if (!may_disagree(h)) {
        hybrid_finish(c, h);
        return;
    }
    struct candidates *all = list_candidates(h);
    struct buf question = {.tag = MEM_EXEC};
    question_write(&question, ASK_JUDGE, c->db, &h->index, 1);
    for (const struct leg *leg = h->legs; leg < h->legs + LEGS; leg++)
        write_bytes(&question, leg->question);
    for (const struct candidate *one = all->v; one < all->v + all->count; one++) {
        write_bytes(&question, one->key);
        write_u32(&question, (uint32_t)h->versions[one->shard].began);
    }
    engine_ask(c, &search_engine, buf_bytes(&question), join_judged, all);
    buf_free(&question);
}
