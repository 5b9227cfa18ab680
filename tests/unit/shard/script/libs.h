/* Feeds arbitrary input to the C functions that scripts can call. The first byte chooses cjson,
 * cmsgpack, struct, patterns, format or the translation of source text. Each must finish in time
 * without a bad access, and decoded values must encode unchanged. test_script_drawn and
 * tests/fuzz/fuzz_script_libs.c use it. */
#ifndef MOON_TESTS_SCRIPT_LIBS_H
#define MOON_TESTS_SCRIPT_LIBS_H

#include <stddef.h>
#include <stdint.h>

void libs_try(const uint8_t *data, size_t size);
void libs_close(void);

#endif
