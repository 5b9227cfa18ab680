#include "cli/slot_set.h"

#include <stdio.h>

#include "shard/base/num.h"
#include "shard/resp/fields.h"

struct slot_set slot_set_parse(struct bytes ranges, char separator)
{
    struct slot_set s = {{0}};
    while (ranges.len > 0) {
        struct bytes range = fields_cut(&ranges, separator);
        uint64_t first, last;
        if (!num_parse_u64(fields_cut(&range, '-'), &first)) continue;
        if (!num_parse_u64(range, &last)) last = first;
        for (uint64_t slot = first; slot <= last && slot < SLOT_COUNT; slot++)
            slot_set_add(&s, (uint32_t)slot);
    }
    return s;
}

struct slot_set slot_set_all(void)
{
    struct slot_set s;
    memset(&s, 0xff, sizeof s);
    return s;
}

void slot_set_unite(struct slot_set *to, const struct slot_set *more)
{
    for (size_t i = 0; i < COUNT_OF(to->bits); i++)
        to->bits[i] |= more->bits[i];
}

uint32_t slot_set_count(const struct slot_set *s)
{
    uint32_t count = 0;
    for (size_t i = 0; i < COUNT_OF(s->bits); i++)
        count += (uint32_t)__builtin_popcountll(s->bits[i]);
    return count;
}

struct slot_set_text slot_set_text(const struct slot_set *s)
{
    struct slot_set_text t = {"none"};
    size_t len = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        uint32_t first = slot;
        if (!slot_set_has(s, slot)) continue;
        while (slot + 1 < SLOT_COUNT && slot_set_has(s, slot + 1))
            slot++;
        if (len + 20 > sizeof t.text) {
            snprintf(t.text + len, sizeof t.text - len, ",...");
            break;
        }
        len += (size_t)snprintf(t.text + len, sizeof t.text - len, "%s%u-%u", len > 0 ? "," : "",
                                first, slot);
    }
    return t;
}
