/* shard/rt/tls.h: TLS on memory buffers. Nothing here reads or writes a socket, so nothing blocks.
 * Pass bytes from the network to tls_receive(), and send the bytes that tls_send() appends. A
 * session belongs to one thread; any thread may create sessions from a context. */
#ifndef MOON_RT_TLS_H
#define MOON_RT_TLS_H

#include "shard/base/attr.h"
#include "shard/base/buf.h"
#include "shard/base/rc.h"

struct tls_context;
struct tls;

/* Paths of PEM files; NULL or "" means none. The files are read only when a context is created. */
struct tls_files {
    /* The certificate presented to peers that connect to this node. */
    const char *cert, *key, *key_pass;
    /* The certificate presented when this node connects to a peer. It defaults to `cert` and
     * `key`. */
    const char *client_cert, *client_key, *client_key_pass;
    /* The CAs that may sign the peer's certificate, and their revocation lists. At least one of the
     * two is required. */
    const char *ca_file, *ca_dir;
    /* A pinned certificate: a connecting side accepts a server that presents exactly this one,
     * whatever its names, dates and issuer. */
    const char *known_cert;
    /* TLS 1.3 cipher suites by their OpenSSL names. The default is OpenSSL's. */
    const char *ciphersuites;
};
/* Creates a context for links between nodes: TLS 1.3 with certificates on both sides, and no
 * session resumption. On RC_INVALID, why_out names the bad file or directive. Blocks. */
MUST_CHECK enum rc tls_context_new(const struct tls_files *files, struct tls_context **out,
                                   char *why_out, size_t why_bytes);
/* Whether the server asks clients for a certificate. */
enum tls_ask { TLS_ASK_NO, TLS_ASK_YES, TLS_ASK_OPTIONAL };
struct tls_clients {
    enum tls_ask ask;      /* whether clients are asked for a certificate */
    const char *protocols; /* "TLSv1.2 TLSv1.3", which is also the default */
    const char *ciphers;   /* the ciphers for TLS 1.2 and older */
    /* The path of a file with DH parameters. By default OpenSSL chooses them. */
    const char *dh_params;
    bool own_order; /* The server's order of ciphers wins over the client's. */
    /* Whether sessions may resume, how many are cached, and for how long. 0 means no limit. */
    bool resume;
    uint32_t sessions_max, session_s;
};
/* Like tls_context_new(), for a context that serves clients. It needs files->ca_* only if clients
 * are asked for a certificate, and ignores files->client_*. */
MUST_CHECK enum rc tls_clients_new(const struct tls_files *files, const struct tls_clients *rules,
                                   struct tls_context **out, char *why_out, size_t why_bytes);
/* Like tls_context_new(), for connecting to any kind of server. A certificate is presented if
 * `files` names one. Only `protocols` and `ciphers` of the rules apply. */
MUST_CHECK enum rc tls_dialer_new(const struct tls_files *files, const struct tls_clients *rules,
                                  struct tls_context **out, char *why_out, size_t why_bytes);
/* Returns the seconds until the context's server certificate expires, negative if it has
 * expired. */
int64_t tls_seconds_left(const struct tls_context *c);
bool tls_is_valid_now(const struct tls_context *c);
/* Returns a number that changes when one of the files is written or replaced. It blocks. */
uint64_t tls_files_version(const struct tls_files *files, const char *dh_params);
/* Moves the contents of `fresh` into `c`, and frees `fresh`. Other threads may be creating sessions
 * from `c` meanwhile. */
void tls_context_replace(struct tls_context *c, struct tls_context *fresh);
/* Like tls_seconds_left(), for the CAs that signed the certificate. Returns false if none of them
 * is known. */
bool tls_ca_seconds_left(const struct tls_context *c, int64_t *out);
/* Sessions created from the context stay valid. NULL is allowed. */
void tls_context_free(struct tls_context *c);

/* Creates one side of one connection. Returns NULL if memory runs out. */
MUST_CHECK struct tls *tls_new(struct tls_context *c, bool server);
/* Requires the server's certificate to be issued to this host name or IP address. Call it before
 * the handshake. */
MUST_CHECK bool tls_expect_name(struct tls *t, const char *name);
void tls_free(struct tls *t); /* NULL is allowed. */

/* Takes bytes from the network, and passes the plaintext to `plain` piece by piece until that
 * returns false, which drops the rest and so ends the session. A piece is valid only during the
 * call. Afterwards tls_send() may have handshake messages or a closing alert to send. Returns
 * RC_CLOSED if the peer ended the session, and RC_INVALID if the session failed. *why_out then has a
 * readable cause, which is valid until the next call of a tls_ function. */
MUST_CHECK enum rc tls_receive(struct tls *t, struct bytes in,
                               bool (*plain)(void *ctx, struct bytes text), void *ctx,
                               const char **why_out);
/* Appends the bytes to send: any pending handshake messages, and the encrypted `text`, which fails
 * unless tls_ready() is true. RC_INVALID is as for tls_receive(). */
MUST_CHECK enum rc tls_send(struct tls *t, struct bytes text, struct buf *out,
                            const char **why_out);
/* Returns the memory that the session takes, or 0 for NULL. */
size_t tls_bytes(const struct tls *t);
/* True once the handshake is done and the peer's certificate, if one was requested, is verified.
 * The peer can make it false again, with a damaged record or half of a key update. */
bool tls_ready(const struct tls *t);
/* Ends the sending side of a ready session. The next tls_send() produces the close notification. */
void tls_end(struct tls *t);
/* Kinds of names in the peer's certificate. tls_each_name() calls `each` for every name of the
 * given kinds, until that returns false. */
enum tls_names { TLS_DNS = 1, TLS_URI = 2 };
void tls_each_name(const struct tls *t, uint32_t kinds, bool (*each)(void *ctx, struct bytes name),
                   void *ctx);
/* Returns true if a DNS name or URI of the peer's certificate matches one of the space-separated
 * globs. The pinned certificate (known_cert) always matches. */
bool tls_is_named(const struct tls *t, const char *patterns);
/* Appends the common name from the peer's certificate. Returns false unless it has exactly one. */
bool tls_common_name(const struct tls *t, struct buf *out);

#endif
