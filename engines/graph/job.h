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
#include "shard/exec/shard.h"

struct engine_state {
    struct engine_host *host;
    struct gquery_cache *cache;
    /* Circular lists of jobs: those that want slices, and writers that wait for another writer. */
    struct engine_link running, queued;
    struct gchore *chores;
    struct gsaving *savings; /* The graphs being serialized for DUMP or COPY (transfer.c). */
    bool writer_ended;       /* The queued writers have yet to be woken. */
    struct {                 /* The scan for indexes to build (postpone.c). */
        bool waits;
        struct timer timer;
        uint64_t cursor;
        uint32_t dbs_left;
    } postponed;
};
struct engine_state *gjob_open(struct engine_host *host);
void gjob_close(struct engine_state *e);
bool gjob_work(struct engine_state *e, uint32_t budget_us);
/* Drops a reference to the graph. Any remaining cleanup or freeing is done in slices. */
void gjob_drop_graph(struct engine_state *e, struct graph *g);
void gpostpone_if_restored(struct graph *g, const struct exec *x, struct bytes key);
void gpostpone_close(struct engine_state *e);
bool gpostpone_work(struct engine_state *e); /* Returns true to be called again. */

struct gjob;
/* The body of a non-Cypher ("native") command. It runs on the query's stack, with the arguments
 * after the key. */
typedef bool gjob_native(struct gargs *args, struct greply *out);
struct gjob_request {
    gjob_native *native; /* If NULL, argv[2] is a Cypher statement. */
    /* Builds the reply around j->out. If NULL, j->out is the whole reply. */
    void (*answer)(const struct gjob *j, struct reply *r);
    /* The caller sets the mode, the flags, the `row` callback (whose argument is the job) and the
     * timeout (0 for the default). */
    struct gquery_options options;
    /* Create the graph if it is missing. Otherwise a missing graph is an error. */
    bool creates;
    bool must_create; /* Fail if the graph already exists. */
    bool compact, iso_times;
    bool has_valid_at, has_as_of;
    int64_t valid_at_ms, as_of_ms;
};
struct gjob {
    struct exec_job deferred; /* Must be the first field. */
    struct engine_link link, *ring;
    struct shared_job
        shared; /* While this runs, another thread owns the query, `state`, `out` and `rows`. */
    struct engine_state *engine;
    struct gjob_request request;
    struct gquery *query;
    enum gquery_state state;
    struct graph *graph; /* The job holds a reference from the start of the transaction. */
    /* For AS_OF: a reference to the version that is read instead of the key. */
    struct graph *past;
    struct graph_txn *txn;
    /* `is_new`: the graph does not exist yet, and gets its key at the commit. */
    bool writes, is_new;
    bool has_paused;
    /* The entry in the list of running queries, which is made once the query has run for long. */
    struct running_query running;
    const struct exec *command; /* Set only while the command itself is advancing the job. */
    struct greply out;
    uint64_t rows, began_ticks;
    size_t bytes;
    const struct cmd_spec *spec;
    uint32_t argc;
    struct bytes argv[]; /* A copy of a native command's arguments. */
};

/* Begins or continues the command's job. Call it each time the command is run or resumed. */
void gjob_run(struct exec *x, const struct gjob_request *request);
uint64_t gjob_elapsed_ns(const struct gjob *j);
/* Returns false after an error reply. */
MUST_CHECK bool gjob_arg_timeout(struct exec *x, uint32_t i, struct gjob_request *request);

#endif
