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
/* The bits of the byte after the mode, which older nodes neither write nor read. */
enum {
    FIND_UNCOUNTED = 1,
    FIND_PARTIAL = 2 /* After TIMEOUT, a shard answers with what it has found. */
};

/* ---- arguments */

struct shown { /* A field of the reply. */
    struct bytes name, as;
};
struct find {
    struct bytes index, text;
    bool no_content, with_scores, with_sort_keys, with_payloads, verbatim, no_stop_words;
    bool has_return, in_order, has_sparse, descending;
    bool has_as_of, has_limit, lenient, without_count;
    bool explains_score, with_raw_ids;
    bool by_hamming; /* SCORER HAMMING compares the documents' payloads with `payload`. */
    struct bytes payload;
    int64_t as_of_ms;
    int32_t slop;           /* -1 means any. */
    uint32_t offset, count; /* LIMIT */
    struct bytes sort_by;   /* If it is empty, hits are sorted by score. */
    struct args returns, params, fields;
    struct bytes language; /* If it is empty, the index's language is used. */
    struct node *filters;  /* FILTER, GEOFILTER, INKEYS */
    struct bytes filter;   /* The query of FILTER. */
    uint32_t expand_hops;  /* The hops of EXPAND GRAPH, or 0. */
    struct bytes graph;    /* If its data is NULL, all graphs are used. */
    struct show show;
    enum text_scoring scoring;
    uint32_t dialect, timeout_ms;
};
#define HOPS_MAX 5u
#define FIND_NO_AS_OF                                                                              \
    "ERR only FT.SEARCH takes AS_OF: fetch the documents with it, and group or combine them in "   \
    "the client"
/* Parses the command, whose argv[1] is the index. Returns false with an error in `why`. */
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
/* Returns true if LIMIT is within `setting`, one of search_settings. */
MUST_CHECK bool find_check_limit(uint32_t offset, uint32_t count, int64_t setting, struct buf *why);
/* Takes the next field of RETURN, which is a name or `name AS other`. Returns false if there is
 * none. */
bool find_next_shown(struct args *returns, struct shown *out);
/* The query with all that options add to it. */
MUST_CHECK bool find_read_query(const struct find *f, struct query *q, struct arena *arena,
                                struct buf *why);

/* ---- a query over one index of a shard, in slices (match.c) */

struct match;
/* Opens a match. `counts` has the joined answers to `count`, or is empty if no scores are needed.
 * The index stays alive until match_close(). Returns false with an error in `why`. */
MUST_CHECK bool match_open(struct engine_host *host, struct index *ix, struct query *q,
                           struct bytes counts, struct match **out, struct buf *why);
void match_close(struct match *m);
/* Sets a timeout from now on, or none with 0. A query that takes longer is an error, never a
 * partial answer. */
void match_set_timeout(struct match *m, uint32_t timeout_ms);
bool match_is_late(const struct match *m);
/* Returns that error: TIMEOUT, or the limit of work on shapes. */
const char *match_why_late(const struct match *m);
/* `each` is called for every matching document, in ascending order or the nearest first. A step
 * returns true to be called again. */
typedef void match_each(void *ctx, const struct doc *doc, double score, double distance);
/* Offers the matches among 64 documents from `number` on together. It returns the bits of those that it leaves to match_each. */
typedef uint64_t match_many(void *ctx, uint32_t number, uint64_t bits);
void match_offer_together(struct match *m, match_many *many, void *ctx);
/* The caller's work for each document is long, so the clock is read after every few. */
void match_expect_costly(struct match *m);
bool match_step(struct match *m, uint64_t until, match_each *each, void *ctx);
/* Expands the patterns, which match_step() also does first. Returns true to be called again. */
bool match_prepare(struct match *m, uint64_t until);
/* After that, says whether one document matches as it is now, and sets the two numbers. */
bool match_judge(struct match *m, const struct doc *doc, double *score, double *distance);
/* For a match that was put aside: judges it again if it has changed, and updates the two numbers. */
bool match_still_holds(struct match *m, const struct doc *doc, double *score, double *distance);
/* From now on documents that score no more than this may be only counted, which does not touch their memory. */
void match_skip_up_to(struct match *m, double score);
uint64_t match_skipped(const struct match *m);
/* Declares that the count is not needed, so such documents need not even be found. */
void match_forgo_count(struct match *m);
/* Also skips documents that are not among the first `keep` by a NUMERIC field. `bar` is as in
 * numbers_wanted, and `ties` says whether a document with exactly that number is still wanted. It
 * is not for KNN. */
void match_want_first(struct match *m, const struct field *by, bool descending, uint32_t keep);
void match_set_bar(struct match *m, double bar, bool ties);
/* Returns the metric of the vectors that it searched last. */
enum vector_metric match_metric(const struct match *m);
/* Gives the names of the query's distances. Call it before match_open(). */
uint32_t match_yield_names(struct query *q, struct arena *arena, struct bytes names[YIELDS_MAX]);
void match_yields(const struct match *m, const struct doc *doc, double distance,
                  double out[YIELDS_MAX]);
/* Computes this shard's answer to `count`, in slices. While it returns true, call it again with the
 * same arguments, though the index may have been replaced. If that is gone, call
 * match_give_up(). */
struct match_counts {
    uint32_t at; /* The word that is being counted. */
    struct text_steps steps;
    struct buf **each;
};
bool match_count(const struct index *ix, const struct query *q, struct match_counts *c,
                 struct arena *arena, uint64_t until, struct buf *out);
/* Returns true if the query must be counted even without scores, because only counting expands a
 * pattern in slices. */
bool match_has_patterns(const struct node *n);
void match_give_up(struct match_counts *c, const struct query *q);
/* Adds up what all shards have said, in slices if it is much, and calls `then` with the sum. By then the client may have gone. */
typedef void match_counted(struct call *c, void *arg, struct bytes counts);
void match_join_counts(struct call *c, const struct query *q, const struct bytes *parts,
                       uint32_t count, match_counted *then, void *arg);

/* ---- The sort order. */
struct sorting {
    struct order order;
    const struct field *field; /* If it is NULL, hits are sorted by score or distance. */
    uint32_t at;
    uint32_t yield; /* The number of the named distance to sort by, from 1, or 0. */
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
/* Makes *f, which is NULL at first, from `a->question`, an ASK_FIND. Returns true to be called
 * again. Otherwise it is ready, or finding_close() will write an error. */
bool finding_open(struct finding **f, struct engine_state *e, const struct engine_answer *a,
                  uint64_t until);
const struct index *finding_index(const struct finding *f); /* NULL if it has failed. */
void finding_judge(struct finding *f, const struct doc *doc);
/* Appends its hits to `out`, or replaces `out` with its error. Returns false after an error. */
bool finding_close(struct finding *f, struct buf *out);

/* ---- On the coordinator (find_ask.c). */

/* An index in one shard, when a search began and ended there. The lower half is its stamp, and the
 * upper one counts its changes. */
struct versions {
    uint64_t began, ended;
};

/* Clients of another server know the distance of KNN by this name, whatever the field. */
#define ANY_SCORE "__vec_score"

struct asking;
/* Receives the result instead of a reply. `found` is NULL after an error reply, or if the client
 * has gone. */
typedef void asking_then(struct call *c, void *arg, const struct asking *found);
typedef void asking_reply(struct call *c, const struct asking *a, const struct bytes *fields);
struct asking {
    struct arena arena;
    struct bytes *argv; /* Copies of the arguments. */
    uint32_t argc;
    uint8_t db;
    struct find find;
    struct query query;
    struct bytes yields[YIELDS_MAX];
    uint32_t yields_count;
    uint64_t total;
    enum vector_metric metric; /* The metric of the distances. */
    struct order order;
    struct hits hits; /* The hits of the reply. */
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
    asking_reply *reply;   /* If it is NULL, the reply is that of FT.SEARCH. */
    bool is_partial;       /* Some shard has stopped at TIMEOUT. */
    bool names_keys;       /* Each hit's fields begin with __key. */
    bool shows_scores;     /* The `yields` are shown whatever RETURN says. */
    const char *cache_hit; /* A field that is added to each document, or NULL. */
};
/* Parses the arguments of FT.SEARCH. Returns NULL after an error reply. */
MUST_CHECK struct asking *asking_new(struct call *c, const struct bytes *argv, uint32_t argc);
void asking_free(struct asking *a);
/* These three take ownership of `a`. */
void asking_begin(struct call *c, struct asking *a); /* Runs the whole search. */
void asking_show(struct call *c, struct asking *a);  /* Shows what is in `hits`. */
/* Sorts, counts and cuts the hits to LIMIT first. */
void asking_show_page(struct call *c, struct asking *a);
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
