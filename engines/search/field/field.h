/* engines/search/field/field.h: tags, numbers, places or sparse vectors of one field of an index in one shard. */
#ifndef MOON_SEARCH_FIELD_H
#define MOON_SEARCH_FIELD_H

#include "engines/search/window.h"
#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* ---- tags */

struct buf;
struct tags_opts {
    char separator;
    void (*fold)(struct bytes raw, struct buf *out); /* NULL: case counts */
    bool keeps_empty;                                /* an empty value is a tag, too */
};
struct tags;
struct tags *tags_new(const struct tags_opts *opts);
bool tags_free_some(struct tags *t);                             /* true: call again */
void tags_put(struct tags *t, uint32_t doc, struct bytes value); /* the whole field: several tags */
/* If a document has several values, all of them are removed, one after the other. */
void tags_remove(struct tags *t, uint32_t doc, struct bytes was);
/* Takes the next tag off the front of a field's value. False: there is none. */
bool tags_split(struct bytes *rest, char separator, struct bytes *tag);
enum tags_how { TAGS_EXACT, TAGS_PREFIX, TAGS_SUFFIX, TAGS_INFIX, TAGS_WILDCARD };
/* Tags may come and go while it is there. */
struct part *tags_part(struct tags *t, enum tags_how how, struct bytes tag);
/* Visits the tags from `from` on in the order of their bytes, until `each` returns false. */
void tags_each(const struct tags *t, struct bytes from, bool (*each)(void *ctx, struct bytes tag),
               void *ctx);
uint64_t tags_count(const struct tags *t);
uint64_t tags_name_bytes(const struct tags *t); /* The sum of their lengths. */
uint64_t tags_bytes(const struct tags *t);

/* ---- labels: the whole value of a field, one for each document */

struct labels;
struct labels *labels_new(void);
bool labels_free_some(struct labels *l);                             /* true: call again */
void labels_put(struct labels *l, uint32_t doc, struct bytes value); /* it has none so far */
void labels_remove(struct labels *l, uint32_t doc);
struct bytes labels_get(const struct labels *l, uint32_t doc); /* data NULL: none */
uint64_t labels_bytes(const struct labels *l);

/* ---- numbers. Ranges find a document by any of its numbers; all else knows its first. */

struct numbers;
struct numbers *numbers_new(void);
void numbers_free(struct numbers *n);
void numbers_put(struct numbers *n, uint32_t doc, double value); /* not NaN */
void numbers_add(struct numbers *n, uint32_t doc, double value); /* a further one */
void numbers_remove(struct numbers *n, uint32_t doc);
double numbers_get(const struct numbers *n, uint32_t doc); /* NaN: none */
struct range {
    double min, max;
    bool above_min, below_max; /* the bound itself is not in it */
};
struct part *numbers_part(struct numbers *n, const struct range *r);
/* The first `keep` documents in the order of their numbers are looked for. */
struct numbers_wanted {
    bool descending;
    uint32_t keep;
    double bar; /* only numbers that come before it, or are it, can be among them; NaN: any */
};
/* Clears bits of documents of a window that are not among them. */
void numbers_narrow(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                    uint64_t *bits);
/* Sets the bits of a window's documents that pass the bar, which is not NaN, and clears the others. */
void numbers_up_to_bar(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                       uint64_t *bits);
uint64_t numbers_bytes(const struct numbers *n);

/* ---- places */

struct places;
struct places *places_new(void);
void places_free(struct places *p);
void places_put(struct places *p, uint32_t doc, double longitude, double latitude);
void places_add(struct places *p, uint32_t doc, double longitude,
                double latitude); /* a further one */
void places_remove(struct places *p, uint32_t doc);
struct part *places_part(struct places *p, double longitude, double latitude, double radius_m);
uint64_t places_bytes(const struct places *p);

/* ---- shapes: one for each document, a POINT or a POLYGON in Well-Known Text */

enum shape_relation { SHAPE_WITHIN, SHAPE_CONTAINS, SHAPE_INTERSECTS, SHAPE_DISJOINT };
struct shapes;
/* On a sphere points are a longitude and a latitude, and edges are parts of great circles. */
struct shapes *shapes_new(bool spherical);
bool shapes_free_some(struct shapes *s); /* true: call again */
/* Returns what is wrong with the text, or NULL. The document has no shape so far. */
const char *shapes_put(struct shapes *s, uint32_t doc, struct bytes wkt);
void shapes_remove(struct shapes *s, uint32_t doc);
/* The documents whose shape has that relation to this one. NULL: *error_out. */
/* It sets *too_costly when it gives up on a window; then the query has to fail. */
struct part *shapes_part(struct shapes *s, enum shape_relation relation, struct bytes wkt,
                         bool *too_costly, const char **error_out);
uint64_t shapes_bytes(const struct shapes *s);

/* ---- sparse vectors: blobs of pairs, a dimension (u32) and its weight (f32), little-endian */

#define SPARSE_PAIRS_MAX 32768u
struct sparse;
/* dim 0: any dimension. The other functions take valid blobs only. */
bool sparse_is_valid(struct bytes blob, uint32_t dim);
struct sparse *sparse_new(void);
bool sparse_free_some(struct sparse *s); /* true: call again */
void sparse_put(struct sparse *s, uint32_t doc, struct bytes blob);
void sparse_remove(struct sparse *s, uint32_t doc, struct bytes was);
/* Sets the bits of those that share a dimension with the query, and gives them their dot products as scores,
 * which are 0 before. It may leave out those that score no more than `bar`, unless that is NaN. */
void sparse_look(const struct sparse *s, struct bytes query, double bar, struct doc_window *w);
uint64_t sparse_bytes(const struct sparse *s);

#endif
