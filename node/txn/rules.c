/* Commands are allowed by their group, so that one of a new family is refused until somebody has thought about it. */
#include "node/txn/rules.h"

#include <stdlib.h>

#include "node/commands.h"
#include "shard/exec/block.h"

static const char *const data_groups[] = {"string",  "hash",       "list",  "set",    "sorted-set",
                                          "generic", "stream",     "geo",   "bitmap", "hyperloglog",
                                          "graph",   "vector_set", "search"};

// clang-format off
static const struct {
    const char *command;
    enum txn_rule rule;
} exceptions[] = {
    {"multi", RULE_MULTI}, {"watch", RULE_MULTI},
    {"keys", RULE_LISTING}, {"scan", RULE_LISTING}, {"dbsize", RULE_LISTING},
    {"publish", RULE_MESSAGE}, {"spublish", RULE_MESSAGE},
    {"info", RULE_PLAIN}, {"time", RULE_PLAIN}, {"asking", RULE_PLAIN},
    {"memory|usage", RULE_KEYS},
    /* Not the commands that use the key of the dead letters, or have others run. */
    {"mq|publish", RULE_PUSH}, {"mq|create", RULE_KEYS}, {"mq|push", RULE_KEYS}, {"mq|pop", RULE_KEYS}, {"mq|ack", RULE_KEYS},
    {"mq|extend", RULE_KEYS}, {"mq|len", RULE_KEYS}, {"mq|peek", RULE_KEYS},
    {"move", RULE_REFUSED}, {"migrate", RULE_REFUSED},
};
// clang-format on

static enum txn_rule rule_of_row(const struct cmd_spec *spec)
{
    const char *name = commands_full_name(spec), *group = spec->group != NULL ? spec->group : "";
    bool is_data = false;
    for (uint32_t i = 0; i < COUNT_OF(exceptions); i++)
        if (strcmp(name, exceptions[i].command) == 0) return exceptions[i].rule;
    if (spec->spread == SPREAD_SCRIPT) return RULE_KEYS;
    if (spec->subs != NULL || strncmp(name, "command|", 8) == 0 ||
        strcmp(group, "connection") == 0 || strcmp(group, "transactions") == 0)
        return RULE_PLAIN;
    for (uint32_t i = 0; i < COUNT_OF(data_groups); i++)
        is_data |= strcmp(group, data_groups[i]) == 0;
    if (!is_data || spec->spread == SPREAD_WAIT || spec->spread == SPREAD_WAIT_MOVE)
        return RULE_REFUSED;
    if (spec->keys.first > 0 || spec->key_specs_count > 0)
        return spec->run != NULL ? RULE_KEYS : RULE_REFUSED;
    return spec->flags & CMD_READONLY ? RULE_PREDICATE : RULE_REFUSED;
}

/* It would block, or use keys that its arguments do not name. */
static bool has_refused_option(const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->spread == SPREAD_WAIT_READ) return block_read_place(rq) != 0;
    if (spec->any_key != NULL) return spec->any_key(rq->argv, rq->argc);
    return rq->argc > 4 && strcmp(spec->name, "COPY") == 0; /* DB n */
}

enum txn_rule txn_rule_of(const struct request *rq)
{
    static _Atomic uint8_t known[UINT16_MAX + 1]; /* by the id of a command: its rule + 1 */
    const struct cmd_spec *spec = rq->spec;
    if (spec == NULL || rq->argc < (uint32_t)abs(spec->arity)) return RULE_PLAIN;
    if (known[spec->id] == 0) known[spec->id] = (uint8_t)(rule_of_row(spec) + 1);
    enum txn_rule rule = (enum txn_rule)(known[spec->id] - 1);
    return rule == RULE_KEYS && has_refused_option(rq) ? RULE_REFUSED : rule;
}
