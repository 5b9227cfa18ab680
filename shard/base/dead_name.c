#include "shard/base/dead_name.h"

#include "shard/base/scope.h"

/* A workspace prefix stays in front of the name. If the key has no hash tag, that prefix affects the
 * slot too, so it is repeated inside the braces. */
struct bytes dead_name_of(struct bytes queue, struct arena *arena)
{
    struct bytes own = slot_has_tag(queue) ? scope_strip(queue) : queue;
    bool braces = !slot_has_tag(own) && !tag_rules_match(slot_rules(), queue).rule.is_legacy;
    struct bytes suffix = braces ? BYTES_LIT("}" DEAD_NAME_SUFFIX) : BYTES_LIT(DEAD_NAME_SUFFIX);
    size_t len = braces + own.len + suffix.len;
    uint8_t *name = arena_alloc(arena, len);
    name[0] = '{';
    if (own.len > 0) memcpy(name + braces, own.data, own.len);
    memcpy(name + braces + own.len, suffix.data, suffix.len);
    return scope_add(scope_of(queue), bytes_view(name, len), arena);
}

struct bytes dead_name_queue(struct bytes key)
{
    const struct bytes suffix = BYTES_LIT(DEAD_NAME_SUFFIX), none = BYTES_LIT("");
    if (key.len <= suffix.len ||
        !bytes_equal(bytes_view(key.data + key.len - suffix.len, suffix.len), suffix))
        return none;
    struct bytes queue = scope_strip(bytes_view(key.data, key.len - suffix.len));
    if (queue.len > 2 && queue.data[0] == '{' && queue.data[queue.len - 1] == '}')
        queue = bytes_view(queue.data + 1, queue.len - 2);
    return !slot_has_tag(queue) && bytes_equal(scope_of(queue), scope_of(key)) ? queue : none;
}

bool dead_name_fits(const struct tag_rules *rules, struct bytes key)
{
    struct bytes queue = dead_name_queue(key);
    return queue.len > 0 && slot_has_tag(key) != tag_rules_match(rules, queue).rule.is_legacy &&
           slot_by_rules(rules, key) == slot_by_rules(rules, queue);
}
