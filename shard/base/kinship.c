/* shard/base/kinship.c: the family of a request's keys, and the rules that name families (kinship.h). */
#include "shard/base/kinship.h"

#include <stdio.h>

#include "shard/base/scope.h"
#include "shard/base/slot.h"

static void note_next(struct kinship *k, uint8_t next)
{
    if (k->next_kinds == 0 || next != k->next) k->next_kinds = k->next_kinds == 0 ? 1 : 2;
    k->next = next;
    k->ends_word |= !rule_is_in_word(next);
}

void kinship_add(struct kinship *k, struct bytes key)
{
    bool is_first = k->keys++ == 0;
    uint32_t most = is_first ? (uint32_t)sizeof k->common : k->len, len = 0;
    if (slot_has_tag(key) || scope_of(key).len > 0) most = 0;
    for (; len < most && len < key.len && rule_fits(key.data[len]); len++) {
        if (is_first) k->common[len] = key.data[len];
        if (k->common[len] != key.data[len]) break;
    }
    if (len < k->len) {
        k->next_kinds = k->ends_word = false;
        note_next(k, k->common[len]);
    }
    if (len < key.len) note_next(k, key.data[len]);
    k->ends_word |= len == key.len;
    k->len = len;
}

struct rule_text kinship_family(const struct kinship *k)
{
    struct rule_text r = {.len = k->len};
    if (k->next_kinds == 1 && k->len > 1) {
        char text[RULE_BYTES_MAX + 1];
        r.len = (uint32_t)snprintf(
            text, sizeof text, rule_fits(k->next) && k->next < 127 ? "{%.*s}%c" : "{%.*s}\\x%02x",
            (int)k->len, (const char *)k->common, k->next);
        memcpy(r.data, text, r.len);
        return r;
    }
    while (r.len > 0 && !k->ends_word && rule_is_in_word(k->common[r.len - 1]))
        r.len--;
    if (r.len < 2) r.len = 0;
    memcpy(r.data, k->common, r.len);
    return r;
}

static int hex_digit(uint8_t ch)
{
    return ch >= '0' && ch <= '9' ? ch - '0' : ch >= 'a' && ch <= 'f' ? ch - 'a' + 10 : -1;
}

int rule_split(struct bytes rule, struct bytes *tag)
{
    size_t end = 1;
    if (rule.len == 0 || rule.len > RULE_BYTES_MAX || rule.data[0] != '{') return -1;
    while (end < rule.len && rule_fits(rule.data[end]))
        end++;
    if (end == 1 || end == rule.len || rule.data[end] != '}') return -1;
    const uint8_t *last = rule.data + end + 1;
    *tag = bytes_view(rule.data + 1, end - 1);
    if (rule.len == end + 2) return rule_fits(last[0]) ? last[0] : -1;
    if (rule.len != end + 5 || last[0] != '\\' || last[1] != 'x') return -1;
    int high = hex_digit(last[2]), low = hex_digit(last[3]);
    return high < 0 || low < 0 ? -1 : high * 16 + low;
}

struct rule_text rule_prefix(struct bytes rule)
{
    struct bytes tag;
    int last = rule_split(rule, &tag);
    if (last < 0) tag = rule;
    struct rule_text r = rule_text_of(tag);
    if (last >= 0) r.data[r.len++] = (uint8_t)last;
    return r;
}

bool rule_has_key(struct bytes rule, struct bytes key)
{
    struct rule_text prefix = rule_prefix(rule);
    return key.len >= prefix.len &&
           bytes_equal(rule_bytes(&prefix), bytes_view(key.data, prefix.len));
}

bool rule_includes(struct bytes wide, struct bytes narrow)
{
    struct bytes tag;
    return bytes_equal(wide, narrow) ||
           rule_has_key(wide, rule_split(narrow, &tag) >= 0 ? tag : narrow);
}
