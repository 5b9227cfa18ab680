/* Keeps a feed for each primary of the source, with a follower thread unless the import has a standby.
 * When a primary is replaced, its follower is redirected. One whose slots change is replaced and copies
 * them again, because the streams do not show in which order a key left one primary and reached the
 * other. */
#include <stdio.h>

#include "cli/copy/import.h"

#define SILENT_REST_S 300.0

static void aim(struct feed *f, const struct target *at)
{
    if (f->peer.target.port != at->port || strcmp(f->host, at->host) != 0) peer_close(&f->peer);
    snprintf(f->host, sizeof f->host, "%.255s", at->host);
    f->peer.target = *at;
    f->peer.target.host = f->host;
}

static void start_feed(struct import *im, const struct member *m, const struct target *at,
                       const struct slot_set *slots)
{
    struct feed *f = mem_zalloc(MEM_CONN, sizeof *f);
    memcpy(f->id, m->id, sizeof f->id);
    f->slots = *slots;
    f->is_of_cluster = im->from_cluster;
    f->peer = PEER("import");
    aim(f, at);
    buf_add(&im->feeds, &f, sizeof(struct feed *));
    if (im->uses_wal) return;
    f->follower = mem_alloc(MEM_CONN, sizeof *f->follower);
    *f->follower = (struct follower){.to = im->target.target,
                                     .slots = *slots,
                                     .rules = &im->tag_rules,
                                     .epoch = im->epoch,
                                     .source_name = im->from.name,
                                     .equal_s = &im->equal_s,
                                     .from_cluster = im->from_cluster,
                                     .from_moon = im->from_moon,
                                     .skips_refused = im->skips_refused};
    for (size_t i = 0; i < COUNT_OF(slots->bits); i++)
        f->follower->overwrites |= (slots->bits[i] & im->copied.bits[i]) != 0;
    slot_set_unite(&im->copied, slots);
    if (!follower_start(f->follower, at)) mem_die(sizeof *f);
}

static void end_feed(struct import *im, struct feed *f)
{
    if (f->follower != NULL) {
        follower_stop(f->follower);
        im->refused += f->follower->refused;
        mem_free(MEM_CONN, f->follower, sizeof *f->follower);
    }
    peer_close(&f->peer);
    mem_free(MEM_CONN, f, sizeof *f);
}

void feeds_stop(struct import *im)
{
    EACH_FEED (f, im) {
        if (f->follower != NULL) f->follower->stops = true;
    }
    EACH_FEED (f, im) {
        end_feed(im, f);
    }
    im->feeds.len = 0;
}

bool feed_connect(struct feed *f)
{
    peer_forget(&f->peer);
    if (f->peer.link.fd >= 0 && f->peer.failure == CLI_OK) return true;
    if (!peer_connect(&f->peer)) return false;
    if (f->is_of_cluster) peer_ask_node_only(&f->peer);
    if (f->is_of_cluster) (void)PEER_TRY(&f->peer, "READONLY");
    return f->peer.failure == CLI_OK;
}

/* False for a node that has left the source, or that another installation has replaced. Without
 * site names, the only sign is that it knows of no slots. */
static bool is_of_source(const struct import *im, struct peer *p)
{
    if (im->from.is_kept) return site_names_match(site_of(p).name, im->from.name);
    if (!im->from_cluster) return true;
    const struct resp_value *info = PEER_TRY(p, "CLUSTER", "INFO");
    return info->type == RESP_ERROR || fields_number(info->text, "cluster_slots_assigned") > 0;
}

/* Returns a primary that answers, among those that had failed or among the others. */
static struct peer *reach_feed(struct import *im, bool had_failed)
{
    EACH_FEED (f, im) {
        if ((f->peer.failure != CLI_OK) != had_failed) continue;
        bool is_member = feed_connect(f) && is_of_source(im, &f->peer);
        f->has_left = !is_member && f->peer.failure == CLI_OK;
        if (is_member) return &f->peer;
    }
    return NULL;
}

/* Connects to the given source address, or else to any known primary. Each try of a silent node takes
 * a whole timeout, so such nodes come last. */
struct peer *feeds_reach_source(struct import *im)
{
    struct peer *p = cli_now_s() < im->source_due_s ? reach_feed(im, false) : NULL;
    if (p != NULL) return p;
    peer_forget(&im->source);
    if ((im->source.failure == CLI_OK || peer_connect(&im->source)) &&
        is_of_source(im, &im->source))
        return &im->source;
    if (im->source.failure == CLI_TIMEOUT) im->source_due_s = cli_now_s() + SILENT_REST_S;
    p = reach_feed(im, false);
    return p != NULL ? p : reach_feed(im, true);
}

static bool says_cluster_is_down(struct peer *p)
{
    return bytes_is(fields_text(PEER_TRY(p, "CLUSTER", "INFO")->text, "cluster_state"), "fail");
}

/* Returns the node to ask for the members. One that was forgotten, or is cut off, keeps its last list
 * of them, and says that the cluster is down. A primary that disagrees knows better. */
static struct peer *reach_informed(struct import *im)
{
    struct peer *p = feeds_reach_source(im);
    if (p == NULL || !im->from_cluster || !says_cluster_is_down(p)) return p;
    EACH_FEED (f, im) {
        if (&f->peer == p || f->peer.failure != CLI_OK || !feed_connect(f) ||
            !is_of_source(im, &f->peer) || says_cluster_is_down(&f->peer) ||
            f->peer.failure != CLI_OK)
            continue;
        im->source_due_s = cli_now_s() + SILENT_REST_S;
        return &f->peer;
    }
    return p;
}

static void note_new_shape(struct import *im, const struct peer *asked)
{
    im->is_reshaped = true;
    if (asked == &im->source) return;
    im->source.target = asked->target;
    im->source.target.host = cli_keep(bytes_of(asked->target.host));
    (void)peer_connect(&im->source);
}

static struct slot_set slots_of(const struct members *list, const struct member *m)
{
    return list->cluster ? slot_set_parse(m->ranges, ' ') : slot_set_all();
}

static const struct target *address_of(const struct members *list, const struct member *m,
                                       const struct peer *asked)
{
    return m == list->self ? &asked->target : &m->own.target;
}

static struct member *primary_with(const struct members *list, const struct slot_set *slots)
{
    EACH_MEMBER (m, list) {
        struct slot_set own = slots_of(list, m);
        if (memcmp(&own, slots, sizeof own) == 0) return m;
    }
    return NULL;
}

static bool follow_members(struct import *im, const struct members *list, const struct peer *asked)
{
    struct buf before = im->feeds;
    /* Copy the address, because the feed that owns `asked` may be freed below. */
    struct peer copy = {.target = asked->target};
    bool same = true;
    snprintf(copy.address, sizeof copy.address, "%s", asked->target.host);
    copy.target.host = copy.address;
    struct slot_set *slots = mem_alloc(MEM_CONN, list->count * sizeof *slots);
    struct member **owners = mem_alloc(MEM_CONN, before.len + 1);
    size_t count = before.len / sizeof(struct feed *);
    struct feed **feeds = (void *)before.data;
    for (size_t i = 0; i < list->count; i++)
        slots[i] = slots_of(list, &list->all[i]);
    for (size_t i = 0; i < count; i++)
        owners[i] = primary_with(list, &feeds[i]->slots);
    buf_init(&im->feeds, MEM_CONN);
    for (size_t i = 0; i < count; i++) {
        same &= owners[i] != NULL;
        if (owners[i] == NULL) {
            end_feed(im, feeds[i]);
            continue;
        }
        aim(feeds[i], address_of(list, owners[i], &copy));
        if (!im->uses_wal) follower_redirect(feeds[i]->follower, &feeds[i]->peer.target);
        buf_add(&im->feeds, &feeds[i], sizeof(struct feed *));
        memcpy(feeds[i]->id, owners[i]->id, sizeof feeds[i]->id);
        feeds[i]->has_left = false;
    }
    im->source_members.len = 0;
    EACH_MEMBER (m, list) {
        const struct target *at = address_of(list, m, &copy);
        bool needs_feed = m->slots > 0;
        if (list->cluster) buf_addf(&im->source_members, "%s:%u ", at->host, at->port);
        for (size_t i = 0; i < count; i++)
            needs_feed &= owners[i] != m;
        same &= !needs_feed;
        if (needs_feed) start_feed(im, m, address_of(list, m, &copy), &slots[m - list->all]);
    }
    mem_free(MEM_CONN, slots, list->count * sizeof *slots);
    mem_free(MEM_CONN, owners, before.len + 1);
    buf_free(&before);
    return same;
}

/* The node may have left since its name was checked. It then lists only itself, and to believe that
 * would end the followers of all others. It gives up the slot map a moment before the name. */
static bool describes_source(const struct import *im, const struct members *list,
                             struct peer *asked)
{
    uint32_t slots = 0;
    EACH_MEMBER (m, list) {
        slots += m->slots;
    }
    return slots > 0 && (!list->cluster || list->self->id[0] != 0) && is_of_source(im, asked) &&
           asked->failure == CLI_OK;
}

bool feeds_follow_topology(struct import *im)
{
    EACH_FEED (f, im) {
        f->had_given_up = !im->uses_wal && f->follower->state == FOLLOWER_FAILED;
    }
    if (!im->from_cluster && !im->from_moon && im->feeds.len > 0) return true;
    struct peer *asked = reach_informed(im);
    if (asked == NULL) return false;
    struct members list = members_read(asked, false);
    bool known = describes_source(im, &list, asked);
    struct tag_rules rules =
        known && list.cluster && im->from_moon ? tag_rules_of(asked) : im->tag_rules;
    known &= asked->failure == CLI_OK;
    bool is_reshaped =
        known && (list.cluster != im->from_cluster || !tag_rules_equal(&rules, &im->tag_rules));
    bool same = known && !is_reshaped && follow_members(im, &list, asked);
    if (is_reshaped && im->from_moon) note_new_shape(im, asked);
    members_free(&list);
    return same;
}

bool feeds_have_all_left(struct import *im)
{
    EACH_FEED (f, im) {
        if (!f->has_left) return false;
    }
    return im->from_cluster && im->feeds.len > 0;
}

/* Once the target has reached the ends that all streams had at an earlier poll, records that poll's
 * time as the time up to which the target is complete. */
static void track_lag(struct import *im, double asked_s, uint64_t lag)
{
    EACH_FEED (f, im) {
        /* A failover since the last poll has begun a new stream, in which the goal means nothing. */
        if (f->end < f->goal) lag = UINT64_MAX;
    }
    bool is_reached = lag != UINT64_MAX;
    EACH_FEED (f, im) {
        is_reached &= f->follower->applied >= f->goal;
    }
    if (is_reached) im->equal_s = lag == 0 ? asked_s : im->goal_s > 0 ? im->goal_s : im->equal_s;
    if (!is_reached && lag != UINT64_MAX) return;
    im->goal_s = is_reached ? asked_s : 0;
    EACH_FEED (f, im) {
        f->goal = is_reached ? f->end : 0;
    }
}

static void note_source(struct feed *f)
{
    struct ancestry source;
    if (!f->follower->from_moon || f->follower->epoch == 0 || f->peer.failure != CLI_OK) return;
    site_ancestry_of(&f->peer, &source);
    follower_note_source(f->follower, ancestry_head(&source));
}

/* Uses the end of the backlog as the stream's end, because in a Moon cluster master_repl_offset may
 * refer to the group's internal replication. */
uint64_t feeds_lag(struct import *im)
{
    uint64_t lag = im->feeds.len > 0 ? 0 : UINT64_MAX;
    EACH_FEED (f, im) {
        struct bytes info =
            feed_connect(f) ? PEER_CALL(&f->peer, "INFO", "replication")->text : BYTES_LIT("");
        double first = fields_number(info, "repl_backlog_first_byte_offset");
        f->end =
            first > 0 ? (uint64_t)(first - 1 + fields_number(info, "repl_backlog_histlen")) : 0;
        uint64_t applied = f->follower->applied;
        note_source(f);
        if (first == 0 || f->has_left || f->follower->state != FOLLOWER_STREAMS) lag = UINT64_MAX;
        if (lag != UINT64_MAX && f->end > applied) lag += f->end - applied;
    }
    return lag;
}

uint64_t feeds_track(struct import *im)
{
    double asked_s = cli_now_s();
    uint64_t lag = feeds_lag(im);
    track_lag(im, asked_s, lag);
    return lag;
}

void feeds_describe(struct import *im, struct buf *out)
{
    static const char *const states[] = {"connecting", "copying", "following", "failed"};
    EACH_FEED (f, im) {
        struct follower *w = f->follower;
        uint64_t applied = w->applied;
        (void)pthread_mutex_lock(&w->lock);
        buf_addf(out, "%s:%u %s %s %llu %lld %llu %s\n", f->host, f->peer.target.port,
                 slot_set_text(&w->slots).text, states[w->state], (unsigned long long)w->keys,
                 w->state != FOLLOWER_STREAMS ? -1
                 : f->end > applied           ? (long long)(f->end - applied)
                                              : 0,
                 (unsigned long long)w->refused, w->why);
        (void)pthread_mutex_unlock(&w->lock);
    }
}

bool import_set_mode(const struct peer *target, const char *value)
{
    struct peer p = {.verb = target->verb, .target = target->target, .link.fd = -1};
    (void)peer_connect(&p);
    struct members list = members_read(&p, false);
    bool all = true;
    EACH_MEMBER (m, &list) {
        if (!m->failed)
            all &= PEER_CALL(member_peer(m), "CONFIG", "SET", "import-mode", value)->type ==
                   RESP_SIMPLE;
    }
    members_free(&list);
    peer_close(&p);
    return all;
}
