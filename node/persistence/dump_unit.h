/* node/persistence/dump_unit.h: what engines keep beside the keys, in a dump: as units of their logs, one in each field about the file that has
 * this name:
 *
 *   engine u8 | db u8 | kind u32 | count u32 | { length u32, bytes } … | [slot u16]
 *
 * Without a slot they are about all slots. Redis passes over them. */
#ifndef MOON_NODE_PERSISTENCE_DUMP_UNIT_H
#define MOON_NODE_PERSISTENCE_DUMP_UNIT_H

#include "shard/exec/engines.h"
#include "shard/journal/journal.h"

#define DUMP_UNIT "moon-engine"

void dump_unit_write(void *out, uint8_t engine, const struct engine_unit *u); /* as engines_told */
/* args lie in *args_out, the caller's to free (count of them: u->argc). False: it is no such field. */
MUST_CHECK bool dump_unit_read(struct bytes field, struct journal_unit *u, struct bytes **args_out);

#endif
