/* shard/base/slot.h: key → slot (CRC16 of the hash tag or key, mod 16384) → shard of a node. */
#ifndef MOON_BASE_SLOT_H
#define MOON_BASE_SLOT_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

#define SLOT_COUNT 16384u
/* The slots of one block stay on one shard, and a migrated range spreads over several. */
#define SLOT_BLOCK 32u

uint16_t slot_of_key(struct bytes key); /* By the tag rules in force. */
/* True if all keys that begin with `prefix` have its slot. */
bool slot_has_tag(struct bytes prefix);
static inline uint32_t slot_shard(uint16_t slot, uint32_t shards)
{
    uint32_t block = slot / SLOT_BLOCK;
    /* Mostly a power of two: a division per command and key would be felt. */
    return likely((shards & (shards - 1)) == 0) ? block & (shards - 1) : block % shards;
}

/* ---- Tag rules. A rule such as `bull:*:` makes the beginning of a key that it matches the hash tag, if the key has none. A star
 * matches up to the first occurrence of the character after it. The first rule that matches counts. */

#define TAG_RULES_BYTES_MAX 255u
struct tag_rules { /* Zero is no rule. */
    uint16_t len;
    char text[TAG_RULES_BYTES_MAX]; /* The rules, with a space between two. */
};
static inline struct bytes tag_rules_text(const struct tag_rules *r)
{
    return bytes_view(r->text, r->len);
}
static inline bool tag_rules_equal(const struct tag_rules *a, const struct tag_rules *b)
{
    return bytes_equal(tag_rules_text(a), tag_rules_text(b));
}
struct bytes tag_rules_next(struct bytes *text); /* Takes the first rule off such a text. */
bool tag_rules_has(const struct tag_rules *r, struct bytes rule);
/* Adds or removes a rule, which may be there or absent already. Returns false if it is malformed or does not fit. */
bool tag_rules_change(struct tag_rules *r, struct bytes rule, bool adds);
bool tag_rules_parse(struct bytes text, struct tag_rules *out);

uint16_t slot_by_rules(const struct tag_rules *r, struct bytes key);
const struct tag_rules *slot_rules(void); /* Those in force. Never NULL. */
/* One thread at a time may call it, and only while the process has no key whose slot changes. */
void slot_set_rules(const struct tag_rules *r);
bool slot_is_ruled(struct bytes key); /* True if a rule in force decides the key's slot. */

#endif
