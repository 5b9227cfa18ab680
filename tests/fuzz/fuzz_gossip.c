/* tests/fuzz/fuzz_gossip.c: fuzzes gossip messages from another node, each given as a type byte, a
 * length byte and a body. Whatever the node receives, its own messages must fit in a frame, and it
 * must never regard itself as suspected. */
#include "cluster/gossip/gossip.h"
#include "shard/base/assert.h"
#include "shard/base/limits.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_size(void *ctx, struct topo_id to, uint8_t type, struct bytes body)
{
    (void)ctx, (void)to, (void)type;
    assert(body.len <= BUS_BODY_BYTES_MAX);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct topo_id me, other;
    struct topology *t;
    memset(&me, 'a', sizeof me);
    memset(&other, 'b', sizeof other);
    if (topology_new(&t) != RC_OK) return 0;
    struct gossip *g = gossip_new(&(struct gossip_opts){.me = {me, 1}, .send = check_size});
    gossip_offer(g, t, 1, (struct node_vitals){0});
    for (size_t at = 0; at + 2 <= size && data[at + 1] <= size - at - 2; at += 2u + data[at + 1])
        (void)gossip_receive(g, at + 1, other, data[at], bytes_view(data + at + 2, data[at + 1]));
    assert(!gossip_vitals(g, me)->suspected);
    gossip_free(g);
    topology_free(t);
    return 0;
}
