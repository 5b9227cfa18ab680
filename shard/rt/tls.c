/* shard/rt/tls.c: OpenSSL between its caller's buffers. Links between nodes use no session tickets and
 * no resumption: they are few and long-lived, and this way no bytes of one connection are valid in
 * another. Clients connect often and may resume. Early data is never accepted, because an attacker
 * could replay it.
 *
 * SSL_get_error() also consults the thread's error queue. So the queue is cleared before each call
 * that it examines, since other sessions and callbacks may have left errors there. */
#include "shard/rt/tls.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <malloc.h>
#include <openssl/bio.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <pthread.h>
#include <stdio.h>
#include <sys/stat.h>

#include "shard/base/assert.h"
#include "shard/base/clock.h"
#include "shard/base/glob.h"
#include "shard/base/text_file.h"
#include "shard/base/xxh3.h"

#define PIECE_BYTES 16384       /* the most plaintext that a TLS record holds */
#define RECORD_FRAME_BYTES 128u /* more than a record adds to its plaintext */
#define PEM_BYTES_MAX (64u << 20)
#define CHAIN_DEPTH_MAX 100  /* as in OpenSSL */
#define LIST_EDGE "CRL-----" /* It ends the first and the last line of a revocation list. */
#define NOT_ALL_PEM                                                                                \
    "a part of it is neither a certificate nor a list in PEM, and may be a revocation list. "      \
    "Convert it with `openssl crl` or `openssl pkcs7 -print_certs`, and begin each line at the "   \
    "left margin"

struct tls_context {
    SSL_CTX *server, *client; /* `client` is NULL if the context only accepts connections. */
    X509 *known;              /* the certificate from tls_files.known_cert, or NULL */
    time_t ca_ends; /* when the first CA of the server's certificate expires; 0 if none is known */
};
/* Guards the fields of all contexts against tls_context_replace(). */
static pthread_rwlock_t replacing = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;

struct tls {
    SSL *ssl;
    X509 *known;
    struct bytes in;   /* What OpenSSL has not yet read of the bytes given to tls_receive(). */
    struct buf *out;   /* Where it writes: the buffer given to tls_send(), or else `unsent`. */
    struct buf unsent; /* Messages that it wrote between two calls of tls_send(). */
    bool lacks_memory;
    int64_t bytes; /* What OpenSSL has allocated for it. */
    char why[160];
};

/* ---- Measuring the memory of OpenSSL */

static _Thread_local int64_t allocated; /* By this thread, less what it has freed. */

static void *counted_realloc(void *p, size_t bytes, const char *file, int line)
{
    (void)file, (void)line;
    int64_t before = (int64_t)malloc_usable_size(p);
    void *moved = bytes > 0 ? realloc(p, bytes) : NULL; /* lint: allow banned-calls, OpenSSL's */
    if (bytes == 0) free(p);                            /* lint: allow banned-calls, OpenSSL's */
    if (moved != NULL || bytes == 0) allocated += (int64_t)malloc_usable_size(moved) - before;
    return moved;
}

static void *counted_malloc(size_t bytes, const char *file, int line)
{
    return counted_realloc(NULL, bytes, file, line);
}

static void counted_free(void *p, const char *file, int line)
{
    if (p != NULL) (void)counted_realloc(p, 0, file, line);
}

/* OpenSSL accepts these only before its first allocation. */
__attribute__((constructor)) static void count_allocations(void)
{
    (void)CRYPTO_set_mem_functions(counted_malloc, counted_realloc, counted_free);
}

/* ---- Contexts */

static const char *last_error(void)
{
    const char *own = NULL;
    unsigned long e = ERR_peek_last_error_data(&own, NULL);
    if (ERR_GET_LIB(e) == ERR_LIB_USER) return own;
    const char *text = e != 0 ? ERR_reason_error_string(e) : NULL;
    return text != NULL ? text : "unknown error of OpenSSL";
}

static bool is_set(const char *text)
{
    return text != NULL && text[0] != '\0';
}

static enum rc fail_file(const char *what, const char *path, char *why_out, size_t why_bytes)
{
    (void)snprintf(why_out, why_bytes, "%s %s: %s", what, path, last_error());
    return RC_INVALID;
}

/* Supplies the key's password. Without this callback, OpenSSL would prompt on the terminal. */
static int give_pass(char *into, int size, int writing, void *pass)
{
    (void)writing;
    const char *text = pass != NULL ? pass : "";
    size_t len = strlen(text);
    if (size < 0 || len > (size_t)size) return 0;
    memcpy(into, text, len);
    return (int)len;
}

/* Loads the contents of a PEM file into the context. On failure, OpenSSL's error queue has the
 * cause. */
typedef bool pem_user(SSL_CTX *ctx, BIO *pem, const char *pass);

/* Reads a PEM file and passes it to `use`. OpenSSL's own file readers do not accept UTF-16, which
 * PowerShell's `>` writes. */
static enum rc load_pem(SSL_CTX *ctx, pem_user *use, const char *what, const char *path,
                        const char *pass, char *why_out, size_t why_bytes)
{
    struct buf text = {.tag = MEM_BASE};
    if (!text_file_read(path != NULL ? path : "", PEM_BYTES_MAX, &text)) {
        (void)snprintf(why_out, why_bytes, "%s %s: %s", what, path != NULL ? path : "",
                       strerror(errno));
        return RC_INVALID;
    }
    ERR_clear_error();
    BIO *pem = BIO_new_mem_buf(text.data, (int)text.len);
    bool ok = pem != NULL && use(ctx, pem, pass);
    bool is_der =
        text.len > 1 && text.data[0] == 0x30 && text.data[1] >= 0x80; /* A long SEQUENCE. */
    BIO_free(pem);
    text_file_free(&text);
    if (!ok && is_der)
        ERR_raise_data(ERR_LIB_USER, 1,
                       "it is DER or PFX, and must be PEM: convert it with `openssl x509 -inform "
                       "der`, `openssl pkey -inform der` or `openssl pkcs12 -nodes`");
    return ok ? RC_OK : fail_file(what, path, why_out, why_bytes);
}

/* OpenSSL decodes a certificate's extensions when it first needs them. This makes it do so before
 * threads share the certificate. An invalid extension is reported later, by the handshake. */
static void decode_extensions(X509 *cert)
{
    if (cert == NULL) return;
    (void)ERR_set_mark();
    (void)X509_check_purpose(cert, -1, 0);
    (void)ERR_pop_to_mark();
}

static bool use_chain(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    (void)pass;
    X509 *cert = PEM_read_bio_X509_AUX(pem, NULL, give_pass, NULL);
    decode_extensions(cert);
    bool ok = cert != NULL && SSL_CTX_use_certificate(ctx, cert) == 1;
    X509_free(cert);
    while (ok && (cert = PEM_read_bio_X509(pem, NULL, give_pass, NULL)) != NULL) {
        decode_extensions(cert);
        ok = SSL_CTX_add1_chain_cert(ctx, cert) == 1;
        X509_free(cert);
    }
    if (!ok || ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE) return false;
    ERR_clear_error(); /* The queued error only marks the end of the file. */
    return true;
}

static bool use_key(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    void *pass_copy = NULL;
    /* Dropping const is safe: OpenSSL only reads the password. */
    memcpy(&pass_copy, &pass, sizeof pass);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(pem, NULL, give_pass, pass_copy);
    bool ok = key != NULL && SSL_CTX_use_PrivateKey(ctx, key) == 1;
    EVP_PKEY_free(key);
    return ok;
}

/* An SSL_CTX keeps its revocation lists at this index of its ex_data, and not in its store. OpenSSL
 * would apply only one list of each CA, and no delta or indirect list. */
static int lists_index;

static void free_lists(void *ctx, void *lists, CRYPTO_EX_DATA *data, int index, long number,
                       void *arg)
{
    (void)ctx, (void)data, (void)index, (void)number, (void)arg;
    sk_X509_CRL_pop_free(lists, X509_CRL_free);
}

static void choose_lists_index(void)
{
    lists_index = SSL_CTX_get_ex_new_index(0, NULL, NULL, NULL, free_lists);
}

static STACK_OF(X509_CRL) * lists_of(const SSL_CTX *ctx)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, choose_lists_index);
    return SSL_CTX_get_ex_data(ctx, lists_index);
}

static bool keep_list(SSL_CTX *ctx, X509_CRL *list)
{
    if (lists_of(ctx) == NULL && SSL_CTX_set_ex_data(ctx, lists_index, sk_X509_CRL_new_null()) != 1)
        return false;
    STACK_OF(X509_CRL) *lists = lists_of(ctx);
    for (int i = 0; i < sk_X509_CRL_num(lists); i++)
        if (X509_CRL_match(sk_X509_CRL_value(lists, i), list) == 0) return true;
    /* The first lookup would sort the entries, when threads already share them. */
    sk_X509_REVOKED_sort(X509_CRL_get_REVOKED(list));
    return lists != NULL && sk_X509_CRL_push(lists, list) > 0 && X509_CRL_up_ref(list) == 1;
}

/* The lists come from the same files as the CAs, so they are trusted like them, whatever their
 * dates: a list that was not renewed in time must neither lock all peers out nor let revoked ones
 * in. */
static bool is_revoked(const SSL_CTX *ctx, X509 *cert)
{
    STACK_OF(X509_CRL) *lists = lists_of(ctx);
    X509_REVOKED *entry;
    for (int i = 0; i < sk_X509_CRL_num(lists); i++)
        if (X509_CRL_get0_by_cert(sk_X509_CRL_value(lists, i), &entry, cert) == 1) return true;
    return false;
}

static int count_in(struct bytes text, const char *word)
{
    int count = 0;
    for (size_t i = 0, len = strlen(word); i + len <= text.len; i++)
        count += text.data[i] == (uint8_t)word[0] && memcmp(text.data + i, word, len) == 0;
    return count;
}

static struct bytes text_of(BIO *pem)
{
    char *start = NULL;
    long len = BIO_get_mem_data(pem, &start);
    return bytes_view(start, (size_t)len);
}

/* OpenSSL skips whatever is not a certificate or a list in PEM. Returns false if that may have been
 * a revocation list: bytes of DER or UTF-16, a bundle, or more lists than the `lists` that it has
 * read. */
static bool has_read_all_lists(struct bytes text, int lists)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < '\t') return false;
    return count_in(text, LIST_EDGE) <= 2 * lists && count_in(text, "PKCS7-----") == 0 &&
           count_in(text, "CMS-----") == 0;
}

/* Keeps the file's revocation lists, and adds its certificates to `store` unless that is NULL. */
static bool read_authorities(SSL_CTX *ctx, BIO *pem, X509_STORE *store)
{
    struct bytes text = text_of(pem);
    STACK_OF(X509_INFO) *all = PEM_X509_INFO_read_bio(pem, NULL, give_pass, NULL);
    if (all == NULL) return false;
    bool ok = true, any = false;
    int lists = 0;
    for (int i = 0; ok && i < sk_X509_INFO_num(all); i++) {
        const X509_INFO *one = sk_X509_INFO_value(all, i);
        decode_extensions(one->x509);
        any |= one->x509 != NULL || one->crl != NULL;
        lists += one->crl != NULL;
        ok = (one->x509 == NULL || store == NULL || X509_STORE_add_cert(store, one->x509) == 1) &&
             (one->crl == NULL || keep_list(ctx, one->crl));
    }
    sk_X509_INFO_pop_free(all, X509_INFO_free);
    if (ok && any && !has_read_all_lists(text, lists)) {
        ERR_raise_data(ERR_LIB_USER, ERR_R_UNSUPPORTED, "%s", NOT_ALL_PEM);
        return false;
    }
    if (!any) ERR_raise(ERR_LIB_X509, X509_R_NO_CERTIFICATE_OR_CRL_FOUND);
    return ok && any;
}

static bool use_authorities(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    (void)pass;
    return read_authorities(ctx, pem, SSL_CTX_get_cert_store(ctx));
}

static bool use_lists(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    (void)pass;
    return read_authorities(ctx, pem, NULL);
}

static bool use_lists_if_any(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    return count_in(text_of(pem), LIST_EDGE) == 0 || use_lists(ctx, pem, pass);
}

static enum rc load_pair(SSL_CTX *ctx, const char *cert, const char *key, const char *pass,
                         char *why_out, size_t why_bytes)
{
    enum rc rc = load_pem(ctx, use_chain, "certificate", cert, NULL, why_out, why_bytes);
    if (rc == RC_OK) rc = load_pem(ctx, use_key, "key", key, pass, why_out, why_bytes);
    if (rc == RC_OK && SSL_CTX_check_private_key(ctx) != 1)
        rc = fail_file("certificate does not fit key", key, why_out, why_bytes);
    return rc;
}

/* True for the files of a CA directory that may hold revocation lists. */
static bool is_authority_file(const char *name)
{
    static const char *const endings[] = {".crl", ".pem", ".crt", ".cer", ".der"};
    const char *ending = strrchr(name, '.');
    for (size_t i = 0; ending != NULL && i < COUNT_OF(endings); i++)
        if (bytes_is(bytes_of(ending), endings[i])) return true;
    return strspn(name, "0123456789abcdef") == 8 && name[8] == '.';
}

/* Reads the lists in one file of a CA directory, in DER or PEM. A file that is named as a list,
 * NAME.crl or HASH.rN, must be one. Any other may be empty or unreadable, as somebody's key is. */
static enum rc load_lists(SSL_CTX *ctx, const char *path, char *why_out, size_t why_bytes)
{
    const char *ending = strrchr(path, '.');
    bool is_list = bytes_is(bytes_of(ending), ".crl") ||
                   (ending[1] == 'r' && ending[2] >= '0' && ending[2] <= '9');
    struct stat st;
    if (stat(path, &st) != 0 || !S_ISREG(st.st_mode) || (st.st_size == 0 && !is_list)) return RC_OK;
    BIO *file = BIO_new_file(path, "rb");
    if (file == NULL && !is_list) return RC_OK;
    X509_CRL *der = file != NULL ? d2i_X509_CRL_bio(file, NULL) : NULL;
    BIO_free(file);
    if (der == NULL)
        return load_pem(ctx, is_list ? use_lists : use_lists_if_any, "revocation list", path, NULL,
                        why_out, why_bytes);
    bool is_kept = keep_list(ctx, der);
    X509_CRL_free(der);
    return is_kept ? RC_OK : fail_file("revocation list", path, why_out, why_bytes);
}

/* Reads the revocation lists of a CA directory, also those that `openssl rehash` skips. This also
 * checks that the directory is readable. OpenSSL would open it only when a peer connects, and would
 * then report just "unknown CA". */
static enum rc load_dir_lists(SSL_CTX *ctx, const char *dir, char *why_out, size_t why_bytes)
{
    DIR *d = opendir(dir);
    if (d == NULL) {
        (void)snprintf(why_out, why_bytes, "tls-ca-cert-dir %s: %s", dir, strerror(errno));
        return RC_INVALID;
    }
    enum rc rc = RC_OK;
    for (const struct dirent *e; rc == RC_OK && (e = readdir(d)) != NULL;) {
        char path[PATH_MAX];
        (void)snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        if (is_authority_file(e->d_name)) rc = load_lists(ctx, path, why_out, why_bytes);
    }
    (void)closedir(d);
    ERR_clear_error();
    return rc;
}

static enum rc load_authorities(SSL_CTX *ctx, const struct tls_files *f, char *why_out,
                                size_t why_bytes)
{
    const char *file = is_set(f->ca_file) ? f->ca_file : NULL;
    const char *dir = is_set(f->ca_dir) ? f->ca_dir : NULL;
    if (file != NULL || dir == NULL) {
        enum rc rc =
            load_pem(ctx, use_authorities, "CA certificates", file, NULL, why_out, why_bytes);
        if (rc != RC_OK || dir == NULL) return rc;
    }
    if (SSL_CTX_load_verify_dir(ctx, dir) != 1)
        return fail_file("CA certificates", dir, why_out, why_bytes);
    return load_dir_lists(ctx, dir, why_out, why_bytes);
}

static bool shows_known(const struct tls *t, const X509 *shown)
{
    return t->known != NULL && shown != NULL && X509_cmp(shown, t->known) == 0;
}

/* OpenSSL calls this for each fault of a chain, and for each certificate that it has accepted. */
static int on_verify(int ok, X509_STORE_CTX *chain)
{
    const SSL *ssl = X509_STORE_CTX_get_ex_data(chain, SSL_get_ex_data_X509_STORE_CTX_idx());
    if (ssl == NULL) return ok;
    if (shows_known(SSL_get_app_data(ssl), X509_STORE_CTX_get0_cert(chain))) {
        X509_STORE_CTX_set_error(chain, X509_V_OK);
        return 1;
    }
    if (!ok || !is_revoked(SSL_get_SSL_CTX(ssl), X509_STORE_CTX_get_current_cert(chain))) return ok;
    X509_STORE_CTX_set_error(chain, X509_V_ERR_CERT_REVOKED);
    return 0;
}

/* ---- When the CAs of a context's own certificate expire */

static time_t end_of(const X509 *certificate)
{
    struct tm end = {0};
    (void)ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &end);
    return timegm(&end);
}

static void note_end(struct tls_context *c, const X509 *ca)
{
    if (c->ca_ends == 0 || end_of(ca) < c->ca_ends) c->ca_ends = end_of(ca);
}

/* Notes the issuer of `cert` and up to `depth` CAs above it. If the store holds both the old and the
 * new certificate of a CA, the later expiry counts. */
static void note_issuers(struct tls_context *c, X509_STORE_CTX *store, const X509 *cert, int depth)
{
    STACK_OF(X509) *cas = X509_STORE_CTX_get1_certs(store, X509_get_issuer_name(cert));
    X509 *last = NULL;
    for (int i = 0; i < sk_X509_num(cas); i++)
        if (last == NULL || end_of(sk_X509_value(cas, i)) > end_of(last))
            last = sk_X509_value(cas, i);
    if (last != NULL) note_end(c, last);
    if (last != NULL && depth > 0 && X509_self_signed(last, 0) != 1)
        note_issuers(c, store, last, depth - 1);
    sk_X509_pop_free(cas, X509_free);
}

/* Sets c->ca_ends. The CAs are read apart, because a listener that asks for no certificates has not
 * loaded them, and works without them. */
static void note_authorities(struct tls_context *c, const struct tls_files *files)
{
    char why[1];
    STACK_OF(X509) *chain = NULL;
    const X509 *top = SSL_CTX_get0_certificate(c->server);
    (void)SSL_CTX_get0_chain_certs(c->server, &chain);
    for (int i = 0; i < sk_X509_num(chain); i++)
        note_end(c, top = sk_X509_value(chain, i));
    SSL_CTX *apart = SSL_CTX_new(TLS_server_method());
    X509_STORE_CTX *store = X509_STORE_CTX_new();
    if (apart != NULL && store != NULL &&
        load_authorities(apart, files, why, sizeof why) == RC_OK &&
        X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(apart), NULL, NULL) == 1)
        note_issuers(c, store, top, CHAIN_DEPTH_MAX);
    X509_STORE_CTX_free(store);
    SSL_CTX_free(apart);
    ERR_clear_error();
}

/* ---- Contexts for links between nodes */

/* Applies the settings that hold for nodes and clients alike. */
static enum rc set_common(SSL_CTX *ctx, const struct tls_files *f, char *why_out, size_t why_bytes)
{
    (void)SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_AUTO_RETRY);
    (void)SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
    if (is_set(f->ciphersuites) && SSL_CTX_set_ciphersuites(ctx, f->ciphersuites) != 1)
        return fail_file("tls-ciphersuites", f->ciphersuites, why_out, why_bytes);
    return RC_OK;
}

static void forbid_resumption(SSL_CTX *ctx)
{
    (void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    (void)SSL_CTX_set_num_tickets(ctx, 0);
    (void)SSL_CTX_set_options(ctx, SSL_OP_NO_TICKET);
}

static enum rc set_rules(SSL_CTX *ctx, const struct tls_files *f, char *why_out, size_t why_bytes)
{
    (void)SSL_CTX_set_min_proto_version(ctx, TLS1_3_VERSION);
    SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, on_verify);
    forbid_resumption(ctx);
    enum rc rc = set_common(ctx, f, why_out, why_bytes);
    return rc == RC_OK ? load_authorities(ctx, f, why_out, why_bytes) : rc;
}

enum rc tls_context_new(const struct tls_files *files, struct tls_context **out, char *why_out,
                        size_t why_bytes)
{
    if (!is_set(files->cert) || !is_set(files->key) ||
        (!is_set(files->ca_file) && !is_set(files->ca_dir))) {
        (void)snprintf(
            why_out, why_bytes,
            "TLS needs tls-cert-file, tls-key-file and tls-ca-cert-file or tls-ca-cert-dir");
        return RC_INVALID;
    }
    ERR_clear_error();
    struct tls_context *c = mem_zalloc(MEM_RT, sizeof *c);
    bool own = is_set(files->client_cert) && is_set(files->client_key);
    enum rc rc = RC_NOMEM;
    c->server = SSL_CTX_new(TLS_server_method());
    c->client = SSL_CTX_new(TLS_client_method());
    if (c->server == NULL || c->client == NULL) goto out_free;
    rc = set_rules(c->server, files, why_out, why_bytes);
    if (rc == RC_OK) rc = set_rules(c->client, files, why_out, why_bytes);
    if (rc == RC_OK)
        rc = load_pair(c->server, files->cert, files->key, files->key_pass, why_out, why_bytes);
    if (rc == RC_OK)
        rc = load_pair(c->client, own ? files->client_cert : files->cert,
                       own ? files->client_key : files->key,
                       own ? files->client_key_pass : files->key_pass, why_out, why_bytes);
    if (rc != RC_OK) goto out_free;
    note_authorities(c, files);
    *out = c;
    return RC_OK;
out_free:
    tls_context_free(c);
    return rc;
}

/* ---- Contexts for clients */

static const struct {
    const char *name;
    int version;
    uint64_t no;
} protocols[] = {{"TLSv1", TLS1_VERSION, SSL_OP_NO_TLSv1},
                 {"TLSv1.1", TLS1_1_VERSION, SSL_OP_NO_TLSv1_1},
                 {"TLSv1.2", TLS1_2_VERSION, SSL_OP_NO_TLSv1_2},
                 {"TLSv1.3", TLS1_3_VERSION, SSL_OP_NO_TLSv1_3}};

/* Parses a space-separated list of TLS protocol names, ignoring case, into a bit mask. Returns 0 if
 * a name is unknown or the list is empty. */
static uint32_t read_protocols(const char *text)
{
    uint32_t wanted = 0;
    while (*(text += strspn(text, " ")) != '\0') {
        struct bytes word = bytes_view(text, strcspn(text, " "));
        size_t i = 0;
        while (i < COUNT_OF(protocols) && !bytes_is(word, protocols[i].name))
            i++;
        if (i == COUNT_OF(protocols)) return 0;
        wanted |= 1u << i;
        text += word.len;
    }
    return wanted;
}

static enum rc set_protocols(SSL_CTX *ctx, const char *text, char *why_out, size_t why_bytes)
{
    uint32_t wanted = read_protocols(is_set(text) ? text : "TLSv1.2 TLSv1.3");
    if (wanted == 0) {
        (void)snprintf(why_out, why_bytes,
                       "tls-protocols %s: words are TLSv1, TLSv1.1, TLSv1.2 and TLSv1.3", text);
        return RC_INVALID;
    }
    (void)SSL_CTX_set_min_proto_version(ctx, protocols[__builtin_ctz(wanted)].version);
    for (size_t i = 0; i < COUNT_OF(protocols); i++)
        if (!(wanted >> i & 1)) (void)SSL_CTX_set_options(ctx, protocols[i].no);
    return RC_OK;
}

static bool use_dh_params(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    (void)pass;
    EVP_PKEY *params = PEM_read_bio_Parameters(pem, NULL);
    if (params != NULL && SSL_CTX_set0_tmp_dh_pkey(ctx, params) == 1) return true;
    EVP_PKEY_free(params);
    return false;
}

static enum rc load_dh_params(SSL_CTX *ctx, const char *path, char *why_out, size_t why_bytes)
{
    return load_pem(ctx, use_dh_params, "tls-dh-params-file", path, NULL, why_out, why_bytes);
}

static void set_sessions(SSL_CTX *ctx, const struct tls_clients *rules)
{
    if (!rules->resume) {
        forbid_resumption(ctx);
        return;
    }
    (void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_SERVER);
    (void)SSL_CTX_sess_set_cache_size(ctx, (long)rules->sessions_max);
    (void)SSL_CTX_set_timeout(ctx, (long)rules->session_s);
    /* Without a session id context, clients that presented a certificate could not resume their
     * sessions. */
    (void)SSL_CTX_set_session_id_context(ctx, (const unsigned char *)"moon", 4);
}

static enum rc set_client_rules(SSL_CTX *ctx, const struct tls_files *files,
                                const struct tls_clients *rules, char *why_out, size_t why_bytes)
{
    static const int verify[] = {[TLS_ASK_NO] = SSL_VERIFY_NONE,
                                 [TLS_ASK_OPTIONAL] = SSL_VERIFY_PEER,
                                 [TLS_ASK_YES] = SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT};
    enum rc rc = set_common(ctx, files, why_out, why_bytes);
    if (rc == RC_OK) rc = set_protocols(ctx, rules->protocols, why_out, why_bytes);
    if (rc == RC_OK && rules->ask != TLS_ASK_NO)
        rc = load_authorities(ctx, files, why_out, why_bytes);
    if (rc == RC_OK && is_set(rules->ciphers) && SSL_CTX_set_cipher_list(ctx, rules->ciphers) != 1)
        rc = fail_file("tls-ciphers", rules->ciphers, why_out, why_bytes);
    (void)SSL_CTX_set_dh_auto(ctx, 1);
    if (rc == RC_OK && is_set(rules->dh_params))
        rc = load_dh_params(ctx, rules->dh_params, why_out, why_bytes);
    SSL_CTX_set_verify(ctx, verify[rules->ask], on_verify);
    if (rules->own_order) (void)SSL_CTX_set_options(ctx, SSL_OP_CIPHER_SERVER_PREFERENCE);
    set_sessions(ctx, rules);
    return rc;
}

enum rc tls_clients_new(const struct tls_files *files, const struct tls_clients *rules,
                        struct tls_context **out, char *why_out, size_t why_bytes)
{
    bool authorities = is_set(files->ca_file) || is_set(files->ca_dir);
    if (!is_set(files->cert) || !is_set(files->key) || (rules->ask != TLS_ASK_NO && !authorities)) {
        (void)snprintf(why_out, why_bytes,
                       "TLS needs tls-cert-file and tls-key-file, and, unless tls-auth-clients is "
                       "no, tls-ca-cert-file or tls-ca-cert-dir");
        return RC_INVALID;
    }
    ERR_clear_error();
    struct tls_context *c = mem_zalloc(MEM_RT, sizeof *c);
    enum rc rc = RC_NOMEM;
    c->server = SSL_CTX_new(TLS_server_method());
    if (c->server != NULL) rc = set_client_rules(c->server, files, rules, why_out, why_bytes);
    if (rc == RC_OK)
        rc = load_pair(c->server, files->cert, files->key, files->key_pass, why_out, why_bytes);
    if (rc != RC_OK) {
        tls_context_free(c);
        return rc;
    }
    note_authorities(c, files);
    *out = c;
    return RC_OK;
}

static bool use_known(SSL_CTX *ctx, BIO *pem, const char *pass)
{
    (void)pass;
    struct tls_context *c = SSL_CTX_get_app_data(ctx);
    c->known = PEM_read_bio_X509_AUX(pem, NULL, give_pass, NULL);
    return c->known != NULL;
}

enum rc tls_dialer_new(const struct tls_files *f, const struct tls_clients *rules,
                       struct tls_context **out, char *why_out, size_t why_bytes)
{
    if (!is_set(f->ca_file) && !is_set(f->ca_dir)) {
        (void)snprintf(why_out, why_bytes, "TLS needs tls-ca-cert-file or tls-ca-cert-dir");
        return RC_INVALID;
    }
    ERR_clear_error();
    struct tls_context *c = mem_zalloc(MEM_RT, sizeof *c);
    c->client = SSL_CTX_new(TLS_client_method());
    enum rc rc = c->client == NULL ? RC_NOMEM : set_rules(c->client, f, why_out, why_bytes);
    if (rc == RC_OK && is_set(f->client_cert) && is_set(f->client_key))
        rc = load_pair(c->client, f->client_cert, f->client_key, f->client_key_pass, why_out,
                       why_bytes);
    else if (rc == RC_OK && is_set(f->cert) && is_set(f->key))
        rc = load_pair(c->client, f->cert, f->key, f->key_pass, why_out, why_bytes);
    if (rc == RC_OK && is_set(f->known_cert)) {
        (void)SSL_CTX_set_app_data(c->client, c);
        rc = load_pem(c->client, use_known, "certificate", f->known_cert, NULL, why_out, why_bytes);
    }
    if (rc == RC_OK) rc = set_protocols(c->client, rules->protocols, why_out, why_bytes);
    if (rc == RC_OK && is_set(rules->ciphers) &&
        SSL_CTX_set_cipher_list(c->client, rules->ciphers) != 1)
        rc = fail_file("tls-ciphers", rules->ciphers, why_out, why_bytes);
    if (rc != RC_OK) {
        tls_context_free(c);
        return rc;
    }
    *out = c;
    return RC_OK;
}

/* ---- Certificate lifetimes and renewal. */

static int64_t seconds_until(const struct tls_context *c, const ASN1_TIME *(*moment)(const X509 *))
{
    int days = 0, seconds = 0;
    (void)pthread_rwlock_rdlock(&replacing);
    (void)ASN1_TIME_diff(&days, &seconds, NULL, moment(SSL_CTX_get0_certificate(c->server)));
    (void)pthread_rwlock_unlock(&replacing);
    return (int64_t)days * 86400 + seconds;
}

int64_t tls_seconds_left(const struct tls_context *c)
{
    return seconds_until(c, X509_get0_notAfter);
}

bool tls_is_valid_now(const struct tls_context *c)
{
    return seconds_until(c, X509_get0_notBefore) <= 0 && tls_seconds_left(c) > 0;
}

static uint64_t version_of_file(int dir, const char *path)
{
    struct stat st;
    if (!is_set(path) || fstatat(dir, path, &st, 0) != 0) return 0;
    const int64_t facts[] = {(int64_t)st.st_ino, st.st_size,        st.st_mtim.tv_sec,
                             st.st_mtim.tv_nsec, st.st_ctim.tv_sec, st.st_ctim.tv_nsec};
    return xxh3(bytes_view(facts, sizeof facts));
}

uint64_t tls_files_version(const struct tls_files *f, const char *dh_params)
{
    const char *const paths[] = {f->cert,       f->key,     f->client_cert,
                                 f->client_key, f->ca_file, dh_params};
    uint64_t version = 0;
    for (size_t i = 0; i < COUNT_OF(paths); i++)
        version = version * 31 + version_of_file(AT_FDCWD, paths[i]);
    DIR *d = is_set(f->ca_dir) ? opendir(f->ca_dir) : NULL;
    if (d == NULL) return version;
    for (const struct dirent *e; (e = readdir(d)) != NULL;)
        if (is_authority_file(e->d_name)) version += version_of_file(dirfd(d), e->d_name);
    (void)closedir(d);
    return version;
}

void tls_context_replace(struct tls_context *c, struct tls_context *fresh)
{
    (void)pthread_rwlock_wrlock(&replacing);
    struct tls_context old = *c;
    *c = *fresh;
    (void)pthread_rwlock_unlock(&replacing);
    *fresh = old;
    tls_context_free(fresh);
}

bool tls_ca_seconds_left(const struct tls_context *c, int64_t *out)
{
    (void)pthread_rwlock_rdlock(&replacing);
    time_t ends = c->ca_ends;
    (void)pthread_rwlock_unlock(&replacing);
    *out = ends - clock_wall_us(&clock_real) / 1000000;
    return ends != 0;
}

void tls_context_free(struct tls_context *c)
{
    if (c == NULL) return;
    SSL_CTX_free(c->server); /* Each session holds its own reference. */
    SSL_CTX_free(c->client);
    X509_free(c->known);
    mem_free(MEM_RT, c, sizeof *c);
}

/* ---- A session's BIO. Memory BIOs would cost each byte a copy, and would wipe it afterwards. */

static int bio_read(BIO *bio, char *to, size_t most, size_t *len_out)
{
    struct tls *t = BIO_get_data(bio);
    BIO_clear_retry_flags(bio);
    *len_out = most < t->in.len ? most : t->in.len;
    if (*len_out == 0) {
        BIO_set_retry_read(bio);
        return 0;
    }
    memcpy(to, t->in.data, *len_out);
    t->in = bytes_view(t->in.data + *len_out, t->in.len - *len_out);
    return 1;
}

static int bio_write(BIO *bio, const char *from, size_t len, size_t *len_out)
{
    struct tls *t = BIO_get_data(bio);
    BIO_clear_retry_flags(bio);
    t->lacks_memory |= !buf_try_room(t->out, len);
    if (t->lacks_memory) return 0;
    buf_add(t->out, from, len);
    *len_out = len;
    return 1;
}

static long bio_control(BIO *bio, int command, long number, void *pointer)
{
    (void)bio, (void)number, (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

static BIO_METHOD *bio_method;

static void make_bio_method(void)
{
    bio_method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "moon");
    if (bio_method == NULL) return;
    (void)BIO_meth_set_read_ex(bio_method, bio_read);
    (void)BIO_meth_set_write_ex(bio_method, bio_write);
    (void)BIO_meth_set_ctrl(bio_method, bio_control);
}

static BIO *bio_new(struct tls *t)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, make_bio_method);
    BIO *bio = bio_method != NULL ? BIO_new(bio_method) : NULL;
    if (bio == NULL) return NULL;
    BIO_set_data(bio, t);
    BIO_set_init(bio, 1);
    return bio;
}

/* ---- Sessions */

struct tls *tls_new(struct tls_context *c, bool server)
{
    struct tls *t = mem_try_zalloc(MEM_RT, sizeof *t);
    if (t == NULL) return NULL;
    int64_t before = allocated;
    (void)pthread_rwlock_rdlock(&replacing);
    t->ssl = SSL_new(server ? c->server : c->client);
    if (t->ssl != NULL && c->known != NULL && X509_up_ref(c->known) == 1) t->known = c->known;
    (void)pthread_rwlock_unlock(&replacing);
    buf_init(&t->unsent, MEM_RT);
    t->out = &t->unsent;
    BIO *bio = t->ssl != NULL ? bio_new(t) : NULL;
    if (bio == NULL) {
        tls_free(t);
        return NULL;
    }
    SSL_set_bio(t->ssl, bio, bio);
    (void)SSL_set_app_data(t->ssl, t);
    if (server)
        SSL_set_accept_state(t->ssl);
    else
        SSL_set_connect_state(t->ssl);
    t->bytes = allocated - before;
    return t;
}

bool tls_expect_name(struct tls *t, const char *name)
{
    char copy[256]; /* Copy the name, because OpenSSL's macro casts const away. */
    (void)snprintf(copy, sizeof copy, "%s", name);
    if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(t->ssl), name) == 1) return true;
    return SSL_set1_host(t->ssl, name) == 1 && SSL_set_tlsext_host_name(t->ssl, copy) == 1;
}

void tls_free(struct tls *t)
{
    if (t == NULL) return;
    SSL_free(t->ssl);
    X509_free(t->known);
    buf_free(&t->unsent);
    mem_free(MEM_RT, t, sizeof *t);
}

size_t tls_bytes(const struct tls *t)
{
    return t != NULL ? sizeof *t + t->unsent.cap + (size_t)(t->bytes > 0 ? t->bytes : 0) : 0;
}

bool tls_ready(const struct tls *t)
{
    return SSL_is_init_finished(t->ssl) == 1;
}

/* Describes in words the error that SSL_get_error() reported. */
static enum rc session_over(struct tls *t, int error, const char **why_out)
{
    if (error == SSL_ERROR_ZERO_RETURN) return RC_CLOSED;
    if (t->lacks_memory) return RC_NOMEM;
    long verdict = SSL_get_verify_result(t->ssl);
    if (verdict != X509_V_OK && !tls_ready(t))
        (void)snprintf(t->why, sizeof t->why, "certificate refused: %s",
                       X509_verify_cert_error_string(verdict));
    else
        (void)snprintf(t->why, sizeof t->why, "%s", last_error());
    *why_out = t->why;
    return RC_INVALID;
}

static bool only_waits(int error)
{
    return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE;
}

/* Clearing an empty queue would make dozens of calls for each record. */
static void clear_errors(void)
{
    if (ERR_peek_error() != 0) ERR_clear_error();
}

static enum rc shake(struct tls *t, const char **why_out)
{
    if (tls_ready(t)) return RC_OK;
    clear_errors();
    int n = SSL_do_handshake(t->ssl);
    int error = n == 1 ? SSL_ERROR_NONE : SSL_get_error(t->ssl, n);
    return n == 1 || only_waits(error) ? RC_OK : session_over(t, error, why_out);
}

enum rc tls_receive(struct tls *t, struct bytes in, bool (*plain)(void *ctx, struct bytes text),
                    void *ctx, const char **why_out)
{
    uint8_t piece[PIECE_BYTES / 2]; /* No stack frame of ours may exceed 16 KiB. */
    int64_t before = allocated;
    t->in = in;
    enum rc rc = shake(t, why_out);
    while (rc == RC_OK && tls_ready(t)) {
        clear_errors();
        int n = SSL_read(t->ssl, piece, sizeof piece);
        if (n > 0) {
            t->bytes += allocated - before;
            in = t->in;
            t->in.len = 0;
            if (!plain(ctx, bytes_view(piece, (size_t)n))) return RC_OK;
            t->in = in;
            before = allocated;
            continue;
        }
        int error = SSL_get_error(t->ssl, n);
        if (only_waits(error)) break;
        rc = session_over(t, error, why_out);
    }
    t->in.len = 0;
    t->bytes += allocated - before;
    return rc;
}

enum rc tls_send(struct tls *t, struct bytes text, struct buf *out, const char **why_out)
{
    assert(text.len <= INT32_MAX);
    size_t frames = text.len > 0 ? (text.len / PIECE_BYTES + 1) * RECORD_FRAME_BYTES : 0;
    if (!buf_try_room(out, t->unsent.len + text.len + frames)) return RC_NOMEM;
    buf_add_bytes(out, buf_bytes(&t->unsent));
    buf_free(&t->unsent);
    t->out = out;
    int64_t before = allocated;
    enum rc rc = text.len == 0 ? shake(t, why_out) : RC_OK;
    if (text.len > 0 && !tls_ready(t)) {
        *why_out = "the peer has sent a damaged or unfinished TLS message";
        rc = RC_INVALID;
    } else if (text.len > 0) {
        clear_errors();
        int n = SSL_write(t->ssl, text.data, (int)text.len);
        /* A write to our BIO is never partial, so a short count is an error. */
        if (n != (int)text.len) rc = session_over(t, SSL_get_error(t->ssl, n), why_out);
    }
    t->out = &t->unsent;
    t->bytes += allocated - before;
    return rc;
}

void tls_end(struct tls *t)
{
    if (!tls_ready(t)) return;
    clear_errors();
    (void)SSL_shutdown(t->ssl);
}

bool tls_common_name(const struct tls *t, struct buf *out)
{
    const X509 *cert = SSL_get0_peer_certificate(t->ssl);
    X509_NAME *subject = cert != NULL ? X509_get_subject_name(cert) : NULL;
    if (subject == NULL) return false;
    int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    if (at < 0 || X509_NAME_get_index_by_NID(subject, NID_commonName, at) >= 0) return false;
    unsigned char *text = NULL;
    int len =
        ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
    if (len < 0) return false;
    buf_add_bytes(out, bytes_view(text, (size_t)len));
    OPENSSL_free(text);
    return true;
}

void tls_each_name(const struct tls *t, uint32_t kinds, bool (*each)(void *ctx, struct bytes name),
                   void *ctx)
{
    X509 *cert = SSL_get0_peer_certificate(t->ssl);
    if (cert == NULL) return;
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    bool more = true;
    for (int i = 0; more && names != NULL && i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        uint32_t kind = name->type == GEN_DNS ? TLS_DNS : name->type == GEN_URI ? TLS_URI : 0;
        if (!(kinds & kind)) continue;
        const ASN1_STRING *text =
            kind == TLS_DNS ? name->d.dNSName : name->d.uniformResourceIdentifier;
        more = each(ctx, bytes_view(ASN1_STRING_get0_data(text), (size_t)ASN1_STRING_length(text)));
    }
    GENERAL_NAMES_free(names);
}

struct wanted_name {
    struct bytes pattern;
    bool found;
};

static bool look_further(void *ctx, struct bytes name)
{
    struct wanted_name *w = ctx;
    w->found = glob_match(w->pattern, name, true);
    return !w->found;
}

bool tls_is_named(const struct tls *t, const char *patterns)
{
    struct wanted_name w = {.found = strcmp(patterns, "*") == 0 ||
                                     shows_known(t, SSL_get0_peer_certificate(t->ssl))};
    for (; !w.found && *(patterns += strspn(patterns, " ")) != 0; patterns += w.pattern.len) {
        w.pattern = bytes_view(patterns, strcspn(patterns, " "));
        tls_each_name(t, TLS_DNS | TLS_URI, look_further, &w);
    }
    return w.found;
}
