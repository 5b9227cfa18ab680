/* The geo commands, which work on a sorted set whose scores are geohashes. The searches are in
 * geo_search.c. */
#include <stdio.h>

#include "shard/cmd/cmd.h"
#include "shard/cmd/geo_args.h"
#include "shard/cmd/zset_shared.h"
#include "shard/types/zset.h"

/* ---- arguments and replies */

bool geo_arg_point(struct exec *x, uint32_t i, struct geo_point *out)
{
    if (!exec_arg_double(x, i, &out->lon) || !exec_arg_double(x, i + 1, &out->lat)) return false;
    if (geo_is_valid(*out)) return true;
    reply_errorf(x->reply, "ERR invalid longitude,latitude pair %f,%f", out->lon, out->lat);
    return false;
}

bool geo_arg_unit(struct exec *x, uint32_t i, double *metres_out)
{
    static const struct {
        const char *name;
        double metres;
    } units[] = {{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};
    for (size_t k = 0; k < COUNT_OF(units); k++) {
        if (!bytes_is(x->argv[i], units[k].name)) continue;
        *metres_out = units[k].metres;
        return true;
    }
    reply_error(x->reply, "ERR unsupported unit provided. please use M, KM, FT, MI");
    return false;
}

void geo_reply_distance(struct exec *x, double distance)
{
    char text[64];
    int len = snprintf(text, sizeof text, "%.4f", distance);
    reply_bulk(x->reply, bytes_view(text, (size_t)len));
}

void geo_reply_point(struct exec *x, struct geo_point p)
{
    reply_array(x->reply, 2);
    reply_double(x->reply, p.lon);
    reply_double(x->reply, p.lat);
}

/* ---- GEOADD, which runs as a ZADD. */

static bool is_option(struct bytes word, uint32_t *seen)
{
    static const char *const options[] = {"NX", "XX", "CH"};
    for (uint32_t i = 0; i < COUNT_OF(options); i++) {
        if (!bytes_is(word, options[i])) continue;
        *seen |= 1u << i;
        return true;
    }
    return false;
}

static void run_geoadd(struct exec *x)
{
    uint32_t first = 2, seen = 0, argc = 0;
    while (first < x->argc && is_option(x->argv[first], &seen))
        first++;
    if ((x->argc - first) % 3 != 0 || (seen & 3) == 3) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    struct bytes *argv = arena_alloc(x->scratch, x->argc * sizeof *argv);
    for (; argc < first; argc++)
        argv[argc] = x->argv[argc];
    for (uint32_t i = first; i < x->argc; i += 3) {
        struct geo_point p;
        if (!geo_arg_point(x, i, &p)) return;
        char *text = arena_alloc(x->scratch, NUM_I64_TEXT_MAX);
        argv[argc++] = bytes_view(text, num_format_i64(text, (int64_t)geo_score(p)));
        argv[argc++] = x->argv[i + 2];
    }
    x->argv = argv;
    x->argc = argc;
    zset_run_add(x);
}

/* ---- GEOPOS, GEODIST and GEOHASH. */

static bool read_places(struct exec *x, struct record **r)
{
    return exec_read_as(x, x->argv[1], VALUE_ZSET, r);
}

static bool find(const struct record *r, struct bytes member, struct geo_point *out)
{
    double score;
    if (r == NULL || !zset_score(r, member, &score)) return false;
    *out = geo_place(score);
    return true;
}

static void run_geopos(struct exec *x)
{
    struct record *r;
    struct geo_point p;
    if (!read_places(x, &r)) return;
    reply_array(x->reply, (int64_t)x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++) {
        if (find(r, x->argv[i], &p))
            geo_reply_point(x, p);
        else
            reply_null_array(x->reply);
    }
}

static void run_geohash(struct exec *x)
{
    struct record *r;
    struct geo_point p;
    if (!read_places(x, &r)) return;
    reply_array(x->reply, (int64_t)x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++) {
        char text[GEO_TEXT_BYTES];
        if (!find(r, x->argv[i], &p)) {
            reply_null(x->reply);
            continue;
        }
        geo_text(p, text);
        reply_bulk(x->reply, bytes_view(text, sizeof text));
    }
}

static void run_geodist(struct exec *x)
{
    struct record *r;
    struct geo_point a, b;
    double metres = 1;
    if (x->argc > 5) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    if ((x->argc == 5 && !geo_arg_unit(x, 4, &metres)) || !read_places(x, &r)) return;
    if (find(r, x->argv[2], &a) && find(r, x->argv[3], &b))
        geo_reply_distance(x, geo_distance_m(a, b) / metres);
    else
        reply_null(x->reply);
}

/* ---- Command specs. */

#define PLACES .acl = ACL_GEO, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "geo"

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "GEOADD", .run = run_geoadd, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM, PLACES, .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .key_flags = KEY_RW | KEY_UPDATE, .since = "3.2.0", .complexity = "O(log(N)) for each member, N the number of members",
     .summary = "Adds members with their places on the earth, or moves them.",
     .syntax = "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
     .history = "6.2.0:Added the `CH`, `NX` and `XX` options."},
    {.name = "GEODIST", .run = run_geodist, .arity = -4, .flags = CMD_READONLY, PLACES,
     .key_flags = KEY_RO | KEY_ACCESS, .since = "3.2.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .summary = "Returns the distance between two members.", .syntax = "key member1 member2 [M | KM | FT | MI]"},
    {.name = "GEOHASH", .run = run_geohash, .arity = -2, .flags = CMD_READONLY, PLACES, .preset = PRESET_DATA,
     .key_flags = KEY_RO | KEY_ACCESS, .since = "3.2.0", .complexity = "O(1) for each member",
     .summary = "Returns the places of members as geohash strings.", .syntax = "key [member [member ...]]"},
    {.name = "GEOPOS", .run = run_geopos, .arity = -2, .flags = CMD_READONLY, PLACES, .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .key_flags = KEY_RO | KEY_ACCESS, .since = "3.2.0", .complexity = "O(1) for each member",
     .summary = "Returns the longitudes and latitudes of members.", .syntax = "key [member [member ...]]"},
};
// clang-format on

const struct cmd_table geo_cmds = {.rows = rows, .count = COUNT_OF(rows)};
