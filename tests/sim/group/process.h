/* tests/sim/group/process.h: the data plane of one node: node/data/replication/group, and the process_*.c that stand in for the rest of node/.
 *
 * node/data/replication/group keeps its state in global variables. So the Makefile joins all of this into one object without global symbols,
 * and links that once for each node. Each copy announces itself by process_register(). */
#ifndef MOON_TESTS_SIM_GROUP_PROCESS_H
#define MOON_TESTS_SIM_GROUP_PROCESS_H

#include "cluster/bus/bulk.h"
#include "tests/sim/group/world.h"

struct process {
    uint64_t *globals, *globals_end;
    void (*start)(struct world_node *n); /* Starts the process, which replays its disk. */
    void (*free)(void);
    void (*run_workers)(void);
    uint16_t (*version)(uint16_t key); /* Returns the key's version in this node's copy. */
    /* Returns false if the node holds only a partial copy of the data. */
    bool (*lineage)(struct lineage *out);
    /* Runs the control thread's work. `primary` is the index of the primary node, for the slot
     * map. */
    void (*run_ctl)(uint32_t primary);
    void (*accept)(const struct bus_bulk *bulk);
    void (*obey)(const struct group_orders *orders);
    void (*set_lease)(uint64_t until_ms);
    void (*report)(struct group_report *out);
};
void process_register(const struct process *p);
void process_start(struct world_node *n); /* Starts the process with its global variables reset. */
void process_kill(struct world_node *n, bool power_loss, enum damage damage);

#endif
