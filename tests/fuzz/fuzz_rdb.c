/* Reads arbitrary RDB files. Every value that loads must be sound. Skipping a value must end at the
 * same offset as loading it, whether the input arrives whole or a few bytes at a time. */
#include "shard/rdb/rdb.h"
#include "shard/types/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct sliding_input {
    struct rdb_in in;
    const uint8_t *data;
    uint8_t *copy; /* This holds exactly the available bytes, so ASan catches a read past them. */
    size_t len;
};

static bool more(struct rdb_in *in, size_t need)
{
    struct sliding_input *w = container_of(in, struct sliding_input, in);
    rdb_sum(in);
    uint64_t from = rdb_offset(in);
    uint8_t *fresh = mem_alloc(MEM_TEST, need);
    memcpy(fresh, w->data + from, need);
    mem_free(MEM_TEST, w->copy, w->len);
    w->copy = fresh;
    w->len = need;
    in->at = in->summed = fresh;
    in->end = fresh + need;
    in->end_offset = from + need;
    return true;
}

static bool step(struct rdb_file *f, bool builds)
{
    struct record *r = NULL;
    enum rdb_what what = rdb_next(f);
    if (what == RDB_BAD || what == RDB_END) return false;
    if (what != RDB_KEY) return true;
    if (!builds) return rdb_skip_value(f->in, f->type);
    if (!rdb_load_value(f->in, f->type, f->key, f->expire_ms, &r)) return false;
    if (r == NULL) return true;
    assert(value_check(r));
    assert(bytes_equal(record_key(r), f->key));
    record_free(r);
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct rdb_in whole;
    struct sliding_input few = {.data = data};
    struct rdb_file a, b;
    rdb_in_init(&whole, bytes_view(data, size));
    rdb_in_init(&few.in, bytes_view(NULL, 0));
    few.in.size = size;
    few.in.more = more;
    few.in.sums = true;
    bool ok = rdb_open(&a, &whole), same = rdb_open(&b, &few.in);
    assert(ok == same);
    while (ok && step(&a, true)) {
        bool passed = step(&b, false);
        assert(passed);
        assert(rdb_offset(&whole) == rdb_offset(&few.in));
    }
    assert(whole.rc == RC_OK || whole.bad[0] != 0);
    mem_free(MEM_TEST, few.copy, few.len);
    rdb_in_free(&whole);
    rdb_in_free(&few.in);
    return 0;
}
