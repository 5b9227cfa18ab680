/* shard/exec/spec.h: one row per command, which says all about it. Routing, ACL, TXN, workspaces, scripts, the proxy, history,
 * COMMAND and the docs read the row; nothing decides by a command's name. "Adding a command" in shard/cmd/README.md. */
#ifndef MOON_EXEC_SPEC_H
#define MOON_EXEC_SPEC_H

#include "shard/base/bytes.h"

struct exec;
struct reply;
struct session;

/* What a command about connections, nodes and settings gets: it runs on the connection's shard. */
struct call {
    const struct cmd_spec *spec;
    const struct bytes *argv; /* argv[0] is the command's name as sent */
    uint32_t argc;
    struct reply *reply;
    void *conn; /* node: struct conn */
    uint8_t db; /* the one selected */
};
typedef void cmd_run(struct exec *x);      /* on the shard that owns the keys */
typedef void cmd_run_conn(struct call *c); /* on the connection's shard */

/* Names and meaning as COMMAND INFO, in the order of Redis's reply. Those from CMD_NEEDS_ID on are Moon's and not shown. */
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
    CMD_NEEDS_ID = 1u << 22,         /* gets a new id before it goes to all shards: WS CREATE */
    CMD_NO_VALUE = 1u << 23,         /* needs a key's type and TTL at most, not a value on disk */
    CMD_SHRINKS = 1u << 24,          /* passes every memory and disk-space refusal: DEL */
    CMD_AT_ONCE = 1u << 25,          /* inside MULTI it runs instead of being queued */
    CMD_ONE_IN_MULTI = 1u << 26,     /* replies once for each argument: in MULTI it takes one */
    CMD_WHILE_SUBSCRIBED = 1u << 27, /* a subscribed RESP2 connection may send it */
    CMD_LINKED = 1u << 28,           /* may use keys that the values of its keys name: links.h */
    CMD_NEEDS_FIELDS = 1u << 29,     /* gets them from its connection: HIMPORT SET */
};
enum cmd_acl { /* categories beyond those that follow from flags (@read @write @fast @slow @admin …) */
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

/* Where a command runs and how answers of several shards become one. Data, never code in the command. */
enum cmd_spread {
    SPREAD_CONN, /* run_conn on the connection's shard */
    SPREAD_KEY, /* on the shard of its keys; if they lie on several, on all of these at once while none does else */
    SPREAD_WAIT, /* waits until one of its keys, on one or several shards, has what it pops: BLPOP */
    SPREAD_WAIT_MOVE, /* waits for its first key; the second is changed, too: BLMOVE */
    SPREAD_WAIT_READ, /* as SPREAD_KEY; with BLOCK it waits until there is something to read: XREAD */
    SPREAD_JOB, /* on the shard of its one key, where it may go on in slices (job.h): GRAPH.QUERY */
    SPREAD_SUM, /* keys are split by shard, integers added: DEL EXISTS TOUCH UNLINK */
    SPREAD_GATHER,       /* keys are split, elements put back in the keys' order: MGET */
    SPREAD_ALL_OK,       /* keys (with their values: step) are split, +OK when all did: MSET */
    SPREAD_ALL_NEW,      /* as ALL_OK if none of the keys exists, then :1, else :0: MSETNX */
    SPREAD_SCRIPT,       /* as SPREAD_KEY; it may turn out to need further shards: EVAL */
    SPREAD_EVERY_SUM,    /* on every shard, integers added: DBSIZE */
    SPREAD_EVERY_CONCAT, /* on every shard, arrays joined: KEYS */
    SPREAD_EVERY_OK,     /* on every shard, +OK: FLUSHALL FLUSHDB SWAPDB */
    SPREAD_CURSOR,       /* on the shard that the cursor names, and those behind it: SCAN */
    SPREAD_ANY,          /* on one shard that has keys, drawn by their number: RANDOMKEY */
    SPREAD_FIRST,        /* on shard 0, whose log has in order what belongs to no key: FUNCTION */
};

/* Key specifications as COMMAND INFO shows them; NULL: derived from `keys` and the flags below. */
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
    const char *begin_keyword;       /* NULL: by index */
    int16_t begin_index;             /* index, or where the search for the keyword starts */
    bool keynum;                     /* find_keys: keynum (else range) */
    int16_t keynum_index, first_key; /* keynum: relative to begin */
    int16_t last_key, step,
        limit; /* range: relative last, step; limit n: only the first nth part */
    const char *notes;
    /* Two names follow this word among the options, and may be any word, also the keyword: GROUP of XREADGROUP */
    const char *names_keyword;
};

/* ---- Six rules that every row decides, by its preset or itself. Zero is undecided: tests/unit/node/test_commands.c fails. */

enum cmd_preset {
    PRESET_DATA = 1, /* uses the keys that it names and no others; allowed everywhere */
    PRESET_SEARCH,   /* reads the index that argument 1 names */
    PRESET_SESSION,  /* concerns its own connection: allowed in a TXN and in a workspace */
    PRESET_ADMIN,    /* concerns the node: refused in both */
};
enum cmd_txn {
    IN_TXN_REFUSED = 1, /* and the transaction cannot commit any more */
    IN_TXN_NESTED,      /* refused without harm to the transaction */
    IN_TXN_PLAIN,       /* looks at no data */
    IN_TXN_KEYS,        /* runs on the draft */
    IN_TXN_INDEX,       /* reads committed data; conflicts with changes of the index it names */
    IN_TXN_DATABASE,    /* likewise, with any write to the database */
    IN_TXN_NAMES,       /* likewise, with keys that are created or deleted */
    IN_TXN_LISTING,     /* as IN_TXN_NAMES, with the draft's keys in its reply */
    IN_TXN_PUSH,        /* added to its queue by the commit */
    IN_TXN_MESSAGE,     /* sent after the commit */
};
// clang-format off
enum cmd_workspace {
    IN_WS_REFUSED = 1,
    IN_WS_AS_SENT, /* touches no data, or looks at the connection's workspace itself */
    IN_WS_KEYS, IN_WS_FIRST, IN_WS_SECOND, IN_WS_FROM_SECOND, IN_WS_ALL, /* these arguments get the workspace's prefix */
    IN_WS_SCOPED,  /* the prefix is appended as the last argument */
    IN_WS_SCRIPT, IN_WS_SORT, IN_WS_SCAN, IN_WS_INFO, /* each has its rewrite in node/workspace/rules.c */
    IN_WS_LIST, IN_WS_COUNT, IN_WS_PICK, IN_WS_FLUSH, /* engines/workspace runs it over the workspace's keys */
    IN_WS_KINDS
};
enum cmd_proxy {
    VIA_SLOT = 1, /* the primary of its keys' slot */
    VIA_LOCAL,    /* this node */
    VIA_ANY_NODE, /* as VIA_SLOT, and a forwarded MULTI may hold it */
    VIA_ALL, VIA_ALL_SUM, VIA_ALL_JOIN, VIA_ALL_PICK, /* all primaries; the reply is the first, the sum, all elements, any one */
    VIA_FUNCTIONS, VIA_SCRIPTS, VIA_SCRIPTS_EXIST,    /* primaries without slots too; for the script cache also this node */
    VIA_CATALOG, VIA_CATALOG_SUM,                     /* definitions that all primaries hold, in any cluster-mode */
    VIA_SCAN, VIA_WATCH, VIA_UNWATCH, VIA_EXEC, VIA_DISCARD, VIA_RESET, VIA_WAIT, VIA_TRACKING, /* node/proxy/route.c */
    VIA_KINDS
};
enum cmd_script { /* CMD_NOSCRIPT refuses a command before this is looked at */
    IN_SCRIPT_REFUSED = 1,
    IN_SCRIPT_RUNS, /* by `run`, or by a `run_conn` that looks at no connection */
    IN_SCRIPT_PUBLISH, IN_SCRIPT_PING, IN_SCRIPT_ECHO, IN_SCRIPT_TIME, IN_SCRIPT_SELECT, /* scripts have their own version */
    IN_SCRIPT_KINDS
};
enum cmd_temporal { /* A preset decides this for reads, and for writes with CMD_DENYOOM. */
    HISTORY_NONE = 1, /* changes no key itself */
    HISTORY_RECORDED, /* the first change of a retained key copies its value */
    HISTORY_GROWS,    /* likewise; it frees nothing and lacks CMD_DENYOOM, so history refuses it when memory is full */
    /* Instead of a copy of a large value, history records how to put back the parts that the arguments name. */
    HISTORY_FIELDS, HISTORY_FIELD_PAIRS, HISTORY_MEMBERS, HISTORY_SCORES, HISTORY_SCORE_PAIRS,
    HISTORY_PUSH_HEAD, HISTORY_PUSH_TAIL, HISTORY_POP_HEAD, HISTORY_POP_TAIL, HISTORY_KINDS
};
/* Arguments that no log shows and no client's history keeps. */
struct cmd_secrets {
    /* The first argument that may be one, or SECRETS_NONE. */
    uint8_t from;
    /* Another command starts there, and has the secrets of its own row. */
    bool command;
    /* Is argument i >= from one? NULL: each is. */
    bool (*holds)(const struct bytes *argv, uint32_t i);
    /* For pairs of a name and a value: replies the names whose values are no secrets, and returns their number. */
    int64_t (*plain_names)(struct reply *reply);
};
#define SECRETS_NONE UINT8_MAX

/* ---- What few rows need. Zero is the safe choice. */

/* How much of a large value a TXN copies for it. Reply and effects must be the same on such a copy: engines/txn/partial.c. */
enum cmd_copy { COPIES_VALUE, COPIES_NOTHING, COPIES_LENGTH, COPIES_ELEMENTS, COPIES_ENDS, COPIES_IF_READ, COPIES_IF_OPTIONS };
enum cmd_rights { /* what ACL requires beyond the command and the keys that it names */
    NEEDS_CHANNEL = 1, NEEDS_CHANNELS, NEEDS_PATTERNS, /* argument 1; all arguments; all, as patterns */
    NEEDS_SEARCH, NEEDS_SEARCH_DD,                     /* the keys of the index: engines/search/rights.h */
    NEEDS_CAPTURE, NEEDS_SORT,                         /* to read all keys; the last only for a pattern after BY or GET */
    NEEDS_SERIES,                                      /* likewise: it finds time series by their labels */
    NEEDS_RETAIN,                                      /* to change all keys */
    NEEDS_GRAPH_WRITE,                                 /* with an option after the key, the right to change that graph */
};
// clang-format on
enum cmd_trait {
    TRAIT_BEGINS_MULTI = 1u << 0,
    TRAIT_RUNS_MULTI = 1u << 1,
    TRAIT_ENDS_MULTI = 1u << 2,
    TRAIT_KEEPS_CACHING = 1u << 3, /* CLIENT CACHING still applies to the next command */
    TRAIT_ASKS_SHARDS = 1u << 4,   /* may wait for other shards, so not beside a busy script */
    TRAIT_STOPS_NODE = 1u << 5,
    TRAIT_SELECTS_DB = 1u << 6,      /* argument 1 becomes the database of the connection */
    TRAIT_DB_ARGUMENT = 1u << 7,     /* argument 2 is the database of the key it creates */
    TRAIT_DB_OPTION = 1u << 8,       /* the option DB is */
    TRAIT_SENDS_KEYS = 1u << 9,      /* sends its keys to another node */
    TRAIT_RESTORES = 1u << 10,       /* creates a key from a payload of DUMP */
    TRAIT_COUNTS_SLOT = 1u << 11,    /* tools conclude from its reply that a slot is empty */
    TRAIT_SCANS_SLOT = 1u << 12,     /* lists the keys of the slot of argument 1 */
    TRAIT_SHOWS_PROGRESS = 1u << 13, /* a replica answers it while it loads a copy */
    TRAIT_CALLS_FUNCTION = 1u << 14, /* argument 1 names a function, not a script */
    TRAIT_SETS_USER = 1u << 15,      /* changes the user of the connection */
    TRAIT_HANDSHAKE = 1u << 16,      /* its arguments may change the user or the protocol */
    TRAIT_BREAKS_REPLIES = 1u << 17, /* ends the rule of one reply for each request */
    TRAIT_MONITORS = 1u << 18,
    TRAIT_BIT_OFFSET = 1u << 19,     /* pads the string up to the bit in argument 2 */
    TRAIT_ADDS_KEY = 1u << 20,       /* may create a key, although it lacks CMD_DENYOOM */
    TRAIT_FROM_NOW = 1u << 21,       /* the times it sets count from the time at which it runs */
    TRAIT_TTL_OPTIONS = 1u << 22,    /* with EX or PX they do, with ABSTTL they do not */
    TRAIT_TIME_OPTION = 1u << 23,    /* the option TIME says at what time it ran */
    TRAIT_REPLIES_LINES = 1u << 24,  /* replies its text as an array of lines */
    TRAIT_REPLIES_BY_KEY = 1u << 30, /* one element for each key, so a proxy may split it as MGET */
};

struct cmd_spec {
    const char *name;       /* "GET"; a subcommand's is its own word: "GETKEYS" */
    cmd_run *run;           /* data commands */
    cmd_run_conn *run_conn; /* connection commands, or NULL */
    int16_t arity;          /* name included; negative: at least */
    uint16_t id;            /* dense, given by the registry: the index of its statistics */
    uint32_t flags;         /* enum cmd_flag */
    uint32_t acl;           /* enum cmd_acl */
    struct {
        int16_t first, last, step; /* as COMMAND INFO; last negative: from the end; 0 first: none */
    } keys;
    /* The argument that names the element it looks up (HGET's field), to be prefetched; 0: none. */
    uint16_t element;
    enum cmd_spread spread;
    uint16_t opcode;    /* the effect that the command's own arguments are (opcode.def), 0: none */
    uint32_t key_flags; /* enum cmd_key_flag of the one spec that `keys` describes */
    const struct cmd_key_spec *key_specs; /* if they need more than that */
    uint8_t key_specs_count;
    /* Instead of searching by the specs, which say the flags: of the first key the first one, of others the last one. As
     * spec_key_positions(). */
    uint32_t (*find_keys)(const struct bytes *argv, uint32_t argc, uint32_t *positions_out);
    /* Does this call read keys that its arguments do not name? All shards are there then. NULL: never. */
    bool (*any_key)(const struct bytes *argv, uint32_t argc);
    /* With CMD_LINKED: does this call follow the links? NULL: every call does. */
    bool (*follows_links)(const struct bytes *argv, uint32_t argc);
    const struct cmd_spec *subs;      /* container: CONFIG, CLIENT, … */
    const struct cmd_spec *container; /* of a subcommand; the registry sets it */
    uint16_t subs_count;
    /* The enums cmd_preset … cmd_rights, each by its name. */
    uint8_t preset, txn, workspace, proxy, script, temporal, copy, rights;
    uint32_t traits; /* enum cmd_trait */
    struct cmd_secrets secrets;
    /* With KEY_VARIABLE: what this call does to its key. */
    uint32_t (*call_key_flags)(const struct bytes *argv, uint32_t argc);
    /* Before EXEC runs: changes `s` as the call will change the session, for the commands queued after it. */
    void (*follow)(struct call *c, struct session *s);
    const char *group; /* "string", "generic", "connection", … */
    const char *since, *complexity, *summary;
    const char *syntax;  /* as redis-cli shows it: "key value [NX | XX] [GET] [EX seconds | …]" */
    const char *tips;    /* space-separated, NULL: none */
    const char *history; /* "6.2.0:Added the `GET` option.\n…", NULL: none */
};

/* Fills the rules that the row leaves to its preset. The registry calls it on its copy. */
void spec_apply_preset(struct cmd_spec *spec);

static inline bool spec_fits_arity(const struct cmd_spec *spec, uint32_t argc)
{
    return spec->arity >= 0 ? argc == (uint32_t)spec->arity : argc >= (uint32_t)-spec->arity;
}

/* A job that blocks only waits for its key. */
static inline bool spec_works_in_slices(const struct cmd_spec *spec)
{
    return spec->spread == SPREAD_JOB && !(spec->flags & CMD_BLOCKING);
}

/* Positions in argv of all keys of a call, in order, by `keys` or by the key specs; 0 if there are none or
 * a count among the arguments is not one. positions_out has room for argc. */
uint32_t spec_key_positions(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                            uint32_t *positions_out);

/* Its key specifications; `keys` counts as one. */
uint32_t spec_key_specs(const struct cmd_spec *spec);
struct cmd_key_spec spec_key_spec_at(const struct cmd_spec *spec, uint32_t i);
/* Of the i-th key that find_keys finds: the first one is of the first specification, others of the last. */
static inline struct cmd_key_spec spec_found_key(const struct cmd_spec *spec, uint32_t i)
{
    return spec->key_specs[i == 0 ? 0 : spec->key_specs_count - 1];
}
/* What a call does to keys of a specification with these flags, where its options decide (KEY_VARIABLE). */
uint32_t spec_call_key_flags(const struct cmd_spec *spec, uint32_t flags, const struct bytes *argv,
                             uint32_t argc);

/* Does this call look at the values of its keys? */
bool spec_reads_values(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc);

/* HELP of a container, made of the rows of its subcommands. */
cmd_run_conn spec_run_help;

struct cmd_table {
    const struct cmd_spec *rows;
    uint32_t count;
};

#endif
