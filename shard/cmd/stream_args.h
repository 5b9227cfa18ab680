/* shard/cmd/stream_args.h: what commands of streams are told, and what all of them reply. Each call that returns a bool
 * has replied its error when that is false. */
#ifndef MOON_CMD_STREAM_ARGS_H
#define MOON_CMD_STREAM_ARGS_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

#define STREAM_ID_TEXT_MAX 42u

/* "ms-seq". Returns its length. */
size_t stream_id_text(char out[STREAM_ID_TEXT_MAX], struct stream_id id);
void stream_reply_id(struct reply *r, struct stream_id id);

/* "ms" or "ms-seq"; if the sequence is missing it is `seq`. */
MUST_CHECK bool stream_parse_id(struct bytes text, uint64_t seq, struct stream_id *out);
MUST_CHECK bool stream_arg_id(struct exec *x, uint32_t i, uint64_t seq, struct stream_id *out);
/* An end of a range: also "-", "+", and "(id", which excludes it. */
MUST_CHECK bool stream_arg_start(struct exec *x, uint32_t i, struct stream_id *out);
MUST_CHECK bool stream_arg_end(struct exec *x, uint32_t i, struct stream_id *out);

/* KEEPREF, DELREF, ACKED. False: another word; nothing was replied. */
bool stream_refs_of(struct bytes word, enum stream_refs *out);

/* "[KEEPREF | DELREF | ACKED] IDS numids id …" from argv[i] on, in either order; the IDs are read apart, since nobody looks
 * at them if there is no such key. */
struct stream_ids_args {
    uint32_t first, count;
    enum stream_refs refs;
    struct stream_id *ids;
};
MUST_CHECK bool stream_ids_parse(struct exec *x, uint32_t i, struct stream_ids_args *a);
MUST_CHECK bool stream_ids_read(struct exec *x, struct stream_ids_args *a);
/* To each of so many IDs that there is no such entry. */
void stream_reply_all_absent(struct reply *r, uint32_t count);

/* The entry that the iterator is at: its ID, its fields and values. */
void stream_reply_entry(struct reply *r, struct stream_iter *it);
void stream_reply_entry_body(struct reply *r,
                             struct stream_iter *it); /* without the head of the array */
/* The one with this ID; if it is gone: the ID and nothing. */
void stream_reply_entry_of(struct reply *r, const struct stream *s, struct stream_id id);
/* Up to `count` (0: all) entries as an array. */
void stream_reply_range(struct exec *x, const struct stream *s, struct stream_id from,
                        struct stream_id to, bool back, uint64_t count);

/* The stream under argv[i], NULL if there is none. */
MUST_CHECK bool stream_read(struct exec *x, uint32_t i, const struct stream **out);
/* "NOGROUP …" of a key and a group, and where. */
void stream_reply_no_group(struct exec *x, struct bytes key, struct bytes group, const char *where);

/* ---- trimming: options of XADD and XTRIM */

struct stream_trim_args {
    struct stream_trim how;
    bool given, limit_given;
    bool refs_given;
    bool wanted; /* XTRIM: without it there is nothing to do */
};
/* If argv[*i] is such an option it is read, and *i is behind it. NULL: it is none, or was well; else the error. */
const char *stream_trim_option(const struct exec *x, uint32_t *i, struct stream_trim_args *t);
/* All are read: do they fit together? NULL, or the error. */
const char *stream_trim_close(const struct exec *x, struct stream_trim_args *t);
/* What was trimmed as options of an effect: down to which length. Returns their number. */
uint32_t stream_trim_effect(struct exec *x, const struct stream_trim_args *t, uint64_t left,
                            struct bytes out[4]);
/* It has run elsewhere before: it comes from a log, from Redis's append-only file, or from a primary. Those run without a time,
 * and have forms that a client must not use. */
static inline bool stream_ran_before(const struct exec *x)
{
    return x->now_ms == 0;
}

#endif
