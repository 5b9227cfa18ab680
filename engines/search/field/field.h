/* engines/search/field/field.h: the per-shard stores for one field of an index: tags, numbers,
 * geographic points, shapes or sparse vectors. */
#ifndef MOON_SEARCH_FIELD_H
#define MOON_SEARCH_FIELD_H

#include "engines/search/window.h"
#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* The *_compact() functions do one step of compaction (lap.h), and the *_move() functions move the blocks
 * of one document. Both may run while queries are paused. */
struct lap;

/* ---- tags */

struct buf;
struct tags_opts {
    char separator;
    /* Folds a tag's case. NULL makes tags case-sensitive. */
    void (*fold)(struct bytes raw, struct buf *out);
    bool keeps_empty; /* An empty value is a tag too. */
};
struct tags;
struct tags *tags_new(const struct tags_opts *opts);
/* Returns true to be called again. */
bool tags_free_some(struct tags *t);
/* Indexes a document. `value` is the field's whole value, which may hold several tags. */
void tags_put(struct tags *t, uint32_t doc, struct bytes value);
/* Removes a document from the tags in `was`. If the document has several values in this field, the
 * caller must remove all of them together. */
void tags_remove(struct tags *t, uint32_t doc, struct bytes was);
/* Takes the next tag from the front of a field's value. Returns false if there is none. */
bool tags_split(struct bytes *rest, char separator, struct bytes *tag);
enum tags_how { TAGS_EXACT, TAGS_PREFIX, TAGS_SUFFIX, TAGS_INFIX, TAGS_WILDCARD };
/* Returns a query node that matches a tag or a tag pattern. Tags may be added and removed while the
 * node exists. */
struct leaf *tags_leaf(struct tags *t, enum tags_how how, struct bytes tag);
/* Visits the tags from `from` on in the order of their bytes, until `each` returns false. */
void tags_each(const struct tags *t, struct bytes from, bool (*each)(void *ctx, struct bytes tag),
               void *ctx);
uint64_t tags_count(const struct tags *t);
uint64_t tags_name_bytes(const struct tags *t); /* The total length of all tag names. */
bool tags_compact(struct tags *t, struct lap *lap);
uint64_t tags_bytes(const struct tags *t);

/* ---- labels: the whole value of a field, one for each document */

struct labels;
struct labels *labels_new(void);
/* Returns true to be called again. */
bool labels_free_some(struct labels *l);
/* The document must have no label yet. */
void labels_put(struct labels *l, uint32_t doc, struct bytes value);
void labels_remove(struct labels *l, uint32_t doc);
/* Returns the document's label. Its data is NULL if there is none. */
struct bytes labels_get(const struct labels *l, uint32_t doc);
bool labels_compact_texts(struct labels *l, struct lap *lap);
void labels_move(struct labels *l, uint32_t doc);
uint64_t labels_bytes(const struct labels *l);

/* ---- Numbers. A document may have several: a range query matches any of them, and everything else
 * uses the first. */

struct numbers;
struct numbers *numbers_new(void);
void numbers_free(struct numbers *n);
void numbers_put(struct numbers *n, uint32_t doc, double value); /* The value must not be NaN. */
/* Adds another number to a document. */
void numbers_add(struct numbers *n, uint32_t doc, double value);
void numbers_remove(struct numbers *n, uint32_t doc);
/* Returns NaN if the document has none. */
double numbers_get(const struct numbers *n, uint32_t doc);
struct range {
    double min, max;
    bool above_min, below_max; /* The bound itself is excluded. */
};
struct leaf *numbers_leaf(struct numbers *n, const struct range *r);
/* Describes a SORTBY with a LIMIT: only the first `keep` documents, ordered by this field's value,
 * are wanted. */
struct numbers_wanted {
    bool descending;
    uint32_t keep;
    double bar; /* The cutoff: values that sort after it cannot be wanted. NaN means no cutoff. */
};
/* Clears the bits of a window's documents that cannot be among the wanted ones. */
void numbers_narrow(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                    uint64_t *bits);
/* Sets the bits of a window's documents whose values are within wanted->bar, and clears the others.
 * The bar must not be NaN. */
void numbers_up_to_bar(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                       uint64_t *bits);
void numbers_move(struct numbers *n, uint32_t doc);
uint64_t numbers_bytes(const struct numbers *n);

/* ---- Geographic points. */

struct places;
struct places *places_new(void);
void places_free(struct places *p);
void places_put(struct places *p, uint32_t doc, double longitude, double latitude);
void places_add(struct places *p, uint32_t doc, double longitude,
                double latitude); /* Adds another position to a document. */
void places_remove(struct places *p, uint32_t doc);
struct leaf *places_leaf(struct places *p, double longitude, double latitude, double radius_m);
void places_move(struct places *p, uint32_t doc);
uint64_t places_bytes(const struct places *p);

/* ---- shapes: one for each document, a POINT or a POLYGON in Well-Known Text */

enum shape_relation { SHAPE_WITHIN, SHAPE_CONTAINS, SHAPE_INTERSECTS, SHAPE_DISJOINT };
struct shapes;
/* On a sphere points are a longitude and a latitude, and edges are parts of great circles. */
struct shapes *shapes_new(bool spherical);
bool shapes_free_some(struct shapes *s); /* Returns true to be called again. */
/* Adds the shape of a document that has none yet. Returns an error message if the WKT is invalid,
 * or else NULL. */
const char *shapes_put(struct shapes *s, uint32_t doc, struct bytes wkt);
void shapes_remove(struct shapes *s, uint32_t doc);
/* Returns a query node for the documents whose shape has that relation to `wkt`, or NULL with
 * *error_out set. */
/* The node sets *too_costly if a window takes too much work. The query must then fail. */
struct leaf *shapes_leaf(struct shapes *s, enum shape_relation relation, struct bytes wkt,
                         bool *too_costly, const char **error_out);
void shapes_move(struct shapes *s, uint32_t doc);
uint64_t shapes_bytes(const struct shapes *s);

/* ---- sparse vectors: blobs of pairs, a dimension (u32) and its weight (f32), little-endian */

#define SPARSE_PAIRS_MAX 32768u
struct sparse;
/* A `dim` of 0 allows any dimension. The other functions take only valid blobs. */
bool sparse_is_valid(struct bytes blob, uint32_t dim);
struct sparse *sparse_new(void);
bool sparse_free_some(struct sparse *s); /* Returns true to be called again. */
void sparse_put(struct sparse *s, uint32_t doc, struct bytes blob);
void sparse_remove(struct sparse *s, uint32_t doc, struct bytes was);
/* Sets the bits of the window's documents that share a dimension with the query, and stores their
 * dot products in w->scores, which must be 0 on entry. Unless `bar` is NaN, documents that score no
 * more than `bar` may be left out. */
void sparse_look(const struct sparse *s, struct bytes query, double bar, struct doc_window *w);
bool sparse_compact(struct sparse *s, struct lap *lap);
uint64_t sparse_bytes(const struct sparse *s);

#endif
