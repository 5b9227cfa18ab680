/* moonctl cluster transactions: the counters of transactions across nodes, the parts that have not
 * ended, and what to do about those that wait for a lost group. */
#include <stdio.h>

#include "cli/members.h"
#include "cli/output.h"
#include "cli/slot_set.h"
#include "shard/resp/fields.h"

#define USAGE "moonctl cluster transactions [OPTION…]"

static const char epilogue[] =
    "A part is one primary's share of a transaction across nodes. It is undecided while it is "
    "prepared, and\n"
    "in doubt after ten seconds, when requests for its keys get TRYAGAIN. Exit 10 if a part is in "
    "doubt.\n"
    "\nexamples:\n"
    "  moonctl cluster transactions\n"
    "  moonctl cluster transactions -o json\n";

static struct member *owner_of(const struct members *list, int64_t slot)
{
    EACH_MEMBER (m, list) {
        struct slot_set slots = slot_set_parse(m->ranges, ' ');
        if (slot >= 0 && slot < SLOT_COUNT && slot_set_has(&slots, (uint32_t)slot)) return m;
    }
    return NULL;
}

static bool is_down(struct member *m)
{
    return m->failed || member_peer(m)->failure != CLI_OK;
}

/* Returns the number of parts that are in doubt. */
static double show_nodes(struct members *list)
{
    double in_doubt = 0;
    output_table("nodes", "address commits retries waits refusals recoveries undecided in_doubt");
    EACH_MEMBER (m, list) {
        if (is_down(m)) continue;
        struct bytes info = PEER_CALL(m->peer, "INFO", "txn")->text;
        if (fields_text(info, "txn_across_commits").len == 0) continue;
#define COUNTER(name) AS_NUMBER(fields_number(info, "txn_across_" name))
        OUTPUT_ROW(AS_WORDS(m->address, STYLE_PLAIN), COUNTER("commits"), COUNTER("retries"),
                   COUNTER("waits"), COUNTER("refusals"), COUNTER("recoveries"),
                   COUNTER("undecided"), COUNTER("in_doubt"));
#undef COUNTER
        in_doubt += fields_number(info, "txn_across_in_doubt");
    }
    return in_doubt;
}

/* Adds a row for a part. *lost_out is set to a primary that the part waits for in vain. */
static void show_part(const struct members *list, const struct member *m,
                      const struct resp_value *part, struct member **lost_out)
{
    const struct resp_value *slots = fields_get(part, "awaits-slots");
    struct buf awaited = {.tag = MEM_CONN};
    for (uint32_t i = 0; i < slots->count; i++) {
        struct member *owner = owner_of(list, slots->items[i].integer);
        buf_addf(&awaited, "%s", i > 0 ? ", " : "");
        if (owner == NULL)
            buf_addf(&awaited, "slot %lld (no owner)", (long long)slots->items[i].integer);
        else
            buf_addf(&awaited, "%s%s", owner->address, is_down(owner) ? " (down)" : "");
        if (owner != NULL && is_down(owner)) *lost_out = owner;
    }
    OUTPUT_ROW(AS_WORDS(m->address, STYLE_PLAIN), AS_TEXT(fields_get(part, "id")->text),
               AS_TEXT(fields_get(part, "stage")->text),
               AS_SECONDS((double)fields_get(part, "age-ms")->integer / 1000),
               AS_NUMBER(fields_get(part, "claimed-keys")->integer), AS_TEXT(buf_bytes(&awaited)));
    buf_free(&awaited);
}

static enum cli_exit report_doubt(const struct member *lost)
{
    struct buf next = {.tag = MEM_CONN};
    if (lost == NULL)
        buf_addf(&next, "Give every slot an owner, and mend what `moonctl health` reports.");
    else
        buf_addf(
            &next,
            "Start %s or a replica of it, and the transactions end whole. If its group is lost "
            "for good, send\n  CLUSTER FORGET with the id of each of its replicas, and then "
            "CLUSTER FORGET %s\n  CLUSTER ADDSLOTSRANGE with its slots (%.*s) to another "
            "primary.\n  The prepared parts that wait for it are then dropped, although another "
            "group may have applied its part.",
            lost->address, lost->id, BYTES_ARG(lost->ranges));
    buf_add_byte(&next, 0);
    enum cli_exit code = cli_fail(CLI_UNHEALTHY, (const char *)next.data,
                                  "cluster transactions: some parts are in doubt");
    buf_free(&next);
    return code;
}

static enum cli_exit show(struct members *list)
{
    struct member *lost = NULL;
    output_begin("cluster.transactions");
    double in_doubt = show_nodes(list);
    output_table("parts", "address id stage age_seconds claimed_keys waits_for");
    EACH_MEMBER (m, list) {
        if (m->primary_id[0] != 0 || is_down(m)) continue;
        const struct resp_value *parts = PEER_TRY(m->peer, "CLUSTER", "TRANSACTIONS");
        for (uint32_t i = 0; i < parts->count; i++)
            show_part(list, m, &parts->items[i], &lost);
    }
    output_end();
    EACH_MEMBER (m, list) {
        if (is_down(m)) fprintf(stderr, "%s is left out, because it does not answer\n", m->address);
    }
    return in_doubt > 0 ? report_doubt(lost) : CLI_OK;
}

enum cli_exit cli_cluster_transactions(int argc, char **argv)
{
    struct peer node = PEER("cluster transactions");
    const struct args_option options[] = {PEER_OPTIONS(&node), OUTPUT_OPTIONS};
    struct args args = ARGS(USAGE, options, epilogue);
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = peer_open(&node);
    if (code != CLI_OK) return code;
    struct members list = members_read(&node, false);
    /* This fails on a node outside a cluster, and for a user who may not see the parts. */
    (void)PEER_CALL(&node, "CLUSTER", "TRANSACTIONS");
    code = node.failure == CLI_OK ? show(&list) : peer_check(&node);
    members_free(&list);
    peer_close(&node);
    return code;
}
