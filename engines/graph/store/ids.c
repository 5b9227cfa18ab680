/* Chooses the ids of new nodes and edges (ids.h). A writer gives out ids in ascending order. */
#include "engines/graph/store/ids.h"

#include <stdlib.h>

#include "engines/graph/store/store_priv.h"
#include "shard/base/rng.h"

#define UUID_BYTES_MAX (64u << 10)

struct id_range {
    uint32_t first, last;
};

void graph_record_ids(struct graph_txn *t, struct graph_new_ids *own)
{
    t->recorded_ids = own;
}

void graph_avoid_ids(struct graph_txn *t, const struct graph_new_ids *other)
{
    for (int edge = 0; edge < 2; edge++) {
        const struct id_range range = {other->of[edge].first, other->of[edge].last};
        t->avoided_ids[edge].tag = MEM_EXEC;
        if (other->of[edge].ids.len > 0) buf_add(&t->avoided_ids[edge], &range, sizeof range);
    }
}

void graph_ids_rewind(struct graph_new_ids *own)
{
    own->of[0].used_bytes = own->of[1].used_bytes = own->uuids.used_bytes = 0;
}

void graph_ids_free(struct graph_new_ids *own)
{
    buf_free(&own->of[0].ids);
    buf_free(&own->of[1].ids);
    buf_free(&own->uuids.ids);
}

void graph_draw_uuid(struct graph_txn *t, uint8_t *out, size_t len)
{
    struct id_list *list = t != NULL && t->recorded_ids != NULL ? &t->recorded_ids->uuids : NULL;
    if (list != NULL && list->used_bytes < list->ids.len) {
        memcpy(out, list->ids.data + list->used_bytes, len);
    } else {
        rng_secret(out, len);
        if (list == NULL || list->ids.len >= UUID_BYTES_MAX) return;
        list->ids.tag = MEM_EXEC;
        buf_add(&list->ids, out, len);
    }
    list->used_bytes += len;
}

static int by_descending_start(const void *a, const void *b)
{
    uint32_t x = ((const struct id_range *)a)->first, y = ((const struct id_range *)b)->first;
    return (x < y) - (x > y);
}

/* Returns the lowest id that is free and that no other TXN has given out. Ranges that the ids have
 * passed are removed from the end of the array, so each is looked at once. */
static uint32_t lowest_unreserved(struct graph_txn *t, bool edge)
{
    struct id_range *ranges = (void *)t->avoided_ids[edge].data;
    size_t count = t->avoided_ids[edge].len / sizeof *ranges;
    if (count > 1 && !t->has_sorted_ids[edge])
        qsort(ranges, count, sizeof *ranges, by_descending_start);
    t->has_sorted_ids[edge] = true;
    uint32_t id = gslots_next_free(&t->base.entities[edge], t->next_id[edge]);
    for (; count > 0 && ranges[count - 1].first <= id; count--)
        if (id <= ranges[count - 1].last)
            id = gslots_next_free(&t->base.entities[edge], ranges[count - 1].last + 1);
    t->avoided_ids[edge].len = count * sizeof *ranges;
    return id;
}

/* Returns the list's next id if the writer can still use it, or else GRAPH_NONE. */
static uint32_t id_of_earlier_run(const struct graph_txn *t, bool edge, const struct id_list *list)
{
    uint32_t id;
    if (list->used_bytes == list->ids.len) return GRAPH_NONE;
    memcpy(&id, list->ids.data + list->used_bytes, sizeof id);
    bool is_free = id >= t->next_id[edge] && gslots_find(&t->base.entities[edge], id) == NULL;
    return is_free ? id : GRAPH_NONE;
}

uint32_t graph__new_id(struct graph_txn *t, bool edge)
{
    struct id_list *list = t->recorded_ids != NULL ? &t->recorded_ids->of[edge] : NULL;
    uint32_t id = list != NULL ? id_of_earlier_run(t, edge, list) : GRAPH_NONE;
    if (id == GRAPH_NONE) {
        id = lowest_unreserved(t, edge);
        if (list == NULL || id >= GRAPH_ANY) return id;
        if (list->ids.cap == 0 || id < list->first) list->first = id;
        if (id > list->last) list->last = id;
        list->ids.tag = MEM_EXEC;
        list->ids.len = list->used_bytes;
        buf_add(&list->ids, &id, sizeof id);
    }
    list->used_bytes += sizeof id;
    return id;
}
