/* engines/search/query/query_text.h: the characters, escapes and attribute names of the query language. */
#ifndef MOON_SEARCH_QUERY_QUERY_TEXT_H
#define MOON_SEARCH_QUERY_QUERY_TEXT_H

#include <string.h>

#include "engines/search/query/query.h"

static inline bool is_word(uint8_t c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' ||
           c >= 0x80;
}

static inline bool is_idle_mark(uint8_t c)
{
    return c != 0 && strchr("!#&'+,./<=>?^`", c) != NULL;
}

/* In quotes and parameters, a backslash before a letter or a digit is part of the tag. */
static inline void add_unescaped(struct buf *tag, struct bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t next = i + 1 < text.len ? text.data[i + 1] : 'a';
        i += text.data[i] == '\\' && (!is_word(next) || next == '_' || next >= 0x80);
        buf_add_byte(tag, text.data[i]);
    }
}

static inline bool is_ef(struct bytes name)
{
    return bytes_is(name, "EF_RUNTIME") || bytes_is(name, "SEARCH_WINDOW_SIZE");
}

/* True for attributes that tune the vector search strategy. Moon ignores them, and chooses the
 * strategy from the filter. */
static inline bool is_hint(struct bytes name)
{
    return bytes_is(name, "HYBRID_POLICY") || bytes_is(name, "BATCH_SIZE") ||
           bytes_is(name, "SHARD_K_RATIO") || bytes_is(name, "USE_SEARCH_HISTORY") ||
           bytes_is(name, "SEARCH_BUFFER_CAPACITY");
}

#endif
