/* cluster/wire.h: converts protobuf messages to and from plain C structs, driven by tables that
 * pair the fields of the two. Only cluster/ knows protobuf-c; other code sees structs. There is
 * no shared state, so any thread may call these functions.
 *
 * The bytes are validated before protobuf-c unpacks them: sizes, nesting depth, repeat counts,
 * value ranges, no unknown field, and no singular field twice. A message therefore means the
 * same to every program of its feature level, and the tables, not the sender, bound the memory
 * that decoding takes. */
#ifndef MOON_CLUSTER_WIRE_H
#define MOON_CLUSTER_WIRE_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"

struct ProtobufCMessageDescriptor;

/* How a field is stored. Each note reads: C type <- protobuf type. */
enum wire_kind {
    WIRE_U8,   /* uint8_t  <- uint32 */
    WIRE_U16,  /* uint16_t <- uint32 */
    WIRE_U32,  /* uint32_t <- uint32 */
    WIRE_U64,  /* uint64_t <- uint64 */
    WIRE_BOOL, /* bool     <- bool */
    /* An array or struct of `size` bytes <- bytes of that length; empty means all zeros. */
    WIRE_FIXED,
    WIRE_BYTES, /* struct bytes <- bytes */
    WIRE_ONE,   /* An embedded struct <- a message; an absent message gives all zeros. */
    WIRE_MANY,  /* a pointer and a uint32_t count <- repeated messages, at most `max` */
};

struct wire_field {
    /* The field's name in the .proto file. A table lists its fields by ascending field number. */
    const char *name;
    enum wire_kind kind;
    uint16_t offset, count_offset;
    uint32_t size, max;
    const struct wire_type *sub;
};

struct wire_type {
    const struct ProtobufCMessageDescriptor *descriptor;
    const struct wire_field *fields;
    uint32_t fields_count, struct_bytes;
};

/* An arena for decoded data, which is freed all at once. Small messages fit in `first` and need
 * no allocation. */
struct wire_block;
struct wire_pool {
    struct wire_block *blocks;
    uint8_t *next, *end;
    bool failed; /* An allocation has failed. */
    _Alignas(16) uint8_t first[2048];
};
/* The pool points into itself, so it must not be moved afterwards. */
void wire_pool_init(struct wire_pool *p);
void wire_pool_free(struct wire_pool *p);
/* Returns uninitialised memory aligned to 16 bytes, or NULL if out of memory. */
MUST_CHECK void *wire_pool_alloc(struct wire_pool *p, size_t bytes);

/* Decodes `in` into `out`, which has type->struct_bytes. Pointers in `out` are valid as long as
 * the pool. Returns RC_INVALID for a malformed message, with a static text in *why_out, or
 * RC_NOMEM. */
MUST_CHECK enum rc wire_decode(const struct wire_type *type, struct bytes in,
                               struct wire_pool *pool, void *out, const char **why_out);
/* Appends the canonical encoding of the struct `in`. On RC_NOMEM nothing was appended. */
MUST_CHECK enum rc wire_encode(const struct wire_type *type, const void *in, struct buf *out);

/* For tests: checks a table against its protobuf descriptor. Returns NULL if they match,
 * otherwise the name of the first field that differs. */
const char *wire_type_check(const struct wire_type *type);

#endif
