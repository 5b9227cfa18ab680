/* shard/link/curl.h: libcurl, for threads that may block. It is loaded when it is first needed,
 * because it brings some thirty other libraries, which would slow down every start. */
#ifndef MOON_LINK_CURL_H
#define MOON_LINK_CURL_H

#include <curl/curl.h>

// clang-format off
#define CURL_FUNCTIONS(X) \
    X(global_init) X(easy_init) X(easy_cleanup) X(easy_reset) X(easy_setopt) X(easy_perform) X(easy_getinfo) X(easy_strerror) \
    X(slist_append) X(slist_free_all)
// clang-format on
/* The library's functions, once libcurl_open() has succeeded. */
extern struct libcurl {
#define X(name) __typeof__(curl_##name) *name;
    CURL_FUNCTIONS(X)
#undef X
} libcurl;

/* Returns a new handle, or NULL if the library is not installed. Any thread may call it. */
CURL *libcurl_open(void);

#endif
