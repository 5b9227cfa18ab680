/* shard/types/section.c: digests of values and of their sections (see section.h). Other nodes compare them, so
 * a change of what a section covers is a change of format. */
#include "shard/types/section.h"

#include "shard/base/xxh3.h"
#include "shard/ds/hll.h"
#include "shard/types/engine_value.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/value.h"
#include "shard/types/zset.h"

#define WHOLE_BYTES_MAX (64u << 10)
#define PART_WEIGHT (32u << 10)
#define ELEMENT_WEIGHT 32u /* Each element weighs this much, plus its bytes. */

bool value_is_large(const struct record *r)
{
    return value_bytes(r) > WHOLE_BYTES_MAX &&
           (record_is_full(r) || record_type(r) == VALUE_STRING);
}

static bool is_hll(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    return record_type(r) == VALUE_STRING && hll_is_one(str_view(r, tmp));
}

size_t value_digest_bytes(const struct record *r)
{
    return value_bytes(r) + (is_hll(r) ? HLL_REGISTERS : 0);
}

/* The bytes of a HyperLogLog depend on each node's hll-sparse-max-bytes, but its registers do not. */
uint64_t value_whole_digest(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    if (!is_hll(r)) return value_digest(r);
    uint8_t *registers = mem_zalloc(MEM_JOURNAL, HLL_REGISTERS);
    uint64_t digest = hll_merge(str_view(r, tmp), registers)
                          ? xxh3(bytes_view(registers, HLL_REGISTERS))
                          : value_digest(r);
    mem_free(MEM_JOURNAL, registers, HLL_REGISTERS);
    return digest;
}

void value_section_add(struct value_section *p, struct bytes content)
{
    p->digest = (p->digest ^ p->digest >> 29) * UINT64_C(0x9e3779b97f4a7c15) + xxh3(content);
    p->weight += ELEMENT_WEIGHT + content.len;
}

bool value_section_is_full(const struct value_section *p)
{
    return p->weight >= PART_WEIGHT;
}

/* ---- Hashes and sets. Each name has its length before it, in two bytes. */

struct naming {
    struct value_section *section;
    struct buf *names;
};

static void name_field(void *naming, struct bytes field, struct bytes value)
{
    struct naming *n = naming;
    n->section->weight += 2 * ELEMENT_WEIGHT + field.len + value.len;
    if (n->names->len + sizeof(uint16_t) + field.len > VALUE_SECTION_NAMES_BYTES_MAX) return;
    buf_add(n->names, &(uint16_t){(uint16_t)field.len}, sizeof(uint16_t));
    buf_add_bytes(n->names, field);
}

static void name_member(void *naming, struct bytes member)
{
    name_field(naming, member, BYTES_LIT(""));
}

bool value_section_name(const struct record *r, struct value_section *p, struct buf *names_out)
{
    struct naming n = {p, names_out};
    if (record_type(r) != VALUE_HASH && record_type(r) != VALUE_SET) return false;
    p->weight = 0;
    do {
        p->at[0] = record_type(r) == VALUE_HASH ? hash_scan(r, p->at[0], name_field, &n)
                                                : set_scan(r, p->at[0], name_member, &n);
        p->weight += ELEMENT_WEIGHT;
    } while (p->at[0] != 0 && !value_section_is_full(p));
    return p->at[0] != 0;
}

static bool add_named(const struct record *r, struct value_section *p)
{
    char tmp[NUM_I64_TEXT_MAX];
    uint16_t len;
    for (size_t at = 0; at + sizeof len <= p->names.len; at += len) {
        memcpy(&len, p->names.data + at, sizeof len);
        at += sizeof len;
        if (len > p->names.len - at) break;
        struct bytes name = bytes_view(p->names.data + at, len), value;
        bool is_hash = record_type(r) == VALUE_HASH;
        /* A member without a TTL counts 1, and a missing one 0. */
        value_section_add_number(p,
                                 (uint64_t)(is_hash ? hash_time(r, name) : set_time(r, name) + 2));
        if (is_hash && hash_get(r, name, tmp, &value)) value_section_add(p, value);
    }
    return false;
}

/* ---- Strings, lists and sorted sets. at[0] is an offset, an index or a rank. */

static bool add_string(const struct record *r, struct value_section *p)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes all = str_view(r, tmp);
    if (p->at[0] >= all.len) return false;
    size_t len = all.len - p->at[0] < PART_WEIGHT ? all.len - p->at[0] : PART_WEIGHT;
    value_section_add(p, bytes_view(all.data + p->at[0], len));
    p->at[0] += len;
    return p->at[0] < all.len;
}

static bool add_list(const struct record *r, struct value_section *p)
{
    struct list_iter it;
    struct bytes element;
    char tmp[NUM_I64_TEXT_MAX];
    if (p->at[0] >= list_len(r) || !list_iter_start(r, (int64_t)p->at[0], 1, &it)) return false;
    for (; !value_section_is_full(p) && list_iter_next(&it, tmp, &element); p->at[0]++)
        value_section_add(p, element);
    return p->at[0] < list_len(r);
}

static bool add_zset(const struct record *r, struct value_section *p)
{
    struct zset_iter it;
    struct bytes member;
    double score;
    char tmp[NUM_I64_TEXT_MAX];
    if (p->at[0] >= zset_len(r)) return false;
    zset_iter_start(r, p->at[0], 1, &it);
    for (; !value_section_is_full(p) && zset_iter_next(&it, tmp, &member, &score); p->at[0]++) {
        score += 0.0; /* This turns -0 into 0, as a packed set does. */
        value_section_add(p, member);
        value_section_add(p, bytes_view(&score, sizeof score));
    }
    return p->at[0] < zset_len(r);
}

/* ---- Streams. Section 0 has the entries, and each further one a group. */

enum stream_place { AT_SECTION, AT_MS, AT_SEQ, AT_CONSUMER };

static struct stream_id id_at(const struct value_section *p)
{
    return (struct stream_id){.ms = p->at[AT_MS], .seq = p->at[AT_SEQ]};
}

/* Adds the ID of the next element. Returns false instead if that must begin the next section. */
static bool add_id(struct value_section *p, struct stream_id id)
{
    p->at[AT_MS] = id.ms;
    p->at[AT_SEQ] = id.seq;
    if (value_section_is_full(p)) return false;
    value_section_add(p, bytes_view(&id, sizeof id));
    return true;
}

/* This function and the next return true at the end of their section. */
static bool add_entries(const struct stream *s, struct value_section *p)
{
    struct stream_iter it;
    struct bytes field, value;
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    stream_iter_start(s, id_at(p), STREAM_ID_MAX, false, &it);
    while (stream_iter_next(&it)) {
        if (!add_id(p, it.id)) return false;
        for (uint32_t i = 0; i < it.pairs; i++) {
            stream_iter_pair(&it, tmp_f, tmp_v, &field, &value);
            value_section_add(p, field);
            value_section_add(p, value);
        }
    }
    const struct stream_id head[] = {s->last, s->max_deleted, {s->added, s->groups.count}};
    value_section_add(p, bytes_view(head, sizeof head));
    return true;
}

static bool add_group(const struct stream_group *g, struct value_section *p)
{
    for (uint64_t *i = &p->at[AT_CONSUMER]; *i < g->consumers.count; ++*i) {
        if (value_section_is_full(p)) return false;
        value_section_add(p, stream_consumer_name(stream_names_at(&g->consumers, *i)));
    }
    for (struct idtree_cursor at = idtree_from(&g->pending, id_at(p)); at.leaf != NULL;
         idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        const uint64_t words[] = {(uint64_t)n->delivered_ms, n->deliveries};
        if (!add_id(p, n->id)) return false;
        value_section_add(p, stream_consumer_name(n->consumer));
        value_section_add(p, bytes_view(words, sizeof words));
    }
    const struct stream_id head[] = {g->last, {(uint64_t)g->read, g->consumers.count}};
    value_section_add(p, stream_group_name(g));
    value_section_add(p, bytes_view(head, sizeof head));
    return true;
}

static bool add_stream(const struct stream *s, struct value_section *p)
{
    for (uint64_t *section = &p->at[AT_SECTION]; *section <= s->groups.count; ++*section) {
        if (value_section_is_full(p) ||
            !(*section == 0 ? add_entries(s, p)
                            : add_group(stream_names_at(&s->groups, *section - 1), p)))
            return true;
        p->at[AT_MS] = p->at[AT_SEQ] = p->at[AT_CONSUMER] = 0;
    }
    return false;
}

/* ---- Any value. */

bool value_section_of_saved(const struct engine_value *v, struct value_section *p)
{
    struct engine_cursor cursor = {.frozen = false};
    struct buf effect = {.tag = MEM_EXEC};
    bool more = true;
    memcpy(cursor.at, p->at, sizeof cursor.at);
    for (; more && !value_section_is_full(p); effect.len = 0) {
        more = v->type->save((struct engine_value *)(uintptr_t)v, &cursor, &effect);
        value_section_add(p, buf_bytes(&effect));
    }
    memcpy(p->at, cursor.at, sizeof cursor.at);
    buf_free(&effect);
    return more;
}

bool value_section_digest(const struct record *r, struct value_section *p)
{
    p->digest = record_is_engine(r) ? 0 : value_len(r);
    p->weight = 0;
    switch ((unsigned)record_type(r)) {
    case VALUE_STRING:
        return add_string(r, p);
    case VALUE_LIST:
        return add_list(r, p);
    case VALUE_ZSET:
        return add_zset(r, p);
    case VALUE_STREAM:
        return add_stream(stream_of(r), p);
    case VALUE_SET:
    case VALUE_HASH:
        return add_named(r, p);
    default:
        return engine_value_of(r)->type->digest_section(engine_value_of(r), p);
    }
}
