/* cli/copy/proposals.c: finds the families of keys (shard/base/kinship.h) that a source's clients use
 * together, from a second of MONITOR and from the names and types of some keys. */
#include "cli/copy/proposals.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/copy/sink.h"
#include "cli/output.h"
#include "cli/tag_rules.h"
#include "shard/base/buf_array.h"
#include "shard/base/clock.h"
#include "shard/base/crc.h"
#include "shard/base/kinship.h"
#include "shard/base/slot.h"

#define SAMPLE_NS 1000000000u
#define POLL_MS 50
#define WORD_BYTES_MAX 256u
#define LINES_MAX 20000u
#define NAMES_MAX 10000u /* In each database. */
#define FAMILIES_MAX 256u
#define REQUESTS_MIN 3u
#define STRUCTURES_MAX 64u /* A family with more lists and sets is a data set, and not a queue. */
#define KEYS_MAX 20000u    /* The agent's limit. */

enum { IS_QUEUE = 1, IS_SET = 2 };
struct proposal {
    struct rule_text name;
    struct kinship kinship; /* What the key names have in common. */
    uint64_t word; /* For a family that is known by its names, the hash of their first word. */
    uint32_t requests, kinds;
    double keys;
};
static struct proposal all[FAMILIES_MAX];
static uint32_t count;

static struct bytes name_of(const struct proposal *p)
{
    return rule_bytes(&p->name);
}

/* ---- The traffic */

struct together { /* The keys of one command, script or transaction. */
    struct kinship kinship;
    uint64_t first;
    bool are_several;
};

static void add_key(struct together *t, struct bytes key)
{
    uint64_t hash = crc64(0, key.data, key.len);
    if (t->kinship.keys == 0) t->first = hash;
    t->are_several |= hash != t->first;
    kinship_add(&t->kinship, key);
}

static void end_request(struct together *t)
{
    struct rule_text name = kinship_family(&t->kinship);
    struct proposal *p = all;
    while (p < all + count && !bytes_equal(name_of(p), rule_bytes(&name)))
        p++;
    if (t->are_several && name.len > 0 && p < all + FAMILIES_MAX) {
        count += p == all + count;
        p->name = name;
        p->requests++;
    }
    *t = (struct together){.first = 0};
}

/* Takes the escape that follows a backslash. */
static uint8_t take_escape(struct bytes line, size_t *at)
{
    static const char letters[] = "nrtab", codes[] = "\n\r\t\a\b";
    uint8_t ch = line.data[(*at)++];
    const char *letter = memchr(letters, ch, sizeof letters - 1);
    if (ch != 'x' || *at + 2 > line.len)
        return letter != NULL ? (uint8_t)codes[letter - letters] : ch;
    const char digits[] = {(char)line.data[*at], (char)line.data[*at + 1], 0};
    *at += 2;
    return (uint8_t)strtoul(digits, NULL, 16);
}

/* Takes the next quoted word of MONITOR, and returns its start. */
static struct bytes take_word(struct bytes *line, uint8_t text[WORD_BYTES_MAX])
{
    size_t len = 0, at = 0;
    (void)fields_cut(line, '"');
    while (at < line->len && line->data[at] != '"') {
        uint8_t ch = line->data[at++];
        if (ch == '\\' && at < line->len) ch = take_escape(*line, &at);
        if (len < WORD_BYTES_MAX) text[len++] = ch;
    }
    *line = at < line->len ? bytes_view(line->data + at + 1, line->len - at - 1) : BYTES_LIT("");
    return bytes_view(text, len);
}

/* Returns how many keys follow the name of a command that changes a collection, or 0. */
static uint32_t keys_of(struct bytes name)
{
    static const char *const lists[] = {
        ("lpush rpush lpop rpop lrem ltrim sadd srem spop zadd zrem zpopmin zremrangebyscore "
         "zremrangebyrank hset hmset hsetnx hdel hincrby xadd xack xdel"),
        "lmove blmove rpoplpush brpoplpush smove", "blpop brpop bzpopmin bzpopmax"};
    for (uint32_t i = 0; i < COUNT_OF(lists); i++)
        for (struct bytes rest = bytes_of(lists[i]); rest.len > 0;)
            if (bytes_equal_nocase(fields_cut(&rest, ' '), name)) return i < 2 ? i + 1 : UINT32_MAX;
    return 0;
}

/* A line holds a command's values too, so it may be longer than the parser of replies allows. */
static bool take_line(struct peer *p, uint64_t until_ns, struct bytes *out)
{
    do {
        size_t len = p->link.in.len - p->link.used;
        const uint8_t *start = len > 0 ? p->link.in.data + p->link.used : NULL;
        const uint8_t *end = len > 0 ? memmem(start, len, "\r\n", 2) : NULL;
        if (end == NULL) continue;
        *out = bytes_view(start, (size_t)(end - start));
        p->link.used += out->len + 2;
        return true;
    } while (clock_mono_ns(&clock_real) < until_ns && peer_receive(p, POLL_MS));
    return false;
}

/* The commands of a script, and those of a transaction before its EXEC, follow without a gap. */
static void sample_traffic(struct peer *p)
{
    struct together script = {.first = 0}, transaction = script, command = script;
    uint8_t text[WORD_BYTES_MAX];
    if (PEER_TRY(p, "MONITOR")->type == RESP_ERROR) return;
    uint64_t last_client = 0, until_ns = clock_mono_ns(&clock_real) + SAMPLE_NS;
    struct bytes line;
    for (uint32_t n = 0; n < LINES_MAX && take_line(p, until_ns, &line); n++) {
        (void)fields_cut(&line, '[');
        (void)fields_cut(&line, ' ');
        struct bytes client = fields_cut(&line, ' '), name = take_word(&line, text);
        bool is_script = bytes_is(client, "lua]");
        uint64_t hash = crc64(0, client.data, client.len);
        if (!is_script) end_request(&script);
        if (!is_script && (hash != last_client || bytes_is(name, "multi")))
            transaction = (struct together){.first = 0};
        if (!is_script) last_client = hash;
        if (bytes_is(name, "exec")) end_request(&transaction);
        for (uint32_t left = keys_of(name); left > 0 && line.len > 0; left--) {
            struct bytes key = take_word(&line, text);
            if (left > 2 && line.len == 0) break; /* This is the timeout. */
            add_key(is_script ? &script : &transaction, key);
            if (!is_script) add_key(&command, key);
        }
        end_request(&command);
    }
    end_request(&script);
}

/* ---- The names */

struct name {
    uint8_t text[RULE_BYTES_MAX];
    uint32_t len;
    double weight; /* The number of keys that it stands for. */
};

static void note_structure(struct bytes key, struct bytes type)
{
    uint32_t kind = bytes_is(type, "list") || bytes_is(type, "stream") ? IS_QUEUE
                    : bytes_is(type, "set") || bytes_is(type, "zset")  ? IS_SET
                                                                       : 0;
    struct bytes rest = key, first = fields_cut(&rest, ':');
    uint64_t word = crc64(0, first.data, first.len) | 1;
    struct proposal *p = all;
    while (p < all + count && p->word != word)
        p++;
    if (kind == 0 || p == all + FAMILIES_MAX) return;
    count += p == all + count;
    p->word = word;
    p->kinds |= kind;
    kinship_add(&p->kinship, key);
    p->name = kinship_family(&p->kinship);
}

static void sample_names(struct peer *p, struct buf *names)
{
    char cursor[24] = "0";
    size_t first = COUNT_IN(struct name, names), seen = 0;
    double keys = (double)PEER_CALL(p, "DBSIZE")->integer;
    do {
        peer_forget(p);
        const struct resp_value *page = PEER_CALL(p, "SCAN", cursor, "COUNT", "1000");
        if (page->count != 2) break;
        const struct resp_value *found = &page->items[1];
        snprintf(cursor, sizeof cursor, "%.*s", BYTES_ARG(page->items[0].text));
        for (uint32_t i = 0; i < found->count; i++)
            PEER_SEND(p, BYTES_LIT("TYPE"), found->items[i].text);
        for (uint32_t i = 0; i < found->count; i++, seen++) {
            struct bytes key = found->items[i].text;
            struct name name = {.len =
                                    key.len < RULE_BYTES_MAX ? (uint32_t)key.len : RULE_BYTES_MAX};
            if (key.len > 0) memcpy(name.text, key.data, name.len);
            buf_add(names, &name, sizeof name);
            note_structure(key, peer_read(p)->text);
        }
    } while (strcmp(cursor, "0") != 0 && seen < NAMES_MAX);
    for (size_t i = first; i < first + seen; i++)
        ((struct name *)(void *)names->data)[i].weight = keys / (double)seen;
}

/* ---- The choice */

static bool is_candidate(const struct proposal *p)
{
    bool is_queue = p->kinds == (IS_QUEUE | IS_SET) && p->kinship.keys <= STRUCTURES_MAX;
    struct rule_text prefix = rule_prefix(name_of(p));
    return name_of(p).len > 0 && !slot_is_ruled(rule_bytes(&prefix)) && p->keys <= KEYS_MAX &&
           (is_queue || p->requests >= REQUESTS_MIN);
}

/* If two families overlap, the one that was seen in use wins, or else the wider one. */
static bool gives_way(const struct proposal *p)
{
    for (const struct proposal *other = all; other < all + count; other++) {
        bool is_wider = rule_includes(name_of(other), name_of(p));
        if (other == p || !is_candidate(other)) continue;
        if (other->requests > 0
                ? is_wider || (p->requests == 0 && rule_includes(name_of(p), name_of(other)))
                : is_wider && p->requests == 0)
            return true;
    }
    return false;
}

static void print(const struct proposal *p)
{
    printf("  %s   # about %s; ", tag_rules_command("add", name_of(p)),
           keys_text((uint64_t)p->keys).text);
    if (p->requests > 0)
        printf("%u requests in a sample of the traffic used several of them\n", p->requests);
    else
        puts("their names and types look like a job queue");
}

void proposals_print(const struct peer *source)
{
    struct peer p = {.verb = source->verb, .target = source->target, .link.fd = -1};
    struct buf names = {.tag = MEM_CONN};
    uint64_t databases[4] = {0};
    uint32_t printed = 0;
    char db[16];
    memset(all, 0, sizeof all);
    count = 0;
    if (peer_connect(&p)) sample_traffic(&p);
    peer_close(&p);
    p = (struct peer){.verb = source->verb, .target = source->target, .link.fd = -1};
    if (peer_connect(&p)) databases_of(PEER_CALL(&p, "INFO", "keyspace")->text, databases);
    for (uint32_t i = 0; i < 256; i++) {
        if (!(databases[i / 64] >> i % 64 & 1)) continue;
        snprintf(db, sizeof db, "%u", i);
        (void)PEER_CALL(&p, "SELECT", db);
        sample_names(&p, &names);
    }
    for (struct proposal *f = all; f < all + count; f++)
        EACH_IN (const struct name, name, &names)
            f->keys +=
                rule_has_key(name_of(f), bytes_view(name->text, name->len)) ? name->weight : 0;
    for (const struct proposal *f = all; f < all + count && p.failure == CLI_OK; f++) {
        if (!is_candidate(f) || gives_way(f)) continue;
        if (printed++ == 0) puts("These rules would keep keys that are used together on one node:");
        print(f);
    }
    buf_free(&names);
    peer_close(&p);
}
