/* shard/cmd/stream_args.h: the arguments and replies that the stream commands share. A function
 * that returns false has replied with an error. */
#ifndef MOON_CMD_STREAM_ARGS_H
#define MOON_CMD_STREAM_ARGS_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

#define STREAM_ID_TEXT_MAX 42u

/* Writes "ms-seq", and returns its length. */
size_t stream_id_text(char out[STREAM_ID_TEXT_MAX], struct stream_id id);
void stream_reply_id(struct reply *r, struct stream_id id);

/* Parses "ms" or "ms-seq". A missing sequence number becomes `seq`. */
MUST_CHECK bool stream_parse_id(struct bytes text, uint64_t seq, struct stream_id *out);
MUST_CHECK bool stream_arg_id(struct exec *x, uint32_t i, uint64_t seq, struct stream_id *out);
/* Parses one end of a range, which may also be "-", "+", or "(id" to exclude that ID. */
MUST_CHECK bool stream_arg_start(struct exec *x, uint32_t i, struct stream_id *out);
MUST_CHECK bool stream_arg_end(struct exec *x, uint32_t i, struct stream_id *out);

/* Parses KEEPREF, DELREF or ACKED. Returns false for another word, without a reply. */
bool stream_refs_of(struct bytes word, enum stream_refs *out);

/* The options "[KEEPREF | DELREF | ACKED] IDS numids id …", in either order. The IDs are parsed
 * separately, because they are not validated if the key is missing. */
struct stream_ids_args {
    uint32_t first, count;
    enum stream_refs refs;
    struct stream_id *ids;
};
MUST_CHECK bool stream_ids_parse(struct exec *x, uint32_t i, struct stream_ids_args *a);
/* Returns the meter's steps for looking that many IDs up in all groups, as DELREF and ACKED do. */
uint64_t stream_refs_steps(const struct stream *s, uint64_t ids);
/* Parses the IDs, and charges those steps. */
MUST_CHECK bool stream_ids_read(struct exec *x, const struct stream *s, struct stream_ids_args *a);
/* Replies "no such entry" for each of `count` IDs. */
void stream_reply_all_absent(struct reply *r, uint32_t count);

/* Replies with the iterator's current entry: its ID, fields and values. */
void stream_reply_entry(struct reply *r, struct stream_iter *it);
/* Like stream_reply_entry(), without the array's header. */
void stream_reply_entry_body(struct reply *r, struct stream_iter *it);
/* Replies with the entry that has this ID, or with the ID and a null if it was deleted. */
void stream_reply_entry_of(struct reply *r, const struct stream *s, struct stream_id id);
/* Replies with an array of up to `count` entries, or of all if it is 0. */
void stream_reply_range(struct exec *x, const struct stream *s, struct stream_id from,
                        struct stream_id to, bool back, uint64_t count);

/* Reads the stream at argv[i]. *out is NULL if the key is missing. */
MUST_CHECK bool stream_read(struct exec *x, uint32_t i, const struct stream **out);
/* Replies with a NOGROUP error that names the key and the group, and ends with `where`. */
void stream_reply_no_group(struct exec *x, struct bytes key, struct bytes group, const char *where);

/* ---- trimming: options of XADD and XTRIM */

struct stream_trim_args {
    struct stream_trim how;
    bool given, limit_given;
    bool refs_given;
    bool wanted; /* A trimming option was given. XTRIM needs one. */
};
/* If argv[*i] is a trimming option, parses it and advances *i. Returns NULL, or an error. */
const char *stream_trim_option(const struct exec *x, uint32_t *i, struct stream_trim_args *t);
/* Checks that the parsed options fit together. Returns NULL, or an error. */
const char *stream_trim_close(const struct exec *x, struct stream_trim_args *t);
/* Writes the trimming options for the WAL record, which make a replay trim to the length `left`.
 * Returns their number. */
uint32_t stream_trim_effect(struct exec *x, const struct stream_trim_args *t, uint64_t left,
                            struct bytes out[4]);
/* Returns true if the command has already run elsewhere, and comes from a WAL, Redis's append-only
 * file or a primary. Such commands run without a current time, and may use forms that clients may
 * not. */
static inline bool stream_ran_before(const struct exec *x)
{
    return x->now_ms == 0;
}

#define STREAM_FULL_COUNT 10 /* The default COUNT of XINFO STREAM FULL. */

#endif
