/* engines/search/index/index.h: an index in one shard: its definition, its documents, and the
 * search structures of their fields. */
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
        struct labels *labels; /* NULL unless the field is SORTABLE. */
    };
    struct numbers *numbers;
    struct places *places;
    struct {
        struct vectors *vectors;
        struct index *owner; /* Lets callbacks that get only the store find its index. */
        /* Additional vectors (several.h). NULL until a document has more than one. */
        struct several *several;
        /* For graphs.c: the number of vectors in the graph when saving began, or 0 once it is
         * saved. */
        uint32_t frozen_count;
    };
    struct sparse *sparse;
    struct shapes *shapes;
};

/* The progress of a query that can pause, registered with its index. A document whose text changes
 * during a pause gets a new number, and without this state would be reported twice, or never. */
struct reading {
    struct reading *next;
    uint32_t reported_below; /* Documents with lower numbers have been reported. */
    /* The new numbers of documents that were reported before they were renumbered. */
    struct docset reported;
    uint32_t base;                /* The current window. */
    uint64_t found[WINDOW_WORDS]; /* The matches in that window that are yet to be reported. */
    double *scores;               /* The scores of that window, or NULL if none are needed. */
    /* Pointers to the query's own docsets. They are updated when a document is renumbered. */
    struct buf sets;
    /* The keys of documents that were reported and then removed, in case they are added again. */
    struct table removed;
};

struct failures {
    uint64_t count;
    struct buf error, key;
};

enum suspension_cause { NOT_SUSPENDED, OVER_QUOTA, OVER_MEMORY };
struct suspension { /* See room.h. */
    enum suspension_cause cause;
    uint64_t wanted_bytes;  /* The size of the index when it was suspended. */
    uint64_t needed_bytes;  /* The room that the node must have for another try. */
    uint64_t deleted_bytes; /* How much its documents have shrunk since. */
    uint64_t culprit;       /* The hash of the key of a document that was too costly, or 0. */
    bool is_pinned;         /* A TXN's query runs, whose documents a new index would lack. */
    bool lacked_time;       /* One change had no time left for it, so it may well fit. */
};

struct index {
    struct index *next;
    uint64_t born_turn; /* The loop iteration in which it was created. */
    struct engine_host *host;
    struct engine_state *engine; /* NULL if the index belongs to an AS_OF view. */
    struct definition *def;
    struct docs docs;
    union store *stores;      /* One store per field. */
    struct synonyms synonyms; /* The index's synonym groups. */
    struct text *text;        /* The words of all TEXT fields, or NULL if there are none. */
    bool scans; /* Keys that existed before the index are still being read, from `cursor` on. */
    uint64_t cursor;
    struct restore *restore; /* The state of loading saved posting lists (saved.h), or NULL. */
    /* The share of the build that the restore did before the scan began. */
    double restored_share;
    bool lacks_checkpoint; /* The last checkpoint does not contain this index's posting lists. */
    uint64_t built_docs;   /* Documents indexed by a scan or a restore since the last checkpoint. */
    bool saves_words;      /* The running snapshot has yet to save this index's posting lists. */
    struct emptying *emptying;       /* The state of FT.DROPINDEX with DD (emptying.h), or NULL. */
    uint64_t failures;               /* The number of documents that could not be indexed. */
    struct buf error, error_key;     /* The last indexing error, and the key that caused it. */
    struct failures *field_failures; /* Indexing failures by field, or NULL if there were none. */
    /* The keys that have failed while `scans` is set. The scan does not count them again. */
    struct docs failed;
    /* The keys of large documents that arrive in pieces, and are indexed once they are whole. Those
     * below `next_deferred` were still arriving at the last look. */
    struct docs deferred;
    uint32_t next_deferred;
    uint64_t uses;
    uint64_t indexings,
        indexing_ns;  /* The number of calls of index_change(), and their estimated total time. */
    uint8_t dialects; /* A bit for each dialect that a query has used. */
    uint64_t used_ns; /* For TEMPORARY: when the index was last queried or changed. */
    uint64_t changes; /* Counts the writes to the index's documents. */
    /* Counts the changes that can affect what matches. It begins at an arbitrary number, so that
     * the stamps of an index differ from those of one that it replaces. */
    uint32_t stamp;
    /* Substitute versions of documents (stand_ins.h). NULL until there is one. */
    struct stand_ins *stand_ins;
    /* During index_change(): the record from which fields marked document_spared can be read. */
    const struct record *changing;
    bool hides_failures;  /* While set, invalid values do not count as failures. */
    struct arena scratch; /* Memory for evaluating FILTER. */
    /* Memory for vectors converted from JSON. A search holds two vectors at a time, so the two
     * arenas alternate. */
    struct arena vectors[2];
    uint32_t vectors_made;
    struct reading *readings; /* Running queries. A dropped index is freed after the last. */
    /* The AS_OF view that owns this index (past.h), or NULL for a live index. */
    const struct view *view;
    /* The index is on the engine's list of indexes that may have background work. */
    bool is_busy;
    struct index *next_busy;
    _Atomic bool is_woken; /* Another shard has queued vector graph work for this index. */
    uint32_t abandoned_ticks;
    /* What this index has added to the engine's totals for INFO. */
    uint64_t counted_docs, counted_bytes;
    /* What it takes beside its definition and its fields, and what all three took at first. */
    uint64_t base_bytes, empty_bytes;
    /* The current change comes from a scan or a WAL replay, so it does not wait for vectors to be
     * linked. */
    bool loads;
    bool dropped;
    struct suspension suspension;
    /* It has SKIPINITIALSCAN, but a suspension has made it scan the keys. */
    bool may_have_skipped_keys;
    uint64_t unfreed_bytes; /* What the workspace pays for this dropped index until it is freed. */
    int64_t freeing_bytes;  /* What this dropped index has added to shared->freeing. */
    /* Progress of freeing the index: the stores already freed, and the vectors freed in the next
     * store. */
    uint32_t freed, freed_nodes;
};

/* A document's values, by field of the definition. A missing field has NULL data. */
struct values {
    struct bytes *v;
    uint32_t cap;
    /* Holds values that had to be converted, and so cannot point into the record. */
    struct arena arena;
};
void values_room(struct values *v, uint32_t fields);
void values_free(struct values *v);
/* True if a document with these values would be indexed without a failure. */
bool values_suit(const struct values *v, const struct definition *def);
/* Frees what was read from the last document, if that is much. */
void values_release(struct values *v);
void values_read(struct values *v, const struct definition *def, const struct record *r);
/* Reads only the fields that the command `opener` may change, with document_touched_fields(). */
struct exec;
bool values_read_before(struct values *v, const struct definition *def, const struct record *r,
                        const struct exec *opener);
/* Reads the new values of the fields that are not document_spared in `was`. */
void values_read_touched(struct values *now, const struct values *was, const struct definition *def,
                         const struct record *r);

/* Creates an empty index, which takes ownership of the definition. With an `engine`, each vector
 * field shares one graph with the other shards. Without, it has a private graph. */
struct index *index_new(struct engine_host *host, struct definition *def,
                        struct engine_state *engine);
/* Closes the index's vector graphs. The index accepts no changes afterwards. */
void index_leave_graphs(struct index *ix);
/* True if another shard has left one of the index's shared vector graphs. Vector searches must then
 * scan. */
bool index_is_abandoned(const struct index *ix);
void index_end_reading(struct engine_host *host, struct index *ix, struct reading *r);
/* argv: the name of a group, then words. */
void index_add_synonyms(struct index *ix, const struct bytes *argv, uint32_t argc);
/* Frees a part of an index that no query reads. Returns true if there is more. */
bool index_free_some(struct index *ix);
/* Returns true if the index should contain this key. */
bool index_wants(struct index *ix, uint8_t db, const struct record *r);
/* Updates the index for a key. `was` has the document's former values, if it was indexed, and is
 * modified. If `now` is NULL, the document is removed. */
void index_change(struct index *ix, const struct db_key *key, struct values *was,
                  const struct values *now, int64_t expire_ms);
/* Adds a new document with the write time `written_us`, and indexes all but its TEXT fields.
 * Returns NULL if a value is invalid. */
const struct doc *index_add_without_words(struct index *ix, const struct db_key *key,
                                          const struct values *now, int64_t expire_ms,
                                          int64_t written_us);
/* Replaces the text index by an empty one that is ready for loading, and returns the old one. */
struct text *index_renew_text(struct index *ix);
/* Sets the text index's language to that of a document with these values. */
void index_use_language(struct index *ix, const struct values *v);
/* True if the index lacks documents that search_build() would add. */
static inline bool index_is_building(const struct index *ix)
{
    return ix->scans || ix->next_deferred < ix->deferred.end;
}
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
/* Returns the share of vectors that are not yet linked into the graph, for the field where it is
 * highest. It is 0 unless the backlog slows searches down. */
double index_backlog(const struct index *ix);
/* Returns the document's own score: the value of its SCORE_FIELD, or else the index's SCORE. */
double index_score(const struct index *ix, const struct doc *doc);
/* A vector_source callback that returns a document's vector. `store` is that of a VECTOR field. It
 * waits for the disk if the document is offloaded. */
struct bytes index_vector(void *store, uint32_t first);
struct bytes index_vector_at(const union store *s, uint32_t first, uint32_t which);

/* Reads a location of a document or a query: "longitude,latitude", or the same with a space. */
MUST_CHECK bool read_place(struct bytes text, double *longitude, double *latitude);

#endif
