/* engines/graph/value/zone.c: reads TZif files (RFC 8536): a table of offset changes, then a yearly
 * rule for all later times. The C library cannot be used, because it has only one time zone for the
 * whole process. */
#include "engines/graph/value/zone.h"

#include <ctype.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "engines/graph/value/calendar.h"
#include "shard/base/mem.h"

#define FILE_BYTES_MAX 8000 /* About twice the size of the largest zone file. */
#define HEADER_BYTES 44
#define TYPE_BYTES 6

/* "M3.5.0/2": in March, on the fifth (the last) Sunday, at 2:00 local time. */
struct yearly_change {
    int64_t month, week, weekday, seconds;
};
struct zone {
    struct zone *next;
    char name[ZONE_NAME_MAX + 1];
    size_t change_count;
    const uint8_t *times, *type_indexes, *types; /* These point into `file`. */
    bool has_rule;
    int32_t standard, summer;
    struct yearly_change start, end;
    uint8_t file[FILE_BYTES_MAX + 1];
};
static struct zone *_Atomic zones;

static uint64_t big_endian(const uint8_t *at, size_t bytes)
{
    uint64_t v = 0;
    for (size_t i = 0; i < bytes; i++)
        v = v << 8 | at[i];
    return v;
}

/* Reads a time like "-3:30" as seconds. */
static int32_t read_clock(char **at)
{
    int32_t sign = **at == '-' ? -1 : 1;
    long seconds = labs(strtol(*at, at, 10) % 1000) * 3600;
    for (long unit = 60; **at == ':'; unit /= 60)
        seconds += strtol(*at + 1, at, 10) % 60 * unit;
    return sign * (int32_t)seconds;
}

static void skip_abbreviation(char **at)
{
    if (**at == '<') *at += strcspn(*at, ">");
    while (**at == '>' || isalpha((uint8_t)**at))
        ++*at;
}

static bool read_change(char **at, struct yearly_change *out)
{
    if (strncmp(*at, ",M", 2) != 0) return false;
    out->month = strtol(*at + 2, at, 10) % 13;
    if (**at == '.') out->week = strtol(*at + 1, at, 10) % 6;
    if (**at == '.') out->weekday = strtol(*at + 1, at, 10) % 7;
    out->seconds = 7200;
    if (**at != '/') return true;
    ++*at;
    out->seconds = read_clock(at);
    return true;
}

/* Reads a rule like "CET-1CEST,M3.5.0,M10.5.0/3", whose offsets count westward. */
static bool read_rule(struct zone *z, char *at)
{
    skip_abbreviation(&at);
    z->standard = -read_clock(&at);
    skip_abbreviation(&at);
    z->summer = *at == ',' ? z->standard + 3600 : -read_clock(&at);
    return read_change(&at, &z->start) && read_change(&at, &z->end);
}

/* Returns the size of a header and the data after it. */
static size_t block_bytes(const uint8_t *header, size_t time_bytes)
{
    const size_t sizes[] = {1, 1, time_bytes + 4, time_bytes + 1, TYPE_BYTES, 1};
    size_t bytes = HEADER_BYTES;
    for (size_t i = 0; i < COUNT_OF(sizes); i++)
        bytes += sizes[i] * big_endian(header + 20 + 4 * i, 4);
    return bytes;
}

static bool load(struct zone *z)
{
    char path[ZONE_NAME_MAX + 32];
    snprintf(path, sizeof path, "/usr/share/zoneinfo/%s", z->name);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return false;
    ssize_t len = read(fd, z->file, FILE_BYTES_MAX);
    close(fd);
    if (len < HEADER_BYTES || memcmp(z->file, "TZif", 4) != 0) return false;
    /* Skip the first data block, which has 32-bit times. */
    size_t second = block_bytes(z->file, 4);
    if (second + HEADER_BYTES > (size_t)len) return false;
    const uint8_t *header = z->file + second;
    size_t footer = second + block_bytes(header, 8), type_count = big_endian(header + 36, 4);
    if (footer >= (size_t)len || type_count == 0) return false;
    z->change_count = big_endian(header + 32, 4);
    z->times = header + HEADER_BYTES;
    z->type_indexes = z->times + 8 * z->change_count;
    z->types = z->type_indexes + z->change_count;
    for (size_t i = 0; i < z->change_count; i++)
        if (z->type_indexes[i] >= type_count) return false;
    z->has_rule = read_rule(z, (char *)z->file + footer + 1);
    return true;
}

/* Validates a zone's name, which becomes a file path: no dots, and each component begins with a
 * capital. */
static bool is_zone_name(struct bytes name)
{
    if (name.len == 0 || name.len > ZONE_NAME_MAX) return false;
    for (size_t i = 0; i < name.len; i++) {
        uint8_t ch = name.data[i];
        bool first = i == 0 || name.data[i - 1] == '/';
        if (first ? !isupper(ch) : !isalnum(ch) && memchr("/_+-", ch, 4) == NULL) return false;
    }
    return true;
}

const struct zone *zone_find(struct bytes name)
{
    struct zone *first = atomic_load_explicit(&zones, memory_order_acquire);
    for (struct zone *z = first; z != NULL; z = z->next)
        if (bytes_equal(name, bytes_of(z->name))) return z;
    if (!is_zone_name(name)) return NULL;
    struct zone *z = mem_zalloc(MEM_NODE, sizeof *z);
    memcpy(z->name, name.data, name.len);
    if (!load(z)) {
        mem_free(MEM_NODE, z, sizeof *z);
        return NULL;
    }
    z->next = first; /* Two threads may add the same zone, which does no harm. */
    while (!atomic_compare_exchange_weak_explicit(&zones, &z->next, z, memory_order_acq_rel,
                                                  memory_order_acquire))
        continue;
    return z;
}

static int64_t local_seconds_of(struct yearly_change change, int64_t year)
{
    int64_t day = calendar_month_start(year, change.month);
    day += floor_mod(change.weekday - calendar_weekday(day), 7) + 7 * (change.week - 1);
    if (day >= calendar_month_start(year, change.month + 1)) day -= 7;
    return day * DAY_SECONDS + change.seconds;
}

int32_t zone_offset(const struct zone *z, int64_t unix_seconds)
{
    size_t passed = 0;
    for (size_t high = z->change_count; passed < high;) {
        size_t middle = (passed + high) / 2;
        if ((int64_t)big_endian(z->times + 8 * middle, 8) <= unix_seconds)
            passed = middle + 1;
        else
            high = middle;
    }
    size_t type = passed > 0 ? z->type_indexes[passed - 1] : 0;
    if (passed < z->change_count || !z->has_rule)
        return (int32_t)big_endian(z->types + TYPE_BYTES * type, 4);
    int64_t year = calendar_date(floor_div(unix_seconds + z->standard, DAY_SECONDS)).year;
    int64_t start = local_seconds_of(z->start, year) - z->standard,
            end = local_seconds_of(z->end, year) - z->summer;
    bool summer = start < end ? unix_seconds >= start && unix_seconds < end
                              : unix_seconds >= start || unix_seconds < end;
    return summer ? z->summer : z->standard;
}
