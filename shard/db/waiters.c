#include "shard/db/waiters.h"

#include "shard/base/planted.h"
#include "shard/base/stat.h"

#define CAP_MIN 16u

/* An entry links one waiter to one key, and is in two lists:
 *
 *   wait_key k ── queue: entry ─ entry ─ entry      in arrival order
 *                          │       │
 *   waiting w ── entries: entry ─ entry             in no order */
struct wait_entry {
    struct wait_entry *next, **link; /* Links in the key's queue. */
    struct wait_entry *of_waiting;
    struct wait_key *key;
    struct waiting *who;
    uint32_t place;
    uint32_t round; /* The key's `round` in which this waiter was skipped. */
};
struct wait_key {
    struct wait_key *next; /* The next key in the hash chain. */
    struct wait_entry *head, **tail;
    struct wait_key *ready_next;
    bool ready; /* The key is in the list of ready keys. */
    /* waiters_take_ready() has returned the key, and its waiters are being served. */
    bool taken;
    bool mixed;      /* The key's waiters do not all wait for the same type. */
    bool has_lapsed; /* A baton has lapsed since the key was last served. */
    uint32_t batons;
    /* Counts how often the key was taken to be served. After the first time it is never 0. */
    uint32_t round;
    uint32_t anys; /* The number of waiters that are also woken when the key is deleted. */
    uint64_t hash;
    uint16_t slot;
    uint8_t db;
    uint32_t len;
    uint8_t name[];
};

void waiters_init(struct waiters *ws)
{
    *ws = (struct waiters){.count = 0};
    ws->ready_tail = &ws->ready_head;
}

/* ---- the table */

static struct wait_key **find(const struct waiters *ws, const struct db_key *key)
{
    struct wait_key **at = &ws->table[key->hash & (ws->cap - 1)];
    while (*at != NULL) {
        const struct wait_key *k = *at;
        if (k->hash == key->hash && k->db == key->db &&
            bytes_equal(bytes_view(k->name, k->len), key->name))
            break;
        at = &(*at)->next;
    }
    return at;
}

static bool try_grow(struct waiters *ws)
{
    uint32_t old_cap = ws->cap, cap = old_cap == 0 ? CAP_MIN : old_cap * 2;
    struct wait_key **table = mem_try_zalloc(MEM_EXEC, cap * sizeof(struct wait_key *));
    if (table == NULL) return false;
    for (uint32_t i = 0; i < old_cap; i++)
        while (ws->table[i] != NULL) {
            struct wait_key *k = ws->table[i];
            ws->table[i] = k->next;
            k->next = table[k->hash & (cap - 1)];
            table[k->hash & (cap - 1)] = k;
        }
    mem_free(MEM_EXEC, ws->table, old_cap * sizeof(struct wait_key *));
    ws->table = table;
    ws->cap = cap;
    return true;
}

static struct wait_key *try_take_key(struct waiters *ws, const struct db_key *key)
{
    if (ws->keys == ws->cap && !try_grow(ws)) return NULL;
    struct wait_key **at = find(ws, key);
    if (*at != NULL) return *at;
    struct wait_key *k = mem_try_zalloc(MEM_EXEC, sizeof *k + key->name.len);
    if (k == NULL) return NULL;
    k->tail = &k->head;
    k->hash = key->hash;
    k->slot = key->slot;
    k->db = key->db;
    k->len = (uint32_t)key->name.len;
    if (k->len > 0) memcpy(k->name, key->name.data, k->len);
    stat_bump32(&ws->keys, 1);
    return *at = k;
}

/* Frees the key's entry unless it has waiters or batons, is ready, or is being served. */
static void free_if_unused(struct waiters *ws, struct wait_key *k)
{
    if (k->head != NULL || k->ready || k->taken || k->batons > 0) return;
    struct db_key key = waiters_address(k);
    *find(ws, &key) = k->next;
    stat_bump32(&ws->keys, UINT32_MAX);
    mem_free(MEM_EXEC, k, sizeof *k + k->len);
}

/* ---- Adding and removing waiters. */

/* Finds the entry that links this waiter and key. It would be in both lists, so the search can stop
 * at the end of the shorter one. */
static struct wait_entry *entry_of(const struct waiting *who, const struct wait_key *k)
{
    struct wait_entry *own = who->entries, *queued = k->head;
    for (; own != NULL && queued != NULL; own = own->of_waiting, queued = queued->next) {
        if (own->key == k) return own;
        if (queued->who == who) return queued;
    }
    return NULL;
}

bool waiters_try_add(struct waiters *ws, struct waiting *who, const struct db_key *key,
                     uint32_t place)
{
    struct wait_key *k = try_take_key(ws, key);
    if (k == NULL) return false;
    if (entry_of(who, k) != NULL) return true;
    struct wait_entry *e = mem_try_alloc(MEM_EXEC, sizeof *e);
    if (e == NULL) {
        free_if_unused(ws, k);
        return false;
    }
    *e = (struct wait_entry){
        .link = k->tail, .of_waiting = who->entries, .key = k, .who = who, .place = place};
    k->mixed = k->head != NULL && (k->mixed || k->head->who->type != who->type);
    *k->tail = e;
    k->tail = &e->next;
    who->entries = e;
    ws->count++;
    if (who->any && k->anys++ == 0) stat_bump32(&ws->keys_any, 1);
    return true;
}

static void unlink_entry(struct wait_entry *e)
{
    *e->link = e->next;
    if (e->next != NULL)
        e->next->link = e->link;
    else
        e->key->tail = e->link;
}

void waiters_drop(struct waiters *ws, struct waiting *who)
{
    while (who->entries != NULL) {
        struct wait_entry *e = who->entries;
        who->entries = e->of_waiting;
        unlink_entry(e);
        if (who->any && --e->key->anys == 0) stat_bump32(&ws->keys_any, UINT32_MAX);
        free_if_unused(ws, e->key);
        mem_free(MEM_EXEC, e, sizeof *e);
        ws->count--;
    }
}

static void free_key(struct wait_key *k)
{
    while (k->head != NULL) {
        struct wait_entry *e = k->head;
        k->head = e->next;
        e->who->entries = NULL;
        mem_free(MEM_EXEC, e, sizeof *e);
    }
    mem_free(MEM_EXEC, k, sizeof *k + k->len);
}

void waiters_free(struct waiters *ws)
{
    for (uint32_t i = 0; i < ws->cap; i++)
        while (ws->table[i] != NULL) {
            struct wait_key *k = ws->table[i];
            ws->table[i] = k->next;
            free_key(k);
        }
    mem_free(MEM_EXEC, ws->table, ws->cap * sizeof(struct wait_key *));
    waiters_init(ws);
}

/* ---- ready keys */

static void note_ready(struct waiters *ws, struct wait_key *k)
{
    if (k->ready || k->head == NULL) return;
    k->ready = true;
    k->ready_next = NULL;
    *ws->ready_tail = k;
    ws->ready_tail = &k->ready_next;
}

void waiters_ready(struct waiters *ws, const struct db_key *key)
{
    if (ws->keys == 0) return;
    struct wait_key *k = *find(ws, key);
    if (k != NULL) note_ready(ws, k);
}

void waiters_ready_db(struct waiters *ws, uint8_t db)
{
    for (uint32_t i = 0; i < ws->cap; i++)
        for (struct wait_key *k = ws->table[i]; k != NULL; k = k->next)
            if (k->db == db) note_ready(ws, k);
}

struct wait_key *waiters_take_ready(struct waiters *ws)
{
    struct wait_key *k = ws->ready_head;
    if (k == NULL) return NULL;
    ws->ready_head = k->ready_next;
    if (ws->ready_head == NULL) ws->ready_tail = &ws->ready_head;
    k->ready = false;
    k->taken = true;
    k->round += k->round == UINT32_MAX ? 2 : 1;
    return k;
}

struct db_key waiters_address(const struct wait_key *k)
{
    return (struct db_key){
        .name = bytes_view(k->name, k->len), .hash = k->hash, .slot = k->slot, .db = k->db};
}

static bool wants(const struct wait_entry *e, enum value_type type)
{
    return e->who->type == type || e->who->any;
}

static struct waiting *last_of(const struct wait_key *k, enum value_type type, uint32_t *place_out)
{
    struct waiting *who = NULL;
    for (const struct wait_entry *e = k->head; e != NULL; e = e->next) {
        if (!wants(e, type) || e->round == k->round) continue;
        *place_out = e->place;
        who = e->who;
    }
    return who;
}

struct waiting *waiters_first(const struct wait_key *k, enum value_type type, uint32_t *place_out)
{
    if (planted(LAST_WAITER_FIRST)) return last_of(k, type, place_out);
    /* Without this, the pop that empties a key would walk its whole queue. */
    if (k->head != NULL && !k->mixed && k->anys == 0 && !wants(k->head, type)) return NULL;
    for (const struct wait_entry *e = k->head; e != NULL; e = e->next) {
        if (!wants(e, type)) continue;
        /* All remaining waiters were already skipped in this round. */
        if (e->round == k->round) return NULL;
        *place_out = e->place;
        return e->who;
    }
    return NULL;
}

void waiters_pass(struct wait_key *k, const struct waiting *who)
{
    struct wait_entry *e = entry_of(who, k);
    e->round = k->round;
    if (e->next == NULL) return;
    unlink_entry(e);
    e->next = NULL;
    e->link = k->tail;
    *k->tail = e;
    k->tail = &e->next;
}

bool waiters_are_alike(const struct wait_key *k)
{
    return !k->mixed;
}

void waiters_release(struct waiters *ws, struct wait_key *k)
{
    k->taken = k->has_lapsed = false;
    free_if_unused(ws, k);
}

void waiters_put_back(struct waiters *ws, struct wait_key *k)
{
    k->taken = false;
    if (k->ready) return; /* The key has become ready again meanwhile. */
    k->ready = true;
    k->ready_next = ws->ready_head;
    if (ws->ready_head == NULL) ws->ready_tail = &k->ready_next;
    ws->ready_head = k;
}

/* ---- Batons. */

void waiters_begin_baton(struct wait_key *k)
{
    k->batons++;
}

void waiters_end_baton(struct waiters *ws, struct wait_key *k, bool has_lapsed)
{
    assert(k->batons > 0);
    k->batons--;
    k->has_lapsed |= has_lapsed && k->head != NULL;
    note_ready(ws, k);
    free_if_unused(ws, k);
}

uint32_t waiters_set_aside(const struct wait_key *k)
{
    return k->has_lapsed ? 0 : k->batons;
}

/* ---- Checking the invariants. */

static bool check_key(const struct wait_key *k, uint32_t *entries)
{
    struct wait_entry *const *link = &k->head;
    if (k->head == NULL && !k->ready && !k->taken && k->batons == 0) return false;
    for (const struct wait_entry *e = k->head; e != NULL; e = e->next) {
        if (e->link != link || e->key != k || entry_of(e->who, k) != e) return false;
        link = &e->next;
        ++*entries;
    }
    return k->tail == link;
}

bool waiters_check(const struct waiters *ws)
{
    uint32_t keys = 0, entries = 0, ready = 0, in_list = 0;
    for (uint32_t i = 0; i < ws->cap; i++)
        for (const struct wait_key *k = ws->table[i]; k != NULL; k = k->next) {
            if (!check_key(k, &entries)) return false;
            keys++;
            ready += k->ready;
        }
    for (const struct wait_key *k = ws->ready_head; k != NULL; k = k->ready_next)
        in_list++;
    return keys == ws->keys && entries == ws->count && ready == in_list;
}
