/* shard/rt/tls.h: TLS from bytes to bytes: nothing here reads or writes a socket, so nothing waits. What comes from the
 * network goes into tls_receive(), what tls_send() appends goes out. A session belongs to one thread, a context to
 * none: any thread may make sessions of it. */
#ifndef MOON_RT_TLS_H
#define MOON_RT_TLS_H

#include "shard/base/attr.h"
#include "shard/base/buf.h"
#include "shard/base/rc.h"

struct tls_context;
struct tls;

/* Paths of PEM files; NULL or "" is none. Read by tls_context_new() only. */
struct tls_files {
    const char *cert, *key, *key_pass; /* presented to peers that connect to this node */
    const char *client_cert, *client_key,
        *client_key_pass; /* presented when this node connects; the ones above by default */
    /* These hold the authorities that may sign the other side's certificate, and their revocation lists. One of both is needed. */
    const char *ca_file, *ca_dir;
    /* A dialer accepts a server that shows this very certificate, whatever its names, dates and issuer. */
    const char *known_cert;
    const char *ciphersuites; /* OpenSSL's names of TLS 1.3 suites; its own choice by default */
};
/* Between nodes: TLS 1.3 with certificates on both sides, no session is ever resumed. RC_INVALID: why_out names the
 * file, or the setting by its directive. Blocking. */
MUST_CHECK enum rc tls_context_new(const struct tls_files *files, struct tls_context **out,
                                   char *why_out, size_t why_bytes);
/* For those who come to a server: they choose more. */
enum tls_ask { TLS_ASK_NO, TLS_ASK_YES, TLS_ASK_OPTIONAL };
struct tls_clients {
    enum tls_ask ask;      /* whether clients are asked for a certificate */
    const char *protocols; /* "TLSv1.2 TLSv1.3", which is also the default */
    const char *ciphers;   /* the ciphers for TLS 1.2 and older */
    const char *dh_params; /* the path of a file; OpenSSL's choice by default */
    bool own_order;        /* The server's order of ciphers wins over the client's. */
    /* whether sessions resume, and how many are cached for how long; 0 is no limit */
    bool resume;
    uint32_t sessions_max, session_s;
};
/* This is the same for a context that serves clients. It needs files->ca_* only if clients are
 * asked for a certificate, and ignores files->client_*. */
MUST_CHECK enum rc tls_clients_new(const struct tls_files *files, const struct tls_clients *rules,
                                   struct tls_context **out, char *why_out, size_t why_bytes);
/* For connecting to a server of any make: a certificate is shown if files name one. Of the rules, `protocols` and
 * `ciphers` apply. Else as above. */
MUST_CHECK enum rc tls_dialer_new(const struct tls_files *files, const struct tls_clients *rules,
                                  struct tls_context **out, char *why_out, size_t why_bytes);
/* Until the certificate that a server shows expires; negative: it has. */
int64_t tls_seconds_left(const struct tls_context *c);
bool tls_is_valid_now(const struct tls_context *c);
/* Returns a number that changes when one of the files is written or replaced. It blocks. */
uint64_t tls_files_version(const struct tls_files *files, const char *dh_params);
/* Makes `c` what `fresh` is, and frees `fresh`. Other threads may be making sessions of `c`. */
void tls_context_replace(struct tls_context *c, struct tls_context *fresh);
/* Gets the same for the CAs that have signed it. Returns false if none of them is known. */
bool tls_ca_seconds_left(const struct tls_context *c, int64_t *out);
/* Sessions made of it live on. NULL is fine. */
void tls_context_free(struct tls_context *c);

/* Creates one side of one connection. Returns NULL if memory runs out. */
MUST_CHECK struct tls *tls_new(struct tls_context *c, bool server);
/* Before the handshake: the server's certificate must be made out to this host name or IP address. */
MUST_CHECK bool tls_expect_name(struct tls *t, const char *name);
void tls_free(struct tls *t); /* NULL is allowed. */

/* Takes bytes from the network, and passes the plaintext to `plain` piece by piece until that
 * returns false. A piece is valid only during the call. Afterwards tls_send() may have handshake
 * messages or a closing alert to send. Returns RC_CLOSED if the peer ended the session, and
 * RC_INVALID if the session failed. *why_out then has a readable cause, which is valid until the
 * next call of a tls_ function. */
MUST_CHECK enum rc tls_receive(struct tls *t, struct bytes in,
                               bool (*plain)(void *ctx, struct bytes text), void *ctx,
                               const char **why_out);
/* Appends what is to be sent: `text` sealed (only once tls_ready()), and all of the handshake that waits.
 * RC_INVALID as above. */
MUST_CHECK enum rc tls_send(struct tls *t, struct bytes text, struct buf *out,
                            const char **why_out);
/* The handshake is done, the other side's certificate is good, if it was asked for one. */
bool tls_ready(const struct tls *t);
/* Once it is ready: nothing more will be sent. tls_send() has the bytes that say so. */
void tls_end(struct tls *t);
/* Each name of these kinds that the other side's certificate is made out to; false ends it. */
enum tls_names { TLS_DNS = 1, TLS_URI = 2 };
void tls_each_name(const struct tls *t, uint32_t kinds, bool (*each)(void *ctx, struct bytes name),
                   void *ctx);
/* Returns true if a DNS name or URI of the other side's certificate matches one of these globs, which spaces separate. The known certificate matches any. */
bool tls_is_named(const struct tls *t, const char *patterns);
/* Appends the common name from the peer's certificate. Returns false unless it has exactly one. */
bool tls_common_name(const struct tls *t, struct buf *out);

#endif
