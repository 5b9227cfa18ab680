/* engines/search/field/tags.c: the index of a TAG field: the tags in byte order, each with the set
 * of its documents. */
#include <ctype.h>
#include <string.h>

#include "engines/search/field/docset.h"
#include "engines/search/field/field.h"
#include "engines/search/field/gathered.h"
#include "engines/search/field/lap.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"
#include "shard/base/hash.h"
#include "shard/base/memory/allowance.h"
#include "shard/ds/bptree.h"
#include "shard/ds/compact.h"
#include "shard/ds/table.h"

#define FREED_AT_ONCE 512u
/* The work of one step of a pattern's scan, counted in tags and in chunks of their document
 * sets. */
#define GATHERED_AT_ONCE 512u

struct tag {
    struct docset docs;
    uint32_t len;
    uint8_t name[];
};

struct tags {
    struct tags_opts opts;
    /* The tags by name. The tree's sort key is the name's first bytes, so most comparisons need not
     * load the tag. */
    struct bptree tree;
    struct table by_name;
    uint64_t bytes; /* The memory of tags and their sets. */
    uint64_t name_bytes;
    struct buf folded; /* The current value, in lower case. */
    uint64_t changes;  /* Counts how often a tag was added, moved or removed. */
    /* The patterns of running queries, which are notified of each change. */
    struct tags_pattern *patterns;
};

struct tags_pattern {
    struct leaf part;
    struct tags_pattern *next;
    struct tags *tags;
    enum tags_how how;
    struct buf want, from; /* `from` is the tag at which the scan resumes. */
    bool is_gathered;
    struct gathered found;
    uint64_t docs, counted_bytes;
};

static bool fits(enum tags_how how, struct bytes want, struct bytes name);

static struct bytes name_of(const void *item)
{
    const struct tag *t = item;
    return bytes_view(t->name, t->len);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(name_of(item));
}

/* Returns the name's first six bytes, which a double holds exactly. */
static double score_of(struct bytes name)
{
    uint64_t start = 0;
    for (size_t i = 0; i < 6; i++)
        start = start << 8 | (i < name.len ? name.data[i] : 0u);
    return (double)start;
}

struct tags *tags_new(const struct tags_opts *opts)
{
    struct tags *t = mem_zalloc(MEM_ENGINE, sizeof *t);
    t->opts = *opts;
    bptree_init(&t->tree);
    buf_init(&t->folded, MEM_ENGINE);
    return t;
}

static void free_tag(void *tags, void *item)
{
    struct tags *t = tags;
    struct tag *tag = item;
    t->bytes -= mem_good_size(sizeof *tag + tag->len);
    t->name_bytes -= tag->len;
    t->changes++;
    docset_free(&tag->docs);
    mem_free(MEM_ENGINE, tag, sizeof *tag + tag->len);
}

bool tags_free_some(struct tags *t)
{
    if (table_drain(&t->by_name, FREED_AT_ONCE, free_tag, t)) return true;
    if (!bptree_free_slice(&t->tree, FREED_AT_ONCE)) return true;
    buf_free(&t->folded);
    mem_free(MEM_ENGINE, t, sizeof *t);
    return false;
}

/* ---- Finding or creating one tag. */

/* Returns a cursor at the first tag at or after that name. */
static struct bptree_cursor seek(const struct tags *t, struct bytes name)
{
    struct bptree_cursor c;
    uint64_t from = bptree_count_scores(&t->tree, score_of(name), false);
    uint64_t to = bptree_count_scores(&t->tree, score_of(name), true);
    while (from < to) {
        uint64_t middle = from + (to - from) / 2;
        double score;
        void *item;
        bptree_seek(&t->tree, middle, 1, &c);
        if (bptree_next(&c, 1, &score, &item) && bytes_compare(name_of(item), name) < 0)
            from = middle + 1;
        else
            to = middle;
    }
    bptree_seek(&t->tree, from, 1, &c);
    return c;
}

static struct tag *find(const struct tags *t, struct bytes name)
{
    return table_find(&t->by_name, hash_bytes(name), name, name_of, NULL);
}

static struct tag *make(struct tags *t, struct bytes name)
{
    struct tag *tag = mem_zalloc(MEM_ENGINE, sizeof *tag + name.len);
    tag->len = (uint32_t)name.len;
    if (name.len > 0) memcpy(tag->name, name.data, name.len);
    if (!bptree_try_insert(&t->tree, score_of(name), tag, name_of) ||
        !table_insert(&t->by_name, hash_bytes(name), tag, hash_of, NULL))
        mem_die(sizeof *tag);
    t->bytes += mem_good_size(sizeof *tag + name.len);
    t->name_bytes += name.len;
    t->changes++;
    return tag;
}

/* ---- Splitting a field's value into tags */

static struct bytes trim(struct bytes v)
{
    while (v.len > 0 && byte_is_space(v.data[0])) {
        v.data++;
        v.len--;
    }
    while (v.len > 0 && byte_is_space(v.data[v.len - 1]))
        v.len--;
    return v;
}

/* Folds the case of `v`. The result may be in `room`. */
static struct bytes fold(const struct tags *t, struct bytes v, struct buf *room)
{
    if (t->opts.fold == NULL || v.len == 0) return v;
    room->len = 0;
    t->opts.fold(v, room);
    return buf_bytes(room);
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

#define KEPT_FOLDED_BYTES 1024u
#define PART_BYTES (64u << 10)
#define PART_COPIES 3u /* A part is folded in a buffer that doubles, and its tags are stored. */

/* Cuts a long value after a separator, unless folding could change that. */
static struct bytes take_part(struct bytes *value, char separator)
{
    struct bytes part = *value;
    bool may_cut = part.len > PART_BYTES && isascii(separator) && !isalpha(separator);
    const uint8_t *end =
        may_cut ? memchr(part.data + PART_BYTES, separator, part.len - PART_BYTES) : NULL;
    if (end != NULL) part.len = (size_t)(end + 1 - part.data);
    *value = bytes_view(value->data + part.len, value->len - part.len);
    return part;
}

static void each_of(struct tags *t, uint32_t doc, struct bytes value,
                    void (*each)(struct tags *t, uint32_t doc, struct bytes tag))
{
    if (trim(value).len == 0 && t->opts.keeps_empty) each(t, doc, BYTES_LIT(""));
    while (value.len > 0) {
        struct bytes part = take_part(&value, t->opts.separator);
        if (!allowance_has_copies(PART_COPIES, part.len)) break;
        struct bytes rest = fold(t, part, &t->folded);
        for (struct bytes tag; tags_split(&rest, t->opts.separator, &tag) && !allowance_is_spent();)
            each(t, doc, tag);
    }
    if (t->folded.cap > KEPT_FOLDED_BYTES) buf_free(&t->folded);
}

static void put_one(struct tags *t, uint32_t doc, struct bytes name)
{
    struct tag *tag = find(t, name);
    if (tag == NULL) tag = make(t, name);
    t->bytes -= tag->docs.bytes;
    docset_add(&tag->docs, doc);
    t->bytes += tag->docs.bytes;
    for (struct tags_pattern *p = t->patterns; p != NULL; p = p->next)
        if (fits(p->how, buf_bytes(&p->want), name)) gathered_add(&p->found, doc);
}

static void remove_one(struct tags *t, uint32_t doc, struct bytes name)
{
    struct table_pos pos;
    struct tag *tag = table_find(&t->by_name, hash_bytes(name), name, name_of, &pos);
    if (tag == NULL) return; /* The value had this tag twice. */
    t->bytes -= tag->docs.bytes;
    docset_remove(&tag->docs, doc);
    t->bytes += tag->docs.bytes;
    if (tag->docs.docs > 0) return;
    bptree_remove(&t->tree, score_of(name), tag, name_of);
    table_remove(&t->by_name, &pos, hash_of);
    free_tag(t, tag);
}

void tags_put(struct tags *t, uint32_t doc, struct bytes value)
{
    each_of(t, doc, value, put_one);
}

void tags_remove(struct tags *t, uint32_t doc, struct bytes was)
{
    each_of(t, doc, was, remove_one);
    for (struct tags_pattern *p = t->patterns; p != NULL; p = p->next)
        gathered_remove(&p->found, doc);
}

void tags_each(const struct tags *t, struct bytes from, bool (*each)(void *ctx, struct bytes tag),
               void *ctx)
{
    struct bptree_cursor c = seek(t, from);
    double score;
    void *item;
    while (bptree_next(&c, 1, &score, &item))
        if (!each(ctx, name_of(item))) return;
}

uint64_t tags_count(const struct tags *t)
{
    return t->tree.count;
}

uint64_t tags_name_bytes(const struct tags *t)
{
    return t->name_bytes;
}

uint64_t tags_bytes(const struct tags *t)
{
    return sizeof *t + t->folded.cap + t->bytes + t->tree.bytes + table_bytes(&t->by_name);
}

/* ---- Compaction */

/* The tree finds a moved tag's entry by comparing names, while that entry still has the old address. */
static _Thread_local struct {
    const void *from, *to;
} last_move;

static struct bytes name_after_move(const void *item)
{
    return name_of(item == last_move.from ? last_move.to : item);
}

static void *move_tag(void *lap_step, void *item)
{
    struct lap_step *step = lap_step;
    struct tags *t = step->owner;
    struct tag *tag = item;
    docset_compact(&tag->docs, step);
    if (step->from == 0) tag = mem_move(tag, sizeof *tag + tag->len);
    if (tag == item) return tag;
    last_move.from = item;
    last_move.to = tag;
    double score = score_of(name_of(tag));
    bool moved = bptree_try_move(&t->tree, score, item, score, tag, name_after_move);
    assert(moved); /* The score is unchanged, so this cannot fail. */
    t->changes++;
    return tag;
}

bool tags_compact(struct tags *t, struct lap *lap)
{
    if (lap->stage == 0) return lap_continues(lap, lap_table(lap, &t->by_name, move_tag, t), 2);
    if (lap->at < t->tree.count) lap->at = (uint32_t)bptree_compact(&t->tree, lap->at);
    return lap->at < t->tree.count;
}

/* ---- The query node for one tag */

struct tag_leaf {
    struct leaf part;
    struct tags *tags;
    struct buf want;
    uint64_t changes; /* The value of tags->changes when `docs` was looked up. */
    const struct docset *docs;
};

static void find_docs(struct tag_leaf *p)
{
    static const struct docset none;
    const struct tag *tag = find(p->tags, buf_bytes(&p->want));
    p->docs = tag != NULL ? &tag->docs : &none;
    p->changes = p->tags->changes;
}

/* Returns the tag's documents. The tag may have been added or removed between two windows, so it is
 * looked up again after any change. */
static const struct docset *docs_of(const struct leaf *part)
{
    struct tag_leaf *p = (struct tag_leaf *)(uintptr_t)part;
    if (p->changes != p->tags->changes) find_docs(p);
    return p->docs;
}

static void tag_look(struct leaf *part, struct doc_window *w)
{
    docset_look(docs_of(part), w);
}

static uint32_t tag_next(struct leaf *part, uint32_t base)
{
    return docset_next(docs_of(part), base);
}

static uint64_t tag_estimate(const struct leaf *part)
{
    return docs_of(part)->docs;
}

static void tag_free(struct leaf *part)
{
    struct tag_leaf *p = (struct tag_leaf *)part;
    buf_free(&p->want);
    mem_free(MEM_EXEC, p, sizeof *p);
}

static struct leaf *tag_new(struct tags *t, struct bytes tag)
{
    static const struct part_ops ops = {
        .look = tag_look, .next = tag_next, .estimate = tag_estimate, .free = tag_free};
    struct tag_leaf *p = mem_alloc(MEM_EXEC, sizeof *p);
    *p = (struct tag_leaf){.part.ops = &ops, .tags = t, .want.tag = MEM_EXEC};
    buf_add_bytes(&p->want, tag);
    find_docs(p);
    return &p->part;
}

/* ---- The query node for a pattern. It collects the documents of all matching tags, in slices,
 * before the first window. */

/* Wildcard matching: `*` matches any bytes, `?` one character. It backtracks only to the last
 * `*`. */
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

static void gather(struct tags_pattern *p, const struct docset *docs)
{
    for (struct docset_chunk *c = docs->chunks; c < docs->chunks + docs->count; c++)
        docset_chunk_look(c, gathered_bits(&p->found, c->window * WINDOW_DOCS));
    p->docs += docs->docs;
}

/* Collects the documents of the next few matching tags. Returns true if there are more tags. */
static bool gather_some(struct tags_pattern *p)
{
    struct bptree_cursor c = seek(p->tags, buf_bytes(&p->from));
    double score;
    void *item;
    for (uint32_t work = 0; bptree_next(&c, 1, &score, &item); work++) {
        const struct tag *tag = item;
        if (work >= GATHERED_AT_ONCE) {
            p->from.len = 0;
            buf_add_bytes(&p->from, name_of(tag));
            return true;
        }
        if (fits(p->how, buf_bytes(&p->want), name_of(tag))) {
            gather(p, &tag->docs);
            work += tag->docs.count;
        } else if (p->how == TAGS_PREFIX) {
            return false;
        }
    }
    return false;
}

static bool pattern_prepare(struct leaf *part, uint64_t *bytes)
{
    struct tags_pattern *p = (struct tags_pattern *)part;
    p->is_gathered = p->is_gathered || !gather_some(p);
    *bytes += p->found.bytes - p->counted_bytes;
    p->counted_bytes = p->found.bytes;
    return !p->is_gathered;
}

static void pattern_look(struct leaf *part, struct doc_window *w)
{
    const struct tags_pattern *p = (const struct tags_pattern *)part;
    assert(p->is_gathered);
    gathered_look(&p->found, w);
}

static uint32_t pattern_next(struct leaf *part, uint32_t base)
{
    const struct tags_pattern *p = (const struct tags_pattern *)part;
    assert(p->is_gathered);
    return gathered_next(&p->found, base);
}

static uint64_t pattern_estimate(const struct leaf *part)
{
    return ((const struct tags_pattern *)part)->docs;
}

/* Rewinding needs no work: the collected set is kept up to date, and can be read at any window. */
static void pattern_rewind(struct leaf *part)
{
    (void)part;
}

static void pattern_free(struct leaf *part)
{
    struct tags_pattern *p = (struct tags_pattern *)part, **link = &p->tags->patterns;
    while (*link != p)
        link = &(*link)->next;
    *link = p->next;
    buf_free(&p->want);
    buf_free(&p->from);
    gathered_free(&p->found);
    mem_free(MEM_EXEC, p, sizeof *p);
}

static struct leaf *pattern_new(struct tags *t, enum tags_how how, struct bytes tag)
{
    static const struct part_ops ops = {.look = pattern_look,
                                        .next = pattern_next,
                                        .estimate = pattern_estimate,
                                        .free = pattern_free,
                                        .prepare = pattern_prepare,
                                        .rewind = pattern_rewind};
    struct tags_pattern *p = mem_alloc(MEM_EXEC, sizeof *p);
    *p = (struct tags_pattern){.part.ops = &ops, .next = t->patterns, .tags = t, .how = how};
    p->want = p->from = (struct buf){.tag = MEM_EXEC};
    buf_add_bytes(&p->want, tag);
    if (how == TAGS_PREFIX) buf_add_bytes(&p->from, tag);
    t->patterns = p;
    return &p->part;
}

struct leaf *tags_leaf(struct tags *t, enum tags_how how, struct bytes tag)
{
    struct buf room = {.tag = MEM_EXEC};
    tag = fold(t, tag, &room);
    struct leaf *leaf = how == TAGS_EXACT ? tag_new(t, tag) : pattern_new(t, how, tag);
    buf_free(&room);
    return leaf;
}
