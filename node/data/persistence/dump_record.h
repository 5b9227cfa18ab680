/* node/data/persistence/dump_record.h: stores engine state that is not part of any key in an RDB file.
 * Each of the engine's WAL records becomes one auxiliary field named DUMP_RECORD, which Redis
 * ignores:
 *
 *   engine u8 | db u8 | kind u32 | count u32 | { length u32, bytes } … | [slot u16]
 *
 * A record without a slot applies to all slots. Any thread may call these functions. */
#ifndef MOON_NODE_DATA_PERSISTENCE_DUMP_RECORD_H
#define MOON_NODE_DATA_PERSISTENCE_DUMP_RECORD_H

#include "shard/exec/engines.h"
#include "shard/journal/journal.h"

#define DUMP_RECORD "moon-engine"

/* Appends one field to the struct buf `out`. It has the signature of engines_visitor. */
void dump_record_write(void *out, uint8_t engine, const struct engine_record *u);
/* Decodes a field into *u. The caller frees *args_out, an array of u->argc arguments. Returns
 * false if the field is malformed. */
MUST_CHECK bool dump_record_read(struct bytes field, struct journal_record *u,
                                 struct bytes **args_out);

#endif
