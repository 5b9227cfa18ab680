/* tests/unit/cluster/tfix.h: a test topology that is checked after every entry. All its invariants
 * must hold, and a refused entry must change nothing but the version.
 *
 *     struct tworld w;
 *     tworld_init(&w);                                             // with a cluster id
 *     ok(&w, NODE_JOIN, .node = info(1, 1));
 *     refuse(&w, "Unknown group 81…", SLOT_ASSIGN, .ranges = R({0, 5}), .ranges_count = 1, .group = gid(1));
 *     tworld_free(&w);                                             // and nothing may leak */
#ifndef MOON_TESTS_TFIX_H
#define MOON_TESTS_TFIX_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "cluster/topology/topology_priv.h" /* lint: allow private-headers, tests look inside */

#define X(number, name, body, level) typedef struct body body_##name;
TOPOLOGY_ENTRIES(X)
#undef X

struct tworld {
    struct topology *t;
    struct topology_result r; /* the result of the last entry */
    struct buf log;           /* all entries, each as a u32 length and its bytes */
    struct buf parts;         /* the snapshot before the last entry */
    uint64_t hlc;
};

void tworld_init(struct tworld *w);
void tworld_init_at(struct tworld *w, uint32_t level); /* Starts a cluster at that feature level. */
void tworld_init_empty(struct tworld *w);              /* Starts a topology without a cluster id. */
void tworld_free(struct tworld *w);

/* Returns a node id. The ids of nodes, groups and migrations are easy to tell apart. */
struct topo_id nid(uint8_t n);
struct topo_id gid(uint8_t n);
struct topo_id mid(uint8_t n);
static inline struct topo_member life(uint8_t n, uint64_t incarnation)
{
    return (struct topo_member){.node = nid(n), .incarnation = incarnation};
}
struct topo_node_info info(uint8_t n, uint64_t incarnation);

/* Array literals of slot ranges (R) and of members (M), for entry bodies. */
#define R(...) ((const struct topo_range[]){__VA_ARGS__})
#define M(...) ((const struct topo_member[]){__VA_ARGS__})

/* Applies an entry of that type. */
#define ok(w, type, ...)                                                                           \
    tworld_ok((w), TOPO_##type, &(const body_##type){__VA_ARGS__}, __FILE__, __LINE__)
/* Expects the entry to be refused with a message that begins with `text`. */
#define refuse(w, text, type, ...)                                                                 \
    tworld_refused((w), TOPOLOGY_REFUSED, (text), TOPO_##type, &(const body_##type){__VA_ARGS__},  \
                   __FILE__, __LINE__)
#define unreadable(w, text, type, ...)                                                             \
    tworld_refused((w), TOPOLOGY_UNREADABLE, (text), TOPO_##type,                                  \
                   &(const body_##type){__VA_ARGS__}, __FILE__, __LINE__)

void tworld_ok(struct tworld *w, uint32_t type, const void *body, const char *file, int line);
void tworld_refused(struct tworld *w, enum topology_verdict verdict, const char *text,
                    uint32_t type, const void *body, const char *file, int line);
/* Applies any entry without checking its verdict. The result is in w->r. */
void tworld_apply(struct tworld *w, const struct topology_entry *entry, const void *body);
void tworld_apply_bytes(struct tworld *w, struct bytes bytes);

/* Checks that all invariants hold, and that both restoring a snapshot and replaying the whole log
 * give the same hash. */
void tworld_check(struct tworld *w);
uint64_t topo_hash(const struct topology *t);
void topo_snapshot(const struct topology *t, struct buf *out); /* Replaces the contents of `out`. */

/* Creates groups 1 … count with equal shares of the slots. Node k is the only member of group k. */
void tworld_groups(struct tworld *w, uint8_t count);
/* Adds node n, in incarnation 1, as a replica of group g. If `in_sync` is set, it also joins the
 * in-sync set. */
void tworld_replica(struct tworld *w, uint8_t g, uint8_t n, bool in_sync);
/* Returns the group's members as node:incarnation, such as "1*:1 2:1 3?:1 4:-". * marks the
 * primary, ? a member that is not in sync but eligible for promotion, and - one that is neither. */
const char *members(const struct tworld *w, uint8_t g);
uint64_t epoch(const struct tworld *w, uint8_t g);
/* Returns the number of the group that owns the slot, or 0 if it has no owner. */
uint8_t owner(const struct tworld *w, uint16_t slot);

#endif
