#include "shard/base/sha.h"

#include "shard/base/md5.h"

/* Use the OpenSSL 1.1.1 functions, which allocate nothing and cannot fail. The EVP interface
 * allocates and can fail for each digest, and it first loads a provider, which would stall a shard
 * for milliseconds. */
#define OPENSSL_API_COMPAT 10101
#include <openssl/md5.h>
#include <openssl/sha.h>

static void write_hex(const uint8_t *digest, size_t digits, char *out)
{
    for (size_t i = 0; i < digits; i++)
        out[i] = "0123456789abcdef"[i % 2 == 0 ? digest[i / 2] >> 4 : digest[i / 2] & 15];
}

void sha1(struct bytes data, uint8_t out[static SHA1_BYTES])
{
    SHA_CTX state;
    (void)SHA1_Init(&state);
    (void)SHA1_Update(&state, data.data, data.len);
    (void)SHA1_Final(out, &state);
}

void sha1_text(struct bytes data, char out[static SHA1_TEXT])
{
    uint8_t digest[SHA1_BYTES];
    sha1(data, digest);
    write_hex(digest, SHA1_TEXT, out);
}

void sha256_text(struct bytes data, char out[static SHA256_TEXT])
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    SHA256_CTX state;
    (void)SHA256_Init(&state);
    (void)SHA256_Update(&state, data.data, data.len);
    (void)SHA256_Final(digest, &state);
    write_hex(digest, SHA256_TEXT, out);
}

void md5(struct bytes data, uint8_t out[static MD5_BYTES])
{
    MD5_CTX state;
    (void)MD5_Init(&state);
    (void)MD5_Update(&state, data.data, data.len);
    (void)MD5_Final(out, &state);
}
