/* cluster/bus/hello.c: the handshake of two nodes on one link. Runs on the control thread.
 *
 *   acceptor                                        dialler
 *      -- CHALLENGE { nonce A, versions } ----------->
 *      <- HELLO { answer A, nonce B, identity } ------   the acceptor validates it
 *      -- HELLO_OK { answer B, version, identity } -->   the dialler validates it
 *      (or HELLO_REJECT, which ends the link)
 *
 * A hello recorded on another connection answers a different nonce, which exposes a replay in
 * either direction. With a secret, an answer is an HMAC of the nonce. A hello carries answers
 * for several keys, and HELLO_OK uses the acceptor's first key that matches one of them.
 *
 * Without TLS this does not stop a man in the middle, so plain text is limited to loopback
 * unless the operator asks for it. */
#include "cluster/bus/hello.h"

#include <stdio.h>

#include "cluster/bus/bulk.h"
#include "cluster/bus/vault.h"
#include "shard/base/assert.h"
#include "shard/rt/cipher.h"

/* If this node's address is longer than this, its hello has only half the space for passwords. */
#define SHORT_ADDRESS_BYTES 80u
#define OR_PASSWORD ", or its password or cluster secret differs"

/* ---- Answering nonces, which proves knowledge of a key. */

struct bus_secret bus_secret_of(struct bytes password)
{
    struct bus_secret secret = {.is_set = password.len > 0};
    if (secret.is_set) cipher_hmac(password, bytes_of("moon bus"), secret.key);
    return secret;
}

/* Computes the answer to a nonce. The HMAC covers the message type and the sender, so that a
 * node's own answer cannot be reflected back to it. */
static struct bus_nonce answer_to(const struct bus_secret *secret, struct bus_nonce nonce,
                                  uint8_t type, struct topo_id sender)
{
    if (!secret->is_set) return nonce;
    uint8_t text[1 + sizeof nonce + sizeof sender] = {type}, mac[CIPHER_HMAC_BYTES];
    memcpy(text + 1, &nonce, sizeof nonce);
    memcpy(text + 1 + sizeof nonce, &sender, sizeof sender);
    cipher_hmac(bytes_view(secret->key, sizeof secret->key), bytes_view(text, sizeof text), mac);
    memcpy(&nonce, mac, sizeof nonce);
    return nonce;
}

struct answers {
    struct bus_nonce at[BUS_PROOFS_MAX];
    uint32_t count;
    /* From a received hello: the nonces of both sides, and the encrypted passwords. */
    struct bus_nonce salt[2];
    uint8_t sealed[BUS_SEALED_BYTES];
    size_t sealed_bytes;
    bool has_only_hash;
};

static bool shows_password(const struct bus_keys *keys, const struct bus_secret *key,
                           struct answers *a)
{
    a->has_only_hash = !bus_vault_open(keys->vault, key, bytes_view(a->salt, sizeof a->salt),
                                       bytes_view(a->sealed, a->sealed_bytes));
    return !a->has_only_hash;
}

/* Returns our first key for which one of the answers is right, or NULL. The comparison need not
 * take constant time, because each nonce allows only one attempt. */
static const struct bus_secret *key_of(const struct bus_talk *t, struct answers *a, uint8_t type)
{
    const struct bus_keys *keys = &t->self->keys;
    for (uint32_t k = 0; k == 0 || k < keys->count; k++) {
        struct bus_nonce right = answer_to(&keys->at[k], t->nonce, type, t->node.id);
        bool needs_password = type == BUS_HELLO && keys->at[k].is_of_hash, is_right = false;
        for (uint32_t i = 0; i < a->count; i++)
            is_right |= memcmp(&a->at[i], &right, sizeof right) == 0;
        if (is_right && (!needs_password || shows_password(keys, &keys->at[k], a)))
            return &keys->at[k];
    }
    return NULL;
}

static struct answers own_answers(const struct bus_self *self, const struct bus_challenge *c)
{
    struct answers a = {.count = 0};
    for (; a.count == 0 || (a.count < self->keys.count && a.count < BUS_PROOFS_MAX); a.count++)
        a.at[a.count] = answer_to(&self->keys.at[a.count], c->nonce, BUS_HELLO, self->node);
    return a;
}

static bool take_answers(struct answers *a, const struct bus_hello *h)
{
    if (h->proofs.len % sizeof *a->at != 0 || h->proofs.len >= sizeof a->at) return false;
    if (h->passwords.len > sizeof a->sealed) return false;
    a->salt[1] = h->nonce;
    a->sealed_bytes = h->passwords.len;
    if (h->passwords.len > 0) memcpy(a->sealed, h->passwords.data, h->passwords.len);
    a->at[0] = h->answer;
    a->count = 1 + (uint32_t)(h->proofs.len / sizeof *a->at);
    if (h->proofs.len > 0) memcpy(a->at + 1, h->proofs.data, h->proofs.len);
    return true;
}

/* ---- Sending the messages of the handshake. */

static void put_message(struct buf *out, uint8_t version, uint8_t type,
                        const struct wire_type *wire, const void *message)
{
    struct buf body;
    buf_init(&body, MEM_CLUSTER);
    enum rc rc = wire_encode(wire, message, &body);
    /* The message is only a few hundred bytes. If even that cannot be allocated, no frame is
     * sent and the hello timeout closes the link. */
    if (rc == RC_OK) {
        assert(body.len <= BUS_HELLO_BYTES_MAX);
        bus_frame_put(out, &(struct bus_head){.version = version, .type = type}, buf_bytes(&body));
    }
    buf_free(&body);
}

static void put_empty(struct buf *out, const struct bus_talk *t, uint8_t type)
{
    bus_frame_put(out, &(struct bus_head){.version = (uint8_t)t->node.version, .type = type},
                  bytes_view(NULL, 0));
}

void bus_ping_put(struct buf *out, const struct bus_talk *t)
{
    put_empty(out, t, BUS_PING);
}

void bus_pong_put(struct buf *out, const struct bus_talk *t)
{
    put_empty(out, t, BUS_PONG);
}

static uint32_t reject_of(enum bus_refusal refusal)
{
    switch (refusal) {
    case BUS_REFUSED_CLUSTER:
        return BUS_REJECT_CLUSTER;
    case BUS_REFUSED_VERSION:
        return BUS_REJECT_VERSION;
    case BUS_REFUSED_REPLAY:
        return BUS_REJECT_REPLAY;
    case BUS_REFUSED_INCARNATION:
        return BUS_REJECT_INCARNATION;
    case BUS_REFUSED_NODE:
        return BUS_REJECT_NODE;
    case BUS_REFUSED_NAME:
        return BUS_REJECT_NAME;
    case BUS_REFUSED_TLS:
    case BUS_REFUSED_OVERSIZED:
    case BUS_REFUSED_FRAME:
    case BUS_REFUSED_SLOW:
    case BUS_REFUSED_CROWD:
    case BUS_REFUSED_SILENT:
    case BUS_REFUSED_MEMORY:
    case BUS_REFUSED_BY_PEER:
    case BUS_REFUSALS:
        break;
    }
    return BUS_REJECT_OTHER;
}

static void put_reject(struct buf *out, uint8_t version, enum bus_refusal refusal, const char *why)
{
    struct bytes text = bytes_of(why);
    if (text.len > 128) text.len = 128;
    const struct bus_hello_reject reject = {.reason = reject_of(refusal), .text = text};
    put_message(out, version, BUS_HELLO_REJECT, &bus_hello_reject_wire, &reject);
}

/* ---- starting and freeing a handshake */

static void talk_init(struct bus_talk *t, const struct bus_self *self, struct bus_nonce nonce)
{
    *t = (struct bus_talk){.self = self, .nonce = nonce};
    bus_reader_init(&t->reader);
}

void bus_talk_accept(struct bus_talk *t, const struct bus_self *self, struct bus_nonce nonce,
                     struct buf *out)
{
    talk_init(t, self, nonce);
    t->phase = BUS_WAITS_HELLO;
    const struct bus_challenge challenge = {
        .nonce = nonce, .version_min = self->version_min, .version_max = self->version_max};
    put_message(out, BUS_VERSION_HELLO, BUS_CHALLENGE, &bus_challenge_wire, &challenge);
}

void bus_talk_dial(struct bus_talk *t, const struct bus_self *self, struct bus_nonce nonce,
                   struct topo_id expected, bool meet)
{
    talk_init(t, self, nonce);
    t->phase = BUS_WAITS_CHALLENGE;
    t->dialled = true;
    t->expected = expected;
    t->meet = meet;
}

void bus_talk_free(struct bus_talk *t)
{
    bus_reader_free(&t->reader);
}

/* ---- validating the other node */

/* The state of one call of bus_talk_feed(). */
struct feed {
    struct bus_talk *t;
    struct buf *out;
    const struct bus_talk_events *events;
    enum bus_refusal refusal;
    const char *why;
};

static bool refuse(struct feed *f, enum bus_refusal refusal, const char *why)
{
    f->refusal = refusal;
    f->why = why;
    return false;
}

/* Like refuse(), but also sends the reason to the other end in a HelloReject. */
static bool reject(struct feed *f, enum bus_refusal refusal, const char *why)
{
    /* If we dialled and are rejecting the HELLO_OK, use the protocol version that the other side
     * chose. It reads no other version by now. */
    bool is_agreed = f->t->phase == BUS_WAITS_OK;
    put_reject(f->out, is_agreed ? (uint8_t)f->t->node.version : BUS_VERSION_HELLO, refusal, why);
    return refuse(f, refusal, why);
}

static bool same(const void *a, const void *b, size_t n)
{
    return memcmp(a, b, n) == 0;
}

/* Returns the highest protocol version that both sides speak, or 0 if there is none. */
static uint32_t version_of_both(const struct bus_self *self, uint32_t min, uint32_t max)
{
    uint32_t version = max < self->version_max ? max : self->version_max;
    return version >= min && version >= self->version_min ? version : 0;
}

static const char *say_versions(struct bus_talk *t, uint32_t min, uint32_t max)
{
    if (max < BUS_VERSION_MIN)
        return "Moon 0.1 and this release cannot share a cluster: restart all members with the "
               "newer one, or go through 0.2 and 0.3";
    (void)snprintf(t->why, sizeof t->why, "it speaks versions %u to %u, we %u to %u", min, max,
                   t->self->version_min, t->self->version_max);
    return t->why;
}

static bool take_address(struct bus_node *node, struct bytes address)
{
    if (address.len >= sizeof node->address) return false;
    for (size_t i = 0; i < address.len; i++)
        if (address.data[i] <= ' ' || address.data[i] >= 0x7f) return false;
    if (address.len > 0) memcpy(node->address, address.data, address.len);
    node->address[address.len] = '\0';
    return true;
}

static const char *hex_of(const uint8_t *bytes, size_t n, char *into)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < n; i++) {
        into[2 * i] = digits[bytes[i] >> 4];
        into[2 * i + 1] = digits[bytes[i] & 15];
    }
    into[2 * n] = '\0';
    return into;
}

static bool check_cluster(struct feed *f, bool meet)
{
    struct bus_talk *t = f->t;
    const uint8_t *theirs = t->node.cluster.bytes;
    const uint8_t *ours = t->self->cluster.bytes;
    if (meet || same(theirs, ours, sizeof t->node.cluster)) return true;
    char a[33];
    char b[33];
    (void)snprintf(t->why, sizeof t->why, "it belongs to cluster %s, we to %s",
                   hex_of(theirs, 16, a), hex_of(ours, 16, b));
    return reject(f, BUS_REFUSED_CLUSTER, t->why);
}

static bool check_node(struct feed *f, bool meet)
{
    struct bus_talk *t = f->t;
    const char *why = NULL;
    if (topo_id_is_none(t->node.id)) return reject(f, BUS_REFUSED_FRAME, "a node without an id");
    if (topo_id_equal(t->node.id, t->self->node)) return reject(f, BUS_REFUSED_NODE, BUS_WHY_SELF);
    if (!check_cluster(f, meet)) return false;
    if (!topo_id_is_none(t->expected) && !topo_id_equal(t->expected, t->node.id)) {
        struct topo_hex hex = topo_id_hex(t->node.id);
        (void)snprintf(t->why, sizeof t->why, BUS_WHY_OTHER ": %s", hex.text);
        return reject(f, BUS_REFUSED_NODE, t->why);
    }
    enum bus_refusal refusal = f->events->judge(f->events->ctx, t, &why);
    return refusal == BUS_REFUSALS || reject(f, refusal, why);
}

static void go_up(struct feed *f)
{
    f->t->phase = BUS_UP;
    bus_reader_grow(&f->t->reader, (uint8_t)f->t->node.version);
    f->events->up(f->events->ctx, f->t);
}

/* ---- Handling received messages. */

static bool unreadable(struct feed *f)
{
    return refuse(f, BUS_REFUSED_FRAME, "a hello that cannot be read");
}

static bool decode(const struct wire_type *wire, struct bytes body, void *out)
{
    struct wire_pool pool;
    const char *why = NULL;
    wire_pool_init(&pool);
    enum rc rc = wire_decode(wire, body, &pool, out, &why);
    wire_pool_free(&pool);
    return rc == RC_OK;
}

static bool on_challenge(struct feed *f, struct bytes body)
{
    struct bus_talk *t = f->t;
    const struct bus_self *self = t->self;
    struct bus_challenge c;
    if (t->phase != BUS_WAITS_CHALLENGE || !decode(&bus_challenge_wire, body, &c))
        return unreadable(f);
    if (version_of_both(self, c.version_min, c.version_max) == 0)
        return refuse(f, BUS_REFUSED_VERSION, say_versions(t, c.version_min, c.version_max));
    struct answers a = own_answers(self, &c);
    const struct bus_nonce salt[] = {c.nonce, t->nonce};
    size_t room =
        strlen(self->address) <= SHORT_ADDRESS_BYTES ? BUS_SEALED_BYTES : BUS_SEALED_BYTES / 2;
    a.sealed_bytes = bus_vault_seal(&self->keys, bytes_view(salt, sizeof salt), room, a.sealed);
    const struct bus_hello hello = {.answer = a.at[0],
                                    .proofs = bytes_view(a.at + 1, (a.count - 1) * sizeof *a.at),
                                    .passwords = bytes_view(a.sealed, a.sealed_bytes),
                                    .nonce = t->nonce,
                                    .version_min = self->version_min,
                                    .version_max = self->version_max,
                                    .kind = t->kind,
                                    .cluster = self->cluster,
                                    .node = self->node,
                                    .incarnation = self->incarnation,
                                    .meta_version = self->meta_version,
                                    .address = bytes_of(self->address),
                                    .meet = t->meet};
    put_message(f->out, BUS_VERSION_HELLO, BUS_HELLO, &bus_hello_wire, &hello);
    t->phase = BUS_WAITS_OK;
    return true;
}

static bool check_hello(struct feed *f, const struct bus_hello *h)
{
    struct bus_talk *t = f->t;
    const struct bus_self *self = t->self;
    t->node.version = version_of_both(self, h->version_min, h->version_max);
    if (t->node.version == 0)
        return reject(f, BUS_REFUSED_VERSION, say_versions(t, h->version_min, h->version_max));
    t->kind = h->kind;
    if (h->kind != BUS_KIND_CONTROL && !(self->takes_bulk && bus_kind_is_bulk(h->kind) && !h->meet))
        return reject(f, BUS_REFUSED_VERSION, "a kind of connection that is not known here");
    return check_node(f, h->meet && h->kind == BUS_KIND_CONTROL);
}

static bool on_hello(struct feed *f, struct bytes body)
{
    struct bus_talk *t = f->t;
    const struct bus_self *self = t->self;
    struct wire_pool pool;
    struct bus_hello h;
    struct answers answers = {.salt = {t->nonce}};
    const char *why = NULL;
    wire_pool_init(&pool); /* h.address points into the pool. */
    bool good =
        t->phase == BUS_WAITS_HELLO && wire_decode(&bus_hello_wire, body, &pool, &h, &why) == RC_OK;
    if (good) {
        t->node = (struct bus_node){.id = h.node,
                                    .cluster = h.cluster,
                                    .incarnation = h.incarnation,
                                    .meta_version = h.meta_version};
        good = take_address(&t->node, h.address) && take_answers(&answers, &h);
    }
    wire_pool_free(&pool);
    if (!good) return unreadable(f);
    const struct bus_secret *key = key_of(t, &answers, BUS_HELLO);
    if (key == NULL && answers.has_only_hash)
        return reject(f, BUS_REFUSED_REPLAY,
                      "the dialling node knows only the hash of the password: log in there with "
                      "it, or set masterauth");
    if (key == NULL)
        return reject(f, BUS_REFUSED_REPLAY,
                      "its hello answers the challenge of another connection" OR_PASSWORD);
    if (!check_hello(f, &h)) return false;
    const struct bus_hello_ok ok = {.answer = answer_to(key, h.nonce, BUS_HELLO_OK, self->node),
                                    .version = t->node.version,
                                    .cluster = self->cluster,
                                    .node = self->node,
                                    .incarnation = self->incarnation,
                                    .meta_version = self->meta_version,
                                    .address = bytes_of(self->address)};
    put_message(f->out, BUS_VERSION_HELLO, BUS_HELLO_OK, &bus_hello_ok_wire, &ok);
    go_up(f);
    return t->phase == BUS_UP;
}

static bool on_hello_ok(struct feed *f, struct bytes body)
{
    struct bus_talk *t = f->t;
    struct wire_pool pool;
    struct bus_hello_ok ok;
    const char *why = NULL;
    wire_pool_init(&pool);
    bool good = t->phase == BUS_WAITS_OK &&
                wire_decode(&bus_hello_ok_wire, body, &pool, &ok, &why) == RC_OK;
    if (good) {
        t->node = (struct bus_node){.id = ok.node,
                                    .cluster = ok.cluster,
                                    .incarnation = ok.incarnation,
                                    .meta_version = ok.meta_version,
                                    .version = ok.version,
                                    .dialled = true};
        good = take_address(&t->node, ok.address);
    }
    wire_pool_free(&pool);
    if (!good) return unreadable(f);
    if (key_of(t, &(struct answers){.at = {ok.answer}, .count = 1}, BUS_HELLO_OK) == NULL)
        return refuse(f, BUS_REFUSED_REPLAY,
                      "its answer is to the hello of another connection" OR_PASSWORD);
    if (ok.version < t->self->version_min || ok.version > t->self->version_max)
        return refuse(f, BUS_REFUSED_VERSION, "it chose a version that we do not speak");
    if (!check_node(f, t->meet)) return false;
    go_up(f);
    return t->phase == BUS_UP;
}

static bool on_hello_reject(struct feed *f, struct bytes body)
{
    struct bus_talk *t = f->t;
    struct wire_pool pool;
    struct bus_hello_reject r;
    const char *why = NULL;
    wire_pool_init(&pool);
    bool good = wire_decode(&bus_hello_reject_wire, body, &pool, &r, &why) == RC_OK;
    char text[129] = "";
    for (size_t i = 0; good && i < r.text.len && i < sizeof text - 1; i++) {
        uint8_t c = r.text.data[i];
        /* Sanitise the text, since it goes into our server log. */
        text[i] = (char)(c >= ' ' && c < 0x7f ? c : '?');
        text[i + 1] = '\0';
    }
    wire_pool_free(&pool);
    if (!good) return unreadable(f);
    (void)snprintf(t->why, sizeof t->why, "the other end refuses us: %s", text);
    return refuse(f, BUS_REFUSED_BY_PEER, t->why);
}

static bool on_link_message(struct feed *f, uint8_t type, struct bytes body)
{
    struct bus_talk *t = f->t;
    switch (type) {
    case BUS_CHALLENGE:
        return on_challenge(f, body);
    case BUS_HELLO:
        return on_hello(f, body);
    case BUS_HELLO_OK:
        return on_hello_ok(f, body);
    case BUS_HELLO_REJECT:
        return on_hello_reject(f, body);
    default:
        break;
    }
    if (t->phase != BUS_UP) return unreadable(f);
    if (type == BUS_PING)
        t->pong_due = true;
    else if (type != BUS_PONG)
        f->events->unknown(f->events->ctx);
    return true;
}

static bool on_message(void *ctx, uint16_t channel, uint8_t type, struct bytes body)
{
    struct feed *f = ctx;
    if (channel == BUS_LINK) return on_link_message(f, type, body);
    if (f->t->phase != BUS_UP)
        return refuse(f, BUS_REFUSED_FRAME, "a message before the hello is done");
    if (!f->events->message(f->events->ctx, f->t, channel, type, body))
        f->events->unknown(f->events->ctx);
    return f->t->phase == BUS_UP;
}

static bool on_hold(void *ctx, size_t more)
{
    const struct feed *f = ctx;
    return f->t->phase == BUS_UP && f->events->hold(f->events->ctx, more);
}

static void on_ignored(void *ctx)
{
    const struct feed *f = ctx;
    f->events->unknown(f->events->ctx);
}

enum bus_refusal bus_talk_feed(struct bus_talk *t, struct bytes in, struct buf *out,
                               const struct bus_talk_events *events, const char **why_out)
{
    if (t->phase == BUS_OVER) return BUS_REFUSALS; /* Discard any further input. */
    struct feed f = {.t = t, .out = out, .events = events, .refusal = BUS_REFUSALS};
    const struct bus_reader_events reading = {
        .message = on_message, .hold = on_hold, .ignored = on_ignored, .ctx = &f};
    enum bus_refusal refusal = bus_reader_feed(&t->reader, in, &reading, &f.why);
    if (refusal == BUS_REFUSALS) refusal = f.refusal;
    if (refusal != BUS_REFUSALS) {
        t->phase = BUS_OVER;
        *why_out = f.why;
    }
    return refusal;
}
