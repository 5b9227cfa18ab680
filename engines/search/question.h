/* engines/search/question.h: the requests ("questions") that shards send each other. One has a byte
 * for its kind, the database, the command's arguments, and whatever else it needs. Each shard's
 * part of the answer begins with '+', or is '-' and the text of an error. */
#ifndef MOON_SEARCH_QUESTION_H
#define MOON_SEARCH_QUESTION_H

#include "engines/paced/paced.h"
#include "engines/search/query/figures.h"
#include "engines/search/search.h"

/* There is one part from each shard, in a cluster of every primary. Joins keep two arrays of them
 * on the stack. */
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

struct asked { /* A parsed question, which borrows from its bytes. */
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

/* Copies the arguments of a command, so that they still exist when its parts are joined. */
struct bytes *copy_args(const struct bytes *argv, uint32_t argc, struct arena *arena);
struct bytes copy_bytes(struct bytes text, struct arena *arena);
/* Asks what FT.INFO asks: an error if there is no such index. */
void ask_info(struct call *c, struct bytes index, engine_join *join, void *arg);

/* Makes this error the answer. */
void answer_error(struct buf *out, const char *text);
/* If a part is an error, replies with it and returns true. Otherwise parts_out gets the parts
 * without their first byte. */
bool answers_failed(struct call *c, struct bytes *parts_out, const struct bytes *parts,
                    uint32_t count);

/* Parts of answers that are kept beyond their join. Those of more than a slice's work are joined by paced_call(). */
struct kept_parts {
    struct bytes *v;
    uint32_t count;
    bool are_long;
    struct buf *taken; /* By part, or NULL: the buffers that were moved here instead of copied. */
};
/* With `copies`, short parts are also copied into the arena. Otherwise they stay where they are. */
struct kept_parts keep_parts(const struct bytes *parts, uint32_t count, bool copies,
                             struct arena *arena);
void kept_parts_discard(struct kept_parts *kept); /* As paced_discard(). */
void kept_parts_free(struct kept_parts *kept);    /* Call it before their arena is freed. */
/* As reply_raw(), but it moves the bytes if it can. It frees `wire`. */
void reply_take(struct reply *r, struct buf *wire);
#define LONG_ITEMS 1024u /* Sorting and writing more hits or rows than this takes several slices. */

/* Clients look for the words of RediSearch 2, or for those of Redis 8.10 and Valkey. */
#define ERR_NO_INDEX "Unknown index name: Index not found"
#define ERR_LATE "Timeout limit was reached"

/* A question waits until its index has read the keys that were there before it, and spends its own slices on that. */
struct build_wait {
    uint32_t timeout_ms; /* 0 means no limit. */
    uint64_t begin_ns;   /* It starts at 0. */
};
/* If it returns false, call again in the next slice, unless `why` has an error now. */
bool wait_for_index(struct engine_state *e, struct index *ix, const struct engine_answer *a,
                    struct build_wait *w, uint64_t until, struct buf *why);

/* Parts of ASK_FIND and ASK_ROWS begin with their total and the share of the keys that their index has not read. Only a node of
 * an older version answers before that is 0. A share of -1 marks a part that TIMEOUT has cut short. */
void write_total(struct buf *out, uint64_t total, bool is_partial);
bool total_is_partial(struct reader r);
uint64_t read_total(struct reader *r);
/* As answers_failed(), for such parts. */
bool totals_failed(struct call *c, struct bytes *parts_out, const struct bytes *parts,
                   uint32_t count);

/* ---- FT.PROFILE (profile.c): how long the questions took, and the nodes and stages of the query */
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
};
/* True if a question's arguments are those of FT.PROFILE. Its answers then end with figures. */
static inline bool is_profiled(const struct bytes *argv)
{
    return bytes_is(argv[0], "FT.PROFILE");
}
/* Call it when the query has been read, if the command is FT.PROFILE. */
void profile_start(struct profile *p, uint64_t begin_ns, struct query *q, struct arena *arena);
/* These two each note what was done since their last call. */
void profile_note(struct profile *p, const char *name);
void profile_stage(struct profile *p, const char *name, uint64_t rows);
void profile_begin_reply(const struct profile *p, struct reply *r);
void profile_end_reply(const struct profile *p, struct reply *r);
void search__find(struct call *c, bool profiles);
void search__aggregate(struct call *c, bool profiles);

/* ---- The answer to each kind, on each shard. These return true to be called again. */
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

#endif
