/* node/secure.h: connections that speak TLS (tls-port): what lies between the bytes of the network and those that conn.c
 * parses and writes. Certificates are read at the start and by CONFIG SET; connections that are there keep theirs. */
#ifndef MOON_NODE_SECURE_H
#define MOON_NODE_SECURE_H

#include "node/conn.h"

/* A client has so long to show who it is, and may say so much before it has. */
#define HANDSHAKE_MS_MAX 10000
#define HANDSHAKE_BYTES_MAX                                                                        \
    (160u << 10) /* what OpenSSL takes for the first message, and a chain of certificates */

/* Reads the certificates anew, if there is a tls-port. While the other workers are paused, or before there are any.
 * False: why was logged, and the old ones stay. */
bool secure_load(void);
bool secure_seconds_left(int64_t *out); /* until the certificate expires; false: there is none */

/* ---- conn.c, for connections with CONN_TLS */

void secure_open(struct conn *c); /* closes it if there is no memory */
void secure_adopt(struct conn *c, struct tls *tls);
void secure_hear(struct conn *c, struct bytes sealed);
/* The network has no more. True: what came before is still to be opened, then c hears of its end. */
bool secure_hear_end(struct conn *c);
/* c->sending is to leave. */
void secure_send(struct conn *c);
/* A send is over. True: there was more, and it is under way. */
bool secure_go_on(struct conn *c);
/* All has left, and c is to be closed. True: that is being said first. */
bool secure_say_goodbye(struct conn *c);
void secure_free(struct conn *c); /* the kernel has nothing of it any more */

#endif
