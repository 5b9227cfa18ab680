/* node/operator/config/merge.c: collects the lines of all sources, then validates and applies them together,
 * on the main thread at startup. An overridden value is never validated, so it cannot prevent
 * startup. All errors are reported at once, so that a file can be fixed in one go. */
#include <stdarg.h>
#include <stdio.h>

#include "node/operator/config/config_priv.h"
#include "shard/base/log.h"
#include "shard/base/text_file.h"

/* ---- warnings and errors */

static struct buf warnings;

void config__warn(const char *fmt, ...)
{
    char line[1024];
    va_list args;
    va_start(args, fmt);
    (void)vsnprintf(line, sizeof line, fmt, args);
    va_end(args);
    if (warnings.data == NULL) buf_init(&warnings, MEM_NODE);
    buf_addf(&warnings, "%s\n", line);
}

struct bytes config__warnings(void)
{
    return buf_bytes(&warnings);
}

void config_log_warnings(void)
{
    const char *at = (const char *)warnings.data;
    size_t left = warnings.len;
    while (left > 0) {
        const char *end = memchr(at, '\n', left);
        log_warning("config", "%.*s", (int)(end - at), at);
        left -= (size_t)(end - at) + 1;
        at = end + 1;
    }
    buf_free(&warnings);
}

void config__add_reason(struct buf *why, const char *where, const char *fmt, ...)
{
    char text[1024];
    va_list args;
    va_start(args, fmt);
    (void)vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    buf_addf(why, "%s%s%s%s", why->len > 0 ? "\nmoon: " : "", where, where[0] != 0 ? ": " : "",
             text);
}

/* ---- the collected lines */

struct given {
    const struct directive *d; /* NULL if this entry is an error, which `text` then describes. */
    struct buf text;           /* The value's words, joined by single spaces. */
    struct buf said;           /* The name and the value as messages show them. */
    int words;
    char *where;
    enum config_source source;
    bool over; /* Another line overrides this one. */
};
static struct given *all;
static uint32_t count, room;

static struct given *add(const struct directive *d, enum config_source source, const char *where)
{
    if (count == room) {
        uint32_t more = room == 0 ? 64 : 2 * room;
        all = mem_resize(MEM_NODE, all, room * sizeof *all, more * sizeof *all);
        room = more;
    }
    struct given *g = &all[count++];
    *g = (struct given){.d = d, .source = source};
    buf_init(&g->text, MEM_NODE);
    buf_init(&g->said, MEM_NODE);
    g->where = mem_alloc(MEM_NODE, strlen(where) + 1);
    memcpy(g->where, where, strlen(where) + 1);
    return g;
}

void config__forget(void)
{
    for (uint32_t i = 0; i < count; i++) {
        buf_free(&all[i].text);
        buf_free(&all[i].said);
        mem_free(MEM_NODE, all[i].where, strlen(all[i].where) + 1);
    }
    mem_free(MEM_NODE, all, room * sizeof *all);
    all = NULL;
    count = room = 0;
}

void config__take_fault(const char *where, const char *fmt, ...)
{
    char text[1024];
    va_list args;
    va_start(args, fmt);
    int n = vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    struct given *g = add(NULL, FROM_FILE, where);
    buf_add(&g->text, text, (size_t)n < sizeof text ? (size_t)n : sizeof text - 1);
}

/* Tells whether a line overrides weaker lines of its directive. Lines of `save` add up, as in
 * Redis even across the file and the command line, until an empty value clears them. Each line
 * of client-output-buffer-limit names its class, so all are applied in order. */
static bool replaces(const struct given *g)
{
    if (!g->d->repeats) return true;
    return g->d->type == CONFIG_STRING && (g->text.len == 0 || g->source == FROM_ENVIRONMENT);
}

/* Words from the command line are shown in quotes, because the fault may lie in how the shell
 * split them. */
static void add_said(struct given *g, const struct bytes *words)
{
    buf_addf(&g->said, "%s", g->d->name);
    for (int i = 0; i < g->words; i++) {
        struct bytes word = g->d->sensitive ? BYTES_LIT("***") : words[i];
        const char *quote = g->source == FROM_ARGUMENTS || word.len == 0 ? "\"" : "";
        buf_addf(&g->said, " %s%.*s%s", quote, (int)word.len, (const char *)word.data, quote);
    }
}

static void take_value(const struct directive *d, const struct bytes *words, int n,
                       enum config_source source, const char *where)
{
    struct given *g = add(d, source, where);
    g->words = n;
    config__join_words(words, n, &g->text);
    add_said(g, words);
    for (struct given *other = all; other < g; other++) {
        if (other->d != d) continue;
        if (other->source > source)
            g->over |= replaces(other);
        else
            other->over |= replaces(g);
    }
}

/* ---- names that are not directives of Moon */

static const struct {
    const char *name;
    bool refused; /* If false, the line only causes a warning. */
    const char *why;
} other_words[] = {
    {"sentinel", true,
     "Moon needs no sentinel: the nodes of a cluster with one group answer its clients"},
    {"db-maxmemory", true, "give a workspace a quota instead (WS CREATE … BYTES)"},
    {"loadmodule", false,
     "modules cannot be loaded, but JSON, search, time series and Bloom filters are built in"},
};

/* Obsolete settings. They are ignored silently, as by redis-server, and CONFIG GET does not show
 * them. */
static const char *const ignored_words[] = {"list-max-ziplist-entries", "list-max-ziplist-value",
                                            "lua-replicate-commands", "tcp-keepalive-probes"};

/* Tells whether a name looks like a setting of a module, including the modules that come with
 * Redis 8. */
static bool is_of_module(struct bytes name)
{
    static const char *const prefixes[] = {"search-", "ts-", "bf-", "cf-"};
    for (size_t i = 0; i < COUNT_OF(prefixes); i++)
        if (name.len > strlen(prefixes[i]) &&
            bytes_is(bytes_view(name.data, strlen(prefixes[i])), prefixes[i]))
            return true;
    return name.len > 0 && memchr(name.data, '.', name.len) != NULL;
}

static bool take_other(const struct bytes *words, int n, const char *where)
{
    const struct config_subject *subject = config__subject_of_line(words[0]);
    if (subject != NULL) {
        subject->take_line(words, n, where);
        return true;
    }
    if (bytes_is(words[0], "rename-command")) {
        config__take_rename(words + 1, n - 1, where);
        return true;
    }
    for (size_t i = 0; i < COUNT_OF(other_words); i++) {
        if (!bytes_is(words[0], other_words[i].name)) continue;
        if (other_words[i].refused)
            config__take_fault(where, "'%s' is not supported: %s", other_words[i].name,
                               other_words[i].why);
        else
            config__warn("%s: '%s' has no effect here: %s", where, other_words[i].name,
                         other_words[i].why);
        return true;
    }
    for (size_t i = 0; i < COUNT_OF(ignored_words); i++)
        if (bytes_is(words[0], ignored_words[i])) return true;
    if (!is_of_module(words[0])) return false;
    config__warn("%s: '%.*s' has no effect here: it is a setting of a module", where,
                 (int)words[0].len, (const char *)words[0].data);
    return true;
}

/* Returns the edit distance between two names. */
static uint32_t distance(struct bytes a, struct bytes b)
{
    uint32_t row[64];
    if (a.len >= COUNT_OF(row) || b.len >= COUNT_OF(row)) return UINT32_MAX;
    for (uint32_t k = 0; k <= b.len; k++)
        row[k] = k;
    for (uint32_t i = 1; i <= a.len; i++) {
        uint32_t corner = row[0];
        row[0] = i;
        for (uint32_t k = 1; k <= b.len; k++) {
            uint32_t changed = corner + (a.data[i - 1] != b.data[k - 1]);
            uint32_t added = 1 + (row[k] < row[k - 1] ? row[k] : row[k - 1]);
            corner = row[k];
            row[k] = changed < added ? changed : added;
        }
    }
    return row[b.len];
}

const char *config__nearest(struct bytes name)
{
    uint32_t best = 3; /* A name that differs by three edits or more is not a typo. */
    const char *meant = NULL;
    for (uint32_t i = 0; i < config__count; i++) {
        uint32_t d = distance(name, bytes_of(config__table[i].name));
        if (d >= best || d >= name.len / 2) continue;
        best = d;
        meant = config__table[i].name;
    }
    return meant;
}

static void take_unknown(struct bytes name, const char *where)
{
    const char *meant = config__nearest(name);
    config__take_fault(where, "unknown directive '%.*s'%s; %s%s%smoon --help lists all",
                       (int)(name.len < 200 ? name.len : 200), (const char *)name.data,
                       text_file_lookalike(name), meant != NULL ? "did you mean '" : "",
                       meant != NULL ? meant : "", meant != NULL ? "'? " : "");
}

void config__take(const struct bytes *words, int n, enum config_source source, const char *where)
{
    const struct directive *d = config__find(words[0]);
    if (d != NULL)
        take_value(d, words + 1, n - 1, source, where);
    else if (!take_other(words, n, where))
        take_unknown(words[0], where);
}

/* ---- validating and applying */

static void refuse(const struct given *g, const char *error, struct buf *why)
{
    struct bytes said = buf_bytes(&g->said);
    config__add_reason(why, g->where, "'%.*s': %s%s", (int)said.len, (const char *)said.data, error,
                       text_file_lookalike(buf_bytes(&g->text)));
}

static bool takes_words(const struct given *g, struct buf *why)
{
    bool several = g->d->several || g->d->repeats || g->d->type == CONFIG_LIST;
    if (g->words == 1 || several || (g->words == 0 && g->d->or_none)) return true;
    refuse(g,
           g->words == 0
               ? "wrong number of arguments: it has no value"
               : "wrong number of arguments: it takes one value, in quotes if that has spaces",
           why);
    return false;
}

/* Appends the value in the spelling that CONFIG SET would pass to config__set(). */
static void value_of(const struct given *g, struct buf *out)
{
    bool flag;
    struct bytes text = buf_bytes(&g->text);
    if (g->d->type == CONFIG_BOOL && g->words == 0) text = BYTES_LIT("yes");
    if (g->d->type == CONFIG_BOOL && config__lenient_bool(text, &flag))
        text = flag ? BYTES_LIT("yes") : BYTES_LIT("no");
    if (g->d->off != NULL && bytes_is(text, g->d->off)) text = bytes_of(g->d->preset);
    buf_add_bytes(out, text);
}

/* Appends the earlier values of a directive whose lines add up. */
static void add_earlier(const struct given *g, struct buf *out)
{
    for (const struct given *other = all; other < all + count; other++) {
        bool before = other->source < g->source || (other->source == g->source && other < g);
        if (other->d != g->d || other->over || !before || other->text.len == 0) continue;
        buf_add_bytes(out, buf_bytes(&other->text));
        buf_add_byte(out, ' ');
    }
}

static void report_lookalike(const struct given *g)
{
    const char *what = text_file_lookalike(buf_bytes(&g->text));
    if (what[0] != 0)
        config__warn("%s: '%.*s' is taken as it stands%s", g->where, (int)g->said.len,
                     (const char *)g->said.data, what);
}

/* Warns that a setting has no effect. Only the last line of a directive causes a warning. */
static void report_no_effect(const struct given *g)
{
    if (g->d->mode != MODE_KEPT || config__is_preset(g->d)) return;
    for (const struct given *later = g + 1; later < all + count; later++)
        if (later->d == g->d && !later->over) return;
    config__warn("%s: '%s' is accepted but has no effect here%s%s", g->where, g->d->name,
                 g->d->why != NULL ? ": " : "", g->d->why != NULL ? g->d->why : "");
}

static void set(const struct given *g, struct buf *why)
{
    const struct directive *d = g->d;
    const char *error = NULL;
    struct buf value, whole;
    if (!takes_words(g, why)) return;
    buf_init(&value, MEM_NODE);
    buf_init(&whole, MEM_NODE);
    value_of(g, &value);
    if (d->repeats && d->type == CONFIG_STRING) add_earlier(g, &whole);
    buf_add_bytes(&whole, buf_bytes(&value));
    if (!config__set(d, buf_bytes(&value), false, &error)) {
        refuse(g, error, why);
    } else if (config__set(d, buf_bytes(&whole), true, &error)) {
        config__note_source(d, g->source);
        report_lookalike(g);
        report_no_effect(g);
    }
    buf_free(&value);
    buf_free(&whole);
}

static void set_presets(void)
{
    for (uint32_t i = 0; i < config__count; i++) {
        const char *error = NULL;
        bool ok = config__set(&config__table[i], bytes_of(config__table[i].preset), true, &error);
        assert(ok);
        config__note_source(&config__table[i], FROM_PRESET);
    }
}

/* Adds the settings of a profile, which every other source overrides. */
static void take_profile(void)
{
    static const char *const standalone[][2] = {
        {"shards", "1"}, {"io-busy-poll-us", "40"}, {"io", "epoll"}};
    for (uint32_t i = 0; i < count; i++) {
        struct given *g = &all[i];
        if (g->d == NULL || g->over || strcmp(g->d->name, "profile") != 0) continue;
        if (!bytes_is(buf_bytes(&g->text), "standalone")) continue;
        for (size_t k = 0; k < COUNT_OF(standalone); k++) {
            const struct bytes words[] = {bytes_of(standalone[k][0]), bytes_of(standalone[k][1])};
            config__take(words, 2, FROM_PROFILE, "profile standalone");
        }
        return;
    }
}

static const struct given *in_force(const char *name)
{
    const struct given *found = NULL;
    for (uint32_t i = 0; i < count; i++)
        if (all[i].d != NULL && !all[i].over && strcmp(all[i].d->name, name) == 0) found = &all[i];
    return found;
}

/* Tells whether d's value results from the configuration although no line of the file may state it:
 * its lines add up, it was adjusted after loading, or it is a secret that the environment or an
 * included file keeps out of that file. */
static bool follows(const struct directive *d)
{
    const struct given *g = in_force(d->name);
    if (d->sensitive) return g != NULL && g->source != FROM_ARGUMENTS;
    if (!d->repeats) {
        struct buf value;
        buf_init(&value, MEM_NODE);
        if (g != NULL) value_of(g, &value);
        bool same = g == NULL || config__is_value(d, buf_bytes(&value));
        buf_free(&value);
        return !same && g->source == FROM_FILE;
    }
    for (uint32_t i = 0; i < count; i++)
        if (all[i].d == d && !all[i].over && all[i].source != FROM_FILE) return false;
    return true;
}

static void remember(void)
{
    for (const struct directive *d = config__table; d < config__table + config__count; d++) {
        struct buf value;
        buf_init(&value, MEM_NODE);
        if (follows(d)) config__print(d, &value);
        config__remember(d, buf_bytes(&value));
        buf_free(&value);
    }
}

bool config__validate(struct buf *why)
{
    set_presets();
    take_profile();
    for (enum config_source source = FROM_PROFILE; source <= FROM_ARGUMENTS; source++) {
        for (uint32_t i = 0; i < count; i++) {
            const struct given *g = &all[i];
            if (g->source != source || g->over) continue;
            if (g->d != NULL)
                set(g, why);
            else
                config__add_reason(why, g->where, "%.*s", (int)g->text.len,
                                   (const char *)g->text.data);
        }
    }
    for (const struct config_subject *const *s = config__subjects; *s != NULL; s++)
        if ((*s)->settle != NULL) (*s)->settle(why);
    config__settle_renames(why);
    remember();
    return why->len == 0;
}
