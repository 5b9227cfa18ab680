/* Defines what node/main.c would, for a fuzz target that links the node but does not start it.
 * Include it once. */
#ifndef MOON_TESTS_FUZZ_WITHOUT_MAIN_H
#define MOON_TESTS_FUZZ_WITHOUT_MAIN_H

#include "node/core/node.h"

struct node node;

void node_stop(void)
{
    assert(false);
}

void node_ring(int signal_number)
{
    assert(signal_number < 0);
}

#endif
