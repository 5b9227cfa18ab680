/* The encoding of edits, and how they are applied. An edit descends to its target and rewrites each
 * enclosing value on the way back up. A value takes at most JSON_PACKED_MAX bytes inside its
 * parent, so one buffer of that size carries the result from level to level. */
#include "engines/json/edit.h"

#include "engines/json/tree.h"
#include "shard/base/utf8.h"

enum { STEP_INDEX, STEP_NAME };
/* Objects with up to this many members have no name index and are searched linearly. */
#define UNINDEXED_MAX 32u
/* Appending at least this many items at once builds new leaves for them. */
#define LEAF_RUN_MIN 8u

/* ---- Positions inside a document. */

uint8_t *json_put_step(uint8_t *to, struct json_step step)
{
    *to++ = step.name.data != NULL ? STEP_NAME : STEP_INDEX;
    if (step.name.data == NULL) {
        store32(to, __builtin_bswap32(step.index));
        return to + sizeof step.index;
    }
    to = varint_put(to, step.name.len);
    memcpy(to, step.name.data, step.name.len);
    return to + step.name.len;
}

void json_add_step(struct buf *place, struct json_step step)
{
    uint8_t *to = buf_room(place, JSON_STEP_HEAD_MAX + step.name.len);
    place->len += (size_t)(json_put_step(to, step) - to);
}

struct json_step json_take_step(struct bytes *place)
{
    struct json_step step = {.index = 0};
    const uint8_t *at = place->data + 1;
    if (place->data[0] == STEP_NAME) {
        step.name = json_take_name(&at);
    } else {
        step.index = __builtin_bswap32(load32(at));
        at += sizeof step.index;
    }
    *place = bytes_view(at, place->len - (size_t)(at - place->data));
    return step;
}

json_ref json_child(json_ref v, struct json_step step)
{
    if (step.name.data != NULL)
        return json_kind(v) == KIND_OBJECT ? json_member(v, step.name, NULL) : NULL;
    bool has = json_kind(v) == KIND_ARRAY && step.index < json_count(v);
    return has ? json_element(v, step.index) : NULL;
}

/* ---- the format: verb u8, length varint, place, [from varint], [count varint], [value] */

static bool has_value(enum json_verb verb)
{
    return verb == EDIT_SET || verb == EDIT_APPEND || verb == EDIT_INSERT;
}

void json_add_edit_head(struct buf *effect, const struct json_edit *e)
{
    uint8_t *start = buf_room(effect, 1 + 3 * VARINT_BYTES_MAX + e->place.len), *to = start;
    *to++ = (uint8_t)e->verb;
    to = varint_put(to, e->place.len);
    if (e->place.len > 0) memcpy(to, e->place.data, e->place.len);
    to += e->place.len;
    if (e->verb >= EDIT_INSERT) to = varint_put(to, e->from);
    if (e->verb == EDIT_TRIM) to = varint_put(to, e->count);
    effect->len += (size_t)(to - start);
}

void json_add_edit(struct buf *effect, const struct json_edit *e)
{
    json_add_edit_head(effect, e);
    if (has_value(e->verb)) json_flatten(effect, e->value);
}

struct json_edit json_take_edit(struct bytes *effect)
{
    const uint8_t *at = effect->data + 1;
    struct json_edit e = {.verb = (enum json_verb)effect->data[0]};
    e.place = json_take_name(&at);
    if (e.verb >= EDIT_INSERT) e.from = (uint32_t)json_varint(&at);
    if (e.verb == EDIT_TRIM) e.count = (uint32_t)json_varint(&at);
    if (has_value(e.verb)) at = json_skip(e.value = at);
    *effect = bytes_view(at, effect->len - (size_t)(at - effect->data));
    return e;
}

static bool take_number(struct bytes *in, uint32_t *out)
{
    uint64_t v = 0;
    const uint8_t *at = varint_get(in->data, in->data + in->len, &v);
    if (at == NULL || v > UINT32_MAX) return false;
    *in = bytes_view(at, in->len - (size_t)(at - in->data));
    *out = (uint32_t)v;
    return true;
}

/* Validates an encoded path. Returns its number of steps, or more than JSON_DEPTH_MAX if it is
 * malformed. */
static uint32_t check_place(struct bytes place)
{
    uint32_t steps = 0;
    for (struct bytes kind, content; bytes_take(&place, 1, &kind); steps++) {
        uint32_t len = sizeof(uint32_t);
        bool is_name = kind.data[0] == STEP_NAME;
        if (kind.data[0] > STEP_NAME || (is_name && !take_number(&place, &len)) ||
            !bytes_take(&place, len, &content) || (is_name && !utf8_is_valid(content)))
            return UINT32_MAX;
    }
    return steps;
}

bool json_take_checked_edit(struct bytes *effect, struct json_edit *out)
{
    struct bytes verb;
    uint32_t len;
    if (!bytes_take(effect, 1, &verb) || verb.data[0] < EDIT_SET || verb.data[0] > EDIT_TRIM)
        return false;
    *out = (struct json_edit){.verb = (enum json_verb)verb.data[0]};
    if (!take_number(effect, &len) || !bytes_take(effect, len, &out->place)) return false;
    uint32_t steps = check_place(out->place);
    if (steps > JSON_DEPTH_MAX || (out->verb >= EDIT_INSERT && !take_number(effect, &out->from)) ||
        (out->verb == EDIT_TRIM && !take_number(effect, &out->count)))
        return false;
    if (!has_value(out->verb)) return true;
    out->value = json_take_checked(effect, JSON_DEPTH_MAX - steps);
    return out->value != NULL;
}

bool json_edit_fits(json_ref root, const struct json_edit *e)
{
    struct bytes place = e->place;
    json_ref v = root;
    while (v != NULL && place.len > 0) {
        struct json_step step = json_take_step(&place);
        bool is_member = place.len == 0 && step.name.data != NULL && json_kind(v) == KIND_OBJECT;
        if (is_member && e->verb == EDIT_SET) return true;
        if (e->verb == EDIT_UNSET && !is_member) return false;
        v = json_child(v, step);
    }
    if (v == NULL) return e->verb == EDIT_SET && e->place.len == 0;
    if (e->verb < EDIT_APPEND) return e->verb == EDIT_SET || e->place.len > 0;
    if (e->value != NULL && json_kind(e->value) != json_kind(v)) return false;
    if (e->verb == EDIT_APPEND) return json_kind(v) >= KIND_STRING;
    return json_kind(v) == KIND_ARRAY &&
           (uint64_t)e->from + (e->verb == EDIT_POP ? 1 : e->count) <= json_count(v);
}

/* ---- large containers */

struct large {
    struct json_large of;
    bool is_object;
    struct buf item; /* A buffer in which items are assembled. */
};

static size_t adopt(json_ref flat, uint8_t *out);

static size_t put_large(uint8_t *out, uint8_t tag, const struct json_large *large)
{
    size_t len = tag == TAG_LARGE_OBJECT ? sizeof *large : sizeof large->items;
    *out = tag;
    memcpy(out + 1, large, len);
    return 1 + len;
}

static void add_member_head(struct buf *item, uint64_t serial, struct bytes name)
{
    uint8_t *to = buf_room(item, VARINT_BYTES_MAX);
    item->len += (size_t)(varint_put(to, serial) - to);
    json_add_name(item, name);
}

static void index_member(struct large *l, struct bytes name, uint64_t serial)
{
    uint64_t key = json_name_key(name, serial);
    tree_insert(&l->of.names, TREE_NAMES, tree_rank(l->of.names, key),
                bytes_view(&key, sizeof key));
}

/* Adds the members from position `from` on to the object's name index. If the object has just
 * outgrown UNINDEXED_MAX, indexes all members. */
static void index_members(struct large *l, uint32_t from)
{
    if (!l->is_object || (l->of.names.count == 0 && l->of.items.count <= UNINDEXED_MAX)) return;
    for (uint32_t rank = l->of.names.count == 0 ? 0 : from; rank < l->of.items.count;) {
        struct bytes leaf = tree_from(l->of.items, rank);
        for (const uint8_t *at = leaf.data; at < leaf.data + leaf.len; at = json_skip(at), rank++) {
            uint64_t serial = json_varint(&at);
            index_member(l, json_take_name(&at), serial);
        }
    }
}

static void add_item(struct large *l, const struct json_iter *it)
{
    if (l->is_object) add_member_head(&l->item, l->of.next_serial++, it->name);
    struct bytes flat = bytes_view(it->value, (size_t)(it->at - it->value));
    if (likely(flat.len <= JSON_PACKED_MAX))
        buf_add_bytes(&l->item, flat);
    else
        l->item.len += adopt(it->value, buf_room(&l->item, JSON_PACKED_MAX));
}

/* Appends the items of a flat container as new leaves. For an object, none of the names may exist
 * yet. */
static void push_all(struct large *l, json_ref flat)
{
    enum tree_kind kind = l->is_object ? TREE_MEMBERS : TREE_ELEMENTS;
    uint32_t count = 0, before = l->of.items.count;
    l->item.len = 0;
    JSON_EACH (it, flat) {
        size_t full = l->item.len;
        add_item(l, &it);
        if (count > 0 && (l->item.len > TREE_LEAF_BYTES || count == TREE_LEAF_ITEMS)) {
            tree_push_leaf(&l->of.items, kind, bytes_view(l->item.data, full), count);
            buf_consume(&l->item, full);
            count = 0;
        }
        count++;
    }
    if (count > 0) tree_push_leaf(&l->of.items, kind, buf_bytes(&l->item), count);
    index_members(l, before);
}

/* Prepares a container for a change, converting it to the large (B-tree) form if necessary. */
static struct large open_large(json_ref v)
{
    struct large l = {.is_object = json_kind(v) == KIND_OBJECT, .item.tag = MEM_EXEC};
    if (json_is_large(v))
        l.of = json_large_of(v);
    else
        push_all(&l, v);
    return l;
}

static size_t close_large(struct large *l, uint8_t *out)
{
    buf_free(&l->item);
    if (l->of.items.count > 0)
        return put_large(out, l->is_object ? TAG_LARGE_OBJECT : TAG_LARGE_ARRAY, &l->of);
    return (size_t)(json_put_container_head(out, l->is_object ? TAG_OBJECT : TAG_ARRAY, 0, 0) -
                    out);
}

/* Converts a flat value to the form in which a document keeps it. */
static size_t adopt(json_ref flat, uint8_t *out)
{
    struct bytes all = json_bytes(flat);
    if (all.len <= JSON_PACKED_MAX) {
        memcpy(out, flat, all.len);
        return all.len;
    }
    if (json_is_container(flat)) {
        struct large l = open_large(flat);
        return close_large(&l, out);
    }
    struct json_large text = {.next_serial = 0};
    tree_add_text(&text.items, json_string_of(flat));
    return put_large(out, TAG_LARGE_STRING, &text);
}

/* Stores a value, already converted by adopt(), at position `rank`. A rank equal to the item count
 * adds a new member. */
static void put_item(struct large *l, uint32_t rank, struct bytes name, struct bytes value)
{
    bool is_new = rank == l->of.items.count;
    if (l->is_object) {
        const uint8_t *old = is_new ? NULL : tree_from(l->of.items, rank).data;
        l->item.len = 0;
        add_member_head(&l->item, is_new ? l->of.next_serial++ : json_varint(&old), name);
        buf_add_bytes(&l->item, value);
        value = buf_bytes(&l->item);
    }
    if (!is_new) {
        tree_replace(&l->of.items, rank, value);
        return;
    }
    tree_insert(&l->of.items, TREE_MEMBERS, rank, value);
    index_members(l, rank);
}

static void remove_item(struct large *l, uint32_t rank)
{
    if (l->of.names.count > 0) {
        const uint8_t *at = tree_from(l->of.items, rank).data;
        uint64_t serial = json_varint(&at), key = json_name_key(json_take_name(&at), serial);
        tree_remove(&l->of.names, tree_rank(l->of.names, key), 1);
    }
    tree_remove(&l->of.items, rank, 1);
}

/* ---- packed containers */

static struct bytes content_of(json_ref packed, uint32_t from, uint32_t count)
{
    struct json_iter it;
    json_begin(&it, packed, from);
    const uint8_t *first = it.at;
    while (count-- > 0 && json_next(&it))
        continue;
    return bytes_view(first, (size_t)(it.at - first));
}

/* Writes a copy of container v to `out`, with its bytes `old` replaced by `name` and `with`. `name`
 * is given only for a new member; otherwise its data is NULL. `with` may point at the start of
 * `out`. Returns the new length, or 0 without writing if it would exceed JSON_PACKED_MAX. */
static size_t rewrite(json_ref v, struct bytes old, struct bytes name, struct bytes with,
                      uint32_t count, uint8_t *out)
{
    uint8_t head[JSON_HEAD_MAX];
    const uint8_t *first = content_of(v, 0, 0).data, *rest = old.data + old.len;
    size_t before = (size_t)(old.data - first), behind = (size_t)(json_skip(v) - rest);
    size_t named = name.data != NULL ? varint_len(name.len) + name.len : 0;
    size_t content = before + named + with.len + behind;
    size_t head_len = (size_t)(json_put_container_head(head, *v, content, count) - head);
    if (head_len + content > JSON_PACKED_MAX) return 0;
    uint8_t *middle = out + head_len + before;
    if (with.len > 0) memmove(middle + named, with.data, with.len);
    if (named > 0) memcpy(varint_put(middle, name.len), name.data, name.len);
    memcpy(middle + named + with.len, rest, behind);
    memcpy(out, head, head_len);
    memcpy(out + head_len, first, before);
    return head_len + content;
}

/* ---- The edit verbs. Each consumes v and writes the resulting value to `out`. */

static const struct bytes nothing;

static size_t remove_child(json_ref v, uint32_t rank, uint8_t *out)
{
    if (!json_is_large(v))
        return rewrite(v, content_of(v, rank, 1), nothing, nothing, json_count(v) - 1, out);
    struct large l = open_large(v);
    remove_item(&l, rank);
    return close_large(&l, out);
}

static size_t trim(json_ref v, uint32_t from, uint32_t count, uint8_t *out)
{
    if (!json_is_large(v))
        return rewrite(v, content_of(v, 0, UINT32_MAX), nothing, content_of(v, from, count), count,
                       out);
    struct large l = open_large(v);
    tree_remove(&l.of.items, from + count, l.of.items.count - from - count);
    tree_remove(&l.of.items, 0, from);
    return close_large(&l, out);
}

static size_t insert(json_ref v, uint32_t rank, json_ref more, uint8_t *out)
{
    uint32_t had = json_count(v), count = json_count(more);
    size_t len = json_is_large(v) ? 0
                                  : rewrite(v, content_of(v, rank, 0), nothing,
                                            content_of(more, 0, count), had + count, out);
    if (len > 0) return len;
    struct large l = open_large(v);
    if (rank == had && count >= LEAF_RUN_MIN) {
        push_all(&l, more);
        return close_large(&l, out);
    }
    JSON_EACH (it, more)
        tree_insert(&l.of.items, TREE_ELEMENTS, rank++, bytes_view(out, adopt(it.value, out)));
    return close_large(&l, out);
}

/* ---- Descending to the edits. Successive edits below one value share the way to it. */

static size_t edit(json_ref v, struct bytes place, struct json_edits *all, uint8_t *out);

static size_t edit_child(json_ref v, struct json_step step, struct bytes place,
                         struct json_edits *all, uint8_t *out)
{
    uint32_t count = json_count(v), rank = step.index;
    if (step.name.data != NULL && json_member(v, step.name, &rank) == NULL) rank = count;
    if (place.len == 0 && (all->now.verb == EDIT_DELETE || all->now.verb == EDIT_UNSET))
        return remove_child(v, rank, out);
    struct large l;
    size_t len;
    json_ref child = NULL;
    if (json_is_large(v)) {
        l = open_large(v);
        if (rank < count) child = tree_own(&l.of.items, rank);
        if (child != NULL && l.is_object) {
            (void)json_varint(&child);
            (void)json_take_name(&child);
        }
        len = edit(child, place, all, out);
    } else {
        if (rank < count) child = json_child(v, step);
        struct bytes old = child != NULL ? json_bytes(child) : bytes_view(json_skip(v), 0);
        len = edit(child, place, all, out);
        size_t whole = json_is_large(out)
                           ? 0
                           : rewrite(v, old, child == NULL ? step.name : nothing,
                                     bytes_view(out, len), count + (child == NULL), out);
        if (whole > 0) return whole;
        l = open_large(v);
    }
    put_item(&l, rank, step.name, bytes_view(out, len));
    return close_large(&l, out);
}

static size_t append_members(json_ref v, json_ref more, uint8_t *out)
{
    uint8_t now[JSON_PACKED_MAX];
    size_t len = json_bytes(v).len;
    bool all_new = json_count(more) >= LEAF_RUN_MIN;
    JSON_EACH (it, more)
        all_new = all_new && json_member(v, it.name, NULL) == NULL;
    if (all_new) {
        struct large l = open_large(v);
        push_all(&l, more);
        return close_large(&l, out);
    }
    memcpy(out, v, len);
    JSON_EACH (it, more) {
        struct json_edits set = {.now = {.verb = EDIT_SET, .value = it.value}};
        len = edit_child(memcpy(now, out, len), (struct json_step){it.name, 0}, nothing, &set, out);
    }
    return len;
}

static size_t append_text(json_ref v, struct bytes more, uint8_t *out)
{
    struct bytes had = json_string_of(v);
    struct json_large text = {.next_serial = 0};
    if (json_is_large(v)) {
        text = json_large_of(v);
    } else if (JSON_HEAD_MAX + had.len + more.len > JSON_PACKED_MAX) {
        tree_add_text(&text.items, had);
    } else {
        uint8_t *to = json_put_string_head(out, had.len + more.len);
        memcpy(to, had.data, had.len);
        memcpy(to + had.len, more.data, more.len);
        return (size_t)(to - out) + had.len + more.len;
    }
    tree_add_text(&text.items, more);
    return put_large(out, TAG_LARGE_STRING, &text);
}

/* Reads the edit after the current one. Its verb is 0 at the end, or if it is malformed. */
static void read_ahead(struct json_edits *all)
{
    struct bytes rest = all->rest;
    struct json_edit next = {.verb = 0};
    if (rest.len > 0 && all->is_trusted) next = json_take_edit(&rest);
    all->is_damaged = rest.len > 0 && !all->is_trusted && !json_take_checked_edit(&rest, &next);
    all->next = all->is_damaged ? (struct json_edit){.verb = 0} : next;
    all->rest = rest;
    struct bytes a = all->now.place, b = all->next.place;
    size_t shared = 0;
    while (shared < a.len && shared < b.len && a.data[shared] == b.data[shared])
        shared++;
    all->shared_bytes = shared;
}

/* Makes the next edit the current one, if it fits v, which the first `above` bytes of its place lead
 * to. */
static bool advance(struct json_edits *all, json_ref v, size_t above)
{
    struct json_edit below = all->next;
    if (above > 0) below.place = bytes_view(below.place.data + above, below.place.len - above);
    assert_slow(!all->is_trusted || json_edit_fits(v, &below));
    if (!all->is_trusted && !json_edit_fits(v, &below)) return false;
    all->now = all->next;
    read_ahead(all);
    return true;
}

/* Applies the current edit, and those that follow it and are below v too. */
static size_t edit_children(json_ref v, struct bytes place, struct json_edits *all, uint8_t *out)
{
    uint8_t now[JSON_PACKED_MAX] UNINITIALIZED;
    size_t above = all->now.place.len - place.len;
    for (;;) {
        struct json_step step = json_take_step(&place);
        size_t len = edit_child(v, step, place, all, out);
        if (all->shared_bytes < above || all->next.place.len <= above || !advance(all, out, above))
            return len;
        v = memcpy(now, out, len);
        place = bytes_view(all->now.place.data + above, all->now.place.len - above);
    }
}

/* Applies the current edit at `place` below v. v is NULL if the edit creates the value. */
static size_t edit(json_ref v, struct bytes place, struct json_edits *all, uint8_t *out)
{
    const struct json_edit *e = &all->now;
    if (place.len > 0) return edit_children(v, place, all, out);
    if (e->verb == EDIT_SET) {
        if (v != NULL) tree_release(v, NULL);
        return adopt(e->value, out);
    }
    if (e->verb == EDIT_POP) return remove_child(v, e->from, out);
    if (e->verb == EDIT_TRIM) return trim(v, e->from, e->count, out);
    if (json_kind(v) == KIND_STRING) return append_text(v, json_string_of(e->value), out);
    if (json_kind(v) == KIND_OBJECT) return append_members(v, e->value, out);
    return insert(v, e->verb == EDIT_INSERT ? e->from : json_count(v), e->value, out);
}

struct json_edits json_edits_of(struct bytes effect, bool is_trusted)
{
    struct json_edits all = {.rest = effect, .is_trusted = is_trusted};
    read_ahead(&all);
    return all;
}

size_t json_edits_apply(json_ref root, struct json_edits *all, uint8_t out[static JSON_PACKED_MAX])
{
    if (all->next.verb == 0) return 0;
    if (advance(all, root, 0)) return edit(root, all->now.place, all, out);
    all->is_damaged = true;
    return 0;
}
