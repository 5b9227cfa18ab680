/* shard/base/buf_array.h: a struct buf that holds an array. */
#ifndef MOON_BASE_BUF_ARRAY_H
#define MOON_BASE_BUF_ARRAY_H

#include "shard/base/buf.h"

/* Runs the next statement for each element. */
#define EACH_IN(type, name, b)                                                                     \
    for (type *name = (void *)(b)->data;                                                           \
         name != NULL && (const uint8_t *)name < (b)->data + (b)->len; name++)
#define COUNT_IN(type, b) ((b)->len / sizeof(type))

#endif
