/* node/cluster/catalog/udf.c: GRAPH.UDF, with or without a cluster. A library of user-defined functions is stored as a function library
 * whose first line names the engine `javascript`, so it is logged, replicated and kept in the Raft log like one of Lua.
 *
 * Worker 0 makes one change at a time. It first evaluates a new library, in slices, to learn the names of its functions. Then it
 * sends FUNCTION LOAD or FUNCTION DELETE on a connection to the node itself, and passes the reply on. */
#include <inttypes.h>

#include "engines/graph/plan/query.h"
#include "engines/graph/udf/udf.h"
#include "node/access/acl/acl.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/core/commands.h"
#include "node/data/replication/group/link.h"
#include "shard/resp/value.h"
#include "shard/script/library.h"

#define SLICE_US 250u
#define CODE_BYTES_MAX (4u << 20)
#define NAME_BYTES_MAX 128u
#define SHOWN(text)                                                                                \
    (int)((text).len < NAME_BYTES_MAX ? (text).len : NAME_BYTES_MAX), (const char *)(text).data

/* ---- Reading the libraries, on any thread. */

static struct bytes code_of(const struct library *l)
{
    return bytes_view(l->text.data + l->skip + 1, l->text.len - l->skip - 1);
}

struct visitor {
    gudf_visit *visit;
    void *arg;
};

static void visit_library(void *visitor, const struct library *l)
{
    const struct visitor *v = visitor;
    if (l->is_javascript)
        v->visit(v->arg, &(struct gudf_library){.name = buf_bytes(&l->name),
                                                .code = code_of(l),
                                                .functions = l->declared,
                                                .order = l->order});
}

static void each_library(gudf_visit *visit, void *arg)
{
    libraries_each(visit_library, &(struct visitor){visit, arg});
}

static bool has_function(struct bytes name)
{
    struct library *l = libraries_find(name);
    bool found = l != NULL && l->is_javascript;
    if (l != NULL) library_drop(l);
    return found;
}

/* ---- changes, on worker 0 */

struct udf_change {
    struct udf_change *next;
    struct everywhere *ask;
    enum udf_verb { UDF_LOAD, UDF_REPLACE, UDF_DELETE, UDF_FLUSH } verb;
    struct buf name, code;
    struct buf commands, error;
    uint64_t order;
    uint32_t replies_due;
};

static struct {
    struct udf_change *first, **tail; /* The queue of changes. The first one is in progress. */
    struct gquery_cache *cache;
    struct gquery *trial;
    struct flow_link *link;
    bool has_news;
} changes = {.tail = &changes.first};

static void add_command(struct udf_change *c, const char *verb, const char *option,
                        struct bytes last)
{
    struct reply r = {.out = &c->commands, .proto = 2};
    reply_array(&r, 3 + (option != NULL));
    reply_bulk_text(&r, "FUNCTION");
    reply_bulk_text(&r, verb);
    if (option != NULL) reply_bulk_text(&r, option);
    reply_bulk(&r, last);
    c->replies_due++;
}

/* A library that replaces another keeps its position in the load order, because later libraries may
 * depend on it. */
static void consider_library(void *change, const struct library *l)
{
    struct udf_change *c = change;
    if (c->verb == UDF_FLUSH) {
        if (l->is_javascript) add_command(c, "DELETE", NULL, buf_bytes(&l->name));
    } else if (bytes_equal(buf_bytes(&l->name), buf_bytes(&c->name))) {
        c->order = l->order;
        if (!l->is_javascript)
            buf_addf(&c->error, "ERR '%.*s' is a library of Lua functions, which FUNCTION manages",
                     SHOWN(l->name));
    }
}

static void put_behind(void *change, const struct gudf_library *l)
{
    struct udf_change *c = change;
    if (l->order >= c->order) c->order = l->order + 1;
}

static bool add_function(struct gctx *g, const struct udf_change *c, struct gvalue name,
                         struct buf *text)
{
    if (name.type != GV_STRING) return gctx_fail(g, "ERR The library registered no proper name");
    struct buf full = {.tag = MEM_NODE};
    buf_addf(&full, "%.*s.%.*s", SHOWN(c->name), SHOWN(gv_bytes(name)));
    if (gfunction_find(buf_bytes(&full)) != NULL)
        gctx_fail(g, "ERR %.*s is a built-in function: choose another name", SHOWN(full));
    buf_free(&full);
    buf_add_bytes(text, gv_bytes(name));
    return gctx_work(g, 100);
}

/* Evaluates a new library to learn its function names, and prepares its FUNCTION LOAD. Runs on the
 * evaluation's own stack. */
static bool try_library(void *change, struct gctx *g)
{
    struct udf_change *c = change;
    const struct gudf_library l = {
        .name = buf_bytes(&c->name), .code = buf_bytes(&c->code), .order = c->order};
    struct gvalue names;
    struct buf text = {.tag = MEM_NODE};
    if (!gudf_try(g, &l, &names)) return false;
    buf_addf(&text, "#!javascript name=%.*s order=%" PRIu64 " functions=", SHOWN(l.name), l.order);
    for (uint32_t i = 0; names.type == GV_LIST && i < names.len; i++) {
        if (i > 0) buf_add_byte(&text, ',');
        if (!add_function(g, c, names.items[i], &text)) break;
    }
    buf_add_byte(&text, '\n');
    buf_add_bytes(&text, l.code);
    add_command(c, "LOAD", c->verb == UDF_REPLACE ? "REPLACE" : NULL, buf_bytes(&text));
    buf_free(&text);
    return !g->failed;
}

static void finish(struct worker *w, const char *error)
{
    struct udf_change *c = changes.first;
    if (error != NULL && c->error.len == 0) buf_addf(&c->error, "%s", error);
    if (changes.trial != NULL) gquery_free(changes.trial);
    if (changes.link != NULL) changes.link->notify = NULL;
    flow_link_close(changes.link);
    changes.trial = NULL;
    changes.link = NULL;
    changes.first = c->next;
    if (changes.first == NULL) changes.tail = &changes.first;
    changes.has_news = changes.first != NULL;
    worker_answer(w, c->ask);
}

static void on_link(void *unused)
{
    (void)unused;
    changes.has_news = true;
}

static void send_commands(struct worker *w, struct udf_change *c)
{
    if (c->error.len > 0 || c->replies_due == 0) {
        finish(w, NULL);
    } else if ((changes.link = data__connect_to_self(w, false, on_link)) == NULL) {
        finish(w, "ERR The node cannot open a connection to itself: check the limit on open files");
    } else {
        buf_add_bytes(&changes.link->out, buf_bytes(&c->commands));
        flow_link_flush(changes.link);
    }
}

static void begin(struct worker *w, struct udf_change *c)
{
    each_library(put_behind, c);
    libraries_each(consider_library, c);
    if (c->verb == UDF_DELETE) add_command(c, "DELETE", NULL, buf_bytes(&c->name));
    if (c->verb > UDF_REPLACE || c->error.len > 0) {
        send_commands(w, c);
        return;
    }
    if (changes.cache == NULL) changes.cache = gquery_cache_new();
    changes.trial =
        gquery_new(changes.cache, BYTES_LIT(""),
                   &(struct gquery_options){.no_statement = true, .finish = try_library, .arg = c});
    changes.has_news = true;
}

static void note_error(struct udf_change *c, struct bytes error)
{
    bool is_missing = bytes_equal(error, BYTES_LIT("ERR Library not found"));
    if (c->error.len > 0 || (is_missing && c->verb == UDF_FLUSH)) return;
    if (is_missing)
        buf_addf(&c->error, "ERR Library '%.*s' does not exist: GRAPH.UDF LIST shows them",
                 SHOWN(c->name));
    else if (error.len > 13 && memcmp(error.data, "ERR Library '", 13) == 0)
        buf_addf(&c->error, "ERR UDF library '%.*s' is already registered: add REPLACE",
                 SHOWN(c->name));
    else
        buf_add_bytes(&c->error, error);
}

static void read_replies(struct worker *w, struct udf_change *c)
{
    struct buf *in = &changes.link->in;
    for (int64_t len; in->len > 0 && (len = resp_value_skip(in->data, in->len)) > 0;) {
        if (in->data[0] == '-') note_error(c, bytes_view(in->data + 1, (size_t)len - 3));
        buf_consume(in, (size_t)len);
        c->replies_due--;
    }
    if (c->replies_due == 0)
        finish(w, NULL);
    else if (changes.link->broken != NULL)
        finish(w, "ERR The change was interrupted: GRAPH.UDF LIST shows whether it was made");
    else
        flow_link_flush(changes.link);
}

static bool pending(const struct worker *w)
{
    return w->index == 0 && changes.first != NULL && (changes.has_news || node.stopping);
}

static void go_on(struct worker *w)
{
    if (likely(!pending(w))) return;
    struct udf_change *c = changes.first;
    changes.has_news = false;
    if (node.stopping) {
        finish(w, "ERR The node is shutting down, and may not have made the change");
    } else if (changes.link != NULL) {
        read_replies(w, c);
    } else if (changes.trial == NULL) {
        begin(w, c);
    } else {
        enum gquery_state state = gquery_step(changes.trial, SLICE_US);
        changes.has_news = state == GQUERY_SUSPENDED || state == GQUERY_PARSED;
        if (state == GQUERY_FAILED) finish(w, gquery_context(changes.trial)->error);
        if (state == GQUERY_DONE) send_commands(w, c);
    }
}

static void arrives(struct worker *w, struct everywhere *ask, void *change)
{
    struct udf_change *c = change;
    (void)w;
    c->ask = ask;
    *changes.tail = c;
    changes.tail = &c->next;
    module_use(MODULE_udf);
    changes.has_news = true;
}

static bool init(void)
{
    static const struct gudf_source source = {libraries_version, has_function, each_library};
    gudf_source = &source;
    return true;
}

static void close_module(struct worker *w)
{
    if (w->index != 0) return;
    gudf_stop_idle();
    if (changes.cache != NULL) gquery_cache_free(changes.cache);
}

const struct worker_module udf_module = {
    .on_demand = true, .init = init, .go_on = go_on, .pending = pending, .close = close_module};

/* ---- the commands, on the connection's worker */

static void reply_change(struct call *call, void *change, const struct bytes *parts, uint32_t count)
{
    struct udf_change *c = change;
    (void)parts;
    (void)count;
    if (c->error.len > 0)
        reply_errorf(call->reply, "%.*s", (int)c->error.len, (const char *)c->error.data);
    else
        reply_ok(call->reply);
    buf_free(&c->name);
    buf_free(&c->code);
    buf_free(&c->commands);
    buf_free(&c->error);
    mem_free(MEM_NODE, c, sizeof *c);
}

/* The node sends FUNCTION with its own rights. Without this check, a user who is only allowed @graph could change code that the
 * statements of all users run. */
static bool may_send(struct call *call, const char *verb)
{
    const struct bytes argv[] = {BYTES_LIT("FUNCTION"), bytes_of(verb), BYTES_LIT("")};
    const struct request rq = {.spec = commands_find_sub(commands_by_own_name("FUNCTION"), argv[1]),
                               .argv = argv,
                               .argc = COUNT_OF(argv)};
    uint16_t user = call_conn(call)->session.user;
    if (acl_may_all(user) || acl_check(user, &rq).denied == ACL_OK) return true;
    reply_errorf(call->reply,
                 "NOPERM This use of GRAPH.UDF also needs the right to run FUNCTION %s", verb);
    return false;
}

static void send_change(struct call *call, enum udf_verb verb, struct bytes name, struct bytes code)
{
    if (!may_send(call, verb > UDF_REPLACE ? "DELETE" : "LOAD")) return;
    struct udf_change *c = mem_alloc(MEM_NODE, sizeof *c);
    const struct buf empty = {.tag = MEM_NODE};
    *c = (struct udf_change){
        .verb = verb, .name = empty, .code = empty, .commands = empty, .error = empty};
    buf_add_bytes(&c->name, name);
    buf_add_bytes(&c->code, code);
    worker_ask(call, 0, arrives, reply_change, c);
}

static void cmd_load(struct call *c)
{
    bool replaces = c->argc == 5 && bytes_is(c->argv[2], "REPLACE");
    struct bytes name = c->argv[c->argc - 2], code = c->argv[c->argc - 1];
    if (c->argc > 4 && !replaces)
        reply_error(c->reply,
                    "ERR Unknown option given: use GRAPH.UDF LOAD [REPLACE] library code");
    else if (name.len > NAME_BYTES_MAX || !library_is_name(name))
        reply_error(c->reply, "ERR A library's name has 1 to 128 letters, digits and underscores");
    else if (code.len > CODE_BYTES_MAX)
        reply_error(c->reply, "ERR A library has at most 4 MiB of code: split it");
    else
        send_change(c, replaces ? UDF_REPLACE : UDF_LOAD, name, code);
}

static void cmd_delete(struct call *c)
{
    send_change(c, UDF_DELETE, c->argv[2], BYTES_LIT(""));
}

static void cmd_flush(struct call *c)
{
    send_change(c, UDF_FLUSH, BYTES_LIT(""), BYTES_LIT(""));
}

struct listing {
    struct reply *reply;
    const struct bytes *name; /* NULL for all libraries. */
    bool with_code;
    int64_t count;
};

static void list_library(void *listing, const struct library *l)
{
    struct listing *list = listing;
    if (!l->is_javascript || (list->name != NULL && !bytes_equal(*list->name, buf_bytes(&l->name))))
        return;
    list->count++;
    reply_array(list->reply, list->with_code ? 6 : 4);
    reply_bulk_text(list->reply, "library_name");
    reply_bulk(list->reply, buf_bytes(&l->name));
    reply_bulk_text(list->reply, "functions");
    reply_array(list->reply, l->count);
    for (uint32_t i = 0; i < l->count; i++) {
        const struct buf *full = &l->functions[i]->name;
        reply_bulk(list->reply,
                   bytes_view(full->data + l->name.len + 1, full->len - l->name.len - 1));
    }
    if (!list->with_code) return;
    reply_bulk_text(list->reply, "library_code");
    reply_bulk(list->reply, code_of(l));
}

static void cmd_list(struct call *c)
{
    struct listing list = {.reply = c->reply,
                           .with_code = bytes_is(c->argv[c->argc - 1], "WITHCODE")};
    if (c->argc - list.with_code > 3) {
        reply_error(c->reply, "ERR Unknown option given: use GRAPH.UDF LIST [library] [WITHCODE]");
        return;
    }
    if (c->argc - list.with_code == 3) list.name = &c->argv[2];
    struct reply_later array = reply_later(c->reply, '*');
    libraries_each(list_library, &list);
    reply_later_done(c->reply, array, list.count);
}

// clang-format off
#define ROW .acl = ACL_SCRIPTING, .group = "graph", .since = "1.0.0", .preset = PRESET_ADMIN
#define CHANGES (CMD_WRITE | CMD_NOSCRIPT | CMD_NO_MULTI)
static const struct cmd_spec subs[] = {
    {.name = "DELETE", .run_conn = cmd_delete, .arity = 3, .flags = CHANGES | CMD_SHRINKS, ROW, .temporal = HISTORY_NONE,
     .complexity = "O(1)", .summary = "Deletes a library of user-defined functions.", .syntax = "library"},
    {.name = "FLUSH", .run_conn = cmd_flush, .arity = 2, .flags = CHANGES | CMD_SHRINKS, ROW, .temporal = HISTORY_NONE,
     .complexity = "O(N), N the number of libraries", .summary = "Deletes all libraries of user-defined functions.", .syntax = ""},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, ROW,
     .complexity = "O(1)", .summary = "Says what GRAPH.UDF can do.", .syntax = ""},
    {.name = "LIST", .run_conn = cmd_list, .arity = -2, .flags = CMD_NOSCRIPT, ROW,
     .complexity = "O(N), N the number of functions", .summary = "Returns the libraries of user-defined functions.", .syntax = "[library] [WITHCODE]"},
    {.name = "LOAD", .run_conn = cmd_load, .arity = -4, .flags = CHANGES | CMD_DENYOOM, ROW,
     .complexity = "O(N), N the size of all libraries", .summary = "Loads a JavaScript library whose functions Cypher can call.", .syntax = "[REPLACE] library code"},
};
static const struct cmd_spec rows[] = {
    {.name = "GRAPH.UDF", .arity = -2, .group = "graph", .since = "1.0.0", .preset = PRESET_ADMIN, .subs = subs, .subs_count = COUNT_OF(subs),
     .complexity = "Depends on subcommand", .summary = "Commands about user-defined functions of graphs.", .syntax = ""},
};
// clang-format on

const struct cmd_table udf_cmds = {.rows = rows, .count = COUNT_OF(rows)};
