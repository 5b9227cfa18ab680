#include "cli/tag_rules.h"

#include <stdio.h>

#include "cli/doctor.h"
#include "cli/output.h"
#include "shard/base/kinship.h"

#define PROGRESS_MS 250

static const struct resp_value *ask_list(struct peer *node)
{
    return PEER_TRY(node, "CLUSTER", "TAGRULES", "LIST");
}

struct tag_rules tag_rules_of(struct peer *node)
{
    const struct resp_value *all = ask_list(node), *list = fields_get(all, "rules");
    struct tag_rules rules = {0};
    (void)tag_rules_parse(fields_get(all, "stored")->text, &rules);
    /* Release 0.3 has only this field. */
    for (uint32_t i = rules.len > 0 ? list->count : 0; i < list->count; i++)
        (void)tag_rules_change(&rules, list->items[i].text, true);
    return rules;
}

void tag_rules_use_for_target(struct peer *node)
{
    struct tag_rules rules = tag_rules_of(node);
    if (node->failure == CLI_OK) slot_set_rules(&rules);
}

void tag_rules_bring(struct peer *target, const struct tag_rules *rules)
{
    for (struct bytes rest = tag_rules_text(rules); rest.len > 0;) {
        struct tag_rule stored = tag_rules_take(&rest);
        const char *rule = cli_keep(stored.text);
        const struct resp_value *reply =
            stored.is_legacy ? PEER_TRY(target, "CLUSTER", "TAGRULES", "ADD", rule, "LEGACY")
                             : NULL;
        if (reply == NULL || bytes_begins(reply->text, "ERR Try ")) /* That is release 0.3. */
            reply = PEER_TRY(target, "CLUSTER", "TAGRULES", "ADD", rule);
        if (reply->type == RESP_ERROR)
            fprintf(stderr, "the target does not take the tag rule %s: %.*s\n", rule,
                    BYTES_ARG(reply->text));
    }
    tag_rules_use_for_target(target);
}

const char *tag_rules_command(const char *verb, struct bytes rule)
{
    struct buf line = {.tag = MEM_CONN};
    buf_addf(&line, "moonctl cluster tag-rules %s %s'", verb, bytes_begins(rule, "-") ? "-- " : "");
    for (size_t i = 0; i < rule.len; i++)
        buf_addf(&line, rule.data[i] == '\'' ? "'\\'%c" : "%c", rule.data[i]);
    buf_add_byte(&line, '\'');
    const char *kept = cli_keep(buf_bytes(&line));
    buf_free(&line);
    return kept;
}

/* ---- The check of moonctl doctor. */

/* Adds up what a node has seen of the families that a rule would cover. Returns what became of the
 * busiest. */
static struct bytes fate_of(const struct resp_value *families, struct bytes rule, int64_t *spent_us)
{
    static struct tag_rules alone;
    const struct resp_value *busiest = NULL;
    if (!tag_rules_parse(rule, &alone)) return BYTES_LIT("");
    for (const struct resp_value *f = families->items; f < families->items + families->count; f++) {
        if (f->count < 4) continue;
        struct rule_text prefix = rule_prefix(f->items[0].text);
        if (tag_rules_match(&alone, rule_bytes(&prefix)).rule.reach == 0) continue;
        *spent_us += f->items[2].integer;
        if (busiest == NULL || f->items[1].integer > busiest->items[1].integer) busiest = f;
    }
    return busiest != NULL ? busiest->items[3].text : BYTES_LIT("the agent is off");
}

static void report_suggested(struct member *m, struct tag_rules *told)
{
    const struct resp_value *list = ask_list(member_peer(m)), *all = fields_get(list, "suggested");
    for (const struct resp_value *s = all->items; s < all->items + all->count; s++) {
        uint16_t len = told->len;
        int64_t spent_us = 0;
        if (s->count != 2 || !tag_rules_change(told, s->items[0].text, true) || told->len == len)
            continue;
        struct bytes rule = s->items[0].text,
                     fate = fate_of(fields_get(list, "families"), rule, &spent_us);
        doctor_report("tag rules", VERDICT_WARNING, tag_rules_command("add", rule),
                      "%s has had %lld requests whose keys %.*s… are on several nodes, which took "
                      "%.1f ms in all; %.*s",
                      m->address, (long long)s->items[1].integer, BYTES_ARG(rule),
                      (double)spent_us / 1000, BYTES_ARG(fate));
    }
}

void tag_rules_examine(struct members *members)
{
    static struct tag_rules told;
    EACH_MEMBER (m, members)
        report_suggested(m, &told);
}

/* ---- moonctl cluster tag-rules */

/* The figures are those from before the agent acted, so they tell what it saves. */
static void show_placed(const struct resp_value *all)
{
    output_table("placed", "key state rules slots node crossed_per_minute microseconds_each");
    for (const struct resp_value *e = all->items; e < all->items + all->count; e++)
        OUTPUT_ROW(AS_LITERAL(fields_get(e, "key")->text, STYLE_PLAIN),
                   AS_LITERAL(fields_get(e, "state")->text, STYLE_PLAIN),
                   AS_LITERAL(fields_get(e, "rules")->text, STYLE_PLAIN),
                   AS_NUMBER(fields_get(e, "slots")->integer),
                   AS_LITERAL(fields_get(e, "node")->text, STYLE_PLAIN),
                   AS_NUMBER(fields_get(e, "crossed-per-minute")->integer),
                   AS_NUMBER(fields_get(e, "microseconds-each")->integer));
}

static enum cli_exit show(struct peer *node)
{
    const struct resp_value *list = peer_expect(node, ask_list(node)),
                            *wanted = fields_get(list, "wanted");
    static struct tag_rules active, shown, next;
    shown = active = tag_rules_of(node);
    if (node->failure != CLI_OK) return peer_check(node);
    for (uint32_t i = 0; i < wanted->count; i++) {
        (void)tag_rules_change(&next, wanted->items[i].text, true);
        (void)tag_rules_change(&shown, wanted->items[i].text, true);
    }
    output_begin("tag-rules");
    output_table("rules", "rule state");
    for (struct bytes rest = tag_rules_text(&shown); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        struct tag_rule now = tag_rules_find(&active, rule);
        const char *state = now.reach == 0                ? "being added"
                            : !tag_rules_has(&next, rule) ? "being removed"
                            : now.reach < SLOT_COUNT      ? "in force for some keys"
                            : now.is_legacy               ? "in force, except in hash tags"
                                                          : "in force";
        OUTPUT_ROW(AS_LITERAL(rule, STYLE_PLAIN), AS_WORDS(state, STYLE_PLAIN));
    }
    show_placed(fields_get(list, "placed"));
    output_end();
    return CLI_OK;
}

static void show_progress(struct members *members, struct peer *node)
{
    uint64_t done = 0;
    EACH_MEMBER (m, members) {
        if (m->slots == 0 || m->failed) continue;
        peer_forget(member_peer(m));
        done += (uint64_t)fields_get(ask_list(member_peer(m)), "done-here")->integer;
    }
    peer_forget(node);
    const struct resp_value *list = ask_list(node);
    struct bytes phase = fields_get(list, "phase")->text;
    uint64_t keys = (uint64_t)fields_get(list, "keys")->integer;
    if (fields_get(list, "moved")->integer > 0)
        cli_progress("%lld keys have moved", (long long)fields_get(list, "moved")->integer);
    else if (bytes_is(phase, "sending") || bytes_is(phase, "moving"))
        cli_progress("%.*s: %llu of %llu keys", BYTES_ARG(phase),
                     (unsigned long long)(done < keys ? done : keys), (unsigned long long)keys);
    else if (bytes_is(phase, "waiting"))
        cli_progress("waiting until all primaries are up and no slot moves");
    else if (bytes_is(phase, "noting"))
        cli_progress("the nodes look for such keys");
}

/* The command has a connection of its own, so that `node` can ask for its progress. */
static enum cli_exit change(struct peer *node, const char *verb, const char *rule, bool forces)
{
    struct peer order = {.verb = node->verb, .target = node->target, .link.fd = -1};
    struct members members = members_read(node, false);
    const struct bytes words[] = {BYTES_LIT("CLUSTER"), BYTES_LIT("TAGRULES"), bytes_of(verb),
                                  bytes_of(rule), BYTES_LIT("FORCE")};
    order.target.timeout_s = 0;
    if (peer_connect(&order)) link_add(&order.link, words, 4u + forces);
    while (peer_flush(&order) && peer_receive(&order, PROGRESS_MS) &&
           order.link.in.len == order.link.used)
        show_progress(&members, node);
    (void)peer_expect(&order, peer_read(&order));
    cli_progress_end();
    enum cli_exit code = peer_check(&order);
    peer_close(&order);
    members_free(&members);
    return code;
}

enum cli_exit cli_cluster_tag_rules(int argc, char **argv)
{
    struct peer node = PEER("cluster tag-rules");
    bool forces = false;
    const struct args_option options[] = {{.name = "force",
                                           .kind = ARGS_FLAG,
                                           .target = &forces,
                                           .help = "move more than 100,000 keys or 64 MB"},
                                          PEER_OPTIONS(&node),
                                          OUTPUT_OPTIONS};
    struct args args = ARGS(
        "moonctl cluster tag-rules list|add|remove [RULE] [OPTION…]", options,
        "A tag rule keeps all keys that begin alike on one node, as a common {hash tag} would.\n"
        "A * in it stands for any text up to the character after it. With {*}, only that text "
        "counts.\n"
        "`list` also shows the keys that the agent has placed, and their requests across nodes "
        "before.\n"
        "The keys that exist move when a rule is added or removed, and wait for about a second.\n"
        "\nexamples:\n"
        "  moonctl cluster tag-rules add 'bull:*:'\n"
        "  moonctl cluster tag-rules add rq:\n"
        "  moonctl cluster tag-rules list\n");
    const char *words[2] = {NULL, NULL};
    enum cli_exit code;
    if (!args_read(&args, argc, argv, words, 2, &code)) return code;
    int action = args_action(&args, words[0]);
    if (action < 0) return CLI_USAGE;
    if ((action == 0) != (words[1] == NULL))
        return cli_fail(CLI_USAGE, NULL,
                        "cluster tag-rules: add and remove take one rule, list none");
    code = peer_open(&node);
    if (code == CLI_OK && action > 0)
        code = change(&node, action == 1 ? "ADD" : "DEL", words[1], forces);
    if (code == CLI_OK) code = show(&node);
    peer_close(&node);
    return code;
}
