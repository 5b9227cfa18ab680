/* node/conn.h: a client's connection: input, order of replies, output. It may move to another worker while it is at rest. */
#ifndef MOON_NODE_CONN_H
#define MOON_NODE_CONN_H

#include "node/part.h"
#include "node/session.h"
#include "shard/base/buf.h"
#include "shard/exec/spec.h"
#include "shard/resp/parse.h"
#include "shard/resp/reply.h"
#include "shard/rt/io.h"

struct worker;
struct merge;
struct join;
struct returned;
struct gather;
struct far_mark;
struct tls;

/* One place in the order of replies. While an answer of another shard is outstanding, every later reply
 * of the connection waits behind it in `held`. */
struct pend {
    size_t off, len;     /* in conn.held, when ready */
    uint32_t parts_left; /* 0: ready */
    bool ran;            /* what answers has run, and waits for its log */
    bool muted;          /* CLIENT REPLY OFF or SKIP was in force: the answer is dropped */
    bool gated; /* ready, and when it was put here the own log was not safe up to conn.gate_lsn */
    struct merge *merge;   /* several shards answer: how they become one reply; NULL: one answer */
    struct gather *gather; /* reads of several shards (gather.c) */
    struct join *join;     /* of an EXEC: its data commands, then what this shard says (multi.c) */
    struct returned *returned; /* requests that other shards gave back (answer.c) */
};
/* Output up to `end` (counted in bytes since the connection began) waits for the log to reach lsn. */
struct gate_mark {
    uint64_t end, lsn;
};

/* Output that waits behind a send that takes long: in pieces, for one buffer would be copied as it grows. */
struct out_piece {
    struct out_piece *next;
    struct buf bytes;
};

enum conn_flag {
    CONN_CLOSE_AFTER_REPLY = 1 << 0, /* QUIT, protocol error: send what is there, then close */
    CONN_CLOSING = 1 << 1,           /* stream_close was called; waiting for on_gone */
    CONN_WAIT_ORDER = 1 << 2,        /* not parsed until all earlier replies are there */
    CONN_WAIT_ROOM = 1 << 3,         /* a mailbox was full or the disk is behind: see room_for */
    CONN_WAIT_OUTPUT = 1 << 4, /* memory takes no more output, or requests were given back: not
                                * parsed */
    CONN_RECV_PAUSED = 1 << 5, /* io_stream_pause in force */
    CONN_READY = 1 << 6,       /* in the worker's ready list */
    CONN_DIRTY = 1 << 7,       /* in the worker's dirty list */
    CONN_GATED = 1 << 8,       /* in the worker's gated list */
    CONN_EOF = 1 << 9,         /* the peer will send no more */
    CONN_UNIX = 1 << 10,
    CONN_SENDING = 1 << 11,    /* `sending` is with the kernel */
    CONN_UNHEARD = 1 << 12,    /* input was dropped, or will be, because the connection ends */
    CONN_FIN = 1 << 13,        /* at a stop: all was sent, and the end of it */
    CONN_MULTI = 1 << 14,      /* between MULTI and its end: commands are queued (multi.c) */
    CONN_RAN = 1 << 15,        /* of a batch that stops here the last request did run */
    CONN_TXN = 1 << 27,        /* between TXN BEGIN and its end (transaction/) */
    CONN_WAIT_KEYS = 1 << 16,  /* in a blocking command (block.c): not parsed */
    CONN_INSPECTED = 1 << 17,  /* its requests pass the last steps of admission: conn_review() */
    CONN_WAIT_PAUSE = 1 << 18, /* CLIENT PAUSE (admin/pause.h): not parsed */
    CONN_TLS = 1 << 19,        /* secure.h */
    CONN_PEER = 1 << 20,       /* another node speaks for a client on it (proxy/) */
    CONN_LOCAL = 1 << 21,      /* none of its requests is forwarded to another node */
    CONN_LOADED = 1 << 22,     /* CONN_OFFLOADS, and the values of its whole batch were seen to */
    CONN_COMMITS = 1 << 24,    /* its replies may wait for replicas or the lease: conn.may_send */
    CONN_OFFLOADS = 1 << 28,   /* its requests may meet cold values: offload/offload.h */
    CONN_WAIT_DISK = 1 << 29,  /* for such values, or for memory: not parsed */
};
/* What is under way for a connection: requests of one shard (its number), or … */
enum pends_kind {
    PENDS_NONE = 252,
    PENDS_TOGETHER = 253, /* writes over several, not sent yet (write_batch.c) */
    PENDS_GATHERS = 254,  /* reads over several (gather.c) */
    PENDS_MIXED = 255,
};
/* Any of them: nothing of its input is parsed. */
#define CONN_WAITS                                                                                 \
    (CONN_WAIT_ORDER | CONN_WAIT_ROOM | CONN_WAIT_OUTPUT | CONN_WAIT_KEYS | CONN_WAIT_PAUSE |      \
     CONN_WAIT_DISK)

#define FAR_NONE UINT64_MAX

struct conn {
    struct io_stream stream; /* first: callbacks cast back */
    struct worker *worker;
    uint32_t index; /* in the worker's table */
    uint32_t flags;
    uint64_t id; /* CLIENT ID: unique in the process */
    struct session session;
    /* Input: either a view into the receive buffer of this turn, or (left-overs, pieces) `in`. */
    struct buf in;
    size_t
        in_done; /* of `in`, from its begin: run in earlier passes, and not moved out of the way yet */
    const uint8_t *chunk;
    size_t chunk_len;
    size_t consumed; /* bytes of the input that are done */
    size_t parsed;   /* … that are in the batch */
    struct resp_parser parser;
    /* Output. */
    struct buf out, sending;
    struct out_piece *pieces, **pieces_tail; /* between the two */
    size_t pieces_bytes;
    uint64_t write_batch_ns; /* output waits for other shards' answers since; 0: it does not */
    uint64_t out_begin;      /* stream position of out.data[0] */
    struct gate_mark *marks;
    uint32_t marks_head, marks_count, marks_cap;
    uint64_t gate_lsn; /* newest position any reply so far depends on */
    uint64_t open_end; /* with marks: output up to here may leave */
    /* Output from this position on waits for the logs of other shards (dispatch/gate.c); FAR_NONE: none does. */
    uint64_t far_from;
    struct far_mark *far_marks, *far_newest;
    struct conn *far_next;
    int64_t soft_since_ms;   /* output over the soft limit since; 0: it is not */
    size_t output_fits;      /* so much the memory took when it was looked at last */
    size_t pushed;           /* bytes of pushes that have not left, at most (push.h) */
    int64_t pushed_since_ms; /* they are over their soft limit */
    /* Order. */
    struct pend *pends; /* ring of pends_cap (power of two) */
    uint32_t pends_head, pends_count, pends_cap;
    struct buf held;
    size_t held_bytes;   /* of it, what has not moved to out */
    uint8_t pends_shard; /* all requests under way are on this one, or PENDS_MIXED */
    bool steps;          /* parsed in steps (dispatch.c) */
    uint8_t step_kind;   /* enum pends_kind of what it asks */
    /* What other shards do for it (answer.c). */
    uint32_t due; /* requests under way there */
    /* Transactions over several shards (multishard.c); commands of its own shard that wait for some (wait.c). */
    uint32_t txns, txns_global, multishard_window, waits;
    uint64_t
        alone_refused; /* of `commands`: the one that found no memory to have everything to itself */
    struct gather *gathers, **gathers_tail; /* of the former, reads without intents (gather.c) */
    uint32_t gathers_count;
    uint32_t unran;  /* of the pends, those of which nobody told yet that they have run */
    bool waits_runs; /* CONN_WAIT_ORDER is for these, not for the answers */
    bool redoing;    /* one of them comes again, as the transaction at redo_pend */
    uint32_t redo_pend;
    bool is_gathered;
    struct conn *gathered_next;
    uint32_t
        returned_count; /* given back, to be sent again in this order before anything is parsed */
    uint32_t round;
    size_t far_last;     /* size of the last counted answer */
    uint64_t *far_bytes; /* counted answers by shard; NULL: none so far */
    struct conn *ready_next, *dirty_next, *gated_next, *room_next;
    uint8_t room_for;          /* CONN_WAIT_ROOM: as backpressure__wait() was told */
    struct conn *touched_next; /* had input in this pass: settled at its end */
    uint64_t
        skip_batch; /* the rest of its requests in this batch are not run: parsed again later */
    uint32_t pass_bytes, pass_commands; /* taken in this pass (admission) */
    bool drained;                       /* all that can be parsed of the input is in the batch */
    /* Moving (dispatch/balance.c): worker.deal when it was dealt last; whether it is in worker.leaving, and since when it is on its
     * way to which worker. Other connections send to a pinned one by its place. */
    uint32_t deal;
    bool leaves, pinned;
    uint8_t leaves_for, leaves_passes;
    uint64_t leaves_since_ns;
    struct conn *leaving_next;
    /* Facts for CLIENT LIST and limits. */
    int64_t created_ms, active_ms;
    const struct cmd_spec *last_spec;
    void *part[CONN_PARTS_COUNT]; /* part.h */
    /* With CONN_COMMITS: returns how many of the first `ready` bytes of `out` may be sent now. */
    size_t (*may_send)(struct conn *c, size_t ready);
    void (*on_sent)(const struct conn *c); /* may be NULL */
    bool inspected_for_now; /* CONN_INSPECTED has a reason that ends without notice */
    bool in_exec; /* a command of the EXEC at exec_pend runs, the one at exec_element (multi.c) */
    uint32_t exec_pend, exec_element;
    uint64_t commands, in_bytes, out_bytes;
    uint64_t monitored; /* of `commands`: the last one that MONITOR told of */
    char peer[64], local[64];
};

static inline struct conn *call_conn(const struct call *c)
{
    return c->conn;
}

/* What the features have made of a connection. Each part fills in its own fields. */
struct conn_traits {
    const char *user;
    bool monitor, replica, change_feed, blocks_elsewhere;
    bool tracks, tracks_prefixes, tracking_broken;
    uint64_t tracking_target;
    bool subscriber;
    uint32_t channels, patterns, shard_channels;
    bool all_inspected; /* every connection is, for now: by MONITOR or a pause */
};
struct conn_traits conn_traits(const struct conn *c); /* too slow for the path of a plain request */
/* Sets or clears CONN_INSPECTED. Call it when c begins or ends subscriptions or tracking, or enters a workspace. */
void conn_review(struct conn *c);
/* Call it when a part begins to report all_inspected. The end is noticed at each connection's next request. */
void conn_inspect_all(struct worker *w);

static inline bool conn_is_peer(const struct conn *c)
{
    return c->flags & CONN_PEER;
}
/* The client is on this machine. Its socket does not tell: the admin port passes on those of others. */
bool conn_is_local(const struct conn *c);
/* Closes as soon as what was written so far has been sent. */
void conn_close_after_reply(struct conn *c);
/* Closes at once, unsent output is lost. The memory lives until the kernel lets go. */
void conn_close_now(struct conn *c);
/* Bytes of output not yet taken by the kernel, held replies included. */
static inline size_t conn_output_bytes(const struct conn *c)
{
    return c->out.len + c->sending.len + c->pieces_bytes + c->held_bytes;
}
/* Clients write whole pipelines before they read, so output is bounded by client-output-buffer-limit and by memory alone: may c
 * have more? Asked for each request, looked at for each megabyte. */
bool conn__look_at_memory(struct conn *c); /* conn_memory.c */
bool conn__memory_is_short(const struct conn *c);
static inline bool conn_takes_output(struct conn *c)
{
    return likely(conn_output_bytes(c) <= c->output_fits) || conn__look_at_memory(c);
}
/* What was received and is not consumed. */
static inline struct bytes conn_input(const struct conn *c)
{
    if (c->chunk != NULL) return bytes_view(c->chunk, c->chunk_len);
    return bytes_view(c->in.data + c->in_done, c->in.len - c->in_done);
}
int64_t multi_queued(const struct conn *c);   /* -1: not in MULTI */
uint32_t multi_watched(const struct conn *c); /* keys that it has asked WATCH for */
size_t multi_bytes(const struct conn *c);
size_t conn_memory_bytes(const struct conn *c);

/* ---- for worker.c and dispatch/ */
struct conn *conn__open(struct worker *w, int fd, uint32_t kind); /* 0, CONN_UNIX or CONN_TLS */
/* Right after conn__open() of a plain socket: c goes on with a TLS session that is ready, and owns it. */
void conn__adopt_tls(struct conn *c, struct tls *tls);
/* c is at rest, and its stream is detached. The caller has the tokens of both workers. */
void conn__move(struct conn *c, struct worker *to);
/* What secure.c has opened: text, good for the call, and the end of it. */
void conn__hear(struct conn *c, struct bytes text);
void conn__hear_end(struct conn *c);
void conn__ready(struct conn *c); /* has input that may be parsed */
void conn__dirty(struct conn *c); /* has output to be sent at the end of the pass */
/* Puts requests of c into the batch; false: the batch is full (c has more). */
bool conn__fill(struct worker *w, struct conn *c);
/* End of pass: what was not consumed moves to c->in; views of this turn end. */
void conn__settle(struct conn *c);
/* After conn__settle(): stops reading from a peer that sends faster than its requests run, so that what
 * waits in memory stays bounded, or reads again. */
void conn__throttle(struct conn *c);
/* After the end of its input: closes once nothing of it is left to be run. */
void conn__close_if_drained(struct conn *c);
void conn_flush(struct conn *c); /* starts a send of what may leave */
/* Where the next reply of c goes, in order; the reply writer is then finished with conn_reply_end. */
static inline struct reply conn__reply_begin(struct conn *c, size_t *start_out)
{
    struct buf *to = likely(c->pends_count == 0) ? &c->out : &c->held;
    *start_out = to->len;
    return (struct reply){.out = to, .proto = c->session.proto};
}
void conn_reply_end(struct conn *c, const struct reply *r, size_t start);
/* A place in the order for an answer to come; returns its number. */
uint32_t conn_pend(struct conn *c, uint32_t parts, struct merge *merge);
struct pend *conn_pend_at(struct conn *c, uint32_t number); /* NULL: gone */
/* The answer of a place: moves everything that is in order now to out. */
void conn_answer(struct conn *c, uint32_t number, struct bytes wire);
/* What will answer that place has run; the answer waits for a log. */
void conn_ran(struct conn *c, uint32_t number);
/* The answer of a place that is the next to leave may be written to out where it is, from `start` on. */
bool conn_is_next(struct conn *c, uint32_t number);
void conn_answered(struct conn *c, size_t start);
/* The log's durable position moved. */
void conn__durable(struct worker *w, uint64_t lsn);
/* What waits for the log will not become durable: each such reply becomes OUTCOME_UNKNOWN. */
#define OUTCOME_UNKNOWN                                                                            \
    "-IOERR the log failed while this was being written: its outcome is unknown\r\n"
void conn__fail_gated(struct worker *w);
void conn__fail_output(
    struct conn *c); /* the same for one connection, whichever log it waits for */
void conn__cron(struct conn *c, int64_t now_ms); /* timeouts, buffers of idle connections */
/* Reads again after WAIT_ROOM or WAIT_ORDER. */
void conn_unblock(struct conn *c, uint32_t flag);

/* ---- stop.c */
/* All that is owed to c is with the kernel, and the node stops: FIN when it is time, and the end. */
void stop__farewell(struct conn *c);

#endif
