/* engines/search/args.h: helpers that consume a command's arguments one by one. */
#ifndef MOON_SEARCH_ARGS_H
#define MOON_SEARCH_ARGS_H

#include "shard/base/attr.h"
#include "shard/base/num.h"

struct args {
    const struct bytes *v;
    uint32_t count, at;
};

static inline bool args_left(const struct args *a)
{
    return a->at < a->count;
}
/* An argument is tried against dozens of words. Inlined, most of them fail by a constant length. */
HOT_INLINE bool args_next_is(const struct args *a, const char *word)
{
    return args_left(a) && a->v[a->at].len == strlen(word) && bytes_is(a->v[a->at], word);
}
/* Consumes the next argument if it is this word, in any case. */
HOT_INLINE bool args_word(struct args *a, const char *word)
{
    bool is = args_next_is(a, word);
    a->at += is;
    return is;
}
static inline bool args_any_word(struct args *a, const char *const *words, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (args_word(a, words[i])) return true;
    return false;
}

MUST_CHECK static inline bool args_take(struct args *a, struct bytes *out)
{
    if (!args_left(a)) return false;
    *out = a->v[a->at++];
    return true;
}
/* Consumes the name of a field, with or without its @. */
MUST_CHECK static inline bool args_field(struct args *a, struct bytes *out)
{
    if (!args_take(a, out)) return false;
    if (out->len > 1 && out->data[0] == '@') *out = bytes_view(out->data + 1, out->len - 1);
    return true;
}
MUST_CHECK static inline bool args_u32(struct args *a, uint32_t max, uint32_t *out)
{
    uint64_t n;
    if (!args_left(a) || !num_parse_u64(a->v[a->at], &n) || n > max) return false;
    a->at++;
    *out = (uint32_t)n;
    return true;
}
MUST_CHECK static inline bool args_double(struct args *a, double *out)
{
    if (!args_left(a) || !num_parse_double(a->v[a->at], out)) return false;
    a->at++;
    return true;
}
/* Reads a count, and that many arguments after it. */
MUST_CHECK static inline bool args_list(struct args *a, struct args *out)
{
    uint32_t n;
    uint32_t was = a->at;
    if (!args_u32(a, UINT32_MAX, &n) || n > a->count - a->at) {
        a->at = was;
        return false;
    }
    *out = (struct args){.v = a->v + a->at, .count = n};
    a->at += n;
    return true;
}

#endif
