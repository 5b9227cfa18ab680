#include "engines/search/field/lap.h"

#include "shard/ds/compact.h"

#define PARTS_AT_ONCE 8u

bool lap_continues(struct lap *lap, bool has_more, uint32_t stages)
{
    if (has_more) return true;
    lap->at = lap->round = 0;
    lap->stage++;
    return lap->stage < stages;
}

uint32_t lap_parts_end(struct lap_step *step, uint32_t count)
{
    if (count <= step->from + PARTS_AT_ONCE) return count;
    step->has_more = true;
    return step->from + PARTS_AT_ONCE;
}

bool lap_table(struct lap *lap, struct table *t, void *(*move)(void *step, void *item), void *owner)
{
    if (lap->at >= t->buckets) return false;
    struct lap_step step = {.owner = owner, .from = (uint32_t)lap->round * PARTS_AT_ONCE};
    table_compact(t, lap->at, move, &step);
    if (step.has_more)
        lap->round++;
    else
        *lap = (struct lap){.at = lap->at + 1, .stage = lap->stage};
    return true;
}
