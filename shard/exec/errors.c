#include "shard/exec/errors.h"

bool error_is_watched(struct bytes code)
{
    static const char *const watched[ERRORS_WATCHED] = {
        "ASK",       "BUSY",     "CLUSTERDOWN", "CROSSSLOT",   "DENIED",    "ERR",
        "EXECABORT", "IOERR",    "LOADING",     "MASTERDOWN",  "MISCONF",   "MOVED",
        "NOAUTH",    "NOPERM",   "NOQUORUM",    "NOREPLICAS",  "NOSCRIPT",  "OOM",
        "QUEUEFULL", "READONLY", "TRYAGAIN",    "TXNCONFLICT", "WRONGPASS", "WRONGTYPE"};
    for (uint32_t i = 0; i < ERRORS_WATCHED; i++)
        if (bytes_equal(code, bytes_of(watched[i]))) return true;
    return false;
}
