/* The engine and its command table. Complexities are for one match of a path, with N the items of the containers on its way. */
#include "engines/engines.h"
#include "engines/json/call.h"

// clang-format off
#define OF_JSON(version) .group = "json", .since = version, .preset = PRESET_DATA, .copy = COPIES_NOTHING
#define ONE_KEY .keys = {1, 1, 1}, .spread = SPREAD_KEY
#define READS .flags = CMD_READONLY, .key_flags = KEY_RO | KEY_ACCESS
#define GROWS(more) .flags = CMD_WRITE | CMD_DENYOOM, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .traits = TRAIT_STORES_JSON | (more)
#define SHRINKS .flags = CMD_WRITE | CMD_SHRINKS, .key_flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .temporal = HISTORY_RECORDED
static const struct cmd_spec debug_subs[] = {
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "json", .since = "1.0.0", .preset = PRESET_SESSION,
     .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "MEMORY", .run = json__run_memory, .arity = -3, READS, .keys = {2, 2, 1}, .spread = SPREAD_KEY, OF_JSON("1.0.0"), .tips = "nondeterministic_output",
     .complexity = "O(log N)", .summary = "Returns the bytes that the values at a path take.", .syntax = "key [path]"},
};
static const struct cmd_spec rows[] = {
    {.name = "JSON.ARRAPPEND", .run = json__run_arrappend, .arity = -4, GROWS(0), ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N) for each value", .summary = "Appends values to the arrays at a path.", .syntax = "key path value [value ...]"},
    {.name = "JSON.ARRINDEX", .run = json__run_arrindex, .arity = -4, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(N), N the elements", .summary = "Returns where a value first occurs in the arrays at a path.", .syntax = "key path value [start [stop]]"},
    {.name = "JSON.ARRINSERT", .run = json__run_arrinsert, .arity = -5, GROWS(0), ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N) for each value", .summary = "Inserts values into the arrays at a path.", .syntax = "key path index value [value ...]"},
    {.name = "JSON.ARRLEN", .run = json__run_arrlen, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Returns the lengths of the arrays at a path.", .syntax = "key [path]"},
    {.name = "JSON.ARRPOP", .run = json__run_arrpop, .arity = -2, SHRINKS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Removes and returns an element of the arrays at a path.", .syntax = "key [FORMAT <STRINGS | EXPAND1 | EXPAND>] [path [index]]"},
    {.name = "JSON.ARRTRIM", .run = json__run_arrtrim, .arity = 5, SHRINKS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the elements removed", .summary = "Keeps only a range of the arrays at a path.", .syntax = "key path start stop"},
    {.name = "JSON.CLEAR", .run = json__run_clear, .arity = -2, SHRINKS, ONE_KEY, OF_JSON("2.0.0"),
     .complexity = "O(M), M the size of what is cleared", .summary = "Empties the containers at a path, and sets its numbers to 0.", .syntax = "key [path]"},
    {.name = "JSON.DEL", .run = json__run_del, .arity = -2, SHRINKS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the size of what is deleted", .summary = "Deletes the values at a path.", .syntax = "key [path]"},
    {.name = "JSON.FORGET", .run = json__run_del, .arity = -2, SHRINKS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the size of what is deleted", .summary = "Deletes the values at a path, as JSON.DEL does.", .syntax = "key [path]"},
    {.name = "JSON.GET", .run = json__run_get, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the size of the reply", .summary = "Returns the values at paths as JSON text.", .syntax = "key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT <STRING | EXPAND1 | EXPAND>] [path [path ...]]"},
    {.name = "JSON.MERGE", .run = json__run_merge, .arity = 4, GROWS(0), ONE_KEY, OF_JSON("2.6.0"),
     .complexity = "O(M log N), M the size of the patch", .summary = "Merges a patch into the values at a path.", .syntax = "key path value"},
    {.name = "JSON.NUMINCRBY", .run = json__run_numincrby, .arity = 4, GROWS(0), ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Adds to the numbers at a path.", .syntax = "key path value"},
    {.name = "JSON.NUMMULTBY", .run = json__run_nummultby, .arity = 4, GROWS(0), ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Multiplies the numbers at a path.", .syntax = "key path value"},
    {.name = "JSON.NUMPOWBY", .run = json__run_numpowby, .arity = 4, GROWS(0), ONE_KEY, OF_JSON("2.0.0"),
     .complexity = "O(log N)", .summary = "Raises the numbers at a path to a power.", .syntax = "key path value"},
    {.name = "JSON.OBJKEYS", .run = json__run_objkeys, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(N), N the members", .summary = "Returns the names in the objects at a path.", .syntax = "key [path]"},
    {.name = "JSON.OBJLEN", .run = json__run_objlen, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Returns the numbers of members of the objects at a path.", .syntax = "key [path]"},
    {.name = "JSON.RESP", .run = json__run_resp, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the size of the reply", .summary = "Returns the values at a path as nested replies.", .syntax = "key [path]"},
    {.name = "JSON.SET", .run = json__run_set, .arity = -4, GROWS(TRAIT_TTL_OPTIONS), ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M + log N), M the size of the value", .summary = "Sets the values at a path.", .syntax = "key path value [NX | XX] [MKPATH] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds] [FORMAT <JSON | STRING>] [FPHA <FP16 | BF16 | FP32 | FP64>]"},
    {.name = "JSON.STRAPPEND", .run = json__run_strappend, .arity = -3, GROWS(0), ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the size of the value", .summary = "Appends to the strings at a path.", .syntax = "key [path] value"},
    {.name = "JSON.STRLEN", .run = json__run_strlen, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Returns the lengths in bytes of the strings at a path.", .syntax = "key [path]"},
    {.name = "JSON.TOGGLE", .run = json__run_toggle, .arity = 3, GROWS(0), ONE_KEY, OF_JSON("2.0.0"),
     .complexity = "O(log N)", .summary = "Flips the booleans at a path.", .syntax = "key path"},
    {.name = "JSON.TYPE", .run = json__run_type, .arity = -2, READS, ONE_KEY, OF_JSON("1.0.0"),
     .complexity = "O(log N)", .summary = "Returns the types of the values at a path.", .syntax = "key [path]"},
    {.name = "JSON.DEBUG", .arity = -2, .group = "json", .since = "1.0.0", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .subs = debug_subs, .subs_count = COUNT_OF(debug_subs),
     .complexity = "Depends on subcommand.", .summary = "A container for commands that inspect documents.", .syntax = ""},
    {.name = "JSON.MGET", .run = json__run_mget, .arity = -3, READS, .keys = {1, -2, 1}, .traits = TRAIT_REPLIES_BY_KEY, .spread = SPREAD_KEY, OF_JSON("1.0.0"),
     .complexity = "O(M), M the size of the reply", .summary = "Returns the values at one path of several documents.", .syntax = "key [key ...] path"},
    {.name = "JSON.MSET", .run = json__run_mset, .arity = -4, GROWS(0), .keys = {1, -1, 3}, .spread = SPREAD_KEY, OF_JSON("2.6.0"),
     .complexity = "O(M + log N) for each value, M its size", .summary = "Sets values in several documents at once.", .syntax = "key path value [key path value ...]"},
};
// clang-format on
static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

const struct engine json_engine = {
    .name = "json",
    .id = ENGINE_ID(json),
    .cmds = &cmds,
    .types = &json_type,
    .types_count = 1,
};
