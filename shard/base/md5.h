/* shard/base/md5.h: MD5, which S3 requires as the checksum of some requests. It is in sha.c, with
 * OpenSSL's other digests. */
#ifndef MOON_BASE_MD5_H
#define MOON_BASE_MD5_H

#include "shard/base/bytes.h"

#define MD5_BYTES 16u
void md5(struct bytes data, uint8_t out[static MD5_BYTES]);

#endif
