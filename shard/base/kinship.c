/* shard/base/kinship.c: the common prefix of a request's keys (kinship.h). */
#include "shard/base/kinship.h"

#include "shard/base/scope.h"
#include "shard/base/slot.h"

static bool is_in_word(uint8_t ch)
{
    return (ch >= '0' && ch <= '9') || ((ch | 32) >= 'a' && (ch | 32) <= 'z') || ch > 127;
}

static bool fits_rule(uint8_t ch)
{
    return ch > ' ' && ch != 127 && ch != '{' && ch != '}' && ch != '*';
}

void kinship_add(struct kinship *k, struct bytes key)
{
    bool is_first = k->keys++ == 0;
    uint32_t most = is_first ? FAMILY_BYTES_MAX : k->len, len = 0;
    if (slot_has_tag(key) || slot_is_ruled(key) || scope_of(key).len > 0) most = 0;
    for (; len < most && len < key.len && fits_rule(key.data[len]); len++) {
        if (is_first) k->common[len] = key.data[len];
        if (k->common[len] != key.data[len]) break;
    }
    if (len < k->len) k->ends_word = !is_in_word(k->common[len]);
    k->ends_word |= len == key.len || !is_in_word(key.data[len]);
    k->len = len;
}

struct bytes kinship_family(const struct kinship *k)
{
    uint32_t len = k->len;
    while (len > 0 && !k->ends_word && is_in_word(k->common[len - 1]))
        len--;
    return bytes_view(k->common, len > 1 ? len : 0);
}
