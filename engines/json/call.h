/* engines/json/call.h: the steps that the commands share. A command finds its matches in the
 * document as it is, plans an edit for each, and then applies and logs them together, so it changes
 * everything or nothing.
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
    uint32_t depth;        /* The number of steps in its place. */
    struct json_edit edit; /* The edit of its place. With verb 0 it stays as it is. */
    json_ref answer;       /* Its value in the reply, or NULL. */
};

struct json_call {
    struct exec *x;
    struct engine_key key; /* It is used only by a command that writes. */
    json_ref root;         /* It is NULL if the key is missing. */
    uint32_t path_arg;
    struct bytes path_text;
    struct json_path path;
    struct json_match *matches; /* They are in the command's scratch memory. */
    uint32_t count, cap;
    size_t places_bytes;
    size_t copies_bytes; /* What the value takes at all matches but the first. */
    bool writes, failed;
    struct buf effect; /* json__commit() or json__give_up() frees it. */
};

bool json__refuse(struct exec *x, const char *error);
/* Replies with "ERR Path '$.a' does not exist", followed by the ending. */
bool json__refuse_path(const struct json_call *c, const char *ending);
MUST_CHECK bool json__parse(struct exec *x, struct bytes text, struct json_parsed *out);
/* The path is this argument, or the root if there are too few. */
MUST_CHECK bool json__begin(struct json_call *c, struct exec *x, uint32_t path_arg);
MUST_CHECK bool json__read(struct json_call *c, struct bytes key);
MUST_CHECK bool json__open(struct json_call *c, struct bytes key);
/* Adds a document's allowance of steps to the command. json__read() and json__open() do that
 * themselves. */
void json__allow_steps(struct json_call *c);
/* Follows the path within the command's meter, and sends no reply. If it returns false, the error
 * is JSON_PATH_TOO_COSTLY. */
MUST_CHECK bool json__follow(const struct json_call *c, json_found *found, void *ctx);
/* A value that is written to many matches multiplies: 60 KB for each of 12,000 would hold the shard for half a minute. */
MUST_CHECK bool json__check_copies(struct exec *x, size_t bytes);
/* A legacy path that only reads has its first match alone. */
MUST_CHECK bool json__select(struct json_call *c);
MUST_CHECK bool json__check_depth(const struct json_call *c, uint32_t depth);

/* The edits of the matches, in an order in which none moves the place of a later one. `outermost`: a match inside another is
 * left out. The caller may then change them, and calls json__add_edits(). */
struct json_order {
    struct json_match **matches;
    uint32_t count;
};
struct json_order json__order(struct json_call *c, bool outermost);
MUST_CHECK bool json__add_edit(struct json_call *c, const struct json_edit *e);
MUST_CHECK bool json__add_edits(struct json_call *c, struct json_order order);
/* Applies and logs the effect, if there is one. If expire_ms is 0, the key keeps its TTL. */
MUST_CHECK bool json__commit(struct json_call *c, const char *event, int64_t expire_ms);
bool json__give_up(struct json_call *c); /* It always returns false. */

/* These make values in the command's scratch memory. */
json_ref json__integer(struct exec *x, int64_t v);
json_ref json__keep(struct exec *x, struct buf *flat); /* It frees `flat`. */
bool json__reply_text(struct exec *x, json_ref v);
/* A number as RESP has numbers. */
void json__reply_number(struct exec *x, json_ref v);
/* The values of the option FORMAT. The last two give RESP3's own types: for the first level of a value, or for all. */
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
