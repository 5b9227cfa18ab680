/* engines/json/call.h: code that the JSON commands share. A command finds its matches in the
 * unchanged document, plans an edit for each, and then applies and logs them together, so it
 * changes everything or nothing.
 *
 * A function that returns false has replied with an error. */
#ifndef MOON_JSON_CALL_H
#define MOON_JSON_CALL_H

#include "engines/json/document.h"
#include "engines/json/path.h"
#include "engines/json/text.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/meter.h"

#define JSON_RECORD_BYTES 256u /* A WAL record takes at most this much besides its arguments. */
#define JSON_NO_KEY "ERR could not perform this operation on a key that doesn't exist"

struct json_match {
    json_ref value;
    uint32_t depth;        /* The number of path steps from the root to the match. */
    struct json_edit edit; /* The edit planned for this match. Verb 0 means no change. */
    json_ref answer;       /* The value to reply with for this match, or NULL. */
};

struct json_call {
    struct exec *x;
    struct engine_key key; /* Used only by commands that write. */
    json_ref root;         /* NULL if the key does not exist. */
    uint32_t path_arg;
    struct bytes path_text;
    struct json_path path;
    struct json_match *matches; /* Allocated in the command's scratch memory. */
    uint32_t count, cap;
    size_t places_bytes;
    size_t copies_bytes; /* The extra bytes for writing the value to every match after the first. */
    bool writes, failed;
    struct buf effect; /* json__commit() or json__give_up() frees it. */
};

/* Replies with "ERR Path '$.a' does not exist", followed by the ending. */
bool json__refuse_path(const struct json_call *c, const char *ending);
MUST_CHECK bool json__parse(struct exec *x, struct bytes text, struct json_parsed *out);
/* Starts a command and parses argv[path_arg] as its path. If that argument is absent, the path is
 * the root. */
MUST_CHECK bool json__begin(struct json_call *c, struct exec *x, uint32_t path_arg);
MUST_CHECK bool json__read(struct json_call *c, struct bytes key);
MUST_CHECK bool json__open(struct json_call *c, struct bytes key);
/* Raises the command's step budget in proportion to the document. json__read() and json__open()
 * already call it. */
void json__allow_steps(struct json_call *c);
/* Evaluates the path within the command's step budget, and sends no reply. If it returns false, the
 * error is JSON_PATH_TOO_COSTLY. */
MUST_CHECK bool json__follow(const struct json_call *c, json_found *found, void *ctx);
/* Counts work that is done, and returns false if exec_must_stop() ends the command. */
MUST_CHECK bool json__may_go_on(const struct exec *x, uint64_t steps);
/* Refuses a command that would copy too many bytes by writing one value to many matches. Writing 60
 * KB to each of 12,000 matches would block the shard for half a minute. */
MUST_CHECK bool json__check_copies(struct exec *x, size_t bytes);
/* Finds the matches of the path. A read with a legacy path (one without `$`) gets only the first
 * match. */
MUST_CHECK bool json__select(struct json_call *c);
MUST_CHECK bool json__check_depth(const struct json_call *c, uint32_t depth);

/* The matches, ordered so that no edit shifts the position of a later one. With `outermost`,
 * json__order() leaves out matches that are inside another match. The caller may adjust the edits,
 * and then calls json__add_edits(). */
struct json_order {
    struct json_match **matches;
    uint32_t count;
};
struct json_order json__order(struct json_call *c, bool outermost);
MUST_CHECK bool json__add_edit(struct json_call *c, const struct json_edit *e);
MUST_CHECK bool json__add_edits(struct json_call *c, struct json_order order);
/* Applies and logs the effect, if there is one. If expire_ms is 0, the key keeps its TTL. */
MUST_CHECK bool json__commit(struct json_call *c, const char *event, int64_t expire_ms);
bool json__give_up(struct json_call *c); /* Discards the planned effect. Always returns false. */

/* json__integer() and the functions below it build JSON values in the command's scratch memory. */
json_ref json__integer(struct exec *x, int64_t v);
/* Copies `flat` to scratch memory and frees it. */
json_ref json__keep(struct exec *x, struct buf *flat);
bool json__reply_text(struct exec *x, json_ref v);
/* Replies with a JSON number as a RESP integer or double. */
void json__reply_number(struct exec *x, json_ref v);
/* The values of the FORMAT option. EXPAND1 replies with native RESP3 types for the first level of a
 * value, and EXPAND for all levels. */
enum json_format { FORMAT_NONE, FORMAT_STRING, FORMAT_STRINGS, FORMAT_EXPAND1, FORMAT_EXPAND };
enum json_format json__format_of(struct bytes word);
#define JSON_WRONG_FORMAT "ERR wrong reply format"
#define JSON_NEEDS_RESP3 "ERR FORMAT argument is not supported on RESP2"
void json__reply_expanded1(struct exec *x, json_ref v);
void json__reply_expanded(struct exec *x, json_ref v);

cmd_run json__run_get, json__run_mget, json__run_type, json__run_strlen, json__run_arrlen,
    json__run_objlen, json__run_objkeys, json__run_arrindex, json__run_resp, json__run_memory;
cmd_run json__run_set, json__run_mset, json__run_merge, json__run_del;
cmd_run json__run_clear, json__run_toggle, json__run_numincrby, json__run_nummultby,
    json__run_numpowby, json__run_strappend, json__run_arrappend, json__run_arrinsert,
    json__run_arrpop, json__run_arrtrim;

#endif
