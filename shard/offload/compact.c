/* Compaction of the offload file. When free blocks run short or the file is mostly garbage, the
 * emptiest block that is at least half dead is read, and its live entries are appended again. An
 * entry is live if its key still points to it. Snapshots and fetches may still reference dead
 * entries, and the block becomes free only when they have released those. */
#include "shard/offload/tier_priv.h"

#define FREE_BLOCKS_WANTED 8u
/* A file of up to this many blocks just grows instead of being compacted. */
#define SMALL_FILE_BLOCKS 32u

static bool is_sparse(const struct store *s)
{
    uint64_t used_blocks = s->blocks - s->free_count;
    return !s->lacks_holes && used_blocks > SMALL_FILE_BLOCKS &&
           used_blocks * STORE_BLOCK_BYTES > 3 * stat_get(&s->stats->live_bytes);
}

/* Picks the block to compact, or NULL. It must be at least half garbage, or only a quarter if the
 * file cannot grow. */
static struct block *next_block(struct store *s)
{
    if (s->blocks == 0 || (s->free_count >= FREE_BLOCKS_WANTED && !is_sparse(s))) return NULL;
    if (!store_has_free(s, 2)) return store_emptiest(s, STORE_GRADES * 3 / 4);
    return s->blocks > SMALL_FILE_BLOCKS ? store_emptiest(s, STORE_GRADES / 2) : NULL;
}

static bool has_room_for(struct store *s, const struct block *b)
{
    return store_has_free(s, 1) ||
           (s->open != NULL && s->open->used + b->live <= STORE_ENTRIES_BYTES);
}

bool compact__is_due(struct tier *t)
{
    struct store *s = &t->store;
    if (t->compaction.read.at.block != NULL) return true;
    const struct block *b = next_block(s);
    return b != NULL && has_room_for(s, b);
}

bool compact__can_step(struct tier *t)
{
    const struct store_read *read = &t->compaction.read;
    return read->at.block != NULL ? read->data != NULL : compact__is_due(t);
}

/* Returns the key's record that still points to this entry, or NULL. All databases are searched:
 * entries store no database number, because SWAPDB would invalidate it. */
static struct record *owner_of(const struct tier *t, const struct entry *e, struct extent at)
{
    struct db_key key = db_key(0, e->key);
    for (uint32_t db = 0; db < t->compaction.databases; db++) {
        key.db = (uint8_t)db;
        struct record *r = db_peek(t->shard->ks, &key);
        if (r == NULL || !record_is_cold(r) || e->number >= stub_chunks(r)) continue;
        struct extent named = stub_chunk(r, e->number);
        if (named.block == at.block && named.offset == at.offset) return r;
    }
    return NULL;
}

static void begin(struct tier *t)
{
    struct compaction *c = &t->compaction;
    struct block *b = next_block(&t->store);
    if (b == NULL || !has_room_for(&t->store, b)) return;
    store_set_aside(b);
    c->offset = 0;
    c->databases = DATABASES_MAX;
    while (c->databases > 0 && db_count(t->shard->ks, (uint8_t)(c->databases - 1)) == 0)
        c->databases--;
    struct extent whole = {.block = b, .bytes = b->used};
    if (t->keeps_up)
        store_read_now(&c->read, whole);
    else
        store_read(&c->read, whole, NULL, NULL);
}

/* Runs one compaction step. It cannot run out of space: one block's live data fits in one free
 * block, and offloading always leaves one free. */
void compact__step(struct tier *t)
{
    struct compaction *c = &t->compaction;
    if (c->read.at.block == NULL) {
        begin(t);
        return;
    }
    struct entry e;
    struct extent at = entry_parse(&c->read, c->offset, &e);
    struct record *r = owner_of(t, &e, at);
    if (r != NULL) stub_move_chunk(r, e.number, entry_append(&t->store, &e));
    c->offset += at.bytes;
    if (c->offset < c->read.at.bytes) return;
    store_read_end(&c->read);
    stat_bump(&t->stats.compactions, 1);
}
