/* shard/db/cursor.h: the cursors that clients of SCAN, HSCAN, SSCAN and ZSCAN see. They are below
 * 2^31, because clients keep them in doubles and redis-cli in an int.
 *
 * A position in a table (table_scan) uses its highest bits first. With its bits reversed, or
 * mirrored, it is less than the table's number of buckets. A place in a database (db_scan) is slot
 * << 32 | position. The cursor for that place is mirrored position << 14 | slot. */
#ifndef MOON_DB_CURSOR_H
#define MOON_DB_CURSOR_H

#include "shard/base/slot.h"

/* Turns a position in a table into its cursor, and a cursor into its position. */
static inline uint64_t cursor_mirror(uint64_t number)
{
    uint32_t v = (uint32_t)number;
    v = (v >> 1 & 0x55555555u) | (v & 0x55555555u) << 1;
    v = (v >> 2 & 0x33333333u) | (v & 0x33333333u) << 2;
    v = (v >> 4 & 0x0f0f0f0fu) | (v & 0x0f0f0f0fu) << 4;
    return __builtin_bswap32(v);
}

static inline uint64_t cursor_of_place(uint64_t place)
{
    return cursor_mirror(place) * SLOT_COUNT + (place >> 32);
}

/* Returns true if the place's cursor is below 2^31. Only a slot of more than 780,000 keys has other
 * places, and SCAN never ends a call at one. */
static inline bool cursor_is_small_at(uint64_t place)
{
    return cursor_of_place(place) <= INT32_MAX;
}

#define ERR_CURSOR_OF_OTHER_SLOT                                                                   \
    "ERR invalid cursor: with a hash tag in its pattern, a script's SCAN takes only the cursors "  \
    "that it has returned to a script. Start again at 0"

static inline bool cursor_is_of_slot(uint64_t cursor, uint16_t slot)
{
    return cursor == 0 || cursor % SLOT_COUNT == slot;
}

/* Converts a client's cursor to a place in a database. Its upper half may name a process
 * (shard/cmd/scan_args.h). */
static inline uint64_t cursor_place(uint64_t cursor)
{
    cursor &= UINT32_MAX;
    return cursor % SLOT_COUNT << 32 | cursor_mirror(cursor / SLOT_COUNT);
}

#endif
