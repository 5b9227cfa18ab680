/* node/operator/admin/client_filter.c: parses and evaluates client filters. Most conditions also have a
 * NOT- form, and if one is repeated the last counts. A request can list many IDs, so they are
 * sorted; a linear search for each connection could stall the worker's event loop. */
#include "node/operator/admin/client_filter.h"

#include <stdlib.h>

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/operator/admin/client.h"
#include "node/operator/config/config.h"

enum { IS, IS_NOT, SIDES };
enum text {
    TEXT_ADDR,
    TEXT_LADDR,
    TEXT_IP,
    TEXT_NAME,
    TEXT_LIB_NAME,
    TEXT_LIB_VER,
    TEXT_FLAGS,
    TEXTS
};
enum number { NUMBER_CLASS, NUMBER_USER, NUMBER_DB, NUMBER_REDIRECTED, NUMBERS };

struct client_filter {
    char *text[SIDES][TEXTS]; /* NULL matches anything. */
    bool has_number[SIDES][NUMBERS];
    int64_t number[SIDES][NUMBERS];
    int64_t max_age_s, idle_s; /* The minimum age and idle time; 0 matches anything. */
    uint64_t not_me;           /* The id of the caller if it is to be skipped, or 0. */
    bool has_ids[SIDES], kills;
    uint32_t ids_count[SIDES], ids_cap;
    uint64_t *ids[SIDES];
};

static struct client_filter *filter_new(uint32_t ids_cap)
{
    struct client_filter *f = mem_zalloc(MEM_EXEC, sizeof *f);
    f->ids_cap = ids_cap;
    for (int side = 0; side < SIDES && ids_cap > 0; side++)
        f->ids[side] = mem_alloc(MEM_EXEC, ids_cap * sizeof **f->ids);
    return f;
}

void client_filter_free(struct client_filter *f)
{
    for (int side = 0; side < SIDES; side++) {
        for (enum text t = 0; t < TEXTS; t++)
            if (f->text[side][t] != NULL)
                mem_free(MEM_EXEC, f->text[side][t], strlen(f->text[side][t]) + 1);
        mem_free(MEM_EXEC, f->ids[side], f->ids_cap * sizeof **f->ids);
    }
    mem_free(MEM_EXEC, f, sizeof *f);
}

/* ---- matching a connection */

static int by_number(const void *a, const void *b)
{
    const uint64_t *x = a;
    const uint64_t *y = b;
    return (*x > *y) - (*x < *y);
}

static bool has_id(const struct client_filter *f, int side, uint64_t id)
{
    return f->ids_count[side] > 0 &&
           bsearch(&id, f->ids[side], f->ids_count[side], sizeof id, by_number) != NULL;
}

static bool same_text(const char *text, const char *of)
{
    return strcmp(text, of == NULL ? "" : of) == 0;
}

/* Compares a host with the part of `peer` before its last colon, as in "127.0.0.1:6379" or
 * "[::1]:6379". */
static bool same_host(const char *host, const char *peer)
{
    const char *end = strrchr(peer, ':');
    size_t len = end == NULL ? strlen(peer) : (size_t)(end - peer);
    if (len >= 2 && peer[0] == '[' && host[0] != '[') {
        peer++;
        len -= 2;
    }
    return strlen(host) == len && memcmp(host, peer, len) == 0;
}

/* Returns true if the connection has all of these flags. */
static bool has_flags(const char *flags, const struct conn *c)
{
    char has[CLIENT_FLAGS_MAX];
    client_flags(c, has);
    for (; *flags != 0; flags++)
        if (strchr(has, *flags) == NULL) return false;
    return true;
}

static bool holds_text(const struct conn *c, enum text t, const char *text)
{
    const struct session *s = &c->session;
    switch (t) {
    case TEXT_ADDR:
        return same_text(text, c->peer);
    case TEXT_LADDR:
        return same_text(text, c->local);
    case TEXT_IP:
        return same_host(text, c->peer);
    case TEXT_NAME:
        return text[0] != 0 && same_text(text, s->name);
    case TEXT_LIB_NAME:
        return same_text(text, s->lib_name);
    case TEXT_LIB_VER:
        return same_text(text, s->lib_ver);
    case TEXT_FLAGS:
        return has_flags(text, c);
    case TEXTS:
        break;
    }
    return true;
}

static int64_t number_of(const struct conn *c, enum number n)
{
    const struct session *s = &c->session;
    switch (n) {
    case NUMBER_CLASS:
        if (conn_traits(c).replica) return CLIENT_REPLICA;
        return conn_traits(c).subscriber ? CLIENT_PUBSUB : CLIENT_NORMAL;
    case NUMBER_USER:
        return s->authenticated ? s->user : ACL_DEFAULT;
    case NUMBER_DB:
        return s->db;
    case NUMBER_REDIRECTED:
        return s->takes_redirects;
    case NUMBERS:
        break;
    }
    return 0;
}

static bool holds_side(const struct client_filter *f, int side, const struct conn *c)
{
    bool wanted = side == IS;
    for (enum text t = 0; t < TEXTS; t++)
        if (f->text[side][t] != NULL && holds_text(c, t, f->text[side][t]) != wanted) return false;
    for (enum number n = 0; n < NUMBERS; n++)
        if (f->has_number[side][n] && (number_of(c, n) == f->number[side][n]) != wanted)
            return false;
    return !f->has_ids[side] || has_id(f, side, c->id) == wanted;
}

bool client_filter_takes(const struct client_filter *f, const struct conn *c)
{
    int64_t now_ms = reactor_now_ms(&c->worker->shard.reactor);
    if (f->not_me != 0 && c->id == f->not_me) return false;
    if (f->max_age_s > 0 && now_ms - c->created_ms < f->max_age_s * 1000) return false;
    if (f->idle_s > 0 && now_ms - c->active_ms < f->idle_s * 1000) return false;
    return holds_side(f, IS, c) && holds_side(f, IS_NOT, c);
}

/* ---- Parsing one condition. On an error each function replies and returns false. */

static int shown(struct bytes text)
{
    return (int)(text.len < 64 ? text.len : 64);
}

static void set_text(struct client_filter *f, int side, enum text t, struct bytes text)
{
    char **to = &f->text[side][t];
    if (*to != NULL) mem_free(MEM_EXEC, *to, strlen(*to) + 1);
    size_t len = strnlen((const char *)text.data, text.len);
    *to = mem_alloc(MEM_EXEC, len + 1);
    memcpy(*to, text.data, len);
    (*to)[len] = 0;
}

static bool set_number(struct client_filter *f, int side, enum number n, int64_t v)
{
    f->has_number[side][n] = true;
    f->number[side][n] = v;
    return true;
}

static bool read_class(struct call *c, struct bytes type, int64_t *out)
{
    static const struct {
        const char *word;
        enum client_class class;
    } classes[] = {{"normal", CLIENT_NORMAL},   {"pubsub", CLIENT_PUBSUB},
                   {"replica", CLIENT_REPLICA}, {"slave", CLIENT_REPLICA},
                   {"master", CLIENT_CLASSES},  {"primary", CLIENT_CLASSES}};
    for (size_t i = 0; i < COUNT_OF(classes); i++) {
        if (!bytes_is(type, classes[i].word)) continue;
        *out = classes[i].class;
        return true;
    }
    reply_errorf(c->reply, "ERR Unknown client type '%.*s'", shown(type), (const char *)type.data);
    return false;
}

static bool read_user(struct call *c, struct bytes name, int64_t *out)
{
    uint16_t user;
    if (authority->find_user(name, &user)) {
        *out = user;
        return true;
    }
    reply_errorf(c->reply, "ERR No such user '%.*s'", shown(name), (const char *)name.data);
    return false;
}

static bool read_db(struct call *c, struct bytes text, int64_t *out)
{
    if (!num_parse_i64(text, out)) {
        reply_error(c->reply, "ERR DB is not an integer or out of range");
        return false;
    }
    if (*out >= 0 && *out < (int64_t)config.databases) return true;
    reply_errorf(c->reply, "ERR DB number should be between 0 and %u", config.databases - 1);
    return false;
}

static bool read_positive(struct call *c, const char *what, struct bytes text, int64_t *out)
{
    if (!num_parse_i64(text, out))
        reply_errorf(c->reply, "ERR %s is not an integer or out of range", what);
    else if (*out <= 0)
        reply_errorf(c->reply, "ERR %s should be greater than 0", what);
    else
        return true;
    return false;
}

static bool read_letters(struct call *c, struct bytes text, const char *known, const char *what)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] != 0 && strchr(known, text.data[i]) != NULL) continue;
        reply_errorf(c->reply, "ERR Unknown %s found in the provided filter: %.*s", what,
                     shown(text), (const char *)text.data);
        return false;
    }
    return true;
}

/* Parses the ids that follow and advances *i past them. CLIENT LIST accepts any integer, and
 * CLIENT KILL only positive ones. */
static bool read_ids(struct call *c, struct client_filter *f, int side, uint32_t *i)
{
    int64_t id;
    uint32_t first = *i + 1;
    f->has_ids[side] = true;
    for (*i = first; *i < c->argc && num_parse_i64(c->argv[*i], &id); (*i)++) {
        if (f->kills && id < 1) break;
        f->ids[side][f->ids_count[side]++] = (uint64_t)id;
    }
    bool more = *i + 1 < c->argc; /* Another condition follows. */
    if (*i > first && (f->kills || *i == c->argc || more)) return true;
    reply_error(c->reply,
                f->kills ? "ERR client-id should be greater than 0" : "ERR Invalid client ID");
    return false;
}

/* ---- parsing a whole filter */

static const struct {
    const char *word;
    enum text text;
} texts[] = {{"addr", TEXT_ADDR},  {"laddr", TEXT_LADDR},       {"ip", TEXT_IP},
             {"name", TEXT_NAME},  {"lib-name", TEXT_LIB_NAME}, {"lib-ver", TEXT_LIB_VER},
             {"flags", TEXT_FLAGS}};

static bool read_either(struct call *c, struct client_filter *f, int side, struct bytes word,
                        struct bytes value)
{
    int64_t n;
    for (size_t i = 0; i < COUNT_OF(texts); i++) {
        if (!bytes_is(word, texts[i].word)) continue;
        if (texts[i].text == TEXT_FLAGS && !read_letters(c, value, CLIENT_FLAGS_KNOWN, "flags"))
            return false;
        set_text(f, side, texts[i].text, value);
        return true;
    }
    if (bytes_is(word, "type"))
        return read_class(c, value, &n) && set_number(f, side, NUMBER_CLASS, n);
    if (bytes_is(word, "user"))
        return read_user(c, value, &n) && set_number(f, side, NUMBER_USER, n);
    if (bytes_is(word, "db")) return read_db(c, value, &n) && set_number(f, side, NUMBER_DB, n);
    if (bytes_is(word, "capa"))
        return read_letters(c, value, "r", "capa") &&
               (value.len == 0 || set_number(f, side, NUMBER_REDIRECTED, 1));
    reply_error(c->reply, ERR_SYNTAX);
    return false;
}

static bool read_one(struct call *c, struct client_filter *f, uint32_t *i)
{
    struct bytes word = c->argv[*i];
    bool negated = word.len > 4 && bytes_is(bytes_view(word.data, 4), "not-");
    if (negated) word = bytes_view(word.data + 4, word.len - 4);
    if (*i + 1 >= c->argc) {
        reply_error(c->reply, ERR_SYNTAX);
        return false;
    }
    if (bytes_is(word, "id")) return read_ids(c, f, negated, i);
    struct bytes value = c->argv[*i + 1];
    *i += 2;
    if (!negated && bytes_is(word, "maxage"))
        return read_positive(c, "maxage", value, &f->max_age_s);
    if (!negated && bytes_is(word, "idle")) return read_positive(c, "idle", value, &f->idle_s);
    if (!negated && bytes_is(word, "skipme") && (bytes_is(value, "yes") || bytes_is(value, "no"))) {
        f->not_me = bytes_is(value, "yes") ? call_conn(c)->id : 0;
        return true;
    }
    return read_either(c, f, negated, word, value);
}

struct client_filter *client_filter_new(struct call *c, uint32_t from, bool kills)
{
    struct client_filter *f = filter_new(c->argc);
    f->kills = kills;
    f->not_me = kills ? call_conn(c)->id : 0;
    for (uint32_t i = from; i < c->argc;) {
        if (read_one(c, f, &i)) continue;
        client_filter_free(f);
        return NULL;
    }
    for (int side = 0; side < SIDES; side++)
        if (f->ids_count[side] > 1)
            qsort(f->ids[side], f->ids_count[side], sizeof **f->ids, by_number);
    return f;
}

struct client_filter *client_filter_all(void)
{
    return filter_new(0);
}

struct client_filter *client_filter_address(struct bytes address)
{
    struct client_filter *f = filter_new(0);
    set_text(f, IS, TEXT_ADDR, address);
    return f;
}
