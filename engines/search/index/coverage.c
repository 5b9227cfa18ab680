#include "engines/search/index/coverage.h"

#include <stdlib.h>

static int compare(const struct covered *a, uint8_t db, struct bytes name)
{
    return a->db != db ? a->db - db : bytes_compare(a->prefix, name);
}

static int by_prefix(const void *a, const void *b)
{
    const struct covered *other = b;
    return compare(a, other->db, other->prefix);
}

/* Follows the `shorter` links from `from`, and returns the first entry that is a prefix of `name`,
 * or NULL. */
static const struct covered *first_prefix(const struct covered *from, uint8_t db, struct bytes name)
{
    if (from == NULL || from->db != db) return NULL;
    while (from != NULL && !bytes_has_prefix(name, from->prefix))
        from = from->shorter;
    return from;
}

static void link_all(struct coverage *c)
{
    for (uint32_t i = 0; i < c->count; i++) {
        struct covered *one = &c->v[i];
        one->next = one->shorter = first_prefix(i > 0 ? one - 1 : NULL, one->db, one->prefix);
        if (one->next != NULL && one->next->prefix.len == one->prefix.len)
            one->shorter = one->next->shorter;
    }
}

const struct covered *coverage_find(const struct coverage *c, const struct db_key *key)
{
    uint32_t low = 0, high = c->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (compare(&c->v[middle], key->db, key->name) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return first_prefix(low > 0 ? &c->v[low - 1] : NULL, key->db, key->name);
}

/* ---- changes of the catalog */

static struct covered entry_of(struct index *ix, struct bytes prefix)
{
    struct bytes scope = ix->def->scope;
    if (bytes_is(prefix, "*")) prefix.len = 0;
    uint8_t *text = mem_alloc(MEM_ENGINE, scope.len + prefix.len + 1);
    if (scope.len > 0) memcpy(text, scope.data, scope.len);
    if (prefix.len > 0) memcpy(text + scope.len, prefix.data, prefix.len);
    return (struct covered){
        .index = ix, .prefix = bytes_view(text, scope.len + prefix.len), .db = ix->def->db};
}

size_t coverage_bytes(const struct definition *def)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < def->prefixes.count || i == 0; i++) {
        size_t len = def->prefixes.count > 0 ? def->prefixes.v[i].len : 0;
        bytes += 2 * sizeof(struct covered) + mem_good_size(def->scope.len + len + 1);
    }
    return bytes;
}

static void free_entry(const struct covered *one)
{
    mem_free(MEM_ENGINE, (void *)(uintptr_t)one->prefix.data, one->prefix.len + 1);
}

/* Sorts the entries of one index, and drops those that another of them covers. Returns how many are left. */
static uint32_t keep_shortest(struct covered *v, uint32_t count)
{
    uint32_t kept = 1;
    qsort(v, count, sizeof *v, by_prefix);
    for (uint32_t i = 1; i < count; i++) {
        if (bytes_has_prefix(v[i].prefix, v[kept - 1].prefix))
            free_entry(&v[i]);
        else
            v[kept++] = v[i];
    }
    return kept;
}

static void fit(struct coverage *c)
{
    c->v = mem_resize(MEM_ENGINE, c->v, c->cap * sizeof *c->v, 2 * sizeof *c->v * c->count);
    c->cap = 2 * c->count;
}

static void merge(struct coverage *c, const struct covered *more, uint32_t count)
{
    uint32_t old = c->count;
    c->count += count;
    if (c->count > c->cap) fit(c);
    for (uint32_t to = c->count; count > 0;) {
        bool old_is_last = old > 0 && by_prefix(&c->v[old - 1], &more[count - 1]) > 0;
        c->v[--to] = old_is_last ? c->v[--old] : more[--count];
    }
}

void coverage_add(struct coverage *c, struct index *ix)
{
    const struct args *prefixes = &ix->def->prefixes;
    uint32_t count = prefixes->count > 0 ? prefixes->count : 1;
    struct covered *own = mem_alloc(MEM_ENGINE, count * sizeof *own);
    for (uint32_t i = 0; i < count; i++)
        own[i] = entry_of(ix, prefixes->count > 0 ? prefixes->v[i] : BYTES_LIT(""));
    merge(c, own, keep_shortest(own, count));
    mem_free(MEM_ENGINE, own, count * sizeof *own);
    link_all(c);
}

void coverage_replace(struct coverage *c, const struct index *old, struct index *ix)
{
    for (uint32_t i = 0; i < c->count; i++)
        if (c->v[i].index == old) c->v[i].index = ix;
}

void coverage_remove(struct coverage *c, const struct index *ix)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < c->count; i++) {
        if (c->v[i].index == ix)
            free_entry(&c->v[i]);
        else
            c->v[kept++] = c->v[i];
    }
    c->count = kept;
    if (kept > 0 && kept < c->cap / 3) fit(c);
    link_all(c);
    if (kept == 0) coverage_free(c);
}

void coverage_free(struct coverage *c)
{
    for (uint32_t i = 0; i < c->count; i++)
        free_entry(&c->v[i]);
    mem_free(MEM_ENGINE, c->v, c->cap * sizeof *c->v);
    *c = (struct coverage){0};
}
