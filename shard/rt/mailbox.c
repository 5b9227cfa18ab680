/* shard/rt/mailbox.c: the ring buffer between two threads.
 *
 *   | head 8 B | message … pad to 8 | head | message |  skip  |
 *   ^ taken                         ^ published      ^ tail
 *
 * A message never wraps. If it does not fit before the end, a head marked SKIP sends the consumer
 * to the start.
 *
 * Positions only grow; the offset is position mod size. Each side owns its cache line and keeps a
 * copy of the other's position, which it refreshes only when the copy says full (or empty). So two
 * threads that keep up with each other exchange one cache line per batch.
 *
 * Accesses to `published` and reactor.sleeping are sequentially consistent: a producer stores
 * published, then loads sleeping; a consumer stores sleeping, then loads published. At least one of
 * the two sees the other's store, so the consumer never sleeps while a message waits.
 *
 * Rings come from mmap, not the allocator. There are two for each pair of shards and direction,
 * most are hardly used, and untouched pages take no memory. The pages that a burst has touched are
 * released after it. */
#include "shard/rt/mailbox.h"

#include <stdatomic.h>
#include <sys/mman.h>

#include "shard/base/assert.h"
#include "shard/base/limits.h"
#include "shard/base/mem.h"

#define LINE 128 /* The CPU fetches cache lines in pairs. */
#define HEAD_BYTES 8u
#define AHEAD_BYTES 1024u
#define SKIP UINT32_MAX
/* Releasing the ring's pages is not worth a system call unless this many bytes were touched. */
#define REST_BYTES ((uint64_t)64 << 10)

struct mailbox {
    /* The producer writes this, and the consumer reads it. */
    _Alignas(LINE) _Atomic uint64_t published;
    /* The consumer writes this, and the producer reads it. */
    _Alignas(LINE) _Atomic uint64_t taken;

    _Alignas(LINE) uint64_t tail; /* the end of what the producer has pushed, published or not */
    uint64_t reserved_at;         /* the position of the reserved message, after any skip */
    uint64_t reserved_bytes;
    uint64_t taken_seen;
    /* The value of `tail` when the ring's pages were last released, and at the last
     * mailbox_rest(). */
    uint64_t rested_at, looked_at;

    _Alignas(LINE) uint64_t head; /* the end of what the consumer has read, released or not */
    uint64_t published_seen;

    _Alignas(LINE) uint64_t size; /* Both sides read these, and neither writes them. */
    uint8_t *ring;
};
struct head {
    uint32_t bytes; /* the size of the message, or SKIP */
    uint32_t used;  /* the bytes that the header and the message take in the ring */
};
static_assert(sizeof(struct head) == HEAD_BYTES, "messages start 8-byte aligned");

static uint64_t ring_bytes(uint64_t message_bytes)
{
    return HEAD_BYTES + ((message_bytes + 7) & ~7ull);
}

static struct head *head_at(const struct mailbox *m, uint64_t position)
{
    return (void *)(m->ring + (position & (m->size - 1)));
}

struct mailbox *mailbox_new(size_t bytes)
{
    assert(bytes >= 64);
    assert((bytes & (bytes - 1)) == 0);
    assert(bytes < SKIP);
    struct mailbox *m = mem_alloc_aligned(MEM_RT, LINE, sizeof *m);
    *m = (struct mailbox){.size = bytes};
    void *ring = mmap(NULL, bytes, PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (ring == MAP_FAILED) mem_die(bytes);
    (void)madvise(ring, bytes,
                  MADV_NOHUGEPAGE); /* With huge pages, one message would make 2 MiB resident. */
    m->ring = ring;
    return m;
}

void mailbox_free(struct mailbox *m)
{
    if (m == NULL) return;
    (void)munmap(m->ring, m->size);
    mem_free_aligned(MEM_RT, m, LINE, sizeof *m);
}

/* Returns the ring space that a message of `need` bytes takes at `tail`, including any skip to the
 * ring's start. */
static uint64_t with_skip(const struct mailbox *m, uint64_t need)
{
    uint64_t to_end = m->size - (m->tail & (m->size - 1));
    return need <= to_end ? need : to_end + need;
}

static uint64_t room_fresh(struct mailbox *m)
{
    m->taken_seen = atomic_load_explicit(&m->taken, memory_order_acquire);
    /* More than the ring's size in use would mean that the consumer has overtaken the producer. */
    assert(m->tail - m->taken_seen <= m->size);
    return m->size - (m->tail - m->taken_seen);
}

void *mailbox_reserve(struct mailbox *m, size_t bytes)
{
    assert(bytes <= m->size / 4);
    uint64_t need = ring_bytes(bytes);
    uint64_t span = with_skip(m, need);
    bool fits = m->size - (m->tail - m->taken_seen) >= span || room_fresh(m) >= span;
    if (!fits) return NULL;
    m->reserved_at = m->tail + span - need;
    m->reserved_bytes = bytes;
    return (uint8_t *)head_at(m, m->reserved_at) + HEAD_BYTES;
}

void mailbox_push(struct mailbox *m, size_t bytes)
{
    assert(m->reserved_at >= m->tail);
    assert(bytes <= m->reserved_bytes);
    if (m->reserved_at != m->tail)
        *head_at(m, m->tail) =
            (struct head){.bytes = SKIP, .used = (uint32_t)(m->reserved_at - m->tail)};
    uint32_t used = (uint32_t)ring_bytes(bytes);
    *head_at(m, m->reserved_at) = (struct head){.bytes = (uint32_t)bytes, .used = used};
    m->tail = m->reserved_at + used;
    /* The consumer last had these cache lines, so prefetch those that the next message will be
     * written to. */
    for (uint64_t ahead = 0; ahead < used && ahead < AHEAD_BYTES; ahead += 64)
        __builtin_prefetch((uint8_t *)head_at(m, m->tail + ahead), 1);
    m->reserved_at = 0; /* This lets the assertion above catch a second push without a reserve. */
    m->reserved_bytes = 0;
}

bool mailbox_publish(struct mailbox *m)
{
    if (atomic_load_explicit(&m->published, memory_order_relaxed) == m->tail) return false;
    atomic_store_explicit(&m->published, m->tail, memory_order_seq_cst);
    return true;
}

void mailbox_rest(struct mailbox *m)
{
    bool moved = m->tail != m->looked_at;
    m->looked_at = m->tail;
    if (moved || m->tail - m->rested_at < REST_BYTES) return;
    if (atomic_load_explicit(&m->taken, memory_order_acquire) != m->tail) return;
    /* Dropping the pages is safe: the ring is empty, and only this thread writes to it. */
    (void)madvise(m->ring, m->size, MADV_DONTNEED);
    m->rested_at = m->tail;
}

static size_t room_from(const struct mailbox *m, uint64_t taken)
{
    uint64_t room = m->size - (m->tail - taken);
    uint64_t to_end = m->size - (m->tail & (m->size - 1));
    uint64_t here = room < to_end ? room : to_end;
    uint64_t there = room > to_end ? room - to_end : 0;
    uint64_t best = here > there ? here : there;
    uint64_t message = best > HEAD_BYTES ? best - HEAD_BYTES : 0;
    return message < m->size / 4 ? message : m->size / 4;
}

size_t mailbox_room(const struct mailbox *m)
{
    /* This runs for every message, so first try the cached consumer position, which avoids reading
     * the other core's cache line. */
    size_t room = room_from(m, m->taken_seen);
    if (room == m->size / 4) return room;
    return room_from(m, atomic_load_explicit(&m->taken, memory_order_seq_cst));
}

bool mailbox_has_spare(struct mailbox *m, size_t bytes)
{
    uint64_t span = with_skip(m, ring_bytes(bytes)), keep = m->size / 8 * 5;
    return m->size - (m->tail - m->taken_seen) >= span + keep || room_fresh(m) >= span + keep;
}

bool mailbox_next(struct mailbox *m, void **message_out, size_t *bytes_out)
{
    while (true) {
        if (m->head == m->published_seen) {
            m->published_seen = atomic_load_explicit(&m->published, memory_order_acquire);
            if (m->head == m->published_seen) return false;
        }
        struct head *h = head_at(m, m->head);
        assert(h->used <= m->published_seen - m->head);
        m->head += h->used;
        if (h->bytes == SKIP) continue;
        *message_out = (uint8_t *)h + HEAD_BYTES;
        *bytes_out = h->bytes;
        return true;
    }
}

/* Frees the consumed messages' space. A producer waits only when at least 7/8 of the ring is in
 * use. If the consumer has seen at most a quarter in use, it has yet to see more than half a ring
 * of messages, and the release after those asks for the wake-up. That release is sequentially
 * consistent, like `published`: either the producer sees it before sleeping, or the consumer sees
 * that the producer sleeps. */
bool mailbox_release(struct mailbox *m)
{
    uint64_t before = atomic_load_explicit(&m->taken, memory_order_relaxed);
    if (before == m->head) return false;
    if (likely(m->published_seen - before <= m->size / 4)) {
        atomic_store_explicit(&m->taken, m->head, memory_order_release);
        return false;
    }
    atomic_store_explicit(&m->taken, m->head, memory_order_seq_cst);
    return true;
}

bool mailbox_pending(const struct mailbox *m)
{
    return atomic_load_explicit(&m->published, memory_order_seq_cst) != m->head;
}
