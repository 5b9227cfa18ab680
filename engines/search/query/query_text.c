/* The parts of the query language that commands use without parsing a query: escapes and units. */
#include "engines/search/query/query_text.h"

void query_escape(struct bytes text, struct buf *out)
{
    for (size_t i = 0; i < text.len; i++) {
        if (!is_word(text.data[i])) buf_add_byte(out, '\\');
        buf_add_byte(out, text.data[i]);
    }
}

bool query_unit(struct bytes name, double *meters)
{
    static const struct {
        const char *name;
        double meters;
    } units[] = {{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};
    for (uint32_t i = 0; i < COUNT_OF(units); i++)
        if (bytes_is(name, units[i].name)) {
            *meters = units[i].meters;
            return true;
        }
    return false;
}
