/* tests/bench/floor.c: the least that a server can do for a GET, as a floor for floor.py.
 *
 *     floor KEYS --port PORT
 *
 * It has one io_uring, set up as Moon's is. The digits of a key are the index of its value in an
 * array, so a GET costs one cache miss, and those of a pipeline overlap. It has no hash table,
 * no statistics and no timers, and answers every other command with PONG. */
#include <liburing.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define CONNS 1024u
#define BUFFERS 256u
#define BUFFER_BYTES 16384u
#define VALUE_BYTES 64u
#define DEPTH_MAX 64u
#define GET_HEAD "*2\r\n$3\r\nGET\r\n$16\r\n"
#define GET_BYTES (sizeof GET_HEAD - 1 + 16 + 2)
#define REPLY_BYTES (5 + VALUE_BYTES + 2)

enum operation { ACCEPT, RECEIVE, SEND };

static struct io_uring ring;
static struct io_uring_buf_ring *free_buffers;
static char buffers[BUFFERS][BUFFER_BYTES], replies[CONNS][DEPTH_MAX * REPLY_BYTES];
static char (*values)[VALUE_BYTES];
static size_t keys;

static void must(bool holds, const char *what)
{
    if (holds) return;
    (void)fprintf(stderr, "floor: could not %s\n", what);
    exit(1);
}

static struct io_uring_sqe *next_sqe(enum operation operation, int fd)
{
    struct io_uring_sqe *sqe = io_uring_get_sqe(&ring);
    must(sqe != NULL, "queue an operation");
    sqe->user_data = (uint64_t)fd << 2 | operation;
    return sqe;
}

static void free_buffer(uint16_t id)
{
    io_uring_buf_ring_add(free_buffers, buffers[id], BUFFER_BYTES, id, BUFFERS - 1, 0);
    io_uring_buf_ring_advance(free_buffers, 1);
}

static void receive(int fd)
{
    struct io_uring_sqe *sqe = next_sqe(RECEIVE, fd);
    io_uring_prep_recv_multishot(sqe, fd, NULL, 0, 0);
    sqe->flags |= IOSQE_BUFFER_SELECT | IOSQE_FIXED_FILE;
    sqe->buf_group = 0;
}

static size_t index_of(const char *get)
{
    size_t index = 0;
    for (const char *digit = get + GET_BYTES - 10; *digit != '\r'; digit++)
        index = index * 10 + (size_t)(*digit - '0');
    must(index < keys, "find a key");
    return index;
}

/* Writes the replies, and returns their length. On loopback a pipeline arrives whole. */
static size_t reply(const char *in, size_t len, char *out)
{
    if (memcmp(in, GET_HEAD, sizeof GET_HEAD - 1) != 0)
        return (size_t)snprintf(out, REPLY_BYTES, "+PONG\r\n");
    size_t count = len / GET_BYTES;
    must(count <= DEPTH_MAX && len % GET_BYTES == 0, "read a whole pipeline");
    const char *found[DEPTH_MAX];
    for (size_t i = 0; i < count; i++) {
        found[i] = values[index_of(in + i * GET_BYTES)];
        __builtin_prefetch(found[i]);
    }
    for (size_t i = 0; i < count; i++, out += REPLY_BYTES) {
        memcpy(out, "$64\r\n", 5);
        memcpy(out + 5, found[i], VALUE_BYTES);
        memcpy(out + 5 + VALUE_BYTES, "\r\n", 2);
    }
    return count * REPLY_BYTES;
}

static void on_receive(int fd, const struct io_uring_cqe *cqe)
{
    if (cqe->res <= 0) {
        int none = -1;
        (void)io_uring_register_files_update(&ring, (unsigned)fd, &none, 1);
        (void)close(fd);
        return;
    }
    uint16_t id = (uint16_t)(cqe->flags >> IORING_CQE_BUFFER_SHIFT);
    size_t len = reply(buffers[id], (size_t)cqe->res, replies[fd]);
    free_buffer(id);
    struct io_uring_sqe *sqe = next_sqe(SEND, fd);
    io_uring_prep_send(sqe, fd, replies[fd], len, MSG_NOSIGNAL | MSG_WAITALL);
    sqe->flags |= IOSQE_FIXED_FILE | IOSQE_CQE_SKIP_SUCCESS;
    if (!(cqe->flags & IORING_CQE_F_MORE)) receive(fd);
}

static void on_accept(int fd)
{
    int on = 1;
    must(fd >= 0 && (unsigned)fd < CONNS, "accept a connection");
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    must(io_uring_register_files_update(&ring, (unsigned)fd, &fd, 1) == 1, "register a socket");
    receive(fd);
}

static void *map(size_t bytes)
{
    void *p = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    must(p != MAP_FAILED, "map memory");
    return p;
}

static void open_ring(void)
{
    unsigned flags = IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_DEFER_TASKRUN;
    must(io_uring_queue_init(CONNS, &ring, flags) == 0, "open an io_uring");
    must(io_uring_register_files_sparse(&ring, CONNS) == 0, "register a table of files");
    (void)io_uring_register_ring_fd(&ring);
    free_buffers = map(BUFFERS * sizeof(struct io_uring_buf));
    struct io_uring_buf_reg reg = {.ring_addr = (uintptr_t)free_buffers, .ring_entries = BUFFERS};
    must(io_uring_register_buf_ring(&ring, &reg, 0) == 0, "register buffers");
    for (uint16_t id = 0; id < BUFFERS; id++)
        free_buffer(id);
}

static void listen_on(uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    must(fd >= 0 && bind(fd, (struct sockaddr *)&address, sizeof address) == 0 &&
             listen(fd, CONNS) == 0,
         "listen");
    io_uring_prep_multishot_accept(next_sqe(ACCEPT, fd), fd, NULL, NULL, 0);
}

int main(int argc, char **argv)
{
    must(argc >= 4, "read the arguments KEYS --port PORT");
    keys = strtoull(argv[1], NULL, 10);
    values = memset(map(keys * VALUE_BYTES), 'v', keys * VALUE_BYTES);
    open_ring();
    listen_on((uint16_t)strtoul(argv[3], NULL, 10));
    for (;;) {
        (void)io_uring_submit_and_wait(&ring, 1);
        struct io_uring_cqe *cqe = NULL;
        for (; io_uring_cq_ready(&ring) > 0 && io_uring_peek_cqe(&ring, &cqe) == 0;
             io_uring_cq_advance(&ring, 1)) {
            if ((cqe->user_data & 3) == ACCEPT) on_accept(cqe->res);
            if ((cqe->user_data & 3) == RECEIVE) on_receive((int)(cqe->user_data >> 2), cqe);
        }
    }
}
