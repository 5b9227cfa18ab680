/* node/core/certificates.h: the TLS contexts of the node's listeners. One thread watches their files and
 * reloads them when they change. Existing connections keep their negotiated TLS sessions. */
#ifndef MOON_NODE_CORE_CERTIFICATES_H
#define MOON_NODE_CORE_CERTIFICATES_H

#include "shard/rt/tls.h"

enum certificates_use {
    CERTIFICATES_CLIENTS,
    CERTIFICATES_ADMIN,
    CERTIFICATES_BUS,
    CERTIFICATES_USES
};

/* Reads the files that the settings name, and watches them from then on. It blocks. No setting may change meanwhile, so call it at
 * the start or with the config lock. If it returns false, `why_out` has the reason and nothing has changed. */
MUST_CHECK bool certificates_load(enum certificates_use use, char *why_out, size_t why_bytes);
/* Returns NULL before the first load, and afterwards the same context for the life of the process. Any thread may call it. */
struct tls_context *certificates_of(enum certificates_use use);
/* Stops the thread that watches the certificate files. The main thread calls it. */
void certificates_stop(void);

#endif
