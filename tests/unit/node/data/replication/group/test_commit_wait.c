/* Tests when a primary's replies may leave, at moments that are hard to meet from outside. The
 * source is included here, and the rest of the node is replaced by the few definitions below. */
#include "node/data/replication/group/commit_wait.c" /* NOLINT: see above */

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SLOT 7u
#define REPLY "+OK\r\n"
#define REPLY_BYTES (sizeof REPLY - 1)

static struct worker paused_worker = {.hold.on = true};
static struct flow_worker flow_worker;
static struct conn client;

static bool has_all_pends(const struct conn *c)
{
    (void)c;
    return false;
}

struct node node = {.shards = 1, .workers = {&paused_worker}};
struct flow_node flows;
struct flow_primary flow_primary;
struct claims claims;
atomic_bool handover_has_successor;
const struct across_hooks across;
const struct one_address_hooks one_address = {.has_all_pends = has_all_pends};

struct worker *worker_self(void)
{
    return &paused_worker;
}

void worker_each_conn(struct worker *w, void (*fn)(struct conn *c, void *ctx), void *ctx)
{
    (void)w;
    fn(&client, ctx);
}

size_t conn_release_output(struct conn *c)
{
    return flow_commit_wait(c, c->out.len);
}

void conn_close_now(struct conn *c)
{
    c->flags |= CONN_CLOSING;
}

bool flow__redirect_blocked(struct conn *c)
{
    (void)c;
    return false;
}

void flow__wake(uint64_t workers)
{
    (void)workers;
}

/* No test reaches the next five functions. */
void conn__dirty(struct conn *c)
{
    (void)c;
    fail();
}

void conn_resume(struct conn *c, uint32_t reasons)
{
    (void)c, (void)reasons;
    fail();
}

void flow__want_fsync(uint32_t flow, uint64_t offset)
{
    (void)flow, (void)offset;
    fail();
}

void flow__note_awaited(void)
{
    fail();
}

const char *flow__write_refusal(enum topo_mode level)
{
    (void)level;
    fail();
    return NULL;
}

/* ---- A client of a primary in sync mode */

static int set_up(void **state)
{
    (void)state;
    module_state(&paused_worker, flow) = &flow_worker;
    client = (struct conn){.worker = &paused_worker, .out.tag = MEM_TEST};
    flows.leads = true;
    flows.orders.mode = TOPO_SYNC;
    flow_worker.applied[0] = 0;
    flows.slot_offset[SLOT] = flow_primary.sources[0].committed = 0;
    lease_until_ms = GROUP_LEASE_FOREVER;
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    flow__client_closed(&client);
    buf_free(&client.out);
    return 0;
}

static void admit_write(void)
{
    flow__commit_wait_reply(&client, SLOT);
    client.pends_count++;
}

static void run_write(void)
{
    flows.slot_offset[SLOT]++;
    flow_worker.applied[0]++;
    client.pends_count--;
    buf_add(&client.out, REPLY, REPLY_BYTES);
}

static size_t replies_that_may_leave(void)
{
    size_t ready = client.out.len;
    return (client.flags & CONN_COMMITS ? flow_commit_wait(&client, ready) : ready) / REPLY_BYTES;
}

static void test_a_write_in_flight_waits_although_the_replies_before_it_have_left(void **state)
{
    (void)state;
    admit_write();
    admit_write();
    for (size_t left = 0; left < 2; left++) {
        run_write();
        assert_int_equal(replies_that_may_leave(), left);
        flow_primary.sources[0].committed++;
        assert_int_equal(replies_that_may_leave(), left + 1);
    }
}

/* A worker can be paused between two commands, and then sends replies before its next iteration. The
 * node may have a lease again by then, as the only member of a new group does. */
static void test_no_reply_of_a_term_that_has_ended_leaves(void **state)
{
    (void)state;
    admit_write();
    run_write();
    assert_int_equal(replies_that_may_leave(), 0);
    flows.leads = false;
    flow__clients_paused(false, true);
    assert_int_equal(replies_that_may_leave(), 0);
    flow__clients_begin_iteration(&paused_worker);
    assert_true(client.flags & CONN_CLOSING);
}

static void test_the_end_of_a_term_closes_a_connection_whose_write_is_in_flight(void **state)
{
    (void)state;
    admit_write();
    flow__clients_paused(false, true);
    flow__clients_begin_iteration(&paused_worker);
    assert_true(client.flags & CONN_CLOSING);
}

static void test_a_write_admitted_alone_waits_although_the_stream_begins_in_a_new_term(void **state)
{
    (void)state;
    client.last_spec = &(struct cmd_spec){.flags = CMD_WRITE};
    client.pends_count++;
    flow__clients_paused(true, true);
    flow__clients_begin_iteration(&paused_worker);
    run_write();
    assert_int_equal(replies_that_may_leave(), 0);
    flow_primary.sources[0].committed++;
    assert_int_equal(replies_that_may_leave(), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_a_write_in_flight_waits_although_the_replies_before_it_have_left),
        TEST(test_no_reply_of_a_term_that_has_ended_leaves),
        TEST(test_the_end_of_a_term_closes_a_connection_whose_write_is_in_flight),
        TEST(test_a_write_admitted_alone_waits_although_the_stream_begins_in_a_new_term),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
