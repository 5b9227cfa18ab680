/* shard/cmd/scan_args.h: helpers that SCAN, HSCAN, SSCAN and ZSCAN share. Like Redis 7.4, they
 * check the cursor first, then the key (a missing one gives an empty reply), and then the
 * options. */
#ifndef MOON_CMD_SCAN_ARGS_H
#define MOON_CMD_SCAN_ARGS_H

#include "shard/db/cursor.h"
#include "shard/exec/meter.h"

struct scan_args {
    const struct exec *x;
    /* The reply to the client. x->reply may point to a temporary buffer during the scan. */
    struct reply *reply;
    bool matches;         /* MATCH was given with a pattern other than "*". */
    bool no_values;       /* NOVALUES of HSCAN, or NOSCORES of ZSCAN. */
    struct bytes pattern; /* MATCH's pattern, which points into the request. */
    struct bytes type;    /* TYPE of SCAN. Its data is NULL if it was not given. */
    int64_t count;        /* COUNT, which is positive. */
};
enum scan_option {
    SCAN_TYPE = 1,
    SCAN_NOVALUES = 2,
    SCAN_NOSCORES = 4,
    SCAN_BLESSED = 8 /* This is no option: the command wants only blessed keys. */
}; /* The options that a command takes besides MATCH and COUNT. */

/* A position in a table means something only to the process whose hash function has ordered it. So in a
 * cluster, where a key can get another server unseen by its client, a cursor has the tag of its process. Any
 * other process starts again. The tag is 0 outside a cluster. */
#define SCAN_TAGS 16381u
extern _Atomic uint32_t scan_tag;
/* SCAN's cursor has the tag only for calls with this bit in `access`, because tools keep it in an int. */
extern _Atomic uint8_t scan_tagged_access;
/* These are for the cursors of HSCAN, SSCAN and ZSCAN. */
bool scan_is_foreign(uint64_t cursor);
uint64_t scan_position_of(uint64_t cursor);
uint64_t scan_cursor_of(uint64_t position);

/* Both parsers return false after an error reply. */
MUST_CHECK bool scan_parse_cursor(struct exec *x, uint32_t i, uint64_t *cursor_out);
MUST_CHECK bool scan_parse_options(struct exec *x, uint32_t from, uint32_t allowed,
                                   struct scan_args *out);
/* Runs SCAN or BLESS SCAN, whose cursor is at argv[at]. It is defined in scan.c. */
void scan_keys(struct exec *x, uint32_t at, uint32_t allowed);
static inline bool scan_wants(const struct scan_args *a, struct bytes element)
{
    return likely(!a->matches) || exec_matches(a->x, a->reply, a->pattern, element);
}
/* Returns how many buckets one call may scan, so that a nearly empty table does not stall the
 * shard. */
static inline uint64_t scan_steps_max(const struct scan_args *a)
{
    return a->count > INT64_MAX / 10 ? INT64_MAX : (uint64_t)a->count * 10;
}
/* Begins a reply: an array of two, and the cursor. The elements follow. */
void scan_reply_cursor(struct exec *x, uint64_t cursor);
/* The cursor precedes the elements in a reply, so they are collected in a reply of their own, which may
 * be refused. scan_reply_collected() sends its `count` elements, and frees `buffer`. */
struct reply scan_collect(const struct exec *x, struct buf *buffer);
void scan_reply_collected(struct exec *x, uint64_t cursor, int64_t count, struct reply *collected);
/* Replies with ["0", []]. */
void scan_reply_empty(struct exec *x);

#endif
