/* shard/script/script_priv.h: internal declarations of shard/script. */
#ifndef MOON_SCRIPT_SCRIPT_PRIV_H
#define MOON_SCRIPT_SCRIPT_PRIV_H

#include <stdatomic.h>

#include <lua5.4/lauxlib.h>
#include <lua5.4/lua.h>
#include <lua5.4/lualib.h>

#include "shard/base/memory/budget.h"
#include "shard/base/sha.h"
#include "shard/exec/shard.h"
#include "shard/script/library.h"
#include "shard/script/script.h"

/* The buffer for the replies of a script's commands keeps this much memory allocated. */
#define SCRIPT_KEEP_BYTES (64u << 10)
#define NOT_ENOUGH_MEMORY "OOM not enough memory for this script"

/* ---- shebang.c: "#!lua flags=no-writes,allow-oom" in a script's first line */
enum script_flag {
    SCRIPT_NO_WRITES = 1u << 0,
    SCRIPT_ALLOW_OOM = 1u << 1,
    SCRIPT_CROSS_SLOT = 1u << 3,
    /* The script has a shebang line, so whatever its flags forbid is refused before it starts. */
    SCRIPT_HAS_FLAGS = 1u << 2,
    SCRIPT_ALLOW_STALE = 1u << 4,
    SCRIPT_NO_CLUSTER = 1u << 5,
    /* Scripts cannot declare this flag. script__is_confined() infers it. */
    SCRIPT_CONFINED = 1u << 6,
};
#define SCRIPT_FLAGS_COUNT 5u
extern const struct script_flag_name { /* These are the names by which scripts declare the flags. */
    const char *name;
    uint32_t flag;
} script__flags[SCRIPT_FLAGS_COUNT];
/* Parses the shebang line, and sets *skip_out to its length. Returns false with the error in
 * *why. */
MUST_CHECK bool script__shebang(struct bytes text, uint32_t *flags_out, size_t *skip_out,
                                struct buf *why);

/* Parses the first line of a library, such as "#!lua name=mylib". Returns false with the error in
 * *why. */
MUST_CHECK bool script__library_line(struct bytes text, struct buf *name_out, size_t *skip_out,
                                     struct buf *why);

/* ---- The node's script cache (cache.c). Entries are immutable and reference-counted. Any thread
 * may use it. */
struct source {
    _Atomic uint32_t refs;
    uint32_t flags; /* bits of enum script_flag */
    /* The owner's group of scripts that this one counts toward. Guarded by the cache's mutex. */
    struct holding *holding;
    bool is_of_tenant; /* A workspace was the first to add it. */
    char sha[SHA1_TEXT];
    struct source *next; /* the next source in the same bucket */
    /* Links the scripts of the same owner, in the order in which they were added. */
    struct source *older, *newer;
    size_t skip, len;
    uint8_t text[];
};
/* Returns NULL if the script is unknown. The caller releases its reference with
 * script__source_drop(). */
struct source *script__cache_find(const char sha[static SHA1_TEXT]);
/* Identifies the owner that adds a script to the cache. */
struct holder {
    uint64_t tenant; /* The hash of the owner's workspace prefix, or 0. */
    bool loads;      /* The script came from SCRIPT LOAD, not EVAL. */
};
/* Returns the most that the holder's scripts may take in the cache. */
size_t script__cache_share(struct holder by);
/* Returns what the scripts of all workspaces may take: `most`, or less if the process has little memory. */
size_t script__tenants_part(size_t most);
/* Adds the script unless it is already cached, and returns a reference for the caller. Returns NULL
 * if the cache has no room. */
struct source *script__cache_add(const struct source *like, struct bytes text, struct holder by);
void script__source_drop(struct source *s);
/* Returns the number of cache flushes. A shard must discard the scripts that it compiled before a
 * flush. */
uint64_t script__cache_generation(void);
void script__cache_flush(void);
uint32_t script__cache_count(void);

/* ---- state.c: the Lua state of a shard */
extern size_t script__bytes_max; /* the memory limit of one script, which tests lower */
struct function {                /* A function is a script that this shard has compiled. */
    /* The next entries in the hash chains by digest and by source text. */
    struct function *by_sha, *by_text;
    struct source *source;
    uint64_t text_hash;
    size_t tenant_bytes;   /* What it keeps in memory, if its source is of a tenant. */
    size_t operator_bytes; /* The same, if it is not. */
    int ref;               /* The compiled function's reference in the Lua registry. */
};
#define FUNCTION_BUCKETS 1024u
struct script;
/* Forgets the largest functions of workspaces if they take too much. No function may be in use. */
void script__trim(struct script *s);
/* Collects the garbage if there may be much of it. eval.c defines it. */
void script__collect(struct script *s);
void script__collect_now(struct script *s);
struct callable { /* A callable is a library function that this shard has compiled. */
    struct callable *next;
    struct library *library;
    const struct library_function *function;
    int ref;
    bool serves_tenants; /* A workspace has called a function of its library. */
};
#define CALLABLE_BUCKETS 64u

/* These are the settings of cjson (lib_cjson.c). */
struct json_config {
    int sparse_convert, sparse_ratio, sparse_safe;
    int encode_depth, decode_depth, precision;
    /* Invalid numbers are refused (0), passed through (1) or turned into null (2). */
    int encode_invalid, decode_invalid;
    int marks_arrays; /* Decoded arrays get a metatable by which even empty ones encode as arrays. */
    int keep_buffer;  /* This setting is accepted and has no effect. */
};

struct late;
struct run;
#define SPARE_SIZES 4u
struct script {
    lua_State *lua;
    lua_State *running; /* the main state or one of its coroutines */
    struct shard *shard;
    struct run *run;   /* NULL unless a script is running */
    size_t bytes;      /* the memory that Lua holds */
    size_t bytes_kept; /* The memory that Lua held after the last garbage collection. */
    /* The memory that Lua held when the running script began, and what the script has allocated
     * since. */
    size_t bytes_before;
    struct work_memory memory;
    void *spares[SPARE_SIZES]; /* Lists of small blocks that Lua has freed, by size (state.c). */
    size_t spare_bytes;
    uint64_t looked_ns; /* See script__look_is_due(). */
    size_t work;        /* Steps of work in C since the clock was last read; see script__work(). */
    uint64_t generation;
    uint32_t functions;
    size_t tenant_bytes; /* The sum over these functions. */
    struct function *by_sha[FUNCTION_BUCKETS], *by_text[FUNCTION_BUCKETS];
    /* The value of libraries_version() when this shard compiled its library functions. */
    uint64_t libraries;
    struct callable *callables[CALLABLE_BUCKETS];
    /* The part of `bytes` that is not of workspaces: the sandbox, and the operator's code. */
    size_t operator_bytes;
    bool has_given;          /* The globals KEYS and ARGV still hold the last script's values. */
    struct loading *loading; /* NULL unless a library is being loaded; see load.c */
    struct buf inner;        /* the reply of a command that the script called */
    struct buf text;         /* the string that a C function is building; see script__text() */
    struct json_config json;
    uint64_t random; /* the 48-bit state of math.random */
};
/* One execution of a script. */
struct run {
    const struct bytes *argv; /* the command that started the script */
    uint32_t argc;
    struct bytes name; /* the digest of the script, or the name of the function */
    int ref;           /* The compiled function's reference in the Lua registry. */
    /* This is an FCALL function, which gets its keys and arguments as parameters. */
    bool is_function;
    struct reply *reply;
    const struct bytes *keys, *args;
    uint32_t keys_count, args_count;
    struct bytes
        scope; /* the prefix of the caller's workspace, passed as a last argument, or empty */
    uint8_t db;
    bool one_slot; /* In cluster mode, all keys of the script must be in `slot`. */
    uint16_t slot;
    uint8_t proto;  /* the RESP version of replies inside the script, set by redis.setresp */
    uint8_t access; /* an enum exec_access */
    bool read_only, allow_oom, confined;
    bool wrote;     /* The script has called a write command. */
    bool timed_out; /* Once this is set the script ends, even if it catches the error. */
    bool failed;
    bool over_budget; /* The node refused the script more memory. */
    /* The block that was last refused more memory, and how often in a row. */
    const void *refused;
    uint32_t refusals;
    bool committed; /* The script has done something that cannot be repeated. */
    /* The script ends without a reply, and its caller runs it again. */
    bool again;
    size_t handed_out;           /* The size of the largest reply to one of its writes. */
    bool has_undo;               /* The host keeps an undo list (script_host.undo_begins). */
    bool own_group;              /* This run opened the current atomic group in the WAL. */
    uint64_t start_ns, limit_ns; /* A limit of 0 means no limit. */
    struct late *late;           /* Set once the script exceeds busy-reply-threshold; see late.c. */
    uint64_t listened_ns;
};

/* Returns this shard's Lua state, which is created on first use and after SCRIPT FLUSH. Returns
 * NULL if memory runs out. */
struct script *script__state(struct shard *s);
static inline bool script__is_across(const struct shard *s)
{
    return unlikely(s->ks == NULL);
}
static inline struct script *script__of(lua_State *l)
{
    struct script *s;
    memcpy(&s, lua_getextraspace(l), sizeof s);
    return s;
}
/* Returns the function of a script, and compiles it if necessary. Returns NULL after replying with
 * an error. */
const struct function *script__function_of_text(struct script *s, struct bytes text,
                                                struct holder by, struct reply *reply);
/* Converts a digest from a client to lower case. Returns false if the text is not a SHA-1
 * digest. */
MUST_CHECK bool script__sha_of(struct bytes text, char out[static SHA1_TEXT]);
/* Returns NULL without a reply if the script is unknown. */
const struct function *script__function_of_sha(struct script *s, struct bytes sha,
                                               struct reply *reply);

/* Returns an empty buffer in which a C function builds a string. It belongs to the Lua state, so a
 * Lua error leaks nothing, but only one user may have it at a time. script__room() raises an error
 * if it would exceed the script's memory limit. */
struct buf *script__text(lua_State *l);
void *script__grow(lua_State *l, struct buf *b, size_t more);
static inline void *script__room(lua_State *l, struct buf *b, size_t more)
{
    return likely(b->cap - b->len >= more) ? b->data + b->len : script__grow(l, b, more);
}
/* Compiles Lua 5.1 source and pushes its function, or the error message. Returns Lua's status code,
 * and never raises an error. */
int script__load(lua_State *l, struct bytes text, const char *name);

/* ---- load.c: libraries of functions */

/* Registers the library's functions in this state by running its source. Returns false with the
 * error in *why. */
MUST_CHECK bool script__load_library(struct script *s, struct library *l, bool timed,
                                     struct buf *why);
/* Returns the compiled library function of that name, or NULL with the error in *why. */
const struct callable *script__callable(struct script *s, struct bytes name, struct buf *why);
void script__forget_callables(struct script *s, bool only_of_tenants);
/* Call this after a workspace's call of `c`, which it may free. */
void script__limit_libraries(struct script *s, const struct callable *c);
int script__register_function(lua_State *l);
#define BAD_LIBRARY_NAME                                                                           \
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one " \
    "character long"

/* ---- Running a script (eval.c) */

/* The command flags of EVAL and FCALL, followed by the key specifications for their arguments
 * "numkeys key …". */
#define EVAL_FLAGS                                                                                 \
    (CMD_NOSCRIPT | CMD_STALE | CMD_SKIP_MONITOR | CMD_NO_MANDATORY_KEYS | CMD_MOVABLE_KEYS)
extern const struct cmd_key_spec script__keys_rw[1], script__keys_ro[1];

/* Runs a script or function, whose script flags are `flags`. The whole duration is charged to the
 * command x. */
void script__execute(struct exec *x, struct script *s, struct run *r, uint32_t flags);
/* Parses "numkeys key … arg …" from argument 2 on. Returns false after replying with an error. */
MUST_CHECK bool script__take_args(const struct exec *x, struct run *r, const char *not_a_number);
int script__on_error(lua_State *l); /* Turns an error into a table that says where it happened. */

/* ---- late.c: scripts that take longer than busy-reply-threshold */
#define SCRIPT_BUSY_EVAL                                                                           \
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
#define SCRIPT_BUSY_FUNCTION                                                                       \
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
/* Marks the error on top of the stack as already counted in the statistics. */
void script__mark_counted(lua_State *l);
/* Returns whether the running script may hold this many bytes in addition to Lua's. */
bool script__fits_budget(struct script *s, size_t more);
/* True if the script was killed. It is called repeatedly once the script has exceeded its limit. */
bool script__is_killed(struct run *r);
/* The same for a script across nodes, at any time, but with the opposite result. */
bool script__goes_on_across(struct shard *s, struct run *r);
/* Call this before the first write. It returns false if the script was killed. Otherwise the script
 * can no longer be killed. */
bool script__may_write(struct run *r);
/* Returns true if the node is stopping. It may not return at all. */
bool script__is_stopped(const struct run *r);
void script__late_over(struct shard *s, struct run *r);
/* Implements SCRIPT KILL and FUNCTION KILL. */
void script__kill(struct reply *reply, bool is_function);
/* Begins the reply of FUNCTION STATS, which is a map of two entries. Returns false if it replied
 * with an error. */
MUST_CHECK bool script__reply_running(struct reply *reply);

/* ---- eval.c: the time limit */
#define SCRIPT_WORK_MAX (1u << 20)
/* Starts enforcing the time limit, which s->run must have. */
void script__start_clock(struct script *s);
/* Returns true if script__look_at_clock() is due again. */
bool script__look_is_due(struct script *s);
/* Returns true if a workspace's script must end because its time is up. It raises no error. */
bool script__tenant_is_overdue(struct script *s);
/* Raises an error that ends the script even if the script catches it. */
int script__end_now(lua_State *l);
/* Reads the clock, and raises an error if the script has no time left. */
void script__look_at_clock(lua_State *l);
/* Counts work toward the time limit, for C functions with long loops, since Lua counts only its own
 * instructions. A step is about a nanosecond. */
static inline void script__work(lua_State *l, size_t steps)
{
    struct script *s = script__of(l);
    s->work += steps;
    if (unlikely(s->work > SCRIPT_WORK_MAX)) script__look_at_clock(l);
}

/* Counts a large allocation as work. The allocator calls it. */
void script__count_large(struct script *s, size_t bytes);

/* ---- The numbers and keywords of Lua 5.1 (lua51.c) */
#define SCRIPT_NUMBER_TEXT 40u
/* Formats n with %.14g, without a NUL. */
size_t script__number_text(char out[static SCRIPT_NUMBER_TEXT], double n);
int64_t script__to_i64(double n); /* Truncates n. A number out of range becomes INT64_MIN. */
uint64_t script__to_u64(double n);
/* Converts a whole float key to an integer, which is the only form that lua_next() accepts. */
void script__normalize_key(lua_State *l, int at);
void script__free_goto(lua_State *l); /* Makes `goto` an ordinary name, as it is in Lua 5.1. */

/* ---- Source translation (source51.c). Returns Lua 5.4 source that means what `text` means in 5.1.
 * If it differs from `text`, it is stored in `room`. */
struct bytes script__translate(struct bytes text, struct buf *room);
/* Returns the length of the long string [[…]] or [=[…]=] that the text begins with, or 0. */
size_t script__long_bracket(struct bytes text);

/* ---- Key analysis (confined.c). Returns true if the source, which must compile, can use only the
 * keys in KEYS. */
bool script__is_confined(struct bytes code);

/* ---- The environment of scripts (sandbox.c). Build it on a new state, inside a protected call. */
void script__sandbox(lua_State *l);
/* Pushes the scripts' read-only table of globals. */
void script__push_globals(lua_State *l);
/* Pushes the globals that a library sees while it loads. */
void script__push_load_globals(lua_State *l);
/* Replaces the table on top of the stack with a read-only view of it. */
void script__protect(lua_State *l);
/* Replaces the read-only view at that stack index with its real table. It may raise an error. */
void script__real_table(lua_State *l, int at);
void script__check_writable(lua_State *l, int at);

/* ---- The libraries (lib_*.c). Each opener pushes its table, except that of base, which sets
 * globals. */
void script__open_base(lua_State *l);
void script__open_coroutine(lua_State *l);
void script__open_string(lua_State *l);
void script__open_table(lua_State *l);
void script__open_math(lua_State *l);
void script__open_cjson(lua_State *l);
void script__open_cmsgpack(lua_State *l);
void script__open_struct(lua_State *l);
void script__open_bit(lua_State *l);
/* Stores the key and value on top of the stack in the table below them, such that pairs() and
 * cjson.encode() give the same order as in Redis. *count tracks the table's keys, and starts at
 * 0. */
void script__add_pair(lua_State *l, size_t *count);
void script__reset_cjson(struct script *s);
/* Pushes what tostring() gives without a metatable. */
void script__push_text(lua_State *l, int at);
void script__seed_random(struct script *s, int32_t seed);

/* ---- Pattern matching (pattern.c) */
int script__find(lua_State *l);
int script__match(lua_State *l);
int script__gmatch(lua_State *l);
int script__gsub(lua_State *l);

/* ---- redis_lib.c: the table `redis` */
void script__open_redis(lua_State *l); /* Pushes the table `redis`. */
void script__open_load_redis(lua_State *l);
const struct script_host *script__host(void);
/* Pushes the table {err=…}. A plain "msg" gets the prefix ERR; "-CODE msg" keeps its code. */
void script__push_error(lua_State *l, const char *error);

/* ---- call.c: redis.call and redis.pcall */
int script__call(lua_State *l);
int script__pcall(lua_State *l);
int script__acl_check_cmd(lua_State *l);

/* ---- Conversion between replies and Lua values (convert.c) */
/* Converts one complete RESP reply to a Lua value and pushes it. Returns the bytes consumed, or 0
 * if the reply is malformed. */
size_t script__push_reply(lua_State *l, struct bytes wire);
/* Pops the value on top of the stack and writes it as a reply. Returns false if it exceeds the
 * limits, and the caller must then replace the reply. */
MUST_CHECK bool script__reply_value(lua_State *l, struct reply *reply, uint8_t script_proto);

#endif
