/* node/operator/agent/shape.c: parses a shape as CLUSTER AGENT SHAPE and the setting cluster-shape give
 * it. The control thread applies the setting at most once per process. */
#include "node/core/commands.h"
#include "node/operator/agent/agent.h"
#include "node/operator/config/rows.h"
#include "shard/base/log.h"
#include "shard/resp/fields.h"

#define NOT_GIVEN UINT32_MAX
#define WORDS_MAX 10u
#define RETRY_MS 500u

static bool parse_mode(struct bytes text, uint32_t *out)
{
    *out = bytes_is(text, "any") ? 0 : NOT_GIVEN;
    for (uint8_t mode = TOPO_ASYNC; mode <= (uint8_t)TOPO_SYNC_FSYNC; mode++)
        if (bytes_is(text, topo_mode_name(mode))) *out = mode;
    return *out != NOT_GIVEN;
}

const char *agent_parse_shape(const struct bytes *words, uint32_t count, struct shape_change *s)
{
    *s = (struct shape_change){NOT_GIVEN, NOT_GIVEN, NOT_GIVEN,
                               NOT_GIVEN, NOT_GIVEN, .any = count > 0};
    for (uint32_t i = 0; i < count; i += 2) {
        uint32_t *field = bytes_is(words[i], "primaries")       ? &s->primaries
                          : bytes_is(words[i], "replicas")      ? &s->replicas
                          : bytes_is(words[i], "min-in-sync")   ? &s->min_in_sync
                          : bytes_is(words[i], "replace-after") ? &s->replace_after_s
                                                                : NULL;
        uint64_t number;
        if (i + 1 == count || (field == NULL && !bytes_is(words[i], "mode"))) return ERR_SYNTAX;
        if (field == NULL && !parse_mode(words[i + 1], &s->mode))
            return "ERR The mode is async, sync, sync-fsync or any";
        if (field == NULL) continue;
        if (!num_parse_u64(words[i + 1], &number) || number > INT32_MAX) return ERR_NOT_INT;
        *field = (uint32_t)number;
    }
    return NULL;
}

const char *agent_change_shape(const struct shape_change *change, struct loop *l,
                               struct agent_shape *out)
{
    struct agent_view v;
    agent_look(l, NULL, &v);
    *out = v.shape;
    if (out->primaries == 0) out->primaries = v.serving;
    agent_view_free(&v);
    if (change->primaries != NOT_GIVEN) out->primaries = change->primaries;
    if (change->replicas != NOT_GIVEN) out->replicas = change->replicas;
    if (change->mode != NOT_GIVEN) out->mode = (uint8_t)change->mode;
    if (change->mode < TOPO_SYNC) out->min_in_sync = 1;
    if (change->min_in_sync != NOT_GIVEN) out->min_in_sync = change->min_in_sync;
    if (change->replace_after_s != NOT_GIVEN) out->replace_after_s = change->replace_after_s;
    return out->primaries == 0 ? "A shape needs at least one primary: give PRIMARIES"
                               : agent_shape_conflict(agent_topology(l), out);
}

/* ---- Applying the setting cluster-shape. */

static char setting[160];
static struct shape_change configured;
static struct ctl_call call;
static bool began_alone, proposing, applied;
static uint64_t try_at_ms;

static bool parse_setting(struct bytes text, bool apply, const char **error_out)
{
    struct bytes words[WORDS_MAX], rest = text;
    struct shape_change change;
    uint32_t count = 0;
    while (rest.len > 0 && count < WORDS_MAX) {
        words[count] = fields_cut(&rest, ' ');
        count += words[count].len > 0;
    }
    *error_out = "a shape is written: primaries N replicas N [mode async|sync|sync-fsync] "
                 "[min-in-sync N] [replace-after SECONDS]";
    if (rest.len > 0 || text.len >= sizeof setting ||
        agent_parse_shape(words, count, &change) != NULL)
        return false;
    if (change.any &&
        (change.primaries == NOT_GIVEN || change.primaries == 0 || change.replicas == NOT_GIVEN))
        return false;
    struct agent_shape shape = {.primaries = change.primaries,
                                .replicas = change.replicas,
                                .mode = change.mode != NOT_GIVEN ? (uint8_t)change.mode : 0,
                                .min_in_sync =
                                    change.min_in_sync != NOT_GIVEN ? change.min_in_sync : 1};
    if (change.any && (*error_out = agent_shape_fault(&shape)) != NULL) return false;
    if (!apply) return true;
    configured = change;
    memset(setting, 0, sizeof setting);
    if (text.len > 0) memcpy(setting, text.data, text.len);
    return true;
}

static void print_setting(struct buf *out)
{
    buf_addf(out, "%s", setting);
}

bool agent_shape_is_pending(struct loop *l)
{
    return configured.any && !applied && topology_level(agent_topology(l)) >= LEVEL_0_3;
}

/* Decides whether to apply cluster-shape. The setting may be older than the declared shape, so it
 * never shrinks a cluster. It overrides a declared shape only on a new node whose setting asks for
 * more nodes, since that node was added to grow the cluster. */
static bool takes_effect(struct loop *l)
{
    struct agent_view v;
    agent_look(l, NULL, &v);
    bool grows = began_alone && configured.primaries * (configured.replicas + 1) >
                                    v.shape.primaries * agent_copies(&v);
    bool declared = v.shape.primaries != 0;
    bool shrinks = configured.primaries < v.serving || configured.replicas < v.shape.replicas;
    EACH_NODE (n, &v) {
        grows &= !n->leaving;
    }
    agent_view_free(&v);
    if (!declared && shrinks)
        log_warning("agent", "cluster-shape is not applied: it is smaller than the cluster. "
                             "`moonctl cluster set` declares such a shape");
    return declared ? grows : !shrinks;
}

static void proposed(struct ctl_call *done, const struct ctl_result *result)
{
    (void)done;
    proposing = false;
    applied = result->outcome == CTL_APPLIED;
    if (applied)
        log_notice("agent", "the cluster has the shape of cluster-shape now: %s{setting}", setting);
}

/* Returns true once the node has joined its cluster. A node that has yet to join must not apply
 * the shape, or it would give all slots to itself. */
static bool is_in_its_cluster(struct loop *l)
{
    uint32_t replicas;
    if (ctl_listed_incarnation(loop_ctl(l)) == 0 || topo_id_is_none(loop_leader(l))) return false;
    return cluster_opts.initial_nodes > 0 ? membership_layout(l, &replicas) == LAYOUT_OVER
                                          : topology_nodes(agent_topology(l)) > 1;
}

static void tick(struct loop *l)
{
    struct agent_shape shape;
    if (!agent_shape_is_pending(l) || proposing || loop_now_ms(l) < try_at_ms ||
        !is_in_its_cluster(l))
        return;
    try_at_ms = loop_now_ms(l) + RETRY_MS;
    applied = !takes_effect(l);
    if (applied) return;
    const char *why = agent_change_shape(&configured, l, &shape);
    applied = why != NULL;
    if (why != NULL) log_warning("agent", "cluster-shape is not applied: %s{reason}", why);
    call.done = proposed;
    proposing = why == NULL && agent_put_shape(l, &call, &shape, &why);
}

static void open_module(struct loop *l)
{
    began_alone = topology_nodes(agent_topology(l)) == 1;
}

const struct loop_module agent_shape_module = {.open = open_module, .tick = tick};

// clang-format off
static const struct directive rows[] = {
    {.name = "cluster-shape", .type = CONFIG_LIST, START, .preset = "", .parse = parse_setting, .print = print_setting},
};
// clang-format on

CONFIG_SUBJECT(agent);
