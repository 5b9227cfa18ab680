/* engines/search/config.c: FT.CONFIG: the settings `search-…` by the names that RediSearch has for them. Runs on the connection's
 * thread. */
#include "engines/search/search.h"
#include "shard/base/glob.h"
#include "shard/base/num.h"
#include "shard/exec/meter.h"

struct search_settings search_settings = {.default_dialect = 2,
                                          .max_search_results = FIND_RESULTS_MAX,
                                          .max_aggregate_results = -1,
                                          .min_prefix = 1,
                                          .max_expansions = -1};

static const struct option {
    const char *name, *help;
    /* The numeric setting. NULL for ON_TIMEOUT and DEFAULT_SCORER, whose values are keywords. */
    _Atomic int64_t *value;
    int64_t min, max;
} options[] = {
    {"DEFAULT_DIALECT", "The dialect of queries that name none", &search_settings.default_dialect,
     1, 4},
    {"DEFAULT_SCORER", "The scorer of queries that name none", NULL, 0, 0},
    {"MAXAGGREGATERESULTS", "The most rows that LIMIT of FT.AGGREGATE may ask for",
     &search_settings.max_aggregate_results, -1, INT64_MAX},
    {"MAXEXPANSIONS", "Without effect: a pattern finds all its words",
     &search_settings.max_expansions, -1, INT64_MAX},
    {"MAXPREFIXEXPANSIONS", "Without effect: a pattern finds all its words",
     &search_settings.max_expansions, -1, INT64_MAX},
    {"MAXSEARCHRESULTS", "The most documents that LIMIT of FT.SEARCH may ask for",
     &search_settings.max_search_results, -1, INT64_MAX},
    {"MINPREFIX", "Shorter prefixes, suffixes and infixes find nothing",
     &search_settings.min_prefix, 1, INT32_MAX},
    {"ON_TIMEOUT",
     "RETURN lets FT.SEARCH in RESP3 give a partial result with a warning, not an error", NULL, 0,
     0},
    {"TIMEOUT", "Query (search) timeout", &search_settings.timeout_ms, 0, INT32_MAX},
};

static bool is_scorer(const struct option *o)
{
    return strcmp(o->name, "DEFAULT_SCORER") == 0;
}

static void reply_value(struct reply *r, const struct option *o)
{
    char number[NUM_I64_TEXT_MAX];
    if (is_scorer(o))
        reply_bulk_text(r, text_scoring_name(search_settings.default_scorer));
    else if (o->value == NULL)
        reply_bulk_text(r, search_settings.on_timeout == ON_TIMEOUT_FAIL ? "fail" : "return");
    else if (*o->value < 0)
        reply_bulk_text(r, "unlimited");
    else
        reply_bulk(r, bytes_view(number, num_format_i64(number, *o->value)));
}

static void get(struct call *c, bool helps)
{
    struct reply *r = c->reply;
    int64_t count = 0, steps_left = EXEC_STEPS;
    struct reply_later later = reply_later(r, r->proto == 3 ? '%' : '*');
    for (uint32_t i = 0; i < COUNT_OF(options); i++) {
        if (!glob_match_steps(c->argv[2], bytes_of(options[i].name), true, &steps_left)) continue;
        if (r->proto != 3) reply_array(r, helps ? 5 : 2);
        reply_status(r, options[i].name);
        if (helps) {
            if (r->proto == 3) reply_map(r, 2);
            reply_status(r, "Description");
            reply_status(r, options[i].help);
            reply_status(r, "Value");
        }
        reply_value(r, &options[i]);
        count++;
    }
    reply_later_within(r, later, count, steps_left);
}

/* Returns the error, or NULL. */
static const char *set(const struct option *o, struct bytes value)
{
    int64_t n;
    enum text_scoring scorer;
    if (is_scorer(o)) {
        if (!text_scoring_named(value, &scorer)) return "Invalid default scorer value";
        search_settings.default_scorer = scorer;
        return NULL;
    }
    if (o->value == NULL) {
        if (!bytes_is(value, "FAIL") && !bytes_is(value, "RETURN"))
            return "Invalid ON_TIMEOUT value";
        search_settings.on_timeout = bytes_is(value, "FAIL") ? ON_TIMEOUT_FAIL : ON_TIMEOUT_RETURN;
        return NULL;
    }
    if (!num_parse_i64(value, &n)) return "Could not convert argument to expected type";
    if (n < o->min || n > o->max) return "Value is outside acceptable bounds";
    *o->value = n;
    return NULL;
}

void search__run_config(struct call *c)
{
    const char *error = "Invalid option";
    if (c->argc == 3 && (bytes_is(c->argv[1], "GET") || bytes_is(c->argv[1], "HELP"))) {
        get(c, bytes_is(c->argv[1], "HELP"));
        return;
    }
    if (c->argc != 4 || !bytes_is(c->argv[1], "SET")) {
        reply_error(c->reply, "ERR wrong number of arguments for 'ft.config' command");
        return;
    }
    for (uint32_t i = 0; i < COUNT_OF(options); i++)
        if (bytes_is(c->argv[2], options[i].name)) error = set(&options[i], c->argv[3]);
    if (error != NULL)
        reply_error(c->reply, error);
    else
        reply_ok(c->reply);
}
