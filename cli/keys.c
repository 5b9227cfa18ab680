/* moonctl keys: looks through the keys of all primaries by SCAN, a page at a time. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/hot.h"
#include "cli/members.h"
#include "cli/output.h"

#define PAGE_KEYS 500u
#define RANKED_PRESET 20u
#define RANKED_MAX 10000u
#define EXAMPLES 5u

static const struct {
    const char *name;
    int64_t below_ms;
} lifetimes[] = {{"never", 0},
                 {"within a minute", 60000},
                 {"within an hour", 3600000},
                 {"within a day", 86400000},
                 {"within a week", 604800000},
                 {"later", INT64_MAX}};

struct ranked {
    struct buf key;
    int64_t weight;
    struct member *owner;
};
struct keys {
    struct peer node;
    struct members members;
    const char *prefix, *type;
    struct buf pattern;
    uint32_t limit, rate;
    double measure_s;
    bool yes, dry_run;
    bool enough; /* Setting this ends the scan. */
    uint64_t found, by_lifetime[COUNT_OF(lifetimes)];
    struct ranked *ranking; /* Up to RANKED_MAX keys, the heaviest first. */
    uint32_t ranked;
};

/* ---- Scanning */

typedef void page_visitor(struct keys *k, struct member *m, const struct resp_value *page);
struct scan {
    /* looked_at is an estimate, since SCAN returns only what matched. */
    double total, looked_at, begin_s;
};

static void pace(const struct keys *k, const struct scan *s)
{
    double elapsed_s = cli_now_s() - s->begin_s,
           share = fmin(0.99, s->looked_at / fmax(1, s->total));
    cli_progress("[%-20.*s] %2.0f %% of %.0f keys, %.0f a second, %.0f s left", (int)(share * 20),
                 "####################", share * 100, s->total, s->looked_at / elapsed_s,
                 elapsed_s / share - elapsed_s);
    if (k->rate > 0) cli_sleep(s->looked_at / k->rate - elapsed_s);
}

static enum cli_exit scan_node(struct keys *k, struct member *m, struct scan *s,
                               page_visitor *visit)
{
    uint32_t page_keys = k->rate > 0 && k->rate < PAGE_KEYS ? k->rate : PAGE_KEYS;
    char cursor[32] = "0", count[16];
    snprintf(count, sizeof count, "%u", page_keys);
    for (;; pace(k, s)) {
        peer_forget(m->peer);
        const struct resp_value *reply =
            PEER_CALL(m->peer, "SCAN", cursor, "MATCH", (const char *)k->pattern.data, "COUNT",
                      count, k->type != NULL ? "TYPE" : NULL, k->type);
        if (reply->count != 2) break;
        snprintf(cursor, sizeof cursor, "%.*s", BYTES_ARG(reply->items[0].text));
        visit(k, m, &reply->items[1]);
        s->looked_at += fmax(page_keys, reply->items[1].count);
        if (k->enough || strcmp(cursor, "0") == 0) break;
    }
    cli_progress_end();
    return peer_check(m->peer);
}

static enum cli_exit scan(struct keys *k, page_visitor *visit)
{
    struct scan s = {.begin_s = cli_now_s()};
    enum cli_exit code = CLI_OK;
    k->found = 0;
    EACH_MEMBER (m, &k->members) {
        if (m->slots > 0) s.total += (double)PEER_TRY(m->peer, "DBSIZE")->integer;
    }
    EACH_MEMBER (m, &k->members) {
        if (m->slots > 0 && code == CLI_OK && !k->enough) code = scan_node(k, m, &s, visit);
    }
    return code;
}

static int64_t next_integer(struct member *m)
{
    return peer_expect(m->peer, peer_read(m->peer))->integer;
}

/* ---- moonctl keys find and ttl */

static void list_page(struct keys *k, struct member *m, const struct resp_value *page)
{
    (void)m;
    if (page->count > 0) cli_progress_end();
    for (uint32_t i = 0; i < page->count && !k->enough; i++) {
        OUTPUT_ROW(AS_TEXT(page->items[i].text));
        k->enough = ++k->found == k->limit;
    }
}

static enum cli_exit find(struct keys *k)
{
    output_begin("keys.find");
    output_table("keys", "key");
    enum cli_exit code = scan(k, list_page);
    output_end();
    return code == CLI_OK && k->found == 0 ? cli_fail(CLI_NOT_FOUND, NULL, "keys: none matches")
                                           : code;
}

static void count_lifetimes(struct keys *k, struct member *m, const struct resp_value *page)
{
    for (uint32_t i = 0; i < page->count; i++)
        PEER_SEND(m->peer, BYTES_LIT("PTTL"), page->items[i].text);
    for (uint32_t i = 0; i < page->count; i++) {
        int64_t ms = next_integer(m);
        size_t at = 0;
        while (at + 1 < COUNT_OF(lifetimes) && ms >= lifetimes[at].below_ms)
            at++;
        k->by_lifetime[at] += ms != -2; /* A TTL of -2 means that the key was deleted meanwhile. */
    }
}

static enum cli_exit ttl(struct keys *k)
{
    enum cli_exit code = scan(k, count_lifetimes);
    if (code != CLI_OK) return code;
    output_begin("keys.ttl");
    output_table("lifetimes", "expires keys");
    for (size_t i = 0; i < COUNT_OF(lifetimes); i++)
        OUTPUT_ROW(AS_WORDS(lifetimes[i].name, STYLE_PLAIN), AS_NUMBER(k->by_lifetime[i]));
    output_end();
    return CLI_OK;
}

/* ---- moonctl keys big and hot */

static uint32_t places(const struct keys *k)
{
    return k->limit > 0 ? k->limit : RANKED_PRESET;
}

static void rank(struct keys *k, struct member *owner, struct bytes key, int64_t weight)
{
    if (k->ranked == places(k)) {
        if (weight <= k->ranking[k->ranked - 1].weight) return;
        buf_free(&k->ranking[--k->ranked].key);
    }
    uint32_t at = k->ranked++;
    for (; at > 0 && k->ranking[at - 1].weight < weight; at--)
        k->ranking[at] = k->ranking[at - 1];
    k->ranking[at] = (struct ranked){.weight = weight, .owner = owner};
    buf_add_bytes(&k->ranking[at].key, key);
}

static void weigh_page(struct keys *k, struct member *m, const struct resp_value *page)
{
    for (uint32_t i = 0; i < page->count; i++)
        PEER_SEND(m->peer, BYTES_LIT("MEMORY"), BYTES_LIT("USAGE"), page->items[i].text);
    for (uint32_t i = 0; i < page->count; i++)
        rank(k, m, page->items[i].text, next_integer(m));
}

static enum cli_exit big(struct keys *k)
{
    enum cli_exit code = scan(k, weigh_page);
    if (code != CLI_OK) return code;
    output_begin("keys.big");
    output_table("keys", "key type memory_bytes node");
    for (const struct ranked *r = k->ranking; r < k->ranking + k->ranked; r++) {
        PEER_SEND(r->owner->peer, BYTES_LIT("TYPE"), buf_bytes(&r->key));
        OUTPUT_ROW(AS_TEXT(buf_bytes(&r->key)), AS_TEXT(peer_read(r->owner->peer)->text),
                   AS_BYTES(r->weight), AS_WORDS(r->owner->address, STYLE_PLAIN));
    }
    output_end();
    return CLI_OK;
}

static enum cli_exit hot(struct keys *k)
{
    EACH_MEMBER (m, &k->members) {
        if (m->slots > 0 && peer_expect(m->peer, hot_start(m->peer, k->measure_s, places(k)))->null)
            return peer_check(m->peer);
    }
    fprintf(stderr, "Measuring for %g s…\n", k->measure_s);
    cli_sleep(k->measure_s);
    EACH_MEMBER (m, &k->members) {
        if (m->slots == 0) continue;
        const struct resp_value *keys = hot_stop(m->peer);
        if (m->peer->failure != CLI_OK) return peer_check(m->peer);
        for (uint32_t i = 0; i + 1 < keys->count; i += 2)
            rank(k, m, keys->items[i].text, keys->items[i + 1].integer);
    }
    if (k->ranked == 0) fputs("No key was used.\n", stderr);
    output_begin("keys.hot");
    output_table("keys", "key cpu_seconds node");
    for (const struct ranked *r = k->ranking; r < k->ranking + k->ranked; r++)
        OUTPUT_ROW(AS_TEXT(buf_bytes(&r->key)), AS_SECONDS((double)r->weight / 1e6),
                   AS_WORDS(r->owner->address, STYLE_PLAIN));
    output_end();
    return CLI_OK;
}

/* ---- moonctl keys delete */

static void count_page(struct keys *k, struct member *m, const struct resp_value *page)
{
    for (uint32_t i = 0; i < page->count && k->ranked < EXAMPLES; i++)
        rank(k, m, page->items[i].text, 0);
    k->found += page->count;
}

/* Deletes each key with its own command, because in a cluster the keys are in different slots. */
static void delete_page(struct keys *k, struct member *m, const struct resp_value *page)
{
    for (uint32_t i = 0; i < page->count; i++)
        PEER_SEND(m->peer, BYTES_LIT("UNLINK"), page->items[i].text);
    for (uint32_t i = 0; i < page->count; i++)
        k->found += (uint64_t)next_integer(m);
}

static void show_plan(const struct keys *k)
{
    struct buf plan;
    buf_init(&plan, MEM_BASE);
    buf_addf(&plan, "%llu keys in database %u of %s%s begin with ", (unsigned long long)k->found,
             k->node.target.db, k->members.cluster ? "the cluster of " : "", k->node.address);
    output_escape(&plan, bytes_of(k->prefix), true);
    for (uint32_t i = 0; i < k->ranked; i++) {
        buf_addf(&plan, i == 0 ? ", such as\n  " : "\n  ");
        output_escape(&plan, buf_bytes(&k->ranking[i].key), true);
    }
    fprintf(stderr, "%.*s\n", BYTES_ARG(plan));
    buf_free(&plan);
}

static enum cli_exit delete_keys(struct keys *k)
{
    if (!k->yes && !k->dry_run && !cli_can_confirm()) return CLI_REFUSED;
    enum cli_exit code = scan(k, count_page);
    if (code != CLI_OK) return code;
    show_plan(k);
    uint64_t matched = k->found;
    if (matched > 0 && !k->dry_run) {
        if (!k->yes && !cli_confirm("Delete them?")) return CLI_REFUSED;
        code = scan(k, delete_page);
    }
    output_begin("keys.delete");
    output_fact("matched", AS_NUMBER(matched));
    output_fact("deleted", AS_NUMBER(k->dry_run ? 0 : k->found));
    output_end();
    return code;
}

/* ---- Parsing the command line. */

typedef enum cli_exit action(struct keys *k);

static const char *misuse(const struct keys *k, action *act, const char *pattern)
{
    if (act == delete_keys &&
        (k->prefix == NULL || k->prefix[0] == 0 || pattern != NULL || k->limit > 0))
        return "delete takes a --prefix that is not empty, and no pattern or --limit";
    if (pattern != NULL && k->prefix != NULL) return "give a pattern or --prefix, not both";
    if (act == hot && (pattern != NULL || k->prefix != NULL || k->type != NULL))
        return "hot looks at all keys";
    return act != find && k->limit > RANKED_MAX ? "--limit is at most 10000 here" : NULL;
}

static enum cli_exit run(struct keys *k, action *act, const char *pattern)
{
    static struct ranked ranking[RANKED_MAX];
    const char *why = misuse(k, act, pattern);
    if (why != NULL)
        return cli_fail(CLI_USAGE, "`moonctl keys --help` shows the form.", "keys: %s", why);
    enum cli_exit code = peer_open(&k->node);
    if (code != CLI_OK) return code;
    for (const char *c = k->prefix; c != NULL && *c != 0; c++)
        buf_addf(&k->pattern, strchr("*?[]\\", *c) != NULL ? "\\%c" : "%c", *c);
    buf_add_bytes(&k->pattern, bytes_of(pattern != NULL ? pattern : "*"));
    buf_add_byte(&k->pattern, 0);
    k->ranking = ranking;
    k->members = members_read(&k->node, false);
    EACH_MEMBER (m, &k->members) {
        if (m->slots > 0 && code == CLI_OK) code = peer_check(member_peer(m));
    }
    if (code == CLI_OK) code = act(k);
    members_free(&k->members);
    buf_free(&k->pattern);
    return code;
}

enum cli_exit cli_keys(int argc, char **argv)
{
    static action *const actions[] = {find, big, hot, ttl, delete_keys};
    struct keys k = {.node = PEER("keys"), .measure_s = 5};
    const struct args_option options[] = {
        {.name = "prefix",
         .kind = ARGS_TEXT,
         .target = &k.prefix,
         .help = "keys that begin with exactly this"},
        {.name = "type",
         .kind = ARGS_TEXT,
         .target = &k.type,
         .help = "keys of this type: string, hash, …"},
        {.name = "limit",
         .kind = ARGS_U32,
         .target = &k.limit,
         .help = "keys shown (find: all; big, hot: 20)"},
        {.name = "rate",
         .kind = ARGS_U32,
         .target = &k.rate,
         .help = "look at so many keys a second at most"},
        {.name = "duration",
         .kind = ARGS_SECONDS,
         .target = &k.measure_s,
         .help = "hot: measure so long (5s)"},
        CONSENT_OPTIONS(&k),
        TARGET_DB_OPTION(&k.node.target),
        PEER_OPTIONS(&k.node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS("moonctl keys find|big|hot|ttl|delete [PATTERN] [OPTION…]", options,
                            "find     lists keys; exit 3 if there is none\n"
                            "big      those that take most memory\n"
                            "hot      those that take most CPU time\n"
                            "ttl      how many expire when\n"
                            "delete   those of a --prefix, after counting them and asking\n"
                            "In a cluster all primaries are asked. No node is blocked.\n"
                            "\nexamples:\n"
                            "  moonctl keys find 'user:*' --type hash\n"
                            "  moonctl keys big --limit 5\n"
                            "  moonctl keys delete --prefix session: --rate 10k\n");
    const char *words[2];
    enum cli_exit code;
    if (!args_read(&args, argc, argv, words, COUNT_OF(words), &code)) return code;
    int chosen = args_action(&args, words[0]);
    code = chosen < 0 ? CLI_USAGE : run(&k, actions[chosen], words[1]);
    peer_close(&k.node);
    return code;
}
