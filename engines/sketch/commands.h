/* engines/sketch/commands.h: the functions that the command specs in commands.c name. */
#ifndef MOON_SKETCH_COMMANDS_H
#define MOON_SKETCH_COMMANDS_H

#include "shard/exec/spec.h"

/* filter_cmd.c */
cmd_run bf_reserve, bf_add, bf_madd, bf_insert, bf_exists, bf_mexists, bf_card, bf_debug, bf_info,
    bf_scandump, bf_loadchunk;
cmd_run cf_reserve, cf_add, cf_addnx, cf_insert, cf_insertnx, cf_exists, cf_mexists, cf_count,
    cf_del, cf_compact, cf_info, cf_debug, cf_scandump, cf_loadchunk;
/* counts.c */
cmd_run cms_initbydim, cms_initbyprob, cms_incrby, cms_query, cms_merge, cms_info;
/* topk_cmd.c */
cmd_run topk_reserve, topk_add, topk_incrby, topk_replay, topk_query, topk_count, topk_list,
    topk_info;
/* tdigest_cmd.c */
cmd_run td_create, td_reset, td_add, td_merge, td_min, td_max, td_quantile, td_cdf, td_rank,
    td_revrank, td_byrank, td_byrevrank, td_trimmed_mean, td_info;

#endif
