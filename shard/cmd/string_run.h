/* shard/cmd/string_run.h: the string commands whose specs are in string.c. */
#ifndef MOON_CMD_STRING_RUN_H
#define MOON_CMD_STRING_RUN_H

#include "shard/exec/exec.h"

void string_reply(struct exec *x, const struct record *r); /* Replies with a null if r is NULL. */

/* string_set.c */
void string_run_set(struct exec *x);
void string_run_setnx(struct exec *x);
void string_run_setex(struct exec *x);
void string_run_psetex(struct exec *x);
void string_run_getset(struct exec *x);
void string_run_getdel(struct exec *x);
void string_run_getex(struct exec *x);
void string_run_mset(struct exec *x);
void string_run_msetnx(struct exec *x);
void string_run_msetex(struct exec *x);
void string_run_delex(struct exec *x);
void string_run_delifeq(struct exec *x);
void string_run_digest(struct exec *x);

void string_run_increx(struct exec *x); /* increx.c */
void string_run_lcs(struct exec *x);    /* lcs.c */

#endif
