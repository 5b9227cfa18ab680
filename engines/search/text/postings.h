/* engines/search/text/postings.h: the documents that have one word, in ascending order: how often,
 * in which fields, and at which positions. A list is only appended to. Deleted documents leave it
 * when it is rewritten as a whole. */
#ifndef MOON_SEARCH_POSTINGS_H
#define MOON_SEARCH_POSTINGS_H

#include "engines/search/text/field_bits.h"
#include "shard/base/bytes.h"

#define BLOCK_DOCS 128u

/* BLOCK_DOCS documents. `data`: three columns of numbers (document − first, frequency − 1, fields − 1), each as narrow as its
 * widest number allows: 0 (all are 0), 1, 2, 4 or 8 bytes (16 for fields); behind them the places of each document, their length in front. */
struct block {
    uint8_t *data;
    uint32_t first, last; /* Its first and last document. */
    uint32_t places_len;
    uint8_t doc_bytes, tf_bytes, fields_bytes;
    /* For bounds of scores (part.c): the least BM25 cost of its documents if they had `average`
     * words on average. Both are the upper halves of floats. A cost of 0 says nothing. */
    uint16_t cost, average;
};
/* The last up to BLOCK_DOCS − 1 documents are records in `tail`, so that adding one touches one place in memory. */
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
/* The same for several, which must fit into the last block. */
void postings_add_many(struct postings *p, const struct posting *new, uint32_t count,
                       uint64_t *bytes);
void postings_free(struct postings *p, uint64_t *bytes);

/* Full blocks, and the tail as one more. */
static inline uint32_t postings_blocks(const struct postings *p)
{
    return (p->docs + BLOCK_DOCS - 1) / BLOCK_DOCS;
}
uint32_t postings_first(const struct postings *p, uint32_t block);
/* Returns the first block at or after `from` whose last document is not below `doc`, or
 * postings_blocks() if there is none. */
uint32_t postings_seek(const struct postings *p, uint32_t from, uint32_t doc);

/* Room for one block as it is read. Fields and places are read where they are asked for. */
struct run {
    uint32_t count;
    uint32_t docs[BLOCK_DOCS], tfs[BLOCK_DOCS];
};
void postings_read(const struct postings *p, uint32_t block, struct run *out);
/* Where the last read of a tail has stopped. All zeros is its start. */
struct tail_mark {
    uint32_t docs, last; /* The mark is valid only while these still match the postings. */
    uint32_t offset, before;
};
/* Reads only those of the block's documents that are in the window, and in w->among if that is set.
 * Returns the block's first document after the window, or NO_DOC. */
struct doc_window;
uint32_t postings_read_window(const struct postings *p, uint32_t block, const struct doc_window *w,
                              struct tail_mark *mark, struct run *out);
/* Reads everything of a block, and returns how many documents it has. */
uint32_t postings_read_whole(const struct postings *p, uint32_t block, struct posting *out);
/* Reads the bits of the first 64 fields, or with `high` those of the others. */
void postings_read_fields(const struct postings *p, uint32_t block, bool high, uint64_t *out);
/* Sets a number for each document, which is 0 unless it has the word in one of the fields. */
void postings_read_among(const struct postings *p, uint32_t block, field_bits fields,
                         uint64_t *out);
/* Where the places of each document begin, for postings_places(). */
void postings_read_places(const struct postings *p, uint32_t block, uint32_t *out);
struct bytes postings_places(const struct postings *p, uint32_t block, uint32_t at);
/* Starts loading what postings_read() needs of a block, if there is one. */
void postings_prefetch(const struct postings *p, uint32_t block);

#endif
