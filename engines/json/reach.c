/* Decides which paths of a document a change can affect, so that a search index rereads only those.
 * Two paths are *apart* if they name different members at the same level. Different array indexes
 * do not count, because a change may shift elements. */
#include "engines/json/edit.h"
#include "engines/json/json.h"
#include "engines/json/path.h"
#include "shard/exec/engine_key.h"

_Thread_local const struct json_path *json__opening;

static bool is_one_level(const struct json_segment *s)
{
    return s != NULL && !s->descends && s->sibling == NULL;
}

bool json_path_is_plain(const struct json_path *path)
{
    for (const struct json_segment *s = path->first; s != NULL; s = s->next)
        if (!is_one_level(s) || s->kind == SEGMENT_FILTER ||
            (s->kind == SEGMENT_SLICE && s->step < 0))
            return false;
    return path->projection == NULL;
}

bool json_paths_are_apart(const struct json_path *one, const struct json_path *other)
{
    const struct json_segment *a = one->first, *b = other->first;
    for (; is_one_level(a) && is_one_level(b); a = a->next, b = b->next)
        if (a->kind == SEGMENT_NAME && b->kind == SEGMENT_NAME && !bytes_equal(a->name, b->name))
            return true;
    return false;
}

static bool is_apart_from_place(const struct json_path *path, struct bytes place)
{
    for (const struct json_segment *s = path->first; s != NULL && place.len > 0; s = s->next) {
        struct json_step step = json_take_step(&place);
        if (s->kind == SEGMENT_NAME && step.name.data != NULL && !bytes_equal(s->name, step.name))
            return true;
    }
    return false;
}

/* A larger effect is assumed to change every path, because comparing each of its edits with each
 * path would cost too much. */
#define EFFECT_BYTES_MAX 1024u

bool json_change_spares(const struct exec *opener, const struct json_path *path)
{
    if (json__opening != NULL) return json_paths_are_apart(json__opening, path);
    if (opener->spec != &engine__effect_spec || opener->argv[3].len > EFFECT_BYTES_MAX)
        return false;
    struct json_edit e;
    for (struct bytes effect = opener->argv[3]; effect.len > 0;)
        if (!json_take_checked_edit(&effect, &e) || !is_apart_from_place(path, e.place))
            return false;
    return true;
}
