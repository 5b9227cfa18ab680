/* node/proxy/proxy_priv.h: the proxy's internal state, all of which belongs to the client's
 * worker. A forwarded request is a job made of fragments. Each fragment travels on an upstream,
 * the client's own channel to one node (link.h). On that node, the channel ends in a connection
 * that is called a peer. */
#ifndef MOON_NODE_PROXY_PROXY_PRIV_H
#define MOON_NODE_PROXY_PROXY_PRIV_H

#include "cluster/topology/slotmap.h"
#include "node/cluster/cluster.h"
#include "node/one_address.h"
#include "node/replication/group/link.h"
#include "shard/engine.h"

enum proxy_verdict {
    PROXY_LOCAL, /* This node runs or refuses the request as usual. */
    PROXY_QUEUE, /* MULTI queues the request, wherever its keys are. */
    PROXY_TAKEN, /* The request was forwarded, refused or postponed. */
};

#define NO_SLOT 0xffffu
#define CROSS_SLOT_ERROR "CROSSSLOT Keys in request don't hash to the same slot"
#define NOT_IN_MULTI                                                                               \
    "ERR This command involves all primaries and cannot be part of a transaction. Send it "        \
    "outside of MULTI"
#define RESEND_ERROR "RESEND not run" /* Only nodes see this error; it means "safe to retry". */

/* Where the keys of a request or transaction are. It begins as NOWHERE. */
struct whereabouts {
    uint16_t slot; /* The slot of the first key, or NO_SLOT. */
    bool several;  /* Other keys are in other slots. */
    bool apart;    /* No one node may serve them all. */
    bool marked;   /* CLUSTER SETSLOT has marked one of the slots to move key by key. */
};
#define NOWHERE ((struct whereabouts){.slot = NO_SLOT})

/* A fragment holds the commands that one node is sent for a job. Its reply is the first error
 * among their replies, or else the last reply. */
struct fragment {
    struct proxy_job *job;
    struct fragment *next_sent; /* The next fragment in flight on the same upstream. */
    enum { FRAGMENT_UNSENT, FRAGMENT_SENT, FRAGMENT_DONE } state;
    uint16_t slot; /* The fragment goes to this slot's primary, or to `node` if it is NO_SLOT. */
    bool several;  /* It also has keys of other slots of that group. */
    struct topo_id node; /* The node that the fragment was last sent to. */
    bool is_optional;    /* It is not retried or waited for long, and its failure is no error. */
    bool asking;         /* Send the fragment with ASKING to the node that imports the slot. */
    uint32_t commands, replies_due;
    uint32_t keys; /* While a command is split: the keys that are still to be written. */
    struct buf request, reply;
    size_t merged; /* Bytes of the reply that the merge has consumed. */
};

/* Merges the fragments' replies into the client's reply. It is called only if job__error() found
 * no error. */
typedef void job_merge(struct proxy_job *j, struct reply *r);

enum job_flag {
    JOB_PIPELINED = 1 << 0,   /* May be in flight together with other jobs. */
    JOB_BLOCKS = 1 << 1,      /* May block indefinitely. */
    JOB_SCRIPT = 1 << 2,      /* Runs a script, whose commands this node cannot check. */
    JOB_WATCHED = 1 << 3,     /* An EXEC that is valid only on the upstream of its WATCH. */
    JOB_SAME_LAYOUT = 1 << 4, /* All nodes must agree with `map` about who owns each slot. */
    JOB_SLOTLESS = 1 << 5,    /* Also goes to primaries without slots. */
    /* Concerns indexes or workspaces, so "not found" from only some nodes is not an error. */
    JOB_CATALOG = 1 << 6,
    JOB_UNWATCH = 1 << 7,  /* The peer first drops the client's earlier WATCH. */
    JOB_OWN_NODE = 1 << 8, /* Also runs on this node, and on the other replicas that answer. */
    /* The peer must run the job as the client's user, even an unrestricted one. */
    JOB_AS_USER = 1 << 9,
    JOB_SELECTS = 1 << 10,       /* An EXEC that changes the selected database to `db`. */
    JOB_ONE_NODE_EACH = 1 << 11, /* Each node answers for itself, and asks no other. */
    JOB_IN_TXN = 1 << 12,        /* Is valid only on the upstream of the client's TXN. */
    JOB_BEGINS_TXN = 1 << 13,
    JOB_COMMITS_TXN = 1 << 14,
    JOB_FLUSHES = 1 << 15,   /* If it succeeds, the indexes are dropped before the reply. */
    JOB_UNBLOCKED = 1 << 16, /* CLIENT UNBLOCK has ended it, so it must not block anew elsewhere. */
};

/* One forwarded request of a client. */
struct proxy_job {
    struct proxy_job *next;
    struct proxy_client *client;
    struct slotmap *map; /* The slot map by which the job was routed. */
    uint32_t flags;
    struct fragment *fragments;
    uint32_t count, capacity, done;
    /* For a split command: each key's fragment index, and the number of keys. */
    uint32_t *fragment_of, keys;
    const struct cmd_spec *split; /* The split command, or NULL. */
    uint8_t db;
    uint64_t cursor_tag; /* For SCAN: the layout tag at the time the job was created. */
    job_merge *merge;
    struct buf scripts; /* The hashes of the scripts that it calls by hash. */
    /* A reply did not have the shape that its command promises. The client gets MALFORMED_ERROR
     * instead of the merged reply. */
    bool malformed;
    uint32_t pend; /* The job's place in the connection's reply order. */
    /* If set, the request to all primaries (scatter.c) that takes the result; `merge` and `pend`
     * are then not used. */
    struct everywhere *ask;
};

/* The options with which a peer runs a client's requests. */
struct peer_session {
    bool is_set, as_user, is_scoped;
    uint8_t proto, durability;
    uint32_t options; /* See @SESSION in peer.c. */
    uint64_t layout;
};

/* The channel of one client to one node. */
struct upstream {
    struct upstream *next;
    struct proxy_client *client;
    struct topo_id node;
    uint64_t tag;            /* Tells this upstream from the client's earlier ones. */
    struct proxy_link *link; /* NULL once the channel is lost. */
    uint32_t channel;
    bool lost;          /* The node is unreachable or has failed. */
    bool was_delivered; /* If it is lost: the node may have got its requests. */
    bool fenced; /* The peer has returned an error, and may refuse all requests until @RESUME. */
    uint32_t silent_s;
    struct buf in;               /* Replies that are still to be read. */
    struct peer_session session; /* The session that the last @SESSION command sent to the peer. */
    uint64_t tracking;  /* The version of the client's CLIENT TRACKING that the peer has, or 0. */
    struct buf scripts; /* The hashes of the scripts that the peer was given. */
    struct fragment *sent, **sent_tail;
    size_t scanned;      /* Bytes of an incomplete reply that were already scanned. */
    uint64_t values_due; /* RESP values that the incomplete reply still lacks. */
};

struct proxy_client {
    struct worker *worker;
    /* NULL once closed; the struct is then freed in the next event-loop iteration. */
    struct conn *conn;
    struct proxy_client *next_ready;
    bool ready, wrote, saw_eof;
    bool has_lingered; /* The replies so far have waited long enough. */
    bool on_proxy_port;
    bool queues_ruled; /* Its MULTI has queued a key whose slot a tag rule decides. */
    bool listens;      /* It has subscribed to something, and so needs the news of all nodes. */
    /* @SCOPE has chosen the whole cluster, or this member. */
    bool covers_cluster;
    struct topo_id chosen_node;
    /* An enum catalog_followers: which commands the client's MULTI may still queue. */
    uint8_t followers;
    struct proxy_job *jobs, *last_job;
    uint32_t jobs_count;
    uint32_t unsent, in_flight; /* Counts of fragments. */
    struct upstream *upstreams;
    struct timer retry;
    struct timer linger;   /* Ends CONN_LINGERS. */
    uint64_t lingers_from; /* The offset of the output for which it was armed, plus 1. */
    uint32_t waited_ms;    /* Time spent on retries and dials since the last reply. */
    struct {
        struct whereabouts keys; /* NOWHERE if nothing is watched on an upstream. */
        uint64_t tag;            /* Tag of the upstream that holds the WATCH, or 0. */
        bool asking;             /* The WATCH is on the node that imports the slot. */
    } watch;
    struct {
        struct topo_id node; /* Where the client's TXN has gone, or none. */
        uint64_t tag;        /* Tag of the upstream that holds it, or 0 if it is lost. */
    } txn;
    struct { /* Used when this connection is the far end of another node's upstream. */
        bool fenced, denied, listens;
        /* CLIENT UNBLOCK has arrived, and the request that it is for has yet to block. */
        bool unblocks, unblocks_by_error;
        uint64_t layout; /* The slot layout that requests require, or 0 for any. */
    } peer;
};

struct proxy_worker {
    struct proxy_client *ready;
    /* All links, and those that an iteration must look at. */
    struct proxy_link *links, *busy_links;
    bool links_are_due;           /* The thread must not sleep before it has. */
    uint64_t map_version, layout; /* The last slot map seen, and its layout. */
    uint32_t quick_sent;          /* The sum of the links' fields of that name. */
    struct timer gather;          /* Ends the wait for their answers. */
    struct proxy_job *spare_jobs;
    uint32_t spare_jobs_count;
    uint32_t dials;
    uint64_t upstreams;
    struct buf scratch;
    /* Scratch table for splitting a command: the fragment index + 1, or 0, of each slot and then
     * of each group. */
    uint16_t *fragment_of_slot;
};

/* Returns the connection's proxy state, or NULL if it has none yet. */
static inline struct proxy_client *proxy__of(const struct conn *c)
{
    return c->part[CONN_PART(proxy)];
}
static inline bool proxy__begins(struct bytes text, const char *start)
{
    return text.len >= strlen(start) && memcmp(text.data, start, strlen(start)) == 0;
}

#define SPLIT_TABLE_SIZE (SLOT_COUNT + TOPOLOGY_NODES_MAX)

/* ---- The proxy state of a connection (client.c). */
/* Returns the connection's proxy state, creating it on first use. */
struct proxy_client *proxy__client(struct conn *c);
/* Schedules the client for the next event-loop iteration. */
void proxy__wake(struct proxy_client *p);
/* Lets the client's earlier replies wait a moment for those of its jobs. */
void proxy__linger(struct proxy_client *p);

/* ---- The queue of forwarded requests (job.c). */
struct proxy_job *job__new(struct conn *c, uint32_t flags, job_merge *merge);
/* Adds a fragment. This invalidates pointers to the job's other fragments. */
struct fragment *job__add(struct proxy_job *j, uint16_t slot);
/* Adds a fragment for the primary that has those keys. */
struct fragment *job__add_for(struct proxy_job *j, struct whereabouts keys);
/* Adds a fragment of one command, in RESP, for the node with that index in the job's map. */
struct fragment *job__add_for_node(struct proxy_job *j, uint32_t index, struct bytes command);
void job__add_answered(struct proxy_job *j, struct bytes reply);
void job__add_primaries(struct proxy_job *j, const struct bytes *argv, uint32_t argc);
void job__submit(struct proxy_job *j);
void job__free(struct proxy_job *j);
void jobs__free_spares(struct worker *w);
/* Returns the job's error in RESP, or empty bytes if there is none. */
struct bytes job__error(const struct proxy_job *j);
void jobs__advance(struct proxy_client *p);
void fragment__add_command(struct fragment *f, const struct bytes *argv, uint32_t argc);
/* Adds a client's command. A script becomes known by its hash, here and there. */
void fragment__add_request(struct fragment *f, const struct request *rq);
/* A fragment that was sent ends with exactly one of these three calls. */
void fragment__answered(struct fragment *f);
void fragment__not_delivered(struct fragment *f);
void fragment__outcome_unknown(struct fragment *f);

/* ---- A client's channels to other nodes (upstream.c). */
struct upstream *upstream__find(const struct proxy_client *p, struct topo_id id);
void upstream__send(struct fragment *f); /* Sends the fragment to f->node. */
/* Sends a command that has no reply. Accepts NULL. */
void upstream__report(struct upstream *u, struct bytes command);
/* Opens a channel to that node if there is none, and brings its session up to date. */
void upstream__keep_reported(struct proxy_client *p, struct topo_id id);
/* The link calls these two functions. */
void upstream__hear(struct upstream *u, struct bytes data);
void upstream__lose(struct upstream *u, bool was_delivered);
bool upstreams__unblock(struct conn *c, struct bytes error);
void upstreams__poll(struct proxy_client *p);
void upstreams__cron(struct proxy_client *p);

/* ---- Serving requests that other nodes forward here (peer.c). */
void peer__init(void);
/* Opens the peer of a plain link, taking over the socket of `bulk`. Returns true if it also took over
 * the TLS session. */
bool peer__open(struct worker *w, const struct bus_bulk *bulk);
void peer__try_unblock(struct proxy_client *p);
void peer__begin(struct conn *c); /* Makes a new connection a peer. */
/* Writes the @SESSION command that a job needs, unless *told already says the same. */
void peer__write_session(const struct proxy_job *j, struct peer_session *told, struct buf *out);
/* Returns true if the slot layout is still the one that `c` requires. Otherwise it replies with
 * RESEND_ERROR. */
bool peer__layout_held(struct call *c);
uint32_t peer__user_flags(const struct cmd_spec *spec); /* Returns JOB_SCRIPT, JOB_AS_USER or 0. */
bool peer__admits(struct conn *c, const struct request *rq);
/* Returns the layout: a checksum of which primary owns which slots. */
uint64_t peer__layout(const struct slotmap *m);

/* ---- Deciding whether a request runs here or is forwarded (route.c). */
void route__add_slot(const struct slotmap *m, struct whereabouts *keys, uint16_t slot);
void route__add_keys(struct worker *w, struct whereabouts *keys, const struct request *rq);
/* Returns the place of a request that names no key but needs the data: this node's group, or if
 * that has no slots another. */
struct whereabouts route__home(const struct worker *w);
/* Returns true if CLUSTER SETSLOT has marked the slot to move key by key. */
bool route__is_migrating(const struct slotmap *m, uint16_t slot);
/* Returns true if this node serves those keys to c: as their primary, or after READONLY as a
 * replica, unless the request writes. */
bool route__is_local(const struct conn *c, struct whereabouts keys, bool writes);
bool route__is_one_group(const struct slotmap *m); /* True if one group has all keys. */
/* Returns true if c uses the one address, so that its requests may be forwarded. */
bool route__is_proxied(const struct conn *c, const struct request *rq);
bool route__is_one_address(const struct conn *c);
void route__note_address(struct conn *c); /* Brings ACCESS_ONE_ADDRESS up to date. */
/* Returns true for KEYS, FLUSHALL and the like. */
bool route__covers_all_keys(const struct cmd_spec *spec);
/* Returns the one slot to which a workspace or a pattern confines such a command, or NO_SLOT. */
uint16_t route__slot_of_listing(struct bytes scope, const struct request *rq);
bool route__writes(const struct request *rq);
/* These implement struct cluster_proxy. */
bool route__takes_request(struct conn *c, const struct request *rq);
bool route__takes_blocked(struct conn *c);
/* Returns false if the request must wait for earlier requests or for the end of a pause, or if
 * it was refused. */
bool route__may_start(struct conn *c, const struct request *rq, bool overlaps);
enum proxy_verdict route__refuse(struct conn *c, const struct request *rq, const char *error);

/* ---- Choosing where the commands of an admin-port connection run (scope.c). */
cmd_run_conn scope__run;
/* Returns true if rq is served as in proxy mode because it comes from the admin port. */
bool scope__forwards(const struct conn *c, const struct request *rq);
enum proxy_verdict scope__to_node(struct conn *c, const struct request *rq);

/* ---- Forwarding WATCH and EXEC (transaction.c). */
enum proxy_verdict transaction__watch(struct conn *c, const struct request *rq);
/* Unless `may_stay`, a transaction with keys is forwarded even if a replica could serve it. */
enum proxy_verdict transaction__exec(struct conn *c, const struct request *rq, bool may_stay);
void transaction__unwatch(struct conn *c);

/* ---- A TXN on another node (away.c). */
enum proxy_verdict away__route(struct conn *c, const struct request *rq);

/* ---- Clients that wait for news of other nodes (listeners.c). */
/* Returns true if the other nodes must be updated on c's subscriptions. */
bool listeners__review(struct conn *c);
void listeners__set_peer(struct proxy_client *p, bool listens);
void listeners__cron(struct conn *c);
void listeners__follow_map(struct worker *w);

/* ---- Finding the tag rules that would have kept a request on one node (suggest.c). */
struct kinship { /* The common beginning of some keys. It begins as zero. */
    uint8_t common[256];
    size_t len, keys;
};
void suggest__add_keys(struct conn *c, const struct request *rq, void *kinship);
void suggest__note(const struct kinship *k); /* Those keys were refused with CROSSSLOT. */
void suggest__reply(struct reply *r);

/* ---- SCAN over all primaries (scan.c). */
enum proxy_verdict cluster_scan__route(struct conn *c, const struct request *rq);
uint64_t cluster_scan__next(const struct proxy_job *j, uint64_t node_cursor);

/* ---- Leaving out keys that this node holds but does not own (foreign.c). */
void foreign__run_dbsize(struct call *c);

/* ---- Splitting a multi-key command (split.c). */
/* Assigns element k of the reply to the fragment for `slot`, creating it if necessary, and
 * returns that fragment. */
struct fragment *split__distribute(struct proxy_job *j, uint32_t k, uint16_t slot);
/* Resets the scratch table. Call it after the last split__distribute(). */
void split__distributed(struct proxy_job *j);
bool split__is_possible(const struct request *rq);
void split__start(struct conn *c, const struct request *rq);
/* Splits the fragments by slot that a node has refused. No fragment may be in flight. */
void split__again(struct proxy_job *j);

/* ---- Parsing and merging the replies of other nodes (replies.c). */
#define MALFORMED_ERROR                                                                            \
    "-ERR Another node sent a reply of an unexpected form, so the outcome of this command is "     \
    "unknown. Check that the versions of the nodes work together"
/* These read the next item of the fragment's reply. If it has another type, they set the job's
 * `malformed` and return 0 or "". */
int64_t fragment__next_count(struct fragment *f); /* Reads the header of an array, set or map. */
int64_t fragment__next_number(struct fragment *f);
struct bytes fragment__next_string(struct fragment *f);
/* Reads one value of any type, as raw RESP. */
struct bytes fragment__next_value(struct fragment *f);
job_merge replies__first, replies__workspace, replies__sum, replies__by_key, replies__any,
    replies__all_true, replies__keys, replies__scan, replies__least;

/* ---- Sending an engine's request to all primaries (scatter.c). */
cmd_run_conn scatter__answer, scatter__answer_clock, scatter__answer_series, scatter__answer_links;

/* ---- Hooks that client.c registers. */
admit_step proxy_admit; /* The ADMIT_ROUTE stage of admission. */
/* The ADMIT_UNKNOWN stage: resolves the commands that only peers may send. */
admit_step proxy_peer_command;
/* Returns true if `c` waits in a forwarded blocking command. */
bool proxy_blocks(const struct conn *c);
void proxy_accepted(struct conn *c);
/* Implements engine_ask() across all primaries, or across this node's shards if it has all the
 * data. */
void proxy_ask(struct call *c, const struct engine *engine, struct bytes question,
               engine_join *join, void *arg);
/* Returns a flag for each slot that is true if another group answers for it. The caller frees
 * SLOT_COUNT bytes of MEM_REPLY. */
bool *proxy_foreign_slots(const struct worker *w);

#endif
