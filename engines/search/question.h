/* engines/search/question.h: the requests ("questions") that a coordinator sends to the shards. A
 * request has a byte for its kind, the database, the command's arguments, and then data specific to
 * its kind. Each shard's answer (a "part") begins with '+', or is '-' and the text of an error. */
#ifndef MOON_SEARCH_QUESTION_H
#define MOON_SEARCH_QUESTION_H

#include "engines/paced/paced.h"
#include "engines/search/query/figures.h"
#include "engines/search/search.h"
#include "shard/exec/ask_hints.h"

/* The most answers to one request: one from each shard, and in a cluster from each shard of every
 * primary. Functions that merge them keep two arrays of this size on the stack. */
#define ANSWER_PARTS_MAX 384u

enum question {
    ASK_COUNT = 'c',
    ASK_FIND = 'f',
    ASK_LOAD = 'l',
    ASK_INFO = 'i',
    ASK_TAGS = 't',
    ASK_ROWS = 'r',
    ASK_SPELL = 's',
    ASK_LOOKUP = 'k',
    ASK_JUDGE = 'j',
};

struct asked { /* A parsed request. It points into the request's bytes. */
    enum question kind;
    uint8_t db;
    struct bytes *argv; /* The array is in the arena. */
    uint32_t argc;
    struct reader rest;
};
void question_write(struct buf *out, enum question kind, uint8_t db, const struct bytes *argv,
                    uint32_t argc);
void question_read(struct asked *q, struct bytes question, struct arena *arena);
uint32_t question_first_args(struct bytes question, struct bytes *args_out, uint32_t count_max);
struct ask_reach question_reach(struct shard *s, struct bytes question);

/* Copies the arguments of a command, so that they still exist when the shards' answers arrive. */
struct bytes *copy_args(const struct bytes *argv, uint32_t argc, struct arena *arena);
struct bytes copy_bytes(struct bytes text, struct arena *arena);
/* Sends the shards the request of FT.INFO. They answer with an error if there is no such index. */
void ask_info(struct call *c, struct bytes index, engine_join *join, void *arg);

/* Makes this error the answer. */
void answer_error(struct buf *out, const char *text);
/* If a shard's answer is an error, replies with it and returns true. Otherwise parts_out gets the
 * answers without their status byte. */
bool answers_failed(struct call *c, struct bytes *parts_out, const struct bytes *parts,
                    uint32_t count);

/* Shard answers that must outlive the callback that received them. Answers that take more than a
 * slice to merge are merged under paced_call(). */
struct kept_answers {
    struct bytes *v;
    uint32_t count;
    bool are_long;
    /* NULL, or for each answer the buffer that was taken over instead of copied. */
    struct buf *taken;
};
/* Keeps the shards' answers. Short ones are copied into the arena only if `copies` is set;
 * otherwise they stay where they are. */
struct kept_answers keep_parts(const struct bytes *parts, uint32_t count, bool copies,
                               struct arena *arena);
/* Releases the answers' memory in steps, with paced_discard(). */
void kept_answers_discard(struct kept_answers *kept);
/* Call this before the arena that was given to keep_parts() is freed. */
void kept_answers_free(struct kept_answers *kept);
/* Like reply_raw(), but moves the buffer instead of copying it if possible. Frees `wire`. */
void reply_take(struct reply *r, struct buf *wire);
#define LONG_ITEMS 1024u /* Sorting and writing more hits or rows than this takes several slices. */

/* This text combines the wording of RediSearch 2 with that of Redis 8.10 and Valkey, because
 * clients look for either. */
#define ERR_NO_INDEX "Unknown index name: Index not found"
#define ERR_LATE "Timeout limit was reached"

/* A request waits until its index has scanned the keys that existed before the index, and spends
 * its own slices on that scan. */
struct build_wait {
    uint32_t timeout_ms; /* 0 means no limit. */
    uint64_t begin_ns;   /* When the wait began. Initialize it to 0. */
};
/* Returns true when the index is ready. After false, call again in the next slice, unless `why` has
 * an error. */
bool wait_for_index(struct engine_state *e, struct index *ix, const struct engine_answer *a,
                    struct build_wait *w, uint64_t until, struct buf *why);

/* Answers to ASK_FIND and ASK_ROWS begin with their total count and a number that is 0, or -1
 * in an answer that TIMEOUT has cut short. */
void write_total(struct buf *out, uint64_t total, bool is_partial);
bool total_is_partial(struct reader r);
uint64_t read_total(struct reader *r);

/* ---- FT.PROFILE (profile.c): the times of the shard requests, the query nodes and the pipeline
 * stages */
#define PROFILE_NOTES_MAX 8u
#define PROFILE_STAGES_MAX 32u
struct profile_stage {
    const char *name;
    uint64_t ns, rows;
};
struct profile {
    bool on;
    bool is_partial;
    uint32_t count, stages_count;
    uint64_t begin_ns, parsed_ns, prepared_ns, last_ns, stage_ns;
    struct {
        const char *name;
        uint64_t ns;
    } notes[PROFILE_NOTES_MAX];
    struct profile_stage *stages;
    const struct query *query;
    struct figures figures;
    struct ask_times nodes;
};
/* True if a request's arguments are those of FT.PROFILE. The shards then append their statistics to
 * their answers. */
static inline bool is_profiled(const struct bytes *argv)
{
    return bytes_is(argv[0], "FT.PROFILE");
}
struct find;
/* For FT.PROFILE, call this once the query has been parsed. */
void profile_start(struct profile *p, uint64_t begin_ns, struct find *f, struct query *q,
                   struct arena *arena);
/* Each of these records a named entry with the time since its previous call. */
void profile_note(struct profile *p, const char *name);
void profile_stage(struct profile *p, const char *name, uint64_t rows);
void profile_begin_reply(const struct profile *p, struct reply *r);
void profile_end_reply(const struct profile *p, struct reply *r);
void search__find(struct call *c, bool profiles);
void search__aggregate(struct call *c, bool profiles);

/* ---- Each shard's handlers for the kinds of request. They return true to be called again. */
bool answer_count(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_find(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_judge(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_load(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_lookup(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_info(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_rows(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_tags(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
bool answer_trace(struct engine_state *e, struct engine_answer *a, struct asked *q,
                  uint32_t budget_us);
bool answer_spell(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);

/* True once the client has disconnected. A script has no connection either, but takes its reply. */
static inline bool is_abandoned(const struct call *c)
{
    return c->conn == NULL && c->reply->muted;
}

#endif
