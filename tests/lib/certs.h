/* tests/lib/certs.h: generates certificates for tests: a CA and certificates that it signs, as PEM
 * files. */
#ifndef MOON_TESTS_CERTS_H
#define MOON_TESTS_CERTS_H

#include <stdint.h>

#define CERTS_PATH_BYTES 128

struct certs {
    char dir[64]; /* certs_open() creates this folder, and certs_close() deletes it. */
    char ca[CERTS_PATH_BYTES];
    void *ca_cert, *ca_key;
    uint32_t made;
};
struct cert {
    char cert[CERTS_PATH_BYTES], key[CERTS_PATH_BYTES];
};
void certs_open(struct certs *c);
void certs_close(struct certs *c);
/* Issues a certificate for `names`, a subjectAltName such as "DNS:a,URI:b", or for no name if that
 * is NULL. It is valid for `seconds` from now, and has already expired if that is negative. If
 * `pass` is not NULL, it encrypts the key. */
struct cert certs_make(struct certs *c, const char *names, long seconds, const char *pass);

#endif
