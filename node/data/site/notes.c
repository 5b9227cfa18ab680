/* node/data/site/notes.c: see notes.h. A note is logged on all shards at once, so it names the same
 * state in the WAL of every member. */
#include "node/data/site/notes.h"

#include "engines/cdc/group.h"
#include "engines/rules/rules.h"
#include "node/cluster/member/cluster.h"
#include "node/data/persistence/late_log.h"
#include "node/data/replication/group/facts.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/role.h"
#include "node/data/site/compare.h"
#include "node/data/site/site.h"
#include "node/requests/dispatch/barrier.h"
#include "shard/base/rng.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/standby_event.h"

#define REST_FACTOR 200u   /* All shards together take half a per cent of a core for facts, */
#define BYTE_REST_NS 2000u /* and return at most 500 kB of them a second. */

bool notes_are_possible(void)
{
    const struct worker *w = worker_self();
    return w->shard.journal != NULL && !late_log_is_partial() &&
           (w->map == NULL ? !role_is_replica() : w->map->level >= LEVEL_0_4);
}

uint64_t notes_layout(void)
{
    uint64_t moves = site_last_move();
    return moves == UINT64_MAX || rules_state.stage != RULES_SETTLED
               ? 0
               : 1 + moves + rules_state.last.head.attempt;
}

static bool may_log(const struct worker *w)
{
    return notes_are_possible() && !role_is_replica() && node.shared.refusing == 0 &&
           (w->map == NULL ||
            (flow_may_write(w) && w->map->nodes[w->map_me].group != SLOTMAP_NONE));
}

static struct standby_note log_note(struct worker *w, uint64_t id)
{
    struct standby_note note = {.id = id};
    uint64_t txid = node.shards > 1 ? node_txid(w) : 0;
    if (w->map != NULL)
        note.group = stream_number(&w->map->groups[w->map->nodes[w->map_me].group].id);
    const struct bytes args[] = {BYTES_LIT(""), bytes_view(&note, sizeof note), BYTES_LIT("")};
    assert(workers_are_paused());
    worker_runs_for_nobody(w);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct shard *s = &node.workers[i]->shard;
        shard_tx_begin(s, txid, txid != 0 ? shards_all() : 0);
        cdc_log_record(s, &(struct engine_record){.kind = CDC_NOTE,
                                                  .slot = ENGINE_SLOT_ALL,
                                                  .args = args,
                                                  .argc = i == 0 ? COUNT_OF(args) : 0});
        shard_tx_end(s);
        reactor_wake(&s->reactor);
    }
    return note;
}

void notes_mark_snapshot(struct buf *about)
{
    uint64_t id;
    if (!may_log(worker_self())) return;
    rng_secret(&id, sizeof id);
    struct standby_note note = log_note(worker_self(), id);
    rdb_save_about(about, NOTE_FIELD, bytes_view(&note, sizeof note));
}

/* ---- SITE NOTE id <ALWAYS | IF-FACTS> <NONE | SLOTS | KEYS> */

struct asking {
    struct standby_note note;
    bool always, wants_facts, by_key;
    struct buf
        facts; /* For each shard with facts: their size, a struct facts_head, and the facts. */
};

static void describe_shards(struct asking *a)
{
    static struct facts_round rounds[SHARDS_MAX];
    static bool were_by_key;
    const struct facts_style style = {REST_FACTOR * node.shards, BYTE_REST_NS * node.shards,
                                      a->by_key};
    struct buf facts = {.tag = MEM_CLUSTER};
    if (were_by_key != a->by_key) memset(rounds, 0, sizeof rounds);
    were_by_key = a->by_key;
    for (uint32_t i = 0; i < node.shards; i++, facts.len = 0) {
        const struct facts_head head = {node.shards, i, site_rules_digest(), a->by_key};
        struct slab *own = slab_use(node.workers[i]->shard.slab);
        (void)facts_describe(&node.workers[i]->shard, &rounds[i], style, &facts);
        (void)slab_use(own);
        if (facts.len == 0) continue;
        buf_add(&a->facts, &(uint64_t){sizeof head + facts.len}, sizeof(uint64_t));
        buf_add(&a->facts, &head, sizeof head);
        buf_add_bytes(&a->facts, buf_bytes(&facts));
    }
    buf_free(&facts);
}

static void begin(struct worker *w, struct everywhere *ask, void *asking)
{
    struct asking *a = asking;
    if (may_log(w) && barrier_begin(w)) {
        /* The standby may see the keys that move before or after they have moved. */
        if (a->wants_facts && notes_layout() != 0) describe_shards(a);
        if (a->always || a->facts.len > 0) a->note = log_note(w, a->note.id);
        barrier_end();
    }
    worker_answer(w, ask);
}

static void reply(struct call *c, void *asking, const struct bytes *parts, uint32_t count)
{
    struct asking *a = asking;
    const struct worker *w = worker_self();
    uint8_t own[SLOT_COUNT / 8] = {0};
    (void)parts, (void)count;
    for (uint32_t slot = 0; slot < SLOT_COUNT && a->facts.len > 0; slot++)
        if (w->map == NULL || w->map->group_of[slot] == w->map->nodes[w->map_me].group)
            own[slot / 8] |= (uint8_t)(1u << slot % 8);
    if (a->facts.len > 0 && notes_layout() != 0) {
        reply_array(c->reply, 3);
        reply_i64(c->reply, (int64_t)a->note.group);
        reply_bulk(c->reply, bytes_view(own, sizeof own));
        reply_bulk(c->reply, buf_bytes(&a->facts));
    } else {
        reply_array(c->reply, 0);
    }
    buf_free(&a->facts);
    mem_free(MEM_CLUSTER, a, sizeof *a);
}

void notes_run_note(struct call *c)
{
    struct asking given = {.always = bytes_is(c->argv[3], "always"),
                           .wants_facts = !bytes_is(c->argv[4], "none"),
                           .by_key = bytes_is(c->argv[4], "keys"),
                           .facts.tag = MEM_CLUSTER};
    if (!num_parse_u64(c->argv[2], &given.note.id) ||
        (!given.always && !bytes_is(c->argv[3], "if-facts")) ||
        (given.wants_facts && !given.by_key && !bytes_is(c->argv[4], "slots")))
        reply_error(c->reply, ERR_SYNTAX);
    else
        worker_ask(c, 0, begin, reply,
                   memcpy(mem_alloc(MEM_CLUSTER, sizeof given), &given, sizeof given));
}
