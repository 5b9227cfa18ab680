#include "cli/copy/compare.h"

#include <stdio.h>

#include "cli/output.h"
#include "shard/base/xxh3.h"

#define SAMPLE_KEYS_MAX 1000u
/* Redis's type name for suggestion dictionaries, which Moon stores as sorted sets. */
#define SUGGESTIONS_TYPE "trietype0"
#define SAMPLE_BYTES_MAX (256 << 10)

struct reading {
    const char *type, *command, *arguments;
    bool is_ordered;
};
static const struct reading readings[] = {
    {"string", "GET", "", true},
    {"list", "LRANGE", "0 -1", true},
    {"set", "SMEMBERS", "", false},
    {"hash", "HGETALL", "", false},
    {"zset", "ZRANGE", "0 -1 WITHSCORES", true},
    {"stream", "XRANGE", "- +", true},
    {SUGGESTIONS_TYPE, "FT.SUGLEN", "", true},
    {"ReJSON-RL", "JSON.GET", "", true},
    {"TSDB-TYPE", "TS.RANGE", "- +", true},
    {"MBbloom--", "BF.CARD", "", true},
    {"CMSk-TYPE", "CMS.INFO", "", true},
    {"TopK-TYPE", "TOPK.LIST", "WITHCOUNT", false},
    {"TDIS-TYPE", "TDIGEST.MAX", "", true},
    {"vectorset", "VCARD", "", true},
};

/* The recursion is bounded, because replies nest at most four deep. */
// NOLINTNEXTLINE(misc-no-recursion)
static uint64_t digest_of(const struct resp_value *v, bool is_ordered)
{
    uint32_t width = v->type == RESP_MAP ? 2 : 1;
    uint64_t sum = v->type == RESP_DOUBLE
                       ? xxh3(bytes_view(&(double){v->number + 0.0}, sizeof(double)))
                   : v->type == RESP_INTEGER ? (uint64_t)v->integer
                   : v->count > 0            ? 0
                                             : xxh3(v->text);
    for (uint32_t i = 0; i < v->count; i++) {
        uint64_t parts[3] = {is_ordered ? sum : 0, digest_of(&v->items[i * width], true),
                             width == 2 ? digest_of(&v->items[2 * i + 1], true) : 0};
        sum += xxh3(bytes_view(parts, sizeof parts));
    }
    return sum;
}

struct pair {
    struct peer *source;
    struct sink *target;
    uint32_t db;
    bool samples, by_digest, names_only;
    struct buf key;
};

static const struct resp_value *ask_source(struct pair *p, const struct bytes *words,
                                           uint32_t count)
{
    peer_forget(p->source);
    link_add(&p->source->link, words, count);
    return peer_read(p->source);
}

/* True if both servers give the same reply to one read command. A command that the source lacks,
 * such as PEXPIRETIME in Redis 6, is not compared. */
static bool agree(struct pair *p, const struct reading *r, const struct resp_value **theirs_out)
{
    struct bytes words[5] = {bytes_of(r->command), buf_bytes(&p->key)};
    uint32_t count = 2;
    for (struct bytes rest = bytes_of(r->arguments); rest.len > 0;)
        words[count++] = fields_cut(&rest, ' ');
    const struct resp_value *theirs = *theirs_out = ask_source(p, words, count);
    const struct resp_value *ours =
        sink_call(p->target, sink_lane(p->target, words[1]), p->db, words, count);
    return theirs->type == RESP_ERROR ||
           digest_of(theirs, r->is_ordered) == digest_of(ours, r->is_ordered);
}

static bool is_equal(struct pair *p)
{
    const struct resp_value *theirs;
    const struct reading *contents = NULL;
    if (!agree(p, &(struct reading){.command = "TYPE", .arguments = ""}, &theirs) &&
        !bytes_is(theirs->text, SUGGESTIONS_TYPE))
        return false;
    for (size_t i = 0; i < COUNT_OF(readings); i++)
        if (bytes_is(theirs->text, readings[i].type)) contents = &readings[i];
    if (!agree(p, &(struct reading){.command = "PEXPIRETIME", .arguments = ""}, &theirs))
        return false;
    if (p->samples &&
        ask_source(
            p, (const struct bytes[]){BYTES_LIT("MEMORY"), BYTES_LIT("USAGE"), buf_bytes(&p->key)},
            3)
                ->integer > SAMPLE_BYTES_MAX)
        return true;
    return contents == NULL || agree(p, contents, &theirs);
}

/* A key may expire between reading the source and the target, so a difference counts only if it
 * shows twice. */
static void compare_key(struct pair *p, struct bytes key, struct comparison *c)
{
    p->key.len = 0;
    buf_add_bytes(&p->key, key);
    c->compared++;
    if (is_equal(p)) return;
    cli_sleep(0.005);
    if (!is_equal(p) && c->differing++ == 0)
        snprintf(c->example, sizeof c->example, "%.*s", (int)sizeof c->example - 1,
                 output_name(buf_bytes(&p->key)).text);
}

/* ---- Comparing in batches. Each step is one pipeline to the source and one to each primary of the
 * target. */

struct item {
    struct bytes key;
    const struct reading *contents;
    bool differs;
};
enum step { STEP_EXISTS, STEP_DIGEST, STEP_TYPE, STEP_EXPIRY, STEP_CONTENTS };

static uint32_t words_of(enum step step, const struct item *item, struct bytes *out)
{
    static const char *const commands[] = {"EXISTS", "DIGEST", "TYPE", "PEXPIRETIME"};
    uint32_t count = 0;
    if (step == STEP_CONTENTS && item->contents == NULL) return 0;
    if (step == STEP_DIGEST) out[count++] = BYTES_LIT("SITE");
    out[count++] = bytes_of(step == STEP_CONTENTS ? item->contents->command : commands[step]);
    out[count++] = item->key;
    for (struct bytes rest = bytes_of(step == STEP_CONTENTS ? item->contents->arguments : "");
         rest.len > 0;)
        out[count++] = fields_cut(&rest, ' ');
    return count;
}

static void run_step(struct pair *p, enum step step, struct item *items, uint32_t count)
{
    struct bytes words[5];
    /* Send a PING on each connection, to select the database and drain any unread replies. */
    EACH_LANE (l, p->target) {
        (void)SINK_CALL(p->target, l, p->db, BYTES_LIT("PING"));
    }
    for (uint32_t i = 0, n; i < count; i++) {
        if ((n = words_of(step, &items[i], words)) == 0) continue;
        link_add(&p->source->link, words, n);
        link_add(&sink_lane(p->target, items[i].key)->peer->link, words, n);
    }
    for (struct item *item = items; item < items + count; item++) {
        if (words_of(step, item, words) == 0) continue;
        struct peer *target = sink_lane(p->target, item->key)->peer;
        const struct resp_value *theirs = peer_read(p->source), *ours = peer_read(target);
        bool is_ordered = step != STEP_CONTENTS || item->contents->is_ordered;
        item->differs |= theirs->type == RESP_ERROR
                             ? step == STEP_DIGEST
                             : digest_of(theirs, is_ordered) != digest_of(ours, is_ordered);
        for (size_t i = 0; step == STEP_TYPE && i < COUNT_OF(readings); i++)
            if (bytes_is(theirs->text, readings[i].type)) item->contents = &readings[i];
        peer_forget(p->source);
        peer_forget(target);
    }
}

/* A key that seems to differ is read once more, because it may have expired in between. */
static void compare_batch(struct pair *p, const struct resp_value *keys, uint32_t count,
                          struct comparison *c)
{
    if (count == 0) return;
    struct item *items = mem_zalloc(MEM_CONN, count * sizeof *items);
    enum step first = p->names_only ? STEP_EXISTS : p->by_digest ? STEP_DIGEST : STEP_TYPE;
    enum step last = first == STEP_TYPE ? STEP_CONTENTS : first;
    uint32_t left = 0;
    for (uint32_t i = 0; i < count; i++)
        if (!keys[i].null) items[left++].key = keys[i].text;
    c->compared += left;
    for (uint32_t round = 0; round < 2 && left > 0; round++) {
        uint32_t differing = 0;
        if (round > 0) cli_sleep(0.005);
        for (enum step step = first; step <= last; step++)
            run_step(p, step, items, left);
        for (uint32_t i = 0; i < left; i++)
            if (items[i].differs) items[differing++] = (struct item){.key = items[i].key};
        left = differing;
    }
    for (uint32_t i = 0; i < left; i++) {
        p->key.len = 0;
        buf_add_bytes(&p->key, items[i].key);
        /* Some types have another name in Redis. */
        if (first == STEP_TYPE && is_equal(p)) continue;
        if (c->differing++ == 0)
            snprintf(c->example, sizeof c->example, "%.*s", BYTES_ARG(items[i].key));
    }
    mem_free(MEM_CONN, items, count * sizeof *items);
}

/* ---- Comparing all keys, or a sample. */

static bool works(const struct pair *p)
{
    return p->source->failure == CLI_OK && sink_is_ok(p->target);
}

static void compare_all(struct pair *p, struct comparison *c)
{
    char cursor[24] = "0";
    do {
        const struct resp_value *page = PEER_CALL(p->source, "SCAN", cursor, "COUNT", "1000");
        /* Take over the arena, so that this page of keys stays valid while further replies are
         * read. */
        struct arena kept = p->source->arena;
        arena_init(&p->source->arena);
        if (page->count == 2)
            snprintf(cursor, sizeof cursor, "%.*s", BYTES_ARG(page->items[0].text));
        if (page->count == 2) compare_batch(p, page->items[1].items, page->items[1].count, c);
        arena_free(&kept);
    } while (strcmp(cursor, "0") != 0 && works(p));
}

static void compare_some(struct pair *p, double seconds, struct comparison *c)
{
    double end_s = cli_now_s() + seconds;
    int64_t keys = PEER_CALL(p->source, "DBSIZE")->integer;
    if (keys <= SAMPLE_KEYS_MAX / 10) compare_all(p, c);
    for (uint32_t i = 0; keys > SAMPLE_KEYS_MAX / 10 && i < SAMPLE_KEYS_MAX && works(p) &&
                         (i == 0 || cli_now_s() < end_s);
         i++) {
        const struct resp_value *key = PEER_CALL(p->source, "RANDOMKEY");
        struct arena kept = p->source->arena;
        arena_init(&p->source->arena);
        if (p->by_digest)
            compare_batch(p, key, 1, c);
        else if (!key->null)
            compare_key(p, key->text, c);
        arena_free(&kept);
    }
}

void compare_keys(struct peer *source, struct sink *target, double seconds, struct comparison *c)
{
    struct pair p = {.source = source,
                     .target = target,
                     .samples = seconds > 0,
                     .by_digest = c->by_digest,
                     .names_only = c->names_only,
                     .key.tag = MEM_CONN};
    uint64_t databases[4];
    uint32_t count = 0;
    databases_of(PEER_CALL(source, "INFO", "keyspace")->text, databases);
    for (size_t i = 0; i < COUNT_OF(databases); i++)
        count += (uint32_t)__builtin_popcountll(databases[i]);
    for (; p.db < 256; p.db++) {
        if (!(databases[p.db / 64] >> p.db % 64 & 1)) continue;
        (void)peer_expect(
            source, ask_source(&p, (const struct bytes[]){BYTES_LIT("SELECT"), NUMBER(p.db)}, 2));
        if (p.samples)
            compare_some(&p, seconds / count, c);
        else
            compare_all(&p, c);
    }
    (void)PEER_CALL(source, "SELECT", "0");
    buf_free(&p.key);
}

/* FUNCTION LIST describes each library, beginning with its name. FT._LIST has only names. */
static struct bytes name_in(const struct resp_value *entry)
{
    return entry->count > 0 ? entry->items[1].text : entry->text;
}

static bool has_name(const struct resp_value *list, struct bytes name)
{
    for (uint32_t i = 0; i < list->count; i++)
        if (bytes_equal(name_in(&list->items[i]), name)) return true;
    return false;
}

static void compare_names(struct pair *p, const struct bytes *words, uint32_t count,
                          const char *kind, bool names_missing, struct buf *said)
{
    const struct resp_value *theirs = ask_source(p, words, count);
    const struct resp_value *ours = sink_call(p->target, p->target->lanes, 0, words, count);
    for (uint32_t i = 0; theirs->type != RESP_ERROR && i < ours->count; i++)
        if (!has_name(theirs, name_in(&ours->items[i])))
            buf_addf(said,
                     "WARNING: the target has the %s %.*s, which the source lacks: delete it "
                     "unless it is meant to stay\n",
                     kind, BYTES_ARG(name_in(&ours->items[i])));
    for (uint32_t i = 0; names_missing && i < theirs->count; i++)
        if (!has_name(ours, name_in(&theirs->items[i])))
            buf_addf(said, "WARNING: the %s %.*s of the source has not come along\n", kind,
                     BYTES_ARG(name_in(&theirs->items[i])));
}

void compare_definitions(struct peer *source, struct sink *target, bool names_missing,
                         struct buf *said)
{
    struct pair p = {.source = source, .target = target};
    compare_names(&p, (const struct bytes[]){BYTES_LIT("FUNCTION"), BYTES_LIT("LIST")}, 2,
                  "library", names_missing, said);
    compare_names(&p, (const struct bytes[]){BYTES_LIT("GRAPH.UDF"), BYTES_LIT("LIST")}, 2,
                  "graph library", names_missing, said);
    compare_names(&p, (const struct bytes[]){BYTES_LIT("FT._LIST")}, 1, "index", names_missing,
                  said);
}
