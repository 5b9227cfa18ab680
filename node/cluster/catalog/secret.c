/* node/cluster/catalog/secret.c: chooses the keys with which nodes authenticate on a bus without TLS.
 * Runs on worker 0.
 *
 * Members use the cluster secret, which is in the Raft log, so password changes do not affect
 * them. A joining node proves that it has the password of a user who may run CLUSTER MEET, or
 * the same masterauth. The hash of that password is not enough (cluster/bus/vault.h). If such a user needs no password and there is no masterauth, any node may
 * join. */
#include "cluster/bus/vault.h"
#include "node/access/acl/acl.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/cluster/member/bus.h"
#include "node/data/replication/options.h"
#include "shard/base/rng.h"
#include "shard/base/sha.h"

#define SECRET_BYTES 32u

static void put_secret(struct plan *p, const struct def *old)
{
    uint8_t fresh[SECRET_BYTES];
    struct bytes name =
        old != NULL ? def_word(old, 3) : bytes_view(&p->base->cluster, sizeof p->base->cluster);
    rng_secret(fresh, sizeof fresh);
    const struct bytes words[] = {BYTES_LIT(""), bytes_view(fresh, sizeof fresh),
                                  old != NULL ? def_word(old, 1) : BYTES_LIT(""), name};
    plan__put(p, DEF_SECRET, words, COUNT_OF(words));
}

void secret__draw(struct plan *p)
{
    if (plan__find(p, DEF_SECRET, BYTES_LIT("")) != NULL) return;
    put_secret(p, NULL);
    tags__mark_new_cluster(p);
}

void secret__rotate(struct plan *p)
{
    put_secret(p, plan__find(p, DEF_SECRET, BYTES_LIT("")));
    reply_ok(p->reply);
}

/* ---- Deriving the keys of the bus. */

static void add_key(struct bus_keys *keys, struct bus_secret key)
{
    for (uint32_t i = 0; i < keys->count; i++)
        if (memcmp(&keys->at[i], &key, sizeof key) == 0) return;
    if (keys->count < BUS_KEYS_MAX) keys->at[keys->count++] = key;
}

struct admins {
    struct bus_keys keys;
    char password_hash[SHA256_TEXT]; /* The hash of requirepass. */
    bool is_open, has_password;
};

static void add_admin(void *admins, struct bytes hash)
{
    struct admins *a = admins;
    a->is_open |= hash.len == 0;
    a->has_password |= bytes_equal(hash, bytes_view(a->password_hash, SHA256_TEXT));
    if (hash.len > 0 && a->keys.count < BUS_KEYS_MAX) add_key(&a->keys, bus_secret_of_hash(hash));
}

static void add_secrets(const struct defs *list, struct bus_keys *out)
{
    EACH_DEF(secret, defs_of(list, DEF_SECRET))
    {
        for (uint32_t i = 1; i <= 2; i++)
            if (def_word(secret, i).len > 0) add_key(out, bus_secret_of(secret->words[i]));
    }
}

static void add_all(const struct defs *list, struct bus_keys *out)
{
    struct admins admins = {.is_open = false};
    struct bytes shared = bytes_of(replication_opts.password),
                 password = bytes_of(config.requirepass);
    char hash[SHA256_TEXT];
    sha256_text(password, admins.password_hash);
    acl_each_admin_password(add_admin, &admins);
    /* A cluster at feature level 1 has no secret yet, and its members share only this key. */
    if (shared.len > 0)
        add_key(out, bus_secret_of(shared));
    else if (list->level < CATALOG_LEVEL || (password.len > 0 && admins.has_password))
        add_key(out, bus_secret_of(password));
    if (list->level >= CATALOG_LEVEL && shared.len == 0 && admins.is_open)
        add_key(out, bus_secret_of(BYTES_LIT("")));
    add_secrets(list, out);
    sha256_text(shared, hash);
    if (shared.len > 0) add_key(out, bus_secret_of_hash(bytes_view(hash, sizeof hash)));
    bus_vault_note(&acl_vault, password);
    bus_vault_note(&acl_vault, shared);
    out->vault = &acl_vault;
    for (uint32_t i = 0; i < admins.keys.count; i++)
        add_key(out, admins.keys.at[i]);
}

void secret__keys(const struct defs *list, bool with_passwords, struct bus_keys *out)
{
    uint8_t nobodys[SECRET_BYTES];
    memset(out, 0, sizeof *out);
    if (cluster_bus_speaks_tls())
        add_key(out, bus_secret_of(BYTES_LIT("")));
    else if (with_passwords)
        add_all(list, out);
    else
        add_secrets(list, out);
    if (out->count > 0) return;
    rng_secret(nobodys, sizeof nobodys);
    add_key(out, bus_secret_of(bytes_view(nobodys, sizeof nobodys)));
}

void secret__go_on(void)
{
    static struct bus_keys published;
    struct bus_keys keys;
    secret__keys(catalog__wanted, true, &keys);
    if (keys.count == published.count && keys.vault == published.vault &&
        memcmp(keys.at, published.at, keys.count * sizeof keys.at[0]) == 0)
        return;
    published = keys;
    log__set_keys(&keys);
    bool is_open = false;
    for (uint32_t i = 0; i < keys.count; i++)
        is_open |= !keys.at[i].is_set;
    cluster_definitions.admission = cluster_bus_speaks_tls() ? "certificate"
                                    : is_open                ? "anybody"
                                                             : "password";
}
