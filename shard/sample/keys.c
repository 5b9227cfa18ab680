/* shard/sample/keys.c: the plain keys of the sample, which describe a small web shop, and its queue of orders. */
#include "shard/sample/sample_priv.h"

#include <stdio.h>

const struct sample_city sample__cities[SAMPLE_CITIES] = {
    {"Lisbon", -9.14, 38.72},   {"Hanoi", 105.85, 21.03},      {"Nairobi", 36.82, -1.29},
    {"Toronto", -79.38, 43.65}, {"Osaka", 135.50, 34.69},      {"Lima", -77.04, -12.05},
    {"Oslo", 10.75, 59.91},     {"Pune", 73.86, 18.52},        {"Perth", 115.86, -31.95},
    {"Cairo", 31.24, 30.04},    {"São Paulo", -46.63, -23.55}, {"Kraków", 19.94, 50.06}};
static const char *const goods[] = {"telescope", "tripod", "lens",    "tent",  "kettle", "lamp",
                                    "backpack",  "atlas",  "compass", "flask", "camera", "stove"};
static const char *const plans[] = {"free", "free", "free", "pro", "team"};

void sample__person(struct rng *rng, char out[static SAMPLE_NAME_BYTES])
{
    static const char *const first[] = {
        "Ada", "Amir",  "Bea",   "Chen", "Dara",  "Elif",  "Femi", "Greta", "Hugo",   "Ines",
        "Jon", "Kaito", "Leila", "Mai",  "Nadia", "Omar",  "Pia",  "Ravi",  "Sofia",  "Tomás",
        "Uma", "Vera",  "Wen",   "Yara", "Zoë",   "Anika", "Bram", "Carla", "Dmitri", "Esi"};
    static const char *const last[] = {"Okafor", "Silva", "Nguyen", "Berg",  "Haddad",
                                       "Tanaka", "Novak", "Patel",  "Rossi", "Kim",
                                       "Mwangi", "Lopez", "Meyer",  "Singh", "Costa",
                                       "Dubois", "Sato",  "Ali",    "Quinn", "Wang"};
    const char *given = SAMPLE_PICK(rng, first);
    (void)snprintf(out, SAMPLE_NAME_BYTES, "%s %s", given, SAMPLE_PICK(rng, last));
}

static uint32_t below(struct rng *rng, uint32_t bound)
{
    return (uint32_t)rng_below(rng, bound);
}

/* ---- one function for each kind of key */

static void write_user(struct sample *s, const char *key, struct rng *rng)
{
    char name[SAMPLE_NAME_BYTES];
    sample__person(rng, name);
    const char *city = SAMPLE_PICK(rng, sample__cities).name, *plan = SAMPLE_PICK(rng, plans);
    SAMPLE_SEND(s, "HSET|%s|name|%s|city|%s|plan|%s|logins|%u", key, name, city, plan,
                below(rng, 400));
}

static void write_session(struct sample *s, const char *key, struct rng *rng)
{
    uint32_t user = below(rng, 500), ttl_s = 3600 + below(rng, 7 * 86400);
    SAMPLE_SEND(s, "SET|%s|{\"user\":%u,\"theme\":\"%s\"}|EX|%u", key, user,
                user % 3 == 0 ? "dark" : "light", ttl_s);
}

static void write_product(struct sample *s, const char *key, struct rng *rng)
{
    const char *name = SAMPLE_PICK(rng, goods);
    uint32_t price = 5 + below(rng, 400), stock = below(rng, 90);
    SAMPLE_SEND(s,
                "JSON.SET|%s|$|{\"name\":\"%s\",\"price\":%u.95,\"stock\":{\"shop\":%u,"
                "\"warehouse\":%u},\"tags\":[\"outdoor\",\"%s\"]}",
                key, name, price, stock % 7, stock, price > 200 ? "premium" : "basic");
}

static void write_cart(struct sample *s, const char *key, struct rng *rng)
{
    for (uint32_t n = 1 + below(rng, 4); n > 0; n--)
        SAMPLE_SEND(s, "RPUSH|%s|%s", key, SAMPLE_PICK(rng, goods));
}

static void write_wishes(struct sample *s, const char *key, struct rng *rng)
{
    for (uint32_t n = 2 + below(rng, 4); n > 0; n--)
        SAMPLE_SEND(s, "SADD|%s|%s", key, SAMPLE_PICK(rng, goods));
}

static void write_views(struct sample *s, const char *key, struct rng *rng)
{
    SAMPLE_SEND(s, "SET|%s|%u", key, below(rng, 100000));
}

static void write_bestsellers(struct sample *s, const char *key, struct rng *rng)
{
    for (size_t i = 0; i < COUNT_OF(goods); i++)
        SAMPLE_SEND(s, "ZADD|%s|%u|%s", key, below(rng, 5000), goods[i]);
}

static void write_events(struct sample *s, const char *key, struct rng *rng)
{
    static const char *const actions[] = {"view", "view", "view", "add", "buy"};
    for (uint32_t n = 0; n < 300; n++) {
        const char *action = SAMPLE_PICK(rng, actions), *item = SAMPLE_PICK(rng, goods);
        SAMPLE_SEND(s, "XADD|%s|*|action|%s|item|%s|user|%u", key, action, item, below(rng, 500));
    }
}

static void write_shops(struct sample *s, const char *key, struct rng *rng)
{
    (void)rng;
    for (const struct sample_city *c = sample__cities; c < sample__cities + SAMPLE_CITIES; c++)
        SAMPLE_SEND(s, "GEOADD|%s|%.2f|%.2f|%s", key, c->longitude, c->latitude, c->name);
}

static void write_visitors(struct sample *s, const char *key, struct rng *rng)
{
    for (uint32_t n = 0; n < 200; n++)
        SAMPLE_SEND(s, "PFADD|%s|%u", key, below(rng, 500));
}

/* The first SINGLES kinds have one key each. The remaining keys cycle through the other kinds. */
#define SINGLES 4u
static const struct kind {
    const char *name;
    void (*write)(struct sample *s, const char *key, struct rng *rng);
} kinds[] = {
    {"shop:bestsellers", write_bestsellers},
    {"shop:events", write_events},
    {"shop:locations", write_shops},
    {"shop:visitors", write_visitors},
    {"user", write_user},
    {"session", write_session},
    {"product", write_product},
    {"cart", write_cart},
    {"wishlist", write_wishes},
    {"views", write_views},
};
#define REPEATED ((uint32_t)COUNT_OF(kinds) - SINGLES)

static const struct kind *kind_of(uint32_t n)
{
    return &kinds[n < SINGLES ? n : SINGLES + (n - SINGLES) % REPEATED];
}

void sample__key_name(uint32_t n, char out[static SAMPLE_NAME_BYTES])
{
    if (n < SINGLES)
        (void)snprintf(out, SAMPLE_NAME_BYTES, "demo:%s", kind_of(n)->name);
    else
        (void)snprintf(out, SAMPLE_NAME_BYTES, "demo:%s:%u", kind_of(n)->name,
                       (n - SINGLES) / REPEATED);
}

void sample__keys_write(struct sample *s, uint32_t first, uint32_t end)
{
    char key[SAMPLE_NAME_BYTES];
    for (uint32_t n = first; n < end; n++) {
        struct rng rng = sample__rng('k', n);
        sample__key_name(n, key);
        kind_of(n)->write(s, key, &rng);
    }
}

/* Every tenth message is delayed by a day, so that the queue has messages in more than one state. */
void sample__queue_write(struct sample *s, uint32_t first, uint32_t end)
{
    if (first == 0) sample__send(s, 2, BYTES_LIT(""), "MQ|CREATE|" SAMPLE_QUEUE "|MAXDELIVERY|3");
    for (uint32_t n = first; n < end; n++) {
        struct rng rng = sample__rng('q', n);
        const char *item = SAMPLE_PICK(&rng, goods);
        sample__send(s, 2, BYTES_LIT(""), "MQ|PUSH|" SAMPLE_QUEUE "|order|%u|item|%s|user|%u%s",
                     1000 + n, item, below(&rng, 500), n % 10 == 9 ? "|DELAY|86400000" : "");
    }
}
