/* What node/main.c defines, for a target that links the node but starts nothing. Include it once. */
#ifndef MOON_TESTS_FUZZ_WITHOUT_MAIN_H
#define MOON_TESTS_FUZZ_WITHOUT_MAIN_H

#include "node/node.h"
#include "node/persistence/log_check.h"

struct node node;

void node_stop(void)
{
    assert(false);
}

void node_ring(int signal_number)
{
    assert(signal_number < 0);
}

struct journal_opts node_journal_opts(bool repair)
{
    assert(repair && !repair);
    return (struct journal_opts){0};
}

#endif
