/* Every command spec, including subcommands and engine commands, must set the rules of
 * shard/exec/spec.h, and they must be consistent with the rest of the spec. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "node/core/commands.h"
#include "node/core/node.h"
#include "shard/base/assert.h"

/* ---- Stand-ins for main.c's symbols, which these tests do not use */

struct node node;

void node_stop(void)
{
    assert(false);
}

void node_ring(int signal_number)
{
    (void)signal_number;
    assert(false);
}

/* ---- Tests */

/* Returns what the command spec lacks, or NULL if it is complete. */
static const char *fault_of(const struct cmd_spec *s)
{
    bool has_keys = spec_key_specs(s) > 0, variable = false;
    for (uint32_t i = 0; i < spec_key_specs(s); i++)
        variable |= (spec_key_spec_at(s, i).flags & KEY_VARIABLE) != 0;
    if (s->txn == 0) return "txn is undecided";
    if (s->workspace == 0) return "workspace is undecided";
    if (s->proxy == 0) return "proxy is undecided";
    if (s->script == 0) return "script is undecided";
    if (s->temporal == 0) return "temporal is undecided";
    if (s->secrets.from == 0) return "secrets is undecided";
    if (!has_keys && (s->txn == IN_TXN_KEYS || s->workspace == IN_WS_KEYS || s->proxy == VIA_SLOT))
        return "a rule needs keys, and it has none";
    if (s->txn == IN_TXN_KEYS &&
        (s->run == NULL || s->spread == SPREAD_WAIT || s->spread == SPREAD_WAIT_MOVE))
        return "it cannot run on the draft of a TXN";
    if (s->workspace == IN_WS_KEYS && s->any_key != NULL)
        return "keys that it does not name would leave the workspace";
    if (s->workspace == IN_WS_AS_SENT && has_keys) return "its keys would leave the workspace";
    if (s->run != NULL && s->script != IN_SCRIPT_RUNS)
        return "only CMD_NOSCRIPT keeps scripts from a data command";
    if (s->temporal != HISTORY_NONE && !(s->flags & CMD_WRITE))
        return "only a write adds to history";
    if (s->secrets.from == SECRETS_NONE &&
        (strstr(s->syntax, "password") || strstr(s->syntax, "command [arg")))
        return "its syntax shows a secret";
    return variable != (s->call_key_flags != NULL) ? "KEY_VARIABLE goes with call_key_flags" : NULL;
}

static void test_each_row_is_complete(void **state)
{
    (void)state;
    commands_init();
    assert_true(commands_count() > commands_top_count());
    for (uint32_t i = 0; i < commands_count(); i++) {
        const struct cmd_spec *s = commands_by_id(i);
        if (fault_of(s) != NULL) fail_msg("%s: %s", commands_full_name(s), fault_of(s));
    }
}

static void test_an_incomplete_row_is_found(void **state)
{
    (void)state;
    commands_init();
    struct cmd_spec row;
#define UNDECIDED(field, text)                                                                     \
    row = *commands_find(BYTES_LIT("GET"));                                                        \
    row.field = 0;                                                                                 \
    assert_string_equal(fault_of(&row), text " is undecided")
    UNDECIDED(txn, "txn");
    UNDECIDED(workspace, "workspace");
    UNDECIDED(proxy, "proxy");
    UNDECIDED(script, "script");
    UNDECIDED(temporal, "temporal");
    UNDECIDED(secrets.from, "secrets");
    row = (struct cmd_spec){.flags = CMD_WRITE, .keys = {1, 1, 1}, .preset = PRESET_DATA};
    spec_apply_preset(&row);
    assert_string_equal(fault_of(&row), "temporal is undecided");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_row_is_complete),
        cmocka_unit_test(test_an_incomplete_row_is_found),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
