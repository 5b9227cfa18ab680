#include "shard/base/time_text.h"

#include <stdio.h>
#include <strings.h>
#include <time.h>

int64_t time_text_parse(const char *text)
{
    struct tm tm = {0};
    const char *at = strptime(text, "%Y-%m-%d", &tm);
    at = at != NULL && (*at == 'T' || *at == 't' || *at == ' ') ? strptime(at + 1, "%H:%M:%S", &tm)
                                                                : NULL;
    if (at == NULL) return -1;
    const int day = tm.tm_mday;
    int64_t us = (int64_t)timegm(&tm) * 1000000, unit = 100000;
    /* Reject a day that does not exist: timegm() turns 31 November into 1 December. */
    if (tm.tm_mday != day) return -1;
    if (*at == '.')
        for (at++; *at >= '0' && *at <= '9'; at++, unit /= 10)
            us += (*at - '0') * unit;
    if (strcasecmp(at, "Z") == 0) return us;
    int hours, minutes, end = 0;
    char sign;
    if (sscanf(at, "%c%2d:%2d%n", &sign, &hours, &minutes, &end) != 3 || at[end] != 0) return -1;
    if (sign != '+' && sign != '-') return -1;
    int64_t offset = ((int64_t)hours * 60 + minutes) * 60000000;
    return sign == '+' ? us - offset : us + offset;
}

struct time_text time_text_of(int64_t us)
{
    struct time_text t;
    struct tm tm;
    time_t s = us / 1000000;
    size_t n = strftime(t.text, sizeof t.text, "%Y-%m-%dT%H:%M:%S", gmtime_r(&s, &tm));
    (void)snprintf(t.text + n, sizeof t.text - n, ".%03dZ", (int)(us / 1000 % 1000));
    return t;
}
