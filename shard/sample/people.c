/* shard/sample/people.c: the graph of the sample: people who live in cities, work at companies and know each other.
 *
 * Nodes are numbered by their property `id`: first the cities, then the companies, then the people. An edge leads only to a node
 * with a lower number, so it can be created in the same step as its source. Colleagues tend to know each other and to live in one
 * city, which gives the graph communities. Jobs have valid time, for VALID_AT.
 * Mentors give parallel edges, and companies that hold their own shares give loops. */
#include "shard/sample/sample_priv.h"

#define YEAR_MS INT64_C(31557600000)
#define MS_OF_YEAR(year) (((int64_t)(year) - 1970) * YEAR_MS)

enum statement { CITIES, COMPANIES, PEOPLE, LIVES_IN, WORKS_AT, KNOWS, MENTORS, OWNS, STATEMENTS };
static const char *const statements[STATEMENTS] = {
    [CITIES] = "CREATE (:City {id: r[0], name: r[1]})",
    [COMPANIES] = "CREATE (:Company {id: r[0], name: r[1], founded: r[2]})",
    [PEOPLE] = "CREATE (:Person {id: r[0], name: r[1], age: r[2]})",
    [LIVES_IN] = "MATCH (a:Person {id: r[0]}), (b:City {id: r[1]}) CREATE (a)-[:LIVES_IN]->(b)",
    [WORKS_AT] = "MATCH (a:Person {id: r[0]}), (b:Company {id: r[1]}) "
                 "CREATE (a)-[:WORKS_AT {role: r[2], valid_from: r[3], valid_to: r[4]}]->(b)",
    [KNOWS] = "MATCH (a:Person {id: r[0]}), (b:Person {id: r[1]}) "
              "CREATE (a)-[:KNOWS {since: r[2]}]->(b)",
    [MENTORS] = "MATCH (a:Person {id: r[0]}), (b:Person {id: r[1]}) CREATE (b)-[:MENTORS]->(a)",
    [OWNS] = "MATCH (a:Company {id: r[0]}) CREATE (a)-[:HOLDS_SHARES {percent: r[1]}]->(a)",
};

struct batch {
    uint32_t cities, companies;
    struct buf rows[STATEMENTS]; /* Cypher lists, each followed by a comma. */
};

static void add_company(struct batch *b, uint32_t id, struct rng *rng)
{
    static const char *const first[] = {"Amber",   "Blue",   "Cedar", "Delta",   "Ember", "Fjord",
                                        "Granite", "Harbor", "Iris",  "Juniper", "Kite",  "Lunar"};
    static const char *const second[] = {"Labs",  "Foods",  "Optics", "Rail",
                                         "Books", "Energy", "Health", "Studio"};
    const char *name = SAMPLE_PICK(rng, first), *trade = SAMPLE_PICK(rng, second);
    buf_addf(&b->rows[COMPANIES], "[%u,'%s %s',%u],", id, name, trade,
             1960 + (uint32_t)rng_below(rng, 50));
    if (id % 4 == 1) buf_addf(&b->rows[OWNS], "[%u,%u],", id, 1 + (uint32_t)rng_below(rng, 9));
}

/* Adds a person's jobs. One person in four had another job before the current one. */
static void add_jobs(struct batch *b, uint32_t id, uint32_t company, struct rng *rng)
{
    static const char *const roles[] = {"engineer", "designer", "analyst", "manager", "cook"};
    const char *role = SAMPLE_PICK(rng, roles);
    long long since = MS_OF_YEAR(2016 + rng_below(rng, 9));
    buf_addf(&b->rows[WORKS_AT], "[%u,%u,'%s',%lld,null],", id, b->cities + company, role, since);
    if (rng_below(rng, 4) > 0) return;
    buf_addf(&b->rows[WORKS_AT], "[%u,%u,'%s',%lld,%lld],", id,
             b->cities + (uint32_t)rng_below(rng, b->companies), role, since - 5 * YEAR_MS, since);
}

static void add_person(struct batch *b, uint32_t id, struct rng *rng)
{
    char name[SAMPLE_NAME_BYTES];
    uint32_t first_person = b->cities + b->companies, n = id - first_person;
    uint32_t company = n % b->companies, colleagues = n / b->companies;
    sample__person(rng, name);
    buf_addf(&b->rows[PEOPLE], "[%u,'%s',%u],", id, name, 30 + (uint32_t)rng_below(rng, 35));
    buf_addf(&b->rows[LIVES_IN], "[%u,%u],", id, company % b->cities);
    add_jobs(b, id, company, rng);
    if (colleagues == 0) return;
    uint32_t known = rng_below(rng, 8) == 0
                         ? first_person + (uint32_t)rng_below(rng, n)
                         : id - b->companies * (1 + (uint32_t)rng_below(rng, colleagues));
    buf_addf(&b->rows[KNOWS], "[%u,%u,%u],", id, known, 2005 + (uint32_t)rng_below(rng, 20));
    if (id % 10 == 0) buf_addf(&b->rows[MENTORS], "[%u,%u],", id, known);
}

static void send_rows(struct sample *s, struct bytes rows, const char *statement)
{
    struct buf query;
    buf_init(&query, MEM_NODE);
    buf_add_bytes(&query, BYTES_LIT("CYPHER rows=["));
    buf_add(&query, rows.data, rows.len - 1);
    buf_addf(&query, "] UNWIND $rows AS r %s", statement);
    sample__send(s, 1, buf_bytes(&query), "GRAPH.QUERY|" SAMPLE_GRAPH "|?");
    buf_free(&query);
}

void sample__people_write(struct sample *s, uint32_t first, uint32_t end)
{
    static const char *const labels[] = {"City", "Company", "Person"};
    uint32_t cities = 1 + s->sizes.nodes / 50;
    struct batch b = {.cities = cities < SAMPLE_CITIES ? cities : SAMPLE_CITIES,
                      .companies = 1 + s->sizes.nodes / 25};
    for (size_t i = 0; first == 0 && i < COUNT_OF(labels); i++)
        SAMPLE_SEND(s, "GRAPH.QUERY|" SAMPLE_GRAPH "|CREATE INDEX FOR (n:%s) ON (n.id)", labels[i]);
    for (size_t i = 0; i < STATEMENTS; i++)
        buf_init(&b.rows[i], MEM_NODE);
    for (uint32_t id = first; id < end; id++) {
        struct rng rng = sample__rng('p', id);
        if (id < b.cities)
            buf_addf(&b.rows[CITIES], "[%u,'%s'],", id, sample__cities[id].name);
        else if (id < b.cities + b.companies)
            add_company(&b, id, &rng);
        else
            add_person(&b, id, &rng);
    }
    for (size_t i = 0; i < STATEMENTS; i++) {
        if (b.rows[i].len > 0) send_rows(s, buf_bytes(&b.rows[i]), statements[i]);
        buf_free(&b.rows[i]);
    }
}
