/* shard/base/limits.h: every bound, its reason, and the relations between them. */
#ifndef MOON_BASE_LIMITS_H
#define MOON_BASE_LIMITS_H

#include <stdint.h>

#include "shard/base/assert.h" /* <assert.h> has no guard, and would undo our assert(). */

#define SHARDS_MAX 64u /* Each pair of shards has a mailbox, and 64² rings is the most we want. */
#define DATABASES_MAX 256u /* A database's number is encoded in one byte. */
/* A record (head, key and value) up to this size stays one block. */
#define RECORD_INLINE_MAX 512u
#define KEY_BYTES_MAX (512u << 20)            /* This is Redis's proto-max-bulk-len. */
#define STRING_BYTES_MAX (UINT32_MAX - 4096u) /* A record stores the length of a blob as a u32. */

/* Limits on the work in one event-loop iteration of a shard. */
#define ITERATION_CONN_BYTES_MAX (64u << 10)
#define ITERATION_CONN_COMMANDS_MAX 512u
#define ITERATION_BUDGET_US 1000u
#define TASK_SLICE_US 50u
/* With this much unsent output, a connection's memory is checked. */
#define OUT_PAUSE_BYTES (1u << 20)
#define OUT_RESUME_BYTES (256u << 10)
#define FREE_SLICE_BYTES (64u << 10) /* Larger values are freed in slices. */

/* Timeouts for a shutdown, after the logs are closed: how long the remaining replies may take to be
 * sent, and how long input is still read from a peer that keeps sending after that. */
#define STOP_SEND_MS 2000u
#define STOP_LINGER_MS 500u

/* Limits on requests, the same as in Redis. */
#define INLINE_BYTES_MAX (64u << 10)
#define MULTIBULK_UNAUTH_MAX 10
#define BULK_UNAUTH_MAX 16384
#define MULTIBULK_MAX INT32_MAX

/* The most stars that may nest in one pattern match, as in Redis (CVE-2022-36021). */
#define GLOB_NESTING_MAX 1000u

/* The most elements that HRANDFIELD, SRANDMEMBER and ZRANDMEMBER return for a negative count.
 * Elements may repeat then, so without this limit a tiny request could ask for a reply of any
 * size. */
#define RANDOM_DRAWS_MAX (INT64_C(1) << 24)

/* Limits on what a client's scripts can use. */
/* This many scripts of EVAL are kept for EVALSHA, as in Redis since 7.4. */
#define EVAL_SCRIPTS_MAX 500u
#define SCRIPTS_BYTES_MAX (64u << 20) /* The total size of the source texts of a node's scripts. */
/* A shard caches this many compiled scripts. Others are compiled again when needed. */
#define SCRIPT_FUNCTIONS_MAX 1024u
#define SCRIPT_STATE_BYTES_MAX (256u << 20) /* The most memory that Lua may use on one shard. */
/* The total size of the arguments of one command that a script calls. */
#define SCRIPT_CALL_BYTES_MAX (1u << 30)
#define SCRIPT_REPLY_BYTES_MAX (512u << 20)
/* The most elements in a script's reply. A table counts as 16. */
#define SCRIPT_REPLY_ELEMENTS_MAX (1u << 24)
/* The deepest nesting of a script's reply. Each level takes 200 bytes of C stack. */
#define SCRIPT_REPLY_DEPTH_MAX 1000u

/* The WAL. */
#define FRAME_BYTES_MAX (1u << 20)
#define FRAME_HEAD_BYTES 64u
#define SEGMENT_BYTES (16u << 20)
#define BLOCK_BYTES 4096u
/* This many WAL segments are prepared in advance, so that writes do not wait while the next one is
 * prepared. */
#define JOURNAL_SEGMENTS_AHEAD 2u
/* The size of the first WAL segment if it must be filled with zeros. It is small because no reply
 * can be sent until it is ready. */
#define JOURNAL_FIRST_BYTES (1u << 20)
/* New write commands wait while more than this much of the WAL is unwritten. Commands that have
 * already begun continue. */
#define JOURNAL_BEHIND_BYTES (16u << 20)
/* Reserving WAL space up to this size takes the fast path, a single comparison. */
#define JOURNAL_RESERVE_FAST_MAX (64u << 10)

/* Mailboxes. */
#define MAILBOX_BYTES (1u << 20)
/* A larger answer from another shard is passed as a separate allocation, outside the mailbox
 * ring. */
#define ANSWER_INLINE_MAX 256u
/* Answers up to this size may still use the ring while it is nearly empty. */
#define ANSWER_SPARE_MAX 16384u

/* Messages of the control plane, before they are unpacked (cluster/wire.h). */
#define WIRE_MESSAGE_BYTES_MAX (1u << 20) /* This is also the size of the largest Raft batch. */
/* The deepest message has three levels: snapshot record, group and member. */
#define WIRE_DEPTH_MAX 4u
#define WIRE_FIELDS_MAX 24u /* The most fields of one message. */

/* Limits on the topology that the Raft log builds. A snapshot of the largest topology is read into
 * memory in one piece. */
/* This is twice the largest cluster for which the design was simulated. */
#define TOPOLOGY_NODES_MAX 4096u
/* Every group needs a node as its primary, so there are no more groups than nodes. */
#define TOPOLOGY_GROUPS_MAX 4096u
#define TOPOLOGY_MEMBERS_MAX 32u      /* The most members of one group. */
#define TOPOLOGY_RANGES_MAX 8192u     /* This allows a range for every other slot. */
#define TOPOLOGY_MIGRATIONS_MAX 1024u /* The most open migrations. */
/* This many finished migrations are kept, so that their outcome can be queried. */
#define TOPOLOGY_MIGRATIONS_KEPT 64u
/* This many forgotten nodes are remembered, so that their old incarnations cannot return. */
#define TOPOLOGY_FORGOTTEN_KEPT 64u
#define TOPOLOGY_NAME_BYTES_MAX 1024u /* The longest name of a user, a library or an index. */
#define TOPOLOGY_VALUE_BYTES_MAX (512u << 10)
#define TOPOLOGY_ITEMS_MAX 65536u
#define TOPOLOGY_DEFINE_MAX 4096u /* The most definitions that one entry changes. */
#define TOPOLOGY_ITEMS_BYTES_MAX (256u << 20)
/* The longest reason, human-readable note or migration position in an entry. */
#define TOPOLOGY_NOTE_BYTES_MAX 256u
#define TOPOLOGY_ADDRESS_BYTES_MAX 255u
/* The struct of any entry or snapshot record fits this much stack. */
#define TOPOLOGY_BODY_BYTES_MAX 256u
#define TOPOLOGY_RESERVE_MAX (1u << 20) /* The most ids that are handed out at once. */

static_assert(TOPOLOGY_VALUE_BYTES_MAX + TOPOLOGY_NAME_BYTES_MAX < WIRE_MESSAGE_BYTES_MAX,
              "the largest entry fits a message");
static_assert(2 * TOPOLOGY_RANGES_MAX == 16384u, "slots of the ranges, and gaps between them");

/* The Raft log, which gets a few small entries a second. */
/* This allows 7 voters, 2 standbys, and members that join or leave. */
#define RAFT_MEMBERS_MAX 16u
#define RAFT_ADDRESS_BYTES_MAX 128u /* The longest "host:port" of a member, with its NUL. */
/* The most entries in flight, and so the longest log tail that may have to be rolled back. */
#define RAFT_BATCH_ENTRIES_MAX 256u
#define RAFT_BATCH_BYTES_MAX (1u << 20)
/* A proposal's payload holds the largest value and its framing. */
#define RAFT_ENTRY_BYTES_MAX (640u << 10)
#define RAFT_QUEUE_MAX 4096u /* With this many proposals waiting, further ones are refused. */
#define RAFT_MESSAGE_BYTES_MAX (RAFT_BATCH_BYTES_MAX + (64u << 10))
#define RAFT_SNAPSHOT_CHUNK_BYTES (256u << 10) /* The size of a snapshot's chunks on disk. */
/* A snapshot is sent over the bus in pieces of this size, each of which fits one control frame. */
#define RAFT_SNAPSHOT_PIECE_BYTES (32u << 10)
#define RAFT_SNAPSHOT_BYTES_MAX (512u << 20)
#define RAFT_SEGMENT_BYTES (4u << 20)
/* This many Raft messages may wait for the local disk. Further ones are dropped, and their senders
 * repeat them. */
#define RAFT_HELD_MAX 64u
#define RAFT_SESSIONS_MAX 4096u
#define RAFT_SESSION_WINDOW 256u /* The most unresolved proposals of one proposer. */

static_assert(RAFT_ENTRY_BYTES_MAX < RAFT_BATCH_BYTES_MAX, "an entry fits a batch");
static_assert(RAFT_BATCH_BYTES_MAX < RAFT_SEGMENT_BYTES, "a batch fits a segment");
static_assert(TOPOLOGY_VALUE_BYTES_MAX + (64u << 10) < RAFT_ENTRY_BYTES_MAX,
              "the largest value fits an entry");

/* Links between nodes (cluster/bus/bus.h). A stranger is a connection that has not completed its
 * hello. It costs 2 KiB, or about 70 KiB with TLS (measured), and all strangers together 5 MiB. A
 * link costs its send queues, and one partly received message for each channel that has long
 * messages. The totals below limit all links together. */
#define BUS_FRAME_HEAD_BYTES 16u
/* The largest frame, with its header. An urgent message may have to wait for one such frame. */
#define BUS_FRAME_BYTES_MAX (64u << 10)
#define BUS_BODY_BYTES_MAX (BUS_FRAME_BYTES_MAX - BUS_FRAME_HEAD_BYTES)
/* The largest frame body before the handshake is complete. */
#define BUS_HELLO_BYTES_MAX 512u
/* The largest message. It is sent in fragments. */
#define BUS_MESSAGE_BYTES_MAX RAFT_MESSAGE_BYTES_MAX
#define BUS_ASSEMBLY_BYTES_MAX (64u << 20)
/* Each of a link's three lanes queues this much, which is several full Raft batches. */
#define BUS_QUEUE_BYTES_MAX (4u << 20)
#define BUS_QUEUE_MESSAGES_MAX 1024u
#define BUS_QUEUES_BYTES_MAX (256u << 20)
#define BUS_PEERS_MAX TOPOLOGY_NODES_MAX
/* The most connections accepted from nodes that are not known peers. It is four times the number of
 * observers that one voter serves. */
#define BUS_GUESTS_MAX 1024u
#define BUS_STRANGERS_MAX 64u
#define BUS_SEEDS_MAX 64u
#define BUS_BINDS_MAX 16u
/* A link fills its send buffer up to this size, so an urgent message may have to wait for this
 * much. */
#define BUS_SEND_BYTES 65536u
#define BUS_DIALS_PER_TICK 16u
/* Limits the handshakes from unknown addresses, since a TLS handshake takes up to a millisecond of
 * the control thread's time. */
#define BUS_ACCEPTS_PER_TICK 16u
/* After the first few refused connections of one kind, further ones are logged at this interval. */
#define BUS_LOG_EVERY_MS 10000u
#define BUS_LOG_BURST 3u

static_assert(RAFT_SNAPSHOT_PIECE_BYTES + 1024u < BUS_BODY_BYTES_MAX, "a piece fits a frame");
static_assert(BUS_MESSAGE_BYTES_MAX >= RAFT_MESSAGE_BYTES_MAX, "Raft's messages fit");
static_assert(2 * BUS_MESSAGE_BYTES_MAX < BUS_QUEUE_BYTES_MAX, "one may wait while one is sent");
static_assert(WIRE_MESSAGE_BYTES_MAX < BUS_MESSAGE_BYTES_MAX, "the largest protobuf message fits");

static_assert(OUT_RESUME_BYTES < OUT_PAUSE_BYTES, "a paused connection must be able to resume");
static_assert(RECORD_INLINE_MAX <= 1024, "records come from slabs");
static_assert(FRAME_BYTES_MAX <= SEGMENT_BYTES, "a frame lies in one segment or spans by chaining");

static_assert(2 * JOURNAL_RESERVE_FAST_MAX < FRAME_BYTES_MAX,
              "one spare chunk covers any such reservation");

#endif
