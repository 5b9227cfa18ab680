/* engines/search/query/find.h: FT.SEARCH: its arguments, and the three requests that its
 * coordinator sends to all shards in turn:
 *
 *   1 count   how many documents have each word, so that scores do not depend on sharding
 *   2 find    the best documents, with their sort values
 *   3 load    the fields of the documents in the reply
 *
 * If a document is changed or deleted between find and load, the search is repeated once. The
 * shards then read the fields of each hit at the moment when it matches. */
#ifndef MOON_SEARCH_QUERY_FIND_H
#define MOON_SEARCH_QUERY_FIND_H

#include "engines/search/query/hits.h"
#include "engines/search/query/query.h"
#include "engines/search/query/show.h"
#include "engines/search/question.h"
#include "engines/search/search.h"
#include "shard/base/memory/budget.h"

/* What a shard returns with each hit. A request from an older node has no mode. */
enum find_mode { FIND_KEYS, FIND_STAMPS, FIND_FIELDS };
/* Flags in the request's byte after the mode. Older nodes neither write nor read that byte. */
enum {
    FIND_UNCOUNTED = 1,
    FIND_PARTIAL = 2 /* After TIMEOUT, a shard answers with what it has found. */
};

/* ---- arguments */

struct shown { /* A field of the reply. */
    struct bytes name, as;
};
#define SORT_FIELDS_MAX 8u
#define FILTER_QUERIES_MAX 8u
#define FIND_TOO_MANY_FILTERS "Query has more than 8 FILTER queries: join them into one"
struct sort_field {
    struct bytes name;
    bool descending;
};
struct find {
    struct bytes index, text;
    bool no_content, with_scores, with_sort_keys, with_payloads, verbatim, no_stop_words;
    bool has_return, in_order, has_sparse;
    bool has_as_of, has_limit, lenient, without_count;
    bool explains_score, with_raw_ids;
    bool by_hamming; /* SCORER HAMMING compares the documents' payloads with `payload`. */
    struct bytes payload;
    int64_t as_of_ms;
    int32_t slop;                             /* SLOP; -1 means no limit. */
    uint32_t offset, count;                   /* LIMIT */
    struct sort_field sorts[SORT_FIELDS_MAX]; /* Without any, hits are sorted by score. */
    uint32_t sorts_count;
    struct args returns, params, fields;
    struct bytes language; /* LANGUAGE. If empty, the index's language is used. */
    struct node *filters;  /* Query nodes made from the options FILTER, GEOFILTER and INKEYS. */
    uint32_t filters_count;
    struct bytes queries[FILTER_QUERIES_MAX]; /* Those of FILTER. */
    uint32_t queries_count;
    uint32_t expand_hops; /* The hops of EXPAND GRAPH, or 0. */
    struct bytes graph;   /* The graph to follow. If its data is NULL, all graphs are used. */
    struct show show;
    enum text_scoring scoring;
    uint32_t dialect, timeout_ms;
    uint64_t deadline_ns;    /* On the querying thread: set by the first find_ask_shards(). */
    struct ask_times *times; /* On the querying thread: set for FT.PROFILE. */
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
/* params_with() returns a complete PARAMS option: `params`, plus `value` under the name OWN_PARAM.
 * Commands use it for queries that they generate. */
#define OWN_PARAM "__vector"
struct args params_with(struct args params, struct bytes value, struct arena *arena);
/* Parses one of the options that FT.SEARCH shares with FT.AGGREGATE. */
MUST_CHECK bool find_read_common(struct find *f, struct args *a, struct buf *why, bool *took);
/* True if the next argument is a shared option that narrows what the query matches: INFIELDS,
 * INKEYS, INORDER, NOSTOPWORDS or SLOP. */
bool find_next_narrows(const struct args *a);
MUST_CHECK bool find_read_narrowing(struct find *f, struct args *a, struct arena *arena,
                                    struct buf *why);
/* Copies the arguments, and adds this node's default dialect and scorer if they are not the
 * standard ones. Shards on other nodes would otherwise apply their own settings. */
struct bytes *find_copy_args(const struct bytes *argv, uint32_t *argc, struct arena *arena);
/* find_read_limit() parses the two numbers of LIMIT, and clamps them to LIMIT_MAX, which no index
 * reaches. */
#define LIMIT_MAX (1u << 30)
MUST_CHECK bool find_read_limit(struct args *a, uint32_t *offset, uint32_t *count, struct buf *why);
/* Returns true if LIMIT is within `setting`, one of search_settings. */
MUST_CHECK bool find_check_limit(uint32_t offset, uint32_t count, int64_t setting, struct buf *why);
/* Takes the next field of RETURN, which is a name or `name AS other`. Returns false if there is
 * none. */
bool find_next_shown(struct args *returns, struct shown *out);
/* Parses the query, and adds the conditions from the command's options to it. */
MUST_CHECK bool find_read_query(const struct find *f, struct query *q, struct arena *arena,
                                struct buf *why);

/* ---- Running a query over one index of a shard, in slices (match.c) */

struct match;
/* Starts running a query. `counts` has the words' document frequencies over all shards, or is empty
 * if no scores are needed. The index stays alive until match_close(). Returns false with an error
 * in `why`. */
MUST_CHECK bool match_open(struct engine_host *host, struct index *ix, struct query *q,
                           struct bytes counts, struct match **out, struct buf *why);
void match_close(struct match *m);
/* Sets a timeout from now on, or none with 0. A query that takes longer is an error, never a
 * partial answer. */
void match_set_timeout(struct match *m, uint32_t timeout_ms);
bool match_is_late(const struct match *m);
/* Returns the error for a query that has exceeded its timeout, its memory budget or a work
 * limit. */
const char *match_why_late(const struct match *m);
/* match_step() calls this for every matching document, in ascending order or, for KNN, nearest
 * first. match_step() returns true to be called again. */
typedef void match_each(void *ctx, const struct doc *doc, double score, double distance);
/* An optional batch callback for the matches (`bits`) among the 64 documents from `number` on. It
 * returns the bits of the matches that match_each must still handle. */
typedef uint64_t match_many(void *ctx, uint32_t number, uint64_t bits);
void match_offer_together(struct match *m, match_many *many, void *ctx);
/* Declares that the caller is slow for each document, so that the deadline is checked after every
 * few. */
void match_expect_costly(struct match *m);
bool match_step(struct match *m, uint64_t until, match_each *each, void *ctx);
/* Expands the patterns, which match_step() also does first. Returns true to be called again. */
bool match_prepare(struct match *m, uint64_t until);
/* Tests whether one document matches in its current state, and sets *score and *distance. Call
 * match_prepare() first. */
bool match_judge(struct match *m, const struct doc *doc, double *score, double *distance);
/* Rechecks a match that the caller has queued, if its document has changed, and then updates *score
 * and *distance. */
bool match_still_holds(struct match *m, const struct doc *doc, double *score, double *distance);
/* Sets a score cutoff. From now on, matches that score no more than this may be counted without
 * being loaded or reported. */
void match_skip_up_to(struct match *m, double score);
uint64_t match_skipped(const struct match *m);
/* Declares that the total count is not needed, so matches below the cutoff need not even be
 * found. */
void match_forgo_count(struct match *m);
/* Also skips documents that are not among the first `keep` by a NUMERIC field; not for KNN.
 * match_set_bar() sets the cutoff value (see numbers_wanted), and `ties` says whether a document
 * with exactly that value is still wanted. */
void match_want_first(struct match *m, const struct field *by, bool descending, uint32_t keep);
void match_set_bar(struct match *m, double bar, bool ties);
/* Returns the metric of the vector field that was searched last. */
enum vector_metric match_metric(const struct match *m);
/* Gives the names of the query's distances. Call it before match_open(). */
uint32_t match_yield_names(struct query *q, struct arena *arena, struct bytes names[YIELDS_MAX]);
void match_yields(const struct match *m, const struct doc *doc, double distance,
                  double out[YIELDS_MAX]);
/* match_count() computes this shard's document frequencies for the query's words, in slices. While
 * it returns true, call it again with the same arguments; the index may have been replaced
 * meanwhile. If the index was dropped, call match_give_up(). */
struct match_counts {
    uint32_t at; /* The word that is being counted. */
    struct text_steps steps;
    struct buf **each;
};
bool match_count(const struct index *ix, const struct query *q, struct match_counts *c,
                 struct arena *arena, uint64_t until, struct buf *out);
/* Returns true if the query has a pattern. It then needs the count request even without scores,
 * because only that request expands patterns in slices. */
bool match_has_patterns(const struct node *n);
void match_give_up(struct match_counts *c, const struct query *q);
/* match_join_counts() adds up the document frequencies of all shards, in slices if there are many,
 * and calls `then` with the sums. The client may have disconnected by then. */
typedef void match_counted(struct call *c, void *arg, struct bytes counts);
void match_join_counts(struct call *c, const struct query *q, const struct bytes *parts,
                       uint32_t count, match_counted *then, void *arg);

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

/* ---- Testing given documents against a query, instead of searching (find_answer.c) */

struct finding;
/* Creates *f, which is NULL at first, from the ASK_FIND request in `a->question`. Returns true to
 * be called again. After false, *f is ready, or has failed and finding_close() will write the
 * error. */
bool finding_open(struct finding **f, struct engine_state *e, const struct engine_answer *a,
                  uint64_t until);
const struct index *finding_index(const struct finding *f); /* NULL if finding_open() has failed. */
void finding_judge(struct finding *f, const struct doc *doc);
/* Appends the hits to `out`, or replaces `out` with the error. Returns false after an error. */
bool finding_close(struct finding *f, struct buf *out);

/* ---- On the coordinator (find_ask.c). */

/* The version of an index on one shard when a search began and ended there. In each number, the low
 * 32 bits are the index's stamp, and the high 32 bits count its changes. */
struct versions {
    uint64_t began, ended;
};

/* An alias for the KNN distance of any field, which clients written for another server use. */
#define ANY_SCORE "__vec_score"

struct asking;
/* A callback that receives the search result instead of the client. `found` is NULL after an error
 * reply, or if the client has disconnected. */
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
    struct kept_answers parts;
    uint32_t loaded;      /* The number of hits whose fields have been requested. */
    struct loaded *loads; /* The shards' answers that hold those fields, newest first. */
    size_t loaded_bytes;  /* The size of those answers, which `memory` accounts for. */
    struct work_memory memory;
    struct bytes *fields; /* The fields of each hit, once all are loaded. */
    /* `question` (the request) and `versions` are kept only for the `then` callback. `versions` has
     * one entry per shard, or is NULL if an older node sent none. */
    struct bytes question;
    struct versions *versions;
    struct profile profile;
    asking_then *then;
    void *arg;
    /* NULL, or the hybrid query that found `hits`, which this struct owns. */
    struct hybrid *hybrid;
    bool reads_at_match;   /* The shards send each hit's fields together with the hit. */
    asking_reply *reply;   /* Writes the reply. NULL means the format of FT.SEARCH. */
    bool is_partial;       /* Some shard has stopped at TIMEOUT. */
    bool names_keys;       /* Each hit's fields begin with __key. */
    bool shows_scores;     /* The named distances (`yields`) are returned regardless of RETURN. */
    const char *cache_hit; /* A field that is added to each document, or NULL. */
};
/* Parses the arguments of FT.SEARCH. Returns NULL after an error reply. */
MUST_CHECK struct asking *asking_new(struct call *c, const struct bytes *argv, uint32_t argc);
void asking_free(struct asking *a);
/* These three take ownership of `a`. */
void asking_begin(struct call *c, struct asking *a); /* Runs the whole search. */
void asking_show(struct call *c, struct asking *a);  /* Replies with the hits in a->hits. */
/* Like asking_show(), but first sorts and counts the hits and applies LIMIT. */
void asking_show_page(struct call *c, struct asking *a);
/* Writes FT.SEARCH's reply in its RESP2 layout, whatever the protocol. The caller then appends
 * `more` elements. */
void asking_reply_resp2(struct reply *r, const struct asking *a, const struct bytes *fields,
                        uint32_t more);
/* Writes a hit's fields, in the encoding that the shard sent, into the reply as a map. */
void asking_reply_fields(struct reply *r, const struct asking *a, const struct hit *one,
                         struct bytes fields);

/* Runs FT.SEARCH with EXPAND GRAPH (navigate.c). Takes ownership of `reply`. */
void search__expanded_find(struct call *c, struct asking *reply);
/* FT.SEARCH with SPARSE (hybrid_args.c). */
void search__sparse_find(struct call *c, const struct asking *read);

/* Calls engine_ask() for one round of a query. All rounds share the deadline of its TIMEOUT. */
void find_ask_shards(struct call *c, struct find *f, struct bytes question, engine_join *join,
                     void *arg);

#endif
