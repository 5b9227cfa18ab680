/* A sorted word list with two levels. A leaf of 2 KiB holds consecutive words, each as a pointer, a
 * length and the bytes. One sorted array points to all leaves and caches the first eight bytes of
 * each leaf's first word, so the search for a leaf seldom reads one. Inserting a leaf shifts part
 * of that array, which has 16 bytes for every hundred words. */
#include "engines/search/text/lexicon.h"

#include <endian.h>

#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/mem.h"

#define LEAF_BYTES 2048u
#define HEAD_BYTES 9u /* The pointer and the length that precede each word. */
/* Comparisons load this many bytes of each word, even past the end of a leaf's last word. */
#define START_BYTES 8u

struct lexicon_leaf {
    uint32_t used;
    uint8_t words[LEAF_BYTES - sizeof(uint32_t)];
};
struct lexicon_root {
    /* The first bytes of the leaf's first word, as an integer that sorts like them. */
    uint64_t start;
    struct lexicon_leaf *leaf;
};

static struct bytes word_at(const struct lexicon_leaf *leaf, uint32_t at)
{
    return bytes_view(leaf->words + at + HEAD_BYTES, leaf->words[at + HEAD_BYTES - 1]);
}

static uint32_t size_at(const struct lexicon_leaf *leaf, uint32_t at)
{
    return HEAD_BYTES + leaf->words[at + HEAD_BYTES - 1];
}

static uint64_t start_of(struct bytes word)
{
    uint64_t v = 0;
    if (word.len != 0) memcpy(&v, word.data, word.len < sizeof v ? word.len : sizeof v);
    return be64toh(v);
}

HOT_INLINE bool begins_after(const struct lexicon_root *r, struct bytes word, uint64_t start)
{
    return r->start > start || (r->start == start && bytes_compare(word_at(r->leaf, 0), word) > 0);
}

/* Returns the last leaf from `low` and before `high` whose first word is not above this one, or
 * `low` if the word is below all. */
static uint32_t leaf_among(const struct lexicon *l, struct bytes word, uint32_t low, uint32_t high)
{
    uint64_t start = start_of(word);
    while (high - low > 1) {
        uint32_t middle = low + (high - low) / 2;
        if (begins_after(&l->roots[middle], word, start)) {
            high = middle;
        } else {
            low = middle;
        }
    }
    return low;
}

static uint32_t leaf_of(const struct lexicon *l, struct bytes word)
{
    return leaf_among(l, word, 0, l->count);
}

/* Computes start_of() for the word at offset `at`, with a single load. */
static uint64_t start_at(const struct lexicon_leaf *leaf, uint32_t at)
{
    uint32_t len = leaf->words[at + HEAD_BYTES - 1];
    uint64_t v;
    memcpy(&v, leaf->words + at + HEAD_BYTES, START_BYTES);
    v = be64toh(v);
    return len >= START_BYTES ? v : v & ~(UINT64_MAX >> 8 * len);
}

/* Returns the offset of the first word from `at` on that is not below this one. */
static uint32_t place_in(const struct lexicon_leaf *leaf, uint32_t at, struct bytes word)
{
    uint64_t start = start_of(word);
    for (; at < leaf->used; at += size_at(leaf, at)) {
        uint64_t other = start_at(leaf, at);
        if (other > start || (other == start && bytes_compare(word_at(leaf, at), word) >= 0))
            return at;
    }
    return leaf->used;
}

static struct lexicon_leaf *insert_leaf(struct lexicon *l, uint32_t i)
{
    if (l->count == l->cap) {
        uint32_t cap = l->cap == 0 ? 4 : l->cap + l->cap / 2;
        l->roots =
            mem_resize(MEM_ENGINE, l->roots, l->cap * sizeof *l->roots, cap * sizeof *l->roots);
        l->cap = cap;
    }
    memmove(l->roots + i + 1, l->roots + i, (l->count - i) * sizeof *l->roots);
    l->count++;
    struct lexicon_leaf *leaf = mem_alloc(MEM_ENGINE, sizeof *leaf);
    leaf->used = 0;
    l->roots[i] = (struct lexicon_root){.leaf = leaf};
    return leaf;
}

static void remove_leaf(struct lexicon *l, uint32_t i)
{
    mem_free(MEM_ENGINE, l->roots[i].leaf, sizeof *l->roots[i].leaf);
    l->count--;
    memmove(l->roots + i, l->roots + i + 1, (l->count - i) * sizeof *l->roots);
}

static void new_start(struct lexicon *l, uint32_t i)
{
    l->roots[i].start = start_of(word_at(l->roots[i].leaf, 0));
}

/* Splits leaf i, and returns the leaf for the word. The upper half moves, unless the word comes after all
 * others: snapshots list words in order, which would leave each leaf half empty. */
static uint32_t split(struct lexicon *l, uint32_t i, struct bytes word)
{
    struct lexicon_leaf *new = insert_leaf(l, i + 1), *old = l->roots[i].leaf;
    if (i + 2 == l->count && place_in(old, 0, word) == old->used) return i + 1;
    uint32_t at = 0;
    while (at < old->used / 2)
        at += size_at(old, at);
    new->used = old->used - at;
    memcpy(new->words, old->words + at, new->used);
    old->used = at;
    new_start(l, i + 1);
    return leaf_of(l, word);
}

void lexicon_add(struct lexicon *l, struct bytes word, void *item)
{
    assert(word.len != 0);
    assert(word.len <= UINT8_MAX);
    uint32_t size = HEAD_BYTES + (uint32_t)word.len;
    if (l->count == 0) (void)insert_leaf(l, 0);
    uint32_t i = leaf_of(l, word);
    if (l->roots[i].leaf->used + size + START_BYTES > sizeof l->roots[i].leaf->words)
        i = split(l, i, word);
    struct lexicon_leaf *leaf = l->roots[i].leaf;
    uint32_t at = place_in(leaf, 0, word);
    uint8_t *to = leaf->words + at;
    memmove(to + size, to, leaf->used - at);
    memcpy(to, &item, sizeof item);
    to[HEAD_BYTES - 1] = (uint8_t)word.len;
    memcpy(to + HEAD_BYTES, word.data, word.len);
    leaf->used += size;
    if (at == 0) new_start(l, i);
}

void lexicon_remove(struct lexicon *l, struct bytes word)
{
    uint32_t i = leaf_of(l, word);
    struct lexicon_leaf *leaf = l->roots[i].leaf;
    uint32_t at = place_in(leaf, 0, word), size = size_at(leaf, at);
    assert(at < leaf->used);
    assert(bytes_equal(word_at(leaf, at), word));
    leaf->used -= size;
    memmove(leaf->words + at, leaf->words + at + size, leaf->used - at);
    if (leaf->used == 0) {
        remove_leaf(l, i);
        return;
    }
    if (at == 0) new_start(l, i);
    if (i + 1 == l->count) return;
    struct lexicon_leaf *next = l->roots[i + 1].leaf;
    if (leaf->used + next->used > sizeof leaf->words / 2) return;
    memcpy(leaf->words + leaf->used, next->words, next->used);
    leaf->used += next->used;
    remove_leaf(l, i + 1);
}

void lexicon_replace(struct lexicon *l, struct bytes word, void *item)
{
    struct lexicon_leaf *leaf = l->roots[leaf_of(l, word)].leaf;
    uint32_t at = place_in(leaf, 0, word);
    assert(at < leaf->used && bytes_equal(word_at(leaf, at), word));
    memcpy(leaf->words + at, &item, sizeof item);
}

bool lexicon_compact(struct lexicon *l, uint32_t leaf)
{
    if (leaf >= l->count) return false;
    if (leaf == 0) l->roots = mem_move(l->roots, l->cap * sizeof *l->roots);
    l->roots[leaf].leaf = mem_move(l->roots[leaf].leaf, sizeof(struct lexicon_leaf));
    return true;
}

void lexicon_free(struct lexicon *l)
{
    (void)lexicon_free_some(l, UINT32_MAX);
}

bool lexicon_free_some(struct lexicon *l, uint32_t leaves)
{
    for (; l->count != 0 && leaves > 0; leaves--)
        remove_leaf(l, l->count - 1);
    if (l->count != 0) return true;
    mem_free(MEM_ENGINE, l->roots, l->cap * sizeof *l->roots);
    *l = (struct lexicon){.roots = NULL};
    return false;
}

uint64_t lexicon_bytes(const struct lexicon *l)
{
    return l->cap * sizeof *l->roots + (uint64_t)l->count * sizeof(struct lexicon_leaf);
}

void lexicon_seek(const struct lexicon *l, struct bytes word, struct lexicon_cursor *out)
{
    *out = (struct lexicon_cursor){.lexicon = l, .end = l->count};
    if (l->count == 0) return;
    out->leaf = leaf_of(l, word);
    out->at = place_in(l->roots[out->leaf].leaf, 0, word);
}

void lexicon_skip_to(struct lexicon_cursor *c, struct bytes word)
{
    const struct lexicon *l = c->lexicon;
    if (c->leaf >= c->end) return;
    if (c->leaf + 1 < c->end && !begins_after(&l->roots[c->leaf + 1], word, start_of(word))) {
        c->leaf = leaf_among(l, word, c->leaf + 1, c->end);
        c->at = 0;
    }
    c->at = place_in(l->roots[c->leaf].leaf, c->at, word);
}

bool lexicon_limit(struct lexicon_cursor *c, uint32_t leaves, struct bytes *next_out)
{
    if (c->end - c->leaf <= leaves || c->end <= c->leaf) return false;
    c->end = c->leaf + leaves;
    *next_out = word_at(c->lexicon->roots[c->end].leaf, 0);
    return true;
}

void *lexicon_next(struct lexicon_cursor *c, struct bytes *word_out)
{
    const struct lexicon *l = c->lexicon;
    while (c->leaf < c->end && c->at == l->roots[c->leaf].leaf->used) {
        c->leaf++;
        c->at = 0;
    }
    if (c->leaf >= c->end) return NULL;
    const struct lexicon_leaf *leaf = l->roots[c->leaf].leaf;
    void *item;
    memcpy(&item, leaf->words + c->at, sizeof item);
    *word_out = word_at(leaf, c->at);
    c->at += size_at(leaf, c->at);
    return item;
}

/* Runs one substring search over a whole leaf. A match may fall inside a pointer or span two words,
 * so each is verified. */
void *lexicon_next_with(struct lexicon_cursor *c, struct bytes part, struct bytes *word_out)
{
    if (part.len == 0) return lexicon_next(c, word_out);
    for (; c->leaf < c->end; c->leaf++, c->at = 0) {
        const struct lexicon_leaf *leaf = c->lexicon->roots[c->leaf].leaf;
        const uint8_t *from = leaf->words + c->at, *end = leaf->words + leaf->used;
        while ((from = memmem(from, (size_t)(end - from), part.data, part.len)) != NULL) {
            uint32_t at = (uint32_t)(from - leaf->words);
            while (c->at + size_at(leaf, c->at) <= at)
                c->at += size_at(leaf, c->at);
            if (at >= c->at + HEAD_BYTES && at + part.len <= c->at + size_at(leaf, c->at))
                return lexicon_next(c, word_out);
            from++;
        }
    }
    return NULL;
}
