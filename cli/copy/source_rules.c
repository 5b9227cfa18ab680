/* cli/copy/source_rules.c: see source_rules.h. The lock guards all that followers share. */
#include "cli/copy/source_rules.h"

#include <pthread.h>
#include <stdio.h>

#include "cli/tag_rules.h"

#define GATHER_S 2.0 /* How long a follower waits for the others to rest. */
#define AGAIN_S 10.0
#define REPLY_S 600.0

struct place { /* Only its own thread changes a follower's place. */
    struct place *next;
    struct rules_step step;
    bool has_slots, rests;
    uint64_t copies; /* shared.copies when its last full copy began. */
};
static _Thread_local struct place *own;

static struct {
    pthread_mutex_t lock;
    struct place *all;
    struct tag_rules latest;
    /* The last attempt at a change before which the target has all writes of each slot. */
    uint64_t passed[SLOT_COUNT];
    bool is_spoilt;
    uint64_t copies;          /* How often all followers have been told to copy again. */
    struct tag_rules brought; /* The source's rules when the target last took them. */
    bool is_bringing;
    double bring_s; /* The earliest time for the next try. */
} shared = {.lock = PTHREAD_MUTEX_INITIALIZER};

void source_rules_begin(void)
{
    own = mem_zalloc(MEM_CONN, sizeof *own);
    (void)pthread_mutex_lock(&shared.lock);
    own->next = shared.all;
    shared.all = own;
    (void)pthread_mutex_unlock(&shared.lock);
}

void source_rules_end(void)
{
    struct place **link = &shared.all;
    (void)pthread_mutex_lock(&shared.lock);
    while (*link != own)
        link = &(*link)->next;
    *link = own->next;
    (void)pthread_mutex_unlock(&shared.lock);
    mem_free(MEM_CONN, own, sizeof *own);
    own = NULL;
}

/* Returns true if all followers with slots are at the rules of this one, and outside a change. */
static bool all_agree(void)
{
    for (const struct place *p = shared.all; p != NULL; p = p->next)
        if (p->has_slots &&
            (p->step.head.stage != RULES_SETTLED || !tag_rules_equal(&p->step.to, &own->step.to)))
            return false;
    return true;
}

void source_rules_take_copy(const struct tag_rules *rules, const struct slot_set *slots,
                            bool is_full)
{
    (void)pthread_mutex_lock(&shared.lock);
    own->has_slots = slot_set_count(slots) > 0 || (own->has_slots && !is_full);
    /* A follower that copies from within a change may have told others to go on. */
    shared.is_spoilt |= own->has_slots && own->step.head.stage != RULES_SETTLED;
    if (is_full) own->step.head = (struct rules_head){.stage = RULES_SETTLED};
    if (is_full) own->step.from = own->step.to = *rules;
    if (own->has_slots) {
        shared.is_spoilt |= !all_agree() || !tag_rules_equal(rules, &own->step.to);
        shared.latest = *rules;
    }
    (void)pthread_mutex_unlock(&shared.lock);
}

static bool all_have_passed(uint64_t attempt)
{
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (shared.passed[slot] < attempt) return false;
    return true;
}

bool source_rules_take_step(struct bytes encoded, const struct slot_set *live, bool gives_up)
{
    struct rules_view step;
    if (!rules_view_of(encoded, &step)) return true;
    (void)pthread_mutex_lock(&shared.lock);
    bool is_settled = step.head.stage == RULES_SETTLED;
    for (uint32_t slot = 0; slot < SLOT_COUNT && !is_settled; slot++)
        if (slot_set_has(live, slot)) shared.passed[slot] = step.head.attempt;
    bool waits = is_settled && own->has_slots && !bytes_equal(step.from, step.to) &&
                 !shared.is_spoilt && !all_have_passed(step.head.attempt);
    shared.is_spoilt |= waits && gives_up;
    if (!waits || gives_up) shared.is_spoilt |= !rules_step_of(&step, &own->step);
    if (own->has_slots) shared.latest = *rules_step_in_force(&own->step);
    (void)pthread_mutex_unlock(&shared.lock);
    return !waits || gives_up;
}

enum source_rules_verdict source_rules_judge(const struct slot_set *owned)
{
    (void)pthread_mutex_lock(&shared.lock);
    own->has_slots = slot_set_count(owned) > 0;
    if (shared.is_spoilt && own->has_slots && all_agree()) {
        shared.is_spoilt = false;
        shared.copies++;
    }
    enum source_rules_verdict verdict = shared.is_spoilt               ? SOURCE_RULES_IN_DOUBT
                                        : own->copies != shared.copies ? SOURCE_RULES_COPY
                                                                       : SOURCE_RULES_HOLD;
    (void)pthread_mutex_unlock(&shared.lock);
    return verdict;
}

void source_rules_will_copy(void)
{
    (void)pthread_mutex_lock(&shared.lock);
    own->copies = shared.copies;
    (void)pthread_mutex_unlock(&shared.lock);
}

/* ---- Changing the target's rules too. No follower writes meanwhile, as it routes keys by them. */

void source_rules_were_brought(const struct tag_rules *rules)
{
    (void)pthread_mutex_lock(&shared.lock);
    shared.brought = *rules;
    (void)pthread_mutex_unlock(&shared.lock);
}

static void wait_unlocked(void)
{
    (void)pthread_mutex_unlock(&shared.lock);
    cli_sleep(0.002);
    (void)pthread_mutex_lock(&shared.lock);
}

static bool is_due(void)
{
    if (!own->has_slots || own->step.head.stage != RULES_SETTLED ||
        tag_rules_equal(&own->step.to, &shared.brought) || cli_now_s() < shared.bring_s)
        return false;
    for (const struct place *p = shared.all; p != NULL; p = p->next)
        if (p->has_slots && !tag_rules_equal(&p->step.to, &own->step.to)) return false;
    return true;
}

static bool all_come_to_rest(void)
{
    for (double end_s = cli_now_s() + GATHER_S; cli_now_s() < end_s; wait_unlocked()) {
        const struct place *p = shared.all;
        while (p != NULL && p->rests)
            p = p->next;
        if (p == NULL) return true;
    }
    return false;
}

/* Adds or lifts each of `rules` that `others` lacks. */
static bool change_each(struct peer *target, struct bytes verb, const struct tag_rules *rules,
                        const struct tag_rules *others)
{
    bool ok = true;
    for (struct bytes rest = tag_rules_text(rules); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        if (tag_rules_has(others, rule)) continue;
        PEER_SEND(target, BYTES_LIT("CLUSTER"), BYTES_LIT("TAGRULES"), verb, rule,
                  BYTES_LIT("FORCE"));
        const struct resp_value *reply = peer_read(target);
        if (reply->type == RESP_ERROR)
            fprintf(stderr,
                    "the target does not yet follow the change of the tag rule %.*s: %.*s\n",
                    BYTES_ARG(rule), BYTES_ARG(reply->text));
        ok &= reply->type != RESP_ERROR;
    }
    return ok && target->failure == CLI_OK;
}

static bool change_target(const struct peer *like, const struct tag_rules *to)
{
    struct peer target = {.verb = like->verb, .target = like->target, .link.fd = -1};
    bool ok = peer_connect(&target);
    target.target.timeout_s = REPLY_S;
    ok &= change_each(&target, BYTES_LIT("DEL"), &shared.brought, to);
    ok &= change_each(&target, BYTES_LIT("ADD"), to, &shared.brought);
    tag_rules_use_for_target(&target);
    peer_close(&target);
    return ok;
}

void source_rules_bring(struct sink *sink)
{
    if (!sink->members.cluster || !sink_is_ok(sink)) return;
    (void)pthread_mutex_lock(&shared.lock);
    own->rests = true;
    while (shared.is_bringing)
        wait_unlocked();
    if (is_due()) {
        shared.is_bringing = true;
        bool ok = all_come_to_rest();
        (void)pthread_mutex_unlock(&shared.lock);
        ok = ok && change_target(&sink->entry, &own->step.to);
        (void)pthread_mutex_lock(&shared.lock);
        if (ok) shared.brought = own->step.to;
        shared.bring_s = ok ? 0 : cli_now_s() + AGAIN_S;
        shared.is_bringing = false;
    }
    own->rests = false;
    (void)pthread_mutex_unlock(&shared.lock);
}

/* ---- Routing */

bool source_moves(struct bytes key)
{
    return own != NULL && own->step.head.stage >= RULES_LEAVING &&
           rules_step_moves(&own->step, key);
}

const struct tag_rules *source_rules(void)
{
    return rules_step_in_force(&own->step);
}

uint16_t source_slot(struct bytes key)
{
    if (own != NULL) return slot_by_rules(rules_step_in_force(&own->step), key);
    (void)pthread_mutex_lock(&shared.lock);
    uint16_t slot = slot_by_rules(&shared.latest, key);
    (void)pthread_mutex_unlock(&shared.lock);
    return slot;
}
