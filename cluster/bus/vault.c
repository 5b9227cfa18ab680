/* cluster/bus/vault.c: encrypts (seals) and decrypts the passwords of a hello (vault.h). A sealed
 * password is its length, its text and zeros up to a multiple of MASK_BYTES. Block i of all sealed
 * bytes is XORed with HMAC-SHA-256(key, i, salt). */
#include "cluster/bus/vault.h"

#include "shard/base/sha.h"
#include "shard/rt/cipher.h"

#define MASK_BYTES CIPHER_HMAC_BYTES
#define SALT_BYTES_MAX 32u

struct bus_secret bus_secret_of_hash(struct bytes hash)
{
    struct bus_secret key = bus_secret_of(hash);
    key.is_of_hash = key.is_set;
    return key;
}

static struct bus_secret key_of_password(struct bytes password)
{
    char hash[SHA256_TEXT];
    sha256_text(password, hash);
    return bus_secret_of_hash(bytes_view(hash, sizeof hash));
}

void bus_vault_note(struct bus_vault *v, struct bytes password)
{
    if (password.len == 0 || password.len > sizeof v->at->text) return;
    uint32_t i = 0;
    (void)pthread_mutex_lock(&v->lock);
    while (i < v->count && !bytes_equal(bytes_view(v->at[i].text, v->at[i].len), password))
        i++;
    struct bus_password p = {.key = i < v->count ? v->at[i].key : key_of_password(password),
                             .len = (uint8_t)password.len};
    memcpy(p.text, password.data, password.len);
    if (i == v->count && v->count < BUS_VAULT_PASSWORDS) v->count++;
    memmove(v->at + 1, v->at, (i < v->count ? i : i - 1) * sizeof *v->at);
    v->at[0] = p;
    (void)pthread_mutex_unlock(&v->lock);
}

static void mask(const struct bus_secret *key, struct bytes salt, uint8_t *all, size_t from,
                 size_t to)
{
    uint8_t text[1 + SALT_BYTES_MAX], stream[MASK_BYTES];
    assert(salt.len <= SALT_BYTES_MAX);
    memcpy(text + 1, salt.data, salt.len);
    for (size_t at = from; at < to; at += MASK_BYTES) {
        /* This first byte separates these HMAC inputs from those that answer a nonce, which never
         * begin with it. */
        text[0] = (uint8_t)(0x80 + at / MASK_BYTES);
        cipher_hmac(bytes_view(key->key, sizeof key->key), bytes_view(text, 1 + salt.len), stream);
        for (size_t i = 0; i < MASK_BYTES; i++)
            all[at + i] ^= stream[i];
    }
}

static bool has_key(const struct bus_keys *keys, const struct bus_secret *key)
{
    for (uint32_t i = 0; i < keys->count; i++)
        if (memcmp(&keys->at[i], key, sizeof *key) == 0) return true;
    return false;
}

size_t bus_vault_seal(const struct bus_keys *keys, struct bytes salt, size_t room,
                      uint8_t out[static BUS_SEALED_BYTES])
{
    struct bus_vault *v = keys->vault;
    size_t used = 0;
    if (v == NULL) return 0;
    memset(out, 0, BUS_SEALED_BYTES);
    (void)pthread_mutex_lock(&v->lock);
    for (const struct bus_password *p = v->at; p < v->at + v->count; p++) {
        size_t end = used + (p->len / MASK_BYTES + 1) * (size_t)MASK_BYTES;
        if (end > room || !has_key(keys, &p->key)) continue;
        out[used] = p->len;
        memcpy(out + used + 1, p->text, p->len);
        mask(&p->key, salt, out, used, end);
        used = end;
    }
    (void)pthread_mutex_unlock(&v->lock);
    return used;
}

bool bus_vault_open(struct bus_vault *v, const struct bus_secret *key, struct bytes salt,
                    struct bytes sealed)
{
    uint8_t plain[BUS_SEALED_BYTES];
    if (sealed.len == 0 || sealed.len > sizeof plain || sealed.len % MASK_BYTES != 0) return false;
    memcpy(plain, sealed.data, sealed.len);
    mask(key, salt, plain, 0, sealed.len);
    for (size_t at = 0; at < sealed.len; at += MASK_BYTES) {
        if (plain[at] >= sealed.len - at) continue;
        struct bytes password = bytes_view(plain + at + 1, plain[at]);
        struct bus_secret its = key_of_password(password);
        if (memcmp(&its, key, sizeof its) != 0) continue;
        if (v != NULL) bus_vault_note(v, password);
        return true;
    }
    return false;
}
