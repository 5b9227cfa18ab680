/* Searches for members in an area: GEOSEARCH, and the older GEORADIUS family, which takes the same
 * inputs as positional arguments. The result is the reply, or is stored as a sorted set. */
#include <math.h>
#include <stdlib.h>

#include "shard/cmd/cmd.h"
#include "shard/cmd/geo_args.h"
#include "shard/cmd/store.h"
#include "shard/exec/meter.h"
#include "shard/types/zset.h"

enum geo_with { WITH_DISTANCE = 1, WITH_HASH = 2, WITH_POINT = 4 };
enum geo_order { AS_FOUND, NEAREST_FIRST, FARTHEST_FIRST };

struct search {
    struct geo_area area;
    const char *center_by, *shape_by; /* The options that gave the center and the shape, or NULL. */
    /* The sorted set that is searched, or NULL if the key is missing. */
    const struct record *places;
    double unit_m;
    uint32_t with;
    enum geo_order order;
    uint64_t limit; /* COUNT, or 0 for no limit. */
    bool any;       /* ANY: stop at the first matches. */
    uint32_t store_arg;
    bool store_distances;
};

/* The options that a command of this family accepts. */
struct form {
    uint32_t first; /* The index in argv of the first option. */
    bool takes_area, takes_store, stores;
};

/* ---- arguments */

static bool parse_length(struct exec *x, uint32_t i, const char *not_one, double *out)
{
    return num_parse_double(x->argv[i], out) && !isnan(*out) ? true : exec_refuse(x, not_one);
}

static bool parse_radius(struct exec *x, uint32_t i, struct search *s)
{
    s->area.shape = GEO_CIRCLE;
    if (!parse_length(x, i, "ERR need numeric radius", &s->area.radius_m)) return false;
    if (s->area.radius_m < 0) return exec_refuse(x, "ERR radius cannot be negative");
    if (!geo_arg_unit(x, i + 1, &s->unit_m)) return false;
    s->area.radius_m *= s->unit_m;
    return true;
}

static bool parse_box(struct exec *x, uint32_t i, struct search *s)
{
    s->area.shape = GEO_BOX;
    if (!parse_length(x, i, "ERR need numeric width", &s->area.width_m) ||
        !parse_length(x, i + 1, "ERR need numeric height", &s->area.height_m))
        return false;
    if (s->area.width_m < 0 || s->area.height_m < 0)
        return exec_refuse(x, "ERR height or width cannot be negative");
    if (!geo_arg_unit(x, i + 2, &s->unit_m)) return false;
    s->area.width_m *= s->unit_m;
    s->area.height_m *= s->unit_m;
    return true;
}

/* Parses a polygon whose number of corners is at argv[i]. Sets *i_out to the index of its last
 * argument. */
static bool parse_polygon(struct exec *x, uint32_t i, struct search *s, uint32_t *i_out)
{
    int64_t count;
    if (!num_parse_i64(x->argv[i], &count)) return exec_refuse(x, "ERR invalid number of vertices");
    if (count < 3) return exec_refuse(x, "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
    if (count > (int64_t)(x->argc - i - 1) / 2) return exec_refuse(x, ERR_SYNTAX);
    struct geo_point *corners = arena_alloc(x->scratch, (size_t)count * sizeof *corners);
    for (uint32_t k = 0; k < count; k++)
        if (!geo_arg_point(x, i + 1 + 2 * k, &corners[k])) return false;
    s->area.shape = GEO_POLYGON;
    s->area.corners = corners;
    s->area.corners_count = (uint32_t)count;
    geo_center(&s->area);
    *i_out = i + 2 * (uint32_t)count;
    return true;
}

/* Takes a member's position as the center. If the key is missing, any member is accepted. */
static bool parse_member(struct exec *x, uint32_t i, struct search *s)
{
    double score;
    if (s->places == NULL) return true;
    if (!zset_score(s->places, x->argv[i], &score))
        return exec_refuse(x, "ERR could not decode requested zset member");
    s->area.center = geo_place(score);
    return true;
}

/* Returns true if `word` is the option `name`, and records that in *by. An option may be repeated,
 * but may not follow a conflicting one. */
static bool says(struct bytes word, const char *name, const char **by)
{
    if (!bytes_is(word, name) || (*by != NULL && *by != name)) return false;
    *by = name;
    return true;
}

/* Parses a FROM… or BY… option. Returns how many arguments it took, 0 for another word, or -1 after
 * an error reply. */
static int parse_area(struct exec *x, uint32_t i, struct search *s)
{
    uint32_t left = x->argc - i - 1, last = i;
    struct bytes word = x->argv[i];
    if (says(word, "FROMMEMBER", &s->center_by) && left >= 1)
        return parse_member(x, i + 1, s) ? 2 : -1;
    if (says(word, "FROMLONLAT", &s->center_by) && left >= 2)
        return geo_arg_point(x, i + 1, &s->area.center) ? 3 : -1;
    if (says(word, "BYRADIUS", &s->shape_by) && left >= 2)
        return parse_radius(x, i + 1, s) ? 3 : -1;
    if (says(word, "BYBOX", &s->shape_by) && left >= 3) return parse_box(x, i + 1, s) ? 4 : -1;
    if (says(word, "BYPOLYGON", &s->shape_by) && left >= 1)
        return parse_polygon(x, i + 1, s, &last) ? (int)(last - i + 1) : -1;
    return 0;
}

static bool parse_count(struct exec *x, uint32_t i, struct search *s)
{
    int64_t count;
    if (!exec_arg_i64(x, i, &count)) return false;
    if (count <= 0) return exec_refuse(x, "ERR COUNT must be > 0");
    s->limit = (uint64_t)count;
    return true;
}

static const struct {
    const char *name;
    uint32_t with;
    enum geo_order order;
} words[] = {
    {"WITHDIST", WITH_DISTANCE, AS_FOUND}, {"WITHHASH", WITH_HASH, AS_FOUND},
    {"WITHCOORD", WITH_POINT, AS_FOUND},   {"ASC", 0, NEAREST_FIRST},
    {"DESC", 0, FARTHEST_FIRST},
};

static bool parse_word(struct bytes word, struct search *s)
{
    for (size_t k = 0; k < COUNT_OF(words); k++) {
        if (!bytes_is(word, words[k].name)) continue;
        s->with |= words[k].with;
        if (words[k].order != AS_FOUND) s->order = words[k].order;
        return true;
    }
    return false;
}

static bool parse_options(struct exec *x, const struct form *form, struct search *s)
{
    for (uint32_t i = form->first; i < x->argc; i++) {
        struct bytes word = x->argv[i];
        bool more = i + 1 < x->argc;
        if (parse_word(word, s)) {
        } else if (bytes_is(word, "ANY")) {
            s->any = true;
        } else if (bytes_is(word, "COUNT") && more) {
            if (!parse_count(x, ++i, s)) return false;
        } else if (form->takes_store && more &&
                   (bytes_is(word, "STORE") || bytes_is(word, "STOREDIST"))) {
            s->store_distances = bytes_is(word, "STOREDIST");
            s->store_arg = ++i;
        } else if (form->stores && bytes_is(word, "STOREDIST")) {
            s->store_distances = true;
        } else {
            int took = form->takes_area ? parse_area(x, i, s) : 0;
            if (took < 0) return false;
            if (took == 0) return exec_refuse(x, ERR_SYNTAX);
            i += (uint32_t)took - 1;
        }
    }
    return true;
}

/* ---- Finding the members. */

/* Each polygon corner beyond this number is charged as one step of work for each nearby member. */
#define FREE_CORNERS 500u

struct found {
    struct bytes member;
    double distance_m, score;
};

struct result {
    struct exec *x;
    const struct search *search;
    /* With an order and a limit, this is a heap whose top is the item that comes last. */
    struct found *items;
    uint64_t count, room;
    bool is_refused;
};

/* Returns a negative number if `a` comes first. */
static int compare(const struct found *a, const struct found *b, enum geo_order order)
{
    int by = (a->distance_m > b->distance_m) - (a->distance_m < b->distance_m);
    if (order == FARTHEST_FIRST) by = -by;
    if (by == 0) by = (a->score > b->score) - (a->score < b->score);
    return by != 0 ? by : bytes_compare(a->member, b->member);
}

static int nearest_first(const void *a, const void *b)
{
    return compare(a, b, NEAREST_FIRST);
}

static int farthest_first(const void *a, const void *b)
{
    return compare(a, b, FARTHEST_FIRST);
}

static void sink(struct result *r, uint64_t at)
{
    enum geo_order order = r->search->order;
    for (uint64_t child; (child = 2 * at + 1) < r->count; at = child) {
        if (child + 1 < r->count && compare(&r->items[child], &r->items[child + 1], order) < 0)
            child++;
        if (compare(&r->items[at], &r->items[child], order) >= 0) return;
        struct found t = r->items[at];
        r->items[at] = r->items[child];
        r->items[child] = t;
    }
}

static bool is_full(const struct result *r)
{
    return r->search->limit > 0 && r->count == r->search->limit;
}

static void grow(struct result *r)
{
    r->room = r->room == 0 ? 16 : r->room * 2;
    struct found *larger = arena_alloc(r->x->scratch, r->room * sizeof *larger);
    if (r->count > 0) memcpy(larger, r->items, r->count * sizeof *larger);
    r->items = larger;
}

static void add(struct result *r, const struct found *f, bool copied)
{
    bool replaces = is_full(r);
    if (replaces && compare(f, &r->items[0], r->search->order) >= 0) return;
    if (!replaces && r->count == r->room) grow(r);
    struct found *to = &r->items[replaces ? 0 : r->count++];
    *to = *f;
    if (copied) {
        uint8_t *own = arena_alloc(r->x->scratch, f->member.len);
        memcpy(own, f->member.data, f->member.len);
        to->member.data = own;
    }
    if (replaces)
        sink(r, 0);
    else if (is_full(r) && !r->search->any)
        for (uint64_t i = r->count / 2; i-- > 0;)
            sink(r, i);
}

/* Tests `count` members from `rank` on. Returns false when enough have been found. */
static bool look_at(struct result *r, const struct record *places, uint64_t rank, uint64_t count)
{
    struct zset_iter it;
    char tmp[NUM_I64_TEXT_MAX];
    struct found f;
    uint32_t corners = r->search->area.shape == GEO_POLYGON ? r->search->area.corners_count : 0;
    r->is_refused = corners > FREE_CORNERS && !exec_spend(r->x, count * (corners - FREE_CORNERS));
    if (r->is_refused) return false;
    zset_iter_start(places, rank, 1, &it);
    for (; count > 0 && zset_iter_next(&it, tmp, &f.member, &f.score); count--) {
        if (!geo_has(&r->search->area, geo_place(f.score), &f.distance_m)) continue;
        add(r, &f, f.member.data == (const uint8_t *)tmp);
        if (r->search->any && is_full(r)) return false;
    }
    return true;
}

static uint64_t count_scores(const struct record *places, double min, double end, uint64_t *first)
{
    struct zset_range range = {.min = min, .max = end, .max_open = true};
    return zset_count_scores(places, &range, first);
}

/* Returns the index of the range that contains the center. */
static uint32_t find_center(const struct geo_area *a, const struct geo_range *ranges, uint32_t n)
{
    if (!geo_is_valid(a->center)) return 0;
    double score = geo_score(a->center);
    for (uint32_t i = 0; i < n; i++)
        if (score < ranges[i].end) return i;
    return 0;
}

/* Searches the score range that contains the center first, and then the others, so that ANY and
 * unordered searches find nearby members first. */
static void find(struct result *r, const struct record *places)
{
    struct geo_range ranges[GEO_RANGES_MAX];
    uint32_t n = geo_ranges(&r->search->area, ranges),
             from = find_center(&r->search->area, ranges, n);
    if (!record_is_full(places)) { /* A small set is cheaper to read whole. */
        double middle = ranges[from].first;
        ranges[0] = (struct geo_range){.first = middle, .end = GEO_SCORES_END};
        ranges[1] = (struct geo_range){.first = 0, .end = middle};
        n = 2;
        from = 0;
    }
    for (uint32_t i = 0; i < n; i++) {
        const struct geo_range *range = &ranges[(from + i) % n];
        uint64_t first, count = count_scores(places, range->first, range->end, &first);
        if (count > 0 && !look_at(r, places, first, count)) return;
    }
}

static void sort(struct result *r)
{
    if (r->search->order == AS_FOUND || r->count == 0) return;
    qsort(r->items, r->count, sizeof *r->items,
          r->search->order == NEAREST_FIRST ? nearest_first : farthest_first);
}

/* ---- Writing the reply. */

static void reply_found(struct exec *x, const struct result *r)
{
    uint32_t with = r->search->with;
    reply_array(x->reply, (int64_t)r->count);
    for (uint64_t i = 0; i < r->count; i++) {
        const struct found *f = &r->items[i];
        if (with != 0) reply_array(x->reply, 1 + __builtin_popcount(with));
        reply_bulk(x->reply, f->member);
        if (with & WITH_DISTANCE) geo_reply_distance(x, f->distance_m / r->search->unit_m);
        if (with & WITH_HASH) reply_i64(x->reply, (int64_t)f->score);
        if (with & WITH_POINT) geo_reply_point(x, geo_place(f->score));
    }
}

/* Builds the sorted set to store. Returns NULL if memory runs out. */
static struct record *build(struct bytes key, const struct result *r)
{
    struct record *fresh = zset_try_new(key, -1);
    if (fresh == NULL) return NULL;
    size_t longest = 0;
    for (uint64_t i = 0; i < r->count; i++)
        if (r->items[i].member.len > longest) longest = r->items[i].member.len;
    bool ok = zset_try_expect(&fresh, r->count, longest);
    for (uint64_t i = 0; ok && i < r->count; i++) {
        const struct found *f = &r->items[i];
        double score = r->search->store_distances ? f->distance_m / r->search->unit_m : f->score;
        ok = zset_put(&fresh, f->member, score) >= 0;
    }
    if (ok) return fresh;
    record_free(fresh);
    return NULL;
}

static void store(struct exec *x, const struct result *r, const char *event)
{
    struct bytes key = x->argv[r->search->store_arg];
    exec_build_for(x, key);
    store_result(x, key, build(key, r), NOTIFY_ZSET, event);
}

static void search(struct exec *x, struct search *s, const char *event)
{
    struct result r = {.x = x, .search = s};
    if (s->places == NULL) {
        if (s->store_arg != 0)
            store_nothing(x, x->argv[s->store_arg]);
        else
            reply_array(x->reply, 0);
        return;
    }
    /* COUNT without ANY returns the nearest members, so it implies sorting by distance. */
    if (s->limit > 0 && s->order == AS_FOUND && !s->any) s->order = NEAREST_FIRST;
    find(&r, s->places);
    sort(&r);
    if (r.is_refused)
        reply_error(x->reply, ERR_STEPS);
    else if (s->store_arg != 0)
        store(x, &r, event);
    else
        reply_found(x, &r);
}

/* ---- GEOSEARCH, GEOSEARCHSTORE */

/* Replies with an error that spells the command as the client did. */
static bool refuse_parts(struct exec *x, const char *parts)
{
    struct bytes name = x->argv[0];
    reply_errorf(x->reply, "ERR exactly one of %s can be specified for %.*s", parts,
                 (int)(name.len < 32 ? name.len : 32), (const char *)name.data);
    return false;
}

static bool check(struct exec *x, const struct search *s)
{
    if (s->store_arg != 0 && s->with != 0) {
        reply_errorf(x->reply,
                     "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
                     s->store_arg == 1 ? "GEOSEARCHSTORE" : "STORE option in GEORADIUS");
        return false;
    }
    bool polygon = s->shape_by != NULL && s->area.shape == GEO_POLYGON;
    /* A polygon's center is computed from its corners, so FROMMEMBER and FROMLONLAT are not allowed
     * with it. */
    if (polygon && s->center_by != NULL) return exec_refuse(x, ERR_SYNTAX);
    if (!polygon && s->center_by == NULL) return refuse_parts(x, "FROMMEMBER or FROMLONLAT");
    if (s->shape_by == NULL) return refuse_parts(x, "BYRADIUS and BYBOX");
    return !s->any || s->limit > 0 ||
           exec_refuse(x, "ERR the ANY argument requires COUNT argument");
}

static void run_on(struct exec *x, const struct form *form, struct search *s, const char *event)
{
    if (parse_options(x, form, s) && check(x, s)) search(x, s, event);
}

static void run_geosearch(struct exec *x)
{
    struct record *r;
    if (exec_read_as(x, x->argv[1], VALUE_ZSET, &r))
        run_on(x, &(struct form){.first = 2, .takes_area = true},
               &(struct search){.places = r, .unit_m = 1}, NULL);
}

static void run_geosearchstore(struct exec *x)
{
    struct record *r;
    if (exec_read_as(x, x->argv[2], VALUE_ZSET, &r))
        run_on(x, &(struct form){.first = 3, .takes_area = true, .stores = true},
               &(struct search){.places = r, .unit_m = 1, .store_arg = 1}, "geosearchstore");
}

/* ---- GEORADIUS and its relatives */

static uint32_t find_keys(const struct bytes *argv, uint32_t argc, uint32_t *positions_out)
{
    uint32_t n = 0;
    if (argc > 1) positions_out[n++] = 1;
    for (uint32_t i = 5; i + 1 < argc; i++) {
        if (!bytes_is(argv[i], "STORE") && !bytes_is(argv[i], "STOREDIST")) continue;
        positions_out[1] = ++i; /* If STORE is repeated, the last one wins. */
        n = 2;
    }
    return n;
}

static void radius(struct exec *x, bool of_member, bool takes_store)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_ZSET, &r)) return;
    struct search s = {.places = r, .center_by = "", .shape_by = ""};
    uint32_t at = of_member ? 3 : 4;
    if (!(of_member ? parse_member(x, 2, &s) : geo_arg_point(x, 2, &s.area.center))) return;
    /* If the center is a member of a missing key, the radius is not validated. */
    if ((r != NULL || !of_member) && !parse_radius(x, at, &s)) return;
    run_on(x, &(struct form){.first = at + 2, .takes_store = takes_store}, &s, "georadiusstore");
}

static void run_georadius(struct exec *x)
{
    radius(x, false, true);
}

static void run_georadius_ro(struct exec *x)
{
    radius(x, false, false);
}

static void run_georadiusbymember(struct exec *x)
{
    radius(x, true, true);
}

static void run_georadiusbymember_ro(struct exec *x)
{
    radius(x, true, false);
}

/* ---- Command specs. */

#define SEARCHES .acl = ACL_GEO, .spread = SPREAD_KEY, .group = "geo"
#define STORES                                                                                     \
    .flags = CMD_WRITE | CMD_DENYOOM | CMD_MOVABLE_KEYS, .find_keys = find_keys,                   \
    .key_specs_count = 3
#define COST "O(N+log(M)), N the number of members near the area, M of all members"
#define WORDS "[WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]"
#define UNIT "<M | KM | FT | MI>"
#define AREA                                                                                       \
    "[FROMMEMBER member | FROMLONLAT longitude latitude] <BYRADIUS radius " UNIT                   \
    " | BYBOX width height " UNIT                                                                  \
    " | BYPOLYGON num-vertices longitude latitude [longitude latitude ...]>"

// clang-format off
#define STORE_SPECS(from) { \
    {.flags = KEY_RO | KEY_ACCESS, .begin_index = 1, .step = 1}, \
    {.flags = KEY_OW | KEY_UPDATE, .begin_keyword = "STORE", .begin_index = from, .step = 1}, \
    {.flags = KEY_OW | KEY_UPDATE, .begin_keyword = "STOREDIST", .begin_index = from, .step = 1}}
static const struct cmd_key_spec radius_specs[] = STORE_SPECS(6), member_specs[] = STORE_SPECS(5);
static const struct cmd_key_spec store_specs[] = {
    {.flags = KEY_OW | KEY_UPDATE, .begin_index = 1, .step = 1},
    {.flags = KEY_RO | KEY_ACCESS, .begin_index = 2, .step = 1},
};
static const struct cmd_spec rows[] = {
    {.name = "GEORADIUS", .run = run_georadius, .arity = -6, SEARCHES, STORES, .key_specs = radius_specs, .keys = {1, 1, 1}, .since = "3.2.0", .complexity = COST, .preset = PRESET_DATA,
     .summary = "Finds or stores the members around a place; GEOSEARCH is its newer name.",
     .syntax = "key longitude latitude radius " UNIT " " WORDS " [STORE key | STOREDIST key]",
     .history = "6.2.0:Added the `ANY` option for `COUNT`.\n7.0.0:Added support for uppercase unit names."},
    {.name = "GEORADIUSBYMEMBER", .run = run_georadiusbymember, .arity = -5, SEARCHES, STORES, .key_specs = member_specs, .keys = {1, 1, 1}, .since = "3.2.0", .complexity = COST, .preset = PRESET_DATA,
     .summary = "Finds or stores the members around another one; GEOSEARCH is its newer name.",
     .syntax = "key member radius " UNIT " " WORDS " [STORE key | STOREDIST key]"},
    {.name = "GEORADIUSBYMEMBER_RO", .run = run_georadiusbymember_ro, .arity = -5, .flags = CMD_READONLY, SEARCHES, .keys = {1, 1, 1},
     .key_flags = KEY_RO | KEY_ACCESS, .since = "3.2.10", .complexity = COST, .preset = PRESET_DATA,
     .summary = "Finds the members around another one; GEOSEARCH is its newer name.", .syntax = "key member radius " UNIT " " WORDS},
    {.name = "GEORADIUS_RO", .run = run_georadius_ro, .arity = -6, .flags = CMD_READONLY, SEARCHES, .keys = {1, 1, 1},
     .key_flags = KEY_RO | KEY_ACCESS, .since = "3.2.10", .complexity = COST, .preset = PRESET_DATA,
     .summary = "Finds the members around a place; GEOSEARCH is its newer name.", .syntax = "key longitude latitude radius " UNIT " " WORDS},
    {.name = "GEOSEARCH", .run = run_geosearch, .arity = -7, .flags = CMD_READONLY, SEARCHES, .keys = {1, 1, 1},
     .key_flags = KEY_RO | KEY_ACCESS, .since = "6.2.0", .complexity = COST, .preset = PRESET_DATA,
     .summary = "Finds the members in a circle, a box or a polygon.", .syntax = "key " AREA " [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]"},
    {.name = "GEOSEARCHSTORE", .run = run_geosearchstore, .arity = -8, .flags = CMD_WRITE | CMD_DENYOOM, SEARCHES, .keys = {1, 2, 1},
     .key_specs = store_specs, .key_specs_count = COUNT_OF(store_specs), .since = "6.2.0", .complexity = COST, .preset = PRESET_DATA,
     .summary = "Stores the members in a circle, a box or a polygon.", .syntax = "destination source " AREA " [ASC | DESC] [COUNT count [ANY]] [STOREDIST]"},
};
// clang-format on

const struct cmd_table geo_search_cmds = {.rows = rows, .count = COUNT_OF(rows)};
