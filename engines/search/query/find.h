/* engines/search/query/find.h: FT.SEARCH: its arguments, and the questions that it asks all shards one after the other:
 *
 *   1 count   how many documents have each word (scores do not depend on the number of shards)
 *   2 find    the best documents, with what they are sorted by
 *   3 load    the fields of those that are shown
 *
 * If a document has changed or gone between the last two, the search is repeated once, and the
 * shards then read the fields of each hit in the moment in which it matches. */
#ifndef MOON_SEARCH_QUERY_FIND_H
#define MOON_SEARCH_QUERY_FIND_H

#include "engines/search/query/hits.h"
#include "engines/search/query/query.h"
#include "engines/search/query/show.h"
#include "engines/search/question.h"
#include "engines/search/search.h"
#include "shard/base/budget.h"

/* What a shard returns with each hit. The question of a node of an older version names no mode. */
enum find_mode { FIND_KEYS, FIND_STAMPS, FIND_FIELDS };
/* The bits of the byte behind the mode, which older nodes neither write nor read. */
enum {
    FIND_UNCOUNTED = 1,
    FIND_PARTIAL = 2 /* After TIMEOUT, a shard answers with what it has found. */
};

/* ---- arguments */

struct shown { /* a field of the reply */
    struct bytes name, as;
};
struct find {
    struct bytes index, text;
    bool no_content, with_scores, with_sort_keys, with_payloads, verbatim, no_stop_words;
    bool has_return, in_order, has_sparse, descending;
    bool has_as_of, has_limit, lenient, without_count;
    bool explains_score, with_raw_ids;
    bool by_hamming; /* SCORER HAMMING, which compares the documents' payloads with `payload` */
    struct bytes payload;
    int64_t as_of_ms;
    int32_t slop;           /* -1 means any. */
    uint32_t offset, count; /* LIMIT */
    struct bytes sort_by;   /* len 0: by score */
    struct args returns, params, fields;
    struct bytes language; /* len 0: that of the index */
    struct node *filters;  /* FILTER, GEOFILTER, INKEYS */
    struct bytes filter;   /* FILTER with a query */
    uint32_t expand_hops;  /* EXPAND GRAPH; 0: none */
    struct bytes graph;    /* data NULL: every graph */
    struct show show;
    enum text_scoring scoring;
    uint32_t dialect, timeout_ms;
};
#define HOPS_MAX 5u
#define FIND_NO_AS_OF                                                                              \
    "ERR only FT.SEARCH takes AS_OF: fetch the documents with it, and group or combine them in "   \
    "the client"
/* argv[1] is the index. False: `why`. */
MUST_CHECK bool find_read(struct find *f, const struct bytes *argv, uint32_t argc,
                          struct arena *arena, struct buf *why);
MUST_CHECK bool find_read_option(struct find *f, struct args *a, struct arena *arena,
                                 struct buf *why);
/* A whole PARAMS option: these, and `value` as $OWN_PARAM, for a query that a command writes itself. */
#define OWN_PARAM "__vector"
struct args params_with(struct args params, struct bytes value, struct arena *arena);
/* Options that FT.AGGREGATE has, too. */
MUST_CHECK bool find_read_common(struct find *f, struct args *a, struct buf *why, bool *took);
/* It also has those that narrow what the query matches: INFIELDS, INKEYS, INORDER, NOSTOPWORDS and SLOP. */
bool find_next_narrows(const struct args *a);
MUST_CHECK bool find_read_narrowing(struct find *f, struct args *a, struct arena *arena,
                                    struct buf *why);
/* A copy of the arguments, in which the default dialect and scorer are named if they matter: shards of other nodes have their own settings. */
struct bytes *find_copy_args(const struct bytes *argv, uint32_t *argc, struct arena *arena);
/* Reads the two numbers of LIMIT. Larger ones than this, which no index reaches, are read as it. */
#define LIMIT_MAX (1u << 30)
MUST_CHECK bool find_read_limit(struct args *a, uint32_t *offset, uint32_t *count, struct buf *why);
/* Is LIMIT within `setting`, one of search_settings? */
MUST_CHECK bool find_check_limit(uint32_t offset, uint32_t count, int64_t setting, struct buf *why);
/* Takes the next field of RETURN: `name AS other`, or a name. False: there is none. */
bool find_next_shown(struct args *returns, struct shown *out);
/* The query with all that options add to it. */
MUST_CHECK bool find_read_query(const struct find *f, struct query *q, struct arena *arena,
                                struct buf *why);

/* ---- a query over one index of a shard, in slices (match.c) */

struct match;
/* counts: the answers to `count`, joined; empty: nobody asks for scores. The index stays until match_close(). False: `why`. */
MUST_CHECK bool match_open(struct engine_host *host, struct index *ix, struct query *q,
                           struct bytes counts, struct match **out, struct buf *why);
void match_close(struct match *m);
/* From now on; a query that takes longer is an error, never a part of its answer. 0: any time. */
void match_set_timeout(struct match *m, uint32_t timeout_ms);
bool match_is_late(const struct match *m);
/* The error then: TIMEOUT, or the limit of work on shapes. */
const char *match_why_late(const struct match *m);
/* `each` is told of every document that matches, in ascending order or the nearest first. True: call again. */
typedef void match_each(void *ctx, const struct doc *doc, double score, double distance);
/* Offers the matches among 64 documents from `number` on together. It returns the bits of those that it leaves to match_each. */
typedef uint64_t match_many(void *ctx, uint32_t number, uint64_t bits);
void match_offer_together(struct match *m, match_many *many, void *ctx);
/* The caller's work for each document is long, so the clock is read after every few. */
void match_expect_dear(struct match *m);
bool match_step(struct match *m, uint64_t until, match_each *each, void *ctx);
/* Expands the patterns, which match_step() also does first. True: call again. */
bool match_prepare(struct match *m, uint64_t until);
/* After that, says whether one document matches as it is now, and sets the two numbers. */
bool match_judge(struct match *m, const struct doc *doc, double *score, double *distance);
/* For a match that was put aside: judges it again if it has changed, and updates the two numbers. */
bool match_still_holds(struct match *m, const struct doc *doc, double *score, double *distance);
/* From now on documents that score no more than this may be only counted, which does not touch their memory. */
void match_skip_up_to(struct match *m, double score);
uint64_t match_skipped(const struct match *m);
/* Nobody needs that number, so such documents need not even be found. */
void match_forgo_count(struct match *m);
/* Likewise those that are not among the first `keep` by a NUMERIC field. `bar`: as in numbers_wanted, but for `ties`, which says
 * whether a document with this very number is still wanted. Not for KNN. */
void match_want_first(struct match *m, const struct field *by, bool descending, uint32_t keep);
void match_set_bar(struct match *m, double bar, bool ties);
enum vector_metric match_metric(const struct match *m); /* of the vectors that it searched last */
/* Distances that have a name; before match_open(). */
uint32_t match_yield_names(struct query *q, struct arena *arena, struct bytes names[YIELDS_MAX]);
void match_yields(const struct match *m, const struct doc *doc, double distance,
                  double out[YIELDS_MAX]);
/* What this shard has to say to `count`, in slices; true: call again, with the same but for the index, which may be another by
 * then, or gone: match_give_up(). */
struct match_counts {
    uint32_t at; /* the word that is counted */
    struct text_steps steps;
    struct buf **each;
};
bool match_count(const struct index *ix, const struct query *q, struct match_counts *c,
                 struct arena *arena, uint64_t until, struct buf *out);
/* Must it be counted, whoever wants scores? Only there is a pattern looked for in slices. */
bool match_has_patterns(const struct node *n);
void match_give_up(struct match_counts *c, const struct query *q);
/* Adds up what all shards have said, in slices if it is much, and calls `then` with the sum. By then the client may have gone. */
typedef void match_counted(struct call *c, void *arg, struct bytes counts);
void match_join_counts(struct call *c, const struct query *q, const struct bytes *parts,
                       uint32_t count, match_counted *then, void *arg);

/* ---- what it is sorted by */
struct sorting {
    struct order order;
    const struct field *field; /* NULL: by score or distance */
    uint32_t at;
    uint32_t yield; /* by a distance with a name, from 1 on; 0: not */
};
MUST_CHECK bool find_sorting(const struct find *f, const struct definition *d,
                             const struct query *q, const struct bytes *yields,
                             uint32_t yields_count, struct sorting *out, struct buf *why);

/* ---- EXPLAINSCORE and SCORER HAMMING (scores.c) */

struct explaining {
    struct match *match;
    const struct index *ix;
    const struct query *query;
    struct figures *figures;
};
/* Returns how the query is scored over this index. */
enum text_scoring scoring_over(const struct definition *d, const struct query *q);
/* Appends the explanation of a document's score as a RESP value. */
void score_explain(const struct explaining *e, const struct doc *doc, struct buf *out);
double score_by_hamming(const struct index *ix, const struct doc *doc, struct bytes payload,
                        struct arena *arena);

/* ---- A search that judges given documents instead of finding them (find_answer.c) */

struct finding;
/* Makes *f, which is NULL at first, from `a->question`, an ASK_FIND. True: call again. Otherwise it
 * is ready, or finding_close() will write an error. */
bool finding_open(struct finding **f, struct engine_state *e, const struct engine_answer *a,
                  uint64_t until);
const struct index *finding_index(const struct finding *f); /* NULL if it has failed. */
void finding_judge(struct finding *f, const struct doc *doc);
/* Appends its hits to `out`, or replaces `out` with its error. Returns false after an error. */
bool finding_close(struct finding *f, struct buf *out);

/* ---- where it was sent (find_ask.c) */

/* An index in one shard, when a search began and ended there. The lower half is its stamp, and the
 * upper one counts its changes. */
struct versions {
    uint64_t began, ended;
};

/* Clients of another server know the distance of KNN by this name, whatever the field. */
#define ANY_SCORE "__vec_score"

struct asking;
/* Told of what was found, in place of a reply; found NULL: there was an error, which was replied, or the client has gone. */
typedef void asking_then(struct call *c, void *arg, const struct asking *found);
typedef void asking_reply(struct call *c, const struct asking *a, const struct bytes *fields);
struct asking {
    struct arena arena;
    struct bytes *argv; /* copies */
    uint32_t argc;
    uint8_t db;
    struct find find;
    struct query query;
    struct bytes yields[YIELDS_MAX];
    uint32_t yields_count;
    uint64_t total;
    enum vector_metric metric; /* of the distances */
    struct order order;
    struct hits hits; /* those of the reply */
    struct kept_parts parts;
    uint32_t loaded;      /* The fields of so many hits have been asked for. */
    struct loaded *loads; /* The answers in which those fields lie, the latest first. */
    size_t loaded_bytes;  /* The size of those answers, which `memory` accounts for. */
    struct work_memory memory;
    struct bytes *fields; /* By hit, once all are loaded. */
    /* These two are kept only for `then`. Versions are by part, or NULL if an older node sent none. */
    struct bytes question;
    struct versions *versions;
    struct profile profile;
    asking_then *then;
    void *arg;
    struct hybrid *hybrid; /* NULL, or the hybrid query that found `hits`. It is freed with this. */
    bool reads_at_match;   /* Its hits come with their fields. */
    asking_reply *reply;   /* NULL: that of FT.SEARCH */
    bool is_partial;       /* Some shard has stopped at TIMEOUT. */
    bool names_keys;       /* fields begin with __key */
    bool shows_scores;     /* `yields` are there whatever RETURN says */
    const char *cache_hit; /* a field of each document; NULL: none */
};
/* Reads the arguments of FT.SEARCH. NULL: the error was replied. */
MUST_CHECK struct asking *asking_new(struct call *c, const struct bytes *argv, uint32_t argc);
void asking_free(struct asking *a);
/* These three take it. */
void asking_begin(struct call *c, struct asking *a);     /* finds, and so on */
void asking_show(struct call *c, struct asking *a);      /* what is in `hits` */
void asking_show_page(struct call *c, struct asking *a); /* … sorted, counted and cut to LIMIT */
/* FT.SEARCH's reply of RESP2 in either protocol; the caller adds `more` elements. */
void asking_reply_resp2(struct reply *r, const struct asking *a, const struct bytes *fields,
                        uint32_t more);
/* Replies the fields, as a shard wrote them, as a map. */
void asking_reply_fields(struct reply *r, const struct asking *a, const struct hit *one,
                         struct bytes fields);

/* FT.SEARCH with EXPAND GRAPH (navigate.c); takes `reply`. */
void search__expanded_find(struct call *c, struct asking *reply);
/* FT.SEARCH with SPARSE (hybrid_args.c). */
void search__sparse_find(struct call *c, const struct asking *read);

#endif
