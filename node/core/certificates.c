/* node/core/certificates.c: see certificates.h. The watcher polls, because Kubernetes and certbot renew a file by changing a symbolic
 * link somewhere on its path, which inotify on the file would miss. */
#include "node/core/certificates.h"

#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>

#include "node/operator/config/config.h"
#include "node/operator/config/tls.h"
#include "shard/base/clock.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/base/xxh3.h"

#define LOOK_MS 1000
#define SETTLE_MS 100 /* Files that change within this time are still being written. */

/* The TLS context of each kind of listener. A version is a hash of the TLS settings and of the
 * state of their files. */
static struct {
    struct tls_context *_Atomic context;
    _Atomic uint64_t version;
    /* The last version that the watcher could not load. It logs the reason only once per
     * version. */
    uint64_t refused_version;
} uses[CERTIFICATES_USES];
static const char *const use_names[] = {[CERTIFICATES_CLIENTS] = "client ports",
                                        [CERTIFICATES_ADMIN] = "admin port",
                                        [CERTIFICATES_BUS] = "cluster bus"};

static struct {
    pthread_t thread;
    sem_t stop;
    atomic_bool runs;
} watcher;

struct tls_context *certificates_of(enum certificates_use use)
{
    return uses[use].context;
}

static uint64_t version_of_settings(const struct tls_opts *t)
{
    return xxh3(bytes_view(t, sizeof *t));
}

static uint64_t version_of(const struct tls_opts *t)
{
    const struct tls_files files = tls_files_of(t);
    return version_of_settings(t) + tls_files_version(&files, t->dh_params);
}

static struct tls_context *read_context(enum certificates_use use, const struct tls_opts *t,
                                        char *why_out, size_t why_bytes)
{
    struct tls_context *made = NULL;
    const struct tls_files files = tls_files_of(t);
    const struct tls_clients admin = {
        .ask = TLS_ASK_NO, .protocols = t->protocols, .ciphers = t->ciphers};
    const struct tls_clients clients = {.ask = t->ask,
                                        .protocols = t->protocols,
                                        .ciphers = t->ciphers,
                                        .dh_params = t->dh_params,
                                        .own_order = t->own_order,
                                        .resume = t->resume,
                                        .sessions_max = t->sessions_max,
                                        .session_s = t->session_s};
    (void)snprintf(why_out, why_bytes, "out of memory");
    enum rc rc = use == CERTIFICATES_BUS
                     ? tls_context_new(&files, &made, why_out, why_bytes)
                     : tls_clients_new(&files, use == CERTIFICATES_ADMIN ? &admin : &clients, &made,
                                       why_out, why_bytes);
    return rc == RC_OK ? made : NULL;
}

/* Makes `made` the listener's current TLS context, and takes ownership of it. */
static void install(enum certificates_use use, struct tls_context *made, uint64_t version)
{
    if (uses[use].context == NULL)
        uses[use].context = made;
    else
        tls_context_replace(uses[use].context, made);
    uses[use].version = version;
}

/* ---- The watcher's thread */

/* Sleeps for `ms` milliseconds. Returns false if the node is stopping. */
static bool rest(uint64_t ms)
{
    uint64_t until_ns = clock_mono_ns(&clock_real) + ms * 1000000;
    const struct timespec until = {(time_t)(until_ns / 1000000000), (long)(until_ns % 1000000000)};
    return sem_clockwait(&watcher.stop, CLOCK_MONOTONIC, &until) != 0;
}

/* Reloads a listener's certificates. An expired or not yet valid certificate never replaces a valid
 * one. It is tried again at each poll, because it may become valid. */
static void reload(enum certificates_use use, const struct tls_opts *t, uint64_t version)
{
    char why[400];
    struct tls_context *made = read_context(use, t, why, sizeof why);
    if (made != NULL && !tls_is_valid_now(made) && tls_is_valid_now(uses[use].context)) {
        (void)snprintf(why, sizeof why, "the certificate %s has expired or is not valid yet",
                       t->cert);
        tls_context_free(made);
        made = NULL;
    }
    if (made == NULL) {
        if (uses[use].refused_version != version)
            log_warning("tls", "%s{listener}: certificates are not changed: %s{reason}",
                        use_names[use], why);
        uses[use].refused_version = version;
        return;
    }
    bool is_current = version_of(t) == version;
    config_lock();
    is_current = is_current && version_of_settings(t) == version_of_settings(&tls_opts) &&
                 uses[use].version != version;
    if (is_current) install(use, made, version);
    config_unlock();
    if (is_current)
        log_notice("tls", "%s{listener}: certificates were reloaded: new connections use them",
                   use_names[use]);
    else
        tls_context_free(made);
}

static bool is_stale(enum certificates_use use, uint64_t version)
{
    return uses[use].context != NULL && uses[use].version != version;
}

static void *watch(void *unused)
{
    while (rest(LOOK_MS)) {
        struct tls_opts t;
        bool any = false;
        config_lock();
        memcpy(&t, &tls_opts, sizeof t);
        config_unlock();
        uint64_t version = version_of(&t);
        for (enum certificates_use use = 0; use < CERTIFICATES_USES; use++)
            any |= is_stale(use, version);
        if (any && !rest(SETTLE_MS)) break;
        for (enum certificates_use use = 0; use < CERTIFICATES_USES; use++)
            if (is_stale(use, version) && version_of(&t) == version) reload(use, &t, version);
    }
    return unused;
}

/* ---- Other threads */

static void start_watcher(void)
{
    (void)sem_init(&watcher.stop, 0, 0);
    int error = thread_start("certificates", watch, NULL, &watcher.thread);
    watcher.runs = error == 0;
    if (error != 0)
        log_warning("tls",
                    "renewed certificates will need CONFIG SET: the thread that watches them did "
                    "not start: %s{error}",
                    strerror(error));
}

bool certificates_load(enum certificates_use use, char *why_out, size_t why_bytes)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    uint64_t version = version_of(&tls_opts);
    struct tls_context *made = read_context(use, &tls_opts, why_out, why_bytes);
    if (made == NULL) return false;
    install(use, made, version);
    (void)pthread_once(&once, start_watcher);
    return true;
}

void certificates_stop(void)
{
    if (!watcher.runs) return;
    (void)sem_post(&watcher.stop);
    (void)pthread_join(watcher.thread, NULL);
}
