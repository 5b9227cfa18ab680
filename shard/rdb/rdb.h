/* shard/rdb/rdb.h: reads and writes the RDB files of Redis (versions 1 to 15) and Valkey (up to 11,
 * and 80), and DUMP payloads. It converts between their values and key records. It does no I/O: the
 * input comes through in.h. All state belongs to the calling thread. */
#ifndef MOON_RDB_RDB_H
#define MOON_RDB_RDB_H

#include "shard/ds/idtree.h"
#include "shard/rdb/in.h"
#include "shard/types/list.h"
#include "shard/types/timed.h"
#include "shard/types/zset.h"

#define RDB_VERSION_MAX 15u
#define RDB_VERSION_VALKEY 80u
/* Returns the enum rdb_type of a value that begins with this byte. Newer versions keep the types of
 * older ones, so their files are read up to the first RDB_UNKNOWN. */
uint8_t rdb_type_in(uint32_t version, uint8_t byte);
/* Returns the version itself, or for a newer one the newest that Moon knows of the same server. */
static inline uint32_t rdb_known_version(uint32_t version)
{
    return version >= RDB_VERSION_VALKEY ? RDB_VERSION_VALKEY
           : version > RDB_VERSION_MAX   ? RDB_VERSION_MAX
                                         : version;
}

/* ---- Reading a file, entry by entry */

enum rdb_what {
    RDB_BAD,       /* in->rc has the cause. */
    RDB_END,       /* The file ends. If in->sums is set, its checksum was correct. */
    RDB_KEY,       /* f->key and f->db are set. Call rdb_load_value() or rdb_skip_value() next. */
    RDB_FUNCTIONS, /* f->value is the source of a library. */
    RDB_ABOUT,     /* f->key and f->value are an auxiliary field, such as "redis-ver". */
    /* f->value has commands that create Redis's search indexes and dictionaries. Read them with
     * rdb_take_command(). */
    RDB_COMMANDS,
};
struct rdb_file {
    struct rdb_in *in;
    struct bytes key,
        value; /* The key is valid until the next key, and the value until the next read. */
    uint32_t version, db;
    uint64_t key_offset;
    uint8_t type;
    bool is_blessed;
    int64_t expire_ms;         /* -1 if the key does not expire */
    int64_t idle_s, frequency; /* -1 if the file does not record it */
};
/* Returns false if the input is no RDB file. */
MUST_CHECK bool rdb_open(struct rdb_file *f, struct rdb_in *in);
MUST_CHECK enum rdb_what rdb_next(struct rdb_file *f);
/* Skips the value of the key, for callers that pass values on as bytes. A value that depends on
 * other parts of its file is returned as an RDB_HASH in *rewritten_out. Otherwise *rewritten_out is
 * unchanged. */
MUST_CHECK bool rdb_pass_value(struct rdb_file *f, struct bytes *rewritten_out);
/* Removes the first command from the value of RDB_COMMANDS, and stores its arguments in `argv` as
 * an array of struct bytes. Returns their count, or 0 if no command is left. */
uint32_t rdb_take_command(struct bytes *commands, struct buf *argv);

/* ---- values. `type` is the byte before the key. */

/* Loads a value into a record with `key` and expire_ms. *out is NULL for an empty collection, which
 * Redis also skips. On failure in->rc has the cause, which is RC_UNSUPPORTED for a type that Moon
 * lacks. */
MUST_CHECK bool rdb_load_value(struct rdb_in *in, uint8_t type, struct bytes key, int64_t expire_ms,
                               struct record **out);
MUST_CHECK bool rdb_skip_value(struct rdb_in *in, uint8_t type);

struct stream;
/* The stream must be empty. */
MUST_CHECK bool rdb_load_stream(struct rdb_in *in, uint8_t type, struct stream *s);
MUST_CHECK bool rdb_skip_stream(struct rdb_in *in, uint8_t type);
struct rdb_stream_place {
    enum { RDB_AT_NODES, RDB_AT_GROUP, RDB_AT_PENDING, RDB_AT_CONSUMER, RDB_AT_OWNED } part;
    struct idtree_cursor item; /* The next node or pending entry. */
    uint64_t group, consumer;
};
/* Appends the stream from *at on, or from its start unless `begun`, until `out` has `end` bytes.
 * Returns true if more remains. */
MUST_CHECK bool rdb_save_stream(struct buf *out, const struct stream *s,
                                struct rdb_stream_place *at, bool begun, size_t end);

#define RDB_FORM_PLACES 130u /* The position in a nested value has a number for each level. */

/* Whether long strings are compressed. Only the thread that owns the settings changes it. */
extern bool rdb_compression;
extern uint32_t rdb_takes_newer_payloads;    /* The setting rdb-version-check is relaxed. */
extern _Thread_local size_t rdb_plain_below; /* Shorter strings are not compressed, to save time. */
/* Saving values. rdb_type_of() gives the type byte before the key, and rdb_save_value() writes the
 * value after it. */
uint8_t rdb_type_of(const struct record *r);
void rdb_save_value(struct buf *out, const struct record *r);
void rdb_save_without_times(struct buf *out, const struct record *r); /* As RDB_HASH or RDB_SET. */
/* The position in a value that is saved in pieces. The value must not change between the pieces. */
struct rdb_pieces {
    bool begun; /* The caller initializes this to false. */
    union {
        size_t string; /* how many bytes of the string are written */
        struct list_iter list;
        struct set_iter set;
        struct hash_iter hash;
        struct zset_iter zset;
        struct rdb_stream_place stream;
        struct {
            struct bytes rest; /* the unwritten part of the current long string */
            uint32_t texts;    /* how many long strings were started */
            /* The form that writes the value in pieces, or NULL, and its position. */
            const struct rdb_form *form;
            uint64_t places[RDB_FORM_PLACES];
        } module;
    } at;
    int64_t first_ms; /* the earliest expiry time of a field, or -1 if no field expires */
};
/* Other values are written element by element after their header (types/value_walk.h). */
struct value_walk;
void rdb_save_elements_head(struct buf *out, const struct record *r);
void rdb_save_elements(struct buf *out, const struct value_walk *w, void *const *nodes,
                       uint32_t count);
/* Appends the next `bytes` bytes, or a few more. Returns true if more remains. Long strings are not
 * compressed. */
MUST_CHECK bool rdb_save_piece(struct buf *out, const struct record *r, struct rdb_pieces *p,
                               size_t bytes);
/* Returns an upper bound on the size of the saved value. For a module format (form.h) it is only an
 * estimate. */
size_t rdb_value_bytes_max(const struct record *r);
void rdb_add_length(struct buf *out, uint64_t v);
void rdb_add_text(struct buf *out, struct bytes v);

/* ---- payloads of DUMP */
/* Returns false if memory runs out. */
MUST_CHECK bool rdb_try_dump(struct buf *out, const struct record *r);
/* Appends the version and the checksum of the bytes from `from` on. Its inverse, rdb_unseal(),
 * returns false if the payload is damaged or has a newer version. */
void rdb_seal(struct buf *out, size_t from);
/* rdb_add_seal() is like rdb_seal(), for a payload whose CRC-64 is already known. */
#define RDB_SEAL_BYTES 10u
void rdb_add_seal(struct buf *out, uint64_t crc);
MUST_CHECK bool rdb_unseal(struct bytes payload, struct bytes *inside_out);
/* Splits a DUMP payload into its type and value. Returns false if it is damaged or has a newer
 * version. */
MUST_CHECK bool rdb_payload_open(struct bytes payload, uint8_t *type_out, struct bytes *value_out);
/* ---- Writing a file: its header, its keys in any order, and its end */

struct rdb_use { /* A key's idle time and access frequency. Each is -1 if it is not recorded. */
    int64_t idle_s;
    int32_t frequency;
};
/* This auxiliary field holds the tag rules of the node that wrote the file, if it had any. */
#define RDB_TAG_RULES "moon-tag-rules"
#define RDB_BLESSED "moon-blessed" /* This one precedes a key that BLESS protects. */
#define RDB_OURS "moon-dump"       /* Only files that Moon wrote have this auxiliary field. */
/* Writes an auxiliary field. Readers skip names that they do not know. */
void rdb_save_about(struct buf *out, const char *name, struct bytes value);
/* Redis refuses a file with a function library that is not Lua. A JavaScript library therefore goes
 * into an auxiliary field, which Redis ignores and rdb_next() returns as RDB_FUNCTIONS. */
void rdb_save_library(struct buf *out, struct bytes text);
#define RDB_JAVASCRIPT "moon-javascript"
bool rdb_library_is_javascript(struct bytes text);
void rdb_save_head(struct buf *out, const char *redis_version, int64_t now_s);
/* Writes everything that precedes the value. *last_db is the database that this buffer selected
 * last, or -1. */
void rdb_save_key(struct buf *out, int32_t *last_db, uint8_t db, const struct record *r,
                  struct rdb_use use);
void rdb_save_end(struct buf *out, uint64_t crc); /* `crc` is the crc64 of all earlier bytes. */

#endif
