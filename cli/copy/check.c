/* cli/copy/check.c: see check.h. */
#include "cli/copy/check.h"

#define GATHER_S 2.0       /* Further differences get this long to be named. */
#define REPAIR_REST_S 10.0 /* The pause after a repair. It doubles with each, up to two days. */
#define REPAIR_DOUBLINGS 14u
#define LOST_S 10.0 /* A failover can take a note back. */

struct pending { /* The facts follow, as SITE NOTE returns them. */
    struct standby_note note;
    struct slot_set slots;
    size_t bytes;
};

void check_forget_facts(struct check *c)
{
    c->facts.len = 0;
}

bool check_wants_facts(struct check *c)
{
    if (cli_now_s() > c->asked_s + LOST_S) check_forget_facts(c);
    return c->facts.len == 0;
}

void check_ask(struct check *c, struct peer *primary, uint64_t id, bool always, bool wants_facts)
{
    PEER_SEND(primary, BYTES_LIT("SITE"), BYTES_LIT("NOTE"), NUMBER(id),
              bytes_of(always ? "ALWAYS" : "IF-FACTS"),
              bytes_of(!wants_facts    ? "NONE"
                       : c->needs_keys ? "KEYS"
                                       : "SLOTS"));
    const struct resp_value *reply = peer_read(primary);
    struct pending p = {.note.id = id};
    if (reply->count != 3 || reply->items[1].text.len != sizeof p.slots) return;
    p.note.group = (uint64_t)reply->items[0].integer;
    memcpy(&p.slots, reply->items[1].text.data, sizeof p.slots);
    p.bytes = reply->items[2].text.len;
    buf_add(&c->facts, &p, sizeof p);
    buf_add_bytes(&c->facts, reply->items[2].text);
    c->asked_s = cli_now_s();
}

/* Every primary gets all facts, because only it knows which slots it has now. */
static void check_facts(struct check *c, struct sink *sink, const struct slot_set *slots,
                        struct bytes facts)
{
    EACH_LANE (l, sink) {
        const struct resp_value *differing =
            SINK_CALL(sink, l, 0, BYTES_LIT("SITE"), BYTES_LIT("CHECK"),
                      bytes_view(slots, sizeof *slots), facts);
        for (uint32_t i = 0; differing->type == RESP_ARRAY && i < differing->count; i++) {
            bool asks_for_keys = differing->items[i].integer == SLOT_COUNT;
            c->needs_keys |= asks_for_keys;
            if (!asks_for_keys && c->found_s == 0) c->found_s = cli_now_s();
        }
    }
}

void check_at_note(struct check *c, struct sink *sink, struct standby_note note, bool is_exact)
{
    struct pending p;
    for (size_t at = 0; at < c->facts.len; at += sizeof p + p.bytes) {
        uint8_t *start = c->facts.data + at;
        memcpy(&p, start, sizeof p);
        if (p.note.id != note.id || p.note.group != note.group) continue;
        struct bytes rest = bytes_view(start + sizeof p, p.bytes), piece;
        for (uint64_t size; is_exact && bytes_take(&rest, sizeof size, &piece);) {
            memcpy(&size, piece.data, sizeof size);
            if (bytes_take(&rest, size, &piece)) check_facts(c, sink, &p.slots, piece);
        }
        c->facts.len -= sizeof p + p.bytes;
        memmove(start, start + sizeof p + p.bytes, c->facts.len - at);
        return;
    }
}

bool check_wants_repair(struct check *c)
{
    double now_s = cli_now_s();
    if (c->found_s == 0 || now_s < c->found_s + GATHER_S || now_s < c->not_before_s) return false;
    c->not_before_s = now_s + REPAIR_REST_S * (1u << c->repairs);
    c->repairs += c->repairs < REPAIR_DOUBLINGS;
    return true;
}

void check_note_copied(struct check *c, struct sink *sink, const struct slot_set *slots)
{
    c->found_s = 0;
    check_forget_facts(c);
    EACH_LANE (l, sink) {
        (void)SINK_CALL(sink, l, l->db, BYTES_LIT("SITE"), BYTES_LIT("COPIED"),
                        bytes_view(slots, sizeof *slots));
    }
}
