/* node/proxy/proxy_priv.h: what the files of this folder share. All of it belongs to the worker of the client. */
#ifndef MOON_NODE_PROXY_PROXY_PRIV_H
#define MOON_NODE_PROXY_PROXY_PRIV_H

#include "cluster/topology/slotmap.h"
#include "node/cluster/cluster.h"
#include "node/proxy/proxy.h"
#include "node/replication/group/link.h"
#include "shard/engine.h"

enum proxy_verdict {
    PROXY_LOCAL, /* this node runs or refuses it as usual */
    PROXY_QUEUE, /* MULTI queues it, wherever its keys are */
    PROXY_TAKEN, /* it was forwarded or refused, or it waits for its turn */
};

#define NO_SLOT 0xffffu
#define MANY_SLOTS 0xfffeu
#define CROSS_SLOT_ERROR "CROSSSLOT Keys in request don't hash to the same slot"
#define NOT_IN_MULTI                                                                               \
    "ERR This command involves all primaries and cannot be part of a transaction. Send it "        \
    "outside of MULTI"
#define RESEND_ERROR "RESEND not run" /* between nodes only */

/* What one node is sent for a job: one command or several. Their first error is the reply, or else the last reply. */
struct fragment {
    struct proxy_job *job;
    struct fragment *next_sent; /* on the same upstream */
    enum { FRAGMENT_UNSENT, FRAGMENT_SENT, FRAGMENT_DONE } state;
    uint16_t slot;       /* it goes to the primary of this slot; NO_SLOT: to `node` */
    struct topo_id node; /* where it went last */
    bool asking;         /* it goes to the node that imports the slot */
    uint32_t commands, replies_due;
    uint32_t keys; /* of a split command */
    struct buf request, reply;
    size_t merged; /* bytes of the reply that a merge has used */
};

/* Makes one reply of those of the fragments, none of which is an error. */
typedef void job_merge(struct proxy_job *j, struct reply *r);

enum job_flag {
    JOB_PIPELINED = 1 << 0,   /* may be under way together with others */
    JOB_BLOCKS = 1 << 1,      /* may wait without end */
    JOB_SCRIPT = 1 << 2,      /* calls commands that this node cannot check */
    JOB_WATCHED = 1 << 3,     /* an EXEC that is valid only on the upstream of its WATCH */
    JOB_SAME_LAYOUT = 1 << 4, /* the nodes must agree with `map` about who owns which slot */
    JOB_SLOTLESS = 1 << 5,    /* also for primaries without slots */
    JOB_CATALOG = 1 << 6,     /* indexes, workspaces: what it removes need not be on every node */
    JOB_UNWATCH = 1 << 7,     /* the peer first forgets what the client watched earlier */
    JOB_OWN_NODE = 1 << 8,    /* also for this node, if it is a replica */
    JOB_AS_USER = 1 << 9,     /* the peer needs the client's user, even one who may do everything */
};

/* One request of a client. */
struct proxy_job {
    struct proxy_job *next;
    struct proxy_client *client;
    struct slotmap *map; /* by which it was sent */
    uint32_t flags;
    struct fragment *fragments;
    uint32_t count, capacity, done;
    uint32_t *fragment_of, keys; /* a split command: the fragment of each key */
    uint64_t cursor_tag;         /* SCAN: of the layout when it was made */
    job_merge *merge;
    /* A reply did not have the shape that its command promises. The client gets MALFORMED_ERROR instead of the merge. */
    bool malformed;
    uint32_t pend;          /* its place in the order of replies */
    struct everywhere *ask; /* instead of these two: the question that waits for it */
};

/* The connection of one client to one node. */
struct upstream {
    struct upstream *next;
    struct proxy_client *client;
    struct topo_id node;
    uint64_t tag;           /* names it in a dial */
    struct flow_link *link; /* NULL: being dialled */
    bool lost;              /* the node cannot be reached, or has failed */
    bool fenced;            /* the peer may be refusing requests, after one that it refused */
    uint32_t silent_s;
    struct buf early;   /* requests, until there is a link */
    struct buf session; /* as the peer knows it */
    struct fragment *sent, **sent_tail;
    size_t scanned;      /* bytes of an incomplete reply that were looked at */
    uint64_t values_due; /* and how many values it lacks */
};

struct proxy_client {
    struct worker *worker;
    struct conn *conn; /* NULL: closed; freed in the next pass */
    struct proxy_client *next_ready;
    bool ready, wrote, saw_eof;
    bool on_proxy_port;
    uint8_t followers; /* enum catalog_followers: what its MULTI may still queue */
    struct proxy_job *jobs, *last_job;
    uint32_t jobs_count;
    uint32_t unsent, in_flight; /* fragments */
    struct upstream *upstreams;
    struct timer retry;
    uint32_t waited_ms; /* between retries and for dials, since the last reply */
    struct {
        uint16_t slot; /* NO_SLOT: nothing is watched */
        uint64_t tag;  /* of the upstream that watches; 0: none yet */
        bool asking;   /* on the node that imports the slot */
    } watch;
    struct { /* the connection is the far end of an upstream */
        bool fenced, denied;
        uint64_t layout; /* 0: any */
    } peer;
};

struct proxy_worker {
    struct proxy_client *ready;
    uint32_t dials;
    uint16_t *fragment_of_slot; /* scratch of a split: index + 1 */
};

static inline struct proxy_client *proxy__of(const struct conn *c) /* NULL: none so far */
{
    return c->part[CONN_PART(proxy)];
}
static inline bool proxy__begins(struct bytes text, const char *start)
{
    return text.len >= strlen(start) && memcmp(text.data, start, strlen(start)) == 0;
}

/* ---- client.c */
struct proxy_client *proxy__client(struct conn *c); /* made at the first call */
void proxy__wake(void *client);                     /* the next pass looks at it */

/* ---- job.c */
struct proxy_job *job__new(struct conn *c, uint32_t flags, job_merge *merge);
struct fragment *job__add(struct proxy_job *j, uint16_t slot); /* moves the other fragments */
void job__add_primaries(struct proxy_job *j, const struct bytes *argv, uint32_t argc);
void job__submit(struct proxy_job *j);
void job__free(struct proxy_job *j);
struct bytes job__error(const struct proxy_job *j); /* as on the wire; empty: none */
void jobs__advance(struct proxy_client *p);
void fragment__add_command(struct fragment *f, const struct bytes *argv, uint32_t argc);
/* The three ends of a fragment that was sent. */
void fragment__answered(struct fragment *f);
void fragment__not_delivered(struct fragment *f);
void fragment__outcome_unknown(struct fragment *f);

/* ---- upstream.c */
struct upstream *upstream__find(const struct proxy_client *p, struct topo_id id);
void upstream__send(struct fragment *f); /* to f->node */
void upstream__connected(struct upstream *u, const struct bus_bulk *bulk);
void upstreams__poll(struct proxy_client *p);
void upstreams__flush(struct proxy_client *p);
void upstreams__cron(struct proxy_client *p);

/* ---- dial.c */
void dial__start(struct upstream *u);
void dial__listen(struct worker *w, bool on);
bool dial__pending(const struct worker *w);
void dial__take(struct worker *w);

/* ---- peer.c */
void peer__init(void);
/* Takes the socket of `bulk`; true: also its TLS session. */
bool peer__open(struct worker *w, const struct bus_bulk *bulk);
void peer__write_session(const struct proxy_job *j, struct buf *out);
bool peer__layout_held(struct call *c); /* false: slots moved while c ran, and that is its reply */
uint32_t peer__user_flags(const struct cmd_spec *spec); /* JOB_SCRIPT, JOB_AS_USER or 0 */
bool peer__admits(struct conn *c, const struct request *rq);
uint64_t peer__layout(const struct slotmap *m); /* a checksum of which node has which slots */

/* ---- route.c */
uint16_t route__slot(struct worker *w, const struct request *rq); /* or NO_SLOT, MANY_SLOTS */
bool route__is_migrating(const struct slotmap *m, uint16_t slot); /* key by key */
bool route__is_local(const struct worker *w, uint16_t slot);
bool route__has_other_groups(const struct worker *w); /* with slots */
/* False: rq waits for earlier requests or for the end of a pause, or it was refused. */
bool route__may_start(struct conn *c, const struct request *rq, bool overlaps);
enum proxy_verdict route__refuse(struct conn *c, const struct request *rq, const char *error);

/* ---- transaction.c */
enum proxy_verdict transaction__watch(struct conn *c, const struct request *rq);
enum proxy_verdict transaction__exec(struct conn *c, const struct request *rq);
void transaction__unwatch(struct conn *c);

/* ---- scan.c */
enum proxy_verdict cluster_scan__route(struct conn *c, const struct request *rq);
uint64_t cluster_scan__next(const struct proxy_job *j, uint64_t node_cursor);

/* ---- foreign.c */
void foreign__run_dbsize(struct call *c);

/* ---- split.c */
/* The fragment of that slot, made if need be, which is to answer element k of the reply. */
struct fragment *split__deal(struct proxy_job *j, uint32_t k, uint16_t slot);
void split__dealt(struct proxy_job *j); /* after the last element */
bool split__is_possible(const struct request *rq);
void split__by_slot(struct conn *c, const struct request *rq);

/* ---- replies.c */
#define MALFORMED_ERROR                                                                            \
    "-ERR Another node sent a reply of an unexpected form, so the outcome of this command is "     \
    "unknown. Check that the versions of the nodes work together"
/* Each reads on in the fragment's reply. If something else is there, it sets `malformed` of the job and returns 0 or "". */
int64_t fragment__next_count(struct fragment *f); /* the head of an array, a set or a map */
struct bytes fragment__next_string(struct fragment *f);
struct bytes fragment__next_value(struct fragment *f); /* of any type, as on the wire */
job_merge replies__first, replies__workspace, replies__sum, replies__by_key, replies__any,
    replies__all_true, replies__keys, replies__scan;

/* ---- scatter.c */
cmd_run_conn scatter__answer, scatter__answer_clock, scatter__answer_series;

/* ---- what the part calls (client.c) */
bool proxy_admit(struct conn *c, struct request *rq); /* ADMIT_ROUTE */
bool proxy_peer_command(struct conn *c,
                        struct request *rq); /* ADMIT_UNKNOWN: the commands that only peers have */
bool proxy_blocks(const struct conn *c);     /* c waits in a blocking command that was forwarded */
void proxy_accepted(struct conn *c);
/* engine_ask() over all primaries, or over the shards of this node if they are all there is to ask. */
void proxy_ask(struct call *c, const struct engine *engine, struct bytes question,
               engine_join *join, void *arg);
/* By slot: does another group answer for it? The caller frees SLOT_COUNT bytes of MEM_REPLY. */
bool *proxy_foreign_slots(const struct worker *w);

#endif
