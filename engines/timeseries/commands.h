/* engines/timeseries/commands.h: the functions that the command specs in commands.c name. */
#ifndef MOON_TIMESERIES_COMMANDS_H
#define MOON_TIMESERIES_COMMANDS_H

#include "shard/engine.h"

/* Defined in write_cmd.c. */
cmd_run ts_create, ts_alter, ts_add, ts_madd, ts_incrby, ts_decrby, ts_del;
void ts_reply_done(struct exec *x, const char *error); /* Replies OK if `error` is NULL. */
/* rules.c */
cmd_run ts_createrule, ts_deleterule;
/* read_cmd.c */
cmd_run ts_get, ts_info, ts_range, ts_revrange, ts_nrange, ts_nrevrange, ts_read;
bool ts_asks_latest(const struct bytes *argv, uint32_t argc);
void ts_reply_labels(struct reply *reply, struct bytes labels);
/* query.c */
cmd_run_conn ts_mget, ts_mrange, ts_mrevrange, ts_queryindex, ts_querylabels;
/* query_answer.c */
bool ts_answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);

/* Tells whether the user of a query by labels may read a series. The node supplies it. */
extern bool (*ts_caller_may_read)(const struct call *c, struct bytes scope, struct bytes name);

#endif
