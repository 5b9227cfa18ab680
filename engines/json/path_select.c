/* Evaluates a path, depth first. Every visited value costs a step, so that a path such as
 * $..*..*..* cannot block a shard for long. */
#include "engines/json/path_priv.h"
#include "shard/base/clock.h"
#include "shard/base/planted.h"

#define STEPS_MIN (4 << 20)
#define STEPS_PER_BYTE 16
#define POLL_STEPS (1 << 18)
#define FIND_STEPS 16 /* The cost in steps of finding an array element by its index. */

bool json_segment_step(const struct json_segment *s, json_ref v, struct json_step *out)
{
    *out = (struct json_step){.name = s->name};
    if (s->kind == SEGMENT_NAME) return json_kind(v) == KIND_OBJECT;
    if (json_kind(v) != KIND_ARRAY) return false;
    int64_t count = json_count(v), index = s->index < 0 ? s->index + count : s->index;
    out->index = (uint32_t)index;
    return index >= 0 && index < count;
}

static uint32_t bound(int64_t index, int64_t count)
{
    if (index < 0) index += count;
    return (uint32_t)(index < 0 ? 0 : index > count ? count : index);
}

static bool passes(struct json_search *search, const struct json_expr *filter, json_ref v)
{
    struct arena_mark mark = arena_mark(search->arena);
    size_t bytes = search->bytes;
    bool holds = json__holds(search, filter, v);
    search->bytes = bytes;
    arena_rewind(search->arena, mark);
    return holds;
}

static int64_t bound_backwards(int64_t index, int64_t count)
{
    if (index < 0) index += count;
    return index < 0 ? -1 : index < count ? index : count - 1;
}

/* A slice whose step is 0 selects nothing. */
static bool select_backwards(const struct json_walk *w, const struct json_segment *s,
                             const struct json_segment *next, json_ref v,
                             const struct json_trail *up)
{
    int64_t end = bound_backwards(s->end, json_count(v));
    for (int64_t i = bound_backwards(s->index, json_count(v)); s->step < 0 && i > end;
         i += s->step) {
        struct json_trail trail = {.up = up, .step.index = (uint32_t)i};
        if (!json__spend(w->search, FIND_STEPS) ||
            !json__walk(w, next, json_element(v, (uint32_t)i), &trail))
            return false;
    }
    return true;
}

/* Applies one selector of a segment, and then `next` to what it selects. */
static bool select_in(const struct json_walk *w, const struct json_segment *s,
                      const struct json_segment *next, json_ref v, const struct json_trail *up)
{
    struct json_trail trail = {.up = up};
    struct json_iter it;
    if (s->kind <= SEGMENT_INDEX) {
        json_ref child = json_segment_step(s, v, &trail.step) ? json_child(v, trail.step) : NULL;
        return child == NULL || json__walk(w, next, child, &trail);
    }
    bool is_slice = s->kind == SEGMENT_SLICE;
    if (is_slice && json_kind(v) != KIND_ARRAY) return true;
    if (is_slice && s->step <= 0) return select_backwards(w, s, next, v, up);
    uint32_t from = is_slice ? bound(s->index, json_count(v)) : 0;
    uint32_t end = is_slice ? bound(s->end, json_count(v)) : UINT32_MAX;
    for (json_begin(&it, v, from); json_next(&it) && it.index < end;) {
        if (!json__spend(w->search, 1)) return false;
        if (is_slice && (it.index - from) % (uint64_t)s->step != 0) continue;
        if (s->kind == SEGMENT_FILTER && !passes(w->search, s->filter, it.value)) continue;
        trail.step = (struct json_step){it.name, it.index};
        if (!json__walk(w, next, it.value, &trail)) return false;
    }
    return true;
}

bool json__walk(const struct json_walk *w, const struct json_segment *s, json_ref v,
                const struct json_trail *trail)
{
    if (s == NULL) return json__spend(w->search, 1) && w->found(w->ctx, v, trail);
    if (!json_is_container(v)) return true;
    for (const struct json_segment *one = s; one != NULL; one = one->sibling)
        if (!json__spend(w->search, 1) || !select_in(w, one, s->next, v, trail)) return false;
    if (!s->descends) return true;
    JSON_EACH (it, v) {
        struct json_trail deeper = {trail, {it.name, it.index}};
        if (!json__spend(w->search, 1) || !json__walk(w, s, it.value, &deeper)) return false;
    }
    return true;
}

int64_t json_path_steps_for(json_ref root)
{
    return STEPS_PER_BYTE * (int64_t)json_memory(root);
}

static int64_t next_poll(int64_t steps_left)
{
    return steps_left > POLL_STEPS ? steps_left - POLL_STEPS : 0;
}

bool json__poll(struct json_search *s)
{
    if (s->steps_left >= 0 && s->limits->must_stop(s->limits->arg)) s->steps_left = -1;
    s->poll_below = next_poll(s->steps_left);
    return s->steps_left >= 0;
}

bool json_path_select_within(const struct json_path *path, json_ref root, struct arena *arena,
                             struct json_limits *limits, json_found *found, void *ctx)
{
    const struct work_memory *memory = limits->memory;
    struct json_search search = {.root = root,
                                 .arena = arena,
                                 .steps_left = limits->steps_left,
                                 .poll_below = next_poll(limits->steps_left),
                                 .limits = limits,
                                 .is_charged = memory != NULL,
                                 .memory.tenant = memory != NULL ? memory->tenant : 0};
    if (path->projection == NULL) {
        (void)json__walk(&(struct json_walk){&search, found, ctx}, path->first, root, NULL);
    } else {
        struct json_list values = json__evaluate(&search, path->projection, root);
        for (uint32_t i = 0; i < values.count && found(ctx, values.items[i], NULL); i++)
            continue;
    }
    if (search.regex != NULL) json__regex_free(&search);
    work_memory_release(&search.memory);
    limits->steps_left = search.steps_left;
    return search.steps_left >= 0;
}

static bool is_late(const void *meter)
{
    uint64_t end_ns = ((const struct json_meter *)meter)->end_ns;
    return end_ns != 0 && clock_mono_ns(&clock_real) >= end_ns;
}

/* Memory is not charged to the work budget here, because a search index must get the same result on
 * the primary and on every replica. */
bool json_path_select(const struct json_path *path, json_ref root, struct arena *arena,
                      struct json_meter *meter, json_found *found, void *ctx)
{
    struct json_meter own = {.used = 0};
    if (meter == NULL) meter = &own;
    if (meter->last != root)
        meter->used = (meter->used > 0 ? meter->used : 0) - json_path_steps_for(root);
    meter->last = root;
    /* The cost of a static path does not grow with the document, so it is not metered. */
    struct json_limits limits = {.steps_left =
                                     path->is_static ? STEPS_MIN : STEPS_MIN - meter->used,
                                 .must_stop = is_late,
                                 .arg = meter};
    if (planted(INDEX_PATHS_FREE)) limits.steps_left = INT64_MAX / 2;
    bool whole = json_path_select_within(path, root, arena, &limits, found, ctx);
    if (!path->is_static) meter->used = STEPS_MIN - limits.steps_left;
    return whole;
}
