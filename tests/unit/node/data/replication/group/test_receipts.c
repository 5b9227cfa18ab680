/* Reads the receipts of version 1 as a replica does, and looks them up after its promotion. The
 * source is included here, and the rest of the node is replaced by the few definitions below.
 *
 * The fixture has the UNITS messages that a primary with one shard sent: an empty ledger; a forwarded
 * INCR, a SET and a script with a reply of 70,000 bytes; a transaction across nodes; and the ledger
 * after a reconnect. Existing fixtures are never changed. */
#include "node/data/replication/group/receipts.c" /* NOLINT: see above */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define CHANNEL UINT64_C(0x4b68135075ffbf4f)
enum { INCR = 60, SET, LONG_REPLY, LATER }; /* The serial numbers of the requests. */

struct node node = {.shards = 1};
struct flow_node flows;
struct flow_primary flow_primary;
static struct worker paused_worker = {.hold.on = true};

struct worker *worker_self(void)
{
    return &paused_worker;
}

uint64_t flow_copies(bool *copying_out)
{
    *copying_out = false;
    return 0;
}

/* Only a primary calls the next four functions. */
uint64_t node_txid(struct worker *w)
{
    (void)w;
    fail();
    return 0;
}

void flow__want_output(struct flow_worker *fw)
{
    (void)fw;
    fail();
}

void flow_commit_wait_output(struct conn *c)
{
    (void)c;
    fail();
}

struct flow_client *flow__client(struct conn *c)
{
    static struct flow_client unused;
    (void)c;
    fail();
    return &unused;
}

/* Returns how many of the fixture's records are receipts or ledgers. */
static uint32_t hear_fixture(void)
{
    static uint8_t data[1024];
    static struct flow_message m;
    const char *why;
    uint32_t taken = 0;
    FILE *file = fopen("tests/fixtures/receipts-v1/messages", "rb");
    assert_non_null(file);
    struct bytes in = bytes_view(data, fread(data, 1, sizeof data, file));
    (void)fclose(file);
    while (in.len > 0) {
        struct journal_record_raw u;
        assert_int_equal(flow_message_take(&in, &m, &why), RC_OK);
        for (size_t at = 0; at < m.body.len; at += u.bytes) {
            assert_int_equal(journal_record_decode(m.body.data + at, m.body.len - at, &u), RC_OK);
            taken += u.opcode == OP_TX && flow__take_receipt(0, 0, u.args);
        }
    }
    return taken;
}

static void test_receipts_of_version_1(void **state)
{
    const struct topo_member primary = {.node.bytes = {1}, .incarnation = 1};
    struct bytes reply = {.len = 0};
    (void)state;
    flows.stream = flows.count = 1;
    flows.orders.primary = primary;
    assert_int_equal(hear_fixture(), 5);
    flows.orders.role = GROUP_PRIMARY;
    flow__receipts_obey();
    assert_int_equal(receipts_find(primary, (struct ticket){CHANNEL, INCR}, &reply), RECEIPT_FOUND);
    assert_true(bytes_equal(reply, BYTES_LIT(":1\r\n")));
    assert_int_equal(receipts_find(primary, (struct ticket){CHANNEL, SET}, &reply), RECEIPT_FOUND);
    assert_true(bytes_equal(reply, BYTES_LIT("+OK\r\n")));
    assert_int_equal(receipts_find(primary, (struct ticket){CHANNEL, LONG_REPLY}, &reply),
                     RECEIPT_UNKNOWN);
    assert_int_equal(receipts_find(primary, (struct ticket){CHANNEL, LATER}, &reply),
                     RECEIPT_NOT_RUN);
    flow__receipts_free(0);
}

/* A reply that was dropped to make room must not look like a request that has never run. */
static void test_a_missing_receipt_proves_something_only_until_replies_are_dropped(void **state)
{
    static struct receipts r;
    struct bytes reply;
    (void)state;
    predecessor = (struct topo_member){.node.bytes = {1}, .incarnation = 1};
    for (uint64_t serial = 1; serial <= 3; serial += 2) {
        enter(&r.ledger, (struct ticket){CHANNEL, serial}, false);
        keep_reply(&r, (struct ticket){CHANNEL, serial}, BYTES_LIT("+OK\r\n"));
    }
    inherited[0] = r;
    assert_int_equal(receipts_find(predecessor, (struct ticket){CHANNEL, 2}, &reply),
                     RECEIPT_OVERTAKEN);
    begin_generation(&inherited[0], 0);
    assert_int_equal(receipts_find(predecessor, (struct ticket){CHANNEL, 1}, &reply),
                     RECEIPT_FOUND);
    begin_generation(&inherited[0], 0);
    for (uint64_t serial = 1; serial <= 3; serial++)
        assert_int_equal(receipts_find(predecessor, (struct ticket){CHANNEL, serial}, &reply),
                         RECEIPT_UNKNOWN);
    flow__receipts_free(0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_receipts_of_version_1),
        cmocka_unit_test(test_a_missing_receipt_proves_something_only_until_replies_are_dropped)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
