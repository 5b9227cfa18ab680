/* shard/exec/meter.h: what one command may use of time and of working memory, in all its paths, patterns and keys together. A command
 * whose cost a client can multiply asks before it works, and before its first change. A command from a log is never refused, since
 * it has succeeded before. */
#ifndef MOON_EXEC_METER_H
#define MOON_EXEC_METER_H

#include "shard/base/budget.h"
#include "shard/exec/exec.h"

/* A step takes about 5 ns. A command adds to these what a few passes over its data take. */
#define EXEC_STEPS (4 << 20)
#define ERR_STEPS "ERR the command takes too many steps: ask for less at once"

struct exec_meter {
    int64_t steps_left; /* Negative: the command has to fail. */
    size_t taken;
    struct work_memory memory; /* It is charged to the workspace of the first key. */
    bool is_open, is_unlimited;
    struct reply *incomplete; /* exec_matches() has run out of steps, so this reply is replaced. */
};
struct exec_meter *exec_meter(const struct exec *x);
/* These two functions send no reply. If they return false, the command must fail with ERR_STEPS or
 * ERR_BUDGET. The memory counts until the command ends. */
MUST_CHECK bool exec_spend(struct exec *x, uint64_t steps);
MUST_CHECK bool exec_take_memory(struct exec *x, size_t bytes);
/* Matches a glob pattern, for a command that only reads. Once the steps are used up it returns
 * false, and `reply`, which is the command's own, is replaced by ERR_STEPS at its end. */
bool exec_matches(const struct exec *x, struct reply *reply, struct bytes pattern,
                  struct bytes text);

/* These charge for the repeats of a command that works through a value each time that it is named.
 * `cost` gives the steps for one of the `count` names. Call them before the first change. They
 * return false after replying with ERR_STEPS. */
typedef uint64_t exec_cost(struct exec *x, struct bytes name, const void *ctx);
exec_cost exec_cost_of_key;
#define FREE_REPEATS 8u
MUST_CHECK bool exec_afford_repeats(struct exec *x, const struct bytes *names, uint32_t count,
                                    exec_cost *cost, const void *ctx);
/* The same for the keys from argv[first] on. */
MUST_CHECK bool exec_afford_keys(struct exec *x, uint32_t first, uint32_t count);
/* The steps of copying so many bytes into fresh memory. */
#define COPY_STEPS(bytes) ((uint64_t)(bytes) / 2)

/* The caller of a command's run() calls this afterwards. */
extern _Thread_local struct exec_meter exec__meter;
void exec__meter_close(void);
static inline void exec_meter_end(void)
{
    if (unlikely(exec__meter.is_open)) exec__meter_close();
}

#endif
