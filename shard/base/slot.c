/* shard/base/slot.c: computes a key's slot by Redis Cluster's rule: if the text between the first
 * '{' and the next '}' is not empty, only that text is hashed. Tag rules then choose a part of
 * what would be hashed. */
#include "shard/base/slot.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/kinship.h"
#include "shard/base/scope.h"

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

static bool has_capture(struct bytes rule)
{
    return rule.len > 0 && memmem(rule.data, rule.len, "{*}", 3) != NULL;
}

/* A rule is stored after '}', or after "}REACH}". No legacy rule can begin like that. */
struct tag_rule tag_rules_take(struct bytes *text)
{
    const uint8_t *space = text->len > 0 ? memchr(text->data, ' ', text->len) : NULL;
    struct bytes word =
        bytes_view(text->data, space != NULL ? (size_t)(space - text->data) : text->len);
    *text = space != NULL ? bytes_view(space + 1, text->len - word.len - 1) : BYTES_LIT("");
    if (word.len == 0 || word.data[0] != '}') return (struct tag_rule){word, SLOT_COUNT, true};
    uint32_t reach = 0, at = 1;
    while (at < word.len && at <= 5 && word.data[at] >= '0' && word.data[at] <= '9')
        reach = reach * 10 + word.data[at++] - '0';
    bool is_partial = at < word.len && word.data[at] == '}';
    at = is_partial ? at + 1 : 1;
    return (struct tag_rule){bytes_view(word.data + at, word.len - at),
                             is_partial ? reach : SLOT_COUNT, false};
}

struct tag_rule tag_rules_find(const struct tag_rules *r, struct bytes text)
{
    for (struct bytes rest = tag_rules_text(r); rest.len > 0;) {
        struct tag_rule rule = tag_rules_take(&rest);
        if (bytes_equal(rule.text, text)) return rule;
    }
    return (struct tag_rule){.text = text};
}

static bool is_rule(struct bytes rule)
{
    if (rule_split(rule, &(struct bytes){0}) >= 0) return true;
    for (size_t i = 0, captures = 0; i < rule.len; i++) {
        uint8_t ch = rule.data[i];
        bool is_capture = bytes_begins(bytes_view(rule.data + i, rule.len - i), "{*}");
        if (is_capture ? captures++ > 0 : ch <= ' ' || ch == 127 || ch == '{' || ch == '}')
            return false;
        if (ch == '*' && (i == 0 || i + 1 == rule.len)) return false;
        i += is_capture ? 2 : 0;
        if ((is_capture || ch == '*') && i + 1 < rule.len && strchr("*{", rule.data[i + 1]) != NULL)
            return false;
    }
    return rule.len > 0 && rule.len <= RULE_BYTES_MAX;
}

static bool append(struct tag_rules *r, struct tag_rule rule)
{
    char mark[16] = "";
    if (rule.reach == 0) return true;
    if (!rule.is_legacy || has_capture(rule.text))
        (void)snprintf(mark, sizeof mark, rule.reach < SLOT_COUNT ? "}%u}" : "}", rule.reach);
    size_t mark_len = strlen(mark);
    if (mark_len + rule.text.len + r->len + (r->len > 0) > sizeof r->text) return false;
    if (r->len > 0) r->text[r->len++] = ' ';
    memcpy(mempcpy(r->text + r->len, mark, mark_len), rule.text.data, rule.text.len);
    r->len = (uint16_t)(r->len + mark_len + rule.text.len);
    uint8_t initial = rule.text.data[rule.text.data[0] == '{'];
    r->initials[initial / 8] |= (uint8_t)(1u << initial % 8);
    if (initial == '*') memset(r->initials, 0xff, sizeof r->initials);
    return true;
}

bool tag_rules_put(struct tag_rules *r, struct tag_rule rule)
{
    if (!is_rule(rule.text) || rule.reach > SLOT_COUNT) return false;
    if (!tag_rules_has(r, rule.text)) return append(r, rule);
    struct tag_rules next = {0};
    for (struct bytes rest = tag_rules_text(r); rest.len > 0;) {
        struct tag_rule other = tag_rules_take(&rest);
        if (!append(&next, bytes_equal(other.text, rule.text) ? rule : other)) return false;
    }
    *r = next;
    return true;
}

bool tag_rules_change(struct tag_rules *r, struct bytes text, bool adds)
{
    return tag_rules_put(r, (struct tag_rule){text, adds ? SLOT_COUNT : 0, true});
}

bool tag_rules_parse(struct bytes text, struct tag_rules *out)
{
    out->len = 0;
    memset(out->initials, 0, sizeof out->initials);
    while (text.len > 0) {
        struct tag_rule rule = tag_rules_take(&text);
        if ((rule.text.len > 0 || !rule.is_legacy) && !tag_rules_put(out, rule)) return false;
    }
    return true;
}

bool tag_rules_approach(struct tag_rules *r, const struct tag_rules *goal, uint32_t stride)
{
    const struct tag_rules from = *r;
    bool fits = true, has_new = false;
    for (uint32_t adds = 0; adds < 2; adds++)
        for (struct bytes rest = tag_rules_text(adds ? goal : &from); rest.len > 0;) {
            struct tag_rule to = tag_rules_find(goal, tag_rules_next(&rest));
            uint32_t now = tag_rules_find(&from, to.text).reach;
            if (now + stride < to.reach)
                to = (struct tag_rule){to.text, now + stride, false};
            else if (now > to.reach + stride)
                to = (struct tag_rule){to.text, now - stride, false};
            has_new |= now == 0;
            if (has_new) (void)tag_rules_change(r, to.text, false); /* It follows the new rule. */
            fits &= tag_rules_put(r, to);
        }
    return fits && !tag_rules_equal(r, &from);
}

/* A rule such as {name}: matches name:, and makes only the name the hash tag. */
static bool match_braces(struct tag_match *m, struct bytes name)
{
    if (m->rule.text.data[1] != name.data[0]) return false;
    int last = rule_split(m->rule.text, &m->tag);
    return name.len > m->tag.len && name.data[m->tag.len] == last && bytes_has_prefix(name, m->tag);
}

/* Returns the end of what a star matches from `at` on, or NULL. The rule goes on at `i`. */
static const uint8_t *end_of_star(struct tag_rule rule, size_t i, struct bytes name, size_t at)
{
    const uint8_t *last = name.data + name.len,
                  *end = memchr(name.data + at, i < rule.text.len ? rule.text.data[i] : ':',
                                name.len - at);
    if (i == rule.text.len) return end == NULL ? last : NULL;
    return end == NULL && !rule.is_legacy && i + 1 == rule.text.len ? last : end;
}

static bool match(struct tag_match *m, struct bytes name)
{
    const struct bytes rule = m->rule.text;
    size_t at = 0;
    if (rule.data[0] == '{' && rule.data[1] != '*') return match_braces(m, name);
    for (size_t i = 0; i < rule.len; i++, at++) {
        if (at >= name.len) return false;
        bool captures = rule.data[i] == '{';
        if (!captures && rule.data[i] != '*') {
            if (rule.data[i] != name.data[at]) return false;
            continue;
        }
        const uint8_t *end = end_of_star(m->rule, i += captures ? 3 : 1, name, at);
        if (end == NULL || (captures && end == name.data + at)) return false;
        if (captures) m->tag = bytes_view(name.data + at, (size_t)(end - name.data) - at);
        at = (size_t)(end - name.data);
    }
    if (m->tag.len > 0) return true;
    m->tag = bytes_view(name.data, at < name.len ? at : name.len);
    m->last = at > name.len ? rule.data[rule.len - 1] : 0;
    return true;
}

/* Moon chooses the slots of its reserved keys and of tagged workspaces by their hash tags. */
static bool is_exempt(struct bytes key, struct bytes name)
{
    return bytes_begins(key, RESERVED_PREFIX) || bytes_begins(name, RESERVED_PREFIX) ||
           scope_is_tagged(scope_of(key));
}

struct bytes slot_hashed_part(struct bytes key)
{
    return unlikely(may_have_tag(key)) ? hashed_part(key) : key;
}

struct tag_match tag_rules_match(const struct tag_rules *r, struct bytes key)
{
    struct bytes name = slot_hashed_part(key);
    bool may_match = name.len > 0 && (r->initials[name.data[0] / 8] >> name.data[0] % 8 & 1);
    for (struct bytes rest = tag_rules_text(r); may_match && rest.len > 0;) {
        struct tag_match m = {.rule = tag_rules_take(&rest)};
        if (!match(&m, name) || (m.rule.reach < SLOT_COUNT && slot_of_name(key) >= m.rule.reach))
            continue;
        if (m.rule.is_legacy ? name.len < key.len : is_exempt(key, name)) break;
        return m;
    }
    return (struct tag_match){.tag = name};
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
    return tag_rules_match(slot_rules(), key).rule.reach > 0;
}

/* ---- Slots. */

static inline uint16_t plain_slot(struct bytes key)
{
    if (unlikely(may_have_tag(key))) key = hashed_part(key);
    return crc16(key.data, key.len) & (SLOT_COUNT - 1);
}

uint16_t slot_of_name(struct bytes name)
{
    return plain_slot(name);
}

__attribute__((noinline)) uint16_t slot_by_rules(const struct tag_rules *r, struct bytes key)
{
    struct tag_match m = tag_rules_match(r, key);
    uint16_t crc = crc16(m.tag.data, m.tag.len);
    if (m.last != 0)
        crc = (uint16_t)(crc << 8) ^ crc16(&(uint8_t){(uint8_t)(crc >> 8 ^ m.last)}, 1);
    return crc & (SLOT_COUNT - 1);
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
