/* cli/slot_set.h: a set of hash slots. These are pure functions. */
#ifndef MOON_CLI_SLOT_SET_H
#define MOON_CLI_SLOT_SET_H

#include "shard/base/slot.h"

struct slot_set {
    uint64_t bits[SLOT_COUNT / 64];
};
static inline bool slot_set_has(const struct slot_set *s, uint32_t slot)
{
    return s->bits[slot / 64] >> slot % 64 & 1;
}
static inline void slot_set_add(struct slot_set *s, uint32_t slot)
{
    s->bits[slot / 64] |= UINT64_C(1) << slot % 64;
}
/* Parses ranges such as "0-99" or "7", and skips other words. */
struct slot_set slot_set_parse(struct bytes ranges, char separator);
struct slot_set slot_set_all(void);
void slot_set_unite(struct slot_set *to, const struct slot_set *more);
uint32_t slot_set_count(const struct slot_set *s);
struct slot_set_text {
    char text[64];
};
/* Formats the set as readable ranges, truncated if the text is long. */
struct slot_set_text slot_set_text(const struct slot_set *s);

#endif
