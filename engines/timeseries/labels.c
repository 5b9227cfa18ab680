#include "engines/timeseries/labels.h"

#include <stdlib.h>

#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/xxh3.h"
#include "shard/exec/shard.h"

/* The table never grows, so no write has to rehash it. No quota pays for it, so it is smaller in a small process. */
#define LISTS_MIN 256u
#define LISTS_MAX 32768u
#define MEMORY_PER_LIST (16u << 10)

struct label_index {
    uint32_t lists_count;
    struct posting all;
    /* In each list's head, `hash` holds the number of postings instead. */
    struct posting lists[];
};

static size_t index_bytes(uint32_t lists)
{
    return sizeof(struct label_index) + lists * sizeof(struct posting);
}

static struct label_index *index_new(uint32_t shards)
{
    uint64_t memory = memory_budget.process_bytes / shards;
    uint32_t lists = LISTS_MAX;
    while (memory != 0 && lists > LISTS_MIN && lists > memory / MEMORY_PER_LIST)
        lists /= 2;
    struct label_index *index = mem_zalloc(MEM_ENGINE, index_bytes(lists));
    index->lists_count = lists;
    return index;
}

static uint64_t hash_label(struct bytes name, struct bytes value)
{
    return xxh3(name) * 31 + xxh3(value);
}

static void link_before(struct posting *p, struct posting *next)
{
    /* List heads are initialized on first use. */
    if (next->next == NULL) next->next = next->previous = next;
    p->next = next;
    p->previous = next->previous;
    p->previous->next = next->previous = p;
}

static void unlink_posting(struct posting *p)
{
    p->next->previous = p->previous;
    p->previous->next = p->next;
}

static struct posting *head_of(struct label_index *index, uint64_t hash)
{
    return &index->lists[hash & (index->lists_count - 1)];
}

static void set_key(struct series *s, struct bytes key)
{
    if (s->key.len > 0) mem_free(MEM_ENGINE, (void *)(uintptr_t)s->key.data, s->key.len);
    s->key = bytes_view(
        key.len > 0 ? memcpy(mem_alloc(MEM_ENGINE, key.len), key.data, key.len) : NULL, key.len);
}

/* Postings are appended to the end of their lists, so a running scan still finds them. */
void labels_publish(struct series *s, const struct exec *x, struct bytes key)
{
    struct engine_state *e = engine_state_of(x, &timeseries_engine);
    struct bytes labels = s->labels, name, value;
    set_key(s, key);
    if (s->index != NULL) return;
    if (e->index == NULL) e->index = index_new(x->shard->count);
    s->index = e->index;
    struct posting *p = s->postings;
    *p = (struct posting){.series = s};
    link_before(p, &s->index->all);
    while (payload_take_text(&labels, &name) && payload_take_text(&labels, &value)) {
        *++p = (struct posting){.series = s, .hash = hash_label(name, value)};
        link_before(p, head_of(s->index, p->hash));
        head_of(s->index, p->hash)->hash++;
    }
}

void labels_withdraw(struct series *s)
{
    if (s->index == NULL) return;
    for (uint32_t i = 0; i <= s->labels_count; i++) {
        unlink_posting(&s->postings[i]);
        if (i > 0) head_of(s->index, s->postings[i].hash)->hash--;
    }
    s->index = NULL;
    set_key(s, NO_BYTES);
}

void labels_hand_over(struct series *from, struct series *to)
{
    assert(to->index == NULL && to->labels_count == from->labels_count);
    if (from->index == NULL) return;
    for (uint32_t i = 0; i <= from->labels_count; i++) {
        to->postings[i] = (struct posting){.series = to, .hash = from->postings[i].hash};
        link_before(&to->postings[i], &from->postings[i]);
        unlink_posting(&from->postings[i]);
    }
    to->index = from->index;
    to->key = from->key;
    from->index = NULL;
    from->key = NO_BYTES;
}

/* Returns where a neighbour is after the array of `bytes` has moved. Two labels of a series can be
 * neighbours in one list. */
static struct posting *after_move(struct posting *neighbour, uintptr_t from, struct posting *to,
                                  size_t bytes)
{
    uintptr_t offset = (uintptr_t)neighbour - from;
    return offset < bytes ? to + offset / sizeof *to : neighbour;
}

void labels_compact(struct series *s)
{
    if (s->postings == NULL) return;
    size_t count = s->labels_count + 1, bytes = count * sizeof *s->postings;
    uintptr_t from = (uintptr_t)s->postings;
    struct posting *all = s->postings = mem_move(s->postings, bytes);
    if (s->index == NULL) return;
    series_move_text(&s->key);
    for (struct posting *p = all; p < all + count; p++) {
        p->series = s;
        if ((uintptr_t)all == from) continue;
        p->next = after_move(p->next, from, all, bytes);
        p->previous = after_move(p->previous, from, all, bytes);
        p->next->previous = p->previous->next = p;
    }
}

void labels_close(struct engine_state *e)
{
    if (e->index == NULL) return;
    for (struct posting *all = &e->index->all, *p = all->next, *next; p != all; p = next) {
        next = p->next;
        if (p->series != NULL) labels_withdraw(p->series);
    }
    mem_free(MEM_ENGINE, e->index, index_bytes(e->index->lists_count));
}

bool labels_find(struct bytes labels, struct bytes name, struct bytes *value_out)
{
    struct bytes own;
    while (payload_take_text(&labels, &own) && payload_take_text(&labels, value_out))
        if (bytes_equal(own, name)) return true;
    return false;
}

/* ---- filters */

static size_t values_bytes(struct bytes list)
{
    size_t commas = 0;
    for (size_t i = 0; i < list.len; i++)
        commas += list.data[i] == ',';
    return (commas + 1) * sizeof(struct bytes);
}

static void split_values(struct matcher *m, struct bytes list, struct arena *arena)
{
    m->values = arena_alloc(arena, values_bytes(list));
    for (size_t start = 0, i = 0; i <= list.len; i++) {
        if (i < list.len && list.data[i] != ',') continue;
        if (i > start) m->values[m->count++] = bytes_view(list.data + start, i - start);
        start = i + 1;
    }
    qsort(m->values, m->count, sizeof *m->values, bytes_order);
}

static bool parse_matcher(struct bytes word, struct arena *arena, struct matcher *m)
{
    const uint8_t *equals = word.len > 0 ? memchr(word.data, '=', word.len) : NULL;
    if (equals == NULL) return false;
    size_t at = (size_t)(equals - word.data);
    struct bytes value = bytes_view(equals + 1, word.len - at - 1);
    *m = (struct matcher){.negated = at > 0 && equals[-1] == '!', .any_value = value.len == 0};
    m->name = bytes_view(word.data, at - m->negated);
    if (value.len > 0 && value.data[0] == '(') {
        if (value.len < 2 || value.data[value.len - 1] != ')') return false;
        value = bytes_view(value.data + 1, value.len - 2);
    }
    split_values(m, value, arena);
    return m->name.len > 0;
}

static bool names_values(const struct matcher *m)
{
    return !m->negated && !m->any_value;
}

const char *filter_parse(const struct bytes *words, uint32_t count, struct arena *arena,
                         struct filter *out)
{
    bool has_seed = false;
    size_t bytes = count * sizeof *out->matchers;
    for (uint32_t i = 0; i < count; i++)
        bytes += values_bytes(words[i]);
    /* Sorting the values takes as much again. */
    if (bytes > WORK_STEP_BYTES && !account_takes_work(account_payer(), 2 * bytes))
        return ERR_BUDGET;
    *out = (struct filter){.matchers = arena_alloc(arena, (count + 1) * sizeof *out->matchers),
                           .count = count};
    for (uint32_t i = 0; i < count; i++) {
        if (!parse_matcher(words[i], arena, &out->matchers[i]))
            return ERR_TSDB "failed parsing labels";
        has_seed |= names_values(&out->matchers[i]);
    }
    return has_seed ? NULL : ERR_TSDB "please provide at least one matcher";
}

bool filter_matches(const struct filter *f, struct bytes labels)
{
    for (const struct matcher *m = f->matchers; m < f->matchers + f->count; m++) {
        struct bytes value;
        bool has = labels_find(labels, m->name, &value);
        bool equal = m->any_value ? !has
                                  : has && bsearch(&value, m->values, m->count, sizeof value,
                                                   bytes_order) != NULL;
        if (equal == m->negated) return false;
    }
    return true;
}

/* ---- scans */

static uint64_t candidates_of(struct label_index *index, const struct matcher *m)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < m->count; i++)
        count += head_of(index, hash_label(m->name, m->values[i]))->hash;
    return count;
}

/* Scans the postings of the matcher with the fewest candidates. */
void label_scan_begin(struct label_scan *scan, const struct engine_state *e, const struct filter *f)
{
    uint64_t fewest = UINT64_MAX;
    *scan = (struct label_scan){.index = e->index, .lists = e->index != NULL};
    for (uint32_t i = 0; e->index != NULL && i < f->count; i++) {
        const struct matcher *m = &f->matchers[i];
        uint64_t count = names_values(m) ? candidates_of(e->index, m) : UINT64_MAX;
        if (count >= fewest) continue;
        fewest = count;
        scan->seed = m;
        scan->lists = m->count;
    }
}

void label_scan_end(struct label_scan *scan)
{
    if (scan->head != NULL) unlink_posting(&scan->place);
    scan->head = NULL;
}

bool label_scan_step(struct label_scan *scan, struct series **out)
{
    *out = NULL;
    if (scan->head == NULL) {
        if (scan->next_list == scan->lists) return false;
        if (scan->seed != NULL)
            scan->hash = hash_label(scan->seed->name, scan->seed->values[scan->next_list]);
        scan->next_list++;
        scan->head = scan->seed != NULL ? head_of(scan->index, scan->hash) : &scan->index->all;
        link_before(&scan->place, scan->head->next != NULL ? scan->head->next : scan->head);
    }
    struct posting *p = scan->place.next;
    if (p == scan->head) {
        label_scan_end(scan);
        return true;
    }
    unlink_posting(&scan->place);
    link_before(&scan->place, p->next);
    if (p->hash == scan->hash) *out = p->series;
    return true;
}
