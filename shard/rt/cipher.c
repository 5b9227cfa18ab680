#include "shard/rt/cipher.h"

#include <ctype.h>
#include <errno.h>

#include <openssl/evp.h>
#include <openssl/hmac.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"
#include "shard/base/text_file.h"

#define KEY_BYTES 32u
#define KEYS_MAX 16u
#define ID_BYTES 4u
#define NONCE_BYTES 12u
#define FILE_BYTES_MAX 4096u

struct key {
    uint8_t bytes[KEY_BYTES], id[ID_BYTES];
};
static struct key keys[KEYS_MAX];
static uint32_t keys_count;
static bool writes_encrypted;

struct cipher {
    EVP_CIPHER_CTX *ctx;
    uint8_t head[CIPHER_HEAD_BYTES];
};

void cipher_hmac(struct bytes key, struct bytes text, uint8_t out[static CIPHER_HMAC_BYTES])
{
    const uint8_t *done =
        HMAC(EVP_sha256(), key.data, (int)key.len, text.data, text.len, out, NULL);
    assert(done != NULL);
}

/* ---- The key file. */

static void derive(const struct key *k, const void *from, size_t len, uint8_t out[static KEY_BYTES])
{
    cipher_hmac(bytes_view(k->bytes, KEY_BYTES), bytes_view(from, len), out);
}

static bool parse_key(struct bytes line, struct key *out)
{
    uint8_t id[KEY_BYTES];
    if (line.len != (size_t)2 * KEY_BYTES) return false;
    for (size_t i = 0; i < KEY_BYTES; i++) {
        int high = byte_hex_value(line.data[2 * i]), low = byte_hex_value(line.data[2 * i + 1]);
        if (high < 0 || low < 0) return false;
        out->bytes[i] = (uint8_t)(high << 4 | low);
    }
    derive(out, "id", 2, id);
    memcpy(out->id, id, ID_BYTES);
    return true;
}

static enum rc parse(struct bytes text, const char *path, struct buf *why)
{
    for (uint32_t number = 1; text.len > 0; number++) {
        const uint8_t *end = memchr(text.data, '\n', text.len);
        size_t n = end == NULL ? text.len : (size_t)(end - text.data);
        struct bytes line = bytes_view(text.data, n);
        text = bytes_view(text.data + n, text.len - n);
        if (text.len > 0) text = bytes_view(text.data + 1, text.len - 1);
        while (line.len > 0 && isblank(line.data[line.len - 1]))
            line.len--;
        while (line.len > 0 && isblank(line.data[0]))
            line = bytes_view(line.data + 1, line.len - 1);
        if (line.len == 0 || line.data[0] == '#') continue;
        if (keys_count == KEYS_MAX || !parse_key(line, &keys[keys_count])) {
            buf_addf(why, "%s, line %u: a key has 64 hex digits, and there are at most %u%s", path,
                     number, KEYS_MAX, text_file_lookalike(line));
            return RC_INVALID;
        }
        keys_count++;
    }
    if (keys_count > 0) return RC_OK;
    buf_addf(why, "%s holds no key", path);
    return RC_INVALID;
}

enum rc cipher_load(const char *path, bool writes, struct buf *why)
{
    struct buf text = {.tag = MEM_JOURNAL};
    keys_count = 0;
    if (!text_file_read(path, FILE_BYTES_MAX - 1, &text)) {
        if (errno == EFBIG) {
            buf_addf(why, "%s is no file of keys: it has %u bytes or more", path, FILE_BYTES_MAX);
            return RC_INVALID;
        }
        buf_addf(why, "cannot read %s: %s", path, strerror(errno));
        return RC_NOTFOUND;
    }
    enum rc rc = parse(buf_bytes(&text), path, why);
    text_file_free(&text);
    writes_encrypted = rc == RC_OK && writes;
    return rc;
}

bool cipher_writes(void)
{
    return writes_encrypted;
}

bool cipher_has_first_key(const uint8_t head[static CIPHER_HEAD_BYTES])
{
    return keys_count > 0 && memcmp(head, keys[0].id, ID_BYTES) == 0;
}

/* ---- Encrypting and decrypting. */

static struct cipher *make(const struct key *k, const uint8_t *head)
{
    uint8_t own[KEY_BYTES];
    struct cipher *c = mem_zalloc(MEM_JOURNAL, sizeof *c);
    memcpy(c->head, head, sizeof c->head);
    derive(k, head, CIPHER_HEAD_BYTES, own);
    c->ctx = EVP_CIPHER_CTX_new();
    assert(c->ctx != NULL);
    int ok = EVP_CipherInit_ex(c->ctx, EVP_aes_256_gcm(), NULL, own, NULL, 1);
    assert(ok == 1);
    OPENSSL_cleanse(own, sizeof own);
    return c;
}

struct cipher *cipher_new(uint8_t head_out[static CIPHER_HEAD_BYTES])
{
    assert(writes_encrypted);
    memcpy(head_out, keys[0].id, ID_BYTES);
    rng_secret(head_out + ID_BYTES, CIPHER_HEAD_BYTES - ID_BYTES);
    return make(&keys[0], head_out);
}

void cipher_free(struct cipher *c)
{
    if (c == NULL) return;
    EVP_CIPHER_CTX_free(c->ctx);
    mem_free(MEM_JOURNAL, c, sizeof *c);
}

static void begin(struct cipher *c, uint64_t number, struct bytes about, int encrypts)
{
    uint8_t nonce[NONCE_BYTES] = {0};
    int n;
    memcpy(nonce, &number, sizeof number);
    int ok = EVP_CipherInit_ex(c->ctx, NULL, NULL, NULL, nonce, encrypts);
    if (about.len > 0) ok &= EVP_CipherUpdate(c->ctx, NULL, &n, about.data, (int)about.len);
    assert(ok == 1);
}

void cipher_encrypt(struct cipher *c, uint64_t number, struct bytes about, uint8_t *text,
                    size_t len, uint8_t tag_out[static CIPHER_TAG_BYTES])
{
    int n;
    begin(c, number, about, 1);
    int ok = EVP_CipherUpdate(c->ctx, text, &n, text, (int)len);
    ok &= EVP_CipherFinal_ex(c->ctx, text + n, &n);
    ok &= EVP_CIPHER_CTX_ctrl(c->ctx, EVP_CTRL_GCM_GET_TAG, CIPHER_TAG_BYTES, tag_out);
    assert(ok == 1);
}

static enum rc choose(struct cipher **c, const uint8_t *head)
{
    if (*c != NULL && memcmp((*c)->head, head, CIPHER_HEAD_BYTES) == 0) return RC_OK;
    uint32_t i = 0;
    while (i < keys_count && memcmp(keys[i].id, head, ID_BYTES) != 0)
        i++;
    if (i == keys_count) return RC_NOTFOUND;
    cipher_free(*c);
    *c = make(&keys[i], head);
    return RC_OK;
}

enum rc cipher_decrypt(struct cipher **c, const uint8_t head[static CIPHER_HEAD_BYTES],
                       uint64_t number, struct bytes about, struct bytes text,
                       const uint8_t tag[static CIPHER_TAG_BYTES], uint8_t *out)
{
    uint8_t expected[CIPHER_TAG_BYTES];
    int n;
    enum rc rc = choose(c, head);
    if (rc != RC_OK) return rc;
    memcpy(expected, tag, sizeof expected);
    begin(*c, number, about, 0);
    int ok = EVP_CipherUpdate((*c)->ctx, out, &n, text.data, (int)text.len);
    ok &= EVP_CIPHER_CTX_ctrl((*c)->ctx, EVP_CTRL_GCM_SET_TAG, CIPHER_TAG_BYTES, expected);
    return ok == 1 && EVP_CipherFinal_ex((*c)->ctx, out + n, &n) == 1 ? RC_OK : RC_CORRUPT;
}

/* No file uses this associated data, so a ciphertext made for a client is never accepted as part of
 * a file. */
#define ABOUT_SEALED BYTES_LIT("moon sealed text")

bool cipher_seal(struct buf *out, struct bytes text)
{
    if (!buf_try_room(out, CIPHER_BYTES + text.len)) return false;
    uint8_t *head = out->data + out->len, *body = head + CIPHER_HEAD_BYTES;
    struct cipher *c = cipher_new(head);
    if (text.len > 0) memcpy(body, text.data, text.len);
    cipher_encrypt(c, 0, ABOUT_SEALED, body, text.len, body + text.len);
    cipher_free(c);
    out->len += CIPHER_BYTES + text.len;
    return true;
}

enum rc cipher_unseal(struct buf *out, struct bytes sealed)
{
    if (sealed.len < CIPHER_BYTES) return RC_CORRUPT;
    struct bytes text = bytes_view(sealed.data + CIPHER_HEAD_BYTES, sealed.len - CIPHER_BYTES);
    struct cipher *c = NULL;
    enum rc rc = cipher_decrypt(&c, sealed.data, 0, ABOUT_SEALED, text, text.data + text.len,
                                buf_room(out, text.len + 1));
    cipher_free(c);
    if (rc == RC_OK) out->len += text.len;
    return rc;
}

const char *cipher_failure(enum rc rc)
{
    /* raftlog/load.c tells a missing key from damage by the words "of another". */
    return rc == RC_NOTFOUND ? "of another key: add it to encryption-key-file"
                             : "it cannot be decrypted";
}
