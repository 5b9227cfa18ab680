/* shard/sample/articles.c: the articles of the sample, with a search index and a vector set.
 *
 * No model computes the vectors. Each topic, subject, angle and audience stands for a fixed random
 * direction, and an article's vector is a weighted sum of its directions plus noise. As with real
 * embeddings, topics form clusters, subjects form smaller ones inside them, and articles that share
 * words are near each other. */
#include "shard/sample/sample_priv.h"

#include <math.h>
#include <stdio.h>

#define DIM 384u
#define SUBJECTS 6u
/* The vector set holds the vectors of at most this many articles, the first ones. */
#define VECTOR_SET_MAX 2500u

// clang-format off
static const struct topic {
    const char *name, *subjects[SUBJECTS];
} topics[] = {
    {"astronomy", {"lunar craters", "black holes", "comets", "radio telescopes", "exoplanets", "solar eclipses"}},
    {"cooking", {"sourdough bread", "fresh pasta", "green curry", "pickled vegetables", "dark chocolate", "fish soup"}},
    {"databases", {"write-ahead logs", "vector indexes", "query planners", "replication", "cache eviction", "transactions"}},
    {"gardening", {"tomato plants", "compost", "fruit trees", "herb beds", "drip irrigation", "wild bees"}},
    {"music", {"jazz harmony", "violin bows", "drum machines", "choir singing", "vinyl records", "guitar tuning"}},
    {"travel", {"night trains", "mountain huts", "island ferries", "street markets", "desert roads", "city walks"}},
    {"health", {"deep sleep", "strength training", "blood pressure", "vitamins", "back pain", "marathon running"}},
    {"finance", {"index funds", "mortgages", "inflation", "household budgets", "pensions", "exchange rates"}},
    {"history", {"Roman roads", "the printing press", "silk trade", "medieval castles", "steam engines", "ancient maps"}},
    {"oceans", {"coral reefs", "whale songs", "tides", "deep sea vents", "kelp forests", "sea ice"}},
};
static const char *const angles[] = {
    "A short guide to", "Common mistakes about", "The science of", "Ten questions on", "A year with", "The future of",
    "Myths about", "Field notes on", "The cost of", "How we measure", "In praise of", "New findings on"};
static const char *const audiences[] = {"beginners", "experts", "students", "families", "teachers", "sceptics", "writers", "engineers"};
// clang-format on

void sample__article_name(uint32_t n, char out[static SAMPLE_NAME_BYTES])
{
    (void)snprintf(out, SAMPLE_NAME_BYTES, "demo:article:%u", n);
}

void sample__index_write(struct sample *s, uint32_t first, uint32_t end)
{
    (void)first, (void)end;
    SAMPLE_SEND(s,
                "FT.CREATE|" SAMPLE_INDEX
                "|ON|HASH|PREFIX|1|demo:article:|TEMPORAL|RETAIN|86400000|"
                "SCHEMA|title|TEXT|body|TEXT|topic|TAG|year|NUMERIC|SORTABLE|vec|VECTOR|HNSW|8|"
                "TYPE|FLOAT32|DIM|%u|DISTANCE_METRIC|COSINE|EF_CONSTRUCTION|100",
                DIM);
}

static void add_direction(float vector[static DIM], uint32_t kind, uint32_t n, float weight)
{
    struct rng rng = sample__rng(kind, n);
    for (uint32_t i = 0; i < DIM; i++)
        vector[i] += weight * ((float)(rng_next(&rng) >> 40) / (1 << 23) - 1);
}

static void normalize(float vector[static DIM])
{
    float squares = 0;
    for (uint32_t i = 0; i < DIM; i++)
        squares += vector[i] * vector[i];
    for (uint32_t i = 0; i < DIM; i++)
        vector[i] /= sqrtf(squares);
}

static float fraction(struct rng *rng)
{
    return (float)rng_below(rng, 1000) / 1000;
}

static void write_article(struct sample *s, uint32_t n)
{
    struct rng rng = sample__rng('a', n);
    uint32_t topic = (uint32_t)rng_below(&rng, COUNT_OF(topics));
    uint32_t subject = (uint32_t)rng_below(&rng, SUBJECTS);
    uint32_t aside = (subject + 1 + (uint32_t)rng_below(&rng, SUBJECTS - 1)) % SUBJECTS;
    uint32_t angle = (uint32_t)rng_below(&rng, COUNT_OF(angles));
    uint32_t audience = (uint32_t)rng_below(&rng, COUNT_OF(audiences));
    uint32_t year = 2000 + (uint32_t)rng_below(&rng, 26);
    float vector[DIM] = {0};
    add_direction(vector, 'T', topic, 1);
    add_direction(vector, 'S', topic * SUBJECTS + subject, 0.8f);
    add_direction(vector, 'S', topic * SUBJECTS + aside, 0.7f * fraction(&rng));
    add_direction(vector, 'A', angle, 0.2f + 0.2f * fraction(&rng));
    add_direction(vector, 'U', audience, 0.2f);
    add_direction(vector, 'Y', 0, (float)(year - 2000) / 60);
    add_direction(vector, 'N', n, 0.35f);
    normalize(vector);

    char key[SAMPLE_NAME_BYTES];
    const struct topic *t = &topics[topic];
    struct bytes blob = bytes_view(vector, sizeof vector);
    sample__article_name(n, key);
    sample__send(s, 1, blob,
                 "HSET|%s|title|%s %s|body|An article on %s for %s. It explains %s and compares "
                 "that subject with %s.|topic|%s|year|%u|vec|?",
                 key, angles[angle], t->subjects[subject], t->name, audiences[audience],
                 t->subjects[subject], t->subjects[aside], t->name, year);
    if (n < VECTOR_SET_MAX)
        sample__send(s, 1, blob,
                     "VADD|" SAMPLE_VECTOR_SET "|FP32|?|%s|SETATTR|"
                     "{\"title\":\"%s %s\",\"topic\":\"%s\",\"year\":%u}",
                     key, angles[angle], t->subjects[subject], t->name, year);
}

void sample__articles_write(struct sample *s, uint32_t first, uint32_t end)
{
    for (uint32_t n = first; n < end; n++)
        write_article(s, n);
}
