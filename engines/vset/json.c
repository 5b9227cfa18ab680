#include "engines/vset/json.h"

#include <ctype.h>

#include "engines/json/text.h"
#include "shard/base/num.h"

int json_peek(struct json_reader *r)
{
    while (r->at < r->end && *r->at <= ' ' && isspace(*r->at))
        r->at++;
    return r->at < r->end ? *r->at : -1;
}

static bool take_byte(struct json_reader *r, int byte)
{
    if (json_peek(r) != byte) return false;
    r->at++;
    return true;
}

bool json_take(struct json_reader *r, const char *token)
{
    if (json_peek(r) != (uint8_t)token[0]) return false;
    size_t len = strlen(token), left = (size_t)(r->end - r->at);
    if (left < len || memcmp(r->at, token, len) != 0) return false;
    if (left > len && isalpha(r->at[0]) && isalpha(r->at[len])) return false;
    r->at += len;
    return true;
}

/* ---- strings */

/* Skips from the opening quote to after the closing one. */
static bool skip_string(struct json_reader *r, bool *escapes_out)
{
    *escapes_out = false;
    for (const uint8_t *p = r->at + 1; p < r->end; p++) {
        if (*p == *r->at) {
            r->at = p + 1;
            return true;
        }
        if (*p != '\\') continue;
        *escapes_out = true;
        if (++p == r->end) break;
    }
    return false;
}

/* Decodes escapes. An escape that JSON does not define yields the character after the backslash. */
static struct bytes unescape(struct bytes text, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, text.len), *to = out;
    for (const uint8_t *at = text.data, *end = at + text.len; at < end;) {
        if (*at == '\\' && json_unescape(&at, end, &to)) continue;
        at += *at == '\\';
        *to++ = *at++;
    }
    return bytes_view(out, (size_t)(to - out));
}

static bool read_string(struct json_reader *r, struct bytes *out)
{
    const uint8_t *first = r->at + 1;
    bool escapes;
    if (!skip_string(r, &escapes)) return false;
    *out = bytes_view(first, (size_t)(r->at - 1 - first));
    if (escapes) *out = unescape(*out, r->arena);
    return true;
}

/* ---- values */

static bool read_number(struct json_reader *r, double *out)
{
    const uint8_t *first = r->at++;
    for (; r->at < r->end; r->at++) {
        uint8_t c = *r->at;
        bool exponent_sign = (c == '-' || c == '+') && tolower(r->at[-1]) == 'e';
        if (!isdigit(c) && c != '.' && tolower(c) != 'e' && !exponent_sign) break;
    }
    return num_parse_double(bytes_view(first, (size_t)(r->at - first)), out);
}

static bool read_scalar(struct json_reader *r, struct json_value *out)
{
    int c = json_peek(r);
    *out = (struct json_value){.kind = JSON_NUMBER, .number = 0};
    if (c == '-' || isdigit(c)) return read_number(r, &out->number);
    if (c == '"' || c == '\'') {
        out->kind = JSON_STRING;
        return read_string(r, &out->string);
    }
    if (json_take(r, "true"))
        out->number = 1;
    else if (json_take(r, "null"))
        out->kind = JSON_NULL;
    else
        return json_take(r, "false");
    return true;
}

/* Skips to the comma or the bracket after the value. */
static bool skip_value(struct json_reader *r)
{
    bool escapes;
    for (int64_t depth = 0; r->at < r->end;) {
        uint8_t c = *r->at;
        bool closes = c == ']' || c == '}';
        if (depth == 0 && (c == ',' || closes)) return true;
        depth += (c == '[' || c == '{') - closes;
        if (c != '"')
            r->at++;
        else if (!skip_string(r, &escapes))
            return false;
    }
    return false;
}

bool json_read(struct json_reader *r, struct json_value *out)
{
    uint32_t count = 0;
    if (!take_byte(r, '[')) return read_scalar(r, out);
    *out = (struct json_value){.kind = JSON_LIST, .list = NULL};
    if (take_byte(r, ']')) return true;
    do {
        if (json_peek(r) == '[' || json_peek(r) == '{') {
            if (!skip_value(r)) return false;
            continue;
        }
        struct json_item *item = arena_alloc(r->arena, sizeof *item);
        if (++count > JSON_LIST_MAX || !read_scalar(r, &item->value)) return false;
        item->next = out->list;
        out->list = item;
    } while (take_byte(r, ','));
    return take_byte(r, ']');
}

static bool read_name(struct json_reader *r, struct bytes *out)
{
    return json_peek(r) == '"' && read_string(r, out) && take_byte(r, ':');
}

bool json_first_field(struct json_reader *r, struct bytes *name_out)
{
    (void)json_take(r, "\xef\xbb\xbf"); /* Skip the byte order mark of a file. */
    return take_byte(r, '{') && read_name(r, name_out);
}

bool json_next_field(struct json_reader *r, struct bytes *name_out)
{
    return skip_value(r) && take_byte(r, ',') && read_name(r, name_out);
}

bool json_field(struct bytes object, struct bytes name, struct arena *arena, struct json_value *out)
{
    struct json_reader r = {.at = object.data, .end = object.data + object.len, .arena = arena};
    struct bytes field;
    for (bool more = json_first_field(&r, &field); more; more = json_next_field(&r, &field))
        if (bytes_equal(field, name)) return json_read(&r, out);
    return false;
}
