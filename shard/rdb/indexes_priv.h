/* shard/rdb/indexes_priv.h: the numbers and names in Redis's definitions of indexes, for their reader and their writer. */
#ifndef MOON_RDB_INDEXES_PRIV_H
#define MOON_RDB_INDEXES_PRIV_H

enum { TEXT = 1, NUMERIC = 2, GEO = 4, TAG = 8, VECTOR = 16, GEOSHAPE = 32 };
enum { FLAT, HNSW, TIERED };
enum { /* These are the flags of an index. */
       OFFSETS = 1,
       FIELD_BITS = 2,
       STOP_WORDS = 8,
       FREQUENCIES = 16,
       BYTE_OFFSETS = 64,
       MANY_TEXTS = 0x80,
       SYNONYMS = 0x100,
       HAS_PHONETIC = 0x400,
       HAS_PATHS = 0x4000,
       HAS_VECTORS = 0x8000,
       HAS_SUFFIXES = 0x10000,
       HAS_UNORDERED = 0x20000,
       HAS_SHAPES = 0x40000,
       SKIPS_EMPTY = 0x80000,
};
#define DEFAULT_EF_RUNTIME 10u

/* These tables map Redis's numbers to names. A field option is indexed by its bit number, and some
 * bits have no name. */
extern const char *const index_field_options[10],
    *const index_rule_options[4], *const index_languages[29], *const index_vector_types[6],
                                                                  *const index_metrics[3];
extern const unsigned char index_vector_type_bytes[6];

#endif
