/* shard/rt/cipher.h: encryption at rest with AES-256-GCM. The key file has one key of 64 hex digits
 * per line. The first key encrypts, and all of them decrypt. To rotate, put the new key first, and
 * remove the old one when no data needs it.
 *
 *   header (16 bytes: key id and salt) | ciphertext | authentication tag (16 bytes)
 *
 * Each writer picks a random salt and derives its own key from it, so no two texts are ever
 * encrypted with the same key and nonce.
 *
 * Call cipher_load() before any thread uses the other functions. Only one thread at a time may use
 * a struct cipher. */
#ifndef MOON_RT_CIPHER_H
#define MOON_RT_CIPHER_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"

#define CIPHER_HEAD_BYTES 16u
#define CIPHER_TAG_BYTES 16u
#define CIPHER_BYTES (CIPHER_HEAD_BYTES + CIPHER_TAG_BYTES)

/* Loads the key file. If `writes` is set, data written from now on is encrypted. On RC_NOTFOUND or
 * RC_INVALID, *why says what is wrong. */
MUST_CHECK enum rc cipher_load(const char *path, bool writes, struct buf *why);
bool cipher_writes(void);
/* Returns whether the text with this header was encrypted with the key that is used for writing. */
bool cipher_has_first_key(const uint8_t head[static CIPHER_HEAD_BYTES]);

struct cipher;
/* Creates a cipher for a writer, which must store head_out before each of its ciphertexts. */
struct cipher *cipher_new(uint8_t head_out[static CIPHER_HEAD_BYTES]);
/* Encrypts `text` in place. `number` is the nonce, and must differ in each call. `about` is
 * associated data: authenticated but not encrypted. */
void cipher_encrypt(struct cipher *c, uint64_t number, struct bytes about, uint8_t *text,
                    size_t len, uint8_t tag_out[static CIPHER_TAG_BYTES]);
/* Decrypts `text` into `out`. *c starts as NULL, and is created or rekeyed to match `head`. Returns
 * RC_NOTFOUND if the key is not loaded, or RC_CORRUPT if authentication fails. */
MUST_CHECK enum rc cipher_decrypt(struct cipher **c, const uint8_t head[static CIPHER_HEAD_BYTES],
                                  uint64_t number, struct bytes about, struct bytes text,
                                  const uint8_t tag[static CIPHER_TAG_BYTES], uint8_t *out);
void cipher_free(struct cipher *c); /* NULL is allowed. */

/* These two encrypt and decrypt a standalone text with its own header and tag, and append to `out`.
 * cipher_seal() returns false if memory runs out. Decryption fails as cipher_decrypt() does. */
MUST_CHECK bool cipher_seal(struct buf *out, struct bytes text);
MUST_CHECK enum rc cipher_unseal(struct buf *out, struct bytes sealed);
const char *cipher_failure(enum rc rc); /* Says why the text of a file was not decrypted. */

#define CIPHER_HMAC_BYTES 32u
void cipher_hmac(struct bytes key, struct bytes text,
                 uint8_t out[static CIPHER_HMAC_BYTES]); /* The hash is SHA-256. */

#endif
