/* Tests pushes on a node of two shards that runs in this process. A module of the test notifies a
 * listening connection of each iteration that ran a SET. So pushes come from both workers at any
 * moment, while the listener has replies from both shards in flight. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "node/core/commands.h"
#include "node/core/push.h"
#include "node/core/worker_priv.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/resp/value.h"
#include "tests/lib/draws.h"

/* ---- Stand-ins for main.c's symbols */

struct node node;
static pthread_t main_thread;

void node_stop(void)
{
    atomic_store(&node.stopping, true);
}

void node_ring(int signal_number)
{
    (void)pthread_kill(main_thread, signal_number);
}

/* ---- The test's node module */

#define PUSH_BYTES 1024u
static _Atomic uint64_t listener_id;
/* The listener's id is set last, so its other fields are valid once the id is. */
static struct for_conn listener;
static _Atomic uint32_t pushes_per_iteration;
static _Atomic size_t most_ahead; /* the maximum over all workers */
static _Thread_local uint64_t sets_seen;

static uint64_t sets_of(const struct worker *w)
{
    return w->shard.cmd_stats[commands_find(BYTES_LIT("set"))->id].calls;
}

/* Sends the listener a RESP3 push of two elements: "lsn", and the worker's index and commit LSN,
 * padded to PUSH_BYTES. */
static void push_one(struct worker *w)
{
    char wire[PUSH_BYTES + 64], text[PUSH_BYTES + 1];
    (void)snprintf(text, sizeof text, "%u %-*llu", w->index, (int)PUSH_BYTES - 2,
                   (unsigned long long)shard_commit_lsn(&w->shard));
    int len = snprintf(wire, sizeof wire, ">2\r\n$3\r\nlsn\r\n$%u\r\n%s\r\n", PUSH_BYTES, text);
    conn_push(w, &listener, bytes_view(wire, (size_t)len));
}

static void end_iteration(struct worker *w)
{
    uint64_t sets = sets_of(w), before = sets_seen;
    sets_seen = sets;
    if (sets == before || atomic_load(&listener_id) == 0) return;
    for (uint32_t i = 0; i < atomic_load(&pushes_per_iteration); i++)
        push_one(w);
    size_t ahead = atomic_load(&push_work(w)->ahead);
    if (ahead > atomic_load(&most_ahead)) atomic_store(&most_ahead, ahead);
}

static const struct worker_module test_module = {.iteration_end = end_iteration};

/* ---- the node */

static char dir[] = "/tmp/moon-push-XXXXXX", socket_path[64];
static struct worker_start starts[SHARDS_MAX];

static sigset_t bell(void)
{
    sigset_t signals;
    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, LOAD_BELL);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    return signals;
}

static void start_workers(void)
{
    static pthread_barrier_t made, checked;
    static const bool go = true;
    (void)pthread_barrier_init(&made, NULL, node.shards + 1);
    (void)pthread_barrier_init(&checked, NULL, node.shards + 1);
    for (uint32_t i = 0; i < node.shards; i++)
        node.workers[i] = worker_new(i);
    for (uint32_t i = 0; i < node.shards; i++)
        for (uint32_t k = 0; k < node.shards; k++)
            if (i != k) worker_link(node.workers[i], node.workers[k]);
    for (uint32_t i = 0; i < node.shards; i++) {
        starts[i] = (struct worker_start){
            .worker = node.workers[i], .made = &made, .checked = &checked, .go = &go};
        assert_int_equal(pthread_create(&node.workers[i]->thread, NULL, worker_main, &starts[i]),
                         0);
    }
    (void)pthread_barrier_wait(&made);
    for (uint32_t i = 0; i < node.shards; i++)
        assert_true(starts[i].ok);
    (void)pthread_barrier_wait(&checked);
}

static int start_node(void **state)
{
    (void)state;
    main_thread = pthread_self();
    sigset_t signals = bell();
    assert_non_null(mkdtemp(dir));
    (void)snprintf(socket_path, sizeof socket_path, "%s/socket", dir);
    // clang-format off
    static const char *const words[] = {
        "moon", "--port", "0", "--unixsocket", socket_path, "--shards", "2", "--dir", dir, "--loglevel", "warning",
        "--shard-threads", "all", "--appendonly", "yes", "--appendfsync", "always", "--client-output-buffer-limit", "pubsub 2mb 0 0"};
    // clang-format on
    char *argv[COUNT_OF(words)];
    memcpy(argv, words, sizeof words);
    struct buf why;
    buf_init(&why, MEM_TEST);
    bool loaded = config_load((int)COUNT_OF(argv), argv, &why);
    if (!loaded) fail_msg("%.*s", (int)why.len, (const char *)why.data);
    assert_true(log_open("", config.loglevel, config.log_format));
    (void)snprintf(node.dir, sizeof node.dir, "%s", dir);
    assert_int_equal(chdir(dir), 0);
    node.shards = node.cpus = config.shards;
    atomic_store(&node.next_client_id, 1);
    atomic_store(&node.shared.string_bytes_max, config.proto_max_bulk_len);
    node.shared.notable = NOTABLE_NOTHING;
    commands_init();
    assert_true(modules_init());
    module_join(&test_module);
    assert_true(listen__bind());
    start_workers();
    struct io *io;
    const char *unused;
    struct io_opts opts = {.kind = IO_EPOLL, .entries = 8, .buffers = 8, .buffer_bytes = 4096};
    assert_int_equal(io_open(&opts, &io, &unused), RC_OK);
    bool failed;
    FOR_MODULES(p, load)
    assert_true(p->load(io, &signals, &failed));
    return 0;
}

/* ---- clients */

#define HANG_MS 60000

struct client {
    int fd;
    struct buf in;
    size_t at;
};

static struct client open_client(void)
{
    struct client c = {.fd = socket(AF_UNIX, SOCK_STREAM, 0)};
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    (void)snprintf(to.sun_path, sizeof to.sun_path, "%s", socket_path);
    assert_int_equal(connect(c.fd, (struct sockaddr *)&to, sizeof to), 0);
    buf_init(&c.in, MEM_TEST);
    return c;
}

static void close_client(struct client *c)
{
    (void)close(c->fd);
    buf_free(&c->in);
}

static void say(const struct client *c, const char *text)
{
    size_t len = strlen(text);
    assert_int_equal(send(c->fd, text, len, MSG_NOSIGNAL), len);
}

/* Returns the next complete RESP value, which is valid until the next call. Its length is 0 if none
 * arrives within `ms` or the connection has ended. */
static struct bytes hear(struct client *c, int ms)
{
    buf_consume(&c->in, c->at);
    c->at = 0;
    for (;;) {
        int64_t len = resp_value_skip(c->in.data, c->in.len);
        assert_true(len >= 0); /* A push never arrives inside another message. */
        if (len > 0) {
            c->at = (size_t)len;
            return bytes_view(c->in.data, c->at);
        }
        struct pollfd poll_for = {.fd = c->fd, .events = POLLIN};
        if (poll(&poll_for, 1, ms) <= 0) return bytes_view(NULL, 0);
        char piece[8192];
        ssize_t n = recv(c->fd, piece, sizeof piece, 0);
        if (n <= 0) return bytes_view(NULL, 0);
        buf_add(&c->in, piece, (size_t)n);
    }
}

static void expect(struct client *c, const char *want)
{
    struct bytes got = hear(c, HANG_MS);
    assert_int_equal(got.len, strlen(want));
    assert_memory_equal(got.data, want, got.len);
}

/* Opens a RESP3 connection that is notified of SETs. */
static struct client open_listener(uint32_t per_pass)
{
    struct client c = open_client();
    say(&c, "HELLO 3\r\nCLIENT ID\r\n");
    assert_true(hear(&c, HANG_MS).len > 0);
    struct bytes id = hear(&c, HANG_MS);
    uint64_t number = strtoull((const char *)id.data + 1, NULL, 10);
    for (uint32_t s = 0; s < node.shards; s++)
        for (uint32_t i = 0; i < node.workers[s]->conns_cap; i++) {
            const struct conn *conn = node.workers[s]->conns[i];
            if (conn == NULL || conn->id != number) continue;
            listener = (struct for_conn){.id = number, .index = i, .home = (uint16_t)s};
        }
    assert_int_equal(listener.id, number);
    atomic_store(&pushes_per_iteration, per_pass);
    atomic_store(&listener_id, number);
    return c;
}

static bool listener_is_there(void)
{
    const struct conn *c = node.workers[listener.home]->conns[listener.index];
    return c != NULL && c->id == listener.id;
}

static void close_listener(struct client *c)
{
    atomic_store(&listener_id, 0);
    close_client(c);
}

/* ---- Tests */

/* Every SET on any shard causes a push, which must not arrive before the SET is on disk. */
static void test_pushes_wait_for_the_log(void **state)
{
    (void)state;
    struct client ears = open_listener(1), mouth = open_client();
    uint32_t from[2] = {0, 0};
    for (uint32_t i = 0; i < 64; i++) {
        char text[64];
        (void)snprintf(text, sizeof text, "SET key:%u value\r\n", i);
        say(&mouth, text);
        expect(&mouth, "+OK\r\n");
        struct bytes push = hear(&ears, HANG_MS);
        assert_true(push.len > PUSH_BYTES);
        assert_int_equal(push.data[0], '>');
        const char *body = (const char *)push.data + push.len - PUSH_BYTES - 2;
        uint32_t shard = (uint32_t)strtoul(body, NULL, 10);
        uint64_t lsn = strtoull(body + 2, NULL, 10);
        assert_true(lsn > 0);
        assert_true(shard_released(&node.workers[shard]->shard) >= lsn);
        from[shard]++;
    }
    assert_true(from[0] > 0);
    assert_true(from[1] > 0);
    close_listener(&ears);
    close_client(&mouth);
}

/* Replies stay whole and in order when pushes arrive between them. A push follows the reply of the
 * SET that caused it. */
static void test_pushes_lie_between_replies(void **state)
{
    (void)state;
    enum { PIPELINE = 50 };
    const uint32_t rounds = draws_usual_or_full(20, 200);
    struct client both = open_listener(3);
    uint32_t pushes = 0;
    for (uint32_t round = 0; round < rounds; round++) {
        struct buf text;
        buf_init(&text, MEM_TEST);
        for (uint32_t i = 0; i < PIPELINE; i++)
            buf_addf(&text, "ECHO %u\r\nSET k%u %u\r\nGET k%u\r\n", i, i, round, i);
        buf_add_byte(&text, 0);
        say(&both, (const char *)text.data);
        buf_free(&text);
        for (uint32_t i = 0; i < 3 * PIPELINE;) {
            struct bytes got = hear(&both, HANG_MS);
            assert_true(got.len > 0);
            char want[32];
            if (got.data[0] == '>') {
                assert_true(i > 0 || round > 0);
                pushes++;
                continue;
            }
            uint32_t v = i % 3 == 0 ? i / 3 : round;
            char number[16];
            int digits = snprintf(number, sizeof number, "%u", v);
            if (i % 3 == 1)
                (void)snprintf(want, sizeof want, "+OK\r\n");
            else
                (void)snprintf(want, sizeof want, "$%d\r\n%s\r\n", digits, number);
            assert_int_equal(got.len, strlen(want));
            assert_memory_equal(got.data, want, got.len);
            i++;
        }
    }
    assert_true(pushes >= rounds);
    close_listener(&both);
}

/* A listener that does not read is closed at its output limit, and the client that causes the
 * pushes continues. */
static void test_who_does_not_read_is_closed(void **state)
{
    (void)state;
    struct client deaf = open_listener(256), mouth = open_client();
    uint32_t sets = 0;
    for (; listener_is_there() && sets < 1000; sets++) {
        say(&mouth, "SET key value\r\n");
        expect(&mouth, "+OK\r\n");
    }
    assert_false(listener_is_there());
    /* The limit is 2 MiB in pushes of 256 KiB, plus what the socket holds. */
    assert_true(sets > 4);
    close_listener(&deaf);
    close_client(&mouth);
}

/* While the undelivered pushes exceed their limit, the client that causes them cannot begin another
 * write. */
static void test_who_pushes_much_is_slowed(void **state)
{
    (void)state;
    enum { WRITES = 60, PER_PASS = 2 * PUSH_AHEAD_BYTES / PUSH_BYTES };
    struct client mouth = open_client();
    /* Address the pushes to a connection that does not exist, so that they count against no
     * client's output limit. */
    listener = (struct for_conn){.id = UINT64_MAX};
    atomic_store(&most_ahead, 0);
    atomic_store(&pushes_per_iteration, PER_PASS);
    atomic_store(&listener_id, UINT64_MAX);
    for (uint32_t i = 0; i < WRITES; i++)
        say(&mouth, "SET a 1\r\n");
    for (uint32_t i = 0; i < WRITES; i++)
        expect(&mouth, "+OK\r\n");
    atomic_store(&listener_id, 0);
    assert_true(atomic_load(&most_ahead) > PUSH_AHEAD_BYTES);
    assert_true(atomic_load(&most_ahead) < PUSH_AHEAD_BYTES + PER_PASS * (PUSH_BYTES + 256));
    close_client(&mouth);
}

static int stop_node(void **state)
{
    (void)state;
    struct client c = open_client();
    say(&c, "FLUSHALL SYNC\r\n"); /* A node does not free its keys when it ends. */
    expect(&c, "+OK\r\n");
    close_client(&c);
    atomic_store(&node.stopping, true);
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_stop(&node.workers[i]->shard.reactor);
    for (uint32_t i = 0; i < node.shards; i++)
        (void)pthread_join(node.workers[i]->thread, NULL);
    char command[64];
    (void)snprintf(command, sizeof command, "rm -rf %s", dir);
    return system(command); /* This test created the directory with mkdtemp(). */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pushes_wait_for_the_log),
        cmocka_unit_test(test_pushes_lie_between_replies),
        cmocka_unit_test(test_who_does_not_read_is_closed),
        cmocka_unit_test(test_who_pushes_much_is_slowed),
    };
    return cmocka_run_group_tests(tests, start_node, stop_node);
}
