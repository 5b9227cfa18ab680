/* shard/base/kinship.h: finds the family of the keys that one request uses. A family is named by the
 * narrowest tag rule that keeps them together: a common prefix that ends with a word, or a name in
 * braces with the character that follows it in all other keys. */
#ifndef MOON_BASE_KINSHIP_H
#define MOON_BASE_KINSHIP_H

#include "shard/base/bytes.h"

#define RULE_BYTES_MAX 64u

static inline bool rule_is_in_word(uint8_t ch)
{
    return (ch >= '0' && ch <= '9') || ((ch | 32) >= 'a' && (ch | 32) <= 'z') || ch > 127;
}
static inline bool rule_fits(uint8_t ch) /* True if the byte stands for itself in a rule. */
{
    return ch > ' ' && ch != 127 && ch != '{' && ch != '}' && ch != '*';
}

struct kinship { /* A zeroed struct has no keys. */
    uint8_t common[RULE_BYTES_MAX - (sizeof "{}\\x00" - 1)];
    uint32_t len, keys;
    uint8_t next;       /* What follows the common prefix in the last key that is longer. */
    uint8_t next_kinds; /* How many different bytes follow it: 0, 1, or 2 for more. */
    bool ends_word;     /* In some key, no letter or digit follows it. */
};
void kinship_add(struct kinship *k, struct bytes key);

struct rule_text {
    uint8_t data[RULE_BYTES_MAX];
    uint32_t len;
};
static inline struct bytes rule_bytes(const struct rule_text *r)
{
    return bytes_view(r->data, r->len);
}
static inline struct rule_text rule_text_of(struct bytes text) /* Cuts a longer text. */
{
    struct rule_text r = {.len = text.len < RULE_BYTES_MAX ? (uint32_t)text.len : RULE_BYTES_MAX};
    if (r.len > 0) memcpy(r.data, text.data, r.len);
    return r;
}
/* The result is empty if there is no family, or if some key has a hash tag. */
struct rule_text kinship_family(const struct kinship *k);

/* For a rule such as {name}: or {name}\x06, returns its last byte, and the name in *tag. Returns -1
 * for any other text. */
int rule_split(struct bytes rule, struct bytes *tag);
/* Returns the text with which the rule's keys begin. Stars remain. */
struct rule_text rule_prefix(struct bytes rule);
/* Returns true if the rule `wide` keeps together all keys that `narrow` would. Neither has a star. */
bool rule_includes(struct bytes wide, struct bytes narrow);
bool rule_has_key(struct bytes rule, struct bytes key); /* The rule has no star. */

#endif
