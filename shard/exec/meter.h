/* shard/exec/meter.h: limits the CPU time and working memory of one command, summed over all its
 * paths, patterns and keys. A command whose cost a client can multiply charges the meter before it
 * does the work, and before its first change. A replayed command is never refused, since it has
 * succeeded before. */
#ifndef MOON_EXEC_METER_H
#define MOON_EXEC_METER_H

#include "shard/base/memory/budget.h"
#include "shard/exec/exec.h"

/* The base number of steps that one command may take, at about 5 ns each. A command adds enough
 * steps for a few passes over its data. */
#define EXEC_STEPS (4 << 20)
#define ERR_STEPS "ERR the command takes too many steps: ask for less at once"

struct exec_meter {
    int64_t steps_left; /* If this is negative, the command must fail. */
    size_t taken;
    struct work_memory memory; /* Working memory, charged to the workspace of the first key. */
    bool is_open, is_unlimited;
    /* If set, the command could not finish this reply, and `error` replaces it at the end. */
    struct reply *incomplete;
    const char *error;
    uint64_t unpolled; /* Steps that the command has counted since it called exec_must_stop(). */
    bool is_listed;    /* QUERY LIST shows the command. */
    uint64_t end_ns;   /* When a listed command of a workspace must end, or 0. */
};
struct exec_meter *exec_meter(const struct exec *x);
/* Returns the workspace of a request's first key (budget.h), wherever that is among its arguments, or 0. */
uint64_t exec_tenant_of(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                        struct arena *scratch);
/* These two functions charge steps and working memory. They send no reply: if they return false,
 * the command must fail with ERR_STEPS or ERR_BUDGET. The memory stays charged until the command
 * ends. */
MUST_CHECK bool exec_spend(struct exec *x, uint64_t steps);
MUST_CHECK bool exec_take_memory(struct exec *x, size_t bytes);
/* Runs a command for the workspace of its key (account.h), and under the allocator's veto (veto.h). Every
 * run of a workspace's command goes through here, whichever way it took to its shard. If
 * x->scratch outgrows the limit, a command on collections is abandoned with ERR_BUDGET. So until such
 * a command opens a key, it may own no memory from mem_alloc(). */
void exec_run_under_veto(struct exec *x, cmd_run *run);
/* Like exec_open(), for a command that writes strings. Those are never under the veto, since they
 * store only their arguments, and so SET need not lift it. */
void exec_open_unvetoed(struct exec *x, struct bytes name, struct change *c);
/* Matches a glob pattern, for a command that only reads. Once the steps are used up it returns
 * false, and `reply`, which is the command's own, is replaced by ERR_STEPS at its end. */
bool exec_matches(const struct exec *x, struct reply *reply, struct bytes pattern,
                  struct bytes text);
/* Like reply_later_done(), for a command that counts its own steps because it runs on no shard. If
 * `steps_left` is negative, ERR_STEPS replaces the aggregate. */
void reply_later_within(struct reply *r, struct reply_later later, int64_t count,
                        int64_t steps_left);
/* A command whose steps grow with its data calls this every EXEC_POLL_STEPS or so. The first call
 * lists the command for QUERY KILL, and later ones treat it like a long script: the node answers
 * BUSY, or a workspace's time runs out. If this returns true, the command must end without a change,
 * and its reply is replaced by the reason. */
#define EXEC_POLL_STEPS (1 << 20)
MUST_CHECK bool exec_must_stop(const struct exec *x);
/* Returns true if a command that draws random elements should go on, with `left` of them to come.
 * It stops once its reply is refused, or its workspace's time has run out. */
static inline bool exec_draws_on(const struct exec *x, uint64_t left)
{
    return left > 0 && !x->reply->too_large &&
           (left % (EXEC_POLL_STEPS / 16) != 0 || !(x->access & ACCESS_SCOPED) ||
            !exec_must_stop(x));
}

/* Limits commands that process a whole value each time its name appears in the arguments.
 * exec_afford_repeats() charges steps for names that are repeated often; `cost` gives the steps for
 * one occurrence. Call it before the first change. It returns false after replying ERR_STEPS. */
typedef uint64_t exec_cost(struct exec *x, struct bytes name, const void *ctx);
exec_cost exec_cost_of_key;
#define FREE_REPEATS 8u
MUST_CHECK bool exec_afford_repeats(struct exec *x, const struct bytes *names, uint32_t count,
                                    exec_cost *cost, const void *ctx);
/* Like exec_afford_repeats(), for the `count` keys from argv[first] on. */
MUST_CHECK bool exec_afford_keys(struct exec *x, uint32_t first, uint32_t count);
/* The WAL repeats a key for each part of a stream, and for each expiry time of a hash's fields. This
 * function refuses to store `r` under `key` if those repeats would dwarf the value. It returns false
 * after an error reply. */
struct record;
MUST_CHECK bool exec_afford_key_of(struct exec *x, const struct record *r, struct bytes key);
/* The cost in steps of copying `bytes` bytes into newly allocated memory. */
#define COPY_STEPS(bytes) ((uint64_t)(bytes) / 2)

/* This thread's meter. The caller of a command's run() must call exec_meter_end() afterwards. */
extern _Thread_local struct exec_meter exec__meter;
void exec__meter_close(void);
static inline void exec_meter_end(void)
{
    if (unlikely(exec__meter.is_open)) exec__meter_close();
}

#endif
