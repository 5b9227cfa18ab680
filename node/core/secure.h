/* node/core/secure.h: TLS for client connections (tls-port). This layer sits between the socket and
 * the plaintext that conn.c parses and writes, and runs on the connection's worker. */
#ifndef MOON_NODE_CORE_SECURE_H
#define MOON_NODE_CORE_SECURE_H

#include "node/core/conn.h"

/* A client must finish its handshake within this time and this many bytes. */
#define HANDSHAKE_MS_MAX 10000
/* Enough for the largest first message that OpenSSL accepts, plus a certificate chain. */
#define HANDSHAKE_BYTES_MAX (160u << 10)

/* Reloads the certificates if a TLS port is configured. Call it while the other workers are
 * paused, or before they start. On failure it logs the reason, keeps the old certificates and
 * returns false. */
bool secure_load(void);
/* Gets the time until the certificate expires. Returns false if there is none. */
bool secure_seconds_left(int64_t *out);
/* Like secure_seconds_left(), for the CA that signed the certificate. */
bool secure_ca_seconds_left(int64_t *out);
/* Returns the memory that TLS takes for c, or 0 if it has none. */
size_t secure_bytes(const struct conn *c);

/* ---- Functions that conn.c calls for connections with CONN_TLS */

void secure_open(struct conn *c); /* Starts the handshake. Closes c if memory runs out. */
void secure_adopt(struct conn *c, struct tls *tls);
void secure_hear(struct conn *c, struct bytes sealed);
/* Handles EOF on the socket. Returns true if earlier input still has to be decrypted;
 * conn__hear_end() is then called later. */
bool secure_hear_end(struct conn *c);
/* Encrypts and starts sending c->sending. */
void secure_send(struct conn *c);
/* Continues after a completed send. Returns true if the next piece is now being sent. */
bool secure_go_on(struct conn *c);
void secure_end_send(struct conn *c); /* Call it when c->sending is sent, or has failed. */
/* Prepares to close c, once all output is sent. Returns true if close_notify is being sent
 * first. */
bool secure_say_goodbye(struct conn *c);
/* Frees c's TLS state, once the kernel has finished with c's buffers. */
void secure_free(struct conn *c);

#endif
