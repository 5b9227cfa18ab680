#include "cli/copy/dead_letters.h"

#include <stdatomic.h>

#include "cli/copy/site.h"
#include "cli/output.h"
#include "shard/base/dead_name.h"

#define RULES_FRESH_S 0.05

static atomic_bool are_misnamed; /* A target of 0.2.0 cannot remember that. */

/* The standby's operator may have added a rule since the sink was opened. */
static const struct tag_rules *rules_of_target(struct sink *s)
{
    static _Thread_local struct tag_rules rules;
    static _Thread_local double read_s;
    if (s->members.cluster && cli_now_s() > read_s + RULES_FRESH_S && sink_drain(s)) {
        peer_forget(s->lanes->peer);
        rules = tag_rules_of(s->lanes->peer);
        read_s = cli_now_s();
    }
    return s->members.cluster ? &rules : slot_rules();
}

void dead_letters_notice(struct sink *s, const struct tag_rules *from, struct bytes key)
{
    if (are_misnamed || !dead_name_fits(from, key) || dead_name_fits(rules_of_target(s), key))
        return;
    const struct resp_value *reply = SINK_CALL(s, s->lanes, s->lanes->db, BYTES_LIT("SITE"),
                                               BYTES_LIT("DEAD-LETTERS"), BYTES_LIT("MISNAMED"));
    if (!bytes_begins(reply->text, "ERR ")) sink_expect(s, reply, BYTES_LIT("this import"));
    if (sink_is_ok(s)) are_misnamed = true;
}

/* ---- Renaming */

struct found {
    struct found *next;
    uint32_t db;
    struct bytes key;
};
struct finds {
    struct arena arena;
    struct found *first;
};

static bool collect(void *finds, uint32_t db, struct bytes key)
{
    struct finds *all = finds;
    if (dead_name_queue(key).len == 0 || dead_name_fits(slot_rules(), key)) return false;
    struct found *f = arena_alloc(&all->arena, sizeof *f + key.len);
    *f = (struct found){all->first, db, bytes_view(memcpy(f + 1, key.data, key.len), key.len)};
    all->first = f;
    return false;
}

static const struct resp_value *ask(struct sink *s, uint32_t db, const char *verb, struct bytes key)
{
    const struct resp_value *reply = SINK_CALL(s, sink_lane(s, key), db, bytes_of(verb), key);
    sink_expect(s, reply, key);
    return reply;
}

static bool is_queue(struct sink *s, uint32_t db, struct bytes key)
{
    return bytes_is(ask(s, db, "TYPE", key)->text, "queue");
}

/* RENAME cannot leave a slot. An attempt that was cut short may have made the copy already. */
static bool copy(struct sink *s, uint32_t db, struct bytes from, struct bytes to)
{
    struct buf value = {.tag = MEM_CONN};
    int64_t expire_ms = ask(s, db, "PEXPIRETIME", from)->integer;
    buf_add_bytes(&value, ask(s, db, "DUMP", from)->text);
    const struct resp_value *there = ask(s, db, "DUMP", to);
    bool is_free = there->null, is_copy = bytes_equal(there->text, buf_bytes(&value));
    const struct bytes restore[] = {BYTES_LIT("RESTORE"), to, NUMBER(expire_ms > 0 ? expire_ms : 0),
                                    buf_bytes(&value), BYTES_LIT("ABSTTL")};
    if (is_free) sink_send(s, db, to, restore, COUNT_OF(restore));
    buf_free(&value);
    return sink_drain(s) && (is_free || is_copy);
}

static bool rename_one(struct sink *s, const struct found *f, struct arena *arena, struct buf *said)
{
    struct bytes queue = dead_name_queue(f->key), to = dead_name_of(queue, arena);
    if (!is_queue(s, f->db, queue) || !bytes_is(ask(s, f->db, "TYPE", f->key)->text, "stream"))
        return true;
    bool fits = dead_name_fits(slot_rules(), to);
    if (!fits || !copy(s, f->db, f->key, to)) {
        if (sink_is_ok(s))
            buf_addf(said, "the queue %s lacks its dead letters, which are in %s: %s %s\n",
                     output_name(queue).text, output_name(f->key).text, output_name(to).text,
                     fits ? "exists already" : "would be in another slot");
        return false;
    }
    /* The queues a and {a} share a stream, unless the first has a rule. */
    struct bytes stem = bytes_view(f->key.data, f->key.len - (sizeof DEAD_NAME_SUFFIX - 1));
    if (!slot_has_tag(stem) || !is_queue(s, f->db, stem)) (void)ask(s, f->db, "UNLINK", f->key);
    buf_addf(said, "the target has other tag rules, so the dead letters %s are now %s\n",
             output_name(f->key).text, output_name(to).text);
    return true;
}

bool dead_letters_rename(struct sink *s, struct buf *said)
{
    struct finds all = {.first = NULL};
    bool ok = true;
    arena_init(&all.arena);
    (void)sink_scan_matching(s, BYTES_LIT("*" DEAD_NAME_SUFFIX), collect, &all);
    for (const struct found *f = all.first; f != NULL && sink_is_ok(s); f = f->next)
        ok &= rename_one(s, f, &all.arena, said);
    arena_free(&all.arena);
    return ok && sink_is_ok(s);
}

bool dead_letters_finish_import(const struct peer *target, struct buf *said)
{
    struct peer p = {.verb = target->verb, .target = target->target, .link.fd = -1};
    bool is_noted = peer_connect(&p) && site_of(&p).has_misnamed_letters;
    peer_close(&p);
    if (!is_noted && !are_misnamed) return true;
    struct sink *s = sink_open(target);
    bool ok = dead_letters_rename(s, said);
    if (!sink_is_ok(s))
        buf_addf(said,
                 "%s\nqueues may lack their dead letters: run `moonctl import cutover --force`\n",
                 s->entry.why);
    else if (is_noted)
        ok &= SITE_CHANGE(target, said, "DEAD-LETTERS", "RENAMED");
    sink_close(s);
    return ok;
}
