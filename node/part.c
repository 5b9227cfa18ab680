/* The list of parts, and for the steps of a pass the functions of those who have them. */
#include "node/part.h"

#include "node/config/config.h"
#include "node/worker.h"

#define PART(name) extern const struct worker_part name##_part;
#define PART_OF_CONN(name) PART(name)
#include "node/parts.def"
#undef PART

static const struct worker_part *parts[PARTS_COUNT + PARTS_BESIDE_MAX] = {
#define PART(name) &name##_part,
#include "node/parts.def"
#undef PART
#undef PART_OF_CONN
};
static uint32_t parts_count = PARTS_COUNT;
struct part_steps part_steps;

void part_join(const struct worker_part *part)
{
    assert(parts_count < COUNT_OF(parts));
    parts[parts_count++] = part;
}

/* Appends what p has of a step. */
#define LIST(step)                                                                                 \
    do {                                                                                           \
        if (p->step != NULL) part_steps.step[n.step++] = p->step;                                  \
    } while (0)

static void list_steps(void)
{
    struct {
        uint32_t pass_begin, go_on, pass_end, pending, conn_closed;
    } n = {0};
    part_steps = (struct part_steps){.pending = {NULL}};
    for (uint32_t i = 0; i < parts_count; i++) {
        const struct worker_part *p = parts[i];
        if (p->cluster_only && !config.cluster_enabled) continue;
        if (p->only_if != NULL && !*p->only_if) continue;
        LIST(pass_begin);
        LIST(go_on);
        LIST(pass_end);
        LIST(pending);
        LIST(conn_closed);
    }
}

void parts_make(struct worker *w)
{
    if (w->index == 0) list_steps();
    for (uint32_t i = 0; i < PARTS_COUNT; i++) {
        size_t bytes = (parts[i]->state_bytes + 63) & ~(size_t)63;
        if (bytes == 0) continue;
        w->part[i] = mem_alloc_aligned(MEM_CONN, 64, bytes);
        memset(w->part[i], 0, bytes);
    }
}

bool parts_open(struct worker *w)
{
    for (uint32_t i = 0; i < parts_count; i++)
        if (parts[i]->open != NULL && !parts[i]->open(w)) return false;
    return true;
}

void parts_cron(struct worker *w, int64_t now_ms)
{
    for (uint32_t i = 0; i < parts_count; i++)
        if (parts[i]->cron != NULL) parts[i]->cron(w, now_ms);
}

void parts_conn_closed(struct conn *c)
{
    for (part_conn *const *closed = part_steps.conn_closed; *closed != NULL; closed++)
        (*closed)(c);
}

size_t parts_conn_bytes(const struct conn *c)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < parts_count; i++)
        if (parts[i]->conn_bytes != NULL) bytes += parts[i]->conn_bytes(c);
    return bytes;
}

bool parts_owe(const struct worker *w)
{
    for (uint32_t i = 0; i < parts_count; i++)
        if (parts[i]->owes != NULL && parts[i]->owes(w)) return true;
    return false;
}

void parts_close_files(struct worker *w)
{
    for (uint32_t i = parts_count; i-- > 0;)
        if (parts[i]->close_files != NULL) parts[i]->close_files(w);
}

void parts_close(struct worker *w)
{
    for (uint32_t i = parts_count; i-- > 0;)
        if (parts[i]->close != NULL) parts[i]->close(w);
}
