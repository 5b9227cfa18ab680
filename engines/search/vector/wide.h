/* engines/search/vector/wide.h: loops over floats that are compiled once for each instruction set.
 * All versions add in the same order, so they give identical results. */
#ifndef MOON_SEARCH_VECTOR_WIDE_H
#define MOON_SEARCH_VECTOR_WIDE_H

#include "engines/search/vector/kernels.h"

#include <string.h>

typedef float wide __attribute__((vector_size(32), aligned(4), may_alias));
typedef float loose_float __attribute__((aligned(1), may_alias));
typedef double wide_double __attribute__((vector_size(32), aligned(8), may_alias));

/* ---- The rotation, which codec.c explains. */

/* The last three butterfly stages of the Hadamard transform, which mix the lanes within each SIMD
 * vector. */
HOT_INLINE void mix_lanes(wide *x, uint32_t count)
{
    const wide one = {1, -1, 1, -1, 1, -1, 1, -1}, two = {1, 1, -1, -1, 1, 1, -1, -1},
               four = {1, 1, 1, 1, -1, -1, -1, -1};
    for (uint32_t i = 0; i < count; i++) {
        wide a = x[i];
        a = a * one + __builtin_shufflevector(a, a, 1, 0, 3, 2, 5, 4, 7, 6);
        a = a * two + __builtin_shufflevector(a, a, 2, 3, 0, 1, 6, 7, 4, 5);
        x[i] = a * four + __builtin_shufflevector(a, a, 4, 5, 6, 7, 0, 1, 2, 3);
    }
}

HOT_INLINE void mix_halves(wide *x, uint32_t half)
{
    for (uint32_t i = 0; i < half; i++) {
        wide a = x[i], b = x[i + half];
        x[i] = a + b;
        x[i + half] = a - b;
    }
}

/* A fast Walsh–Hadamard transform over `count` SIMD vectors, a power of two. It does two butterfly
 * stages at a time where it can. */
HOT_INLINE void hadamard(wide *x, uint32_t count)
{
    uint32_t size = count;
    for (; size >= 4; size /= 4)
        for (uint32_t at = 0; at < count; at += size)
            for (uint32_t i = at, step = size / 4; i < at + step; i++) {
                wide a = x[i], b = x[i + step], c = x[i + 2 * step], d = x[i + 3 * step];
                wide ac = a + c, bd = b + d, a_c = a - c, b_d = b - d;
                x[i] = ac + bd;
                x[i + step] = ac - bd;
                x[i + 2 * step] = a_c + b_d;
                x[i + 3 * step] = a_c - b_d;
            }
    for (uint32_t at = 0; size == 2 && at < count; at += 2)
        mix_halves(x + at, 1);
    mix_lanes(x, count);
}

HOT_INLINE void wide_rotate(const struct codec *c, float *numbers)
{
    wide *x = (wide *)(void *)numbers;
    const wide *signs = (const wide *)(const void *)c->signs;
    uint32_t width = c->width / 8, power = c->power / 8;
    for (uint32_t round = 0; round < c->rounds; round++, signs += width) {
        for (uint32_t i = 0; i < width; i++)
            x[i] *= signs[i];
        hadamard(x + (round % 2 == 0 ? 0 : width - power), power);
        if (c->rounds == 4) mix_halves(x, width / 2);
    }
}

/* ---- Distances between stored floats */

HOT_INLINE float wide_floats(const float *a, const float *b, uint32_t count, bool apart)
{
    wide lanes = {0};
    for (uint32_t i = 0; i < count; i += 8) {
        wide x = *(const wide *)(const void *)(a + i), y = *(const wide *)(const void *)(b + i);
        lanes += apart ? (x - y) * (x - y) : x * y;
    }
    float first = (lanes[0] + lanes[4]) + (lanes[2] + lanes[6]);
    return first + ((lanes[1] + lanes[5]) + (lanes[3] + lanes[7]));
}

/* ---- exact sums, in four lanes */

/* Sums the squared differences if `apart`, and otherwise the products and b's squares. b need not be aligned. */
HOT_INLINE void wide_sums(const double *a, const float *b, uint32_t count, bool apart,
                          struct sums *out)
{
    wide_double first = {0}, second = {0};
    size_t i = 0;
    for (; i + 4 <= count; i += 4) {
        wide_double x = *(const wide_double *)(const void *)(a + i);
        /* GCC 12 makes one instruction of this, and four of __builtin_convertvector(). */
        const loose_float *some = (const loose_float *)b + i;
        wide_double y = {(double)some[0], (double)some[1], (double)some[2], (double)some[3]};
        first += apart ? (x - y) * (x - y) : x * y;
        if (!apart) second += y * y;
    }
    for (uint32_t lane = 0; i < count; i++, lane++) {
        double x = a[i], y = (double)((const loose_float *)b)[i];
        first[lane] += apart ? (x - y) * (x - y) : x * y;
        if (!apart) second[lane] += y * y;
    }
    out->first = (first[0] + first[1]) + (first[2] + first[3]);
    out->square = (second[0] + second[1]) + (second[2] + second[3]);
}

#endif
