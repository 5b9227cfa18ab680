/* cli/copy/for_redis8.h: for `moonctl export rdb --for redis8`. Indexes, dictionaries, suggestions and vector sets have forms of
 * Moon's own in a node's snapshot, and are rewritten here as the modules of Redis 8 store them. It runs on moonctl's main thread. */
#ifndef MOON_CLI_COPY_FOR_REDIS8_H
#define MOON_CLI_COPY_FOR_REDIS8_H

#include "cli/copy/snapshot.h"

/* ---- Index definitions (redis8_indexes.c) */

struct kept_definitions {
    struct arena arena;
    struct buf records; /* An array of struct wal_record. */
};
void kept_definitions_init(struct kept_definitions *k);
/* Collects a WAL record of the search engine. Returns false if Redis cannot represent it. */
bool kept_definitions_add(struct kept_definitions *k, const struct wal_record *u);
/* Appends all collected definitions, which must come before the keys, and frees them. An index that
 * Redis cannot represent is reported on stderr. Returns the number of indexes and dictionaries that
 * were written. */
uint64_t kept_definitions_write(struct kept_definitions *k, struct buf *out);

/* ---- Suggestions and vector sets (redis8_values.c) */

#define VECTOR_SET "moon-vset" /* This is a vector set's module type in a snapshot. */

/* Rewrites the current key of the snapshot into `out`, if it holds suggestions or a vector set, and
 * then changes the snapshot's type, module and value. Other keys are unchanged. Suggestions look
 * like any other sorted set, so their keys must match the glob `suggestions`, which may be NULL. */
void rewrite_for_redis8(struct snapshot *s, const char *suggestions, struct buf *out);

/* ---- HNSW graphs (redis8_graph.c). Redis stores a vector set with its graph, and requires every
 * link to be bidirectional. Moon's graphs are not, so the export builds one that is. */

struct mutual_links {
    uint32_t count;
    struct mutual_link {
        uint32_t to;
        float distance;
        bool stays;
    } link[];
};
struct mutual_graph;
/* `vectors` holds `count` rows of `dim` numbers, and is borrowed. A node gets up to `m` links on a level, and 2 m on the lowest. */
struct mutual_graph *mutual_graph_build(const int8_t *vectors, uint32_t count, uint32_t dim,
                                        uint32_t m);
uint32_t mutual_graph_top_level(const struct mutual_graph *g, uint32_t node);
struct mutual_links *mutual_graph_links(const struct mutual_graph *g, uint32_t node,
                                        uint32_t level);
void mutual_graph_free(struct mutual_graph *g);

#endif
