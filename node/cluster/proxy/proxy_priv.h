/* node/cluster/proxy/proxy_priv.h: the proxy's internal state, all of which belongs to the client's
 * worker. A forwarded request is a job made of fragments. Each fragment travels on an upstream,
 * the client's own channel to one node (node/cluster/mux). On that node, the channel ends in a connection
 * that is called a peer. */
#ifndef MOON_NODE_CLUSTER_PROXY_PROXY_PRIV_H
#define MOON_NODE_CLUSTER_PROXY_PROXY_PRIV_H

#include "cluster/commit/commit.h"
#include "cluster/topology/slotmap.h"
#include "node/cluster/member/cluster.h"
#include "node/cluster/mux/mux.h"
#include "node/cluster/placement/families.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/dispatch/receipt.h"
#include "shard/base/buf_array.h"
#include "shard/engine.h"
#include "shard/resp/scan.h"

enum proxy_verdict {
    PROXY_LOCAL, /* This node runs or refuses the request as usual. */
    PROXY_QUEUE, /* MULTI queues the request, wherever its keys are. */
    PROXY_TAKEN, /* The request was forwarded, refused or postponed. */
};

enum way {                /* How a request runs (node/cluster/ways). INFO counts each. */
           WAY_HERE,      /* This node has its keys. */
           WAY_FORWARDED, /* It goes whole to one primary. */
           WAY_SPLIT,     /* Each primary gets its keys, and it is not atomic. */
           WAY_PRIMARIES, /* It goes to all primaries, and their replies are merged. */
           WAY_ACROSS,    /* This node commits it as a transaction across nodes. */
           /* What can become of a forwarded request: in its pipeline's batch it is read and validated, or runs
     * under a claim. Or it needs other nodes after all. */
           WAY_PIPELINE_READ,
           WAY_PIPELINE_CLAIMED,
           WAY_TAKEN_BACK,
           WAY_NONE, /* It is refused. */
};

#define FLUSH_ALONE                                                                                \
    "ERR In a cluster, a flush inside a script or MULTI cannot drop the indexes. Send it by "      \
    "itself"
#define NO_SLOT 0xffffu
#define CROSS_SLOT_ERROR "CROSSSLOT Keys in request don't hash to the same slot"
#define NOT_IN_MULTI                                                                               \
    "ERR This command involves all primaries and cannot be part of a transaction. Send it "        \
    "outside of MULTI"
#define DISCARDED_BECAUSE "-EXECABORT Transaction discarded because of: "
/* Only other nodes see this error, never clients. It means "safe to retry". */
#define RESEND_ERROR "RESEND not run"
#define RESEND_USER_ERROR RESEND_ERROR ": unknown user"
#define RESEND_ACROSS_ERROR RESEND_ERROR ": it needs other nodes"
#define RESEND_SEAT_ERROR RESEND_ERROR ": too many connections"

/* The slots of the keys of a request or transaction. Initialize it to NOWHERE. */
struct whereabouts {
    uint16_t slot; /* The slot of the first key, or NO_SLOT. */
    bool several;  /* Some keys are in other slots than `slot`. */
    bool apart;    /* No single node can serve all the keys. */
    bool marked;   /* CLUSTER SETSLOT has marked one of the slots to move key by key. */
};
#define NOWHERE ((struct whereabouts){.slot = NO_SLOT})

struct question { /* Asks a successor about a request that was sent to `primary`. */
    struct ticket ticket;
    struct topo_member primary;
};

/* A fragment holds the commands that are sent to one node for a forwarded request (a job). Its
 * reply is the first error among their replies, or else the last reply. */
struct fragment {
    struct proxy_job *job;
    struct fragment *next_sent; /* The next fragment in flight on the same channel. */
    enum { FRAGMENT_UNSENT, FRAGMENT_SENT, FRAGMENT_DONE } state;
    uint16_t slot; /* The fragment goes to this slot's primary, or to `node` if it is NO_SLOT. */
    uint16_t
        group;    /* In the job's map: the group of its slot, and once it is sent that of `node`. */
    bool several; /* The fragment also has keys in other slots of the same group. */
    struct topo_id node; /* The node that the fragment was last sent to. */
    /* The fragment is not retried or waited for long, and its failure does not fail the request. */
    bool is_optional;
    bool asking;        /* Send the fragment with ASKING to the node that imports the slot. */
    bool met_silence;   /* Its link was ended because the node had fallen silent. */
    bool met_full_node; /* Its last channel was refused for lack of memory. */
    bool is_sure;       /* See inquiry__is_sure(). */
    bool is_bare;     /* It is a read without a receipt, which no write may follow to that group. */
    bool was_written; /* The fragment's channel was still open when it was sent. */
    uint32_t commands, replies_due;
    struct buf request, reply;
    struct buf *taker; /* For node/cluster/across: the buffer that takes the reply over. */
    size_t passed;     /* The bytes of a long reply that the client has got. */
    size_t merged;     /* Bytes of the reply that a merge, or the client, has consumed. */
    /* The fragment's primary was lost, and `question` is sent in place of the request (inquiry.c). */
    bool inquires;
    struct question question;
    struct topo_id lost_group;
    uint64_t lost_slots; /* A checksum of that group's slots when the request was sent. */
};

/* Merges the replies of the nodes (one per fragment) into the client's reply. It is called only if
 * job__error() found no error. */
typedef void job_merge(struct proxy_job *j, struct reply *r);

enum job_flag {
    /* The request may be in flight together with the client's other forwarded requests. */
    JOB_PIPELINED = 1 << 0,
    JOB_BLOCKS = 1 << 1, /* The request may block indefinitely. */
    JOB_SCRIPT = 1 << 2, /* The request runs a script, which may use any key of its group. */
    /* The request is an EXEC that is valid only on the channel that carried its WATCH. */
    JOB_WATCHED = 1 << 3,
    JOB_SAME_LAYOUT = 1 << 4, /* All nodes must agree with `map` about who owns each slot. */
    JOB_SLOTLESS = 1 << 5,    /* The request also goes to primaries without slots. */
    /* The request concerns a workspace, so "not found" from only some nodes is not an error. */
    JOB_CATALOG = 1 << 6,
    JOB_UNWATCH = 1 << 7, /* The other node first drops the client's earlier WATCH. */
    /* The request also runs on this node, and on the other replicas that answer. */
    JOB_OWN_NODE = 1 << 8,
    JOB_AS_NODE = 1
        << 10, /* The commands are this node's own, and need none of the user's rights. */
    JOB_ONE_NODE_EACH = 1 << 11, /* Each node answers only for itself, and asks no other node. */
    /* The request is valid only on the channel that carries the client's TXN. */
    JOB_IN_TXN = 1 << 12,
    JOB_BEGINS_TXN = 1 << 13,
    JOB_COMMITS_TXN = 1 << 14,
    JOB_PROBES = 1 << 15, /* An error that is about a key's value does not fail the job. */
    /* CLIENT UNBLOCK has ended the request, so it must not block again on another node. */
    JOB_UNBLOCKED = 1 << 16,
    JOB_READS = 1 << 17, /* The request changes no key, and can be sent again. */
    JOB_EXEC = 1 << 18,  /* The request is an EXEC with its queued commands. */
    /* If the request writes, it leaves a receipt (node/requests/dispatch/receipt.h). Each of its commands must
     * have a reply. */
    JOB_HAS_RECEIPT = 1 << 19,
    JOB_TAKEN_BACK = 1
        << 20, /* The request needs several nodes after all, so this one commits it. */
    JOB_UNTRACKED = 1 << 21, /* The client tracks keys, but will not cache this reply. */
    JOB_WRITES = 1 << 22,
    JOB_ASKS = 1 << 23,      /* Its owner is a struct everywhere. */
    JOB_WAKES = 1 << 24,     /* The first answer ends the waits of the other fragments. */
    JOB_IN_SLICES = 1 << 25, /* Its client counts as blocked meanwhile, as for a graph statement. */
    JOB_NEARBY = 1 << 26,    /* After READONLY: a replica may answer. */
    JOB_LATE = 1 << 27,      /* The request's deadline has passed. */
    JOB_ONCE = 1 << 28,      /* The job is the node's own, and is never resent. */
    /* For a pipeline (across/pipeline.c): the request can join a batch, and its reply can list a
     * whole value. */
    JOB_BATCHES = 1 << 29,
    JOB_LISTS = 1 << 30,
    /* A long reply may be given up, as for a read that is merged, or a step of a transaction that
     * cannot commit yet. */
    JOB_MAY_FAIL = 1u << 31,
};

#define WINDOW_BYTES (256u << 10) /* The bytes of a client's requests that may be unanswered. */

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
    /* The spec of the command that was split across nodes, or NULL. */
    const struct cmd_spec *split;
    uint64_t cursor; /* For SCAN: the cursor at which this call begins (scan.c). */
    job_merge *merge;
    /* If set, it is called once the job is answered without an error, and gives the job its next fragments or
 * clears itself. `kept` is for it. */
    void (*next_step)(struct proxy_job *j);
    struct buf kept;
    struct buf scripts; /* The SHA1 hashes of the scripts that the request calls by hash. */
    /* A reply did not have the shape that its command promises. The client gets MALFORMED_ERROR
     * instead of the merged reply. */
    bool malformed;
    bool asks_all;            /* It has a fragment for each group. */
    uint8_t eof_s;            /* How long it has been the first job since its client's EOF. */
    bool is_claimed;          /* It has run or been sent in a batch. */
    bool may_peek, is_peeked; /* Its batch can read, or reads, its key without a claim. */
    bool is_resent;           /* If it was claimed, it now needs a new claim. */
    bool only_counts;         /* It counts the subscribers of a message that has been sent. */
    bool
        only_applies; /* It ends a commit whose client has its reply, so later jobs need not wait. */
    bool watches;     /* The request is a WATCH. */
    uint64_t number;  /* It rises along the queue. */
    uint32_t bytes;   /* Its share of the client's window. */
    uint32_t pend;    /* The job's place in the connection's reply order. */
    struct timer deadline;
    /* If set, this function takes the result for `owner`, and `pend` is not used. */
    void (*deliver)(struct proxy_job *j);
    void *owner;
    struct scatter *scatter; /* For an engine's request (scatter.c). */
};

#define EACH_FRAGMENT(f, j)                                                                        \
    for (struct fragment *f = (j)->fragments; f < (j)->fragments + (j)->count; f++)

/* The options with which another node runs a client's forwarded requests. It has no padding. */
struct peer_session {
    bool is_set, is_scoped;
    uint16_t proto, durability, user;
    uint64_t options; /* The `options` argument of @SESSION; see peer.c. */
    uint64_t layout;
};

/* The channel of one client to one node. */
struct upstream {
    struct upstream *next;
    struct proxy_client *client;
    struct topo_id node;
    uint64_t tag; /* Distinguishes this channel from the client's earlier ones. */
    struct mux_channel channel;
    bool lost;          /* The node is unreachable or has failed. */
    bool was_delivered; /* For a lost channel: the other node may have received its requests. */
    /* The other node has returned an error, and may refuse all requests until @RESUME. */
    bool fenced;
    uint32_t silent_s;
    /* At least the serial number that the other node has given the last command. With `is_numbered`
     * it is exactly that number. */
    uint64_t serial;
    bool is_numbered;
    bool has_heard;
    bool is_push;         /* The value that is arriving is no reply. */
    bool publishes;       /* The last value was a message that the client has published. */
    size_t message_bytes; /* The size of such a message, if its rest has been asked for. */
    struct buf in;        /* The start of a line whose end has not arrived. */
    struct buf push;      /* The start of a push message. */
    struct buf *value;    /* Where the value that is arriving goes, or NULL if it is dropped. */
    struct resp_scan scan;
    bool is_error; /* That value is an error. */
    uint64_t name; /* The hash of the client name that the other node has, or 0. */
    /* The session that the last @SESSION command sent to the other node. */
    struct peer_session session;
    /* The version of the client's CLIENT TRACKING options that the other node has, or 0. */
    uint64_t tracking;
    struct buf scripts; /* The hashes of the scripts that were sent to the other node. */
    struct fragment *sent, **sent_tail;
};

struct txn_place { /* A node that has a share of a client's TXN. */
    struct topo_id node;
    uint64_t tag;  /* The tag of the channel that holds the share, or 0 if that is lost. */
    uint16_t slot; /* The slot of the first key that went there. */
    bool may_write;
    bool has_joined; /* The share began with @JOIN, so the client's node has kept its messages. */
};

struct proxy_client;
struct
    batcher { /* What sends a client's jobs once one of them may join a batch (across/pipeline.c). */
    /* Begins or continues a batch. Returns true if the oldest jobs are now to be sent in turn instead. */
    bool (*advance)(struct proxy_client *p);
    void (*release)(struct proxy_client *p); /* The last job of the batch has its reply. */
};

struct proxy_client {
    struct worker *worker;
    /* NULL once closed; the struct is then freed in the next event-loop iteration. */
    struct conn *conn;
    struct proxy_client *next_ready;
    bool ready, saw_eof;
    bool writes;         /* The request that is being started may write. */
    struct buf written;  /* A struct written for each group to which it has written. */
    bool knows_of_loss;  /* WAIT has told it that some of those writes may be lost. */
    uint64_t asking_for; /* The request that follows its ASKING, counted as in conn.commands. */
    /* The buffered replies have waited long enough for later ones, and must be sent. */
    bool has_lingered;
    bool on_proxy_port;
    /* The client's MULTI has queued a key whose slot is decided by a tag rule. */
    bool queues_ruled;
    bool listens; /* The client has subscriptions, and so needs messages from all nodes. */
    /* @SCOPE has chosen the whole cluster. If it has chosen one member instead, that is
     * `chosen_node`. */
    bool covers_cluster;
    struct topo_id chosen_node;
    /* An enum catalog_followers: which commands the client's MULTI may still queue. */
    uint8_t followers;
    struct proxy_job *jobs, *last_job;
    size_t jobs_bytes;
    uint64_t last_number,
        last_write;      /* The numbers of the last job, and of the last that may write. */
    uint32_t bare_reads; /* The fragments in flight that are bare. */
    /* The numbers of fragments that are not yet sent, and sent but unanswered. */
    uint32_t unsent, in_flight;
    uint32_t inquiries; /* While a fragment inquires, the jobs are sent one at a time. */
    struct upstream *upstreams;
    struct timer retry;
    struct timer linger;   /* Ends the time in which replies wait for later ones (CONN_LINGERS). */
    uint64_t lingers_from; /* The output offset for which `linger` was armed, plus 1. */
    uint32_t waited_ms;    /* Time spent on retries and dials since the last reply. */
    /* How long the first job has been at the head of the queue, and whether it has met a detour or a
     * slow link in that time. */
    struct job_age {
        uint16_t seconds;
        bool met_bad_way;
    } oldest;
    struct { /* The first jobs of the queue, if they run as a batch (across/pipeline.c). */
        const struct batcher *hooks;
        uint32_t jobs;
        struct proxy_job *claim; /* It claims their keys, and is not in the queue. */
        struct proxy_job
            *peek; /* It reads the keys that are not claimed, and then validates them. */
        struct proxy_job *renewal; /* The same for a job that has lost its claim, or NULL. */
        struct commit_id id, peek_id, renewal_id;
        uint32_t peeks;     /* The groups that it reads in. */
        uint32_t waited_ms; /* The client's `waited_ms` when the renewal began. */
        /* The jobs that are yet to be sent in turn after a refusal, and how many those were. */
        uint32_t skips, pause;
        uint32_t locals; /* How many of the last requests were for this node's own keys. */
    } batch;
    struct family_pipeline pipeline; /* What the agent is to learn of the unanswered requests. */
    struct {
        /* The keys watched on another node, or NOWHERE if there are none. */
        struct whereabouts keys;
        uint64_t tag;    /* Tag of the channel that carries the WATCH, or 0. */
        bool asking;     /* The WATCH is on the node that imports the slot. */
        bool is_wide;    /* No one node has all watched keys. */
        struct buf list; /* Each key and its watcher, for an EXEC across nodes (across/watch.c). */
    } watch;
    /* The other nodes on which the client's TXN runs. Each entry is a struct txn_place. */
    struct buf txn_places;
    struct buf query; /* See away__query(). */
    struct { /* State for a connection over which another node forwards a client's requests. */
        struct caller_id { /* A place in the list of peer.c, if `client` is not 0. */
            uint64_t own, client;
            struct caller_id *next, **from;
        } id;
        bool fenced, lacks_user, listens, is_standalone;
        bool gives_back, coordinates, keeps_reads; /* See enum session_option. */
        bool has_foreign_keys; /* A queued command has a key of another group. */
        /* CLIENT UNBLOCK has arrived, and the request that it is for has yet to block. */
        bool unblocks, unblocks_by_error;
        /* The checksum of the slot assignment (peer__layout()) that requests require, or 0 for
         * any. */
        uint64_t layout;
        struct ticket ticket; /* Adding conn.commands to its serial gives the request's ticket. */
    } peer;
};

/* A group as it was at a client's first write to it that WAIT has not confirmed. */
struct written {
    struct topo_id group;
    uint64_t history, incarnation, slots;
    bool is_confirmed;
    bool is_copied; /* That was for a replica, and not only for the primary's disk. */
};

struct proxy_worker {
    struct proxy_client *ready;
    /* The version of the last slot map seen, and the checksum of its slot assignment. */
    uint64_t map_version, layout, marks;
    uint64_t map_seen_ms; /* When that map was first seen. */
    struct written own;   /* This node's group in that map. */
    uint32_t owners;      /* The number of its groups that have slots. */
    struct proxy_job *spare_jobs;
    uint32_t spare_jobs_count;
    uint64_t upstreams;
    uint64_t ways[WAY_NONE];
    struct buf scratch;
    uint16_t *split_table; /* The piece of each slot or group, while a command is split. */
};

/* Returns the connection's proxy state, or NULL if it has none yet. */
static inline struct proxy_client *proxy__of(const struct conn *c)
{
    return c->module[CONN_MODULE(proxy)];
}

static inline void proxy__count(struct worker *w, enum way way)
{
    stat_bump(&((struct proxy_worker *)module_state(w, proxy))->ways[way], 1);
}

#define SPLIT_TABLE_BYTES (SLOT_COUNT * sizeof(uint16_t))

/* Copies an argument into a variable. Returns false, and copies nothing, unless it has that size. */
#define READ_AS(variable, argument)                                                                \
    ((argument).len == sizeof(variable) &&                                                         \
     (memcpy(&(variable), (argument).data, sizeof(variable)), true))

/* ---- The proxy state of a connection (client.c). */
/* Returns the connection's proxy state, creating it on first use. */
struct proxy_client *proxy__client(struct conn *c);
void transaction__unwatch(struct conn *c); /* Forgets the watches that it has on other nodes. */
void proxy__forget(struct conn *c);        /* Ends that state, when the connection closes. */
/* Schedules the client for the next event-loop iteration. */
void proxy__wake(struct proxy_client *p);
/* Lets the client's earlier replies wait a moment for the replies of its forwarded requests, to
 * share one send. */
void proxy__linger(struct proxy_client *p);

/* ---- The queue of forwarded requests (job.c). */
struct proxy_job *job__new(struct conn *c, uint32_t flags, job_merge *merge);
static inline uint32_t job__flags_of_merged(const struct cmd_spec *spec)
{
    return spec->flags & CMD_READONLY ? JOB_MAY_FAIL : 0;
}
/* Adds a fragment for the primary that has those keys. This invalidates pointers to the others. */
struct fragment *job__add(struct proxy_job *j, struct whereabouts keys);
/* Adds a fragment of one command for that node. */
struct fragment *job__add_at(struct proxy_job *j, struct topo_id id, const struct bytes *argv,
                             uint32_t argc);
void job__add_answered(struct proxy_job *j, struct bytes reply);
void job__add_primaries(struct proxy_job *j, const struct bytes *argv, uint32_t argc);
void job__answer(struct proxy_job *j,
                 struct bytes reply); /* Instead of sending its one fragment. */
void job__drop_fragments(struct proxy_job *j);
void job__follow_flush(struct proxy_job *j); /* A next_step that drops the indexes. */
void job__end_waits(struct proxy_job *j);    /* Makes all fragments of a JOB_WAKES answer now. */
void job__submit(struct proxy_job *j);
/* Queues the job, to be sent in the next event-loop iteration at the earliest. */
void job__hold(struct proxy_job *j);
void job__send(struct proxy_job *j); /* Sends its unsent fragments, whether or not it is queued. */
/* Submits the job as the work of a worker_ask(), whose join then reads it. */
void job__submit_ask(struct worker *w, struct everywhere *ask, void *job);
/* Fails what is still unanswered of the job after `ms`. */
void job__set_deadline(struct proxy_job *j, uint64_t ms);
void job__free(struct proxy_job *j);
void jobs__free_spares(struct worker *w);
/* Returns the job's error in RESP, or empty bytes if there is none. */
struct bytes job__error(const struct proxy_job *j);
/* Returns true if the oldest job is due to be sent. So many fragments in flight do not count. */
bool jobs__may_go_on(const struct proxy_client *p, uint32_t ignored);
void jobs__advance(struct proxy_client *p);
void jobs__limit_bad_way(struct proxy_client *p); /* Call it once a second. */
void fragment__add_command(struct fragment *f, const struct bytes *argv, uint32_t argc);
/* Adds a client's command to the fragment. If it is a script, both this node and the other will
 * then know it by its hash. */
void fragment__add_request(struct fragment *f, const struct request *rq);
/* Returns the fragment's first command. Its spec is the job's `split`. */
struct request fragment__parse(const struct fragment *f, struct arena *arena);
/* A fragment that was sent ends with exactly one of these three calls. */
void fragment__answered(struct fragment *f);
void fragment__not_delivered(struct fragment *f);
void fragment__outcome_unknown(struct fragment *f);

/* ---- A client's channels to other nodes (upstream.c). */
struct upstream *upstream__find(const struct proxy_client *p, struct topo_id id);
/* Sends the fragment to f->node. `has_successor` says that a replica could take its place. */
void upstream__send(struct fragment *f, bool has_successor);
/* Sends a command that has no reply. Accepts NULL. */
void upstream__tell(struct upstream *u, const struct bytes *argv, uint32_t argc);
/* Opens a channel to that node if there is none, and brings its session up to date. */
struct upstream *upstream__keep_reported(struct proxy_client *p, struct topo_id id);
/* The next two functions are hooks of node/cluster/mux. */
void upstream__hear(struct mux_channel *ch, struct bytes data);
void upstream__lose(struct mux_channel *ch, struct mux_loss loss);
bool upstreams__unblock(struct conn *c, struct bytes error);
void upstreams__poll(struct proxy_client *p);
void upstreams__move(struct proxy_client *p); /* Closes idle channels that have a better way. */
void upstreams__give_credit(struct proxy_client *p);
/* True if the replies of other nodes must not pile up here for c. */
bool proxy__is_short(const struct conn *c);
void upstreams__cron(struct proxy_client *p);

/* ---- Asking a lost primary's successor what became of a request (inquiry.c). */
struct ticket inquiry__ticket_of(const struct conn *c, bool writes);
uint64_t inquiry__slots_of(const struct slotmap *m,
                           const struct slotmap_group *g); /* A checksum. */
bool inquiry__has_successor(const struct slotmap *m, uint16_t group);
/* Returns true if one failover of the group must not make a request fail. */
bool inquiry__promises(const struct slotmap *m, uint16_t group);
/* In such a group: returns true if the fragment will leave a receipt, whether or not it writes. */
bool inquiry__is_sure(const struct fragment *f);
/* Gives a ticket to the fragment, which must be written to the channel next. */
void inquiry__number(struct upstream *u, struct fragment *f);
/* Returns false if nobody can know the outcome of the lost fragment. */
bool inquiry__begin(struct fragment *f);
enum inquiry_answer { INQUIRY_LATER, INQUIRY_UNKNOWN, INQUIRY_NOT_RUN, INQUIRY_REPLY };
/* Reads the successor's answer. With INQUIRY_REPLY, f->reply becomes the request's own reply. */
enum inquiry_answer inquiry__read(struct fragment *f);
void inquiry__end(struct fragment *f);
cmd_run_conn inquiry__run_ticket, inquiry__run_receipt;

/* ---- What a client has written, for WAIT and WAITAOF (written.c). */
void written__note(struct proxy_client *p, const struct slotmap *m, uint16_t group);
void written__add(struct proxy_client *p, const struct written *w);
bool written__may_be_lost(const struct conn *c);
void written__follow_map(struct worker *w);
enum proxy_verdict written__wait(struct conn *c, const struct request *rq);

/* ---- Blocking reads from the end of a stream or series (ends.c). */
bool ends__are_named(struct worker *w, const struct request *rq);
/* Makes the new job of that request name positions instead of "$" and "+". If the request has already been
 * blocked on this node, `kept` is what it has kept there. */
void ends__pin(struct proxy_job *j, const struct request *rq, struct bytes kept);

/* ---- Serving requests that other nodes forward here (peer.c). */
void peer__init(void);
const struct cmd_spec *peer__command(struct bytes name); /* Finds an internal command. */
struct cmd_spec peer__derive(const char *like, const char *name, int16_t arity, cmd_run_conn *run);
void peer__try_unblock(struct proxy_client *p);
void peer__forget_id(struct proxy_client *p);
/* Writes the commands that make u's peer stand in for the job's client, unless it does already. */
void peer__write_session(const struct proxy_job *j, struct upstream *u, struct buf *out);
void peer__find_payer(struct conn *c, struct bytes in);
/* Returns true if the assignment of slots to primaries is still the one that `c` requires.
 * Otherwise it replies with RESEND_ERROR. */
bool peer__layout_held(struct call *c);
bool peer__admits(struct conn *c, const struct request *rq);
/* Returns the layout: a checksum of which primary owns which slots. */
uint64_t peer__layout(const struct slotmap *m);

/* ---- Where a request's keys are, and when it may start (route.c). */
#define EACH_OWNER(g, m) /* Runs the next statement for each group that has slots. */              \
    for (const struct slotmap_group *g = (m)->groups; g < (m)->groups + (m)->groups_count; g++)    \
        if (g->slots_count > 0)
/* Finds the positions of the request's keys, in the arena, and returns their number. */
uint32_t route__keys(struct arena *arena, const struct request *rq, uint32_t **at_out);
struct topo_id route__primary_of(const struct slotmap *m, uint16_t slot); /* Zero if unowned. */
void route__add_slot(const struct slotmap *m, struct whereabouts *keys, uint16_t slot);
void route__add_keys(struct worker *w, struct whereabouts *keys, const struct request *rq);
/* Chooses where a request runs that names no key but needs data: at the slot of a tagged
 * workspace, on this node's group, or on another if this one has no slots. */
struct whereabouts route__home(const struct worker *w, struct bytes scope);
/* Returns true if this node serves those keys to c: as their primary, or after READONLY as a
 * replica, unless the request writes. */
bool route__is_local(const struct conn *c, struct whereabouts keys, bool writes);
bool route__is_one_group(const struct slotmap *m); /* True if one group has all keys. */
/* Returns true if c's request may be forwarded, as in proxy mode. */
bool route__is_proxied(const struct conn *c, const struct request *rq);
/* After READONLY: returns true if the replica of another node may answer c. */
bool route__may_use_replica(const struct conn *c);
bool route__has_ruled_key(struct worker *w, const struct request *rq);
bool route__flushes_first_db(const struct request *rq, uint8_t db);
bool route__is_one_address(const struct conn *c);
/* Sets or clears the connection's ACCESS_ONE_ADDRESS bit. */
void route__note_address(struct conn *c);
/* Returns true for a flush that must also drop indexes or dictionaries, as on a single node. */
bool route__drops_indexes(struct bytes scope, const struct request *rq, uint8_t db);
/* Returns true for KEYS, FLUSHALL and the like. */
bool route__covers_all_keys(const struct cmd_spec *spec);
job_merge *route__merge_of(const struct cmd_spec *spec); /* For those, except SCAN. */
/* For a command about all keys, such as KEYS: returns the one slot to which a workspace or a
 * pattern confines it, or NO_SLOT. */
uint16_t route__slot_of_listing(struct bytes scope, const struct request *rq);
/* Returns true for such a command if c's workspace has all its keys in one slot, which one group has.
 * SCAN is left out, because its cursors are the cluster's. */
bool route__is_confined(const struct conn *c, const struct cmd_spec *spec);
bool route__loads_script(const struct cmd_spec *spec);
bool route__may_block(const struct request *rq);
bool route__writes(const struct request *rq);
static inline bool route__may_change(const struct cmd_spec *spec) /* False only if it cannot. */
{
    return (spec->flags & (CMD_READONLY | CMD_WRITE | CMD_MAY_REPLICATE)) != CMD_READONLY;
}
/* Returns true if all the client's requests are answered, and only a commit is yet to be applied. */
bool route__only_applies(const struct conn *c);
/* Lets a request run on this node, but only after the client's forwarded requests have finished. */
enum proxy_verdict route__after_jobs(struct conn *c, const struct request *rq);
bool route__may_overlap(const struct conn *c);
/* Returns false if the request must wait for earlier requests or for the end of a pause, or if
 * it was refused. */
bool route__may_start(struct conn *c, const struct request *rq, bool overlaps);
enum proxy_verdict route__to_node(struct conn *c, const struct request *rq, struct topo_id id);
uint32_t route__cursor_origin(struct topo_id id); /* What that node's search cursors begin with. */
enum proxy_verdict route__refuse(struct conn *c, const struct request *rq, const char *error);

/* ---- Choosing where the commands of an admin-port connection run (scope.c). */
cmd_run_conn scope__run;
/* Returns true if rq is served as in proxy mode because it comes from the admin port. */
bool scope__forwards(const struct conn *c, const struct request *rq);
enum proxy_verdict scope__to_node(struct conn *c, const struct request *rq);

/* ---- The shares of a TXN on other nodes (away.c). */
static inline struct txn_place *away__places(const struct proxy_client *p)
{
    return (struct txn_place *)(void *)p->txn_places.data;
}
static inline size_t away__count(const struct proxy_client *p)
{
    return p != NULL ? p->txn_places.len / sizeof(struct txn_place) : 0;
}
/* Returns the argument with which @ASK and its like tell the primaries about the running query of
 * c's TXN, or nothing. */
static inline struct bytes away__query(const struct conn *c)
{
    return proxy__of(c) != NULL && (c->flags & CONN_TXN) ? buf_bytes(&proxy__of(c)->query)
                                                         : BYTES_LIT("");
}
struct txn_place *away__find(const struct proxy_client *p, struct topo_id id); /* May be NULL. */

/* Gives c's TXN a share on that node, unless it has one. Returns NULL for this node. */
struct txn_place *away__join(struct conn *c, struct topo_id id, uint16_t slot);

/* ---- Subscribers and tracking clients, which need messages from other nodes (listeners.c). */
/* Returns true if the other nodes must be updated on c's subscriptions. */
bool listeners__review(struct conn *c);
void listeners__set_peer(struct proxy_client *p, bool listens);
void listeners__cron(struct conn *c);
void listeners__follow_map(struct worker *w);

/* ---- SCAN over all primaries (scan.c). */
enum proxy_verdict cluster_scan__start(struct conn *c, const struct request *rq);
struct scan_step {      /* One call of a SCAN, which goes to one group. */
    uint64_t cursor;    /* The client's cursor, or that of the start if it is outdated. */
    uint16_t slot;      /* A slot of the group. */
    struct bytes *argv; /* The command with the node's own cursor. */
    uint32_t replica;   /* Set by the caller: 0, or the tag of the replica that scans in place. */
};
/* Returns NULL, or the error. */
const char *cluster_scan__step(const struct slotmap *m, const struct request *rq,
                               struct arena *arena, struct scan_step *out);
uint64_t cluster_scan__next(const struct slotmap *m, struct scan_step step, uint64_t node_cursor);
void proxy_scan_in_place(struct shard *s, struct cross *held, const struct request *rq,
                         struct reply *reply);

/* ---- Leaving out keys that this node holds but does not own (foreign.c). */
bool *foreign__slots_of(const struct exec *x); /* Implements workspace_foreign_slots. */
cmd_run foreign__run_dbsize;                   /* Dispatch adds up the shards, as for DBSIZE. */

/* ---- Splitting a multi-key command (split.c). */
struct piece { /* The command with the keys of one group or slot. */
    struct whereabouts keys;
    uint32_t entry, argc; /* `entry` is its place in the worker's split_table. */
    struct bytes *argv;
};
struct pieces {
    struct piece *piece;
    uint32_t count, keys, *of_key; /* `of_key` has the index of each key's piece. */
};
/* Returns NULL unless the command treats each key by itself. */
job_merge *split__merge_of(const struct cmd_spec *spec);
const char *split__refusal(const struct request *rq); /* NULL if its arguments can be dealt. */
/* Makes a piece for each group of that map, or without a map for each slot. */
struct pieces split__deal(struct worker *w, const struct slotmap *by_group,
                          const struct request *rq, struct arena *arena);
void split__start(struct conn *c, const struct request *rq);
/* Splits each fragment that a node has refused into one fragment per slot. No fragment may be in
 * flight. */
void split__again(struct proxy_job *j);

/* Turns the error with which another node has refused a queued command into the error of EXEC. */
void transaction__explain(struct buf *reply);

/* ---- Parsing and merging the replies of other nodes (replies.c). */
#define MALFORMED_ERROR                                                                            \
    "-ERR Another node sent a reply of an unexpected form, so the outcome of this command is "     \
    "unknown. Check that the versions of the nodes work together"
static inline bool reply_is(const struct buf *reply, const char *start)
{
    return bytes_begins(buf_bytes(reply), start);
}
/* Runs the next statement for each fragment, but for the errors that job__error() tolerates. */
#define EACH_ANSWER(f, j)                                                                          \
    EACH_FRAGMENT (f, j)                                                                           \
        if (f->reply.data[0] != '-')
/* The next functions read the next item of the fragment's reply. If it has another type, they set
 * the job's `malformed` and return 0 or "". */
int64_t fragment__next_count(struct fragment *f); /* Reads the header of an array, set or map. */
int64_t fragment__next_number(struct fragment *f);
struct bytes fragment__next_string(struct fragment *f);
/* Reads one value of any type, as raw RESP. */
struct bytes fragment__next_value(struct fragment *f);
/* Writes the job's error, or else its merged reply. */
void job__merge(struct proxy_job *j, struct reply *r);
job_merge replies__first, replies__workspace, replies__sum, replies__by_key, replies__any,
    replies__keys, replies__names, replies__sorted_keys, replies__scan, replies__least,
    replies__ranges, replies__counts;
/* Replies the names in the fragments' arrays, in order and each once. Returns their number. */
int64_t replies__list_names(struct proxy_job *j, struct reply *r);

/* ---- Sending an engine's request to all primaries (scatter.c). */
cmd_run_conn scatter__answer, scatter__answer_alone;
void scatter__note_time(const struct fragment *f); /* Call it when f has its reply. */

/* ---- Hooks that client.c registers. */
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

/* ---- The hooks of `one_address` (node/core/cluster_hooks.h), and their like. */
bool proxy_searches_other_nodes(const struct worker *w);
bool proxy_is_asked_for(const struct conn *c);
bool proxy_is_standalone(const struct conn *c);
const char *proxy_refuses_call(const struct worker *w, const struct request *rq);
uint64_t proxy_client_id(uint64_t conn_id);
bool proxy_shows_blocked(const struct conn *c);
bool proxy_watches(const struct conn *c);
bool proxy_has_all_pends(const struct conn *c);
bool proxy_may_publish(const struct conn *c, const struct request *rq);
bool proxy_wrote_elsewhere(const struct conn *c);
void proxy_abort_txn(struct conn *c);
bool proxy_needs_shares(const struct call *c);
void proxy_add_shares(struct call *c, size_t start, enum proxy_merge how, struct bytes question);
void proxy_merge_with_nodes(struct call *c, size_t start, enum proxy_merge how,
                            const struct bytes *argv, uint32_t argc);
void proxy_announce(struct call *c, size_t start);
bool proxy_has_listeners(void);
struct proxy_caller *proxy_caller_new(struct worker *w);
void proxy_caller_free(struct proxy_caller *k);
void proxy_call(struct proxy_caller *k, struct topo_id member, const struct bytes *argv,
                uint32_t argc, uint32_t wait_ms, proxy_hear *hear, void *arg);

#endif
