/* shard/base/glob.c: Redis's patterns, byte for byte, oddities included.
 *
 * Every pattern element except the star matches exactly one byte. So after a mismatch it is enough
 * to let the last star take one more byte: that covers everything that an earlier star could still
 * try. The matcher is therefore a loop of at most pattern length x text length steps, without
 * recursion.
 *
 * Oddities that clients can see and that are kept:
 *   - a pattern of stars alone does not match the empty text (the loop never looks at it);
 *   - an unterminated '[' class ends with the pattern; "[^" there matches any byte;
 *   - in a class an escaped byte is compared as it is even when case does not count, and a range is
 *     put in order before its ends are folded, so "[Z-a]" without case matches nothing;
 *   - bytes above 127 are negative in ranges, as char is on the machines Redis runs on;
 *   - a backslash that ends the pattern stands for itself. */
#include "shard/base/glob.h"

#include "shard/base/limits.h"

/* The steps that are not charged, for each byte of the text: more for its first USUAL_BYTES, and
 * fewer for the rest. A step reads one byte of the pattern. */
#define FREE_STEPS 64
#define LONG_FREE_STEPS 16
#define USUAL_BYTES 1024

struct glob {
    const uint8_t *next; /* The next byte of the pattern. */
    const uint8_t *end;
    bool nocase;
};

static uint8_t lower(uint8_t c)
{
    return (uint8_t)(c - 'A') < 26 ? (uint8_t)(c | 0x20) : c;
}

static bool same(const struct glob *g, uint8_t a, uint8_t b)
{
    return g->nocase ? lower(a) == lower(b) : a == b;
}

static bool in_range(const struct glob *g, uint8_t from, uint8_t to, uint8_t c)
{
    if ((int8_t)from > (int8_t)to) {
        uint8_t swap = from;
        from = to;
        to = swap;
    }
    if (g->nocase) {
        from = lower(from);
        to = lower(to);
        c = lower(c);
    }
    return (int8_t)c >= (int8_t)from && (int8_t)c <= (int8_t)to;
}

/* Matches `c` against a [...] class. `next` starts after the '[', and is left after the ']' or at
 * the pattern's end. */
static bool match_class(struct glob *g, uint8_t c)
{
    bool found = false;
    bool negated = g->next != g->end && *g->next == '^';
    if (negated) g->next++;
    while (g->next != g->end && *g->next != ']') {
        size_t left = (size_t)(g->end - g->next);
        if (*g->next == '\\' && left >= 2) {
            found |= g->next[1] == c;
            g->next += 2;
        } else if (left >= 3 && g->next[1] == '-') {
            found |= in_range(g, g->next[0], g->next[2], c);
            g->next += 3;
        } else {
            found |= same(g, g->next[0], c);
            g->next++;
        }
    }
    if (g->next != g->end) g->next++;
    return found != negated;
}

/* Matches one pattern element other than a star against one byte. */
static bool match_one(struct glob *g, uint8_t c)
{
    uint8_t p = *g->next++;
    if (p == '?') return true;
    if (p == '[') return match_class(g, c);
    if (p == '\\' && g->next != g->end) p = *g->next++;
    return same(g, p, c);
}

/* True if the pattern byte `p` is a whole element, and matches `c` whether or not case counts. */
static bool is_plain_match(uint8_t p, uint8_t c)
{
    return p == '?' || (p == c && p != '*' && p != '[' && p != '\\');
}

static void skip_stars(struct glob *g)
{
    while (g->next != g->end && *g->next == '*')
        g->next++;
}

HOT_INLINE bool match(struct bytes pattern, struct bytes text, bool nocase, int64_t *steps_left)
{
    if (text.len == 0 || *steps_left < 0) return pattern.len == 0 && text.len == 0;
    struct glob g = {.next = pattern.data, .end = pattern.data + pattern.len, .nocase = nocase};
    const uint8_t *t = text.data, *text_end = t + text.len;
    /* Where to resume after a mismatch: the pattern after the last star, and the text after what
     * that star has matched. */
    const uint8_t *star_next = NULL, *star_text = NULL;
    uint32_t stars = 0;
    while (t != text_end) {
        const uint8_t *from = g.next;
        if (g.next != g.end && *g.next == '*') {
            skip_stars(&g);
            *steps_left -= g.next - from;
            if (g.next == g.end) return true;
            if (++stars > GLOB_NESTING_MAX) return false;
            star_next = g.next;
            star_text = t;
        } else if (g.next != g.end && match_one(&g, *t)) {
            for (t++; t != text_end && g.next != g.end && is_plain_match(*g.next, *t); t++)
                g.next++;
            *steps_left -= g.next - from;
        } else {
            *steps_left -= g.next - from;
            if (star_next == NULL || *steps_left < 0) return false;
            g.next = star_next;
            t = ++star_text;
        }
    }
    const uint8_t *from = g.next;
    skip_stars(&g);
    *steps_left -= g.next - from;
    return g.next == g.end;
}

bool glob_match(struct bytes pattern, struct bytes text, bool nocase)
{
    return match(pattern, text, nocase, &(int64_t){INT64_MAX});
}

bool glob_match_steps(struct bytes pattern, struct bytes text, bool nocase, int64_t *steps_left)
{
    return match(pattern, text, nocase, steps_left) && *steps_left >= 0;
}

bool glob_match_within(struct bytes pattern, struct bytes text, int64_t *steps_left)
{
    if (*steps_left < 0) return false;
    int64_t len = (int64_t)text.len + 1, usual = len < USUAL_BYTES ? len : USUAL_BYTES;
    int64_t left = *steps_left + FREE_STEPS * usual + LONG_FREE_STEPS * (len - usual);
    bool matches = match(pattern, text, false, &left);
    if (left < *steps_left) *steps_left = left;
    return matches && left >= 0;
}
