/* shard/db/hidden.h: slots whose keys are here but belong to another node, so that commands on the
 * whole database skip them. */
#ifndef MOON_DB_HIDDEN_H
#define MOON_DB_HIDDEN_H

#include "shard/db/db.h"

/* The array is borrowed, and may be NULL. */
void db_hide_slots(struct keyspace *ks, const bool *by_slot);
const bool *db_hidden_slots(const struct keyspace *ks);
bool db_is_hidden(const struct keyspace *ks, uint16_t slot);
uint64_t db_count_in(const struct keyspace *ks, uint8_t db, const bool *by_slot);
/* Returns true if any database has a key in these slots. */
bool db_has_keys_in(const struct keyspace *ks, const bool *by_slot);

/* Like the functions of the same name in db.h, but they skip the hidden slots. */
uint64_t db_count_visible(const struct keyspace *ks, uint8_t db);
uint64_t db_scan_visible(const struct keyspace *ks, uint8_t db, uint64_t cursor,
                         void (*each)(void *ctx, struct record *r), void *ctx);
struct record *db_random_visible(const struct keyspace *ks, uint8_t db, struct rng *rng);

#endif
