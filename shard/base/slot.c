/* shard/base/slot.c: computes a key's slot by Redis Cluster's rule: if the text between the first
 * '{' and the next '}' is not empty, only that text is hashed. Tag rules can make a key's prefix
 * its hash tag in the same way. */
#include "shard/base/slot.h"

#include <pthread.h>
#include <stdatomic.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/kinship.h"

static_assert((SLOT_COUNT & (SLOT_COUNT - 1)) == 0, "slots are taken by mask");

/* A quick test that returns false only if the key has no '{'. Most keys have none and are short, so
 * 8 or 16 bytes are tested at a time, and the last load overlaps the one before. */
static bool may_have_tag(struct bytes key)
{
    const uint64_t ones = UINT64_C(0x0101010101010101), open = ones * '{';
    uint64_t seen = 0;
    if (key.len < 8 || key.len > 64) return key.len != 0;
#ifdef __SSE2__
    if (key.len >= 16) {
        const uint8_t *last = key.data + key.len - 16;
        __m128i wanted = _mm_set1_epi8('{');
        __m128i any = _mm_cmpeq_epi8(_mm_loadu_si128((const void *)last), wanted);
        for (const uint8_t *from = key.data; from < last; from += 16)
            any = _mm_or_si128(any, _mm_cmpeq_epi8(_mm_loadu_si128((const void *)from), wanted));
        return _mm_movemask_epi8(any) != 0;
    }
#endif
    for (size_t at = 0; at < key.len; at += 8) {
        uint64_t v;
        memcpy(&v, key.data + (at + 8 <= key.len ? at : key.len - 8), sizeof v);
        v ^= open;
        seen |= (v - ones) & ~v;
    }
    return (seen & ones << 7) != 0;
}

__attribute__((noinline)) static struct bytes hashed_part(struct bytes key)
{
    const uint8_t *open = memchr(key.data, '{', key.len);
    if (open == NULL) return key;
    const uint8_t *tag = open + 1, *close = memchr(tag, '}', (size_t)(key.data + key.len - tag));
    return close != NULL && close != tag ? bytes_view(tag, (size_t)(close - tag)) : key;
}

/* ---- Tag rules. */

/* The last few sets of tag rules are kept, because other threads may still be reading an earlier
 * one. */
static struct tag_rules recent[4];
static pthread_mutex_t recent_lock = PTHREAD_MUTEX_INITIALIZER;
static struct tag_rules no_rules, base_rules;
/* The current tag rules. It is NULL until any thread has had some, which keeps slot_of_key() short. */
static const struct tag_rules *_Atomic in_force;
static _Thread_local struct tag_rules *own_rules;

struct bytes tag_rules_next(struct bytes *text)
{
    const uint8_t *space = text->len > 0 ? memchr(text->data, ' ', text->len) : NULL;
    struct bytes rule =
        bytes_view(text->data, space != NULL ? (size_t)(space - text->data) : text->len);
    *text = space != NULL ? bytes_view(space + 1, text->len - rule.len - 1) : BYTES_LIT("");
    return rule;
}

bool tag_rules_has(const struct tag_rules *r, struct bytes rule)
{
    for (struct bytes rest = tag_rules_text(r); rest.len > 0;)
        if (bytes_equal(tag_rules_next(&rest), rule)) return true;
    return false;
}

static bool is_rule(struct bytes rule)
{
    if (rule_split(rule, &(struct bytes){0}) >= 0) return true;
    for (size_t i = 0; i < rule.len; i++) {
        uint8_t ch = rule.data[i];
        if (ch <= ' ' || ch == 127 || ch == '{' || ch == '}') return false;
        if (ch == '*' && (i == 0 || i + 1 == rule.len || rule.data[i + 1] == '*')) return false;
    }
    return rule.len > 0 && rule.len <= RULE_BYTES_MAX;
}

static bool append(struct tag_rules *r, struct bytes rule)
{
    if (rule.len + r->len + (r->len > 0) > sizeof r->text) return false;
    if (r->len > 0) r->text[r->len++] = ' ';
    memcpy(r->text + r->len, rule.data, rule.len);
    r->len = (uint16_t)(r->len + rule.len);
    uint8_t initial = rule.data[rule.data[0] == '{'];
    r->initials[initial / 8] |= (uint8_t)(1u << initial % 8);
    return true;
}

bool tag_rules_change(struct tag_rules *r, struct bytes rule, bool adds)
{
    if (!is_rule(rule)) return false;
    if (adds) return tag_rules_has(r, rule) || append(r, rule);
    struct tag_rules kept = {0};
    for (struct bytes rest = tag_rules_text(r); rest.len > 0;) {
        struct bytes other = tag_rules_next(&rest);
        if (!bytes_equal(other, rule)) (void)append(&kept, other);
    }
    *r = kept;
    return true;
}

bool tag_rules_parse(struct bytes text, struct tag_rules *out)
{
    out->len = 0;
    memset(out->initials, 0, sizeof out->initials);
    while (text.len > 0) {
        struct bytes rule = tag_rules_next(&text);
        if (rule.len > 0 && !tag_rules_change(out, rule, true)) return false;
    }
    return true;
}

/* A rule such as {name}: matches name:, and makes only the name the hash tag. */
static size_t match_braces(struct bytes rule, struct bytes key)
{
    struct bytes tag = {0};
    if (rule.data[1] != key.data[0]) return 0;
    int last = rule_split(rule, &tag);
    bool matches = key.len > tag.len && key.data[tag.len] == last &&
                   bytes_equal(tag, bytes_view(key.data, tag.len));
    return matches ? tag.len : 0;
}

/* Returns the length of the hash tag that the rule gives to the key, or 0. */
static size_t match(struct bytes rule, struct bytes key)
{
    size_t at = 0;
    if (rule.data[0] == '{') return match_braces(rule, key);
    for (size_t i = 0; i < rule.len; i++, at++) {
        if (at == key.len) return 0;
        if (rule.data[i] != '*') {
            if (rule.data[i] != key.data[at]) return 0;
            continue;
        }
        const uint8_t *end = memchr(key.data + at, rule.data[++i], key.len - at);
        if (end == NULL) return 0;
        at = (size_t)(end - key.data);
    }
    return at;
}

size_t tag_rules_match(const struct tag_rules *r, struct bytes key)
{
    size_t len = 0;
    if (key.len == 0 || !(r->initials[key.data[0] / 8] >> key.data[0] % 8 & 1)) return 0;
    for (struct bytes rest = tag_rules_text(r); rest.len > 0 && len == 0;)
        len = match(tag_rules_next(&rest), key);
    return len > 0 && !slot_has_tag(key) ? len : 0;
}

const struct tag_rules *slot_rules(void)
{
    const struct tag_rules *r = atomic_load_explicit(&in_force, memory_order_acquire);
    return r == NULL ? &no_rules : own_rules != NULL ? own_rules : r;
}

void slot_set_rules(const struct tag_rules *r)
{
    static uint32_t changes;
    (void)pthread_mutex_lock(&recent_lock);
    if (own_rules != NULL) {
        *own_rules = *r;
        if (in_force == NULL && r->len > 0) in_force = &no_rules;
    } else if (!tag_rules_equal(r, slot_rules())) {
        struct tag_rules *copy = &recent[changes++ % COUNT_OF(recent)];
        *copy = *r;
        in_force = copy;
    }
    (void)pthread_mutex_unlock(&recent_lock);
}

const struct tag_rules *slot_base_rules(void)
{
    return &base_rules;
}

void slot_set_base_rules(const struct tag_rules *r)
{
    base_rules = *r;
    slot_set_rules(r);
}

void slot_use_own_rules(struct tag_rules *own)
{
    own_rules = own;
}

bool slot_is_ruled(struct bytes key)
{
    return tag_rules_match(slot_rules(), key) > 0;
}

/* ---- Slots. */

static inline uint16_t plain_slot(struct bytes key)
{
    if (unlikely(may_have_tag(key))) key = hashed_part(key);
    return crc16(key.data, key.len) & (SLOT_COUNT - 1);
}

__attribute__((noinline)) uint16_t slot_by_rules(const struct tag_rules *r, struct bytes key)
{
    size_t len = tag_rules_match(r, key);
    return len > 0 ? crc16(key.data, len) & (SLOT_COUNT - 1) : plain_slot(key);
}

__attribute__((noinline)) static uint16_t slot_by_current_rules(struct bytes key)
{
    return slot_by_rules(slot_rules(), key);
}

uint16_t slot_of_key(struct bytes key)
{
    bool has_rules = atomic_load_explicit(&in_force, memory_order_relaxed) != NULL;
    return unlikely(has_rules) ? slot_by_current_rules(key) : plain_slot(key);
}

bool slot_has_tag(struct bytes prefix)
{
    return prefix.len > 0 && hashed_part(prefix).len < prefix.len;
}

bool slot_of_pattern(struct bytes pattern, uint16_t *out)
{
    size_t literal = 0;
    while (literal < pattern.len && strchr("*?[\\", pattern.data[literal]) == NULL)
        literal++;
    pattern.len = literal;
    if (literal == 0 || !slot_has_tag(pattern)) return false;
    *out = slot_of_key(pattern);
    return true;
}
