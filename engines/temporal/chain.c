/* The chain of history entries that is kept for each changed key. */
#include "engines/temporal/history_priv.h"
#include "engines/workspace/workspace.h"
#include "shard/base/compact.h"
#include "shard/exec/long_names.h"

#define FREED_AT_ONCE 256u

/* ---- The table of chains. */

static struct bytes name_of(const void *item)
{
    const struct chain *c = item;
    return bytes_view(c->key, c->key_len);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(name_of(item));
}

struct chain *chain_find(const struct history *h, const struct db_key *key)
{
    return table_find(&h->by_key[key->db], key->hash, key->name, name_of, NULL);
}

/* Accounts for the growth of the table of chains. It counts as data memory, and would otherwise be
 * charged to the key that is open. */
static void count_table(struct history *h, int64_t data_before)
{
    int64_t grown = mem_thread_data_bytes() - data_before;
    db_grew_beside(h->shard->ks, grown);
    stat_bump(&h->stats.bytes, (uint64_t)grown);
}

/* Adds to the history's memory count. To subtract, pass the negated size. */
static void count_bytes(struct history *h, const struct chain *c, uint64_t bytes)
{
    stat_bump(&h->stats.bytes, bytes);
    workspace_count_history(h->shard, name_of(c), (int64_t)bytes);
}

/* Counts an entry that is added (1) or removed (-1). A checkpoint repeats the key for each entry, so
 * a long key counts toward its workspace's quota each time. */
static void count_entry(struct history *h, const struct chain *c, const struct entry *e,
                        int64_t sign)
{
    count_bytes(h, c, (uint64_t)sign * mem_good_size(entry_bytes(e->args_bytes)));
    stat_bump(&h->stats.entries, (uint64_t)sign);
    if (unlikely(c->key_len > USUAL_NAME_BYTES))
        workspace_count_history(h->shard, name_of(c), sign * (int64_t)name_excess(c->key_len));
}

/* Counts a chain that is added (1) or freed (-1). Its workspace also pays for two places in tables:
 * that of the chain, and the one that a deleted key leaves empty. */
static void count_chain(struct history *h, const struct chain *c, int64_t sign)
{
    count_bytes(h, c, (uint64_t)sign * mem_good_size(sizeof *c + c->key_len));
    workspace_count_history(h->shard, name_of(c), sign * 2 * KEY_PLACE_BYTES);
}

static struct chain *chain_new(struct history *h, const struct db_key *key)
{
    int64_t data_before = mem_thread_data_bytes();
    struct chain *c = mem_alloc(MEM_ENGINE, sizeof *c + key->name.len);
    *c = (struct chain){
        .next = h->chains, .key_len = (uint32_t)key->name.len, .slot = key->slot, .db = key->db};
    if (key->name.len > 0) memcpy(c->key, key->name.data, key->name.len);
    if (!table_insert(&h->by_key[key->db], key->hash, c, hash_of, NULL)) mem_die(sizeof *c);
    if (h->sweep == &h->chains) h->sweep = &c->next;
    if (h->lap.link == &h->chains) h->lap.link = &c->next;
    h->chains = c;
    count_table(h, data_before);
    count_chain(h, c, 1);
    stat_bump(&h->stats.keys, 1);
    return c;
}

void chain_forget(struct history *h, struct chain *c)
{
    int64_t data_before = mem_thread_data_bytes();
    struct table_pos pos;
    const struct chain *found =
        table_find(&h->by_key[c->db], hash_of(c), name_of(c), name_of, &pos);
    assert(found == c);
    table_remove(&h->by_key[c->db], &pos, hash_of);
    c->forgotten = ++h->serial;
    count_table(h, data_before);
    stat_bump(&h->stats.keys, UINT64_MAX);
}

struct scan {
    temporal_each *each;
    void *ctx;
};

static void scan_chain(void *ctx, void *item)
{
    const struct scan *s = ctx;
    struct db_key key = chain_key(item);
    s->each(s->ctx, &key);
}

uint64_t temporal_scan(const struct shard *s, uint8_t db, uint64_t cursor, temporal_each *each,
                       void *ctx)
{
    return table_scan(&history_of(s)->by_key[db], cursor, scan_chain, &(struct scan){each, ctx});
}

/* ---- one chain */

/* Reallocates the chain's array of entries, with 50% spare capacity. */
static void resize(struct history *h, struct chain *c)
{
    uint32_t count = c->end - c->first, cap = count + count / 2 + 2;
    if (c->first > 0) memmove(c->entries, c->entries + c->first, count * sizeof *c->entries);
    c->entries =
        mem_resize(MEM_ENGINE, c->entries, c->cap * sizeof *c->entries, cap * sizeof *c->entries);
    count_bytes(h, c, ((uint64_t)cap - c->cap) * sizeof *c->entries);
    c->first = 0;
    c->end = count;
    c->cap = cap;
}

struct chain *chain_append(struct history *h, struct chain *c, const struct db_key *key,
                           struct entry *e)
{
    e->serial = ++h->serial;
    e->depth =
        c == NULL || (e->flags & (ENTRY_BASE | ENTRY_BACKWARD)) ? 0 : chain_last(c)->depth + 1;
    if (c == NULL) c = chain_new(h, key);
    if (c->end == c->cap) resize(h, c);
    c->entries[c->end++] = e;
    if (e->flags & ENTRY_BASE) c->change_bytes = 0;
    if (!(e->flags & (ENTRY_BASE | ENTRY_IMAGE))) c->change_bytes += entry_bytes(e->args_bytes);
    if (e->time_ms > h->newest_ms) h->newest_ms = e->time_ms;
    h->late_entries += e->time_ms <= h->watched_ms && !(e->flags & ENTRY_IMAGE);
    count_entry(h, c, e, 1);
    return c;
}

uint32_t chain_after(const struct chain *c, int64_t at_ms)
{
    uint32_t low = c->first, high = c->end;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (c->entries[middle]->time_ms <= at_ms)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool chain_trim(struct history *h, struct chain *c, uint32_t end)
{
    for (uint32_t n = 0; c->first < end; n++) {
        if (n == FREED_AT_ONCE) return true;
        struct entry *e = c->entries[c->first++];
        count_entry(h, c, e, -1);
        entry_free(e);
    }
    if (c->end - c->first < c->cap / 4) resize(h, c);
    return false;
}

void chain_free_some(struct history *h, struct chain **link)
{
    struct chain *c = *link;
    if (chain_trim(h, c, c->end)) return;
    *link = c->next;
    if (h->lap.link == &c->next) h->lap.link = link;
    count_bytes(h, c, -(c->cap * sizeof *c->entries));
    count_chain(h, c, -1);
    mem_free(MEM_ENGINE, c->entries, c->cap * sizeof *c->entries);
    mem_free(MEM_ENGINE, c, sizeof *c + c->key_len);
}

/* ---- compaction */

static void move_chain(struct history *h, struct chain **link)
{
    struct chain *c = *link;
    struct table_pos pos;
    bool is_swept = h->sweep == &c->next, is_saved = h->save.chain == c;
    const struct chain *found =
        table_find(&h->by_key[c->db], hash_of(c), name_of(c), name_of, &pos);
    assert(found == c);
    c = *link = mem_move(c, sizeof *c + c->key_len);
    c->entries = mem_move(c->entries, c->cap * sizeof *c->entries);
    table_replace(&h->by_key[c->db], &pos, c);
    if (is_swept) h->sweep = &c->next;
    if (is_saved) h->save.chain = c;
}

/* Moves one entry in each call. A dropped chain is about to be freed, so it stays. */
bool history_compact(struct engine_state *e)
{
    struct history *h = history_from(e);
    struct history_lap *lap = &h->lap;
    if (lap->link == NULL) lap->link = &h->chains;
    if (*lap->link == NULL) {
        *lap = (struct history_lap){.link = NULL};
        return false;
    }
    if ((*lap->link)->forgotten == 0 && lap->done == 0) move_chain(h, lap->link);
    struct chain *c = *lap->link;
    uint32_t count = c->forgotten == 0 ? c->end - c->first : 0;
    if (lap->done < count) {
        struct entry **entry = &c->entries[c->first + lap->done++];
        *entry = mem_move(*entry, entry_bytes((*entry)->args_bytes));
    }
    if (lap->done >= count) *lap = (struct history_lap){.link = &c->next};
    return true;
}
