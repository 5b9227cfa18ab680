/* engines/search/field/tags.c: each tag with the set of its documents, in the order of their bytes. */
#include <string.h>

#include "engines/search/field/docset.h"
#include "engines/search/field/field.h"
#include "shard/base/buf.h"
#include "shard/ds/bptree.h"

#define FREED_AT_ONCE 512u

struct tag {
    struct docset docs;
    uint32_t len;
    uint8_t name[];
};

struct tags {
    struct tags_opts opts;
    struct bptree tree;        /* all of one score, so by name */
    uint64_t bytes;            /* of tags and their sets */
    struct buf folded;         /* the value at hand, in lower case */
    uint64_t changes;          /* how often a tag came or went */
    uint64_t freed, all_freed; /* at its end: tags so far, and in all */
};

static struct bytes name_of(const void *item)
{
    const struct tag *t = item;
    return bytes_view(t->name, t->len);
}

struct tags *tags_new(const struct tags_opts *opts)
{
    struct tags *t = mem_zalloc(MEM_ENGINE, sizeof *t);
    t->opts = *opts;
    bptree_init(&t->tree);
    buf_init(&t->folded, MEM_ENGINE);
    return t;
}

static void free_tag(struct tags *t, struct tag *tag)
{
    t->bytes -= sizeof *tag + tag->len;
    t->changes++;
    docset_free(&tag->docs);
    mem_free(MEM_ENGINE, tag, sizeof *tag + tag->len);
}

bool tags_free_some(struct tags *t)
{
    struct bptree_cursor c;
    double score;
    void *item;
    if (t->freed < t->all_freed || t->all_freed == 0) {
        t->all_freed = t->tree.count;
        bptree_seek(&t->tree, t->freed, 1, &c);
        for (uint32_t i = 0; i < FREED_AT_ONCE && bptree_next(&c, 1, &score, &item);
             i++, t->freed++)
            free_tag(t, item);
        if (t->freed > 0) return true;
    }
    if (!bptree_free_slice(&t->tree, FREED_AT_ONCE)) return true;
    buf_free(&t->folded);
    mem_free(MEM_ENGINE, t, sizeof *t);
    return false;
}

/* ---- one tag */

/* The first at or behind that name. */
static struct bptree_cursor seek(const struct tags *t, struct bytes name)
{
    struct bptree_cursor c;
    bptree_seek(&t->tree, bptree_count_keys(&t->tree, name, false, name_of), 1, &c);
    return c;
}

static struct tag *find(const struct tags *t, struct bytes name)
{
    struct bptree_cursor c = seek(t, name);
    double score;
    void *item;
    return bptree_next(&c, 1, &score, &item) && bytes_equal(name_of(item), name) ? item : NULL;
}

static struct tag *make(struct tags *t, struct bytes name)
{
    struct tag *tag = mem_zalloc(MEM_ENGINE, sizeof *tag + name.len);
    tag->len = (uint32_t)name.len;
    if (name.len > 0) memcpy(tag->name, name.data, name.len);
    if (!bptree_try_insert(&t->tree, 0, tag, name_of)) mem_die(sizeof *tag);
    t->bytes += sizeof *tag + name.len;
    t->changes++;
    return tag;
}

/* ---- the tags of a value */

static bool is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

static struct bytes trim(struct bytes v)
{
    while (v.len > 0 && is_space(v.data[0])) {
        v.data++;
        v.len--;
    }
    while (v.len > 0 && is_space(v.data[v.len - 1]))
        v.len--;
    return v;
}

/* Good until the next call. */
static struct bytes fold(struct tags *t, struct bytes v)
{
    if (t->opts.fold == NULL || v.len == 0) return v;
    t->folded.len = 0;
    t->opts.fold(v, &t->folded);
    return buf_bytes(&t->folded);
}

bool tags_split(struct bytes *rest, char separator, struct bytes *tag)
{
    while (rest->len > 0) {
        const uint8_t *end = memchr(rest->data, separator, rest->len);
        size_t len = end == NULL ? rest->len : (size_t)(end - rest->data);
        *tag = trim(bytes_view(rest->data, len));
        len += end != NULL;
        *rest = bytes_view(rest->data + len, rest->len - len);
        if (tag->len > 0) return true;
    }
    return false;
}

static void each_of(struct tags *t, uint32_t doc, struct bytes value,
                    void (*each)(struct tags *t, uint32_t doc, struct bytes tag))
{
    struct bytes rest = fold(t, value);
    if (trim(rest).len == 0 && t->opts.keeps_empty) each(t, doc, BYTES_LIT(""));
    for (struct bytes tag; tags_split(&rest, t->opts.separator, &tag);)
        each(t, doc, tag);
}

static void put_one(struct tags *t, uint32_t doc, struct bytes name)
{
    struct tag *tag = find(t, name);
    if (tag == NULL) tag = make(t, name);
    t->bytes -= tag->docs.bytes;
    docset_add(&tag->docs, doc);
    t->bytes += tag->docs.bytes;
}

static void remove_one(struct tags *t, uint32_t doc, struct bytes name)
{
    struct tag *tag = find(t, name);
    if (tag == NULL) return; /* it was there twice */
    t->bytes -= tag->docs.bytes;
    docset_remove(&tag->docs, doc);
    t->bytes += tag->docs.bytes;
    if (tag->docs.docs > 0) return;
    bptree_remove(&t->tree, 0, tag, name_of);
    free_tag(t, tag);
}

void tags_put(struct tags *t, uint32_t doc, struct bytes value)
{
    each_of(t, doc, value, put_one);
}

void tags_remove(struct tags *t, uint32_t doc, struct bytes was)
{
    each_of(t, doc, was, remove_one);
}

void tags_each(const struct tags *t, bool (*each)(void *ctx, struct bytes tag, uint64_t docs),
               void *ctx)
{
    struct bptree_cursor c;
    double score;
    void *item;
    bptree_seek(&t->tree, 0, 1, &c);
    while (bptree_next(&c, 1, &score, &item))
        if (!each(ctx, name_of(item), ((const struct tag *)item)->docs.docs)) return;
}

uint64_t tags_count(const struct tags *t)
{
    return t->tree.count;
}

uint64_t tags_bytes(const struct tags *t)
{
    return sizeof *t + t->bytes + t->tree.bytes;
}

/* ---- parts of queries: the documents of one tag or of many */

struct tags_part {
    struct part part;
    struct tags *tags;
    enum tags_how how;
    struct buf want;
    uint64_t changes; /* of the tags when the sets were found */
    const struct docset **sets;
    uint32_t count, cap;
};

static void find_sets(struct tags_part *p);

/* Between two windows tags may have come and gone. */
static struct tags_part *as_it_is(const struct part *part)
{
    struct tags_part *p = (struct tags_part *)(uintptr_t)part;
    if (p->changes != p->tags->changes) find_sets(p);
    return p;
}

static void look(struct part *part, struct doc_window *w)
{
    const struct tags_part *p = as_it_is(part);
    for (uint32_t i = 0; i < p->count; i++)
        docset_look(p->sets[i], w);
}

static uint32_t next(struct part *part, uint32_t base)
{
    const struct tags_part *p = as_it_is(part);
    uint32_t first = NO_DOC;
    for (uint32_t i = 0; i < p->count && first > base; i++) {
        uint32_t one = docset_next(p->sets[i], base);
        if (one < first) first = one;
    }
    return first;
}

static uint64_t estimate(const struct part *part)
{
    const struct tags_part *p = as_it_is(part);
    uint64_t sum = 0;
    for (uint32_t i = 0; i < p->count; i++)
        sum += p->sets[i]->docs;
    return sum;
}

static void part_free(struct part *part)
{
    struct tags_part *p = (struct tags_part *)part;
    buf_free(&p->want);
    mem_free(MEM_ENGINE, p->sets, p->cap * sizeof *p->sets);
    mem_free(MEM_ENGINE, p, sizeof *p);
}

static void add_set(struct tags_part *p, const struct docset *set)
{
    if (p->count == p->cap) {
        uint32_t cap = p->cap == 0 ? 1 : p->cap * 2;
        p->sets = mem_resize(MEM_ENGINE, p->sets, p->cap * sizeof *p->sets, cap * sizeof *p->sets);
        p->cap = cap;
    }
    p->sets[p->count++] = set;
}

/* `*` stands for any bytes, `?` for one character. Goes back to the last star only. */
static bool is_like(struct bytes pattern, struct bytes text)
{
    size_t p = 0, t = 0, star = SIZE_MAX, from = 0;
    while (t < text.len) {
        if (p < pattern.len && pattern.data[p] == '*') {
            star = p++;
            from = t;
        } else if (p < pattern.len && (pattern.data[p] == '?' || pattern.data[p] == text.data[t])) {
            bool is_any = pattern.data[p++] == '?';
            for (t++; is_any && t < text.len && (text.data[t] & 0xc0) == 0x80;)
                t++;
        } else if (star != SIZE_MAX) {
            p = star + 1;
            t = ++from;
        } else {
            return false;
        }
    }
    while (p < pattern.len && pattern.data[p] == '*')
        p++;
    return p == pattern.len;
}

static bool fits(enum tags_how how, struct bytes want, struct bytes name)
{
    if (want.len == 0) return how != TAGS_EXACT || name.len == 0;
    switch (how) {
    case TAGS_EXACT:
        return bytes_equal(want, name);
    case TAGS_PREFIX:
        return name.len >= want.len && memcmp(name.data, want.data, want.len) == 0;
    case TAGS_SUFFIX:
        return name.len >= want.len &&
               memcmp(name.data + name.len - want.len, want.data, want.len) == 0;
    case TAGS_INFIX:
        return memmem(name.data, name.len, want.data, want.len) != NULL;
    case TAGS_WILDCARD:
        return is_like(want, name);
    }
    return false;
}

/* All of them: a pattern that many tags fit finds all that they find. */
static void find_sets(struct tags_part *p)
{
    bool ordered = p->how == TAGS_EXACT || p->how == TAGS_PREFIX;
    struct bytes want = buf_bytes(&p->want);
    struct bptree_cursor c = seek(p->tags, ordered ? want : BYTES_LIT(""));
    double score;
    void *item;
    p->changes = p->tags->changes;
    p->count = 0;
    while (bptree_next(&c, 1, &score, &item)) {
        if (fits(p->how, want, name_of(item)))
            add_set(p, &((const struct tag *)item)->docs);
        else if (ordered)
            return;
        if (p->how == TAGS_EXACT) return;
    }
}

struct part *tags_part(struct tags *t, enum tags_how how, struct bytes tag)
{
    static const struct part_ops ops = {look, next, estimate, part_free};
    struct tags_part *p = mem_zalloc(MEM_ENGINE, sizeof *p);
    p->part.ops = &ops;
    p->tags = t;
    p->how = how;
    buf_init(&p->want, MEM_ENGINE);
    buf_add_bytes(&p->want, fold(t, tag));
    find_sets(p);
    return &p->part;
}
