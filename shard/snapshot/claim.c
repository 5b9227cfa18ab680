#include "shard/snapshot/claim.h"

#include <stdatomic.h>

#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#define ELEMENT_COPIES 3u

static _Atomic uint64_t all_claims;

bool snap_claim(uint64_t *claim, uint64_t element_bytes)
{
    if (element_bytes < SNAP_LARGE_BYTES) return true;
    uint64_t bytes = ELEMENT_COPIES * min_u64(element_bytes, headroom_element_max());
    if (bytes <= *claim) return true;
    uint64_t more = bytes - *claim, all = atomic_fetch_add(&all_claims, more) + more;
    if (all > bytes && all > headroom_left() / 2) {
        all_claims -= more;
        return false;
    }
    *claim = bytes;
    return true;
}

void snap_claim_end(uint64_t *claim, bool was_used)
{
    if (*claim == 0) return;
    if (was_used) (void)headroom_fits_pages(2 * *claim);
    all_claims -= *claim;
    *claim = 0;
}
