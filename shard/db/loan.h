/* shard/db/loan.h: lets a draft work on a stored value itself, and hand it back as it was. */
#ifndef MOON_DB_LOAN_H
#define MOON_DB_LOAN_H

#include "shard/db/db.h"

/* Puts r in the place of the key's record, which it returns. Snapshots and disk offload prepare as
 * for a change, but no listener is told and no counter moves. So a second call must bring back an
 * equal value before anybody reads the key. */
struct record *db_stand_in(struct keyspace *ks, const struct db_key *key, struct record *r);

#endif
