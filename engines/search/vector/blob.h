/* engines/search/vector/blob.h: vectors as clients send them, and distances computed from them exactly. */
#ifndef MOON_SEARCH_VECTOR_BLOB_H
#define MOON_SEARCH_VECTOR_BLOB_H

#include "engines/search/vector/vector.h"

struct kernels;

/* Runs a statement for each index below `count`, in a form that the compiler vectorizes at -O2. The
 * arrays that it reads and writes must be identical or not overlap. */
#define EACH_LANE(i, count, statement)                                                             \
    do {                                                                                           \
        size_t whole_ = (size_t)(count) & ~(size_t)7;                                              \
        LANES_ARE_APART for (size_t i = 0; i < whole_; i++) statement;                             \
        for (size_t i = whole_; i < (count); i++)                                                  \
            statement;                                                                             \
    } while (0)
#ifdef __clang__
#define LANES_ARE_APART
#else
#define PRAGMA_OF(words) _Pragma(#words)
#define LANES_ARE_APART PRAGMA_OF(GCC ivdep)
#endif

uint32_t blob_item_bytes(enum vector_type type);
/* Reads `dim` numbers into `out`, and gives the vector's length. Returns RC_INVALID if the size is
 * wrong, a number is NaN or infinite, or the length exceeds a float. */
MUST_CHECK enum rc blob_read(enum vector_type type, uint32_t dim, struct bytes blob, double *out,
                             double *norm_out);
/* For the cosine metric, normalizes `x` to length 1. Returns the resulting length of `x`. */
double blob_prepare(enum vector_metric metric, uint32_t dim, double *x, double norm);
/* Subtracts `centre` from `x`, and returns the length of the result. */
double blob_subtract(uint32_t dim, double *x, const float *centre);
/* Returns the exact distance, as defined at vector_hit.distance. `blob` must have the right size;
 * `norm` is that of `query`. */
float blob_distance(const struct kernels *kernels, enum vector_metric metric, enum vector_type type,
                    uint32_t dim, const double *query, double norm, const uint8_t *blob);
/* The reverse of blob_read(): each number becomes the nearest one that the type has. */
void blob_write(enum vector_type type, uint32_t dim, const double *x, uint8_t *out);

#endif
