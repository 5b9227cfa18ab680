/* Finds the patterns that match a text; matcher.h says which threads may call it. A text can match
 * a pattern only if it has the pattern's literal prefix ("head") and suffix ("tail"). So one lookup
 * for each distinct pair of head and tail lengths finds all candidates. A pattern with wildcards at
 * both ends is a candidate for every text. */
#include "node/requests/pubsub/matcher.h"

#include "shard/base/glob.h"
#include "shard/base/hash.h"
#include "shard/exec/meter.h"

#define FREE_STEPS 1024 /* Each pattern has these steps of its own, which an ordinary name needs. */

struct shape {
    uint64_t head, tail;
};
struct group_name {
    uint64_t shape, hash;
};

static bool is_special(uint8_t c)
{
    return c == '*' || c == '?' || c == '[' || c == '\\';
}

static struct shape shape_of(bool globs, struct bytes name)
{
    struct shape s = {.head = globs ? 0 : name.len};
    while (s.head < name.len && !is_special(name.data[s.head]))
        s.head++;
    for (size_t i = s.head; i < name.len; i++) {
        /* Only glob_match() knows where a character class or an escape ends, so treat the pattern
         * as having no literal suffix. */
        if (name.data[i] == '[' || name.data[i] == '\\') return (struct shape){.head = s.head};
        s.tail = is_special(name.data[i]) ? 0 : s.tail + 1;
    }
    return s;
}

static struct group_name group_of(struct shape s, struct bytes text)
{
    uint64_t hash = s.head > 0 ? hash_bytes(bytes_view(text.data, s.head)) : 0;
    if (s.tail > 0)
        hash = hash * 31 + hash_bytes(bytes_view(text.data + text.len - s.tail, s.tail));
    return (struct group_name){.shape = (s.head + 1) << 32 | s.tail, .hash = hash};
}

static struct page *find_group(const struct matcher *m, struct group_name name)
{
    return book_find(&m->groups, name.hash, bytes_view(&name, sizeof name));
}

bool matcher_add(struct matcher *m, bool globs, const struct page *p)
{
    struct group_name name = group_of(shape_of(globs, page_name(p)), page_name(p));
    struct page *group = book_open(&m->groups, name.hash, bytes_view(&name, sizeof name));
    if (group == NULL) return false;
    (void)idset_add(&group->who, (uintptr_t)p, 0);
    if (!idset_add(&m->shapes, name.shape, 1)) idset_find(&m->shapes, name.shape)->with++;
    return true;
}

void matcher_drop(struct matcher *m, bool globs, const struct page *p)
{
    struct group_name name = group_of(shape_of(globs, page_name(p)), page_name(p));
    struct page *group = find_group(m, name);
    (void)idset_drop(&group->who, (uintptr_t)p);
    if (group->who.count == 0) book_close(&m->groups, group);
    if (--idset_find(&m->shapes, name.shape)->with == 0) (void)idset_drop(&m->shapes, name.shape);
}

/* Returns 1 for a match, 0 for none, and -1 if that takes too many steps to tell. */
static int match(bool globs, struct bytes name, struct bytes text, int64_t *steps_left)
{
    if (!globs) return bytes_equal(name, bytes_view(text.data, name.len));
    int64_t left = *steps_left + FREE_STEPS;
    bool matches = glob_match_steps(name, text, false, &left);
    if (left < *steps_left) *steps_left = left > 0 ? left : 0;
    return left < 0 ? -1 : matches;
}

void matcher_each(const struct matcher *m, bool globs, struct bytes text, matcher_found *each,
                  matcher_found *undecided, void *ctx)
{
    int64_t steps_left = EXEC_STEPS;
    const struct entry *known, *member;
    for (uint32_t i = 0; (known = idset_next(&m->shapes, &i)) != NULL;) {
        struct shape s = {.head = (known->id >> 32) - 1, .tail = known->id & UINT32_MAX};
        const struct page *group =
            s.head + s.tail <= text.len ? find_group(m, group_of(s, text)) : NULL;
        for (uint32_t k = 0; group != NULL && (member = idset_next(&group->who, &k)) != NULL;) {
            const struct page *p = (const struct page *)(uintptr_t)member->id;
            int outcome = match(globs, page_name(p), text, &steps_left);
            if (outcome != 0) (outcome > 0 ? each : undecided)(ctx, p);
        }
    }
}
