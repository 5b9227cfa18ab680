/* A workspace id has 32 hex digits: 12 for the time, 8 that mark its mode (including the UUID's
 * version and variant), and 12 random ones. */
#include "shard/base/scope.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "shard/base/rng.h"

enum { DIGITS = 32, TIME_DIGITS = 12, MARK_DIGITS = 8 };
/* The 8 marker digits of a SPREAD and of a TAGGED workspace, indexed by `tagged`. */
static const char marks[2][MARK_DIGITS + 1] = {"7c5e9d3b", "7c5e9d3a"};

static bool has_mark(const void *digits, bool tagged)
{
    return memcmp((const char *)digits + TIME_DIGITS, marks[tagged], MARK_DIGITS) == 0;
}

struct bytes scope_of(struct bytes name)
{
    bool tagged = name.len > 0 && name.data[0] == '{';
    size_t len = tagged ? DIGITS + 3 : DIGITS + 1;
    bool scoped = name.len >= len && name.data[len - 1] == ':' &&
                  has_mark(name.data + tagged, tagged) && (!tagged || name.data[len - 2] == '}');
    return bytes_view(name.data, scoped ? len : 0);
}

struct bytes scope_strip(struct bytes name)
{
    size_t len = scope_of(name).len;
    return len == 0 ? name : bytes_view(name.data + len, name.len - len);
}

struct scope scope_copy(struct bytes name)
{
    struct scope s = {.len = (uint8_t)scope_of(name).len};
    if (s.len > 0) memcpy(s.text, name.data, s.len);
    return s;
}

bool scope_holds(struct bytes scope, struct bytes name)
{
    return bytes_has_prefix(name, scope);
}

struct bytes scope_add(struct bytes scope, struct bytes name, struct arena *arena)
{
    if (scope.len == 0) return name;
    uint8_t *text = arena_alloc(arena, scope.len + name.len);
    memcpy(text, scope.data, scope.len);
    if (name.len > 0) memcpy(text + scope.len, name.data, name.len);
    return bytes_view(text, scope.len + name.len);
}

struct bytes scope_remove(struct bytes scope, struct bytes name)
{
    if (scope.len == 0 || !scope_holds(scope, name)) return name;
    return bytes_view(name.data + scope.len, name.len - scope.len);
}

/* ---- ids */

static struct scope of_digits(const char digits[static DIGITS])
{
    char text[SCOPE_BYTES_MAX + 1];
    (void)snprintf(text, sizeof text, has_mark(digits, true) ? "{%.32s}:" : "%.32s:", digits);
    return scope_copy(bytes_of(text));
}

struct scope scope_new(bool tagged, int64_t now_ms)
{
    char digits[DIGITS];
    (void)snprintf(digits, sizeof digits, "%012llx%.8s", (unsigned long long)now_ms, marks[tagged]);
    rng_hex(digits + TIME_DIGITS + MARK_DIGITS, DIGITS - TIME_DIGITS - MARK_DIGITS);
    return of_digits(digits);
}

static bool is_dash_at(size_t i)
{
    return i == 8 || i == 13 || i == 18 || i == 23;
}

bool scope_from_id(struct bytes id, struct scope *out)
{
    char digits[DIGITS] = "";
    if (id.len != DIGITS && id.len != SCOPE_ID_TEXT) return false;
    for (size_t i = 0, n = 0; i < id.len; i++) {
        bool dash = id.len == SCOPE_ID_TEXT && is_dash_at(i);
        if (dash ? id.data[i] != '-' : !isxdigit(id.data[i])) return false;
        if (!dash) digits[n++] = (char)tolower(id.data[i]);
    }
    *out = of_digits(digits);
    return true;
}

struct bytes scope_id(struct bytes scope, char out[static SCOPE_ID_TEXT])
{
    const uint8_t *digit = scope.data + scope_is_tagged(scope);
    for (size_t i = 0; i < SCOPE_ID_TEXT; i++)
        out[i] = (char)(is_dash_at(i) ? '-' : *digit++);
    return bytes_view(out, SCOPE_ID_TEXT);
}

int64_t scope_created_ms(struct bytes scope)
{
    char digits[TIME_DIGITS + 1] = "";
    memcpy(digits, scope.data + scope_is_tagged(scope), TIME_DIGITS);
    return strtoll(digits, NULL, 16);
}
