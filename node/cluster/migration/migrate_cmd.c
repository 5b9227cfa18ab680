/* node/cluster/migration/migrate_cmd.c: parses MIGRATE on the client's worker and starts a thread for
 * it. The thread is a client of both nodes (migrate_keys.c), so no shard waits for the target. */
#include "node/cluster/migration/migrate_cmd.h"

#include <pthread.h>
#include <unistd.h>

#include "cluster/topology/slotmap.h"
#include "node/access/acl/acl.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/core/conn.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "shard/base/thread.h"
#include "shard/rt/inbox.h"
#include "shard/rt/sock.h"

#define AT_ONCE_MAX 16u /* The maximum number of MIGRATE threads per worker. */
#define IDLE_MS_IF_NONE 1000

struct job {
    struct inbox_link done;
    struct migration migration;
    struct worker *worker;
    struct everywhere *ask;
    pthread_t thread;
    const char *error; /* Set if the job could not start. */
    /* Size of this allocation, which continues with argv, the key states and the argument bytes. */
    size_t bytes;
    uint8_t db;
    bool is_forwarded; /* The keys may be on other nodes. */
};
struct migrate_work { /* One worker's MIGRATE jobs. */
    struct inbox done;
    uint32_t count;
};

/* ---- the thread and its completion */

static void *run(void *arg)
{
    assert(worker_is_self(NULL));
    struct job *j = arg;
    struct migration *m = &j->migration;
    migrate_keys(m);
    link_close(&m->here);
    link_close(&m->there);
    module_use(MODULE_migrate);
    inbox_add(&((struct migrate_work *)module_state(j->worker, migrate))->done, &j->done);
    reactor_wake(&j->worker->shard.reactor);
    return NULL;
}

static void take_done(struct worker *w)
{
    struct migrate_work *work = module_state(w, migrate);
    for (struct inbox_link *link = inbox_take(&work->done); link != NULL;) {
        struct job *j = container_of(link, struct job, done);
        assert(j->worker == w && work->count > 0);
        link = link->next; /* Advance first, because worker_answer() may free `j`. */
        (void)pthread_join(j->thread, NULL);
        work->count--;
        worker_answer(w, j->ask);
    }
}

static bool has_done(const struct worker *w)
{
    return inbox_pending(&((struct migrate_work *)module_state(w, migrate))->done);
}

const struct worker_module migrate_module = {.on_demand = true,
                                             .state_bytes = sizeof(struct migrate_work),
                                             .go_on = take_done,
                                             .pending = has_done};

/* ---- Starting and tracking MIGRATE jobs, on the connection's worker. */

static bool connect_here(struct worker *w, struct job *j)
{
    assert(worker_is_self(w) && j->migration.here.fd < 0);
    int ends[2];
    if (sock_pair(ends) < 0) return false;
    atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed);
    struct conn *c = conn__open(w, ends[0], CONN_UNIX);
    j->migration.here.fd = ends[1];
    if (c == NULL) return false;
    c->session.user = ACL_NODE;
    c->session.authenticated = true;
    c->session.db = j->db;
    c->session.wants_proxy = j->is_forwarded;
    return true;
}

static void begin(struct worker *w, struct everywhere *ask, void *arg)
{
    struct job *j = arg;
    struct migrate_work *work = module_state(w, migrate);
    assert(work->count <= AT_ONCE_MAX && j->ask == NULL);
    j->worker = w;
    j->ask = ask;
    if (work->count == AT_ONCE_MAX)
        j->error = "ERR too many MIGRATE commands are in progress; try again";
    else if (!connect_here(w, j) || thread_start("migrate", run, j, &j->thread) != 0)
        j->error = "ERR cannot start a thread or connection for MIGRATE: try again, or raise the "
                   "limits of processes and open files";
    if (j->error == NULL) {
        work->count++;
        return;
    }
    link_close(&j->migration.here);
    link_close(&j->migration.there);
    worker_answer(w, ask);
}

static void finish(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct job *j = arg;
    assert((j->error != NULL) != (j->migration.said.len > 0));
    (void)parts;
    (void)count;
    if (j->error != NULL)
        reply_error(c->reply, j->error);
    else
        reply_raw(c->reply, buf_bytes(&j->migration.said));
    if (j->migration.said.len > 0 && j->migration.said.data[0] == '-') c->reply->errored = true;
    buf_free(&j->migration.said);
    mem_free(MEM_NODE, j, j->bytes);
}

/* ---- the command: host port key|"" db timeout [COPY] [REPLACE] [AUTH …] [KEYS key …] */

static bool follows_auth(const struct bytes *argv, uint32_t i)
{
    return i > 6 && (bytes_is(argv[i - 1], "auth") || bytes_is(argv[i - 1], "auth2") ||
                     (i > 7 && bytes_is(argv[i - 2], "auth2")));
}

static uint32_t find_keys(const struct bytes *argv, uint32_t argc, uint32_t *out)
{
    uint32_t n = 0;
    for (uint32_t i = 6; i < argc && argc > 3 && argv[3].len == 0; i++) {
        if (bytes_is(argv[i], "AUTH"))
            i++;
        else if (bytes_is(argv[i], "AUTH2"))
            i += 2;
        else if (bytes_is(argv[i], "KEYS")) {
            while (++i < argc)
                out[n++] = i;
            return n;
        }
    }
    if (argc > 3) out[n++] = 3;
    return n;
}

/* Parses the arguments into *m. Returns false after replying with an error. */
static bool parse(struct call *c, struct migration *m, const struct bytes *argv)
{
    const char *error = NULL;
    int64_t db, port;
    m->keys = &argv[3];
    m->count = 1;
    for (uint32_t i = 6; i < c->argc && error == NULL; i++) {
        uint32_t more = c->argc - 1 - i;
        if (bytes_is(argv[i], "COPY")) {
            m->copy = true;
        } else if (bytes_is(argv[i], "REPLACE")) {
            m->replace = true;
        } else if (bytes_is(argv[i], "AUTH") && more >= 1) {
            m->password = argv[++i];
        } else if (bytes_is(argv[i], "AUTH2") && more >= 2) {
            m->user = argv[++i];
            m->password = argv[++i];
        } else if (bytes_is(argv[i], "KEYS")) {
            if (argv[3].len != 0)
                error = "ERR When using MIGRATE KEYS option, the key argument must be set to the "
                        "empty string";
            m->keys = &argv[i + 1];
            m->count = more;
            break;
        } else {
            error = ERR_SYNTAX;
        }
    }
    if (error == NULL && (!num_parse_i64(argv[5], &m->timeout_ms) || !num_parse_i64(argv[4], &db)))
        error = ERR_NOT_INT;
    if (error != NULL) {
        reply_error(c->reply, error);
        return false;
    }
    bool has_port = num_parse_i64(argv[2], &port) && port > 0 && port <= UINT16_MAX;
    /* An invalid port becomes 0, so the connection attempt fails. */
    m->port = has_port ? (uint16_t)port : 0;
    m->host = argv[1];
    m->db = argv[4];
    if (m->timeout_ms <= 0) m->timeout_ms = IDLE_MS_IF_NONE;
    if (m->timeout_ms > INT32_MAX) m->timeout_ms = INT32_MAX;
    return true;
}

/* Allocates a job with its own copy of the arguments, for the thread to read. */
static struct job *job_new(const struct call *c, struct bytes **argv_out)
{
    size_t bytes = sizeof(struct job) + c->argc * (sizeof(struct bytes) + 1);
    for (uint32_t i = 0; i < c->argc; i++)
        bytes += c->argv[i].len;
    struct job *j = mem_zalloc(MEM_NODE, bytes);
    struct bytes *argv = (struct bytes *)(void *)(j + 1);
    j->bytes = bytes;
    j->migration.state = (uint8_t *)(argv + c->argc);
    uint8_t *to = j->migration.state + c->argc;
    for (uint32_t i = 0; i < c->argc; i++) {
        argv[i] = bytes_view(to, c->argv[i].len);
        if (c->argv[i].len > 0) memcpy(to, c->argv[i].data, c->argv[i].len);
        to += c->argv[i].len;
    }
    assert(to == (uint8_t *)j + bytes);
    *argv_out = argv;
    return j;
}

static void run_migrate(struct call *c)
{
    struct bytes *argv;
    struct job *j = job_new(c, &argv);
    struct migration *m = &j->migration;
    if (!parse(c, m, argv)) {
        mem_free(MEM_NODE, j, j->bytes);
        return;
    }
    j->db = call_conn(c)->session.db;
    j->is_forwarded = proxy_is_one_address(call_conn(c)) && call_conn(c)->worker->map != NULL &&
                      call_conn(c)->worker->map->marks_count == 0;
    m->cluster =
        config.cluster_enabled && !(j->is_forwarded && proxy_identity == IDENTITY_STANDALONE);
    assert(m->count < c->argc);
    memset(m->state, KEY_IN, m->count);
    buf_init(&m->said, MEM_NODE);
    link_init(&m->here, m->timeout_ms);
    link_init(&m->there, m->timeout_ms);
    worker_ask(c, call_conn(c)->worker->index, begin, finish, j);
}

static const struct cmd_key_spec key_specs[] = {
    {.flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .begin_index = 3, .step = 1},
    {.flags = KEY_RW | KEY_ACCESS | KEY_DELETE | KEY_INCOMPLETE,
     .begin_keyword = "KEYS",
     .begin_index = -2,
     .last_key = -1,
     .step = 1},
};

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "MIGRATE", .run_conn = run_migrate, .proxy = VIA_SLOT, .arity = -6, .flags = CMD_WRITE | CMD_MOVABLE_KEYS | CMD_NO_MULTI | CMD_NOSCRIPT, .acl = ACL_KEYSPACE | ACL_DANGEROUS,
     .keys = {3, 3, 1}, .key_specs = key_specs, .key_specs_count = COUNT_OF(key_specs), .find_keys = find_keys, .preset = PRESET_ADMIN, .temporal = HISTORY_RECORDED, .traits = TRAIT_SENDS_KEYS, .secrets = {.from = 2, .holds = follows_auth},
     .group = "generic", .since = "2.6.0", .complexity = "O(N), N the bytes of the values, on both nodes", .tips = "nondeterministic_output",
     .summary = "Moves keys to another node.",
     .syntax = "host port <key | \"\"> destination-db timeout [COPY] [REPLACE] [AUTH password | AUTH2 username password] [KEYS key [key ...]]",
     .history = "3.0.0:Added the `COPY` and `REPLACE` options.\n3.0.6:Added the `KEYS` option.\n4.0.7:Added the `AUTH` option.\n6.0.0:Added the `AUTH2` option."},
};
// clang-format on

const struct cmd_table migrate_cmds = {.rows = rows, .count = COUNT_OF(rows)};
