/* engines/search/text/postings.h: a word's posting list: its documents in ascending order, each
 * with a frequency, fields and positions. A list is only appended to. Deleted documents are removed
 * when the whole list is rewritten. */
#ifndef MOON_SEARCH_POSTINGS_H
#define MOON_SEARCH_POSTINGS_H

#include "engines/search/text/field_bits.h"
#include "shard/base/bytes.h"

#define BLOCK_DOCS 128u

/* The postings of BLOCK_DOCS documents. `data` begins with three columns: document − first,
 * frequency − 1, and field mask − 1. Each column is as narrow as its largest number allows: 0 bytes
 * (all are 0), 1, 2, 4 or 8, or 16 for fields. Each document's positions follow, prefixed by their
 * length. */
struct block {
    uint8_t *data;
    uint32_t first, last; /* The block's first and last document. */
    uint32_t places_len;
    uint8_t doc_bytes, tf_bytes, fields_bytes;
    /* For score bounds (leaf.c): the lowest BM25 cost among the block's documents, given an average
     * document length of `average`. Both are the upper 16 bits of floats. A cost of 0 means
     * unknown. */
    uint16_t cost, average;
};
/* A posting list. The newest documents, fewer than BLOCK_DOCS, are records in `tail`, so that
 * adding one touches a single place in memory. */
struct postings {
    uint8_t *tail;
    uint32_t tail_len, tail_cap;
    uint32_t docs; /* The count includes deleted documents. */
    uint32_t last; /* The last document. */
    struct block *blocks;
    uint32_t blocks_cap;
};

struct posting {
    uint32_t doc, tf;
    field_bits fields;
    struct bytes places;
};
/* Documents must ascend. *bytes, the memory in use, is updated. */
void postings_add(struct postings *p, const struct posting *new, uint64_t *bytes);
/* Like postings_add() for several postings, which must fit into the last block. */
void postings_add_many(struct postings *p, const struct posting *new, uint32_t count,
                       uint64_t *bytes);
void postings_free(struct postings *p, uint64_t *bytes);
struct lap_step;
void postings_compact(struct postings *p, struct lap_step *step);

/* Returns the number of blocks. The tail counts as one. */
static inline uint32_t postings_blocks(const struct postings *p)
{
    return (p->docs + BLOCK_DOCS - 1) / BLOCK_DOCS;
}
uint32_t postings_first(const struct postings *p, uint32_t block);
/* Returns the first block at or after `from` whose last document is not below `doc`, or
 * postings_blocks() if there is none. */
uint32_t postings_seek(const struct postings *p, uint32_t from, uint32_t doc);

/* The decoded documents and frequencies of one block. Fields and positions are decoded separately,
 * on demand. */
struct run {
    uint32_t count;
    uint32_t docs[BLOCK_DOCS], tfs[BLOCK_DOCS];
};
void postings_read(const struct postings *p, uint32_t block, struct run *out);
/* Where the last read of a posting list's tail stopped. A zeroed mark means the start. */
struct tail_mark {
    uint32_t docs, last; /* The mark is valid only while these still match the postings. */
    uint32_t offset, before;
};
/* Reads only the block's documents that are in the window, and in w->among if that is set. Returns
 * the block's first document after the window, or NO_DOC. */
struct doc_window;
uint32_t postings_read_window(const struct postings *p, uint32_t block, const struct doc_window *w,
                              struct tail_mark *mark, struct run *out);
/* Reads everything of a block, and returns how many documents it has. */
uint32_t postings_read_whole(const struct postings *p, uint32_t block, struct posting *out);
/* Reads each document's mask of the first 64 fields, or with `high` of the other fields. */
void postings_read_fields(const struct postings *p, uint32_t block, bool high, uint64_t *out);
/* Sets out[i] to nonzero if the block's i-th document has the word in one of `fields`, and else to
 * 0. */
void postings_read_among(const struct postings *p, uint32_t block, field_bits fields,
                         uint64_t *out);
/* Reads the offset of each document's positions, for postings_places(). */
void postings_read_places(const struct postings *p, uint32_t block, uint32_t *out);
struct bytes postings_places(const struct postings *p, uint32_t block, uint32_t at);
/* Prefetches what postings_read() needs of a block, if the block exists. */
void postings_prefetch(const struct postings *p, uint32_t block);

#endif
