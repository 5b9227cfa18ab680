/* engines/graph/value/strings.c: functions of strings. Positions count Unicode code points; a byte that is not UTF-8 counts
 * as one and is kept. Functions that build a result make two passes: one to measure it, one to fill it. */
#include "engines/graph/value/value_priv.h"

#include <utf8proc.h>

#include "shard/base/utf8.h"

#define SEARCH_STEP_BYTES 16384

static size_t char_bytes(struct gvalue s, size_t at)
{
    size_t len = s.text[at] < 0x80 ? 1 : utf8_char_len(s.text + at, s.len - at);
    return len > 0 ? len : 1;
}

/* Returns a negative number for a byte that is not UTF-8. */
static int32_t char_at(struct gvalue s, size_t at)
{
    int32_t code = s.text[at];
    if (code >= 0x80) utf8proc_iterate(s.text + at, (utf8proc_ssize_t)char_bytes(s, at), &code);
    return code;
}

static struct gvalue part_of(struct gvalue s, size_t from, size_t to)
{
    return gv_string(from < to ? bytes_view(s.text + from, to - from) : BYTES_LIT(""));
}

/* Advances *at by up to `chars` characters, and returns how many it skipped. */
static int64_t skip(struct gctx *c, struct gvalue s, size_t *at, int64_t chars)
{
    int64_t done = 0;
    for (; done < chars && *at < s.len && (done % 8 != 7 || gctx_work(c, 1)); done++)
        *at += char_bytes(s, *at);
    return done;
}

static int64_t char_count(struct gctx *c, struct gvalue s)
{
    size_t at = 0;
    return skip(c, s, &at, INT64_MAX);
}

size_t gv__search(struct gctx *c, struct bytes text, size_t from, struct bytes part)
{
    for (size_t step = SEARCH_STEP_BYTES + part.len; from + part.len <= text.len; from += step) {
        size_t window = text.len - from < step + part.len ? text.len - from : step + part.len;
        const uint8_t *found = memmem(text.data + from, window, part.data, part.len);
        size_t read = found != NULL ? (size_t)(found - text.data) - from + part.len : window;
        if (!gctx_work(c, 1 + read / 32)) break;
        if (found != NULL) return (size_t)(found - text.data);
    }
    return SIZE_MAX;
}

static bool substring(struct gctx *c, struct gvalue s, int64_t start, int64_t length,
                      struct gvalue *out)
{
    if (start < 0 || length < 0)
        return gctx_fail(c, "ArgumentError: %s must be a non-negative integer",
                         start < 0 ? "start" : "length");
    size_t from = 0;
    skip(c, s, &from, start);
    size_t to = from;
    skip(c, s, &to, length);
    return !c->failed && result(out, part_of(s, from, to));
}

GFUNCTION(fn_substring)
{
    return substring(c, args[0], args[1].i, count > 2 ? args[2].i : INT64_MAX, out);
}

GFUNCTION(fn_left)
{
    return substring(c, args[0], 0, args[1].i, out);
}

GFUNCTION(fn_right)
{
    int64_t all = char_count(c, args[0]), length = args[1].i;
    return substring(c, args[0], length >= 0 && length < all ? all - length : 0, length, out);
}

GFUNCTION(fn_size)
{
    *out = gv_int(args[0].type == GV_STRING ? char_count(c, args[0]) : args[0].len);
    return !c->failed;
}

GFUNCTION(fn_reverse)
{
    struct gvalue v = args[0];
    size_t size = v.type == GV_LIST ? sizeof v : 1, bytes = v.len * size;
    uint8_t *reversed = gv__alloc(c, v.len, size);
    if (reversed == NULL) return false;
    for (size_t at = 0; at < bytes; at += size) {
        if (!gctx_work(c, 1)) return false;
        if (v.type == GV_STRING) size = char_bytes(v, at);
        memcpy(reversed + bytes - at - size, v.text + at, size);
    }
    v.blob = reversed;
    return result(out, v);
}

static bool trim(struct gctx *c, struct gvalue s, bool left, bool right, struct gvalue *out)
{
    size_t first = s.len, end = 0;
    for (size_t at = 0; at < s.len; at += char_bytes(s, at)) {
        if (!gctx_work(c, 1)) return false;
        int32_t code = char_at(s, at);
        if ((code >= '\t' && code <= '\r') || utf8proc_category(code) == UTF8PROC_CATEGORY_ZS)
            continue;
        if (end == 0) first = at;
        end = at + char_bytes(s, at);
    }
    return result(out, part_of(s, left ? first : 0, right ? end : s.len));
}

GFUNCTION(fn_trim)
{
    return trim(c, args[0], true, true, out);
}

GFUNCTION(fn_ltrim)
{
    return trim(c, args[0], true, false, out);
}

GFUNCTION(fn_rtrim)
{
    return trim(c, args[0], false, true, out);
}

static bool change_case(struct gctx *c, struct gvalue s, int32_t (*change)(int32_t),
                        struct gvalue *out)
{
    uint8_t *text = gv__alloc(c, s.len, 2); /* A character grows by at most one byte. */
    if (text == NULL) return false;
    size_t len = 0;
    for (size_t at = 0; at < s.len; at += char_bytes(s, at)) {
        if (!gctx_work(c, 1)) return false;
        int32_t code = char_at(s, at);
        if (code < 0)
            text[len++] = s.text[at];
        else
            len += (size_t)utf8proc_encode_char(change(code), text + len);
    }
    return result(out, gv_string(bytes_view(text, len)));
}

GFUNCTION(fn_to_lower)
{
    return change_case(c, args[0], utf8proc_tolower, out);
}

GFUNCTION(fn_to_upper)
{
    return change_case(c, args[0], utf8proc_toupper, out);
}

/* Counts the parts, and stores them unless `parts` is NULL. An empty separator splits into characters. */
static uint32_t split(struct gctx *c, struct gvalue s, struct gvalue separator,
                      struct gvalue *parts)
{
    uint32_t count = 0;
    for (size_t at = 0, end = 0; count == 0 || (end < s.len && gctx_work(c, 1));
         at = end + separator.len) {
        if (separator.len > 0)
            end = gv__search(c, gv_bytes(s), at, gv_bytes(separator));
        else
            skip(c, s, &end, 1);
        if (end > s.len) end = s.len;
        if (parts != NULL) parts[count] = part_of(s, at, end);
        count++;
    }
    return count;
}

GFUNCTION(fn_split)
{
    struct gvalue *parts = gv__alloc(c, split(c, args[0], args[1], NULL), sizeof *parts);
    if (parts == NULL || c->failed) return false;
    *out = gv_list(parts, split(c, args[0], args[1], parts));
    return !c->failed;
}

static bool join(struct gctx *c, struct gvalue list, struct bytes separator, struct gvalue *out)
{
    size_t len = 0;
    for (uint32_t i = 0; i < list.len; i++) {
        if (list.items[i].type != GV_STRING)
            return gv__mismatch(c, "string.join", T_STRING, list.items[i]);
        if (!gctx_work(c, 1)) return false;
        len += list.items[i].len + (i > 0 ? separator.len : 0);
    }
    uint8_t *text = gv__alloc(c, len, 1), *at = text;
    if (text == NULL) return false;
    for (uint32_t i = 0; i < list.len; i++) {
        size_t gap = i > 0 ? separator.len : 0;
        if (!gv__fill(c, at, separator.data, gap) ||
            !gv__fill(c, at + gap, list.items[i].text, list.items[i].len))
            return false;
        at += gap + list.items[i].len;
    }
    return result(out, gv_string(bytes_view(text, len)));
}

GFUNCTION(fn_join)
{
    return join(c, args[0], count > 1 ? gv_bytes(args[1]) : BYTES_LIT(""), out);
}

GFUNCTION(fn_replace)
{
    if (!fn_split(c, args, 2, out) || !join(c, *out, gv_bytes(args[2]), out)) return false;
    if (args[1].len > 0) return true;
    /* An empty search string also matches at both ends of the text. */
    return gv_operate(c, GV_ADD, args[2], *out, out) &&
           (args[0].len == 0 || gv_operate(c, GV_ADD, *out, args[2], out));
}

const struct gfunction gv__string_functions[] = {
    {"size", 1, 1, {T_STRING | T_LIST | T_VECTOR}, T_INT, .run = fn_size},
    {"reverse", 1, 1, {T_STRING | T_LIST}, T_STRING | T_LIST, .run = fn_reverse},
    {"substring", 2, 3, {T_STRING, T_INT, T_INT}, T_STRING, .run = fn_substring},
    {"left", 2, 2, {T_STRING, T_INT}, T_STRING, .run = fn_left},
    {"right", 2, 2, {T_STRING, T_INT}, T_STRING, .run = fn_right},
    {"trim", 1, 1, {T_STRING}, T_STRING, .run = fn_trim},
    {"lTrim", 1, 1, {T_STRING}, T_STRING, .run = fn_ltrim},
    {"rTrim", 1, 1, {T_STRING}, T_STRING, .run = fn_rtrim},
    {"toLower", 1, 1, {T_STRING}, T_STRING, .run = fn_to_lower},
    {"toUpper", 1, 1, {T_STRING}, T_STRING, .run = fn_to_upper},
    {"split", 2, 2, {T_STRING, T_STRING}, T_LIST, .run = fn_split},
    {"replace", 3, 3, {T_STRING, T_STRING, T_STRING}, T_STRING, .run = fn_replace},
    {"string.join", 1, 2, {T_LIST, T_STRING}, T_STRING, .run = fn_join},
    {0},
};
