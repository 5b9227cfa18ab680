/* engines/graph/value/calendar.h: the proleptic Gregorian calendar with ISO weeks. Days count from 1970-01-01. */
#ifndef MOON_GRAPH_CALENDAR_H
#define MOON_GRAPH_CALENDAR_H

#include <stdint.h>

#define DAY_SECONDS 86400

/* b must be positive. The remainder is never negative. */
static inline int64_t floor_mod(__int128 a, int64_t b)
{
    int64_t rest = (int64_t)(a % b);
    return rest < 0 ? rest + b : rest;
}
static inline int64_t floor_div(int64_t a, int64_t b)
{
    return a / b - (a % b < 0);
}

struct calendar_date {
    int64_t year, month, day;
};
struct calendar_date calendar_date(int64_t days);
/* The first day of a month. Month 13 is January of the next year, and so on in both directions. */
int64_t calendar_month_start(int64_t year, int64_t month);
int64_t calendar_weekday(int64_t days); /* Monday is 1, and Sunday is 7. */
int64_t calendar_week_year(int64_t days);
int64_t calendar_week_year_start(int64_t year); /* Returns the Monday of week 1. */
/* Adds months to a date. The day of the month is kept, or clamped to the month's last day. */
int64_t calendar_add_months(int64_t days, int64_t months);

#endif
