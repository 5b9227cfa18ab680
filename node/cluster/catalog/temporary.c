/* Drops each TEMPORARY index with its documents once it has been idle for its timeout. It runs on
 * worker 0, with or without a cluster.
 *
 * A write reaches only one shard, so shard 0 can only suspect that an index is idle. FT.INFO then
 * asks all shards of all primaries, and FT.DROPINDEX follows if they agree. Both are sent on a
 * connection to the node itself. In a cluster, only the primary of slot 0 does this. */
#include "engines/search/temporary.h"
#include "engines/search/settings.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/data/replication/group/link.h"
#include "shard/base/num.h"
#include "shard/resp/value.h"

/* A refused drop may have read all documents from disk while it held the shards. So the next sweep
 * waits this many times as long as such drops took. */
#define REST_FACTOR 100u
#define REST_MS_MAX 60000u

static struct {
    struct flow_link *link; /* The connection to this node; NULL between sweeps. */
    /* The number of seemingly idle indexes in this sweep that were not dropped. */
    uint32_t kept;
    uint32_t replies_due;
    uint8_t db; /* The database that the connection has selected. */
    bool drops, has_news;
    struct buf name;
    uint64_t idle_ms_max;
    uint64_t drop_sent_ms, rest_ms;
    /* For how many seconds this node has been responsible for dropping idle indexes. */
    uint64_t responsible_s;
} sweep = {.name.tag = MEM_NODE};

static bool is_responsible(const struct worker *w)
{
    if (node_loading() || node.stopping || search_settings.is_replica) return false;
    if (!search_settings.in_cluster) return true;
    const struct slotmap_group *owner = w->map != NULL ? slotmap_owner(w->map, 0) : NULL;
    return owner != NULL && owner->primary == w->map_me;
}

static void end_round(void)
{
    if (sweep.link != NULL) sweep.link->notify = NULL;
    flow_link_close(sweep.link);
    sweep.link = NULL;
    sweep.has_news = false;
    buf_free(&sweep.name);
}

static void send_command(const char *name, struct bytes argument, const char *option)
{
    struct reply r = {.out = &sweep.link->out, .proto = 2};
    reply_array(&r, 2 + (option != NULL));
    reply_bulk_text(&r, name);
    reply_bulk(&r, argument);
    if (option != NULL) reply_bulk_text(&r, option);
    sweep.replies_due++;
    flow_link_flush(sweep.link);
}

static void on_link(void *unused)
{
    (void)unused;
    module_use(MODULE_temporary);
    sweep.has_news = true;
}

static void ask_about_next(struct worker *w)
{
    struct idle_index idle;
    char db[NUM_I64_TEXT_MAX];
    bool has_next = is_responsible(w) && search_find_idle(&w->shard, sweep.kept, &idle);
    /* A former replica has not seen its primary's queries, so it counts idle time only from when it
     * took over. */
    while (has_next && sweep.responsible_s * 1000 <= idle.idle_ms_max)
        has_next = search_find_idle(&w->shard, ++sweep.kept, &idle);
    if (has_next && sweep.link == NULL) sweep.link = data__connect_to_self(w, false, on_link);
    if (!has_next || sweep.link == NULL) {
        end_round();
        return;
    }
    sweep.name.len = 0;
    buf_add_bytes(&sweep.name, idle.name);
    sweep.idle_ms_max = idle.idle_ms_max;
    sweep.drops = false;
    if (idle.db != 0 || sweep.db != 0)
        send_command("SELECT", bytes_view(db, num_format_u64(db, idle.db)), NULL);
    sweep.db = idle.db;
    send_command("FT.INFO", buf_bytes(&sweep.name), NULL);
}

/* Reads the number at the end of FT.INFO's reply. */
static bool says_idle(struct bytes reply)
{
    const struct bytes label = BYTES_LIT("+" INFO_IDLE_MS "\r\n:");
    const uint8_t *colon = memrchr(reply.data, ':', reply.len), *end = reply.data + reply.len - 2;
    uint64_t ms;
    return reply.data[0] == '*' && colon != NULL &&
           colon + 1 - reply.data >= (ptrdiff_t)label.len &&
           bytes_equal(bytes_view(colon + 1 - label.len, label.len), label) &&
           num_parse_u64(bytes_view(colon + 1, (size_t)(end - colon - 1)), &ms) &&
           ms >= sweep.idle_ms_max;
}

static void go_on(struct worker *w)
{
    if (w->index != 0 || likely(!sweep.has_news)) return;
    struct buf *in = &sweep.link->in;
    uint64_t now_ms = clock_mono_ns(&clock_real) / 1000000;
    bool is_idle = false, has_failed = false;
    sweep.has_news = false;
    for (int64_t len;
         sweep.replies_due > 0 && in->len > 0 && (len = resp_value_skip(in->data, in->len)) > 0;) {
        has_failed |= in->data[0] == '-';
        is_idle = says_idle(bytes_view(in->data, (size_t)len));
        buf_consume(in, (size_t)len);
        sweep.replies_due--;
    }
    if ((has_failed && !sweep.drops) || sweep.link->broken != NULL) {
        end_round();
    } else if (sweep.replies_due > 0) {
        flow_link_flush(sweep.link);
    } else if (is_idle) {
        sweep.drops = true;
        sweep.drop_sent_ms = now_ms;
        send_command("FT.DROPINDEX", buf_bytes(&sweep.name), "DD");
    } else {
        if (has_failed) sweep.rest_ms += REST_FACTOR * (now_ms - sweep.drop_sent_ms);
        if (sweep.rest_ms > REST_MS_MAX) sweep.rest_ms = REST_MS_MAX;
        sweep.kept += !sweep.drops || has_failed;
        ask_about_next(w);
    }
}

static bool pending(const struct worker *w)
{
    return w->index == 0 && sweep.has_news;
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index != 0) return;
    sweep.responsible_s = is_responsible(w) ? sweep.responsible_s + 1 : 0;
    if (sweep.link != NULL) return;
    sweep.rest_ms = sweep.rest_ms > 1000 ? sweep.rest_ms - 1000 : 0;
    if (sweep.rest_ms > 0) return;
    sweep.kept = sweep.replies_due = sweep.db = 0;
    ask_about_next(w);
}

static void close_files(struct worker *w)
{
    if (w->index == 0) end_round();
}

static bool init(void)
{
    search_settings.in_cluster = config.cluster_enabled;
    return true;
}

const struct worker_module temporary_module = {.on_demand = true,
                                               .init = init,
                                               .go_on = go_on,
                                               .pending = pending,
                                               .cron = cron,
                                               .close_files = close_files};
