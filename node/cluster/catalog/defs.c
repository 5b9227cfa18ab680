/* node/cluster/catalog/defs.c: builds, decodes and searches definitions and their lists. Any thread may
 * call it. A value is a sequence of words, each preceded by a four-byte length. */
#include "node/cluster/catalog/defs.h"

#include <stdio.h>
#include <stdlib.h>

#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/sha.h"

/* A key has this many hex digits of the name's hash, so that any name fits. */
#define DIGEST_DIGITS 32u

/* ---- Building the key of a definition. */

struct def_key def_key(enum def_kind kind, struct bytes name)
{
    struct def_key key = {.len = 1 + DIGEST_DIGITS, .text = {(char)kind}};
    char digest[SHA256_TEXT];
    sha256_text(name, digest);
    memcpy(key.text + 1, digest, DIGEST_DIGITS);
    return key;
}

struct def_key def_key_under(enum def_kind kind, const struct def_key *key, const char *suffix)
{
    struct def_key under;
    int len =
        snprintf(under.text, sizeof under.text, "%c%.*s%s", kind, key->len, key->text, suffix);
    under.len = (uint8_t)(len < (int)sizeof under.text ? len : (int)sizeof under.text - 1);
    return under;
}

/* ---- Creating, decoding and comparing single definitions. */

static size_t def_bytes(uint32_t count, size_t value_bytes)
{
    return sizeof(struct def) + count * sizeof(struct bytes) + value_bytes;
}

static struct def *allocate(struct def_key key, uint32_t count, size_t value_bytes)
{
    struct def *d = mem_alloc(MEM_CLUSTER, def_bytes(count, value_bytes));
    *d = (struct def){.references = 1, .key = key, .count = count};
    d->value = bytes_view(d->words + count, value_bytes);
    return d;
}

struct def *def_new(struct def_key key, const struct bytes *words, uint32_t count)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += sizeof(uint32_t) + words[i].len;
    struct def *d = allocate(key, count, bytes);
    uint8_t *at = (uint8_t *)(d->words + count);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t len = (uint32_t)words[i].len;
        memcpy(at, &len, sizeof len);
        at += sizeof len;
        if (len > 0) memcpy(at, words[i].data, len);
        d->words[i] = bytes_view(at, len);
        at += len;
    }
    return d;
}

static bool take_word(struct bytes *rest, struct bytes *word_out)
{
    uint32_t len;
    if (rest->len < sizeof len) return false;
    memcpy(&len, rest->data, sizeof len);
    if (len > rest->len - sizeof len) return false;
    *word_out = bytes_view(rest->data + sizeof len, len);
    *rest = bytes_view(rest->data + sizeof len + len, rest->len - sizeof len - len);
    return true;
}

struct def *def_decode(struct bytes key, struct bytes value, uint64_t version)
{
    struct def_key copy = {.len = (uint8_t)key.len};
    struct bytes rest = value, word;
    uint32_t count = 0;
    while (take_word(&rest, &word))
        count++;
    if (count == 0 || rest.len > 0 || key.len == 0 || key.len > sizeof copy.text) return NULL;
    memcpy(copy.text, key.data, key.len);
    struct def *d = allocate(copy, count, value.len);
    memcpy(d->words + count, value.data, value.len);
    d->version = version;
    rest = d->value;
    for (uint32_t i = 0; i < count; i++)
        (void)take_word(&rest, &d->words[i]);
    return d;
}

struct def *def_hold(const struct def *d)
{
    struct def *held = (struct def *)(uintptr_t)d;
    atomic_fetch_add_explicit(&held->references, 1, memory_order_relaxed);
    return held;
}

void def_release(struct def *d)
{
    if (d != NULL && atomic_fetch_sub_explicit(&d->references, 1, memory_order_acq_rel) == 1)
        mem_free(MEM_CLUSTER, d, def_bytes(d->count, d->value.len));
}

bool def_extends(const struct def *d, const struct def *start)
{
    return d->value.len >= start->value.len &&
           memcmp(d->value.data, start->value.data, start->value.len) == 0;
}

/* ---- Sorted lists of definitions. */

struct defs *defs_new(void)
{
    struct defs *list = mem_zalloc(MEM_CLUSTER, sizeof *list);
    list->references = 1;
    list->capacity = 8;
    list->at = mem_alloc(MEM_CLUSTER, list->capacity * sizeof(struct def *));
    return list;
}

struct defs *defs_hold(const struct defs *list)
{
    struct defs *held = (struct defs *)(uintptr_t)list;
    atomic_fetch_add_explicit(&held->references, 1, memory_order_relaxed);
    return held;
}

void defs_release(struct defs *list)
{
    if (list == NULL || atomic_fetch_sub_explicit(&list->references, 1, memory_order_acq_rel) > 1)
        return;
    for (uint32_t i = 0; i < list->count; i++)
        def_release(list->at[i]);
    mem_free(MEM_CLUSTER, list->at, list->capacity * sizeof(struct def *));
    mem_free(MEM_CLUSTER, list, sizeof *list);
}

void defs_add(struct defs *list, struct def *d)
{
    if (list->count == list->capacity) {
        size_t bytes = list->capacity * sizeof(struct def *);
        list->at = mem_resize(MEM_CLUSTER, list->at, bytes, 2 * bytes);
        list->capacity *= 2;
    }
    list->at[list->count++] = d;
    list->bytes += d->value.len;
}

static int compare_keys(const struct def *a, const struct def *b)
{
    return a == b ? 0 : bytes_compare(key_bytes(&a->key), key_bytes(&b->key));
}

static int compare_defs(const void *one, const void *other)
{
    const struct def *a = *(struct def *const *)one, *b = *(struct def *const *)other;
    int order = compare_keys(a, b);
    return order != 0 ? order : (a->order > b->order) - (a->order < b->order);
}

void defs_seal(struct defs *list)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < list->count; i++)
        list->at[i]->order = i;
    qsort(list->at, list->count, sizeof(struct def *), compare_defs);
    for (uint32_t i = 0; i < list->count; i++) {
        if (i + 1 == list->count || compare_keys(list->at[i], list->at[i + 1]) != 0) {
            list->at[kept++] = list->at[i];
            continue;
        }
        list->bytes -= list->at[i]->value.len;
        def_release(list->at[i]);
    }
    list->count = kept;
}

/* Returns the first index whose key, truncated to the length of `prefix`, is at least `prefix`.
 * With `beyond`, it must be greater than `prefix`. */
static uint32_t place_of(const struct defs *list, struct bytes prefix, bool beyond)
{
    uint32_t low = 0, high = list->count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        struct bytes key = key_bytes(&list->at[middle]->key);
        if (key.len > prefix.len) key.len = prefix.len;
        if (bytes_compare(key, prefix) < (int)beyond)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct def_range defs_under(const struct defs *list, struct bytes prefix)
{
    return (struct def_range){list->at + place_of(list, prefix, false),
                              list->at + place_of(list, prefix, true)};
}

struct def_range defs_of(const struct defs *list, enum def_kind kind)
{
    uint8_t letter = (uint8_t)kind;
    return defs_under(list, bytes_view(&letter, 1));
}

const struct def *defs_find(const struct defs *list, struct def_key key)
{
    uint32_t at = place_of(list, key_bytes(&key), false);
    bool found = at < list->count && bytes_equal(key_bytes(&list->at[at]->key), key_bytes(&key));
    return found ? list->at[at] : NULL;
}

bool defs_next_difference(struct def_range *a, struct def_range *b, const struct def **a_out,
                          const struct def **b_out)
{
    while (a->at < a->end || b->at < b->end) {
        int order = a->at == a->end ? 1 : b->at == b->end ? -1 : compare_keys(*a->at, *b->at);
        *a_out = order <= 0 ? *a->at++ : NULL;
        *b_out = order >= 0 ? *b->at++ : NULL;
        if (!def_same(*a_out, *b_out)) return true;
    }
    return false;
}

/* ---- Sets of words, such as dictionaries, which are stored in buckets. */

struct member {
    uint32_t bucket;
    struct bytes text;
};

static int compare_members(const void *one, const void *other)
{
    const struct member *a = one, *b = other;
    return a->bucket != b->bucket ? (int)a->bucket - (int)b->bucket
                                  : bytes_compare(a->text, b->text);
}

bool def_set_has(const struct def *bucket, struct bytes member)
{
    return bucket != NULL && bucket->count > 1 &&
           bsearch(&member, bucket->words + 1, bucket->count - 1, sizeof member, bytes_order);
}

/* Appends the words of the bucket `old` with the sorted members from m to end added or removed.
 * Returns how many were actually added or removed. */
static uint32_t merge_bucket(struct buf *words, const struct def *old, const struct member *m,
                             const struct member *end, bool adds)
{
    uint32_t at = 1, count = old != NULL ? old->count : 0, changed = 0;
    for (; m < end; m++) {
        if (m + 1 < end && bytes_equal(m->text, m[1].text)) continue;
        for (; at < count && bytes_compare(old->words[at], m->text) < 0; at++)
            buf_add(words, &old->words[at], sizeof(struct bytes));
        bool had = at < count && bytes_equal(old->words[at], m->text);
        at += had;
        changed += had != adds;
        if (adds) buf_add(words, &m->text, sizeof m->text);
    }
    for (; at < count; at++)
        buf_add(words, &old->words[at], sizeof(struct bytes));
    return changed;
}

uint32_t defs_change_set(struct defs *out, const struct defs *base, enum def_kind kind,
                         struct bytes name, const struct bytes *members, uint32_t count, bool adds)
{
    struct member *all = mem_alloc(MEM_CLUSTER, (count + 1) * sizeof *all);
    struct buf words = {.tag = MEM_CLUSTER};
    const struct def_key set = def_key(kind, name);
    uint32_t changed = 0;
    for (uint32_t i = 0; i < count; i++)
        all[i] = (struct member){
            (uint32_t)(crc64(0, members[i].data, members[i].len) % DEF_BUCKETS), members[i]};
    qsort(all, count, sizeof *all, compare_members);
    for (const struct member *m = all, *end = all; m < all + count; m = end) {
        while (end < all + count && end->bucket == m->bucket)
            end++;
        struct def_key key = set;
        key.text[key.len++] = (char)('0' + m->bucket);
        words.len = 0;
        buf_add(&words, &name, sizeof name);
        uint32_t here =
            merge_bucket(&words, base != NULL ? defs_find(base, key) : NULL, m, end, adds);
        uint32_t n = (uint32_t)(words.len / sizeof name);
        if (here > 0) defs_add(out, def_new(key, (const void *)words.data, n > 1 ? n : 0));
        changed += here;
    }
    buf_free(&words);
    mem_free(MEM_CLUSTER, all, (count + 1) * sizeof *all);
    return changed;
}
