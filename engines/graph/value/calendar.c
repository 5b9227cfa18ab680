/* engines/graph/value/calendar.c: converts day numbers to calendar dates and back. */
#include "engines/graph/value/calendar.h"

int64_t calendar_month_start(int64_t year, int64_t month)
{
    /* Years begin in March here, so that a leap day is the last of its year. */
    static const int64_t days_before[12] = {0, 31, 61, 92, 122, 153, 184, 214, 245, 275, 306, 337};
    const int64_t days_to_1970 = 719468;
    year += floor_div(month - 3, 12);
    int64_t leap_days = floor_div(year, 4) - floor_div(year, 100) + floor_div(year, 400);
    return year * 365 + leap_days + days_before[floor_mod(month - 3, 12)] - days_to_1970;
}

struct calendar_date calendar_date(int64_t days)
{
    /* 400 years have 4,800 months and 146,097 days. An estimate from that average is off by at most
     * one month. */
    int64_t months = floor_div(days * 4800, 146097) + 1;
    while (calendar_month_start(1970, months + 1) > days)
        months--;
    return (struct calendar_date){1970 + floor_div(months, 12), floor_mod(months, 12) + 1,
                                  days - calendar_month_start(1970, months + 1) + 1};
}

int64_t calendar_weekday(int64_t days)
{
    return floor_mod(days + 3, 7) + 1;
}

int64_t calendar_week_year(int64_t days)
{
    /* A week belongs to the year of its Thursday. */
    return calendar_date(days - calendar_weekday(days) + 4).year;
}

int64_t calendar_week_year_start(int64_t year)
{
    int64_t january_4 = calendar_month_start(year, 1) + 3;
    return january_4 - calendar_weekday(january_4) + 1;
}

int64_t calendar_add_months(int64_t days, int64_t months)
{
    struct calendar_date d = calendar_date(days);
    int64_t same = calendar_month_start(d.year, d.month + months) + d.day - 1;
    int64_t last = calendar_month_start(d.year, d.month + months + 1) - 1;
    return same < last ? same : last;
}
