/* cluster/bus/vault.h: the passwords of administrators that this process has seen in plain text.
 * They are never written to disk.
 *
 * A key that is derived from the hash of a password could be derived from a backup too. So a
 * dialling node that shares only such a key with the accepting node must also present the password.
 * Any thread may use a vault. */
#ifndef MOON_CLUSTER_BUS_VAULT_H
#define MOON_CLUSTER_BUS_VAULT_H

#include <pthread.h>

#include "cluster/bus/bus.h"

#define BUS_VAULT_PASSWORDS 16u
#define BUS_SEALED_BYTES 128u /* The most bytes of encrypted passwords that fit into a hello. */

struct bus_vault {
    pthread_mutex_t lock;
    uint32_t count;
    struct bus_password {
        struct bus_secret key; /* The key that is derived from the password's hash. */
        uint8_t len, text[BUS_SEALED_BYTES - 1];
    } at[BUS_VAULT_PASSWORDS]; /* Newest first. */
};

/* Derives the key of a password from the hexadecimal text of its SHA-256. */
struct bus_secret bus_secret_of_hash(struct bytes hash);
/* Remembers a password, unless it is empty or too long for a hello. */
void bus_vault_note(struct bus_vault *v, struct bytes password);
/* Writes those passwords that belong to one of the keys, each encrypted under its key. `salt` is new for each connection. Returns the
 * number of bytes, at most `room`. */
size_t bus_vault_seal(const struct bus_keys *keys, struct bytes salt, size_t room,
                      uint8_t out[static BUS_SEALED_BYTES]);
/* Returns true if the password for `key` is among the encrypted ones in `sealed`, and then adds it
 * to the vault. */
bool bus_vault_open(struct bus_vault *v, const struct bus_secret *key, struct bytes salt,
                    struct bytes sealed);

#endif
