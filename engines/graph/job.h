/* engines/graph/job.h: one command on one graph, as one transaction. */
#ifndef MOON_GRAPH_JOB_H
#define MOON_GRAPH_JOB_H

#include "engines/graph/args.h"
#include "engines/graph/commands.h"
#include "engines/graph/plan/query.h"
#include "engines/graph/reply.h"
#include "engines/paced/shared_job.h"
#include "shard/exec/job.h"
#include "shard/exec/running.h"

struct engine_state {
    struct engine_host *host;
    struct gquery_cache *cache;
    struct engine_link running,
        queued; /* rings of jobs: those that want slices; writers behind another */
    struct gchore *chores;
    struct gsaving *savings; /* transfer.c */
    bool writer_ended;       /* the queued ones are yet to hear of it */
};
struct engine_state *gjob_open(struct engine_host *host);
void gjob_close(struct engine_state *e);
bool gjob_work(struct engine_state *e, uint32_t budget_us);
/* Drops a reference; what is left to tidy or free is done in slices. */
void gjob_drop_graph(struct engine_state *e, struct graph *g);

struct gjob;
/* Runs on the query's stack, with the arguments behind the key. */
typedef bool gjob_native(struct gargs *args, struct greply *out);
struct gjob_request {
    gjob_native *native; /* NULL: argv[2] is a statement */
    void (*answer)(const struct gjob *j,
                   struct reply *r); /* around j->out; NULL: that is the reply */
    struct gquery_options
        options;      /* mode, flags, `row` (given the job), timeout (0: the default) */
    bool creates;     /* a missing graph; else that is an error */
    bool must_create; /* A graph that exists already is an error. */
    bool compact, iso_times;
    bool has_valid_at, has_as_of;
    int64_t valid_at_ms, as_of_ms;
};
struct gjob {
    struct exec_job deferred; /* first */
    struct engine_link link, *ring;
    struct shared_job
        shared; /* While it runs, the query, `state`, `out` and `rows` are another thread's. */
    struct engine_state *engine;
    struct gjob_request request;
    struct gquery *query;
    enum gquery_state state;
    struct graph *graph; /* with a reference, from the begin of the transaction */
    struct graph *past;  /* AS_OF: what is read in place of the key, with a reference */
    struct graph_txn *txn;
    bool writes, is_new;          /* is_new: the graph gets its key at the commit */
    struct running_query running; /* listed once it takes long */
    const struct exec *command;   /* while a run of the command advances the job; else NULL */
    struct greply out;
    uint64_t rows, began_ticks;
    size_t bytes;
    const struct cmd_spec *spec;
    uint32_t argc;
    struct bytes argv[]; /* of a native command: a copy */
};

/* For every run of the command: begins its job or goes on with it. */
void gjob_run(struct exec *x, const struct gjob_request *request);
uint64_t gjob_elapsed_ns(const struct gjob *j);
/* False: the error was replied. */
MUST_CHECK bool gjob_arg_timeout(struct exec *x, uint32_t i, struct gjob_request *request);

#endif
