/* Upkeep of the version stamps (stamps.h), once a second on the shard's thread. */
#include "shard/exec/stamps.h"

/* The stamps are reset when the counter passes this value. One second's reads are far too few to
 * use up the other half of the range. */
#define LOW_MAX (UINT32_MAX / 2)

/* Resets the stamps. An earlier reader that sees a cleared stamp also sees the new `all`,
 * because it checks that last. */
static void clear(struct stamps *s)
{
    s->now = ((s->now >> 32) + 1) << 32;
    stamps_note_all(s);
    s->now++;
    for (uint32_t i = 0; i < STAMPS; i++)
        atomic_store_explicit(&s->of[i], 0, memory_order_release);
}

void stamps_rest(struct stamps *s)
{
    if (s->on && !s->used) {
        stamps_note_all(s);
        s->on = false;
    }
    s->used = false;
    if ((uint32_t)s->now > LOW_MAX) clear(s);
}
