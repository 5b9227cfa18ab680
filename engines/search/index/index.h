/* engines/search/index/index.h: an index in one shard: its definition, its documents, and what their fields are found by. */
#ifndef MOON_SEARCH_INDEX_INDEX_H
#define MOON_SEARCH_INDEX_INDEX_H

#include "engines/search/field/docset.h"
#include "engines/search/field/field.h"
#include "engines/search/index/define.h"
#include "engines/search/index/docs.h"
#include "engines/search/index/document.h"
#include "engines/search/text/synonyms.h"

struct engine_host;
struct engine_state;

union store { /* of a field that is not TEXT; by its kind */
    struct {
        struct tags *tags;
        struct labels *labels; /* NULL unless it is SORTABLE */
    };
    struct numbers *numbers;
    struct places *places;
    struct {
        struct vectors *vectors;
        struct index *owner;     /* so that the store alone says whose vectors they are */
        struct several *several; /* several.h; NULL: no document has had more than one */
        uint32_t frozen_count; /* graphs.c: the graph's vectors when saving began; 0: it is saved */
    };
    struct sparse *sparse;
    struct shapes *shapes;
};

/* A query that pauses. A document whose text changes meanwhile gets a new number, and would be told of twice, or never. */
struct reading {
    struct reading *next;
    uint32_t told_below;          /* documents with lower numbers were told of … */
    struct docset told;           /* … and these, which had such numbers */
    uint32_t base;                /* the window at hand */
    uint64_t found[WINDOW_WORDS]; /* who matched in it and is still to be told of */
    double *scores;               /* of that window; NULL: nobody asks */
    /* Pointers to the query's own docsets. A renumbered document stays in them. */
    struct buf sets;
    /* The keys of documents that were told of and then removed, in case they are added again. */
    struct table removed;
};

struct failures {
    uint64_t count;
    struct buf error, key;
};

struct index {
    struct index *next;
    struct engine_host *host;
    struct engine_state *engine; /* NULL for a view's. */
    struct definition *def;
    struct docs docs;
    union store *stores;      /* by field */
    struct synonyms synonyms; /* of its words */
    struct text *text;        /* of all TEXT fields; NULL: there is none */
    bool scans; /* keys that were there before it are still being read, from `cursor` on */
    uint64_t cursor;
    struct restore *restore; /* saved.h; NULL unless saved words are being loaded. */
    double restored_share;   /* How much of the work was done before the scan. */
    bool lacks_checkpoint;   /* The last checkpoint has none of its words. */
    uint64_t built_docs; /* So many were indexed by a scan or a restore since that checkpoint. */
    bool saves_words;    /* The running snapshot has still to save them. */
    struct emptying *emptying;   /* emptying.h; NULL unless it is being dropped with its keys. */
    uint64_t failures;           /* documents that could not be indexed */
    struct buf error, error_key; /* the last one */
    struct failures *field_failures; /* the same by field; NULL: there were none */
    uint64_t uses;
    uint64_t indexings,
        indexing_ns;  /* The calls of index_change(), and an estimate of their time. */
    uint8_t dialects; /* A bit for each dialect that a query has used. */
    uint64_t used_ns; /* TEMPORARY: when it was last queried or changed. */
    uint64_t changes; /* of its documents, by writes */
    /* Counts the changes that can affect what matches. It begins at an arbitrary number, so that
     * the stamps of an index differ from those of one that it replaces. */
    uint32_t stamp;
    struct stand_ins *stand_ins;   /* stand_ins.h; NULL until there is one. */
    const struct record *changing; /* During index_change(): it has the spared values. */
    bool hides_failures;           /* An invalid value is not counted now. */
    struct arena scratch;          /* of its filter */
    /* Vectors that were made of JSON. A search holds two at a time, so they take turns. */
    struct arena vectors[2];
    uint32_t vectors_made;
    struct reading *readings; /* Running queries. A dropped index is freed after the last. */
    const struct view *view;  /* that it belongs to (past.h); NULL: it shows the present */
    /* It is in the engine's list of indexes that may have work to do. */
    bool is_busy;
    struct index *next_busy;
    _Atomic bool is_roused; /* Another shard has given its vectors work. */
    uint32_t abandoned_ticks;
    /* Its share of the engine's figures for INFO. */
    uint64_t counted_docs, counted_bytes;
    bool loads; /* a change comes from a scan or a replay, and does not wait for links */
    bool dropped;
    uint32_t freed, freed_nodes; /* stores, and vectors of the next one */
};

/* Values of the fields of a definition, by field; data NULL: the document has no such field. */
struct values {
    struct bytes *v;
    uint32_t cap;
    struct arena arena; /* for those that the record does not hold in this form */
};
void values_room(struct values *v, uint32_t fields);
void values_free(struct values *v);
void values_read(struct values *v, const struct definition *def, const struct record *r);
/* The same by document_touched_fields(). */
struct exec;
bool values_read_before(struct values *v, const struct definition *def, const struct record *r,
                        const struct exec *opener);
/* The same for the fields that are not document_spared in `was`. */
void values_read_touched(struct values *now, const struct values *was, const struct definition *def,
                         const struct record *r);

/* Takes the definition. The index has no documents yet. With an engine, the vectors of each field join those of the other shards in
 * one graph. Without, they have graphs of their own. */
struct index *index_new(struct engine_host *host, struct definition *def,
                        struct engine_state *engine);
/* It takes no more changes: its graphs are closed. */
void index_leave_graphs(struct index *ix);
/* True if another shard has left one of its graphs. Its vectors are then found only by scanning. */
bool index_is_abandoned(const struct index *ix);
void index_end_reading(struct engine_host *host, struct index *ix, struct reading *r);
/* argv: the name of a group, then words. */
void index_add_synonyms(struct index *ix, const struct bytes *argv, uint32_t argc);
/* Frees a part of one that nobody reads; true: there is more. */
bool index_free_some(struct index *ix);
/* Is this key a document of it? */
bool index_wants(struct index *ix, uint8_t db, const struct record *r);
/* Makes it say what the key holds now. was: what its document had, if it was in it (changed by this); now NULL: it is to be in it
 * no more. */
void index_change(struct index *ix, const struct db_key *key, struct values *was,
                  const struct values *now, int64_t expire_ms);
/* Adds a new document as if at that time, except for its TEXT fields. NULL: a value is invalid. */
const struct doc *index_add_without_words(struct index *ix, const struct db_key *key,
                                          const struct values *now, int64_t expire_ms,
                                          int64_t written_us);
/* Replaces the text by an empty one that is ready for loading, and returns the old one. */
struct text *index_renew_text(struct index *ix);
/* Tells the text the language of a document with these values. */
void index_use_language(struct index *ix, const struct values *v);
/* True if the document has changed since the index had that stamp. */
static inline bool index_changed_since(const struct index *ix, const struct doc *doc,
                                       uint32_t stamp)
{
    return doc->stamp - stamp - 1 < ix->stamp - stamp;
}
/* The values of a field, if the index keeps them; else NULL, as for no field. */
static inline struct labels *index_labels(const struct index *ix, const struct field *f)
{
    return f != NULL && f->kind == FIELD_TAG ? ix->stores[f - ix->def->fields].labels : NULL;
}
/* Vectors into their graph, words of the dead out. True: more to do. */
bool index_work(struct index *ix, uint32_t budget_us);
/* How long a TEMPORARY index has been neither queried nor changed on this shard. */
uint64_t index_idle_ms(const struct index *ix);
uint64_t index_bytes(const struct index *ix);
/* The greatest share of the vectors of a field that lack their links, if that makes searches slow. */
double index_backlog(const struct index *ix);
/* What the document's SCORE_FIELD says, or else SCORE. */
double index_score(const struct index *ix, const struct doc *doc);
/* A vector_source; `store` is that of a VECTOR field. It waits for a document that is offloaded. */
struct bytes index_vector(void *store, uint32_t first);
struct bytes index_vector_at(const union store *s, uint32_t first, uint32_t which);

/* Reads a location of a document or a query: "longitude,latitude", or the same with a space. */
MUST_CHECK bool read_place(struct bytes text, double *longitude, double *latitude);

#endif
