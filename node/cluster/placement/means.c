/* node/cluster/placement/means.c: tells fixed names, entities and the jobs of a queue apart in a sample of
 * requests, and joins what the requests use together (means.h). */
#include "node/cluster/placement/means.h"

#include "node/cluster/member/cluster.h"
#include "shard/base/buf_array.h"
#include "shard/base/minmax.h"
#include "shard/base/xxh3.h"

#define RIPE_WINDOWS                                                                               \
    4 /* Keys are placed after their requests have crossed nodes in so many windows. */
#define RIPE_REQUESTS 12
#define STEADY_WINDOWS 3 /* A name that is used in so many windows is no job's. */
#define ENTITIES_MIN 4u
#define VARIETY_MIN 24u /* So many different words after a prefix are ids, not names. */
#define STRING_SLOTS_MAX 8u

/* What is known of a name, a prefix, a rule or a slot. */
struct tally {
    uint64_t hash;
    uint32_t windows, variety;
    float uses, takes, volatiles, repeats, entity_uses; /* For a prefix. */
    struct tally *joined;                               /* A set of these is a tree. */
};
enum subject { OF_NAME, OF_PREFIX, OF_RULE, OF_SLOT, OF_PAIR };

struct key {
    struct bytes name; /* The part that rules are matched against. */
    struct tag_match match;
    uint16_t slot;
    bool is_foreign;       /* An operator's rule decides its slot. */
    struct tally *tally;   /* Of its name. */
    size_t id_at;          /* Where its id begins, or 0. */
    struct rule_text rule; /* The one that it needs, or empty. */
};
struct request_keys {
    struct sample sample;
    struct key *keys, *end;
    bool is_apart, is_entity;
    const char *verdict; /* Why nothing helps, or NULL. */
    struct tally *set;
};
#define EACH_KEY(k, r) for (struct key *k = (r)->keys; k < (r)->end; k++)

static struct {
    struct tally *at, spare;
    size_t size, used;
} table;

static struct tally *tally_of(enum subject subject, struct bytes text, uint64_t seed)
{
    uint64_t hash = ((xxh3(text) + subject) * UINT64_C(0x9e3779b97f4a7c15) ^ seed) | 1;
    size_t i = (hash >> 20) % table.size;
    while (table.at[i].hash != 0 && table.at[i].hash != hash)
        i = (i + 1) % table.size;
    if (table.at[i].hash == 0 && ++table.used > table.size / 8 * 7)
        return memset(&table.spare, 0, sizeof table.spare);
    table.at[i].hash = hash;
    return &table.at[i];
}

static void count_once(struct tally *t, struct bytes word, uint32_t variety)
{
    if (tally_of(OF_PAIR, word, t->hash)->variety++ == 0) t->variety += variety;
}

static struct tally *root_of(struct tally *t)
{
    for (; t->joined != NULL; t = t->joined)
        if (t->joined->joined != NULL) t->joined = t->joined->joined;
    return t;
}

/* ---- Words */

static bool is_digit(uint8_t ch)
{
    return ch >= '0' && ch <= '9';
}

static bool has_digit(struct bytes word)
{
    for (size_t i = 0; i < word.len; i++)
        if (is_digit(word.data[i])) return true;
    return false;
}

/* A number after three letters is a word too, as in job17. */
static bool begins_word(struct bytes name, size_t at)
{
    const uint8_t *p = name.data + at;
    if (at == 0 || !rule_is_in_word(p[-1])) return true;
    return at >= 3 && is_digit(*p) && !has_digit(bytes_view(p - 3, 3)) && rule_is_in_word(p[-2]) &&
           rule_is_in_word(p[-3]);
}

/* An id such as a UUID or an address has several words, and ends at a colon. */
static struct bytes word_at(struct bytes name, size_t at, bool up_to_colon)
{
    size_t end = at;
    while (end < name.len &&
           (up_to_colon ? name.data[end] != ':' : rule_is_in_word(name.data[end])))
        end++;
    return bytes_view(name.data + at, end - at);
}

/* Returns the start of the next word whose prefix could be a part of a rule, or 0. */
static size_t next_word(struct bytes name, size_t at)
{
    while (++at < min_u64(name.len, RULE_BYTES_MAX - sizeof "{*}") && rule_fits(name.data[at - 1]))
        if (begins_word(name, at)) return at;
    return 0;
}

/* ---- Entities: all keys of a request have the same id, and other requests have other ids. */

/* Sets the rule that would hash only the id. It names the next word too, so that it covers no other
 * keys. Returns its tally, or NULL if there is no such rule. */
static struct tally *aim_at_id(struct key *k, struct bytes id, bool is_wide)
{
    size_t at = 0, end;
    for (;; at = next_word(k->name, at)) {
        end = at + id.len;
        if (bytes_has_prefix(bytes_view(k->name.data + at, k->name.len - at), id) &&
            (end == k->name.len || !rule_is_in_word(k->name.data[end])))
            break;
        if (next_word(k->name, at) == 0) return NULL;
    }
    uint8_t stop = end < k->name.len ? k->name.data[end] : ':';
    struct bytes next = word_at(k->name, end + (end < k->name.len), false);
    size_t tail = end == k->name.len ? 0 : 1 + (is_wide || has_digit(next) ? 0 : next.len);
    if (!rule_fits(stop) || memchr(id.data, stop, id.len) != NULL || (at == 0 && tail == 1) ||
        at + 3 + tail > RULE_BYTES_MAX)
        return NULL;
    memcpy(mempcpy(mempcpy(k->rule.data, k->name.data, at), "{*}", 3), k->name.data + end, tail);
    k->rule.len = at + tail > 0 ? (uint32_t)(at + 3 + tail) : 0; /* The id alone needs no rule. */
    k->id_at = at;
    return tally_of(OF_RULE, rule_bytes(&k->rule), 0);
}

static bool counts_id(struct request_keys *r, struct bytes id)
{
    struct tally *rules[SAMPLE_KEYS_MAX];
    EACH_KEY (k, r)
        if ((rules[k - r->keys] = aim_at_id(k, id, false)) == NULL) return false;
    EACH_KEY (k, r)
        count_once(rules[k - r->keys], id, 1);
    return false;
}

/* A rule without a word after the id takes one that begins all ids: shop:customer{*}: leaves
 * shop:cache: alone. */
static bool can_be_narrower(struct key k, struct bytes id, uint32_t variety)
{
    size_t at = next_word(id, 0);
    if (k.rule.len < 2 || k.rule.data[k.rule.len - 2] != '}' || at == 0 ||
        has_digit(bytes_view(id.data, at)))
        return false;
    const struct tally *rule = aim_at_id(&k, bytes_view(id.data + at, id.len - at), true);
    return rule != NULL && rule->variety == variety;
}

static bool is_entity_id(struct request_keys *r, struct bytes id)
{
    bool may_narrow = false, is_fixed = false;
    EACH_KEY (k, r) {
        const struct tally *rule = aim_at_id(k, id, true);
        if (rule == NULL || rule->variety < ENTITIES_MIN) rule = aim_at_id(k, id, false);
        if (rule == NULL || rule->variety < ENTITIES_MIN) return false;
        may_narrow |= can_be_narrower(*k, id, rule->variety);
        is_fixed |= k->match.rule.reach > 0 || k->rule.len == 0; /* The id is hashed already. */
        /* An entity with a rule of its own is from a time with few entities, and stays apart. */
        if (rule_is_for_one_slot(k->match.rule.text) && k->match.rule.text.len > k->id_at)
            return false;
        if (k->match.rule.reach == 0 || rule_is_for_one_slot(k->match.rule.text)) continue;
        if (!bytes_equal(k->match.tag, id)) return false;
        k->rule = rule_text_of(k->is_foreign ? BYTES_LIT("") : k->match.rule.text);
    }
    return is_fixed || !may_narrow;
}

static bool any_id(struct request_keys *r, bool (*test)(struct request_keys *r, struct bytes id))
{
    const struct bytes name = r->keys->name;
    size_t at = 0;
    do {
        struct bytes whole = word_at(name, at, true), word = word_at(name, at, false);
        if (word.len > 0 && (test(r, whole) || (word.len < whole.len && test(r, word))))
            return true;
    } while ((at = next_word(name, at)) > 0);
    return false;
}

/* ---- Other requests have fixed names, and keys that are one of many after a prefix. */

static bool is_steady(const struct key *k)
{
    return rule_is_for_one_slot(k->match.rule.text) ||
           __builtin_popcount(k->tally->windows) >= STEADY_WINDOWS;
}

static struct tally *prefix_of(const struct key *k, size_t len)
{
    return tally_of(OF_PREFIX, bytes_view(k->name.data, len), 0);
}

/* Returns how surely the word at this place is an id. */
static uint32_t variety_at(const struct key *k, size_t at)
{
    if (k->is_foreign || rule_is_for_one_slot(k->match.rule.text)) return 0;
    return (uint32_t)has_digit(word_at(k->name, at, true)) + !is_steady(k);
}

static void count_prefixes(const struct request_keys *r)
{
    EACH_KEY (k, r)
        for (size_t at = 0; (at = next_word(k->name, at)) > 0;)
            if (variety_at(k, at) > 0)
                count_once(prefix_of(k, at), word_at(k->name, at, false), variety_at(k, at));
}

static void weigh_prefixes(const struct request_keys *r)
{
    float weight = r->sample.weight;
    bool has_anchor = false;
    EACH_KEY (k, r)
        has_anchor |= is_steady(k);
    EACH_KEY (k, r) {
        while ((k->id_at = next_word(k->name, k->id_at)) > 0)
            if (variety_at(k, k->id_at) > 0 && prefix_of(k, k->id_at)->variety >= VARIETY_MIN)
                break;
        if (k->id_at == 0 || !has_anchor) continue;
        struct tally *p = prefix_of(k, k->id_at);
        p->uses += weight;
        p->takes += weight * r->sample.takes;
        p->volatiles += weight * (float)(r->sample.volatiles >> (k - r->keys) & 1);
        p->repeats += __builtin_popcount(k->tally->windows) > 1 ? weight : 0;
    }
}

/* Jobs are taken from a queue, and records such as players are used again. A cache has volatile keys
 * that are used again, and the keys of a growing data set only come. */
static bool deserves_one_slot(const struct tally *p)
{
    bool is_volatile = p->volatiles > p->uses / 4;
    if (p->takes > p->uses / 20) return !is_volatile || p->repeats < p->uses * 3 / 4;
    return !is_volatile && p->repeats > p->uses / 20 && p->uses > p->entity_uses / 20;
}

/* Returns the rule for one slot that the key has or deserves, or an empty text. */
static struct bytes one_slot_rule(const struct key *k)
{
    for (size_t at = 0; !k->is_foreign && (at = next_word(k->name, at)) > 0;)
        if (deserves_one_slot(prefix_of(k, at))) return bytes_view(k->name.data, at);
    return !k->is_foreign && rule_is_for_one_slot(k->match.rule.text) ? k->match.rule.text
                                                                      : BYTES_LIT("");
}

/* ---- Choosing the means */

static struct bytes literal_start(struct bytes rule)
{
    size_t len = 0;
    if (rule_split(rule, &rule) >= 0) return rule;
    while (len < rule.len && rule_fits(rule.data[len]))
        len++;
    return bytes_view(rule.data, len);
}

bool rules_overlap(struct bytes a, struct bytes b)
{
    struct bytes x = literal_start(a), y = literal_start(b);
    return x.len == 0 || y.len == 0 ? bytes_equal(a, b)
                                    : bytes_has_prefix(x, y) || bytes_has_prefix(y, x);
}

/* Returns true if another key of the request has the same id, and a rule for one slot. */
static bool is_of_job(const struct key *key, const struct request_keys *r)
{
    EACH_KEY (k, r) {
        size_t at = one_slot_rule(k).len;
        if (at > 0 && at < k->name.len &&
            bytes_equal(word_at(k->name, at, false), word_at(key->name, key->id_at, false)))
            return true;
    }
    return false;
}

/* Gives each key its rule or slot. Returns why that does not help the request, or NULL. */
static const char *choose(struct request_keys *r, const struct tag_rules *barred)
{
    /* An entity follows its key that must be with a queue. */
    bool was_entity = r->is_entity;
    EACH_KEY (k, r)
        r->is_entity &= one_slot_rule(k).len == 0 && !rule_is_for_one_slot(k->match.rule.text);
    EACH_KEY (k, r) {
        if (!r->is_entity) k->rule = rule_text_of(one_slot_rule(k));
        if (!r->is_entity && k->rule.len == 0 && !k->is_foreign && (was_entity || is_of_job(k, r)))
            k->rule = rule_text_of(bytes_view(k->name.data, k->id_at));
        if (!r->is_entity && k->rule.len == 0 && !(is_steady(k) && (k->id_at == 0 || was_entity)))
            return k->is_foreign ? "some of its keys have an operator's rule"
                                 : "it has ever other keys, like a cache or a data set that grows";
        for (struct bytes rest = tag_rules_text(barred); rest.len > 0 && k->rule.len > 0;)
            if (rules_overlap(tag_rules_next(&rest), rule_bytes(&k->rule)) &&
                k->match.rule.reach == 0)
                return "an operator has lifted such a rule";
        if (!r->is_entity && k->rule.len > 0) k->slot = slot_of_name(rule_bytes(&k->rule));
    }
    return NULL;
}

static void join(struct request_keys *r)
{
    EACH_KEY (k, r) {
        if (r->is_entity && k->rule.len == 0) continue;
        struct tally *t = root_of(r->is_entity ? tally_of(OF_RULE, rule_bytes(&k->rule), 0)
                                               : tally_of(OF_SLOT, bytes_view(&k->slot, 2), 0));
        if (r->set != NULL && r->set != t) r->set->joined = t;
        r->set = t;
    }
}

bool means_add_rule(struct means *m, struct bytes rule)
{
    for (struct bytes rest = means_rules(m); rest.len > 0;)
        if (bytes_equal(tag_rules_next(&rest), rule)) return true;
    if (m->rules_len + 1 + rule.len > sizeof m->rules) return false;
    if (m->rules_len > 0) m->rules[m->rules_len++] = ' ';
    memcpy(m->rules + m->rules_len, rule.data, rule.len);
    m->rules_len = (uint16_t)(m->rules_len + rule.len);
    return true;
}

/* The slots may add at most an eighth to a group's share, or 16. */
bool means_add_slot(struct means *m, uint16_t slot)
{
    uint32_t most = SLOT_COUNT / 8 / worker_self()->map->groups_count;
    for (uint32_t i = 0; i < m->slots_count; i++)
        if (m->slots[i] == slot) return true;
    if (m->slots_count >= min_u64(max_u64(most, 16), MEANS_SLOTS_MAX)) return false;
    m->slots[m->slots_count++] = slot;
    return true;
}

/* Sums up the requests of the first one's set. Returns the verdict on them. */
static const char *collect(const struct request_keys *first, const struct request_keys *end,
                           uint32_t window_ms, struct buf *out)
{
    struct means m = {.name = rule_text_of(first->keys->name)};
    uint32_t windows = 0;
    float requests = 0, spent_us = 0;
    bool fits = true, has_structure = false;
    for (const struct request_keys *r = first; r < end; r++) {
        if (r->set != first->set) continue;
        EACH_KEY (k, r)
            fits &= (k->rule.len == 0 || means_add_rule(&m, rule_bytes(&k->rule))) &&
                    (r->is_entity || means_add_slot(&m, k->slot));
        has_structure |= r->sample.has_structure;
        windows |= (uint32_t)r->is_apart << r->sample.age;
        requests += r->is_apart ? r->sample.weight : 0;
        spent_us += r->is_apart ? r->sample.weight * (float)r->sample.spent_us : 0;
    }
    if (!fits || (!has_structure && m.slots_count > STRING_SLOTS_MAX))
        return "its requests tie too many keys together";
    if (__builtin_popcount(windows) < RIPE_WINDOWS || windows % 4 == 0 || requests < RIPE_REQUESTS)
        return "the agent is watching it";
    m.per_minute =
        (uint32_t)(requests * 60000 / (float)window_ms / (float)(32 - __builtin_clz(windows)));
    m.spent_us = (uint32_t)(spent_us / requests);
    buf_add(out, &m, sizeof m);
    return "the agent wants to place it";
}

static void read_samples(struct bytes rest, const struct tag_rules *own, struct arena *arena,
                         struct buf *requests)
{
    const struct slotmap *map = worker_self()->map;
    for (struct request_keys r = {0}; bytes_take_into(&rest, &r.sample, sizeof r.sample);) {
        const uint8_t *names = rest.data;
        r.keys = arena_alloc(arena, r.sample.keys * sizeof *r.keys);
        r.end = r.keys + r.sample.keys;
        r.is_apart = false;
        EACH_KEY (k, &r) {
            struct bytes key = sample_next_name(&names);
            *k = (struct key){.name = slot_hashed_part(key),
                              .match = tag_rules_match(slot_rules(), key),
                              .slot = slot_of_key(key)};
            k->is_foreign = k->match.rule.reach > 0 && !tag_rules_has(own, k->match.rule.text);
            k->tally = tally_of(OF_NAME, k->is_foreign ? k->match.tag : k->name, 0);
            r.is_apart |= map->group_of[k->slot] != map->group_of[r.keys->slot];
        }
        (void)bytes_take(&rest, r.sample.names_len, &(struct bytes){0});
        buf_add(requests, &r, sizeof r);
    }
}

static void classify(const struct buf *requests)
{
    EACH_IN (struct request_keys, r, requests)
        (void)any_id(r, counts_id);
    EACH_IN (struct request_keys, r, requests) {
        r->is_entity = any_id(r, is_entity_id);
        EACH_KEY (k, r) {
            if (r->is_entity) prefix_of(k, k->id_at)->entity_uses += r->sample.weight;
            if (r->is_entity) continue;
            k->tally->windows |= 1u << r->sample.age;
            k->id_at = 0;
        }
    }
    EACH_IN (struct request_keys, r, requests)
        if (!r->is_entity) count_prefixes(r);
    EACH_IN (struct request_keys, r, requests)
        if (!r->is_entity) weigh_prefixes(r);
}

static void judge(const struct buf *requests, uint32_t window_ms, struct buf *out)
{
    struct request_keys *end = (void *)(requests->data + requests->len);
    EACH_IN (struct request_keys, r, requests) {
        if (r->set != NULL) r->set = root_of(r->set);
        if (!r->is_apart) families_judge(r->sample.family, "its keys are together now", true);
    }
    EACH_IN (struct request_keys, r, requests) {
        const char *verdict =
            r->set != NULL && r->verdict == NULL ? collect(r, end, window_ms, out) : NULL;
        for (struct request_keys *other = r; verdict != NULL && other < end; other++)
            if (other->set == r->set) other->verdict = verdict;
        if (r->is_apart) families_judge(r->sample.family, r->verdict, false);
    }
}

void means_find(const struct tag_rules *own, const struct tag_rules *barred, uint32_t window_ms,
                struct buf *out)
{
    struct buf samples = {.tag = MEM_EXEC}, requests = {.tag = MEM_EXEC};
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    families_copy_samples(&samples);
    if (samples.len == 0) return;
    table.size = 256 + samples.len / 3;
    table.used = 0;
    table.at = mem_zalloc(MEM_EXEC, table.size * sizeof *table.at);
    read_samples(buf_bytes(&samples), own, arena, &requests);
    classify(&requests);
    EACH_IN (struct request_keys, r, &requests)
        if ((r->verdict = choose(r, barred)) == NULL) join(r);
    /* With a full table, unrelated keys could seem to be joined. */
    if (table.used <= table.size / 8 * 7) judge(&requests, window_ms, out);
    mem_free(MEM_EXEC, table.at, table.size * sizeof *table.at);
    arena_rewind(arena, mark);
    buf_free(&requests);
    buf_free(&samples);
}
