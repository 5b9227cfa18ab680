/* engines/search/vector/kernels_x86.h: the declarations that the x86 kernels share. */
#ifndef MOON_SEARCH_VECTOR_KERNELS_X86_H
#define MOON_SEARCH_VECTOR_KERNELS_X86_H

#include "engines/search/vector/kernels.h"

extern const struct kernels kernels_avx2, kernels_avx512;

#endif
