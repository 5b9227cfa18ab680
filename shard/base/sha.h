/* shard/base/sha.h: SHA-1 and SHA-256, from OpenSSL. Redis names scripts by their SHA-1 and stores
 * passwords as SHA-256. */
#ifndef MOON_BASE_SHA_H
#define MOON_BASE_SHA_H

#include "shard/base/bytes.h"

#define SHA1_BYTES 20u
#define SHA1_TEXT 40u
#define SHA256_TEXT 64u

void sha1(struct bytes data, uint8_t out[static SHA1_BYTES]);
/* These write lower-case hexadecimal digits, and no NUL. */
void sha1_text(struct bytes data, char out[static SHA1_TEXT]);
void sha256_text(struct bytes data, char out[static SHA256_TEXT]);

#endif
