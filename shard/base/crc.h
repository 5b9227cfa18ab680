/* shard/base/crc.h: CRC16 (XMODEM) for slots, CRC32C for the WAL (with SSE4.2, or else by tables),
 * and CRC64 (Jones, reflected, as in Redis) for DUMP and RDB. */
#ifndef MOON_BASE_CRC_H
#define MOON_BASE_CRC_H

#include "shard/base/bytes.h"

uint16_t crc16(const void *data, size_t len);
uint32_t crc32c(uint32_t seed, const void *data, size_t len);
/* The portable, table-driven version of CRC32C, exposed for tests. */
uint32_t crc32c_table(uint32_t seed, const void *data, size_t len);
uint64_t crc64(uint64_t seed, const void *data, size_t len);

#endif
