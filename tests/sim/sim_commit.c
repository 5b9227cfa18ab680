/* tests/sim/sim_commit.c: transactions over three groups, with the real state machines of cluster/commit. Messages are lost
 * and overtake each other, primaries are replaced and go on answering for a while, coordinators die, and slots move. With all
 * rules every seed must pass. With any one rule broken, some seed must fail.
 *
 *   sim_commit [--seed N | --from N --count N] [--off RULE]
 *
 * Each slot has one key, whose value lists the requests that wrote it. So every read shows its place in the order. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/commit/commit.h"
#include "shard/base/assert.h"
#include "shard/base/rng.h"

enum { GROUPS = 3, SLOTS = 6, CLIENTS = 4, OPS = 40, RECORDS = 12, PRIMARIES = 8, ACTORS = 64 };
enum { LAPSE_MS = 1000, STALL_MS = 20000 };
enum { TAIL = 256, PACKETS = 1024, PATIENCE_MS = 3000, STEPS = 400000, SEEDS = 100, SEARCH = 5000 };
#define EACH_SLOT(s, mask)                                                                         \
    for (uint16_t rest = (mask) & ((1 << SLOTS) - 1), s;                                           \
         rest != 0 && (s = (uint16_t)__builtin_ctz(rest), true); rest &= rest - 1)

struct value {
    uint8_t count, by[OPS];
};
struct stored { /* The record of a part. */
    uint8_t op, stage, written, peers_bytes;
    uint16_t peers[GROUPS];
};
struct content {
    struct value value;
    uint8_t count;
    struct stored records[RECORDS];
};
struct entry { /* An atomic group that the replicas lack. Slots replicate independently. */
    uint32_t number;
    uint8_t slots;
    struct content content[SLOTS];
};
struct primary {
    struct commit_table table;
    uint8_t group, owns, locks[SLOTS];
    uint8_t let_go;         /* These slots have left, and its map still has them as frozen. */
    uint64_t met_ms[SLOTS]; /* When a request last met the claim of a slot. */
    bool is_replaced, is_dead;
    uint32_t version; /* That of the last map that has given it slots. It need know no later one. */
    struct content now[SLOTS];
    struct entry tail[TAIL];
    uint32_t tail_count, logged;
    uint32_t inherited; /* The entries up to this number are those of its predecessor. */
};
struct part {
    struct commit_part part;
    uint8_t read, written;
    uint64_t since_ms, heard_ms;
};
struct op {
    uint8_t slots[SLOTS], count, written, read;
    uint8_t watched; /* These slots are claimed and checked, and no command reads them. */
    /* The commands from this one on are sent at once, and the parts may vote early. */
    uint8_t at_once;
    uint8_t idle;   /* The commands on these slots look like writes, and only read. */
    bool is_search; /* A local read that names no key, and so meets no claim. */
    /* It has written in one group only, and left no record: to a successor it is a local write. */
    bool is_plain;
    bool is_local, is_over, is_announced;
    enum commit_outcome outcome;
    uint32_t began, ended;
    struct value seen[SLOTS];
};
struct actor { /* A coordinator. */
    bool is_alive, commits;
    uint8_t op, done;       /* `done` counts the commands that it has sent. */
    uint8_t unsent[GROUPS]; /* For each group, the slots of the commands that are yet to run. */
    uint8_t opened, named, voted, refused; /* Sets of groups. `named` are those in `peers`. */
    uint8_t peers_count;
    uint16_t peers[GROUPS]; /* For the early votes. */
    uint32_t version;       /* That of the map by which it has begun. */
    uint32_t step, awaited;
    uint64_t sent_ms;
    struct primary *at[GROUPS], *recovers;
    int8_t first_slot[GROUPS];
    uint8_t writes;
    struct commit_round round;
};
struct packet {
    bool is_answer, is_first, may_wait, is_alone, has_voted;
    uint8_t
        slots; /* For commands: their keys. They are refused with COMMIT_LATER if one is claimed. */
    uint32_t version;
    uint64_t stalled_until_ms;
    struct primary *primary;
    uint32_t actor, step, member, needs; /* An answer waits until `needs` entries are replicated. */
    struct commit_message message;       /* COMMIT_NOTHING stands for a command. */
    uint16_t peers[GROUPS];
    enum commit_answer answer;
    struct value seen[SLOTS];
};

static struct {
    struct rng rng;
    uint64_t now_ms;
    uint32_t clock, steps, ops, primaries, packets, faults, moves, version;
    uint32_t rarity; /* Faults are this many times rarer than in the worst seeds. */
    bool is_sync, is_paused, is_calm;
    bool stalls; /* Some packets take very long, and the coordinators wait for them. */
    int frozen;
    uint8_t owner[SLOTS], backed_up, slow_slot;
    int client_op[CLIENTS];
    struct primary *primary[GROUPS], *former_owner[SLOTS];
    struct content safe[GROUPS][SLOTS];
    struct value backup[SLOTS];
    struct op op[OPS];
    struct actor actor[ACTORS];
    const char *violation;
} w;
static struct primary primaries[PRIMARIES];
static struct packet net[PACKETS];
static uint64_t outcomes[3], recoveries, backups, moves, early_votes;

static uint32_t draw(uint32_t bound)
{
    return (uint32_t)rng_below(&w.rng, bound);
}

static void require(bool holds, const char *otherwise)
{
    if (!holds && w.violation == NULL) w.violation = otherwise;
}

/* ---- The storage of a primary, and the host of its table */

static void log_slots(struct primary *n, uint8_t slots)
{
    require(n->tail_count < TAIL || n->is_replaced, "the replicas never catch up");
    struct entry *e = &n->tail[n->tail_count < TAIL ? n->tail_count++ : TAIL - 1];
    e->number = ++n->logged;
    e->slots = slots;
    EACH_SLOT (s, slots)
        e->content[s] = n->now[s];
}

static void replicate(struct primary *n)
{
    if (n->tail_count == 0) return;
    uint32_t at = draw(n->tail_count);
    for (uint32_t i = at; i-- > 0;)
        if (n->tail[i].slots & n->tail[at].slots) at = i;
    for (uint32_t i = 0; i < at; i++)
        if (n->tail[i].slots & n->tail[at].slots) return;
    /* One slot's flow is much slower than the others. */
    if (!w.is_calm && (n->tail[at].slots >> w.slow_slot & 1) && draw(30) != 0) return;
    EACH_SLOT (s, n->tail[at].slots)
        w.safe[n->group][s] = n->tail[at].content[s];
    memmove(&n->tail[at], &n->tail[at + 1], (--n->tail_count - at) * sizeof *n->tail);
}

static void append(struct value *v, uint8_t op)
{
    if (v->count < OPS) v->by[v->count++] = op;
}

static bool host_is_valid(struct commit_table *t, struct commit_part *p)
{
    (void)t, (void)p;
    return w.is_calm || draw(50) != 0;
}

static void host_write(struct commit_table *t, struct commit_part *p, uint32_t what)
{
    struct primary *n = container_of(t, struct primary, table);
    const struct part *own = container_of(p, struct part, part);
    struct content *c = &n->now[p->slot];
    uint8_t op = (uint8_t)p->id.serial, applied = what & COMMIT_EFFECTS ? own->written : 0;
    require((applied & ~n->owns) == 0, "a part has written to a slot that has left");
    EACH_SLOT (s, applied)
        append(&n->now[s].value, op);
    if (what & COMMIT_STORE) {
        assert(c->count < RECORDS);
        c->records[c->count] =
            (struct stored){op, (uint8_t)p->stage, own->written, (uint8_t)p->peers.len, {0}};
        memcpy(c->records[c->count++].peers, p->peers.data, p->peers.len);
    }
    for (uint32_t i = 0; (what & COMMIT_ERASE) && i < c->count; i++)
        if (c->records[i].op == op) c->records[i] = c->records[--c->count];
    uint8_t after = (what & COMMIT_AFTER_READS ? own->read & ~w.op[op].watched : 0) |
                    (what & COMMIT_AFTER_CLAIMS ? own->read & w.op[op].watched : 0);
    log_slots(n, (uint8_t)(1 << p->slot | applied | after));
}

static void host_mark(struct commit_table *t, uint16_t slot)
{
    log_slots(container_of(t, struct primary, table), (uint8_t)(1 << slot));
}

static void host_lock(struct commit_table *t, struct commit_claim claim, bool on)
{
    uint8_t *locks = &container_of(t, struct primary, table)->locks[claim.slot];
    *locks = (uint8_t)(*locks + (on ? 1 : -1));
}

static void host_announce(struct commit_table *t, struct commit_part *p)
{
    (void)t;
    w.op[p->id.serial].is_announced |= p->peers.len > 0;
}

static bool host_is_awaited(struct commit_table *t, struct commit_part *p)
{
    const struct part *own = container_of(p, struct part, part);
    EACH_SLOT (s, own->read)
        if (container_of(t, struct primary, table)->met_ms[s] > own->since_ms) return true;
    return false;
}

static void host_free(struct commit_table *t, struct commit_part *p)
{
    (void)t;
    free(container_of(p, struct part, part));
}

static const struct commit_host host = {host_is_valid, host_write,      host_mark, host_lock,
                                        host_announce, host_is_awaited, host_free};

static void rebuild(struct primary *n, uint16_t slot, const struct stored *r)
{
    struct part *p = calloc(1, sizeof *p);
    assert(p != NULL);
    p->written = r->written;
    p->part = (struct commit_part){.id.serial = r->op,
                                   .stage = r->stage,
                                   .slot = slot,
                                   .writes = true,
                                   .claims.tag = MEM_CLUSTER,
                                   .peers.tag = MEM_CLUSTER};
    buf_add(&p->part.peers, r->peers, r->peers_bytes);
    EACH_SLOT (s, r->stage == COMMIT_PREPARED ? r->written : 0)
        buf_add(&p->part.claims, &(struct commit_claim){.slot = s}, sizeof(struct commit_claim));
    commit_rebuild(&n->table, &p->part);
}

static void promote(uint8_t group)
{
    struct primary *n = &primaries[w.primaries++], *old = w.primary[group];
    memset(n, 0, offsetof(struct primary, tail));
    n->table.host = &host;
    n->group = group;
    n->table.lapse_ms = LAPSE_MS;
    /* A successor may have all that its own replicas lack, as after a restart. */
    bool inherits = old != NULL && !w.is_sync && draw(3) == 0;
    n->tail_count = inherits ? old->tail_count : 0;
    n->logged = n->inherited = inherits ? old->logged : 0;
    if (inherits) memcpy(n->tail, old->tail, n->tail_count * sizeof *n->tail);
    w.primary[group] = n;
    n->version = ++w.version;
    for (uint32_t op = 0; inherits && op < w.ops; op++) {
        const struct commit_part *p = commit_find(&old->table, (struct commit_id){.serial = op});
        w.op[op].is_plain |= p != NULL && p->stage == COMMIT_APPLIED && p->peers.len == 0;
    }
    if (old != NULL) old->is_replaced = true;
    if (old != NULL) old->is_dead = draw(2);
    EACH_SLOT (s, 0xff) {
        n->now[s] = inherits ? old->now[s] : w.safe[group][s];
        n->owns |= (uint8_t)((w.owner[s] == group) << s);
        for (uint32_t i = 0; i < n->now[s].count; i++)
            rebuild(n, s, &n->now[s].records[i]);
    }
}

static void fail_over(uint8_t group)
{
    if (w.faults == 0 || w.is_paused) return;
    w.faults--;
    promote(group);
}

/* ---- A primary takes a packet */

static void run_message(struct primary *n, struct packet *k)
{
    enum commit_verb verb = k->message.verb;
    struct commit_part *p = commit_find(&n->table, k->message.id);
    bool is_ours = (p != NULL && p->slot == k->message.slot) ||
                   commit_may_answer_absent((n->owns | n->let_go) >> k->message.slot & 1,
                                            n->let_go >> k->message.slot & 1);
    k->answer = COMMIT_LATER;
    if (!is_ours || (w.is_paused && (verb == COMMIT_VOTE || verb == COMMIT_DECIDE))) return;
    /* A replaced primary has no lease, and only the lease keeps its reads from counting. */
    if (n->is_replaced && verb == COMMIT_VOTE && p != NULL && !p->writes) return;
    if (p != NULL) container_of(p, struct part, part)->heard_ms = w.now_ms;
    k->message.peers.data = (const uint8_t *)k->peers;
    struct commit_reply r = commit_take(&n->table, &k->message, w.now_ms);
    k->answer = r.answer;
    k->needs = r.awaits_replicas && (w.is_sync || !k->is_alone) ? n->logged : 0;
}

static bool may_run(struct primary *n, const struct packet *k, const struct commit_part *found)
{
    bool is_home = k->message.peers.len > 0 && k->peers[0] == k->message.slot;
    if ((k->slots & ~n->owns) != 0 || (w.frozen >= 0 && (k->slots >> w.frozen & 1))) return false;
    if (found != NULL) return found->stage == COMMIT_OPEN && found->slot == k->message.slot;
    return commit_may_open(k->is_first) &&
           (!is_home || commit_may_open_home(&n->table, k->message.id, n->version > k->version));
}

static void vote_early(struct primary *n, struct packet *k, const struct part *p)
{
    if (k->message.peers.len == 0 || k->peers[0] == k->message.slot || w.is_paused ||
        !commit_may_vote_early(p->read == p->written))
        return;
    k->message.verb = COMMIT_VOTE;
    run_message(n, k);
    if (k->answer != COMMIT_YES) k->answer = COMMIT_NO;
    k->has_voted = true;
    early_votes++;
}

/* Returns false if the commands wait for a claim. */
static bool run_commands(struct primary *n, struct packet *k)
{
    struct commit_part *found = commit_find(&n->table, k->message.id);
    k->answer = COMMIT_NO;
    if (!may_run(n, k, found)) return true;
    k->answer = COMMIT_LATER;
    EACH_SLOT (s, k->slots) {
        if (n->locks[s] > 0) n->met_ms[s] = w.now_ms;
        if (n->locks[s] > 0) return !k->may_wait;
    }
    struct part *p = found != NULL ? container_of(found, struct part, part) : calloc(1, sizeof *p);
    assert(p != NULL);
    if (found == NULL) {
        p->part = (struct commit_part){.id = k->message.id, .slot = k->message.slot};
        p->since_ms = w.now_ms;
        commit_open(&n->table, &p->part, w.now_ms);
    }
    p->heard_ms = w.now_ms;
    p->part.due_ms = w.now_ms + COMMIT_SILENCE_MS;
    EACH_SLOT (s, k->slots) {
        commit_claim(&n->table, &p->part, (struct commit_claim){.slot = s});
        k->seen[s] = n->now[s].value;
    }
    p->read |= k->slots;
    p->written = p->read & w.op[k->message.id.serial].written;
    p->part.writes = p->written != 0;
    k->answer = COMMIT_YES;
    vote_early(n, k, p);
    return true;
}

/* ---- Coordinators */

static void end_op(struct op *o, enum commit_outcome outcome)
{
    if (o->is_over) return;
    o->is_over = true;
    o->outcome = outcome;
    o->ended = ++w.clock;
    outcomes[outcome] += !o->is_local;
}

static struct packet *post(struct actor *a, struct primary *to, struct commit_message m)
{
    assert(w.packets < PACKETS);
    struct packet *k = &net[w.packets++];
    *k = (struct packet){
        .primary = to, .actor = (uint32_t)(a - w.actor), .step = a->step, .message = m};
    if (w.stalls &&
        (m.verb == COMMIT_NOTHING ? draw(4) == 0 : m.verb == COMMIT_ASK && draw(4) != 0))
        k->stalled_until_ms = w.now_ms + draw(STALL_MS);
    if (m.peers.len > 0) memcpy(k->peers, m.peers.data, m.peers.len);
    a->awaited += m.verb == COMMIT_NOTHING || commit_has_answer(m.verb);
    return k;
}

static void retire(struct actor *a)
{
    if (a->recovers == NULL) end_op(&w.op[a->op], a->round.outcome);
    commit_round_free(&a->round);
    a->is_alive = false;
}

/* A stale map can name a replaced primary. */
static struct primary *primary_of(uint16_t slot)
{
    struct primary *n = &primaries[draw(w.primaries)];
    return !w.is_calm && !n->is_dead && draw(3) == 0 && n->group == w.owner[slot]
               ? n
               : w.primary[w.owner[slot]];
}

static struct primary *address_of(const struct actor *a, uint16_t slot)
{
    for (uint32_t g = 0; g < GROUPS; g++)
        if (a->at[g] != NULL && a->first_slot[g] == slot) return a->at[g];
    struct primary *former = w.former_owner[slot];
    return former != NULL && !former->is_dead && !w.is_calm && draw(3) == 0 ? former
                                                                            : primary_of(slot);
}

static int32_t highest_of(uint8_t groups)
{
    return groups != 0 ? 31 - __builtin_clz(groups) : -1;
}

static void send_commands(struct actor *a, uint32_t g, bool may_wait)
{
    uint16_t slot = (uint16_t)a->first_slot[g];
    if (a->at[g] == NULL || a->at[g]->is_replaced) {
        struct primary *n = primary_of(slot);
        if (a->at[g] == NULL || n->group == g) a->at[g] = n;
    }
    struct bytes peers = bytes_view(a->peers, a->named >> g & 1 ? 2u * a->peers_count : 0);
    struct packet *k =
        post(a, a->at[g], (struct commit_message){.id = a->round.id, .slot = slot, .peers = peers});
    k->is_first = !(a->opened >> g & 1);
    k->may_wait = may_wait;
    k->slots = a->unsent[g];
    k->member = g;
    k->version = a->version;
}

static uint32_t queue_command(struct actor *a)
{
    uint16_t slot = w.op[a->op].slots[a->done++];
    uint8_t g = w.owner[slot];
    if (a->at[g] == NULL && a->unsent[g] == 0) a->first_slot[g] = (int8_t)slot;
    a->unsent[g] |= (uint8_t)(1 << slot);
    a->version = w.version;
    return g;
}

static void send_at_once(struct actor *a)
{
    const struct op *o = &w.op[a->op];
    while (a->done < o->count)
        (void)queue_command(a);
    for (uint32_t g = 0; g < GROUPS; g++) {
        if (!(a->writes >> g & 1) && !(a->unsent[g] & (o->written | o->idle))) continue;
        a->named |= (uint8_t)(1 << g);
        a->peers[a->peers_count++] = (uint16_t)a->first_slot[g];
    }
    if (a->peers_count < 2) a->named = 0;
    for (uint32_t g = 0; g < GROUPS; g++)
        if (a->unsent[g] != 0 || (a->named >> g & 1)) send_commands(a, g, false);
}

static void abort_commands(struct actor *a)
{
    for (uint32_t g = 0; g < GROUPS; g++)
        if (a->at[g] != NULL)
            (void)post(a, a->at[g],
                       (struct commit_message){.verb = COMMIT_ABORT,
                                               .id = a->round.id,
                                               .slot = (uint16_t)a->first_slot[g]});
    a->round.outcome = COMMIT_ABORTED;
    retire(a);
}

/* Returns false if all commands have been answered. */
static bool send_next(struct actor *a)
{
    const struct op *o = &w.op[a->op];
    if (a->refused != 0) {
        int32_t g = __builtin_ctz(a->refused);
        a->refused &= (uint8_t)(a->refused - 1);
        if (commit_may_wait_after_all(highest_of(a->opened), g) && !(a->opened >> g & 1))
            send_commands(a, (uint32_t)g, true);
        else
            abort_commands(a);
    } else if (a->done == o->count) {
        return false;
    } else if (a->done == o->at_once) {
        send_at_once(a);
    } else {
        uint32_t g = queue_command(a);
        send_commands(a, g, commit_may_wait(highest_of(a->opened), (int32_t)g));
    }
    return true;
}

static void go_on(struct actor *a)
{
    a->step = ++w.steps;
    a->awaited = 0;
    a->sent_ms = w.now_ms;
    if (!a->commits && send_next(a)) return;
    for (uint32_t g = 0; !a->commits && g < GROUPS; g++)
        if (a->at[g] != NULL)
            commit_round_add(&a->round, (uint16_t)a->first_slot[g],
                             (a->voted != 0 ? a->named : a->writes) >> g & 1, a->voted >> g & 1);
    a->commits = true;
    while (a->awaited == 0 && commit_round_step(&a->round)) {
        /* The client hears of a commit at its decision. */
        if (a->recovers == NULL && a->round.outcome == COMMIT_COMMITTED)
            end_op(&w.op[a->op], COMMIT_COMMITTED);
        for (uint32_t i = 0; i < a->round.count; i++) {
            struct commit_message m = commit_round_message(&a->round, i);
            if (m.verb == COMMIT_NOTHING) continue;
            struct packet *k = post(a, address_of(a, m.slot), m);
            k->member = i;
            /* A request that ends up in one group has named others too, as a pop does. */
            k->is_alone = a->recovers == NULL && commit_is_alone(a->round.count, true);
        }
    }
    if (a->awaited == 0) retire(a);
}

static void run_local(struct op *o, uint8_t id);

static void write_locally(uint8_t slots)
{
    EACH_SLOT (s, slots) {
        if (w.ops == OPS) return;
        uint8_t id = (uint8_t)w.ops++;
        w.op[id] = (struct op){.slots = {(uint8_t)s},
                               .count = 1,
                               .written = (uint8_t)(1 << s),
                               .is_local = true,
                               .is_plain = true,
                               .began = ++w.clock};
        run_local(&w.op[id], id);
    }
}

/* A part that has voted early is lost, and a client writes its keys before those that are yet to be claimed. */
static void overtake(const struct actor *a, const struct packet *vote)
{
    fail_over((uint8_t)vote->member);
    write_locally(vote->slots & ~w.op[a->op].written);
    for (uint32_t g = 0; g < GROUPS; g++)
        write_locally(a->unsent[g]);
}

static void hear(const struct packet *k)
{
    struct actor *a = &w.actor[k->actor];
    uint8_t group = (uint8_t)(1 << k->member);
    if (!a->is_alive || a->step != k->step) return;
    if (a->commits) {
        a->round.members[k->member].answer = k->answer;
    } else if (k->answer == COMMIT_LATER && a->done > w.op[a->op].at_once) {
        a->refused |= group;
    } else if (k->answer != COMMIT_YES) {
        abort_commands(a);
        return;
    } else {
        struct op *o = &w.op[a->op];
        EACH_SLOT (s, k->slots)
            o->seen[s] = k->seen[s];
        o->read |= k->slots;
        a->unsent[k->member] = 0;
        a->opened |= group;
        if (o->written & k->slots) a->writes |= group;
        if (k->has_voted) a->voted |= group;
        if (k->has_voted && w.stalls && !w.is_calm && draw(2)) overtake(a, k);
    }
    if (--a->awaited == 0) go_on(a);
}

static struct actor *new_actor(void)
{
    for (struct actor *a = w.actor; a < w.actor + ACTORS; a++) {
        if (a->is_alive) continue;
        *a = (struct actor){.is_alive = true};
        return a;
    }
    return NULL;
}

static void recover(void *primary, struct commit_part *p)
{
    struct primary *n = primary;
    uint32_t rivals = 0;
    for (const struct actor *a = w.actor; a < w.actor + ACTORS; a++)
        rivals += a->is_alive && a->recovers == n && a->op == p->id.serial;
    struct actor *a = rivals < 2 ? new_actor() : NULL;
    if (a == NULL) return;
    a->op = (uint8_t)p->id.serial;
    a->recovers = a->at[n->group] = n;
    a->first_slot[n->group] = (int8_t)p->slot;
    a->commits = true;
    recoveries++;
    commit_round_recover(&a->round, p);
    go_on(a);
}

static void run_local(struct op *o, uint8_t id)
{
    uint16_t slot = o->slots[0];
    struct primary *n = w.primary[w.owner[slot]];
    o->is_search = o->written == 0 && draw(2);
    if (n->locks[slot] > 0 && !o->is_search) n->met_ms[slot] = w.now_ms;
    if ((n->locks[slot] > 0 && !o->is_search) || w.frozen == slot || w.is_paused) {
        end_op(o, COMMIT_ABORTED);
        return;
    }
    o->seen[slot] = n->now[slot].value;
    o->read = (uint8_t)(1 << slot);
    if (o->written != 0) append(&n->now[slot].value, id);
    if (o->written != 0) log_slots(n, o->written);
    while ((w.is_sync || commit_may_leak(&n->table, o->is_search)) && n->tail_count > 0)
        replicate(n);
    end_op(o, COMMIT_COMMITTED);
}

static void begin_op(uint32_t client)
{
    if (w.ops == OPS || (w.client_op[client] >= 0 && !w.op[w.client_op[client]].is_over)) return;
    struct actor *a = new_actor();
    if (a == NULL) return;
    struct op *o = &w.op[w.client_op[client] = (int)w.ops];
    uint8_t used = 0, id = (uint8_t)w.ops++;
    o->began = ++w.clock;
    o->is_local = o->is_plain = draw(2);
    /* A local write just before a transaction is what a failover is most likely to lose. */
    if (!o->is_local && w.ops > 1 && o[-1].is_local && draw(2)) {
        o->slots[1] = o[-1].slots[0];
        o->slots[0] = (uint8_t)((o->slots[1] + GROUPS) % SLOTS);
        o->count = 2;
        used = (uint8_t)(1 << o->slots[0] | 1 << o->slots[1]);
    }
    for (uint32_t wanted = o->is_local ? 1 : 2 + draw(3); o->count < wanted;) {
        uint8_t slot = (uint8_t)draw(SLOTS);
        if (!(used >> slot & 1)) o->slots[o->count++] = slot;
        used |= (uint8_t)(1 << slot);
    }
    /* Half of the requests know their keys, and claim them in the order of the groups. */
    for (uint32_t i = 0, sorts = draw(2); sorts && i < 3u * o->count; i++) {
        uint8_t *pair = &o->slots[i % o->count], first = pair[0];
        if (i % o->count + 1 == o->count || w.owner[first] <= w.owner[pair[1]]) continue;
        pair[0] = pair[1];
        pair[1] = first;
    }
    o->written = used & (uint8_t)(draw(64) | draw(64));
    o->watched = used & ~o->written & (uint8_t)draw(64);
    o->idle = used & ~o->written & ~o->watched & (uint8_t)draw(64);
    o->at_once = (uint8_t)(draw(2) ? 0 : draw(SLOTS));
    a->is_alive = !o->is_local;
    a->op = id;
    if (o->is_local) {
        run_local(o, id);
        return;
    }
    commit_round_begin(&a->round, (struct commit_id){.serial = id});
    go_on(a);
}

/* ---- The network and the faults */

static void deliver(void)
{
    if (w.packets == 0) return;
    uint32_t at = draw(w.packets);
    struct packet k = net[at];
    struct primary *n = k.primary;
    bool is_lost = n->is_dead || (!w.is_calm && draw(40 * w.rarity) == 0);
    if (w.now_ms < k.stalled_until_ms) return;
    /* A fifth of the packets is slow. */
    if (!is_lost && !w.is_calm && (k.step + k.member) % 5 == 0 && draw(20) != 0) return;
    if (!is_lost && k.is_answer && n->tail_count > 0 && n->tail[0].number <= k.needs) return;
    if (!is_lost && !k.is_answer && k.message.verb != COMMIT_NOTHING)
        run_message(n, &k);
    else if (!is_lost && !k.is_answer && !run_commands(n, &k))
        return;
    bool has_answer = k.message.verb == COMMIT_NOTHING || commit_has_answer(k.message.verb);
    net[at] = k;
    net[at].is_answer = true;
    if (is_lost || k.is_answer || !has_answer) net[at] = net[--w.packets];
    if (!is_lost && k.is_answer) hear(&k);
}

static void check_lapses(struct primary *n)
{
    for (uint32_t op = 0; op < w.ops; op++) {
        struct commit_part *p = commit_find(&n->table, (struct commit_id){.serial = op});
        require(p == NULL || p->stage != COMMIT_OPEN || !host_is_awaited(&n->table, p) ||
                    w.now_ms <= container_of(p, struct part, part)->heard_ms + LAPSE_MS,
                "a claim that has not voted outlasts its lease");
    }
}

static void pass_time(void)
{
    w.now_ms += !w.is_calm && draw(100 * w.rarity) == 0 ? COMMIT_SILENCE_MS : 100;
    for (struct actor *a = w.actor; a < w.actor + ACTORS; a++) {
        if (!a->is_alive || w.now_ms < a->sent_ms + PATIENCE_MS + (w.stalls ? STALL_MS : 0))
            continue;
        (a->commits ? go_on : abort_commands)(a);
    }
    for (struct primary *n = primaries; n < primaries + w.primaries; n++) {
        n->is_dead |= n->is_replaced && (w.is_calm || draw(200) == 0);
        if (!n->is_dead) commit_sweep(&n->table, w.now_ms, recover, n);
        if (!n->is_dead) check_lapses(n);
    }
}

/* The target of a migration is durable, and the replicas of the source may lag. A backup that sees
 * slots move begins again, so none moves during its pause here. */
static void move_slot(void)
{
    if (w.frozen < 0 && w.moves > 0 && !w.is_paused && draw(8) == 0)
        w.frozen = (int)draw(w.stalls ? 1 : SLOTS);
    if (w.frozen < 0) return;
    uint16_t slot = (uint16_t)w.frozen;
    struct primary *from = w.primary[w.owner[slot]];
    struct primary *to = w.primary[(w.owner[slot] + 1 + draw(GROUPS - 1)) % GROUPS];
    if (commit_holds_slot(&from->table, slot)) return;
    /* node/cluster/migration/replicas.c waits for all of the stream. The protocol needs only this much. */
    if (from->tail_count > 0 && from->tail[0].number <= from->inherited) return;
    to->now[slot].value = from->now[slot].value;
    log_slots(to, (uint8_t)(1 << slot));
    while (to->tail_count > 0)
        replicate(to);
    from->owns &= (uint8_t)~(1 << slot);
    from->let_go |= (uint8_t)(1 << slot);
    to->let_go &= (uint8_t)~(1 << slot);
    to->owns |= (uint8_t)(1 << slot);
    w.former_owner[slot] = from;
    w.owner[slot] = to->group;
    to->version = ++w.version;
    w.frozen = -1;
    w.moves--;
    moves++;
}

static void cause_fault(void)
{
    struct actor *a = &w.actor[draw(8)];
    if (a->is_alive && draw(3 * w.rarity) == 0) retire(a);
    if (draw(w.stalls ? 60 : 12) == 0) fail_over((uint8_t)draw(GROUPS));
}

/* ---- The checks */

static uint32_t place_of(const struct value *v, uint32_t op)
{
    const uint8_t *at = memchr(v->by, (int)op, v->count);
    if (at == NULL) return OPS;
    require(memchr(at + 1, (int)op, v->count - (size_t)(at + 1 - v->by)) == NULL,
            "a write ran twice");
    return (uint32_t)(at - v->by);
}

/* Returns true if the request's writes are in the data. */
static bool check_whole(const struct value *data, uint32_t op)
{
    uint8_t found = 0;
    EACH_SLOT (s, w.op[op].written)
        found |= (uint8_t)((place_of(&data[s], op) != OPS) << s);
    require(found == 0 || found == w.op[op].written, "a transaction is halved");
    return found != 0;
}

static void back_up(void)
{
    uint8_t g = (uint8_t)draw(GROUPS);
    w.is_paused |= w.frozen < 0 && !w.is_calm && draw(100) == 0;
    if (!w.is_paused || (w.backed_up >> g & 1) || !commit_is_settled(&w.primary[g]->table)) return;
    EACH_SLOT (s, w.primary[g]->owns)
        w.backup[s] = w.primary[g]->now[s].value;
    if ((w.backed_up |= (uint8_t)(1 << g)) != (1 << GROUPS) - 1) return;
    for (uint32_t op = 0; op < w.ops; op++)
        (void)check_whole(w.backup, op);
    w.is_paused = false;
    w.backed_up = 0;
    backups++;
}

/* In async mode, a request on one group may be lost, and may have read what was lost. */
static bool must_have_place(const struct value *data, uint32_t op)
{
    const struct op *o = &w.op[op];
    bool is_present = check_whole(data, op), is_safe = !o->is_local || w.is_sync;
    bool is_acknowledged = o->outcome == COMMIT_COMMITTED;
    require(!is_present || o->outcome != COMMIT_ABORTED, "an aborted transaction has an effect");
    require(is_present || o->written == 0 || !is_acknowledged || !is_safe,
            "an acknowledged write is lost");
    require(is_present || o->written == 0 || !o->is_announced,
            "an aborted transaction was announced");
    EACH_SLOT (s, is_acknowledged ? o->read : 0)
        for (uint32_t i = 0; i < o->seen[s].count; i++)
            require(w.op[o->seen[s].by[i]].is_plain || check_whole(data, o->seen[s].by[i]),
                    "a client has seen a part of a transaction that aborted");
    if (o->is_search || (!is_present && (o->written != 0 || !is_acknowledged))) return false;
    EACH_SLOT (s, o->read) {
        const struct value *seen = &o->seen[s];
        bool fits = seen->count <= data[s].count &&
                    memcmp(seen->by, data[s].by, seen->count) == 0 &&
                    (!(o->written >> s & 1) || place_of(&data[s], op) == seen->count);
        require(fits || !is_safe, "a transaction has read a value that the data does not explain");
        if (!fits) return false;
    }
    return true;
}

static void check_order(const struct value *data)
{
    uint64_t left = 0, before[OPS] = {0};
    for (uint32_t op = 0; op < w.ops; op++)
        left |= (uint64_t)must_have_place(data, op) << op;
    for (uint32_t op = 0; op < w.ops; op++) {
        if (!(left >> op & 1)) continue;
        for (uint32_t u = 0; u < w.ops; u++)
            if (w.op[u].outcome == COMMIT_COMMITTED && w.op[u].ended < w.op[op].began)
                before[op] |= UINT64_C(1) << u;
        EACH_SLOT (s, w.op[op].read)
            for (uint32_t i = 0; i < data[s].count; i++)
                if (i < w.op[op].seen[s].count)
                    before[op] |= UINT64_C(1) << data[s].by[i];
                else if (data[s].by[i] != op)
                    before[data[s].by[i]] |= UINT64_C(1) << op;
    }
    for (uint32_t round = 0; round < OPS; round++)
        for (uint32_t op = 0; op < w.ops; op++)
            if ((before[op] & left) == 0) left &= ~(UINT64_C(1) << op);
    require(left == 0, "no serial order explains the replies");
}

/* Timeouts would end a deadlock too, so it is looked for among the commands that wait. */
static void check_deadlock(void)
{
    uint64_t awaits[OPS] = {0}, stuck = 0;
    for (const struct packet *k = net; k < net + w.packets; k++) {
        const struct actor *a = &w.actor[k->actor];
        if (k->is_answer || !k->may_wait || !a->is_alive || a->step != k->step) continue;
        for (uint32_t op = 0; op < w.ops; op++) {
            const struct commit_part *p =
                commit_find(&k->primary->table, (struct commit_id){.serial = op});
            if (p != NULL && p->stage <= COMMIT_PREPARED && op != a->op &&
                (((const struct part *)p)->read & k->slots))
                awaits[a->op] |= UINT64_C(1) << op;
        }
        stuck |= UINT64_C(1) << a->op;
    }
    for (uint32_t round = 0; round < CLIENTS; round++)
        for (uint32_t op = 0; op < w.ops; op++)
            if ((awaits[op] & stuck) == 0) stuck &= ~(UINT64_C(1) << op);
    require(stuck == 0, "transactions wait for each other");
}

static bool is_quiet(void)
{
    bool quiet = w.ops == OPS && w.packets == 0 && !w.is_paused;
    for (uint32_t i = 0; quiet && i < ACTORS; i++)
        quiet = !w.actor[i].is_alive;
    for (uint32_t g = 0; quiet && g < GROUPS; g++)
        EACH_SLOT (s, 0xff)
            quiet &= w.primary[g]->table.pins[s] == 0 && w.primary[g]->tail_count == 0 &&
                     w.safe[g][s].count == 0;
    return quiet;
}

static void take_step(uint32_t lag)
{
    uint32_t what = draw(100);
    if (what < 55)
        deliver();
    else if (what < 75 && (w.is_calm || draw(lag) == 0))
        replicate(w.primary[draw(GROUPS)]);
    else if (what >= 75 && what < 85)
        pass_time();
    else if (what == 85)
        begin_op(draw(CLIENTS));
    else if (what >= 90 && what < 94)
        move_slot();
    else if (what >= 94 && what < 97 && !w.is_calm)
        cause_fault();
    else if (what == 97)
        back_up();
    else if (what == 98)
        check_deadlock();
}

static const char *run_seed(uint64_t seed)
{
    memset(&w, 0, sizeof w);
    rng_seed(&w.rng, seed);
    w.frozen = -1;
    w.is_sync = draw(2);
    w.stalls = draw(4) == 0;
    w.rarity = 1u << draw(5);
    w.faults = PRIMARIES - GROUPS;
    w.moves = draw(w.stalls ? 200 : 8);
    w.slow_slot = (uint8_t)draw(SLOTS + 2);
    memset(w.client_op, -1, sizeof w.client_op);
    EACH_SLOT (s, 0xff)
        w.owner[s] = (uint8_t)(s % GROUPS);
    for (uint8_t g = 0; g < GROUPS; g++)
        promote(g);
    uint32_t lag = 1 + draw(6), steps = 0;
    for (; steps < STEPS && !is_quiet() && w.violation == NULL; steps++) {
        w.is_calm = w.ops == OPS || steps > STEPS / 2;
        take_step(lag);
    }
    require(steps < STEPS, "something is never finished");
    struct value data[SLOTS];
    EACH_SLOT (s, 0xff)
        data[s] = w.safe[w.owner[s]][s].value;
    if (w.violation == NULL) check_order(data);
    for (struct actor *a = w.actor; a < w.actor + ACTORS; a++)
        if (a->is_alive) retire(a);
    for (uint32_t i = 0; i < w.primaries; i++)
        commit_clear(&primaries[i].table);
    return w.violation;
}

#define RULE_TEXT(name, text) text,
static const char *const rule_text[] = {COMMIT_RULES(RULE_TEXT)};
/* For each rule, a seed that fails without it. If it no longer does, the search goes on from there. */
static const uint64_t missed_at[COMMIT_RULE_COUNT] = {8,   847, 9621, 2,  8,    104, 442, 1681, 29,
                                                      162, 304, 75,   37, 43,   88,  23,  433,  537,
                                                      30,  0,   222,  16, 4899, 302, 90};

static bool is_needed(uint32_t rule)
{
    const char *violation = NULL;
    uint64_t seed = missed_at[rule];
    commit_broken_rules = 1u << rule;
    while (seed < missed_at[rule] + SEARCH && (violation = run_seed(seed)) == NULL)
        seed++;
    commit_broken_rules = 0;
    printf("unless %s: seed %" PRIu64 ": %s\n", rule_text[rule], seed,
           violation != NULL ? violation : "NOTHING FAILS");
    return violation != NULL;
}

int main(int argc, char **argv)
{
    uint64_t first = 1, count = getenv("MOON_TEST_FULL") != NULL ? 10000 : SEEDS;
    uint32_t tally[2] = {0};
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    for (int i = 1; i + 1 < argc; i += 2) {
        uint64_t value = strtoull(argv[i + 1], NULL, 10);
        if (strcmp(argv[i], "--seed") == 0) count = 1;
        if (strcmp(argv[i], "--off") == 0)
            commit_broken_rules = 1u << value % COMMIT_RULE_COUNT;
        else
            *(strcmp(argv[i], "--count") == 0 ? &count : &first) = value;
    }
    for (uint64_t seed = first; seed < first + count; seed++) {
        const char *violation = run_seed(seed);
        if (violation != NULL) printf("seed %" PRIu64 ": %s\n", seed, violation);
        tally[violation == NULL]++;
    }
    printf("%" PRIu64 " transactions committed, %" PRIu64 " aborted, %" PRIu64 " unknown; %" PRIu64
           " recoveries, %" PRIu64 " slot moves, %" PRIu64 " backups, %" PRIu64 " early votes\n",
           outcomes[COMMIT_COMMITTED], outcomes[COMMIT_ABORTED], outcomes[COMMIT_UNKNOWN],
           recoveries, moves, backups, early_votes);
    if (argc == 1)
        tally[outcomes[COMMIT_COMMITTED] > count && recoveries > 0 && moves > 0 && backups > 0 &&
              early_votes > 0]++;
    for (uint32_t rule = 0; argc == 1 && rule < COMMIT_RULE_COUNT; rule++)
        tally[is_needed(rule)]++;
    printf("sim: %u passed, %u failed\n", tally[1], tally[0]);
    return tally[0] > 0;
}
