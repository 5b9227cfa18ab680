#include "shard/link/curl.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

struct libcurl libcurl;
static bool is_loaded;

static void load(void)
{
    void *handle = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL), *found = handle;
#define X(name)                                                                                    \
    found = found != NULL ? dlsym(handle, "curl_" #name) : NULL;                                   \
    memcpy(&libcurl.name, &found, sizeof found);
    CURL_FUNCTIONS(X)
#undef X
    is_loaded = found != NULL && libcurl.global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK;
}

CURL *libcurl_open(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, load);
    return is_loaded ? libcurl.easy_init() : NULL;
}
