/* This part of the faulty disk puts it below io_uring too. The kernel would run a ring's file
 * operations where no preloaded library sees them. So each one is replaced just before its
 * submission: a new thread makes the equivalent call of libc, and posts the result to the ring. The
 * node prepares its submissions and handles their completions as always. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <liburing.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

struct request {
    struct io_uring_sqe sqe;
    int ring_fd;
};

/* The ring that this thread has set up. A node has one for each thread. */
static __thread struct io_uring *own_ring;

static long call_libc(const struct io_uring_sqe *e)
{
    void *address = (void *)e->addr;
    switch (e->opcode) {
    case IORING_OP_WRITEV:
        return pwritev2(e->fd, address, (int)e->len, (off_t)e->off, (int)e->rw_flags);
    case IORING_OP_FSYNC:
        return e->fsync_flags & IORING_FSYNC_DATASYNC ? fdatasync(e->fd) : fsync(e->fd);
    case IORING_OP_FALLOCATE:
        return fallocate(e->fd, (int)e->len, (off_t)e->off, (off_t)e->addr);
    default:
        return open(address, (int)e->open_flags, e->len);
    }
}

static void complete(const struct request *r, int result)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct io_uring courier;
    struct io_uring_cqe *cqe;
    pthread_mutex_lock(&lock);
    if (courier.sq.sqes == NULL && io_uring_queue_init(2, &courier, 0) != 0) abort();
    io_uring_prep_msg_ring(io_uring_get_sqe(&courier), r->ring_fd, (unsigned)result,
                           r->sqe.user_data, 0);
    if (io_uring_submit_and_wait(&courier, 1) != 1 || io_uring_wait_cqe(&courier, &cqe) != 0)
        abort();
    io_uring_cqe_seen(&courier, cqe);
    pthread_mutex_unlock(&lock);
}

static void *serve(void *request)
{
    struct request *r = request;
    long result = call_libc(&r->sqe);
    complete(r, result < 0 ? -errno : (int)result);
    free(r);
    return NULL;
}

static void divert(struct io_uring *ring)
{
    for (unsigned at = *ring->sq.khead; at != ring->sq.sqe_tail; at++) {
        struct io_uring_sqe *e = &ring->sq.sqes[at & *ring->sq.kring_mask];
        if (e->opcode != IORING_OP_WRITEV && e->opcode != IORING_OP_FSYNC &&
            e->opcode != IORING_OP_FALLOCATE && e->opcode != IORING_OP_OPENAT)
            continue;
        struct request *r = malloc(sizeof *r);
        pthread_t thread;
        /* Links and fixed files are not imitated. */
        if (r == NULL || e->flags != 0) abort();
        *r = (struct request){*e, ring->ring_fd};
        *e = (struct io_uring_sqe){.opcode = IORING_OP_NOP, .flags = IOSQE_CQE_SKIP_SUCCESS};
        if (pthread_create(&thread, NULL, serve, r) != 0) abort();
        pthread_detach(thread);
    }
}

int io_uring_queue_init_params(unsigned entries, struct io_uring *ring, struct io_uring_params *p)
{
    own_ring = ring;
    return NEXT(io_uring_queue_init_params)(entries, ring, p);
}

int io_uring_submit(struct io_uring *ring)
{
    divert(ring);
    return NEXT(io_uring_submit)(ring);
}

int io_uring_enter2(unsigned fd, unsigned count, unsigned wanted, unsigned flags, sigset_t *arg,
                    size_t size)
{
    static __typeof__(&io_uring_enter2) real;
    if (real == NULL) real = NEXT(io_uring_enter2);
    if (count > 0) divert(own_ring);
    return real(fd, count, wanted, flags, arg, size);
}
