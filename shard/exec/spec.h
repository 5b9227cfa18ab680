/* shard/exec/spec.h: the command spec, one table row per command that says everything about it.
 * Routing, ACL, TXN, workspaces, scripts, the proxy, history, COMMAND and the docs all read the
 * spec, and no code decides by a command's name. Specs are constant after startup, so any thread
 * may read them. See "Adding a command" in shard/cmd/README.md. */
#ifndef MOON_EXEC_SPEC_H
#define MOON_EXEC_SPEC_H

#include "shard/base/bytes.h"

struct exec;
struct reply;
struct session;

/* The context of a command about connections, nodes or settings. Such a command runs on the
 * connection's worker. */
struct call {
    const struct cmd_spec *spec;
    const struct bytes *argv; /* argv[0] is the command's name as the client sent it. */
    uint32_t argc;
    struct reply *reply;
    void *conn; /* The node's struct conn. */
    uint8_t db; /* The selected database. */
};
typedef void cmd_run(struct exec *x);      /* Runs on the shard that owns the keys. */
typedef void cmd_run_conn(struct call *c); /* Runs on the connection's worker. */

/* The flags of COMMAND INFO, in the order of Redis's reply. Those from CMD_NEEDS_ID on are
 * Moon's own and are not shown. */
enum cmd_flag {
    CMD_WRITE = 1u << 0,
    CMD_READONLY = 1u << 1,
    CMD_DENYOOM = 1u << 2,
    CMD_MODULE = 1u << 3,
    CMD_ADMIN = 1u << 4,
    CMD_PUBSUB = 1u << 5,
    CMD_NOSCRIPT = 1u << 6,
    CMD_BLOCKING = 1u << 7,
    CMD_LOADING = 1u << 8,
    CMD_STALE = 1u << 9,
    CMD_SKIP_MONITOR = 1u << 10,
    CMD_SKIP_SLOWLOG = 1u << 11,
    CMD_ASKING = 1u << 12,
    CMD_FAST = 1u << 13,
    CMD_NO_AUTH = 1u << 14,
    CMD_MAY_REPLICATE = 1u << 15,
    CMD_NO_MANDATORY_KEYS = 1u << 16,
    CMD_PROTECTED = 1u << 17,
    CMD_MOVABLE_KEYS = 1u << 18,
    CMD_NO_ASYNC_LOADING = 1u << 19,
    CMD_NO_MULTI = 1u << 20,
    CMD_ALLOW_BUSY = 1u << 21,
    /* The command is given a new id before it is sent to all shards: WS CREATE. */
    CMD_NEEDS_ID = 1u << 22,
    /* The command needs at most a key's type and TTL, so a value on disk is not loaded. */
    CMD_NO_VALUE = 1u << 23,
    /* The command frees space, so memory and disk-space limits do not refuse it: DEL. */
    CMD_SHRINKS = 1u << 24,
    CMD_AT_ONCE = 1u << 25, /* Inside MULTI the command runs instead of being queued. */
    /* The command replies once per argument, so inside MULTI it takes only one. */
    CMD_ONE_IN_MULTI = 1u << 26,
    CMD_WHILE_SUBSCRIBED = 1u << 27, /* A subscribed RESP2 connection may send the command. */
    /* The command may use keys that are named in the values of its keys (links.h). */
    CMD_LINKED = 1u << 28,
    /* The command gets its field names from the connection: HIMPORT SET. */
    CMD_NEEDS_FIELDS = 1u << 29,
    /* A SPREAD_JOB command that runs like SPREAD_KEY unless the node has values too large for one
     * run (job.h): DUMP. */
    CMD_SELDOM_JOB = 1u << 30,
};
/* ACL categories, beyond those that follow from the flags (@read, @write, @fast, @slow, @admin,
 * …). */
enum cmd_acl {
    ACL_KEYSPACE = 1u << 0,
    ACL_STRING = 1u << 1,
    ACL_LIST = 1u << 2,
    ACL_SET = 1u << 3,
    ACL_SORTEDSET = 1u << 4,
    ACL_HASH = 1u << 5,
    ACL_BITMAP = 1u << 6,
    ACL_HYPERLOGLOG = 1u << 7,
    ACL_GEO = 1u << 8,
    ACL_STREAM = 1u << 9,
    ACL_PUBSUB = 1u << 10,
    ACL_ADMIN = 1u << 11,
    ACL_BLOCKING = 1u << 12,
    ACL_DANGEROUS = 1u << 13,
    ACL_CONNECTION = 1u << 14,
    ACL_TRANSACTION = 1u << 15,
    ACL_SCRIPTING = 1u << 16,
    ACL_SEARCH = 1u << 17,
};

/* Where a command runs, and how the answers of several shards are merged. Dispatch acts on this
 * value, so commands contain no routing code. */
enum cmd_spread {
    SPREAD_CONN, /* The spec's run_conn runs on the connection's worker. */
    /* Runs on the shard of its keys. If they are on several shards, it holds them all. */
    SPREAD_KEY,
    SPREAD_WAIT,      /* Blocks until one of its keys, on any shard, has something to pop: BLPOP. */
    SPREAD_WAIT_MOVE, /* Blocks on its first key, and also changes the second: BLMOVE. */
    SPREAD_WAIT_READ, /* Like SPREAD_KEY, but with BLOCK it waits for something to read: XREAD. */
    SPREAD_JOB,    /* Runs on the shard of its one key, possibly in slices (job.h): GRAPH.QUERY. */
    SPREAD_SUM,    /* Split by key; the integer replies are added: DEL, EXISTS, TOUCH, UNLINK. */
    SPREAD_GATHER, /* Split by key; the elements are merged in the order of the keys: MGET. */
    SPREAD_ALL_OK, /* Split by key, each key with its value; replies +OK when all are done: MSET. */
    /* Like SPREAD_ALL_OK and replies 1, but only if no key exists; else replies 0: MSETNX. */
    SPREAD_ALL_NEW,
    /* Like SPREAD_KEY, but the command may need more shards while it runs: EVAL. */
    SPREAD_SCRIPT,
    SPREAD_EVERY_SUM,    /* Runs on every shard; the integers are added: DBSIZE. */
    SPREAD_EVERY_CONCAT, /* Runs on every shard; the arrays are concatenated: KEYS. */
    SPREAD_EVERY_OK,     /* Runs on every shard and replies +OK: FLUSHALL, FLUSHDB, SWAPDB. */
    SPREAD_CURSOR, /* Runs on the shard that the cursor names, then on the following ones: SCAN. */
    SPREAD_ANY,    /* Runs on every shard; one of the keys is picked at random: RANDOMKEY. */
    SPREAD_FIRST,  /* Runs on shard 0, whose WAL orders the changes that have no key: FUNCTION. */
};

/* The flags of a key specification, as COMMAND INFO shows them. */
enum cmd_key_flag {
    KEY_RO = 1u << 0,
    KEY_RW = 1u << 1,
    KEY_OW = 1u << 2,
    KEY_RM = 1u << 3,
    KEY_ACCESS = 1u << 4,
    KEY_UPDATE = 1u << 5,
    KEY_INSERT = 1u << 6,
    KEY_DELETE = 1u << 7,
    KEY_NOT_KEY = 1u << 8,
    KEY_INCOMPLETE = 1u << 9,
    KEY_VARIABLE = 1u << 10,
};
struct cmd_key_spec {
    uint32_t flags;
    /* The keyword that precedes the keys, or NULL to start at begin_index. */
    const char *begin_keyword;
    int16_t begin_index; /* Index of the first key, or where the search for the keyword starts. */
    bool keynum;         /* An argument gives the number of keys. Otherwise they are a range. */
    /* With keynum: where the count and the first key are, relative to the start. */
    int16_t keynum_index, first_key;
    /* For a range: the last key relative to the start, or from the end if negative, and the
     * step. With a limit of n, only the first 1/n of the range holds keys. */
    int16_t last_key, step, limit;
    const char *notes;
    /* An option that is followed by two arbitrary names, such as GROUP of XREADGROUP. The search
     * for begin_keyword skips those names. */
    const char *names_keyword;
};

/* ---- Six rules that every spec must set, directly or through its preset. Zero means unset, which
 * fails tests/unit/node/test_commands.c. */

enum cmd_preset {
    PRESET_DATA = 1, /* The command uses only the keys that it names, and is allowed everywhere. */
    PRESET_SEARCH,   /* The command reads the index that argument 1 names. */
    /* The command concerns its own connection, and is allowed in a TXN and a workspace. */
    PRESET_SESSION,
    PRESET_ADMIN, /* The command concerns the node, and is refused in a TXN and a workspace. */
};
enum cmd_txn {
    IN_TXN_REFUSED = 1, /* Refused, and the transaction can no longer commit. */
    IN_TXN_NESTED,      /* Refused, but the transaction can still commit. */
    IN_TXN_PLAIN,       /* Runs as usual, because it uses no data. */
    IN_TXN_KEYS,        /* Runs on the draft: the transaction's private copies of its keys. */
    IN_TXN_INDEX, /* Reads committed data, and conflicts with changes to the index that it names. */
    IN_TXN_DATABASE, /* Reads committed data, and conflicts with any write to the database. */
    IN_TXN_NAMES,    /* Reads committed data, and conflicts with keys being created or deleted. */
    /* Like IN_TXN_NAMES, but the reply also reflects the transaction's uncommitted keys. */
    IN_TXN_LISTING,
    IN_TXN_PUSH,    /* The message is added to its queue when the transaction commits. */
    IN_TXN_MESSAGE, /* The message is published after the commit. */
};
// clang-format off
enum cmd_workspace {
    IN_WS_REFUSED = 1,
    IN_WS_AS_SENT, /* The command uses no data, or handles the connection's workspace itself. */
    /* The workspace's prefix is added to the arguments that each value names: the keys, the first
     * argument, and so on. */
    IN_WS_KEYS, IN_WS_FIRST, IN_WS_SECOND, IN_WS_FROM_SECOND, IN_WS_ALL,
    IN_WS_SCOPED, /* The workspace's prefix is appended as the last argument. */
    /* Each of the following values has its own argument rewrite in node/access/workspace/rules.c. */
    IN_WS_SCRIPT, IN_WS_SORT, IN_WS_SCAN, IN_WS_INFO,
    /* engines/workspace runs commands of the following kinds over the workspace's keys. */
    IN_WS_LIST, IN_WS_COUNT, IN_WS_PICK, IN_WS_FLUSH,
    IN_WS_KINDS
};
enum cmd_proxy {
    VIA_SLOT = 1, /* Forwarded to the primary of its keys' slot. */
    VIA_LOCAL, /* Runs on this node. */
    VIA_ANY_NODE, /* Like VIA_SLOT, and allowed inside a forwarded MULTI. */
    /* Forwarded to all primaries. The reply is, respectively, the first reply, the sum, all
     * elements, or any one element. */
    VIA_ALL, VIA_ALL_SUM, VIA_ALL_JOIN, VIA_ALL_PICK,
    /* Forwarded to all primaries, including those without slots. The script cache commands also run
     * on this node. */
    VIA_FUNCTIONS, VIA_SCRIPTS, VIA_SCRIPTS_EXIST,
    /* These commands change definitions that all primaries hold, in any cluster-mode. */
    VIA_CATALOG, VIA_CATALOG_SUM,
    /* Each of the following values has its own handling in node/cluster/ways/request.c. */
    VIA_SCAN, VIA_WATCH, VIA_UNWATCH, VIA_EXEC, VIA_DISCARD, VIA_RESET, VIA_WAIT, VIA_TRACKING,
    /* The reply covers all data and cannot be merged across nodes, so the command is refused if the
     * cluster has several groups. */
    VIA_ONE_GROUP,
    VIA_KINDS
};
enum cmd_script { /* Whether a script may call the command. CMD_NOSCRIPT refuses it regardless. */
    IN_SCRIPT_REFUSED = 1,
    /* The command runs through `run`, or through a `run_conn` that uses no connection. */
    IN_SCRIPT_RUNS,
    /* Scripts use their own implementations of the following commands. */
    IN_SCRIPT_PUBLISH, IN_SCRIPT_PING, IN_SCRIPT_ECHO, IN_SCRIPT_TIME, IN_SCRIPT_SELECT,
    IN_SCRIPT_KINDS
};
/* How key history records the command. A preset decides this for reads, and for writes with
 * CMD_DENYOOM. */
enum cmd_temporal {
    HISTORY_NONE = 1, /* The command changes no key itself. */
    /* History copies the old value when the command first changes a key whose history is
     * retained. */
    HISTORY_RECORDED,
    /* Like HISTORY_RECORDED, but the command frees nothing and lacks CMD_DENYOOM, so history
     * refuses it when memory is full. */
    HISTORY_GROWS,
    /* For the following kinds, history does not copy a large value. It records how to restore the
     * elements that the arguments name. */
    HISTORY_FIELDS, HISTORY_FIELD_PAIRS, HISTORY_MEMBERS, HISTORY_SCORES, HISTORY_SCORE_PAIRS,
    HISTORY_PUSH_HEAD, HISTORY_PUSH_TAIL, HISTORY_POP_HEAD, HISTORY_POP_TAIL, HISTORY_KINDS
};
/* Describes the secret arguments, which logs and client histories must not keep. */
struct cmd_secrets {
    /* The first argument that may be a secret, or SECRETS_NONE. */
    uint8_t from;
    /* Another command starts at `from`, and its own spec says which arguments are secret. */
    bool command;
    /* Tells whether argument i, with i >= from, is a secret. If NULL, all of them are. */
    bool (*holds)(const struct bytes *argv, uint32_t i);
    /* For name-value pairs: replies the names whose values are not secret, and returns their
     * number. */
    int64_t (*plain_names)(struct reply *reply);
};
#define SECRETS_NONE UINT8_MAX

/* ---- Fields that few specs need. Zero is the safe default. */

/* How much of a large value a TXN copies for the command. Its reply and effects must be the same
 * on that partial copy (engines/txn/partial.c). */
enum cmd_copy { COPIES_VALUE, COPIES_NOTHING, COPIES_LENGTH, COPIES_ELEMENTS, COPIES_IF_READ, COPIES_IF_OPTIONS };
enum cmd_rights { /* The rights that ACL requires beyond the command and the keys that it names. */
    /* Channel rights: for argument 1, for all arguments, or for all arguments as patterns. */
    NEEDS_CHANNEL = 1, NEEDS_CHANNELS, NEEDS_PATTERNS,
    NEEDS_SEARCH, NEEDS_SEARCH_DD, /* Rights to the keys of the index (engines/search/rights.h). */
    /* Requires the right to read all keys. SORT needs it only with a pattern after BY or GET. */
    NEEDS_CAPTURE, NEEDS_SORT,
    /* Requires the right to read all keys, because the command finds time series by their
     * labels. */
    NEEDS_SERIES,
    NEEDS_RETAIN, /* The right to change all keys. */
    NEEDS_GRAPH_WRITE, /* Requires the right to change the graph, if an option follows the key. */
};
// clang-format on
enum cmd_trait {
    TRAIT_BEGINS_MULTI = 1u << 0,
    TRAIT_RUNS_MULTI = 1u << 1,
    TRAIT_ENDS_MULTI = 1u << 2,
    /* A preceding CLIENT CACHING stays in effect for the command after this one. */
    TRAIT_KEEPS_CACHING = 1u << 3,
    /* The command may wait for other shards, so it cannot be served by a thread that is busy with a
     * script. */
    TRAIT_ASKS_SHARDS = 1u << 4,
    TRAIT_STOPS_NODE = 1u << 5,
    TRAIT_SELECTS_DB = 1u << 6, /* Argument 1 becomes the connection's database. */
    /* Argument 2 is the database of the key that the command creates. */
    TRAIT_DB_ARGUMENT = 1u << 7,
    /* The DB option names the database of the key that the command creates. */
    TRAIT_DB_OPTION = 1u << 8,
    TRAIT_SENDS_KEYS = 1u << 9, /* The command sends its keys to another node. */
    TRAIT_RESTORES = 1u << 10,  /* The command creates a key from a DUMP payload. */
    /* Cluster tools use the command's reply to decide that a slot is empty. */
    TRAIT_COUNTS_SLOT = 1u << 11,
    TRAIT_SCANS_SLOT = 1u << 12,     /* The command lists the keys of the slot in argument 1. */
    TRAIT_SHOWS_PROGRESS = 1u << 13, /* A replica answers the command even during a full sync. */
    TRAIT_CALLS_FUNCTION = 1u << 14, /* Argument 1 names a function, not a script. */
    TRAIT_SETS_USER = 1u << 15,      /* The command changes the connection's user. */
    TRAIT_HANDSHAKE = 1u << 16,      /* The arguments may change the user or the protocol. */
    /* After this command, a request no longer has exactly one reply. */
    TRAIT_BREAKS_REPLIES = 1u << 17,
    TRAIT_MONITORS = 1u << 18,
    /* The command pads the string up to the bit offset in argument 2. */
    TRAIT_BIT_OFFSET = 1u << 19,
    TRAIT_ADDS_KEY = 1u << 20, /* The command may create a key, although it lacks CMD_DENYOOM. */
    /* The TTLs that the command sets count from the time at which it runs. */
    TRAIT_FROM_NOW = 1u << 21,
    TRAIT_TTL_OPTIONS = 1u << 22, /* The TTL is relative with EX or PX, and absolute with ABSTTL. */
    TRAIT_TIME_OPTION = 1u << 23, /* The TIME option gives the time at which the command ran. */
    TRAIT_REPLIES_LINES = 1u << 24, /* The command's text reply is an array of lines. */
    TRAIT_FLUSHES_SLOTS = 1u << 25, /* The command deletes all keys of some slots: SFLUSH. */
    /* For the limit on one element (node/access/workspace/DESIGN.md). Without these, each argument is an element. */
    TRAIT_ONE_ELEMENT = 1u << 26, /* All arguments after the key are stored together. */
    TRAIT_NO_ELEMENTS = 1u << 27, /* No argument after the key is stored as it is. */
    TRAIT_STORES_JSON = 1u << 28, /* Only the names of members in its JSON texts are elements. */
    /* A full workspace may run this write, like one with CMD_SHRINKS. At most it adds a TTL, or it asks itself. */
    TRAIT_RUNS_WHEN_FULL = 1u << 29,
    /* The command replies one element per key, so a proxy may split it like MGET. */
    TRAIT_REPLIES_BY_KEY = 1u << 30,
    /* The command takes no memory, and changes what the connection may send next: READONLY, UNSUBSCRIBE. */
    TRAIT_SETS_MODE = 1u << 31,
};

struct cmd_spec {
    const char *name;       /* For example "GET". A subcommand has only its own name: "GETKEYS". */
    cmd_run *run;           /* Set for a data command. */
    cmd_run_conn *run_conn; /* Set for a connection command. */
    int16_t arity;          /* Argument count including the name. A negative value is a minimum. */
    uint16_t id;            /* Assigned by the registry. It indexes the command's statistics. */
    uint32_t flags;         /* Bits of enum cmd_flag. */
    uint32_t acl;           /* Bits of enum cmd_acl. */
    struct {
        /* Key positions as in COMMAND INFO. A negative `last` counts from the end; `first` is 0
         * without keys. */
        int16_t first, last, step;
    } keys;
    /* The argument that names the element to prefetch, such as HGET's field, or 0. */
    uint16_t element;
    enum cmd_spread spread;
    /* The argument counts for which spec_is_simple() holds. The registry sets them. */
    struct {
        uint32_t first, count;
    } simple_argc;
    /* The opcode under which the command's own arguments are logged (opcode.def), or 0. */
    uint16_t opcode;
    uint32_t key_flags; /* Bits of enum cmd_key_flag for the keys that `keys` describes. */
    /* Full key specifications, or NULL if `keys` and key_flags suffice. */
    const struct cmd_key_spec *key_specs;
    uint8_t key_specs_count;
    /* Finds the keys as spec_key_positions() does, for commands that key_specs cannot describe. The
     * first key found has the flags of the first key specification, and the other keys those of the
     * last. */
    uint32_t (*find_keys)(const struct bytes *argv, uint32_t argc, uint32_t *positions_out);
    /* True if this call reads keys that its arguments do not name; it then holds all shards. If
     * NULL, no call does. */
    bool (*any_key)(const struct bytes *argv, uint32_t argc);
    /* With CMD_LINKED: true if this call follows the links. If NULL, every call does. */
    bool (*follows_links)(const struct bytes *argv, uint32_t argc);
    /* The subcommands of a container command such as CONFIG or CLIENT. */
    const struct cmd_spec *subs;
    const struct cmd_spec *container; /* A subcommand's container. The registry sets it. */
    uint16_t subs_count;
    /* Each field holds a value of the corresponding enum: cmd_preset, cmd_txn, and so on. */
    uint8_t preset, txn, workspace, proxy, script, temporal, copy, rights;
    uint32_t traits; /* Bits of enum cmd_trait. */
    struct cmd_secrets secrets;
    /* With KEY_VARIABLE: returns the key flags that apply to this call. */
    uint32_t (*call_key_flags)(const struct bytes *argv, uint32_t argc);
    /* Simulates this call's change of the session in `s` before EXEC runs, for the commands queued
     * after it. */
    void (*follow)(struct call *c, struct session *s);
    const char *group; /* The documentation group: "string", "generic", "connection", … */
    const char *since, *complexity, *summary;
    const char *syntax;  /* As redis-cli shows it: "key value [NX | XX] [GET] [EX seconds | …]". */
    const char *tips;    /* The command tips of COMMAND INFO, separated by spaces, or NULL. */
    const char *history; /* Lines such as "6.2.0:Added the `GET` option.", or NULL. */
};

/* Fills in the rules that a spec leaves to its preset. The command registry calls it on its own
 * copy of the spec. */
void spec_apply_preset(struct cmd_spec *spec);

static inline bool spec_fits_arity(const struct cmd_spec *spec, uint32_t argc)
{
    return spec->arity >= 0 ? argc == (uint32_t)spec->arity : argc >= (uint32_t)-spec->arity;
}

/* True for a well-formed call of a data command that has exactly one key, and that needs no special
 * admission or routing. */
static inline bool spec_is_simple(const struct cmd_spec *spec, uint32_t argc)
{
    return argc - spec->simple_argc.first < spec->simple_argc.count;
}

/* For SPREAD_CURSOR: the position of the cursor, and the default of COUNT. BLESS SCAN has its own. In
 * both commands, options are pairs at even positions. */
static inline uint32_t spec_cursor_at(const struct cmd_spec *spec)
{
    return spec->container != NULL ? 2 : 1;
}
static inline int64_t spec_scan_count(const struct cmd_spec *spec)
{
    return spec->container != NULL ? 1024 : 10;
}

/* True if the command computes in slices. A job with CMD_BLOCKING only waits for its key. */
static inline bool spec_works_in_slices(const struct cmd_spec *spec)
{
    return spec->spread == SPREAD_JOB && !(spec->flags & CMD_BLOCKING);
}

/* Writes the argv positions of all keys of a call to positions_out, which has space for argc,
 * and returns their number. It returns 0 if there are none, or if a key count among the
 * arguments is invalid. */
uint32_t spec_key_positions(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                            uint32_t *positions_out);

/* Returns the number of key specifications. A spec that has only the `keys` range counts as one. */
uint32_t spec_key_specs(const struct cmd_spec *spec);
struct cmd_key_spec spec_key_spec_at(const struct cmd_spec *spec, uint32_t i);
/* Returns the specification for the i-th key that find_keys found: the first for key 0, and
 * otherwise the last. */
static inline struct cmd_key_spec spec_found_key(const struct cmd_spec *spec, uint32_t i)
{
    return spec->key_specs[i == 0 ? 0 : spec->key_specs_count - 1];
}
/* Returns the key flags for this call. They differ from `flags` only with KEY_VARIABLE, where
 * the call's options decide. */
uint32_t spec_call_key_flags(const struct cmd_spec *spec, uint32_t flags, const struct bytes *argv,
                             uint32_t argc);

/* True if this call needs the values of its keys. */
bool spec_reads_values(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc);

/* Implements a container's HELP from the specs of its subcommands. */
cmd_run_conn spec_run_help;

struct cmd_table {
    const struct cmd_spec *rows;
    uint32_t count;
};

#endif
