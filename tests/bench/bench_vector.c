/* bench_vector: measures the time of vector searches, and their recall against an exhaustive
 * search.
 *
 *   bench_vector                                20,000 random vectors around 1,000 centers
 *   bench_vector FOLDER [BITS [COUNT [EF …]]]   defaults: 4 bits, all vectors, EF 32 64 128
 *
 * The folder has vectors-384.f16 and queries-384.f16: rows of 384 half floats. */
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "engines/search/vector/vector.h"
#include "shard/base/assert.h"
#include "shard/base/clock.h"
#include "shard/base/rng.h"

enum { DIM = 384, K = 10, QUERIES = 1000, ROUNDS = 7 };

struct rows {
    float *data; /* Most clients send vectors as floats. */
    uint32_t count;
};

static float from_half(uint16_t half)
{
    uint32_t bits = (uint32_t)(half & 0x8000) << 16 | (uint32_t)(half & 0x7fff) << 13;
    float f;
    memcpy(&f, &bits, sizeof f);
    return f * 0x1p112f;
}

static struct rows rows_open(const char *folder, const char *name)
{
    char path[4096];
    struct stat st;
    (void)snprintf(path, sizeof path, "%s/%s", folder, name);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0) {
        perror(path);
        exit(1);
    }
    size_t bytes = (size_t)st.st_size, numbers = bytes / 2;
    const uint16_t *halves = mmap(NULL, bytes, PROT_READ, MAP_PRIVATE, fd, 0);
    assert(halves != MAP_FAILED);
    (void)close(fd);
    struct rows r = {.data = malloc(sizeof(float) * numbers), .count = (uint32_t)(numbers / DIM)};
    assert(r.data != NULL);
    for (size_t i = 0; i < numbers; i++)
        r.data[i] = from_half(halves[i]);
    return r;
}

/* Returns a nearly normal random value, from the sum of twelve uniform ones. */
static float draw(struct rng *r)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < 3; i++)
        for (uint64_t bits = rng_next(r); bits != 0; bits >>= 16)
            sum += bits & 0xffff;
    return (float)sum / 65536 - 6;
}

/* Generates random vectors around cluster centers. The centers are the same for every seed. */
static struct rows rows_draw(uint32_t count, uint64_t seed)
{
    enum { CENTERS = 1000 };
    struct rows r = {.data = malloc(sizeof(float) * DIM * (count + CENTERS)), .count = count};
    struct rng centers, noise;
    assert(r.data != NULL);
    rng_seed(&centers, 1);
    rng_seed(&noise, seed);
    float *center = r.data + (size_t)count * DIM;
    for (uint32_t i = 0; i < CENTERS * DIM; i++)
        center[i] = draw(&centers);
    for (uint32_t i = 0; i < count; i++) {
        const float *around = center + rng_below(&noise, CENTERS) * DIM;
        for (uint32_t at = 0; at < DIM; at++)
            r.data[(size_t)i * DIM + at] = around[at] + draw(&noise);
    }
    return r;
}

static struct bytes row(void *ctx, uint32_t i)
{
    const struct rows *r = ctx;
    return bytes_view(r->data + (size_t)i * DIM, sizeof(float) * DIM);
}

static double search(struct vectors *v, struct rows *vectors, struct bytes query, uint32_t ef,
                     struct vector_hit *out)
{
    struct vector_query q = {.blob = query, .k = K, .ef = ef, .blob_of = row, .ctx = vectors};
    struct vector_search *s;
    uint32_t count;
    uint64_t before = clock_thread_cpu_ns();
    enum rc rc = vector_search_new(v, &q, &s);
    assert(rc == RC_OK);
    while (vector_search_step(s, UINT32_MAX)) {
    }
    double us = (double)(clock_thread_cpu_ns() - before) / 1000;
    const struct vector_hit *hits = vector_search_hits(s, &count);
    assert(count == K);
    memcpy(out, hits, sizeof *out * K);
    vector_search_free(s);
    return us;
}

int main(int argc, char **argv)
{
    setvbuf(stdout, NULL, _IOLBF, 0);
    struct rows vectors = argc > 1 ? rows_open(argv[1], "vectors-384.f16") : rows_draw(20000, 2);
    struct rows queries = argc > 1 ? rows_open(argv[1], "queries-384.f16") : rows_draw(QUERIES, 3);
    uint32_t count = argc > 3 ? (uint32_t)atoi(argv[3]) : vectors.count;
    struct vector_opts opts = {.dim = DIM,
                               .metric = VECTOR_COSINE,
                               .type = VECTOR_FLOAT32,
                               .bits = (uint8_t)(argc > 2 ? atoi(argv[2]) : 4),
                               .m = 16,
                               .ef_construction = 200,
                               .seed = 1,
                               .blob_of = row,
                               .ctx = &vectors};
    struct vectors *v = vectors_new(&opts);
    uint64_t before = clock_thread_cpu_ns();
    for (uint32_t i = 0; i < count; i++) {
        enum rc rc = vectors_put(v, i, row(&vectors, i));
        assert(rc == RC_OK);
    }
    while (vectors_work(v, UINT32_MAX)) {
    }
    printf("%" PRIu64 " vectors, %u bits: built in %.1f s, %.0f bytes each\n", vectors_count(v),
           opts.bits, (double)(clock_thread_cpu_ns() - before) / 1e9,
           (double)vectors_bytes(v) / count);

    static struct vector_hit exact[QUERIES][K], found[K];
    static double us[QUERIES];
    /* With 5,000 candidates the search is in effect exhaustive, which gives the exact
     * neighbours. */
    for (uint32_t i = 0; i < QUERIES; i++)
        (void)search(v, &vectors, row(&queries, i), 5000, exact[i]);
    static const char *const usual[] = {"32", "64", "128"};
    uint32_t efs = argc > 4 ? (uint32_t)argc - 4 : 3;
    for (uint32_t e = 0; e < efs; e++) {
        uint32_t ef = (uint32_t)atoi(argc > 4 ? argv[4 + e] : usual[e]), hits = 0;
        double sum = 0;
        /* Keep each query's best time, because other programs disturb some rounds but not all. */
        for (uint32_t round = 0; round < ROUNDS; round++)
            for (uint32_t i = 0; i < QUERIES; i++) {
                double now = search(v, &vectors, row(&queries, i), ef, found);
                us[i] = round == 0 || now < us[i] ? now : us[i];
                /* Recall is counted by distance: a result is a hit if it is no farther away than
                 * the K-th exact neighbour. */
                for (uint32_t k = 0; k < K && round == 0; k++)
                    hits += found[k].distance <= exact[i][K - 1].distance;
            }
        for (uint32_t i = 0; i < QUERIES; i++)
            sum += us[i];
        printf("ef %4u: recall@%d %.4f, %.1f us\n", ef, K, (double)hits / (QUERIES * K),
               sum / QUERIES);
    }
    vectors_free(v);
    return 0;
}
