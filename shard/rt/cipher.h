/* shard/rt/cipher.h: what is written to the disk, encrypted by AES-256-GCM. The keys stand in a file, 64 hex digits a line: the
 * first one writes, all of them read, so a new key is put before the old one and that goes when nothing needs it any more.
 *
 *     16 bytes: which key, and a salt      each writer draws its own and derives its own key from it, so no text is ever
 *     the text, a tag of 16 bytes          encrypted under a key and number that another one had
 *
 * cipher_load() before any thread uses the rest; a struct cipher on one thread at a time. */
#ifndef MOON_RT_CIPHER_H
#define MOON_RT_CIPHER_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"

#define CIPHER_HEAD_BYTES 16u
#define CIPHER_TAG_BYTES 16u
#define CIPHER_BYTES (CIPHER_HEAD_BYTES + CIPHER_TAG_BYTES)

/* RC_NOTFOUND, RC_INVALID: *why says what is wrong. `writes`: what is written from now on is encrypted. */
MUST_CHECK enum rc cipher_load(const char *path, bool writes, struct buf *why);
bool cipher_writes(void);
/* Returns whether the text with this header was encrypted with the key that is used for writing. */
bool cipher_has_first_key(const uint8_t head[static CIPHER_HEAD_BYTES]);

struct cipher;
/* For a writer: head_out stands before each of its texts. */
struct cipher *cipher_new(uint8_t head_out[static CIPHER_HEAD_BYTES]);
/* In place. `number` is another one each time. `about` is not encrypted, but cannot be changed either. */
void cipher_encrypt(struct cipher *c, uint64_t number, struct bytes about, uint8_t *text,
                    size_t len, uint8_t tag_out[static CIPHER_TAG_BYTES]);
/* *c: NULL at first, made and changed as heads ask for it. RC_NOTFOUND: the key is not there. RC_CORRUPT: not what was
 * written. */
MUST_CHECK enum rc cipher_decrypt(struct cipher **c, const uint8_t head[static CIPHER_HEAD_BYTES],
                                  uint64_t number, struct bytes about, struct bytes text,
                                  const uint8_t tag[static CIPHER_TAG_BYTES], uint8_t *out);
void cipher_free(struct cipher *c); /* NULL is allowed. */

/* These two encrypt and decrypt a standalone text with its own header and tag, and append to `out`.
 * cipher_seal() returns false if memory runs out. Decryption fails as cipher_decrypt() does. */
MUST_CHECK bool cipher_seal(struct buf *out, struct bytes text);
MUST_CHECK enum rc cipher_unseal(struct buf *out, struct bytes sealed);

#define CIPHER_HMAC_BYTES 32u
void cipher_hmac(struct bytes key, struct bytes text,
                 uint8_t out[static CIPHER_HMAC_BYTES]); /* The hash is SHA-256. */

#endif
