/* The commands that store or delete whole values: JSON.SET, JSON.MSET, JSON.MERGE and JSON.DEL. */
#include <math.h>

#include "engines/json/call.h"
#include "shard/base/arena_steps.h"
#include "shard/base/memory/account.h"
#include "shard/cmd/store.h"
#include "shard/exec/foreign.h"

#define ERR_NOT_AT_ROOT "ERR new objects must be created at the root"

/* ---- FPHA: arrays of floating-point numbers are rounded to a narrower type */

struct precision {
    const char *name;
    /* The number of significand bits, and the exponent of the smallest subnormal number. */
    int bits, least_exponent;
    double largest;
};
static const struct precision precisions[] = {{"FP16", 11, -24, 65504},
                                              {"BF16", 8, -133, 0x1.fep127},
                                              {"FP32", 24, -149, 0x1.fffffep127},
                                              {"FP64", 53, 0, 0}};

static bool add_rounded_number(struct buf *out, double v, const struct precision *p)
{
    uint8_t *to = buf_room(out, JSON_HEAD_MAX);
    int exponent;
    (void)frexp(v, &exponent);
    int last = exponent - p->bits > p->least_exponent ? exponent - p->bits : p->least_exponent;
    if (p->largest > 0) v = ldexp(nearbyint(ldexp(v, -last)), last);
    if (p->largest > 0 && fabs(v) > p->largest) return false;
    out->len +=
        (size_t)((p->largest > 0 ? json_put_single(to, (float)v) : json_put_double(to, v)) - to);
    return true;
}

static bool add_rounded(struct buf *out, json_ref v, const struct precision *p)
{
    if (!json_is_container(v)) {
        json_flatten(out, v);
        return true;
    }
    bool only_numbers = *v == TAG_ARRAY, has_fraction = false, ok = true;
    JSON_EACH (it, v) {
        only_numbers &= json_is_number(it.value);
        has_fraction |= json_kind(it.value) == KIND_NUMBER;
    }
    size_t opened = json_open(out);
    JSON_EACH (it, v) {
        if (it.name.data != NULL) json_add_name(out, it.name);
        ok &= only_numbers && has_fraction ? add_rounded_number(out, json_number(it.value), p)
                                           : add_rounded(out, it.value, p);
    }
    json_close(out, opened, *v, json_count(v));
    return ok;
}

static bool round_arrays(struct exec *x, struct json_parsed *parsed, const struct precision *p)
{
    struct buf flat = {.tag = MEM_EXEC};
    bool fits = add_rounded(&flat, parsed->value, p);
    parsed->value = json__keep(x, &flat);
    if (!fits) reply_errorf(x->reply, "ERR value out of range for %s", p->name);
    return fits;
}

/* ---- Creating a location that does not exist yet. */

/* Appends the value, nested in objects with the names of these segments. */
static void add_nested(struct buf *out, const struct json_segment *s, json_ref v)
{
    if (s == NULL) {
        json_flatten(out, v);
        return;
    }
    size_t opened = json_open(out);
    json_add_name(out, s->name);
    add_nested(out, s->next, v);
    json_close(out, opened, TAG_OBJECT, 1);
}

/* Adds the edit that creates the place of a path without matches. It adds none if a parent is
 * missing or is not an object. */
static bool add_new_place(struct json_call *c, const struct json_parsed *parsed, bool makes_parents)
{
    const struct json_segment *s = c->path.first;
    struct buf place = {.tag = MEM_EXEC}, nested = {.tag = MEM_EXEC};
    uint32_t depth = parsed->depth;
    bool only_names = true, ends_with_index = false, fits = true, ok = true;
    struct json_step step;
    /* In commands imported from Redis, a missing key may be a document that JSON.DEL emptied: Moon
     * deleted it, but the source kept it. So create the parents. */
    makes_parents |= c->root == NULL && exec_is_foreign(c->x);
    if (c->root == NULL && s != NULL && !makes_parents) return exec_refuse(c->x, ERR_NOT_AT_ROOT);
    if (!c->path.is_static) return exec_refuse(c->x, "ERR wrong static path");
    for (json_ref v = c->root; v != NULL && fits; s = s->next, depth++) {
        fits = json_segment_step(s, v, &step);
        ends_with_index = s->kind == SEGMENT_INDEX;
        if (fits) json_add_step(&place, step);
        if (fits) v = json_child(v, step);
    }
    for (const struct json_segment *rest = s; rest != NULL; rest = rest->next, depth++) {
        ends_with_index = rest->kind == SEGMENT_INDEX;
        only_names &= !ends_with_index;
    }
    if (ends_with_index) {
        ok = exec_refuse(c->x, "ERR array index out of range");
    } else if (fits && (s == NULL || (makes_parents && only_names))) {
        ok = json__check_depth(c, depth);
        if (ok && s != NULL) add_nested(&nested, s, parsed->value);
        json_ref value = s != NULL ? nested.data : parsed->value;
        ok = ok && json__add_edit(c, &(struct json_edit){EDIT_SET, buf_bytes(&place), value, 0, 0});
    }
    buf_free(&place);
    buf_free(&nested);
    return ok;
}

/* ---- JSON.SET and JSON.MSET */

struct set_options {
    bool if_missing, if_present, makes_parents;
    const struct precision *precision;
    int64_t expire_ms; /* 0 keeps the key's TTL. */
};

static bool read_time(struct exec *x, uint32_t i, struct set_options *o)
{
    static const char *const words[] = {"EX", "PX", "EXAT", "PXAT"};
    int64_t number;
    for (uint32_t k = 0; k < COUNT_OF(words) && o->expire_ms == 0; k++) {
        if (!bytes_is(x->argv[i], words[k])) continue;
        if (!exec_arg_i64(x, i + 1, &number)) return false;
        if (number <= 0) exec_reply_bad_time(x);
        return number > 0 &&
               exec_arg_expire(x, i + 1, k % 2 == 0 ? 1000 : 1, k >= 2, &o->expire_ms);
    }
    return exec_refuse(x, ERR_SYNTAX);
}

static bool read_set_options(struct exec *x, struct set_options *o)
{
    for (uint32_t i = 4; i < x->argc; i++) {
        if (bytes_is(x->argv[i], "NX") && !o->if_present) {
            o->if_missing = true;
        } else if (bytes_is(x->argv[i], "XX") && !o->if_missing) {
            o->if_present = true;
        } else if (bytes_is(x->argv[i], "MKPATH")) {
            o->makes_parents = true;
        } else if (i + 1 == x->argc) {
            return exec_refuse(x, ERR_SYNTAX);
        } else if (bytes_is(x->argv[i], "FORMAT")) {
            if (bytes_is(x->argv[++i], "BSON"))
                return exec_refuse(x, "ERR FORMAT BSON is not supported: send JSON text");
            if (!bytes_is(x->argv[i], "JSON") && !bytes_is(x->argv[i], "STRING"))
                return exec_refuse(x, "ERR wrong format: FORMAT takes JSON or STRING");
        } else if (bytes_is(x->argv[i++], "FPHA")) {
            o->precision = NULL;
            for (size_t k = 0; k < COUNT_OF(precisions); k++)
                if (bytes_is(x->argv[i], precisions[k].name)) o->precision = &precisions[k];
            if (o->precision == NULL)
                return exec_refuse(x, "ERR FPHA takes FP16, BF16, FP32 or FP64");
        } else if (!read_time(x, i - 1, o)) {
            return false;
        }
    }
    return true;
}

/* Leaves the effect empty if nothing is to be set. */
static bool plan_set(struct json_call *c, const struct json_parsed *parsed,
                     const struct set_options *o)
{
    if (c->root != NULL && !json__select(c)) return false;
    if (c->count == 0) return o->if_present || add_new_place(c, parsed, o->makes_parents);
    if (o->if_missing) return true;
    for (struct json_match *m = c->matches; m < c->matches + c->count; m++) {
        m->edit.verb = EDIT_SET;
        m->edit.value = parsed->value;
    }
    struct json_order order = json__order(c, true);
    for (uint32_t i = 0; i < order.count; i++)
        if (!json__check_depth(c, order.matches[i]->depth + parsed->depth)) return false;
    return json__add_edits(c, order);
}

void json__run_set(struct exec *x)
{
    struct set_options o = {.expire_ms = 0};
    struct json_parsed parsed;
    struct json_call c;
    if (!read_set_options(x, &o) || !json__begin(&c, x, 2) ||
        !json__parse(x, x->argv[3], &parsed) ||
        (o.precision != NULL && !round_arrays(x, &parsed, o.precision)) ||
        !json__open(&c, x->argv[1]) || !plan_set(&c, &parsed, &o))
        return;
    if (c.effect.len == 0) {
        reply_null(x->reply);
    } else if (o.expire_ms != 0 && o.expire_ms <= exec_passed_ms(x)) {
        (void)json__give_up(&c);
        if (c.key.value != NULL) engine_key_delete(x, &c.key, "json.set");
        reply_ok(x->reply);
    } else if (json__commit(&c, "json.set", o.expire_ms)) {
        reply_ok(x->reply);
    }
}

#define JUDGED_ARGUMENT_BYTES (32u << 10)

/* The triples keep their compiled paths and matches in the dry run, and again when they run. */
static bool affords_scratch(struct exec *x, size_t *unjudged, size_t bytes)
{
    if ((*unjudged += bytes) < JUDGED_ARGUMENT_BYTES || exec_meter(x)->is_unlimited) return true;
    *unjudged = 0;
    return account_takes_work(account_payer(), arena_bytes(x->scratch)) ||
           exec_refuse(x, ERR_BUDGET);
}

/* Dry-runs each key/path/value triple of JSON.MSET on the unchanged key, and reserves WAL space for
 * all of them. */
static bool check_triples(struct exec *x, struct json_parsed *parsed)
{
    static const struct set_options plain;
    struct json_call c;
    size_t bytes = 0, copies_bytes = 0, unjudged = 0;
    for (uint32_t i = 1; i < x->argc; i += 3, parsed++) {
        if (!json__begin(&c, x, i + 1) || !json__parse(x, x->argv[i + 2], parsed) ||
            !json__open(&c, x->argv[i]) || !plan_set(&c, parsed, &plain))
            return false;
        bytes += 2 * (x->argv[i].len + JSON_RECORD_BYTES) + c.effect.len;
        if (c.effect.len == 0) parsed->value = NULL;
        (void)json__give_up(&c);
        copies_bytes += c.copies_bytes;
        if (!affords_scratch(x, &unjudged, x->argv[i + 1].len + x->argv[i + 2].len)) return false;
        if (!json__check_copies(x, copies_bytes) ||
            !store_fits_quota(x, copies_bytes, x->argv[1], NULL) || !exec_reserve(x, bytes))
            return false;
    }
    return true;
}

/* Charges JSON.MSET for keys that it names repeatedly. Triples with a static path are cheap and are
 * not charged; any other may walk its whole document. */
static bool afford_triples(struct exec *x)
{
    struct bytes *keys = arena_alloc(x->scratch, x->argc / 3 * sizeof *keys);
    struct json_call c;
    uint32_t count = 0;
    for (uint32_t i = 1; x->argc > 3 * FREE_REPEATS && i < x->argc; i += 3) {
        struct arena_mark mark = arena_mark(x->scratch);
        if (!json__begin(&c, x, i + 1)) return false;
        if (!c.path.is_static) keys[count++] = x->argv[i];
        arena_rewind(x->scratch, mark);
    }
    return exec_afford_repeats(x, keys, count, exec_cost_of_key, NULL);
}

/* A triple is skipped if its path's parent is missing, either before the command or after an
 * earlier triple. The reply is then null. */
void json__run_mset(struct exec *x)
{
    static const struct set_options plain;
    struct reply muted = {.muted = true}, *reply = x->reply;
    struct json_call c;
    bool ok = true, is_whole = true;
    if (x->argc % 3 != 1) {
        exec_reply_arity(x);
        return;
    }
    struct json_parsed *parsed = arena_alloc(x->scratch, x->argc / 3 * sizeof *parsed);
    if (!afford_triples(x) || !check_triples(x, parsed)) return;
    exec_meter_end(); /* The dry run has been metered, and the loop below repeats the same work. */
    exec_log_group_begin(x);
    for (uint32_t i = 1; ok && i < x->argc; i += 3, parsed++) {
        x->reply = &muted;
        bool planned = parsed->value != NULL && json__begin(&c, x, i + 1) &&
                       json__open(&c, x->argv[i]) && plan_set(&c, parsed, &plain) &&
                       c.effect.len > 0;
        x->reply = reply;
        is_whole &= planned;
        ok = !planned || json__commit(&c, "json.mset", 0);
    }
    exec_log_group_end(x);
    if (ok) (is_whole ? reply_ok : reply_null)(x->reply);
}

/* ---- JSON.MERGE, by RFC 7396. Only what the patch names is changed and logged. */

static void add_without_nulls(struct buf *out, json_ref patch)
{
    uint32_t count = 0;
    if (json_kind(patch) != KIND_OBJECT) {
        json_flatten(out, patch);
        return;
    }
    size_t opened = json_open(out);
    JSON_EACH (it, patch) {
        if (*it.value == TAG_NULL) continue;
        json_add_name(out, it.name);
        add_without_nulls(out, it.value);
        count++;
    }
    json_close(out, opened, TAG_OBJECT, count);
}

/* `target` is NULL for a new member. */
static bool add_merge(struct json_call *c, struct buf *place, json_ref target, json_ref patch)
{
    size_t own = place->len;
    bool ok = true;
    if (target == NULL || json_kind(target) != KIND_OBJECT || json_kind(patch) != KIND_OBJECT) {
        struct buf value = {.tag = MEM_EXEC};
        add_without_nulls(&value, patch);
        ok = json__add_edit(c, &(struct json_edit){EDIT_SET, buf_bytes(place), value.data, 0, 0});
        buf_free(&value);
        return ok;
    }
    JSON_EACH (it, patch) {
        json_ref member = json_member(target, it.name, NULL);
        place->len = own;
        json_add_step(place, (struct json_step){it.name, 0});
        struct json_edit removal = {.verb = own == 0 ? EDIT_UNSET : EDIT_DELETE,
                                    .place = buf_bytes(place)};
        if (*it.value != TAG_NULL) ok = add_merge(c, place, member, it.value);
        if (*it.value == TAG_NULL && member != NULL) ok = json__add_edit(c, &removal);
        if (!ok) break;
    }
    return ok;
}

/* Returns true if the merge patch does not touch the value at `place`, which is relative to the
 * patch's target. */
static bool spares(json_ref patch, struct bytes place)
{
    while (place.len > 0 && json_kind(patch) == KIND_OBJECT) {
        struct json_step step = json_take_step(&place);
        if (step.name.data == NULL) return false;
        patch = json_member(patch, step.name, NULL);
        if (patch == NULL) return true;
    }
    return false;
}

/* A match inside another is merged only if the outer merge does not reach it. */
static bool plan_merge(struct json_call *c, const struct json_parsed *patch)
{
    struct buf place = {.tag = MEM_EXEC};
    struct bytes around[JSON_DEPTH_MAX + 1];
    uint32_t depth = 0;
    bool ok = true;
    for (uint32_t i = 0; i < c->count; i++)
        c->matches[i].edit.verb = EDIT_SET;
    struct json_order order = json__order(c, false);
    for (uint32_t i = 0; ok && i < order.count; i++) {
        const struct json_match *m = order.matches[i];
        struct bytes own = m->edit.place;
        bool spared = true;
        while (depth > 0 &&
               (around[depth - 1].len > own.len ||
                !bytes_equal(around[depth - 1], bytes_view(own.data, around[depth - 1].len))))
            depth--;
        for (uint32_t k = 0; k < depth; k++)
            spared &=
                spares(patch->value, bytes_view(own.data + around[k].len, own.len - around[k].len));
        if (!spared) continue;
        around[depth++] = own;
        place.len = 0;
        buf_add_bytes(&place, own);
        ok = json__check_depth(c, m->depth + patch->depth) &&
             add_merge(c, &place, m->value, patch->value);
    }
    buf_free(&place);
    return ok || json__give_up(c);
}

void json__run_merge(struct exec *x)
{
    struct json_parsed patch;
    struct json_call c;
    if (!json__begin(&c, x, 2) || !json__parse(x, x->argv[3], &patch) ||
        !json__open(&c, x->argv[1]) || (c.root != NULL && !json__select(&c)) ||
        !(c.count > 0 ? plan_merge(&c, &patch) : add_new_place(&c, &patch, false)))
        return;
    if (c.count == 0 && c.effect.len == 0)
        reply_null(x->reply);
    else if (json__commit(&c, "json.merge", 0))
        reply_ok(x->reply);
}

/* ---- JSON.DEL */

void json__run_del(struct exec *x)
{
    struct json_call c;
    uint32_t of_root = 0;
    bool keeps = x->argc == 4 && exec_is_foreign(x) && bytes_is(x->argv[3], FOREIGN_KEEP_EMPTY);
    if (x->argc > 3u + keeps) exec_reply_arity(x);
    if (x->argc > 3u + keeps || !json__begin(&c, x, 2) || !json__open(&c, x->argv[1]) ||
        (c.root != NULL && !json__select(&c)))
        return;
    for (uint32_t i = 0; i < c.count; i++)
        c.matches[i].edit.verb = EDIT_DELETE;
    struct json_order order = json__order(&c, true);
    for (uint32_t i = 0; i < order.count; i++)
        of_root += order.matches[i]->depth == 1;
    if (order.count > 0 && (c.path.first == NULL || (of_root == json_count(c.root) && !keeps)))
        engine_key_delete(x, &c.key, "json.del");
    else if (!json__add_edits(&c, order) || !json__commit(&c, "json.del", 0))
        return;
    reply_i64(x->reply, order.count);
}
