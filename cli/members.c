#include "cli/members.h"

#include <stdio.h>
#include <stdlib.h>

#include "shard/base/num.h"
#include "shard/base/slot.h"

static bool has_flag(struct bytes flags, const char *flag)
{
    while (flags.len > 0)
        if (bytes_is(fields_cut(&flags, ','), flag)) return true;
    return false;
}

static uint32_t count_slots(struct bytes ranges)
{
    uint64_t count = 0, first, last;
    while (ranges.len > 0) {
        struct bytes range = fields_cut(&ranges, ' ');
        if (num_parse_u64(fields_cut(&range, '-'), &first))
            count += num_parse_u64(range, &last) ? last - first + 1 : 1;
    }
    return (uint32_t)count;
}

/* Parses a line of CLUSTER NODES: id ip:port@bus-port flags primary ping pong epoch link slots… */
static struct member read_line(struct peer *node, struct bytes line)
{
    struct member m = {.own = {.verb = node->verb, .target = node->target, .link.fd = -1}};
    struct bytes word[8];
    for (size_t i = 0; i < COUNT_OF(word); i++)
        word[i] = fields_cut(&line, ' ');
    snprintf(m.id, sizeof m.id, "%.*s", BYTES_ARG(word[0]));
    if (!bytes_is(word[3], "-"))
        snprintf(m.primary_id, sizeof m.primary_id, "%.*s", BYTES_ARG(word[3]));
    struct target *t = &m.own.target;
    (void)target_set_address(t, fields_cut(&word[1], '@'));
    snprintf(m.address, sizeof m.address, "%s:%u", t->host, t->port);
    struct bytes bus_port = fields_cut(&word[1], ',');
    snprintf(m.bus_port, sizeof m.bus_port, "%.*s", BYTES_ARG(bus_port));
    m.failed = has_flag(word[2], "fail");
    m.no_failover = has_flag(word[2], "nofailover");
    m.slots = count_slots(line);
    m.ranges = line;
    if (has_flag(word[2], "myself")) m.peer = node;
    return m;
}

static int by_group(const void *left, const void *right)
{
    const struct member *a = left, *b = right;
    int order = strcmp(a->primary_id[0] != 0 ? a->primary_id : a->id,
                       b->primary_id[0] != 0 ? b->primary_id : b->id);
    if (order == 0) order = strcmp(a->primary_id, b->primary_id);
    return order != 0 ? order : strcmp(a->address, b->address);
}

void members_add(struct members *list, const struct member *m)
{
    ptrdiff_t self = list->self != NULL ? list->self - list->all : 0;
    list->all =
        mem_resize(MEM_CONN, list->all, list->count * sizeof *m, (list->count + 1) * sizeof *m);
    list->all[list->count++] = *m;
    list->self = list->all + self;
}

struct member *members_find(const struct members *list, const char *id_or_address)
{
    EACH_MEMBER (m, list) {
        if (strcmp(m->id, id_or_address) == 0 || strcmp(m->address, id_or_address) == 0) return m;
    }
    return NULL;
}

enum office peer_ask_office(struct peer *p)
{
    const struct resp_value *info = PEER_TRY(p, "CLUSTER", "GROUP", "INFO");
    struct bytes state = fields_text(info->text, "state");
    if (p->failure != CLI_OK) return OFFICE_UNSURE;
    if (info->type == RESP_ERROR || bytes_is(state, "serving") ||
        bytes_is(state, "too-few-in-sync"))
        return OFFICE_SERVES;
    return bytes_is(state, "no-lease") || bytes_is(state, "handing-over") ||
                   bytes_is(state, "awaiting-old-lease")
               ? OFFICE_UNSURE
               : OFFICE_NONE;
}

/* Makes a node in proxy mode answer for itself only, without forwarding. Earlier releases do so
 * after READONLY. */
void peer_ask_node_only(struct peer *p)
{
    (void)PEER_TRY(p, "CLIENT", "CAPA", "node");
}

struct members members_read(struct peer *node, bool alone)
{
    struct members list = {
        .cluster =
            !alone && bytes_is(fields_get(PEER_CALL(node, "HELLO"), "mode")->text, "cluster")};
    if (list.cluster || alone) peer_ask_node_only(node);
    const struct resp_value *nodes = list.cluster ? PEER_TRY(node, "CLUSTER", "NODES") : NULL;
    struct bytes lines = nodes != NULL ? nodes->text : BYTES_LIT("");
    if (nodes != NULL)
        lines = fields_skip(&lines, "LOADING") ? BYTES_LIT("") : peer_expect(node, nodes)->text;
    while (lines.len > 0) {
        struct member m = read_line(node, fields_cut(&lines, '\n'));
        members_add(&list, &m);
    }
    if (list.count == 0) {
        struct member m = {.peer = node, .own.link.fd = -1, .slots = SLOT_COUNT};
        memcpy(m.address, node->address, sizeof m.address);
        members_add(&list, &m);
    }
    qsort(list.all, list.count, sizeof *list.all, by_group);
    EACH_MEMBER (m, &list) {
        if (m->peer == node) list.self = m;
    }
    return list;
}

void members_free(struct members *list)
{
    EACH_MEMBER (m, list) {
        peer_close(&m->own);
    }
    mem_free(MEM_CONN, list->all, list->count * sizeof *list->all);
}

struct peer *member_peer(struct member *m)
{
    if (m->peer == NULL) {
        m->peer = &m->own;
        if (m->failed) m->own.target.timeout_s = 1;
        if (peer_connect(m->peer)) peer_ask_node_only(m->peer);
    }
    return m->peer;
}

const struct member *members_primary_of(const struct members *list, const struct member *m)
{
    EACH_MEMBER (other, list) {
        if (m->primary_id[0] != 0 && strcmp(other->id, m->primary_id) == 0) return other;
    }
    return NULL;
}
