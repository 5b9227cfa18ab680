/* shard/rdb/rdb.h: files of Redis (RDB, versions 1 to 15) and Valkey (to 11, and 80) and the payloads of DUMP: keys one after the other, and
 * their values into and out of records. No I/O: bytes come by in.h. Owned by the thread that calls. */
#ifndef MOON_RDB_RDB_H
#define MOON_RDB_RDB_H

#include "shard/ds/idtree.h"
#include "shard/rdb/in.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/zset.h"

#define RDB_VERSION_MAX 15u
#define RDB_VERSION_VALKEY 80u
/* Of this version a value's first byte means the type *type. False: the version is none that is known. */
MUST_CHECK bool rdb_know_version(uint32_t version, uint8_t *type);

/* ---- a file: what stands in it, one thing after the other */

enum rdb_what {
    RDB_BAD,       /* in->rc says why */
    RDB_END,       /* the checksum was right, if in->sums */
    RDB_KEY,       /* f->key, f->db …: now rdb_load_value() or rdb_skip_value() */
    RDB_FUNCTIONS, /* f->value: the source of a library */
    RDB_ABOUT,     /* f->key and f->value: something about the file ("redis-ver") */
    RDB_COMMANDS, /* f->value: the commands that make Redis's search indexes and dictionaries, for rdb_take_command() */
};
struct rdb_file {
    struct rdb_in *in;
    struct bytes key,
        value; /* borrowed: the key until the next one, the value until more is taken */
    uint32_t version, db;
    uint64_t key_offset;
    uint8_t type;
    int64_t expire_ms;         /* -1: never */
    int64_t idle_s, frequency; /* -1: not said */
};
/* False: no such file, or one of a newer version. */
MUST_CHECK bool rdb_open(struct rdb_file *f, struct rdb_in *in);
MUST_CHECK enum rdb_what rdb_next(struct rdb_file *f);
/* For who passes values on as bytes. Skips the value of the key. If it cannot stand without its file, this returns it as
 * an RDB_HASH in *rewritten_out, and else leaves that alone. */
MUST_CHECK bool rdb_pass_value(struct rdb_file *f, struct bytes *rewritten_out);
/* Takes one off the value of RDB_COMMANDS: `argv` then holds its words as struct bytes. Returns their count; 0: there is no more. */
uint32_t rdb_take_command(struct bytes *commands, struct buf *argv);

/* ---- values. `type` is the byte before the key. */

/* The record gets key and expire_ms. NULL: a collection without elements, which Redis leaves out, too. False: in->rc says
 * why; RC_UNSUPPORTED: of a kind that is not there. */
MUST_CHECK bool rdb_load_value(struct rdb_in *in, uint8_t type, struct bytes key, int64_t expire_ms,
                               struct record **out);
MUST_CHECK bool rdb_skip_value(struct rdb_in *in, uint8_t type);

struct stream;
MUST_CHECK bool rdb_load_stream(struct rdb_in *in, uint8_t type, struct stream *s); /* s is empty */
MUST_CHECK bool rdb_skip_stream(struct rdb_in *in, uint8_t type);
/* From *at on (!begun: all of it), until out has `end` bytes. True: that was not all. */
MUST_CHECK bool rdb_save_stream(struct buf *out, const struct stream *s, struct idtree_cursor *at,
                                bool begun, size_t end);

/* The other way: what stands before the key, and what follows it. */
extern bool rdb_compression; /* of long texts; changed only by the owner of the settings */
extern _Thread_local size_t rdb_plain_below; /* shorter texts are not packed, to save time */
uint8_t rdb_type_of(const struct record *r);
void rdb_save_value(struct buf *out, const struct record *r);
/* The same in pieces, for a value that does not change between them. */
struct rdb_pieces {
    bool begun; /* false at first */
    union {
        size_t string; /* bytes that are written */
        struct list_iter list;
        struct set_iter set;
        struct hash_iter hash;
        struct zset_iter zset;
        struct idtree_cursor stream;
        struct {
            struct bytes rest; /* of the long text that is being written */
            uint32_t texts;    /* long texts that were begun */
        } module;
    } at;
    int64_t first_ms; /* the earliest time of a field; -1: none has one */
};
/* Or element by element (types/value_walk.h), behind their head. */
struct value_walk;
void rdb_save_elements_head(struct buf *out, const struct record *r);
void rdb_save_elements(struct buf *out, const struct value_walk *w, void *const *nodes,
                       uint32_t count);
/* Appends the next `bytes` or a little more. True: that was not all. Long strings are not packed. */
MUST_CHECK bool rdb_save_piece(struct buf *out, const struct record *r, struct rdb_pieces *p,
                               size_t bytes);
/* Never less than that appends, but only an estimate for a form of form.h. */
size_t rdb_value_bytes_max(const struct record *r);
void rdb_add_length(struct buf *out, uint64_t v);
void rdb_add_text(struct buf *out, struct bytes v);

/* ---- payloads of DUMP */
MUST_CHECK bool rdb_try_dump(struct buf *out, const struct record *r); /* false: no memory */
/* Appends version and checksum of what was written from `from` on; and the other way. False: damaged, or of a newer
 * version. */
void rdb_seal(struct buf *out, size_t from);
/* The same for a payload whose CRC-64 so far is known. */
#define RDB_SEAL_BYTES 10u
void rdb_add_seal(struct buf *out, uint64_t crc);
MUST_CHECK bool rdb_unseal(struct bytes payload, struct bytes *inside_out);
/* A type and a value, to be loaded. False: damaged, or of a newer version. */
MUST_CHECK bool rdb_payload_open(struct bytes payload, uint8_t *type_out, struct bytes *value_out);
/* ---- writing a file: its head, keys in any order, its end */

struct rdb_use { /* -1: not said */
    int64_t idle_s;
    int32_t frequency;
};
#define RDB_TAG_RULES "moon-tag-rules" /* those of the node that has written it, if it had any */
#define RDB_OURS "moon-dump" /* stands in the heads of those written here, and in no other */
/* Something about the file; readers pass over names that they do not know. */
void rdb_save_about(struct buf *out, const char *name, struct bytes value);
/* Redis refuses a file with a function library that is not Lua. One of JavaScript therefore goes into an auxiliary field, which
 * Redis ignores and rdb_next() returns as RDB_FUNCTIONS. */
void rdb_save_library(struct buf *out, struct bytes text);
#define RDB_JAVASCRIPT "moon-javascript"
bool rdb_library_is_javascript(struct bytes text);
void rdb_save_head(struct buf *out, const char *redis_version, int64_t now_s);
/* What stands before the value. *last_db: the database named last in these bytes; -1: none. */
void rdb_save_key(struct buf *out, int32_t *last_db, uint8_t db, const struct record *r,
                  struct rdb_use use);
void rdb_save_end(struct buf *out, uint64_t crc); /* crc64 of all before */

#endif
