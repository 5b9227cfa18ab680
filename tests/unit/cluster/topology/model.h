/* tests/unit/cluster/topology/model.h: an independent model of what topology entries mean, written
 * from cluster/topology/FORMAT.md. It uses small numbers instead of ids and an array
 * element for every slot, and it neither allocates nor encodes. */
#ifndef MOON_TESTS_UNIT_CLUSTER_TOPOLOGY_MODEL_H
#define MOON_TESTS_UNIT_CLUSTER_TOPOLOGY_MODEL_H

#include "tests/unit/cluster/tfix.h"

#define NODES 10   /* Node n has the id nid(n + 1). */
#define GROUPS 6   /* Group g has the id gid(g + 1). */
#define PLANS 200  /* Migration m has the id mid(m + 1). */
#define NAMES 3    /* the number of names for each kind of item */
#define SECTIONS 5 /* config, ACL, functions, catalog FT, catalog WS */
#define NOBODY (-1)

enum place { NOT_MEMBER, OUTSIDE, IN_SYNC, ELIGIBLE };

struct model {
    bool init;
    struct {
        bool known, down;
        uint64_t incarnation, number, forgotten;
    } node[NODES];
    struct {
        bool exists;
        int mode, min_isr, primary;
        uint64_t epoch, history;
        enum place place[NODES];
        uint64_t life[NODES];
    } group[GROUPS];
    int owner[SLOT_COUNT];
    struct {
        int migrating_to, importing_to, importing_from;
    } mark[SLOT_COUNT];
    struct {
        int state, source, target; /* State 0 means that this migration was never planned. */
        uint64_t source_epoch, target_epoch, ended;
        struct topo_range ranges[4];
        uint32_t ranges_count;
        bool forgotten; /* The migration was dropped for being the oldest finished one. */
    } plan[PLANS];
    uint64_t item[SECTIONS][NAMES]; /* each item's version, or 0 if it does not exist */
    uint64_t next_number, next_coordinator, version, map_version;
};

/* Returns true if the entry is accepted, and then changes the model. */
bool model_apply(struct model *m, uint32_t type, const void *body);
/* Checks that the topology agrees with the model. */
void model_compare(const struct model *m, const struct topology *t);
void model_init(struct model *m);
int node_index(struct topo_id id); /* Returns NOBODY for an id that the model does not know. */
int group_index(struct topo_id id);
int members_in(const struct model *m, int g, enum place place);

#endif
