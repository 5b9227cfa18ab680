/* node/core/conn.h: a client connection: its input, the order of its replies, and its output.
 *
 * A connection belongs to one worker, and only the thread that holds that worker's run token
 * touches it. It may move to another worker while it is idle.
 *
 * Requests may finish out of order, because other shards run some of them. Each such request
 * gets a placeholder (struct pend), and later replies queue behind it. A reply may also be
 * in a commit wait: it stays in the output buffer until the WALs are safe up to the positions
 * that it depends on (dispatch/commit_wait.h). */
#ifndef MOON_NODE_CORE_CONN_H
#define MOON_NODE_CORE_CONN_H

#include "node/core/module.h"
#include "node/core/session.h"
#include "shard/base/buf.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/scope.h"
#include "shard/exec/spec.h"
#include "shard/resp/parse.h"
#include "shard/resp/reply.h"
#include "shard/rt/io.h"

struct worker;
struct join;
struct returned;
struct commit_mark;
struct tls;

/* A placeholder in the connection's ordered queue of replies. While another shard's answer is
 * outstanding, every later reply waits behind it in conn.held. */
struct pend {
    size_t off, len; /* Where the reply is in conn.held, once it is ready. */
    bool is_ready;
    bool muted; /* CLIENT REPLY OFF or SKIP was in force, so the answer is dropped. */
    /* The reply depends on a WAL that has failed, so OUTCOME_UNKNOWN takes its place. */
    bool failed;
    /* Assembles the reply of an EXEC that includes commands that run on the connection, such as
     * SELECT (dispatch/multi.c). */
    struct join *join;
    /* Requests that other shards sent back without running them (dispatch/answer.c). */
    struct returned *returned;
};

/* A chunk of output that waits for a slow send to finish. Output is chunked because a single buffer
 * would be copied each time it grew. */
struct out_piece {
    struct out_piece *next;
    struct buf bytes;
};

/* The thread of the admin port that stands between a connection and its client. That thread writes these fields. */
struct relay {
    _Atomic int client_fd;
    _Atomic size_t held_bytes; /* Its buffers, when it last began to wait. */
};
#define RELAY_THREAD_BYTES (128u << 10) /* About what its stack and its TLS keep resident. */

enum conn_flag {
    /* After QUIT or a protocol error: send the remaining output, then close. */
    CONN_CLOSE_AFTER_REPLY = 1 << 0,
    CONN_CLOSING = 1 << 1,     /* The connection is closed; it is freed in on_gone(). */
    CONN_RECV_PAUSED = 1 << 2, /* Receiving is paused by io_stream_pause(). */
    CONN_READY = 1 << 3,       /* On the worker's ready list: it has input to parse. */
    CONN_DIRTY = 1 << 4,       /* On the worker's dirty list: it has output to send. */
    CONN_EOF = 1 << 5,         /* The client has closed its sending side. */
    CONN_UNIX = 1 << 6,
    CONN_SENDING = 1 << 7, /* The kernel is sending the `sending` buffer. */
    CONN_UNHEARD = 1 << 8, /* Input was or will be discarded, because the connection is closing. */
    CONN_FIN = 1 << 9,     /* All output was sent: at a shutdown, or to a dismissed peer. */
    CONN_MULTI = 1 << 10,  /* Inside MULTI: commands are queued (dispatch/multi.c). */
    CONN_TXN = 1 << 11,    /* Inside TXN BEGIN (txn/txn.c). */
    /* Requests go through the optional admission checks, such as those for subscribers, CLIENT
     * PAUSE and MONITOR; see conn_review(). */
    CONN_INSPECTED = 1 << 12,
    CONN_TLS = 1 << 13, /* The connection uses TLS (secure.h). */
    /* Another node forwards a client's requests over this connection (proxy/). */
    CONN_PEER = 1 << 14,
    CONN_LOCAL = 1 << 15, /* The connection's requests are never forwarded to another node. */
    /* The connection serves a request of the admin port (proxy/scope.c). */
    CONN_ADMIN_PORT = 1 << 16,
    /* Replies may have to wait for replicas or for the lease; see conn.may_send. */
    CONN_COMMITS = 1 << 17,
    /* The connection's requests may need values that are on disk (node/data/offload). */
    CONN_OFFLOADS = 1 << 18,
    /* Small output waits for the replies of forwarded requests, to share one send (proxy/). */
    CONN_LINGERS = 1 << 19,
    /* The connection's pipeline keeps stalling, so at most FEW_REQUESTS requests are parsed in its
     * next turn. */
    CONN_PARSES_FEW = 1 << 20,
    CONN_SENTINEL_PORT = 1 << 21, /* The client has connected to cluster-sentinel-port. */
    CONN_ASKS_SENTINEL = 1 << 22, /* The client has sent a SENTINEL command. */
    /* The socket has failed. The requests that had arrived still run, and nobody gets the replies. */
    CONN_GONE = 1 << 23,
    CONN_WROTE = 1 << 24, /* In a cluster: the client may have written on this node's own group. */
    /* What the requests of this peer publish goes back to the client's node, and is published there. */
    CONN_RETURNS_MESSAGES = 1 << 25,
    CONN_DISMISSED = 1 << 26, /* See conn_dismiss(). */
    /* In a workspace: a write has begun, and its client may not have received the reply yet. */
    CONN_OWES_WRITE = 1 << 27,
    /* CONN_INSPECTED is set only because the client is in a workspace; see conn_review(). */
    CONN_ONLY_BOUND = 1 << 28,
    CONN_SKIPS = 1 << 30, /* The rest of a refused request is being dropped (oversized.h). */
};
/* The reasons for which a connection's requests wait. Input is not parsed while any is set. */
enum wait_reason {
    WAIT_TURN = 1 << 0,     /* Waits for the next loop iteration. Needs no conn_resume(). */
    WAIT_ORDER = 1 << 1,    /* Waits for all earlier replies. Needs no conn_resume(). */
    WAIT_MAILBOX = 1 << 2,  /* Waits for space in another shard's mailbox. */
    WAIT_LOG = 1 << 3,      /* Waits for the WAL, or the delivery of push messages, to catch up. */
    WAIT_KEY_LOCK = 1 << 4, /* Waits for the release of a key lock. */
    /* Waits for memory for more output, or for requests that another shard sent back without
     * running them. */
    WAIT_OUTPUT = 1 << 5,
    WAIT_BLOCKED = 1 << 6, /* Waits in a blocking command (dispatch/block.c). */
    /* Waits for an event of a module, such as the end of CLIENT PAUSE. The client is shown as
     * blocked, and is closed if it disconnects. */
    WAIT_PAUSE = 1 << 7,
    WAIT_DISK = 1 << 8,  /* Waits for offloaded values to be loaded, or for memory to be freed. */
    WAIT_SHARD = 1 << 9, /* Waits for a shard that is running a long command (dispatch/hold.c). */
    /* Waits for its workspace's flush in slices, as do requests that were sent back. */
    WAIT_FLUSH = 1 << 10,
    WAIT_MEMORY = 1 << 11, /* Waits for its turn in a full account (memory_wait.h). */
    WAIT_LINK = 1
        << 12, /* Waits for proof that the node which forwards its requests still wants them. */
};
/* A connection that waits for one of these reasons is in its worker's backpressure queue
 * (dispatch/backpressure.h). */
#define WAITS_IN_QUEUE (WAIT_MAILBOX | WAIT_LOG | WAIT_KEY_LOCK | WAIT_SHARD)
#define PENDS_MIXED UINT8_MAX

struct conn {
    struct io_stream stream; /* Must be first: I/O callbacks cast it back to the connection. */
    struct worker *worker;
    /* The I/O backend of `stream`: the worker's own, or a link from another node. */
    struct io *io;
    uint32_t index; /* Index in worker.conns. */
    uint32_t flags;
    uint32_t waits; /* Bits of enum wait_reason. */
    uint64_t id;    /* The CLIENT ID, unique in the process. */
    struct session session;
    /* Input is either `chunk`, a view into this loop iteration's receive buffer, or `in`, which
     * collects leftovers and requests that arrive in pieces. */
    struct buf in;
    /* Bytes at the start of `in` that earlier iterations have run but not yet removed. */
    size_t in_done;
    const uint8_t *chunk;
    size_t chunk_len;
    size_t consumed; /* Bytes of input whose requests have run or been dispatched. */
    size_t parsed;   /* Bytes of input whose requests have been put into a batch. */
    struct resp_parser parser;
    /* Replies are appended to `out`. The kernel sends from `sending`. */
    struct buf out, sending;
    struct out_piece *pieces, **pieces_tail; /* Output queued after `sending` and before `out`. */
    size_t pieces_bytes;
    /* When output began to wait for other shards' answers, to share one send; otherwise 0. */
    uint64_t lingers_ns;
    uint64_t out_begin;        /* Offset of out.data[0] in the connection's output stream. */
    struct commit_mark *marks; /* The WAL positions that unsent output waits for, oldest first. */
    /* If `marks` is set: the stream offset at which the output that waits for the WAL begins. */
    uint64_t open_end;
    int64_t soft_since_ms; /* When the output exceeded its soft limit; 0 while it is below. */
    size_t output_fits;    /* How much output may accumulate before memory is checked again. */
    /* Unread output of a workspace's client counts toward the work budget. For other clients,
     * `tenant` is 0. */
    struct work_memory unread;
    bool is_over_budget;
    /* The prefix of the client's workspace, and the slot of all its keys if that prefix is tagged. */
    struct scope scope;
    uint16_t scope_slot;
    /* `in` dates from before the client entered its workspace, and is not charged yet. */
    bool owes_input;
    size_t pushed;           /* Upper bound on the unsent bytes of push messages (push.h). */
    int64_t pushed_since_ms; /* When the push messages exceeded their soft limit. */
    /* The queue of reply placeholders: a ring of pends_cap entries, a power of two. */
    struct pend *pends;
    uint32_t pends_head, pends_count, pends_cap;
    struct buf held;
    size_t held_bytes;   /* Bytes in `held` that have not yet moved to `out`. */
    uint8_t pends_shard; /* The shard that runs all requests in flight, or PENDS_MIXED. */
    uint32_t due;        /* Number of requests in flight on other shards (dispatch/answer.c). */
    /* Number of requests that other shards sent back without running them. They are resent in
     * order before more input is parsed. */
    uint32_t returned_count;
    uint32_t round;
    size_t far_last;     /* Size of the last large answer from another shard. */
    uint64_t *far_bytes; /* Bytes of large answers received, by shard. NULL until the first one. */
    /* Links of the worker's connection lists. `touched_next` links the ready connections that were
     * already served in this loop iteration. */
    struct conn *ready_next, *touched_next, *dirty_next, *commit_next, *queue_next;
    uint8_t awaited; /* With WAIT_MAILBOX or WAIT_SHARD: the shard that it waits for. */
    /* The last request that was postponed with WAIT_SHARD, identified by the value of `commands`,
     * and the time when it was first postponed. */
    uint64_t late_command, late_since_ticks;
    /* Input parsed in this loop iteration, which is capped for fairness. */
    uint32_t iteration_bytes, iteration_commands;
    bool drained; /* Every complete request of the input is in the batch. */
    /* The rebalancing round in which the connection was last assigned to a worker
     * (dispatch/balance.c). */
    uint32_t deal;
    /* The connection never moves to another worker, because other code refers to it by worker and
     * index. */
    bool pinned;
    /* When the connection was opened and last active, for CLIENT LIST and timeouts. */
    int64_t created_ms, active_ms;
    const struct cmd_spec *last_spec;
    void *module[CONN_MODULES_COUNT]; /* Per-connection state of the modules (module.h). */
    /* With CONN_COMMITS: returns how many of the first `ready` bytes of `out` may be sent now. */
    size_t (*may_send)(struct conn *c, size_t ready);
    void (*on_sent)(const struct conn *c); /* Called after each completed send. May be NULL. */
    /* CONN_INSPECTED is set for a temporary reason, so each request checks whether the flag is
     * still needed. */
    bool inspected_for_now;
    bool in_exec; /* EXEC is running a queued connection command, such as SELECT. */
    uint64_t commands, in_bytes, out_bytes;
    /* With CONN_SKIPS: the bytes to drop next, and the number of arguments to drop after them. */
    size_t skipped_bytes;
    int64_t skipped_args;
    struct buf preface;        /* See conn_push_first(). */
    const struct relay *relay; /* Set for the user of a workspace on the admin port. */
    char peer[64], local[64];
};

static inline struct conn *call_conn(const struct call *c)
{
    return c->conn;
}

/* ---- Postponing requests. A request that has to wait holds no resources. It stays in the input,
 * and is parsed and admitted again when the wait is over. */
/* Makes c's later requests wait, until conn_resume() is called with each of those reasons. */
static inline void conn_wait(struct conn *c, uint32_t reasons)
{
    c->waits |= reasons;
}
/* Like conn_wait(), but the current request has not run and waits too. Returns ADMISSION_WAIT. */
static inline enum admission conn_postpone(struct conn *c, enum wait_reason reason)
{
    c->waits |= reason | WAIT_TURN;
    /* A connection that is not on the ready list has no turn in this iteration to cut short. */
    if (!(c->flags & CONN_READY)) c->waits &= ~(uint32_t)WAIT_TURN;
    return ADMISSION_WAIT;
}
/* True after conn_postpone(), for the rest of the loop iteration. */
static inline bool conn_is_postponed(const struct conn *c)
{
    return c->waits & WAIT_TURN;
}
void conn_resume(struct conn *c, uint32_t reasons);

/* Describes how features use a connection. Each module fills in its own fields. */
struct conn_traits {
    const char *user;
    bool monitor, replica, change_feed;
    /* A request of the client is under way on other nodes, and in the second case may block there. */
    bool runs_elsewhere, blocks_elsewhere;
    bool tracks, tracks_prefixes, tracking_broken;
    uint64_t tracking_target;
    bool subscriber;
    uint32_t channels, patterns, shard_channels;
    size_t names_bytes; /* The length of the names that it has subscribed to or watches. */
    /* MONITOR or CLIENT PAUSE is active, so every connection needs CONN_INSPECTED. */
    bool all_inspected;
};
/* Collects c's traits from every module. This is too slow to call for each plain request. */
struct conn_traits conn_traits(const struct conn *c);
/* Sets or clears CONN_INSPECTED. Call it when c starts or stops subscriptions or tracking, or
 * enters a workspace. */
void conn_review(struct conn *c);
/* Sets CONN_INSPECTED on all of w's connections. Call it when a module starts to report
 * all_inspected. Each connection clears the flag at its first request after no module reports
 * all_inspected any more. */
void conn_inspect_all(struct worker *w);

static inline bool conn_is_peer(const struct conn *c)
{
    return c->flags & CONN_PEER;
}
/* True if the client is on this machine. It checks c->peer rather than the socket, because the
 * admin port relays remote clients over local sockets. */
bool conn_is_local(const struct conn *c);
/* Closes the connection once the output written so far has been sent. */
void conn_close_after_reply(struct conn *c);
/* Closes the connection at once and discards unsent output. The struct stays valid until the
 * kernel has finished with its buffers. */
void conn_close_now(struct conn *c);
/* Runs no more requests of c, and closes it once its client has received the replies to those that have begun. A
 * blocking command gets an error. A client that has read nothing for ACCOUNT_STALL_MS is not waited for. */
void conn_dismiss(struct conn *c);
#define STOPPED_READING_MS 1000
/* True unless output has waited for c's client for STOPPED_READING_MS, and none of it was read. */
bool conn_is_read(const struct conn *c);
/* Returns the bytes of output in memory that the kernel has not yet taken, including held replies. */
static inline size_t conn_output_bytes(const struct conn *c)
{
    return c->out.len + c->sending.len + c->pieces_bytes + c->held_bytes;
}
/* True if c may accumulate more output. Clients write whole pipelines before they read, so only
 * client-output-buffer-limit and available memory bound the output. conn_takes_output() runs for
 * each request, and checks memory once per megabyte of output. */
bool conn__look_at_memory(struct conn *c); /* Defined in conn_memory.c. */
bool conn__memory_is_short(const struct conn *c);
static inline bool conn_takes_output(struct conn *c)
{
    return likely(conn_output_bytes(c) <= c->output_fits) || conn__look_at_memory(c);
}
/* Returns the received input, without what earlier loop iterations consumed. */
static inline struct bytes conn_input(const struct conn *c)
{
    if (c->chunk != NULL) return bytes_view(c->chunk, c->chunk_len);
    return bytes_view(c->in.data + c->in_done, c->in.len - c->in_done);
}
int64_t multi_queued(const struct conn *c);   /* Commands queued in MULTI, or -1 outside MULTI. */
uint32_t multi_watched(const struct conn *c); /* Number of keys passed to WATCH. */
size_t multi_bytes(const struct conn *c);
size_t conn_memory_bytes(const struct conn *c);

/* Moves the ids of new connections to a random range, so that an id names one client of the whole
 * cluster. They stay below 2^53, so that JavaScript and Lua numbers hold them exactly. */
void conn_choose_cluster_ids(void);

/* ---- Functions that worker.c and dispatch/ call */
/* Creates a connection for a socket. `kind` is 0, CONN_UNIX or CONN_TLS. */
struct conn *conn__open(struct worker *w, int fd, uint32_t kind);
/* Creates a connection without a socket, which does not count toward maxclients. `io` is the
 * backend that transports its bytes. */
struct conn *conn__open_carried(struct worker *w, struct io *io, const char *peer);
/* Gives c an established TLS session, which c then owns. Call it right after conn__open() of a
 * plain socket. */
void conn__adopt_tls(struct conn *c, struct tls *tls);
/* Moves c to another worker. c must be idle with its stream detached, and the caller must hold
 * the run tokens of both workers. */
void conn__move(struct conn *c, struct worker *to);
/* secure.c delivers decrypted input and the end of input through these two functions. `text` is
 * valid only during the call. */
void conn__hear(struct conn *c, struct bytes text);
void conn__hear_end(struct conn *c);
void conn__ready(struct conn *c); /* Queues c for parsing, unless it is paused or closing. */
/* Queues c's output to be sent at the end of the loop iteration. */
void conn__dirty(struct conn *c);
/* Parses requests of c into the batch. Returns false if c has more for the next batch. */
bool conn__fill(struct worker *w, struct conn *c);
/* Ends the loop iteration for c ("settles" c). Unconsumed input is copied to c->in, because the
 * receive buffer is about to be reused. */
void conn__settle(struct conn *c);
/* Applies backpressure to the socket; call it after conn__settle(). It stops reading from a
 * client that sends faster than its requests run, and resumes once the backlog has shrunk. */
void conn__throttle(struct conn *c);
/* After EOF from the client: closes c once none of its requests is left to run. */
void conn__close_if_drained(struct conn *c);
/* For a connection that is to close: ends its request if that blocks on other nodes, or anywhere if c is dismissed. */
void conn__recall(struct conn *c);
/* Like buf_try_room() for one of c's buffers. c's workspace pays for it. */
MUST_CHECK bool conn__try_room(const struct conn *c, struct buf *b, size_t more);
void conn_flush(struct conn *c); /* Starts sending the output that is allowed to leave. */
/* Returns how many bytes of `out` may be sent, and begins the commit wait of the others. */
size_t conn_release_output(struct conn *c);
/* Returns a writer for c's next reply, placed so that replies stay in order. Finish it with
 * conn_reply_end(). */
static inline struct reply conn__reply_begin(struct conn *c, size_t *start_out)
{
    struct buf *to = likely(c->pends_count == 0) ? &c->out : &c->held;
    *start_out = to->len;
    return (struct reply){.out = to, .proto = c->session.proto};
}
void conn_reply_end(struct conn *c, const struct reply *r, size_t start);
/* Sends a push message ahead of the reply to c's running request. Replies must be on. */
void conn_push_first(struct conn *c, struct bytes wire);
/* Adds a placeholder for a reply that arrives later, and returns its number. */
uint32_t conn_pend(struct conn *c);
/* Returns NULL if that placeholder has left the queue. */
struct pend *conn_pend_at(const struct conn *c, uint32_t number);
/* Fills a placeholder with its reply, and moves all replies that are now in order to `out`. */
void conn_answer(struct conn *c, uint32_t number, struct bytes wire);
/* Like conn_answer(), but a large reply becomes the connection's output buffer. A copy would pause the
 * shard, and need memory that others may have taken since the reply was admitted. The caller frees `reply` either way. */
void conn_answer_from(struct conn *c, uint32_t number, struct buf *reply);
/* If conn_is_next() is true, the placeholder heads the queue and its reply may be written
 * directly to `out`. Then call conn_answered(). */
bool conn_is_next(struct conn *c, uint32_t number);
void conn_answered(struct conn *c);
/* The reply that replaces a waiting reply whose WAL records will not become durable. */
#define OUTCOME_UNKNOWN                                                                            \
    "-IOERR the log failed while this was being written: its outcome is unknown\r\n"
/* Applies timeouts and shrinks idle buffers, once a second. */
void conn__cron(struct conn *c, int64_t now_ms);
#define IDLE_KEEP_BYTES 512 /* Larger buffers are freed after an idle second. */
/* Resumes a connection that waited for memory. Other clients may have read their replies meanwhile. */
void conn__try_again(struct conn *c);

/* ---- Output that waits for a slow send (conn_pieces.c) */
/* Frees the spare room of `out`, which must not be empty, and charges the rest to c's workspace. */
void conn__fit_output(struct conn *c);
void conn__set_aside(struct conn *c);  /* Queues `out` if it is large. */
void conn__take_piece(struct conn *c); /* Moves the oldest queued output into c->sending. */
void conn__drop_piece(struct conn *c);

/* ---- Shutdown of a connection (stop.c) */
/* During shutdown, once the kernel has all of c's output: sends the FIN, provided that the WALs
 * are already closed. */
void stop__farewell(struct conn *c);

#endif
