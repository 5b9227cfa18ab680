/* cluster/gossip/table.c: stores the newest vitals of each node, on the control thread. Every
 * change gets the next sequence number, so listing the changes since N costs time in proportion
 * to their count, and an idle cluster exchanges empty answers. */
#include "cluster/gossip/gossip_priv.h"

/* Gossip may be ahead of the topology, so the table also takes nodes that are not members yet. */
#define RECORDS_MAX (2 * TOPOLOGY_NODES_MAX)

struct vitals_record {
    struct node_vitals vitals;
    uint64_t change, changed_ms;
    struct vitals_record *older, *newer;
    uint8_t machine[VITALS_MACHINE_BYTES_MAX];
};

static int compare_record(const void *key, const void *element)
{
    const struct vitals_record *r = element;
    return topo_id_compare(*(const struct topo_id *)key, r->vitals.node);
}

const struct node_vitals *vitals__find(const struct vitals_table *table, struct topo_id node)
{
    bool found;
    uint32_t at = topology__list_find(&table->records, &node, compare_record, &found);
    return found ? &((const struct vitals_record *)table->records.at[at])->vitals : NULL;
}

static void unchain(struct vitals_table *table, struct vitals_record *r)
{
    if (r->older != NULL) r->older->newer = r->newer;
    if (r->newer != NULL) r->newer->older = r->older;
    if (table->newest == r) table->newest = r->older;
}

static void chain(struct vitals_table *table, struct vitals_record *r)
{
    r->change = ++table->changes;
    r->older = table->newest;
    r->newer = NULL;
    if (r->older != NULL) r->older->newer = r;
    table->newest = r;
}

/* Returns true if a supersedes b. A suspicion overrides the version that it is about, but not a
 * later one. */
static bool is_newer(const struct node_vitals *a, const struct node_vitals *b)
{
    if (a->incarnation != b->incarnation) return a->incarnation > b->incarnation;
    if (a->counter != b->counter) return a->counter > b->counter;
    return a->suspected && !b->suspected;
}

void vitals__merge(struct vitals_table *table, const struct node_vitals *vitals, uint64_t now_ms)
{
    bool found;
    uint32_t at = topology__list_find(&table->records, &vitals->node, compare_record, &found);
    if (!found) {
        if (table->records.count >= RECORDS_MAX || !topology__list_room(&table->records)) return;
        topology__list_insert(&table->records, at,
                              mem_zalloc(MEM_CLUSTER, sizeof(struct vitals_record)));
    }
    struct vitals_record *r = table->records.at[at];
    if (found && !is_newer(vitals, &r->vitals)) return;
    size_t len = vitals->machine.len < sizeof r->machine ? vitals->machine.len : sizeof r->machine;
    if (len > 0) memmove(r->machine, vitals->machine.data, len);
    r->vitals = *vitals;
    r->vitals.machine = bytes_view(r->machine, len);
    r->changed_ms = now_ms;
    unchain(table, r);
    chain(table, r);
}

void vitals__changes(const struct vitals_table *table, struct node_vitals *room,
                     struct gossip_exchange *answer)
{
    const struct vitals_record *next = NULL;
    for (const struct vitals_record *r = table->newest; r != NULL && r->change > answer->cursor;
         r = r->older)
        next = r;
    answer->vitals = room;
    for (; next != NULL && answer->vitals_count < EXCHANGE_VITALS_MAX; next = next->newer) {
        room[answer->vitals_count++] = next->vitals;
        answer->cursor = next->change;
    }
    answer->more = next != NULL;
}

void vitals__sweep(struct vitals_table *table, const struct topology *t, uint64_t before_ms)
{
    for (uint32_t i = table->records.count; i-- > 0;) {
        struct vitals_record *r = table->records.at[i];
        if (t != NULL &&
            (r->changed_ms >= before_ms || topology_node_find(t, r->vitals.node) != NULL))
            continue;
        unchain(table, r);
        topology__list_remove(&table->records, i);
        mem_free(MEM_CLUSTER, r, sizeof *r);
    }
}
