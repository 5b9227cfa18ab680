/* shard/base/slot.h: maps a key to its slot (the CRC16 of its hash tag or name, mod 16384), and a
 * slot to a shard of the node. */
#ifndef MOON_BASE_SLOT_H
#define MOON_BASE_SLOT_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

#define SLOT_COUNT 16384u
/* Slots are assigned to shards in blocks of this many. A block stays on one shard, while a migrated
 * range of slots spreads over several. */
#define SLOT_BLOCK 32u
#define RESERVED_PREFIX "\xff moon part " /* See shard/db/reserved.h. */

uint16_t slot_of_key(struct bytes key); /* Applies the current tag rules. */
/* Ignores them, as for a shard channel or a cursor, which clients must route by themselves. */
uint16_t slot_of_name(struct bytes name);
struct bytes slot_hashed_part(struct bytes key); /* Returns the hash tag, or else the whole key. */
/* True if all keys that begin with `prefix` have its slot. */
bool slot_has_tag(struct bytes prefix);
/* Finds the slot of all keys that match a glob pattern. Returns false if they can have several. */
bool slot_of_pattern(struct bytes pattern, uint16_t *out);
static inline uint32_t slot_shard(uint16_t slot, uint32_t shards)
{
    uint32_t block = slot / SLOT_BLOCK;
    /* The number of shards is usually a power of two. That case avoids a division, which is
     * noticeable when done for every key. */
    return likely((shards & (shards - 1)) == 0) ? block & (shards - 1) : block % shards;
}

/* ---- Tag rules. A rule is matched against a key's hash tag, or against the whole key if that has
 * none. With `bull:*:` only the matching prefix is then hashed, and with `chat:{*}:log` only what
 * the star matches. A star ends before the character that follows it in the rule. If that is the
 * rule's last, the name may end instead. A final {*} matches a rest without a colon. The first
 * matching rule applies. */

struct tag_rule {
    struct bytes text;
    /* The rule applies to the keys whose slot without rules is below this. So a large change can
     * take steps. It is SLOT_COUNT for a whole rule, and 0 for none. */
    uint32_t reach;
    /* Release 0.3 has stored the rule. It skips keys with a hash tag, and its stars need their end. */
    bool is_legacy;
};

#define TAG_RULES_BYTES_MAX 8000u
struct tag_rules { /* A zeroed struct has no rules. */
    uint16_t len;
    uint8_t initials[32];           /* A bit for the first byte of each rule. */
    char text[TAG_RULES_BYTES_MAX]; /* The rules as they are stored, separated by spaces. */
};
static inline struct bytes tag_rules_text(const struct tag_rules *r)
{
    return bytes_view(r->text, r->len);
}
static inline bool tag_rules_equal(const struct tag_rules *a, const struct tag_rules *b)
{
    return bytes_equal(tag_rules_text(a), tag_rules_text(b));
}
/* Returns the first of the space-separated rules in *text, and advances *text past it. */
struct tag_rule tag_rules_take(struct bytes *text);
static inline struct bytes tag_rules_next(struct bytes *text)
{
    return tag_rules_take(text).text;
}
struct tag_rule tag_rules_find(const struct tag_rules *r, struct bytes text);
static inline bool tag_rules_has(const struct tag_rules *r, struct bytes text)
{
    return tag_rules_find(r, text).reach > 0;
}
/* Adds, replaces or removes a rule. Returns false if it is malformed or does not fit. */
bool tag_rules_put(struct tag_rules *r, struct tag_rule rule);
/* The same for a mere list of rules, which release 0.3 must be able to read. */
bool tag_rules_change(struct tag_rules *r, struct bytes text, bool adds);
bool tag_rules_parse(struct bytes text, struct tag_rules *out);
/* Brings each rule's reach nearer to the goal by `stride`. Returns false if the text does not fit, or
 * if only the order is left to change. */
bool tag_rules_approach(struct tag_rules *r, const struct tag_rules *goal, uint32_t stride);

struct tag_match {
    struct tag_rule rule; /* It is zeroed if no rule decides the key's slot. */
    struct bytes tag;     /* What is hashed, followed by `last` unless that is 0. */
    uint8_t last;
};
struct tag_match tag_rules_match(const struct tag_rules *r, struct bytes key);
uint16_t slot_by_rules(const struct tag_rules *r, struct bytes key);
const struct tag_rules *slot_rules(void); /* Returns the current rules, never NULL. */
/* Replaces the current tag rules, while no stored key would change its slot. */
void slot_set_rules(const struct tag_rules *r);
/* The base rules are those that a WAL's manifest names. They hold until a record of the WAL
 * replaces them. Setting them also makes them the current rules. */
const struct tag_rules *slot_base_rules(void);
void slot_set_base_rules(const struct tag_rules *r);
/* Gives this thread its own current rules, which slot_set_rules() then changes. Shards replay a WAL
 * at different speeds. NULL returns the thread to the rules of the process. */
void slot_use_own_rules(struct tag_rules *own);
bool slot_is_ruled(struct bytes key); /* True if a rule in force decides the key's slot. */

#endif
