/* tests/sim/group/process_priv.h: declarations shared by the process_*.c files of one node. */
#ifndef MOON_TESTS_SIM_GROUP_PROCESS_PRIV_H
#define MOON_TESTS_SIM_GROUP_PROCESS_PRIV_H

#include "node/data/replication/group/flow.h"
#include "tests/sim/group/process.h"

extern const struct worker_module flow_module;

/* ---- process_workers.c */
extern struct world_node *this_node;
extern bool promoted_while_loading;
void workers_wake(uint32_t index);
void workers_write_log(struct shard *s);

/* ---- process_clients.c */
void clients_open(void);
void clients_close(void);
void clients_send(bool to_primary); /* Sends one more request, or none, at random. */
void clients_run(struct worker *w);
void clients_flush(struct worker *w);
uint16_t clients_version(uint16_t key);

/* ---- stubs.c, shared by all nodes */
#define COMMAND_OPCODES 1024u
/* The specs are indexed by opcode, with GET at OP_NONE. */
const struct cmd_spec *const *command_rows(void);

#endif
