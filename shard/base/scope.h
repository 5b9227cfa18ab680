/* shard/base/scope.h: the prefix that puts a key, channel or index into a workspace: "{32 hex
 * digits}:" (TAGGED) or "32 hex digits:" (SPREAD). The digits are the workspace's id. Eight of them
 * are fixed, so the scope can be recognized from a name alone. */
#ifndef MOON_BASE_SCOPE_H
#define MOON_BASE_SCOPE_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"

#define SCOPE_BYTES_MAX 35u
#define SCOPE_ID_TEXT 36u

struct scope {
    uint8_t len; /* 0 means no workspace. */
    char text[SCOPE_BYTES_MAX];
};
static inline struct bytes scope_bytes(const struct scope *s)
{
    return bytes_view(s->text, s->len);
}
static inline bool scope_is_tagged(struct bytes scope)
{
    return scope.len == SCOPE_BYTES_MAX;
}

/* A prefix has at least 33 bytes, and its id and mode lie within those. */
static inline bool scope_equal(const struct scope *s, struct bytes scope)
{
    return s->len == scope.len && (scope.len == 0 || memcmp(s->text, scope.data, 33) == 0);
}

/* The result is empty if the name is in no workspace. */
struct bytes scope_of(struct bytes name);
struct bytes scope_strip(struct bytes name); /* Returns the name without its workspace prefix. */
struct scope scope_copy(struct bytes name);  /* Returns a copy of scope_of(). */
/* In the next three functions an empty scope means the whole server: it contains every name and
 * adds no prefix. */
bool scope_holds(struct bytes scope, struct bytes name);
struct bytes scope_add(struct bytes scope, struct bytes name, struct arena *arena);
struct bytes scope_remove(struct bytes scope, struct bytes name);

/* ---- ids: UUIDs of version 7 */
struct scope scope_new(bool tagged, int64_t now_ms);
/* Parses a UUID in any case, with or without dashes, and returns false if it is not one. A UUID
 * that is not a workspace's id gives len 0. */
bool scope_from_id(struct bytes id, struct scope *out);
struct bytes scope_id(struct bytes scope, char out[static SCOPE_ID_TEXT]);
int64_t scope_created_ms(struct bytes scope);

#endif
