/* cli/copy/check.c: has the target check the source's facts, and paces repairs (see check.h). */
#include "cli/copy/check.h"

#include <stdio.h>

#include "cli/copy/site.h"
#include "cli/output.h"

#define GATHER_S 2.0       /* Further differences get this long to join a repair. */
#define REPAIR_REST_S 10.0 /* The pause after a repair. It doubles with each, up to two days. */
#define REPAIR_DOUBLINGS 14u

void check_ask(const struct check *c, struct peer *source)
{
    PEER_SEND(source, BYTES_LIT("REPLCONF"), BYTES_LIT("moon-facts"),
              bytes_of(c->is_off       ? "none"
                       : c->needs_keys ? "keys"
                                       : "slots"));
}

static void take_reply(struct check *c, const struct resp_value *reply)
{
    struct bytes error = reply->text;
    c->is_off |= reply->type == RESP_ERROR && fields_skip(&error, "ERR unknown subcommand");
    for (uint32_t i = 0; reply->type == RESP_ARRAY && i < reply->count; i++) {
        uint64_t slot = (uint64_t)reply->items[i].integer;
        c->needs_keys |= slot == SLOT_COUNT;
        if (slot >= SLOT_COUNT) continue;
        slot_set_add(&c->differing, (uint32_t)slot);
        if (c->found_s == 0) c->found_s = cli_now_s();
    }
}

/* Every primary gets all facts, because only it knows which slots it has now. A primary that fails
 * here is noticed by the next command that the sink sends it. */
void check_facts(struct check *c, struct sink *sink, const struct slot_set *slots,
                 struct bytes facts)
{
    if (c->is_off || !sink_drain(sink)) return;
    EACH_LANE (l, sink) {
        PEER_SEND(l->peer, BYTES_LIT("SITE"), BYTES_LIT("CHECK"), bytes_view(slots, sizeof *slots),
                  facts);
        (void)peer_flush(l->peer);
    }
    EACH_LANE (l, sink) {
        take_reply(c, peer_read(l->peer));
        peer_forget(l->peer);
    }
}

bool check_begin_repair(struct check *c, struct sink *sink, struct slot_set *slots_out)
{
    double now_s = cli_now_s();
    if (c->found_s == 0 || now_s < c->found_s + GATHER_S || now_s < c->not_before_s) return false;
    c->not_before_s = now_s + REPAIR_REST_S * (1u << c->repairs);
    c->repairs += c->repairs < REPAIR_DOUBLINGS;
    fprintf(stderr,
            "the target differs from its source in %u slots. It sets its files aside, and they are "
            "copied again: %s\n",
            slot_set_count(&c->differing), slot_set_text(&c->differing).text);
    site_set_aside(sink, SITE_DIFFERS);
    if (!sink_is_ok(sink)) return false;
    *slots_out = c->differing;
    c->differing = (struct slot_set){{0}};
    c->found_s = 0;
    return true;
}

void check_note_copied(struct check *c, struct sink *sink, const struct slot_set *slots)
{
    if (slot_set_count(slots) == 0) return;
    for (size_t i = 0; i < COUNT_OF(slots->bits); i++)
        c->differing.bits[i] &= ~slots->bits[i];
    if (slot_set_count(&c->differing) == 0) c->found_s = 0;
    /* A target of 0.2 replies with an error, and has no alert. */
    EACH_LANE (l, sink) {
        (void)SINK_CALL(sink, l, l->db, BYTES_LIT("SITE"), BYTES_LIT("COPIED"),
                        bytes_view(slots, sizeof *slots));
    }
}
