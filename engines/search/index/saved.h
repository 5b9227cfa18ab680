/* engines/search/index/saved.h: saving an index's terms and posting lists ("saved words") in
 * checkpoints, dumps and full syncs (engines/search/text/FORMAT.md).
 *
 * What one shard has saved of one index is a segment, which is split into pieces of one WAL record
 * each. saving.c writes the pieces, segments.c collects them, and restore.c fills an index from
 * them. All functions run on the thread that holds the shard, unless they say otherwise. */
#ifndef MOON_SEARCH_INDEX_SAVED_H
#define MOON_SEARCH_INDEX_SAVED_H

#include "engines/search/index/index.h"
#include "engines/search/text/saved.h"
#include "shard/engine.h"

struct shard;

#define WORDS_VERSION 1

enum { WORDS_ARG_NUMBER, WORDS_ARG_INDEX, WORDS_ARG_HEAD, WORDS_ARG_BODY, WORDS_ARGS };
enum piece_kind { PIECE_TERMS, PIECE_DOCS, PIECE_LAST_DOCS };

struct __attribute__((packed)) piece_head {
    uint8_t version, kind;
    uint16_t shard, shards; /* The shard that wrote the piece, and how many shards its node had. */
    uint32_t number;        /* The piece's position in its segment, from 0. */
    uint64_t segment;       /* An arbitrary id of the segment. */
    uint64_t signature;     /* The writer's text_signature(). */
    uint64_t catalog;       /* The writer's catalog change number. */
    uint32_t crc;           /* The checksum of the fields above and of the body. */
};
uint32_t piece_crc(const struct piece_head *head, struct bytes body);

/* ---- saving.c */

struct words_saving {
    struct index *ix; /* NULL between two indexes. */
    struct text_saving terms;
    struct piece_head head;
    uint16_t slot;
    uint32_t next_doc;
};
void words_freeze(struct engine_state *e, bool on);
/* Writes at most one piece. Returns false when all have been written. */
bool words_save(struct engine_state *e, engine_put *put, void *to);
/* Call this when an index has been built. It requests a checkpoint if a restart would repeat much
 * of that work. */
void words_note_built(struct index *ix);
void words_stop_saving(struct engine_state *e);
/* A hash of all values that decide a document's postings. */
uint64_t words_fingerprint(const struct definition *def, const struct values *v);

/* ---- segments.c */

struct piece {
    struct piece *next;
    struct buf bytes;
};
struct pieces {
    struct piece *first, *last;
};
struct piece *pieces_add(struct pieces *list);
void pieces_drop_first(struct pieces *list);

struct segment {
    struct segment *older, *newer;
    const void *node;
    uint64_t serial;
    uint8_t db;
    struct buf index;
    struct piece_head head; /* The header of the latest piece. */
    bool is_damaged;
    struct pieces terms, docs;
    uint64_t bytes;
    /* One bit per shard. `readers`: the shard may still need the segment. `unseen`: the shard has
     * not seen it yet. */
    _Atomic uint64_t readers;
    uint64_t unseen;
};
/* Adds the piece in a WAL record to its segment. */
void segments_apply(struct engine_state *e, const struct engine_record *u);
enum notice {
    NOTICE_EARLY,
    NOTICE_IN_CHANGE, /* A key's change is being reported, so no index may scan the keys now. */
    NOTICE_LAST,      /* No more segments will come. */
};
/* Gives the segments that have arrived to their indexes. */
void segments_notice(struct engine_state *e, enum notice when);
/* Returns true if the segment has all its pieces. It is immutable from then on. */
bool segment_is_whole(const struct segment *g);
/* Returns true if no other shard still reads the segment, so that its pieces may be freed. */
bool segment_is_mine(const struct segment *g, const struct shard *s);
/* Declares that the shard is done with the segment. Returns true if it must be called again, to
 * free more of the segment. */
bool segment_release(struct segment *g, const struct shard *s);

/* ---- restore.c */

struct saved_doc {
    uint64_t fingerprint;
    uint32_t number;
    int64_t written_us;
    struct text_length length;
};

/* Decodes the next document of a piece. Its number must be at least *behind, which is then set to
 * that number + 1. Returns false if the bytes are damaged. */
MUST_CHECK bool saved_doc_take(struct bytes *from, uint64_t *behind, struct saved_doc *doc,
                               struct bytes *key);

/* Gives a saved segment to the index. Until the node has loaded, the index then only records the
 * names of arriving keys, without indexing them. With `may_scan` it may scan the keys at once. */
void restore_add(struct index *ix, struct segment *g, bool may_scan);
/* `ix` replaces `old`, and takes over its restore if that is still waiting for the load to end. */
void restore_inherit(struct index *ix, struct index *old);
bool restore_waits(const struct index *ix);
/* True while a restore keeps the index from indexing keys. The key is then recorded, and indexed
 * afterwards. */
bool restore_defers(struct index *ix, const struct db_key *key);
/* Continues the restore until the deadline `until`. Returns true when it has ended and ix->restore
 * is freed. */
bool restore_work(struct index *ix, uint64_t until);
double restore_progress(const struct index *ix);
/* Frees a part of ix->restore. Returns true if there is more. */
bool restore_free_some(struct index *ix);

#endif
