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

union store { /* The store of a field that is not TEXT. The field's kind selects the member. */
    struct {
        struct tags *tags;
        struct labels *labels; /* It is NULL unless the field is SORTABLE. */
    };
    struct numbers *numbers;
    struct places *places;
    struct {
        struct vectors *vectors;
        struct index *owner; /* With this, the store alone identifies its vectors' index. */
        /* See several.h. It is NULL until a document has more than one vector. */
        struct several *several;
        /* For graphs.c: the graph's vectors when saving began, or 0 once it is saved. */
        uint32_t frozen_count;
    };
    struct sparse *sparse;
    struct shapes *shapes;
};

/* A query that pauses. A document whose text changes meanwhile gets a new number, and without this
 * would be reported twice, or never. */
struct reading {
    struct reading *next;
    uint32_t reported_below;      /* Documents with lower numbers have been reported. */
    struct docset reported;       /* So have these, which had such numbers before. */
    uint32_t base;                /* The current window. */
    uint64_t found[WINDOW_WORDS]; /* The matches in that window that are yet to be reported. */
    double *scores;               /* The scores of that window, or NULL if none are needed. */
    /* Pointers to the query's own docsets. A renumbered document stays in them. */
    struct buf sets;
    /* The keys of documents that were reported and then removed, in case they are added again. */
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
    union store *stores;      /* They are indexed by field. */
    struct synonyms synonyms; /* The synonyms of its words. */
    struct text *text;        /* The words of all TEXT fields, or NULL if there are none. */
    bool scans; /* Keys that existed before the index are still being read, from `cursor` on. */
    uint64_t cursor;
    struct restore *restore; /* saved.h; NULL unless saved words are being loaded. */
    double restored_share;   /* How much of the work was done before the scan. */
    bool lacks_checkpoint;   /* The last checkpoint has none of its words. */
    uint64_t built_docs; /* So many were indexed by a scan or a restore since that checkpoint. */
    bool saves_words;    /* The running snapshot has still to save them. */
    struct emptying *emptying;   /* emptying.h; NULL unless it is being dropped with its keys. */
    uint64_t failures;           /* The number of documents that could not be indexed. */
    struct buf error, error_key; /* The last such error, and its key. */
    struct failures *field_failures; /* The same for each field, or NULL if there were none. */
    uint64_t uses;
    uint64_t indexings,
        indexing_ns;  /* The calls of index_change(), and an estimate of their time. */
    uint8_t dialects; /* A bit for each dialect that a query has used. */
    uint64_t used_ns; /* TEMPORARY: when it was last queried or changed. */
    uint64_t changes; /* Counts the changes of its documents by writes. */
    /* Counts the changes that can affect what matches. It begins at an arbitrary number, so that
     * the stamps of an index differ from those of one that it replaces. */
    uint32_t stamp;
    struct stand_ins *stand_ins;   /* stand_ins.h; NULL until there is one. */
    const struct record *changing; /* During index_change(): it has the spared values. */
    bool hides_failures;           /* An invalid value is not counted now. */
    struct arena scratch;          /* Memory for evaluating its filter. */
    /* Vectors that were made of JSON. A search holds two at a time, so they take turns. */
    struct arena vectors[2];
    uint32_t vectors_made;
    struct reading *readings; /* Running queries. A dropped index is freed after the last. */
    /* The view that it belongs to (past.h), or NULL if it shows the present. */
    const struct view *view;
    /* It is in the engine's list of indexes that may have work to do. */
    bool is_busy;
    struct index *next_busy;
    _Atomic bool is_woken; /* Another shard has given its vectors work. */
    uint32_t abandoned_ticks;
    /* Its share of the engine's figures for INFO. */
    uint64_t counted_docs, counted_bytes;
    bool loads; /* The current change comes from a scan or a replay, and does not wait for links. */
    bool dropped;
    /* How many stores are freed, and how many vectors of the next one. */
    uint32_t freed, freed_nodes;
};

/* A document's values, by field of the definition. A missing field has NULL data. */
struct values {
    struct bytes *v;
    uint32_t cap;
    struct arena arena; /* Holds the values that the record does not have in this form. */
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
/* Frees a part of an index that no query reads. Returns true if there is more. */
bool index_free_some(struct index *ix);
/* Returns true if this key is one of its documents. */
bool index_wants(struct index *ix, uint8_t db, const struct record *r);
/* Updates the index for a key. `was` has its document's former values, if it was indexed, and is
 * modified. If `now` is NULL, the document is removed. */
void index_change(struct index *ix, const struct db_key *key, struct values *was,
                  const struct values *now, int64_t expire_ms);
/* Adds a new document as if at that time, except for its TEXT fields. Returns NULL if a value is
 * invalid. */
const struct doc *index_add_without_words(struct index *ix, const struct db_key *key,
                                          const struct values *now, int64_t expire_ms,
                                          int64_t written_us);
/* Replaces the text by an empty one that is ready for loading, and returns the old one. */
struct text *index_renew_text(struct index *ix);
/* Sets the text index's language to that of a document with these values. */
void index_use_language(struct index *ix, const struct values *v);
/* True if the document has changed since the index had that stamp. */
static inline bool index_changed_since(const struct index *ix, const struct doc *doc,
                                       uint32_t stamp)
{
    return doc->stamp - stamp - 1 < ix->stamp - stamp;
}
/* Returns the values of a field if the index keeps them, or else NULL. `f` may be NULL. */
static inline struct labels *index_labels(const struct index *ix, const struct field *f)
{
    return f != NULL && f->kind == FIELD_TAG ? ix->stores[f - ix->def->fields].labels : NULL;
}
/* Links vectors into their graph, and removes the words of deleted documents. Returns true if there
 * is more to do. */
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
