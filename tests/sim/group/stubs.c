/* tests/sim/group/stubs.c: stubs for the remaining functions that node/data/replication/group and the
 * shards call. None of them needs per-node state. */
#include <stdlib.h>

#include "node/cluster/member/cluster.h"
#include "node/cluster/member/group.h"
#include "node/cluster/member/handover.h"
#include "node/core/cluster_hooks.h"
#include "node/data/persistence/dump.h"
#include "node/data/persistence/notes.h"
#include "node/data/replication/options.h"
#include "node/data/replication/role.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/ask.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/journal/ship.h"
#include "shard/script/script.h"
#include "tests/sim/group/process_priv.h"

#pragma GCC diagnostic ignored "-Wunused-parameter"

extern const struct cmd_table string_cmds, keys_cmds, scan_cmds;

struct config config = {.cluster_enabled = true, .output_limit[CLIENT_REPLICA].hard = 64u << 10};
_Atomic uint64_t cluster_group_lost_bytes;
struct replication_opts replication_opts = {.compare_s = 0};
struct claims claims; /* No transaction spans groups here. */

static bool may_leak(bool names_no_key)
{
    abort();
}

static void flush_no_functions(struct exec *x) {}

static const struct cmd_spec *find_row(const struct cmd_table *table, const char *name)
{
    for (uint32_t i = 0; i < table->count; i++)
        if (strcmp(table->rows[i].name, name) == 0) return &table->rows[i];
    abort();
}

const struct cmd_spec *const *command_rows(void)
{
    static const struct cmd_spec function_flush = {.name = "FLUSH", .run = flush_no_functions};
    static const struct cmd_spec *rows[COMMAND_OPCODES] = {[OP_FUNCTION_FLUSH] = &function_flush};
    if (rows[OP_NONE] != NULL) return rows;
    rows[OP_NONE] = find_row(&string_cmds, "GET");
    rows[OP_SET] = find_row(&string_cmds, "SET");
    rows[OP_APPEND] = find_row(&string_cmds, "APPEND");
    rows[OP_DEL] = find_row(&keys_cmds, "DEL");
    rows[OP_FLUSHALL] = find_row(&scan_cmds, "FLUSHALL");
    return rows;
}

// clang-format off
uint64_t cluster_slot_keys(const struct shard *s, uint16_t slot) { return db_slot_count(s->ks, 0, slot); }
uint64_t node_txid(struct worker *w) { return ++w->txids * SHARDS_MAX + w->index; }

/* Errors and redirections say nothing about data, so they are dropped. */
enum admission dispatch_refuse(struct conn *c, const struct request *rq, const char *error)
{
    return ADMISSION_REFUSED;
}
void conn_reply_end(struct conn *c, const struct reply *r, size_t start) { r->out->len = start; }
struct cluster_client cluster_client_of(const struct conn *c) { return (struct cluster_client){0}; }
static bool forwards_nothing(struct conn *c, const struct request *rq) { return false; }
static bool has_all_pends(const struct conn *c) { return false; }
struct cluster_proxy cluster_proxy = {.takes_request = forwards_nothing};
void cluster_reply_route(const struct conn *c, enum route r, uint16_t slot, struct reply *reply) { route_reply(r, c->worker->map, slot, cluster_client_of(c), reply); }

/* Empty stubs for statistics, INFO, ROLE and WAIT. */
void cluster_set_offset(uint64_t offset) {}
void role_acknowledged(void) {}
void role_add_source(const struct role_source *source) {}
void role_count_replicas(void) {}
void role_set_limit(enum role_limit limit, bool on) {}
uint64_t journal_replay_done_bytes(const struct journal_replay *r) { return 0; }

/* These stubs stand for things that do not occur in this simulation. */
atomic_bool cluster_group_refusing, cluster_group_promotion_due;
uint32_t handover_exempt[SHARDS_MAX];
atomic_bool handover_has_successor;
bool journal_behind(const struct journal *j) { return false; }
void journal_cut_known(struct journal *j, uint64_t lsn) {}
void journal_divide(struct journal *j, int64_t us) {}
bool dump_is_last(void) { return false; }
void script_each_library(void (*each)(void *ctx, struct bytes text), void *ctx) {}
bool script_says_no_writes(const struct request *rq) { return false; }
bool script_says_writes(const struct request *rq) { return false; }
bool block_waits(const struct conn *c) { return false; }
bool block_let_go(struct conn *c, struct bytes wire) { abort(); }
const struct request *block_request(const struct conn *c) { abort(); }
void multi_each_of_exec(struct conn *c, const struct request *rq, multi_visit *each, void *ctx) { abort(); }
void multi_reset(struct conn *c) { abort(); }
// clang-format on

/* No search runs in the simulation, so none holds back a replica. */
void ask_replay_begins(uint64_t shards)
{
    (void)shards;
}

void ask_replay_ends(uint64_t shards)
{
    (void)shards;
}

bool ask_holds_replay(bool is_urgent)
{
    (void)is_urgent;
    return false;
}

bool note_unlogged(bool has_data)
{
    (void)has_data; /* A simulated node never changes `appendonly`. */
    return false;
}

const struct across_hooks across = {.may_leak = may_leak};
const struct one_address_hooks one_address = {.has_all_pends = has_all_pends};
