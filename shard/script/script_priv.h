/* shard/script/script_priv.h: what the files of this room share. */
#ifndef MOON_SCRIPT_SCRIPT_PRIV_H
#define MOON_SCRIPT_SCRIPT_PRIV_H

#include <stdatomic.h>

#include <lua5.4/lauxlib.h>
#include <lua5.4/lua.h>
#include <lua5.4/lualib.h>

#include "shard/base/budget.h"
#include "shard/base/sha.h"
#include "shard/exec/shard.h"
#include "shard/script/library.h"
#include "shard/script/script.h"

#define SCRIPT_KEEP_BYTES (64u << 10) /* of the buffer for inner replies */
#define NOT_ENOUGH_MEMORY "OOM not enough memory for this script"

/* ---- shebang.c: "#!lua flags=no-writes,allow-oom" in a script's first line */
enum script_flag {
    SCRIPT_NO_WRITES = 1u << 0,
    SCRIPT_ALLOW_OOM = 1u << 1,
    SCRIPT_CROSS_SLOT = 1u << 3,
    SCRIPT_HAS_FLAGS =
        1u << 2, /* there is such a line: what the flags do not allow is refused beforehand */
    SCRIPT_ALLOW_STALE = 1u << 4,
    SCRIPT_NO_CLUSTER = 1u << 5,
    SCRIPT_CONFINED = 1u << 6, /* not said but found: script__is_confined() */
};
#define SCRIPT_FLAGS_COUNT 5u
extern const struct script_flag_name { /* as scripts say them */
    const char *name;
    uint32_t flag;
} script__flags[SCRIPT_FLAGS_COUNT];
/* *skip_out: bytes of that line. False: *why holds what is wrong with it. */
MUST_CHECK bool script__shebang(struct bytes text, uint32_t *flags_out, size_t *skip_out,
                                struct buf *why);

/* "#!lua name=mylib", the first line of a library. False: *why has the error. */
MUST_CHECK bool script__library_line(struct bytes text, struct buf *name_out, size_t *skip_out,
                                     struct buf *why);

/* ---- cache.c: the scripts of the node. Immutable once there; counted references. Any thread. */
struct source {
    _Atomic uint32_t refs;
    uint32_t flags;          /* enum script_flag */
    struct holding *holding; /* Under the lock: whose it is. */
    char sha[SHA1_TEXT];
    struct source *next;          /* of its bucket */
    struct source *older, *newer; /* of its holding, in the order they came */
    size_t skip, len;
    uint8_t text[];
};
/* NULL: unknown. The caller owns a reference: script__source_drop(). */
struct source *script__cache_find(const char sha[static SHA1_TEXT]);
/* Who adds a script. */
struct holder {
    uint64_t tenant; /* The hash of its workspace's prefix, or 0. */
    bool loads;      /* It uses SCRIPT LOAD, not EVAL. */
};
/* Adds it, unless it is there. NULL: no room. The caller owns a reference. */
struct source *script__cache_add(const struct source *like, struct bytes text, struct holder by);
void script__source_drop(struct source *s);
/* Counts the flushes: what a shard compiled before one is void. */
uint64_t script__cache_generation(void);
void script__cache_flush(void);
uint32_t script__cache_count(void);

/* ---- state.c: the Lua state of a shard */
extern size_t script__bytes_max;       /* that one may take; tests lower it */
struct function {                      /* a script that this shard compiled */
    struct function *by_sha, *by_text; /* next of the bucket */
    struct source *source;
    uint64_t text_hash;
    int ref; /* in the registry */
};
#define FUNCTION_BUCKETS 1024u
struct callable { /* a function of a library that this shard compiled */
    struct callable *next;
    struct library *library;
    const struct library_function *function;
    int ref;
};
#define CALLABLE_BUCKETS 64u

/* What cjson does: lib_cjson.c. */
struct json_config {
    int sparse_convert, sparse_ratio, sparse_safe;
    int encode_depth, decode_depth, precision;
    int encode_invalid, decode_invalid; /* 0: refuses them, 1: as they are, 2: as null */
    int keep_buffer;                    /* changes nothing here */
};

struct late;
struct run;
struct script {
    lua_State *lua;
    lua_State *running; /* this one or a coroutine of it */
    struct shard *shard;
    struct run *run;   /* NULL: none is running */
    size_t bytes;      /* that Lua holds */
    size_t bytes_kept; /* of them after the last collection */
    /* Of the running script: what Lua held when it began, and what it has taken since. */
    size_t bytes_before;
    struct work_memory memory;
    size_t work; /* since the clock was read last: script__work() */
    uint64_t generation;
    uint32_t functions;
    struct function *by_sha[FUNCTION_BUCKETS], *by_text[FUNCTION_BUCKETS];
    uint64_t libraries; /* libraries_version() when those were compiled */
    struct callable *callables[CALLABLE_BUCKETS];
    bool has_given;          /* globals KEYS and ARGV are those of the last script */
    struct loading *loading; /* load.c; NULL: no library is being loaded */
    struct buf inner;        /* the reply of a command that the script called */
    struct buf text;         /* that a C function is building: script__text() */
    struct json_config json;
    uint64_t random; /* 48 bits: of math.random */
};
/* One execution of a script. */
struct run {
    const struct bytes *argv; /* the command */
    uint32_t argc;
    struct bytes name; /* digest of the script, or name of the function */
    int ref;           /* in the registry */
    bool is_function;  /* gets keys and arguments as parameters */
    struct reply *reply;
    const struct bytes *keys, *args;
    uint32_t keys_count, args_count;
    struct bytes
        scope; /* the prefix of the caller's workspace, which came as a last argument; empty: none */
    uint8_t db;
    bool one_slot; /* in cluster mode all its keys are of `slot` */
    uint16_t slot;
    uint8_t proto;  /* of replies inside the script: redis.setresp */
    uint8_t access; /* enum exec_access */
    bool read_only, allow_oom, confined;
    bool wrote;     /* a write command was called */
    bool timed_out; /* sticky: whatever it catches, it ends */
    bool failed;
    bool over_budget;            /* the node refused it memory */
    bool committed;              /* it has done something that cannot be done twice */
    bool again;                  /* it ends without a reply, and its caller runs it again */
    bool own_group;              /* of the log, which this run began */
    uint64_t start_ns, limit_ns; /* 0: none */
    struct late *late;           /* set once it takes longer than that: late.c */
    uint64_t listened_ns;
};

/* The state of this shard, made if there is none; after a SCRIPT FLUSH anew. NULL: no memory. */
struct script *script__state(struct shard *s);
static inline struct script *script__of(lua_State *l)
{
    struct script *s;
    memcpy(&s, lua_getextraspace(l), sizeof s);
    return s;
}
/* The function of a script, compiled if need be; NULL: the error was replied. */
const struct function *script__function_of_text(struct script *s, struct bytes text,
                                                struct holder by, struct reply *reply);
/* What a client calls a script by, in small letters. False: that is no digest. */
MUST_CHECK bool script__sha_of(struct bytes text, char out[static SHA1_TEXT]);
/* NULL without a reply: nobody knows this script. */
const struct function *script__function_of_sha(struct script *s, struct bytes sha,
                                               struct reply *reply);

/* Text that a C function builds, empty at first. It belongs to the state, so an error of Lua loses nothing; one at a
 * time. script__room() raises an error if it would grow over the memory of a script. */
struct buf *script__text(lua_State *l);
void *script__grow(lua_State *l, struct buf *b, size_t more);
static inline void *script__room(lua_State *l, struct buf *b, size_t more)
{
    return likely(b->cap - b->len >= more) ? b->data + b->len : script__grow(l, b, more);
}
/* Compiles text of Lua 5.1 and pushes its function, or the error. Returns Lua's code. Does not raise. */
int script__load(lua_State *l, struct bytes text, const char *name);

/* ---- load.c: libraries of functions */

/* Makes the functions of l known to it, by running its text. False: *why has the error. */
MUST_CHECK bool script__load_library(struct script *s, struct library *l, bool timed,
                                     struct buf *why);
/* NULL: *why has the error. */
const struct callable *script__callable(struct script *s, struct bytes name, struct buf *why);
void script__forget_callables(struct script *s);
int script__register_function(lua_State *l);
#define BAD_LIBRARY_NAME                                                                           \
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one " \
    "character long"

/* ---- eval.c: one execution */

#define EVAL_FLAGS                                                                                 \
    (CMD_NOSCRIPT | CMD_STALE | CMD_SKIP_MONITOR | CMD_NO_MANDATORY_KEYS | CMD_MOVABLE_KEYS)
extern const struct cmd_key_spec script__keys_rw[1], script__keys_ro[1]; /* "numkeys key …" */

/* The flags are those of the script or function. x is the command: its time is what the script took. */
void script__execute(struct exec *x, struct script *s, struct run *r, uint32_t flags);
/* "numkeys key … arg …", from argument 2 on. False: the error was replied. */
MUST_CHECK bool script__take_args(const struct exec *x, struct run *r, const char *not_a_number);
int script__on_error(lua_State *l); /* an error becomes a table that says where it happened */

/* ---- late.c: scripts that take longer than busy-reply-threshold */
#define SCRIPT_BUSY_EVAL                                                                           \
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
#define SCRIPT_BUSY_FUNCTION                                                                       \
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
/* The script does; asked again and again from then on. */
void script__mark_counted(lua_State *l); /* the error at the top */
/* May the running script hold so many bytes beside those of Lua? */
bool script__fits_budget(struct script *s, size_t more);
bool script__is_killed(struct run *r);
/* Before the first write. False: it has been killed. Otherwise it cannot be killed any more. */
bool script__may_write(struct run *r);
bool script__is_stopped(const struct run *r); /* with the node; may not return */
void script__late_over(struct run *r);
void script__kill(struct reply *reply, bool is_function); /* SCRIPT KILL, FUNCTION KILL */
/* Begins the reply of FUNCTION STATS, a map of two. False: it was an error. */
MUST_CHECK bool script__reply_running(struct reply *reply);

/* ---- eval.c: the time limit */
#define SCRIPT_WORK_MAX (1u << 20)
void script__start_clock(struct script *s); /* s->run has a limit */
/* Raises an error that ends the script whatever it catches. */
int script__end_now(lua_State *l);
/* Reads the clock, and raises an error if the script has no time left. */
void script__look_at_clock(lua_State *l);
/* For C functions with long loops: Lua counts its own instructions only. A step is about a nanosecond. */
static inline void script__work(lua_State *l, size_t steps)
{
    struct script *s = script__of(l);
    s->work += steps;
    if (unlikely(s->work > SCRIPT_WORK_MAX)) script__look_at_clock(l);
}

/* From inside of the allocator: a step of Lua makes something large. */
void script__count_large(struct script *s, size_t bytes);

/* ---- lua51.c: numbers and words of Lua 5.1 */
#define SCRIPT_NUMBER_TEXT 40u
size_t script__number_text(char out[static SCRIPT_NUMBER_TEXT], double n); /* %.14g; no NUL */
int64_t script__to_i64(double n); /* cut; what is out of range becomes the least one */
uint64_t script__to_u64(double n);
/* lua_next() knows a whole number as an integer only: makes it one. */
void script__normalize_key(lua_State *l, int at);
void script__free_goto(lua_State *l); /* 5.1 has no goto: it is a name */

/* ---- source51.c: the text that means for 5.4 what `text` means for 5.1; in `room`, if it is another. */
struct bytes script__translate(struct bytes text, struct buf *room);
/* The length of the [[…]] or [=[…]=] that the text begins with, or 0. */
size_t script__long_bracket(struct bytes text);

/* ---- confined.c: true: this code, which compiles, can use no keys but those in KEYS. */
bool script__is_confined(struct bytes code);

/* ---- sandbox.c: what a script sees. On a fresh state, protected. */
void script__sandbox(lua_State *l);
/* Pushes the table of globals that scripts only read. */
void script__push_globals(lua_State *l);
void script__push_load_globals(lua_State *l); /* of a library while it is loaded */
/* Puts the table at the top behind a view that cannot be written to; it is replaced by that view. */
void script__protect(lua_State *l);
/* If a view is there: puts what lies behind it in its place; raises an error. */
void script__real_table(lua_State *l, int at);
void script__check_writable(lua_State *l, int at);

/* ---- lib_*.c: each pushes its table, but for base, which makes the globals */
void script__open_base(lua_State *l);
void script__open_coroutine(lua_State *l);
void script__open_string(lua_State *l);
void script__open_table(lua_State *l);
void script__open_math(lua_State *l);
void script__open_cjson(lua_State *l);
void script__open_cmsgpack(lua_State *l);
void script__open_struct(lua_State *l);
void script__open_bit(lua_State *l);
/* Puts the key and the value at the top into the table below them. *count, 0 at first, is of this table's keys: pairs() and
 * cjson.encode() then have them in the order of Redis. */
void script__add_pair(lua_State *l, size_t *count);
void script__reset_cjson(struct script *s);
/* Pushes what tostring() gives without a metatable. */
void script__push_text(lua_State *l, int at);
void script__seed_random(struct script *s, int32_t seed);

/* ---- pattern.c */
int script__find(lua_State *l);
int script__match(lua_State *l);
int script__gmatch(lua_State *l);
int script__gsub(lua_State *l);

/* ---- redis_lib.c: the table `redis` */
void script__open_redis(lua_State *l); /* pushes it */
void script__open_load_redis(lua_State *l);
const struct script_host *script__host(void);
/* Pushes {err=…}: "msg" gets ERR in front, "-CODE msg" stays. */
void script__push_error(lua_State *l, const char *error);

/* ---- call.c: redis.call and redis.pcall */
int script__call(lua_State *l);
int script__pcall(lua_State *l);
int script__acl_check_cmd(lua_State *l);

/* ---- convert.c */
/* Pushes what one complete reply of ours means in Lua; returns the bytes it took, 0 if it is none. */
size_t script__push_reply(lua_State *l, struct bytes wire);
/* Writes the value at the top as a reply; pops it. False: it is over the bounds, and the reply is to be replaced. */
MUST_CHECK bool script__reply_value(lua_State *l, struct reply *reply, uint8_t script_proto);

#endif
