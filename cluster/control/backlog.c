/* cluster/control/backlog.c: keeps recently applied entries as encoded messages in one buffer,
 * with an index by version. Runs on the control thread. */
#include "cluster/control/backlog.h"

#include <stdlib.h>

#define BACKLOG_BYTES (1u << 20)   /* This size holds about 10,000 failover entries. */
#define MESSAGE_BYTES (256u << 10) /* The size limit of a message; a larger entry is sent alone. */

struct start {
    uint64_t after;
    size_t offset;
};

static struct start *first_start(const struct delta_backlog *b)
{
    return (void *)b->starts.data;
}

static size_t count_of(const struct delta_backlog *b)
{
    return b->starts.len / sizeof(struct start);
}

/* Returns where entry i starts. For i == count_of(b), returns where the next entry will start. */
static struct start start_at(const struct delta_backlog *b, size_t i)
{
    return i < count_of(b) ? first_start(b)[i] : (struct start){b->version, b->bytes.len};
}

void delta_backlog_init(struct delta_backlog *b)
{
    buf_init(&b->bytes, MEM_CLUSTER);
    buf_init(&b->starts, MEM_CLUSTER);
    b->version = 0;
}

void delta_backlog_clear(struct delta_backlog *b)
{
    buf_free(&b->bytes);
    buf_free(&b->starts);
    delta_backlog_init(b);
}

void delta_backlog_add(struct delta_backlog *b, const struct ctl_delta *delta)
{
    /* There is a gap, for example after a snapshot was installed. */
    if (delta->after != b->version) delta_backlog_clear(b);
    struct start start = {delta->after, b->bytes.len};
    struct meta_deltas one = {.deltas = delta, .deltas_count = 1};
    if (wire_encode(&meta_deltas_wire, &one, &b->bytes) != RC_OK) return;
    buf_add(&b->starts, &start, sizeof start);
    b->version = delta->index;
}

static int compare_start(const void *version, const void *start)
{
    uint64_t a = *(const uint64_t *)version, b = ((const struct start *)start)->after;
    return (a > b) - (a < b);
}

struct bytes delta_backlog_read(const struct delta_backlog *b, uint64_t *version)
{
    size_t count = count_of(b);
    const struct start *from =
        count > 0 ? bsearch(version, first_start(b), count, sizeof *from, compare_start) : NULL;
    if (from == NULL) return bytes_view(NULL, 0);
    size_t first = (size_t)(from - first_start(b)), end = first + 1;
    while (end < count && end - first < META_DELTAS_MAX &&
           start_at(b, end + 1).offset - from->offset <= MESSAGE_BYTES)
        end++;
    *version = start_at(b, end).after;
    return bytes_view(b->bytes.data + from->offset, start_at(b, end).offset - from->offset);
}

void delta_backlog_trim(struct delta_backlog *b)
{
    size_t dropped = 0;
    if (b->bytes.len <= BACKLOG_BYTES) return;
    while (b->bytes.len - start_at(b, dropped).offset > BACKLOG_BYTES / 2)
        dropped++;
    size_t bytes = start_at(b, dropped).offset;
    buf_consume(&b->bytes, bytes);
    buf_consume(&b->starts, dropped * sizeof(struct start));
    for (size_t i = 0; i < count_of(b); i++)
        first_start(b)[i].offset -= bytes;
}
