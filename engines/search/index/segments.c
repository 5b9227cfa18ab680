/* engines/search/index/segments.c: collects saved posting lists while a node loads its keys
 * (saved.h).
 *
 * The pieces of a segment arrive on one thread. But if the number of shards has changed, the
 * segment's documents belong to several shards. So segments wait in one process-wide list, under a
 * lock, and each is freed by its last reader. */
#include <pthread.h>

#include "engines/search/index/room.h"
#include "engines/search/loading.h"
#include "engines/search/records.h"
#include "engines/search/search.h"
#include "shard/base/log.h"
#include "shard/exec/engines.h"

#define FREED_PIECES 64u

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct segment *newest;
static _Atomic uint64_t serials; /* Counts the segments ever added to the list. */

struct piece *pieces_add(struct pieces *list)
{
    struct piece *p = mem_alloc(MEM_ENGINE, sizeof *p);
    *p = (struct piece){.bytes.tag = MEM_ENGINE};
    *(list->first != NULL ? &list->last->next : &list->first) = p;
    return list->last = p;
}

void pieces_drop_first(struct pieces *list)
{
    struct piece *p = list->first;
    list->first = p->next;
    buf_free(&p->bytes);
    mem_free(MEM_ENGINE, p, sizeof *p);
}

/* ---- Receiving pieces */

/* Returns a bit for each shard of this node that owns some of the slots that the writing shard
 * had. */
static uint64_t readers_of(const struct piece_head *head, uint32_t shards)
{
    uint64_t readers = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot += SLOT_BLOCK)
        if (slot_shard((uint16_t)slot, head->shards) == head->shard)
            readers |= UINT64_C(1) << slot_shard((uint16_t)slot, shards);
    return readers;
}

static bool read_head(const struct engine_record *u, struct piece_head *head)
{
    if (u->argc < WORDS_ARGS || u->args[WORDS_ARG_HEAD].len == 0) return false;
    struct bytes name = u->args[WORDS_ARG_INDEX], bytes = u->args[WORDS_ARG_HEAD];
    if (bytes.data[0] > WORDS_VERSION) return false;
    if (bytes.len == sizeof *head) {
        memcpy(head, bytes.data, sizeof *head);
        if (head->crc == piece_crc(head, u->args[WORDS_ARG_BODY]) &&
            head->kind <= PIECE_LAST_DOCS && head->shard < head->shards)
            return true;
    }
    log_warning("search", "index %.*s{index}: a piece of its saved words is damaged",
                (int)scope_strip(name).len, (const char *)scope_strip(name).data);
    return false;
}

static struct segment *add_segment(struct segment **list, const struct engine_record *u)
{
    struct segment *g = mem_alloc(MEM_ENGINE, sizeof *g);
    *g = (struct segment){.older = *list, .db = u->db, .index.tag = MEM_ENGINE};
    buf_add_bytes(&g->index, u->args[WORDS_ARG_INDEX]);
    if (g->older != NULL) g->older->newer = g;
    return *list = g;
}

/* Adds a piece to its segment. Returns the segment if this piece is its first, and otherwise
 * NULL. */
static struct segment *add_piece(struct segment **list, const struct engine_record *u,
                                 const struct piece_head *head, struct buf *body)
{
    struct segment *g = head->number == 0 ? add_segment(list, u) : *list;
    while (head->number > 0 && g != NULL && g->head.segment != head->segment)
        g = g->older;
    if (g == NULL) return NULL;
    if (head->number > 0 && g->head.kind == PIECE_LAST_DOCS) return NULL;
    if (head->number == 0) g->head = *head;
    g->is_damaged |= head->number > 0 && head->number != g->head.number + 1;
    g->head.number = head->number;
    g->head.kind = head->kind;
    g->bytes += body->len;
    pieces_add(head->kind == PIECE_TERMS ? &g->terms : &g->docs)->bytes = *body;
    *body = (struct buf){.tag = MEM_ENGINE};
    return head->number == 0 ? g : NULL;
}

static struct buf copy_body(const struct engine_record *u)
{
    struct bytes body = u->args[WORDS_ARG_BODY];
    if (body.len == 0) return (struct buf){.tag = MEM_ENGINE};
    uint8_t *data = memcpy(mem_alloc(MEM_ENGINE, body.len), body.data, body.len);
    return (struct buf){.data = data, .len = body.len, .cap = body.len, .tag = MEM_ENGINE};
}

static void publish(struct segment *g, const struct shard *s)
{
    g->node = s->shared;
    g->readers = g->unseen = readers_of(&g->head, s->count);
    if (g->unseen == 0) g->readers = g->unseen = UINT64_C(1) << s->index;
    g->serial = ++serials;
}

void segments_apply(struct engine_state *e, const struct engine_record *u)
{
    struct piece_head head;
    if (!e->loads || !read_head(u, &head)) return;
    room_for_keys(e, u->args[WORDS_ARG_BODY].len);
    struct buf body = copy_body(u);
    pthread_mutex_lock(&lock);
    struct segment *begun = add_piece(&newest, u, &head, &body);
    if (begun != NULL) publish(begun, engine_shard(e->host));
    pthread_mutex_unlock(&lock);
    buf_free(&body);
    segments_notice(e, NOTICE_EARLY);
}

/* ---- Pieces that are collected outside the shards */

bool search_collect_words(struct segment **list, uint8_t engine, const struct engine_record *u)
{
    struct piece_head head;
    if (engine != search_engine.id || u->kind != RECORD_SAVED_WORDS) return false;
    if (!read_head(u, &head)) return true;
    struct buf body = copy_body(u);
    (void)add_piece(list, u, &head, &body);
    buf_free(&body);
    return true;
}

void search_offer_words(struct segment **list, const struct shard *s)
{
    pthread_mutex_lock(&lock);
    for (struct segment *g; (g = *list) != NULL;) {
        *list = g->older;
        g->older = newest;
        g->newer = NULL;
        if (newest != NULL) newest->newer = g;
        publish(newest = g, s);
    }
    pthread_mutex_unlock(&lock);
}

/* Returns true if there is more. */
static bool free_some(struct segment *g)
{
    for (uint32_t i = 0; i < FREED_PIECES; i++) {
        if (g->terms.first == NULL && g->docs.first == NULL) {
            buf_free(&g->index);
            mem_free(MEM_ENGINE, g, sizeof *g);
            return false;
        }
        pieces_drop_first(g->terms.first != NULL ? &g->terms : &g->docs);
    }
    return true;
}

void search_discard_words(struct segment **list)
{
    for (struct segment *g; (g = *list) != NULL;) {
        *list = g->older;
        while (free_some(g))
            continue;
    }
}

/* ---- Readers */

bool segment_is_whole(const struct segment *g)
{
    pthread_mutex_lock(&lock);
    bool is_whole = !g->is_damaged && g->head.kind == PIECE_LAST_DOCS;
    pthread_mutex_unlock(&lock);
    return is_whole;
}

bool segment_is_mine(const struct segment *g, const struct shard *s)
{
    return g->readers == UINT64_C(1) << s->index;
}

/* Removes the shard from the segment's readers. Returns true if it was the last; the segment is
 * then off the list. */
static bool leave(struct segment *g, const struct shard *s)
{
    if (g->readers == 0) return true;
    g->readers &= ~(UINT64_C(1) << s->index);
    if (g->readers != 0) return false;
    *(g->newer != NULL ? &g->newer->older : &newest) = g->older;
    if (g->older != NULL) g->older->newer = g->newer;
    return true;
}

bool segment_release(struct segment *g, const struct shard *s)
{
    pthread_mutex_lock(&lock);
    bool is_last = leave(g, s);
    pthread_mutex_unlock(&lock);
    return is_last && free_some(g);
}

/* Returns the index that can use the segment, or NULL. A faster shard may have delivered a segment
 * of an older index with the same name, which this shard has replaced since. */
static struct index *index_for(const struct engine_state *e, const struct segment *g)
{
    struct index *ix = catalog_find(e, g->db, buf_bytes(&g->index));
    if (ix == NULL || ix->text == NULL || ix->readings != NULL || ix->emptying != NULL ||
        room_is_suspended(ix))
        return NULL;
    return ix->def->skips_scan && !ix->scans && ix->def->version > g->head.catalog ? NULL : ix;
}

void segments_notice(struct engine_state *e, enum notice when)
{
    bool is_last = when == NOTICE_LAST;
    const struct shard *s = engine_shard(e->host);
    uint64_t me = UINT64_C(1) << s->index;
    struct buf taken = {.tag = MEM_ENGINE};
    if (!is_last && e->segments_seen == serials) return;
    pthread_mutex_lock(&lock);
    for (struct segment *g = newest; g != NULL && (is_last || g->serial > e->segments_seen);
         g = g->older) {
        if (g->node != s->shared || !(g->unseen & me) || (!is_last && index_for(e, g) == NULL))
            continue;
        g->unseen &= ~me;
        buf_add(&taken, &g, sizeof(struct segment *));
    }
    e->segments_seen = serials;
    pthread_mutex_unlock(&lock);
    for (size_t i = taken.len / sizeof(struct segment *); i-- > 0;) {
        struct segment *g = ((struct segment **)(void *)taken.data)[i];
        struct index *ix = index_for(e, g);
        /* A shard may have indexed its keys before a slower one read their segment. It uses the
         * segment anyway, so that the order of equal hits does not depend on that race. */
        bool is_useful =
            ix != NULL && (ix->restore != NULL ? restore_waits(ix) : e->loads || ix->scans);
        if (is_useful) restore_add(ix, g, when != NOTICE_IN_CHANGE);
        while (!is_useful && segment_release(g, s))
            continue;
    }
    buf_free(&taken);
}
