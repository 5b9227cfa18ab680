/* node/cluster/catalog/change.c: the queue of definition changes, which worker 0 runs one at a time. A
 * change is planned against the current definitions and proposed on the condition that they have
 * not changed. If they have, it is planned again. The reply is sent once the reachable nodes
 * have applied it. */
#include "engines/search/records.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/cluster/member/handover.h"
#include "node/core/commands.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/memory/budget.h"
#include "shard/base/scope.h"

/* How long a change may wait while no change of this node commits. A long queue that advances, such
 * as that of a MULTI with many definitions, never times out. */
#define PATIENCE_MS 10000u
#define AGAIN_MS 5u
#define ENTRY_BYTES (TOPOLOGY_VALUE_BYTES_MAX + (32u << 10))
#define ITEM_OVERHEAD_BYTES 16u
/* Tenants can define indexes and dictionaries, so these limits reserve capacity for users,
 * settings and the cluster's own items. */
#define DATA_COUNT_MAX (TOPOLOGY_ITEMS_MAX - 8192u)
#define DATA_BYTES_MAX (TOPOLOGY_ITEMS_BYTES_MAX / 4 * 3)
/* Every member holds a definition about six times, in the Raft log, its snapshots and the lists.
 * No quota counts those copies, so the definitions of workspaces get this part of the process. */
#define MEMORY_PARTS 64u
#define HEAD_BYTES 64 /* What a copy takes beside the value. */
#define MODEST_BYTES (16 << 10)

struct pending {
    struct pending *next;
    const struct change_kind *kind;
    /* The client's request; NULL for a change that the node makes on its own initiative. */
    struct everywhere *ask;
    /* The callback for a change that the node makes on its own initiative. */
    void (*done)(bool ok);
    const struct cmd_spec *spec;
    /* A copy of the command's arguments. Its workspace pays for it, even after the client has left. */
    struct bytes *argv;
    size_t argv_bytes;
    uint32_t argc;
    bool has_quota; /* It is a definition that a bound connection has sent. */
    uint8_t proto;
    uint32_t asker; /* The worker of the client's connection. */
    /* The deadline. For a change that the node initiates, it is 0 until the change starts. */
    uint64_t until_ms;
    uint64_t planned_at;
    struct buf reply, excused;
    struct defs *edit; /* NULL until the change is planned. */
    /* How many items of `edit` are still to be proposed. A large edit takes several entries,
     * starting from the end so that tombstones go first. */
    uint32_t unsent;
    bool destroys;
};

static struct pending *first, **tail = &first;
static struct pending *running; /* The current change, which has been taken off the queue. */
static bool has_own, is_proposed;
static uint64_t committed_ms; /* When a change of this node last committed. */
static struct proposal proposal;
static struct buf items = {.tag = MEM_CLUSTER};

static void copy_arguments(struct pending *c, const struct bytes *argv, uint32_t argc)
{
    c->argc = argc;
    c->argv_bytes = (argc + 1) * sizeof *argv;
    for (uint32_t i = 0; i < argc; i++)
        c->argv_bytes += argv[i].len;
    c->argv = mem_alloc(MEM_EXEC, c->argv_bytes);
    uint8_t *at = (uint8_t *)(c->argv + argc);
    for (uint32_t i = 0; i < argc; at += argv[i++].len) {
        if (argv[i].len > 0) memcpy(at, argv[i].data, argv[i].len);
        c->argv[i] = bytes_view(at, argv[i].len);
    }
}

static struct pending *pending_new(const struct change_kind *kind, const struct bytes *argv,
                                   uint32_t argc)
{
    struct pending *c = mem_alloc(MEM_CLUSTER, sizeof *c);
    *c = (struct pending){
        .kind = kind, .proto = 2, .reply.tag = MEM_CLUSTER, .excused.tag = MEM_CLUSTER};
    copy_arguments(c, argv, argc);
    return c;
}

static void pending_free(struct pending *c)
{
    mem_free(MEM_EXEC, c->argv, c->argv_bytes);
    defs_release(c->edit);
    buf_free(&c->reply);
    buf_free(&c->excused);
    mem_free(MEM_CLUSTER, c, sizeof *c);
}

static bool has_failed(const struct pending *c)
{
    return c->reply.len > 0 && c->reply.data[0] == '-';
}

static void set_error(struct pending *c, const char *error)
{
    c->reply.len = 0;
    reply_error(&(struct reply){.out = &c->reply, .proto = 2}, error);
}

static void finish(struct pending *c)
{
    if (c == running) running = NULL;
    if (c->ask != NULL) {
        worker_answer(worker_self(), c->ask);
        return;
    }
    has_own = false;
    c->done(!has_failed(c));
    pending_free(c);
}

/* ---- Planning a change against the current definitions. */

static void run_planner(struct pending *c, planner *run)
{
    struct reply reply = {.out = &c->reply, .proto = c->proto};
    struct plan p = {.spec = c->spec,
                     .argv = c->argv,
                     .argc = c->argc,
                     .shard = &worker_self()->shard,
                     .base = catalog__wanted,
                     .edit = c->edit,
                     .reply = &reply,
                     .excused = &c->excused};
    /* Prune tombstones only with a client's change, so that an empty merge stays empty. */
    if (run == c->kind->plan && c->edit != NULL && c->ask != NULL) plan__prune_tombstones(&p);
    run(&p);
    c->destroys |= p.destroys;
}

/* Most copies also keep the position of each word, which is larger than a short one. */
static int64_t copy_bytes(const struct def *d)
{
    return d == NULL || d->count == 0
               ? 0
               : HEAD_BYTES + (int64_t)(d->value.len + d->count * sizeof *d->words);
}

/* A workspace may take as much as it leaves for the others, or a modest amount of what is left. */
static bool fits_memory(const struct defs *edit, struct bytes scope)
{
    const struct defs *base = catalog__wanted;
    int64_t own_bytes = 0;
    for (uint32_t i = 0; i < edit->count; i++)
        if (def_kind(edit->at[i]) != DEF_DROPPED)
            own_bytes += copy_bytes(edit->at[i]) - copy_bytes(defs_find(base, edit->at[i]->key));
    int64_t all_bytes = own_bytes;
    for (uint32_t i = 0; i < base->count; i++) {
        const struct def *d = base->at[i];
        if (def_kind(d) == DEF_DROPPED || scope_of(def_word(d, 0)).len == 0) continue;
        all_bytes += copy_bytes(d);
        if (scope_holds(scope, d->words[0])) own_bytes += copy_bytes(d);
    }
    int64_t room = (int64_t)(memory_budget.process_bytes / MEMORY_PARTS);
    return room == 0 || (own_bytes <= MODEST_BYTES && all_bytes <= room) ||
           own_bytes <= room - all_bytes;
}

/* Returns an error if a workspace's change would exceed the memory or the catalog capacity allowed
 * for that workspace, or for all workspaces together. */
static const char *share_fault(const struct pending *c, int64_t more, int64_t more_bytes)
{
    const struct defs *base = catalog__wanted;
    struct bytes scope = scope_of(c->argc > 1 ? c->argv[1] : BYTES_LIT(""));
    int64_t own = more, own_bytes = more_bytes, all = more, all_bytes = more_bytes;
    if (scope.len == 0 || !c->kind->is_data || (more <= 0 && more_bytes <= 0)) return NULL;
    for (uint32_t i = 0; i < base->count; i++) {
        const struct def *d = base->at[i];
        if (def_kind(d) == DEF_DROPPED || scope_of(def_word(d, 0)).len == 0) continue;
        bool is_own = scope_holds(scope, d->words[0]);
        all++;
        all_bytes += (int64_t)d->value.len;
        own += is_own;
        own_bytes += is_own ? (int64_t)d->value.len : 0;
    }
    if (c->has_quota && !fits_memory(c->edit, scope)) return WORKSPACE_DEFINES_TOO_MUCH;
    bool passes =
        (more > 0 && (own > DATA_COUNT_MAX / 8 || all > DATA_COUNT_MAX / 8 * 7)) ||
        (more_bytes > 0 && (own_bytes > DATA_BYTES_MAX / 8 || all_bytes > DATA_BYTES_MAX / 8 * 7));
    if (!passes) return NULL;
    return "ERR a workspace may have an eighth of the cluster's definitions (7,168, of 24 MiB "
           "in all), and all workspaces together seven eighths. Drop some first";
}

static const char *size_fault(const struct pending *c)
{
    const struct defs *base = catalog__wanted;
    int64_t more = 0, more_bytes = 0;
    for (uint32_t i = 0; i < c->edit->count; i++) {
        const struct def *d = c->edit->at[i], *old = defs_find(base, d->key);
        if (def_kind(d) == DEF_DROPPED || def_kind(d) == DEF_ASIDE) continue;
        if (d->value.len > DEF_BYTES_MAX)
            return "ERR in a cluster a library, index or user has at most 508 KiB, and a "
                   "dictionary about 30 MiB. Split it";
        more += (d->count > 0) - (old != NULL);
        more_bytes += (int64_t)d->value.len - (old != NULL ? (int64_t)old->value.len : 0);
    }
    const char *fault = share_fault(c, more, more_bytes);
    if (fault != NULL) return fault;
    bool full = (more > 0 && base->count + more > DATA_COUNT_MAX) ||
                (more_bytes > 0 && base->bytes + (uint64_t)more_bytes > DATA_BYTES_MAX);
    return full && c->kind->is_data ? "ERR the cluster has no room for more definitions (57,344, "
                                      "of 192 MiB in all). Drop some first"
                                    : NULL;
}

static void plan(struct pending *c)
{
    defs_release(c->edit);
    c->edit = defs_new();
    c->reply.len = c->excused.len = 0;
    /* The changes ahead of this one may have used up the quota or maxmemory since it was sent. */
    enum rc rc = c->has_quota
                     ? shard_may_run(&worker_self()->shard, c->spec->flags & CMD_DENYOOM, 0)
                     : RC_OK;
    const char *over_quota =
        c->has_quota ? workspace_refuse_definition(&worker_self()->shard, c->spec, c->argv, c->argc)
                     : NULL;
    if (rc != RC_OK)
        shard_reply_refused(&(struct reply){.out = &c->reply, .proto = 2}, rc);
    else if (over_quota != NULL)
        set_error(c, over_quota);
    else
        run_planner(c, c->kind->plan);
    defs_seal(c->edit);
    c->unsent = c->edit->count;
    c->planned_at = catalog__wanted->generation;
    const char *fault = has_failed(c) ? NULL : size_fault(c);
    /* The deletion would miss the keys that are between two slots. */
    if (c->destroys && tags__are_moving())
        fault = "TRYAGAIN Keys are moving for a change of the tag rules";
    if (fault != NULL) set_error(c, fault);
}

/* Returns true if, between the entries of a large change, another change wrote one of its
 * remaining keys. */
static bool was_overtaken(const struct pending *c)
{
    for (uint32_t i = 0; i < c->unsent; i++) {
        const struct def *now = defs_find(catalog__wanted, c->edit->at[i]->key);
        if (now != NULL && now->version > c->planned_at) return true;
    }
    return false;
}

/* ---- Proposing a planned change to the Raft log. */

static void propose(struct pending *c)
{
    uint32_t from = c->unsent;
    assert(!is_proposed && c == running && c->unsent <= c->edit->count);
    for (size_t bytes = 0; from > 0 && c->unsent - from < TOPOLOGY_DEFINE_MAX; from--) {
        const struct def *d = c->edit->at[from - 1];
        bytes += d->key.len + d->value.len + ITEM_OVERHEAD_BYTES;
        if (bytes > ENTRY_BYTES) break;
    }
    items.len = 0;
    for (uint32_t i = from; i < c->unsent; i++) {
        const struct topo_definition item = {key_bytes(&c->edit->at[i]->key),
                                             c->edit->at[i]->value};
        buf_add(&items, &item, sizeof item);
    }
    proposal = (struct proposal){.cluster = catalog__wanted->cluster,
                                 .entry = {.expect_generation = catalog__wanted->generation,
                                           .items = (const void *)items.data,
                                           .items_count = c->unsent - from},
                                 .confirms = from == 0 && c->ask != NULL,
                                 .is_data = c->kind->is_data,
                                 .destroys = c->destroys};
    is_proposed = log__propose(&proposal);
    if (!is_proposed) set_error(c, STOPS_ERROR);
}

/* Plans the change if necessary and proposes its next entry. Returns false if it must wait a
 * moment. */
static bool advance(struct pending *c)
{
    bool begun = c->edit != NULL && c->unsent < c->edit->count;
    if (c->until_ms == 0) c->until_ms = catalog__now_ms() + PATIENCE_MS;
    if (node.stopping)
        set_error(c, STOPS_ERROR);
    else if (catalog__wanted->level < LEVEL_0_3)
        set_error(c, ROUTE_TOO_OLD);
    else if (begun && was_overtaken(c))
        set_error(c, "TRYAGAIN Another change came between the parts of this large one. Send it "
                     "again to complete it");
    else if (!begun && catalog__now_ms() > c->until_ms &&
             catalog__now_ms() > committed_ms + PATIENCE_MS)
        set_error(c, "TRYAGAIN The change was not made: this node cannot reach a majority of the "
                     "cluster, or too many changes are in progress");
    else if (!catalog__wanted->confirmed || (c->ask != NULL && !memory__has_merged(MERGED_USERS)))
        return false;
    else if (!begun)
        plan(c);
    if (!has_failed(c) && (c->ask != NULL || c->edit->count > 0)) propose(c);
    if (!is_proposed) finish(c);
    return true;
}

/* Handles the result of a proposal. Returns false if the change must wait a moment. */
static bool take_answer(struct pending *c)
{
    struct progress progress;
    is_proposed = false;
    buf_free(&items);
    if (proposal.outcome == PROPOSAL_AGAIN) return proposal.generation > c->planned_at;
    if (proposal.outcome == PROPOSAL_FAILED) {
        set_error(c, proposal.error);
        finish(c);
        return true;
    }
    committed_ms = catalog__now_ms();
    plan__note_committed(proposal.generation, buf_bytes(&c->excused));
    c->excused.len = 0;
    assert(proposal.entry.items_count <= c->unsent);
    c->unsent -= proposal.entry.items_count;
    if (c->unsent > 0) return true;
    if (proposal.has_kept && c->destroys && c->kind->plan == indexes__drop)
        set_error(c, ERR_DOCUMENTS_KEPT);
    const char *why = c->ask != NULL && c->kind->is_data ? data__progress(&progress) : NULL;
    if (why != NULL) {
        c->reply.len = 0;
        buf_addf(&c->reply,
                 "-ERR The cluster has stored the change, but this node cannot apply "
                 "its definitions yet, and keeps trying: %s\r\n",
                 why);
    }
    if (c->kind->then != NULL) run_planner(c, c->kind->then);
    finish(c);
    return true;
}

static struct pending *take_first(void)
{
    struct pending *c = first;
    if (c != NULL && (first = c->next) == NULL) tail = &first;
    return c;
}

static void put_first(struct pending *c)
{
    if ((c->next = first) == NULL) tail = &c->next;
    first = c;
}

void change__go_on(void)
{
    bool goes_on = true;
    if (is_proposed) {
        if (!atomic_load(&proposal.ended)) return;
        struct defs *newest = log__newest();
        bool current = newest == catalog__wanted;
        defs_release(newest);
        if (!current) { /* Wait until hooks.c has loaded the definitions that include this change. */
            catalog__wake();
            return;
        }
        goes_on = take_answer(running);
    }
    /* Take one step per event-loop iteration, so that a long queue does not stall the shard. */
    if (goes_on && running == NULL) running = take_first();
    if (running == NULL) return;
    if (goes_on) goes_on = advance(running);
    if (goes_on) {
        if (!is_proposed) catalog__wake();
        return;
    }
    put_first(running);
    running = NULL;
    catalog__wake_in(AGAIN_MS);
}

/* ---- queueing changes */

bool change__is_empty(const struct change_kind *kind)
{
    struct pending *c = pending_new(kind, NULL, 0);
    plan(c);
    bool is_empty = !has_failed(c) && c->edit->count == 0;
    pending_free(c);
    return is_empty;
}

bool change__begin_own(const struct change_kind *kind, void (*done)(bool ok))
{
    if (has_own || node.stopping) return false;
    struct pending *c = pending_new(kind, NULL, 0);
    c->done = done;
    has_own = true;
    put_first(c);
    catalog__wake();
    return true;
}

static void arrives(struct worker *w, struct everywhere *ask, void *arg)
{
    struct pending *c = arg;
    assert(w->index == 0 && catalog__wanted != NULL);
    c->ask = ask;
    c->until_ms = catalog__now_ms() + PATIENCE_MS;
    *tail = c;
    tail = &c->next;
    catalog__wake();
}

static void reads(struct worker *w, struct everywhere *ask, void *arg)
{
    struct pending *c = arg;
    run_planner(c, c->kind->plan);
    worker_answer(w, ask);
}

/* ---- Taking a client's change, on the connection's worker. */

/* Counts a connection's pending changes. The count is stored in the catalog's pointer slot of
 * the connection. */
static void count_changes(struct conn *c, intptr_t more)
{
    c->module[CONN_MODULE(catalog)] = (void *)((intptr_t)c->module[CONN_MODULE(catalog)] + more);
}

bool change__is_awaited(const struct conn *c)
{
    return c->module[CONN_MODULE(catalog)] != NULL;
}

bool catalog_has_all_pends(const struct conn *c)
{
    return change__is_awaited(c) && c->pends_count == 1 &&
           conn_pend_at(c, c->pends_head)->join == NULL;
}

static void reply(struct call *call, void *arg, const struct bytes *parts, uint32_t count)
{
    struct pending *c = arg;
    (void)parts, (void)count;
    handover_exempt[c->asker]--;
    if (call->conn != NULL) {
        count_changes(call_conn(call), -1);
        reply_raw(call->reply, buf_bytes(&c->reply));
    }
    pending_free(c);
}

void change__send(struct call *call, const struct change_kind *kind)
{
    struct pending *c = pending_new(kind, call->argv, call->argc);
    c->spec = commands_by_id(call->spec->id);
    c->has_quota = workspace_is_bound(call_conn(call)) && workspace_is_definition(c->spec);
    c->proto = call_conn(call)->session.proto;
    c->asker = call_conn(call)->worker->index;
    handover_exempt[c->asker]++;
    count_changes(call_conn(call), 1);
    worker_ask(call, 0, kind->only_reads ? reads : arrives, reply, c);
}
