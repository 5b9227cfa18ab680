#include "cli/tag_rules.h"

#include <pthread.h>
#include <stdio.h>

#include "cli/doctor.h"
#include "cli/output.h"

static pthread_rwlock_t lock = PTHREAD_RWLOCK_INITIALIZER;
static struct tag_rules of_source;

static const struct resp_value *ask_list(struct peer *node)
{
    return PEER_TRY(node, "CLUSTER", "TAGRULES", "LIST");
}

struct tag_rules tag_rules_of(struct peer *node)
{
    const struct resp_value *list = fields_get(ask_list(node), "rules");
    struct tag_rules rules = {0};
    for (uint32_t i = 0; i < list->count; i++)
        (void)tag_rules_change(&rules, list->items[i].text, true);
    return rules;
}

void tag_rules_use_for_target(struct peer *node)
{
    struct tag_rules rules = tag_rules_of(node);
    (void)pthread_rwlock_wrlock(&lock);
    if (node->failure == CLI_OK) slot_set_rules(&rules);
    (void)pthread_rwlock_unlock(&lock);
}

void tag_rules_use_for_source(const struct tag_rules *rules)
{
    (void)pthread_rwlock_wrlock(&lock);
    of_source = *rules;
    (void)pthread_rwlock_unlock(&lock);
}

uint16_t source_slot(struct bytes key)
{
    (void)pthread_rwlock_rdlock(&lock);
    uint16_t slot = slot_by_rules(&of_source, key);
    (void)pthread_rwlock_unlock(&lock);
    return slot;
}

void tag_rules_bring(struct peer *target, const struct tag_rules *rules)
{
    for (struct bytes rest = tag_rules_text(rules); rest.len > 0;) {
        const char *rule = cli_keep(tag_rules_next(&rest));
        const struct resp_value *reply = PEER_TRY(target, "CLUSTER", "TAGRULES", "ADD", rule);
        if (reply->type == RESP_ERROR)
            fprintf(stderr, "the target does not take the tag rule %s: %.*s\n", rule,
                    BYTES_ARG(reply->text));
    }
    tag_rules_use_for_target(target);
}

/* ---- The check of moonctl doctor. */

void tag_rules_examine(struct members *members)
{
    struct tag_rules told = {0};
    EACH_MEMBER (m, members) {
        const struct resp_value *all = fields_get(ask_list(member_peer(m)), "suggested");
        for (const struct resp_value *s = all->items; s < all->items + all->count; s++) {
            uint16_t len = told.len;
            char advice[200];
            if (s->count != 2 || !tag_rules_change(&told, s->items[0].text, true) ||
                told.len == len)
                continue;
            snprintf(advice, sizeof advice,
                     "While no such key exists: moonctl cluster tag-rules add '%.*s'",
                     BYTES_ARG(s->items[0].text));
            doctor_report(
                "tag rules", VERDICT_WARNING, cli_keep(bytes_of(advice)),
                "%s has had requests whose keys %.*s… are on several nodes, which is slower",
                m->address, BYTES_ARG(s->items[0].text));
        }
    }
}

/* ---- moonctl cluster tag-rules */

static enum cli_exit show(struct peer *node)
{
    const struct resp_value *list = peer_expect(node, ask_list(node)),
                            *wanted = fields_get(list, "wanted");
    struct tag_rules active = tag_rules_of(node), shown = active;
    if (node->failure != CLI_OK) return peer_check(node);
    struct tag_rules next = {0};
    for (uint32_t i = 0; i < wanted->count; i++) {
        (void)tag_rules_change(&next, wanted->items[i].text, true);
        (void)tag_rules_change(&shown, wanted->items[i].text, true);
    }
    output_begin("tag-rules");
    output_table("rules", "rule state");
    for (struct bytes rest = tag_rules_text(&shown); rest.len > 0;) {
        struct bytes rule = tag_rules_next(&rest);
        const char *state = !tag_rules_has(&active, rule) ? "being added"
                            : tag_rules_has(&next, rule)  ? "in force"
                                                          : "being removed";
        OUTPUT_ROW(AS_TEXT(rule), AS_WORDS(state, STYLE_PLAIN));
    }
    output_end();
    return CLI_OK;
}

enum cli_exit cli_cluster_tag_rules(int argc, char **argv)
{
    struct peer node = PEER("cluster tag-rules");
    const struct args_option options[] = {PEER_OPTIONS(&node), OUTPUT_OPTIONS};
    struct args args = ARGS(
        "moonctl cluster tag-rules list|add|remove [RULE] [OPTION…]", options,
        "A tag rule keeps all keys that begin alike on one node, as a common {hash tag} would.\n"
        "A * in it stands for any text up to the character after it.\n"
        "A rule can be added or removed while no key matches it. Every node then rewrites its "
        "WAL.\n"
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
    if (code == CLI_OK && action > 0) {
        /* Disable the timeout, because the command takes long on a large WAL. */
        node.target.timeout_s = 0;
        cli_progress("the nodes look for such keys, and rewrite their WALs");
        (void)PEER_CALL(&node, "CLUSTER", "TAGRULES", action == 1 ? "ADD" : "DEL", words[1]);
        cli_progress_end();
    }
    if (code == CLI_OK) code = node.failure == CLI_OK ? show(&node) : peer_check(&node);
    peer_close(&node);
    return code;
}
