/* shard/base/ancestry.c: histories of eras (see ancestry.h). */
#include "shard/base/ancestry.h"

#include <inttypes.h>

#include "shard/base/num.h"

void ancestry_advance(struct ancestry *a, struct ancestry_mark to)
{
    if (to.era != ancestry_head(a).era) {
        if (a->count == ANCESTRY_ERAS_MAX) {
            a->count /= 2;
            memcpy(a->eras, a->eras + a->count, a->count * sizeof *a->eras);
        }
        a->eras[a->count++] = (struct ancestry_mark){to.era, a->position};
    }
    if (to.position > a->position) a->position = to.position;
}

struct ancestry_mark ancestry_head(const struct ancestry *a)
{
    return (struct ancestry_mark){a->count > 0 ? a->eras[a->count - 1].era : 0, a->position};
}

enum ancestry_answer ancestry_contains(const struct ancestry *a, struct ancestry_mark seen)
{
    if (seen.era == 0 || a->count == 0) return ANCESTRY_UNKNOWN;
    uint64_t end = a->position;
    for (uint32_t i = a->count; i-- > 0; end = a->eras[i].position)
        if (a->eras[i].era == seen.era) return seen.position <= end ? ANCESTRY_YES : ANCESTRY_NO;
    return seen.position <= end ? ANCESTRY_UNKNOWN : ANCESTRY_NO;
}

/* ---- As text */

/* Returns the text before the separator, and leaves what follows it in *rest. */
static struct bytes cut(struct bytes *rest, char separator)
{
    const uint8_t *at = rest->len > 0 ? memchr(rest->data, separator, rest->len) : NULL;
    struct bytes first = at != NULL ? bytes_view(rest->data, (size_t)(at - rest->data)) : *rest;
    *rest = at != NULL ? bytes_view(at + 1, rest->len - first.len - 1) : BYTES_LIT("");
    return first;
}

void ancestry_format_mark(struct ancestry_mark m, struct buf *out)
{
    buf_addf(out, "%" PRIu64 "-%" PRIu64, m.era, m.position);
}

struct ancestry_mark ancestry_parse_mark(struct bytes text)
{
    struct ancestry_mark m;
    bool ok = num_parse_u64(cut(&text, '-'), &m.era) && num_parse_u64(text, &m.position);
    return ok ? m : (struct ancestry_mark){0};
}

void ancestry_format(const struct ancestry *a, uint32_t eras_max, struct buf *out)
{
    for (uint32_t i = a->count > eras_max ? a->count - eras_max : 0; i < a->count; i++) {
        ancestry_format_mark(a->eras[i], out);
        buf_add_byte(out, ',');
    }
    ancestry_format_mark(ancestry_head(a), out);
}

void ancestry_parse(struct bytes text, struct ancestry *out)
{
    bool ok = true, has_head = false;
    out->count = 0;
    out->position = 0;
    while (ok && text.len > 0) {
        struct ancestry_mark m = ancestry_parse_mark(cut(&text, ','));
        has_head = m.era == ancestry_head(out).era;
        ok = m.era != 0 && m.position >= out->position;
        out->position = m.position;
        ancestry_advance(out, m);
    }
    if (ok && has_head) return;
    out->count = 0;
    out->position = 0;
}
