/* Tests geo commands: their WAL records and keyspace events, polygons, and that the last of several
 * STORE options wins. Polygon results are those of Valkey 9, because the reference server of
 * tests/compat has no polygons. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

#define POLYGON "BYPOLYGON", "4", "12", "37", "18", "37", "18", "39", "12", "39"

static struct fixture *start(void)
{
    struct fixture *f =
        fixture_new(&geo_cmds, &geo_search_cmds, &zset_cmds, &keys_cmds, &list_cmds);
    expect(f, ":4\r\n", "GEOADD", "s", "13.361389", "38.115556", "Palermo", "15.087269",
           "37.502669", "Catania", "12.758489", "38.788135", "edge1", "17.241510", "38.788135",
           "edge2");
    return f;
}

static void test_log_and_events(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect_log(f, "ZADD s 3479099956230698 Palermo 3479447370796909 Catania 3479273021651468 "
                  "edge1 3481342659049484 edge2\n");
    expect(f, ":0\r\n", "GEOADD", "s", "NX", "1", "1", "Palermo");
    expect(f, ":1\r\n", "GEOADD", "s", "XX", "CH", "1", "1", "Palermo");
    expect_log(f, "ZADD s 3377822707026402 Palermo\n");
    expect_events(f, "zadd s\nzadd s\n");
    expect(f, ":1\r\n", "GEOADD", "t", "1", "1", "a"); /* The member is shorter than its score. */
    fixture_free(f);
}

static void test_polygon(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f,
           "*4\r\n*2\r\n$7\r\nCatania\r\n$10\r\n60049.2798\r\n*2\r\n$7\r\nPalermo\r\n$11\r\n143725."
           "9101"
           "\r\n*2\r\n$5\r\nedge2\r\n$11\r\n212408.8908\r\n*2\r\n$5\r\nedge1\r\n$11\r\n212409."
           "0341\r\n",
           "GEOSEARCH", "s", POLYGON, "WITHDIST", "ASC");
    expect(f, "*1\r\n$7\r\nCatania\r\n", "GEOSEARCH", "s", "BYPOLYGON", "3", "12", "37", "18", "37",
           "18", "39");
    expect(f, "-ERR GEOSEARCH BYPOLYGON must have at least 3 vertices\r\n", "GEOSEARCH", "s",
           "BYPOLYGON", "2", "12", "37", "18", "37");
    expect(f, "-ERR invalid number of vertices\r\n", "GEOSEARCH", "s", "BYPOLYGON", "x", "12", "37",
           "18", "37");
    expect(f, "-" ERR_SYNTAX "\r\n", "GEOSEARCH", "s", "BYPOLYGON", "9223372036854775807", "12",
           "37", "18", "37", "18", "39");
    expect(f, "-" ERR_SYNTAX "\r\n", "GEOSEARCH", "s", "FROMMEMBER", "edge1", POLYGON);
    expect(f, "-" ERR_SYNTAX "\r\n", "GEOSEARCH", "s", POLYGON, "BYRADIUS", "1", "km");
    fixture_free(f);
}

static void test_store(void **state)
{
    (void)state;
    struct fixture *f = start();
    (void)run(f, "RPUSH", "d", "x");
    (void)fixture_log(f);
    (void)fixture_events(f);
    expect(f, ":2\r\n", "GEOSEARCHSTORE", "d", "s", "FROMLONLAT", "15", "37", "BYRADIUS", "200",
           "km");
    expect(f, ":2\r\n", "GEORADIUS", "s", "15", "37", "200", "km", "STORE", "no", "STOREDIST", "s");
    expect(f, ":0\r\n", "EXISTS", "no");
    expect(f, ":0\r\n", "GEOSEARCHSTORE", "d", "none", POLYGON);
    expect_events(f, "geosearchstore d\ngeoradiusstore s\ndel d\n");
    expect(f, "$16\r\n56.4412578701582\r\n", "ZSCORE", "s", "Catania");
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_log_and_events),
        cmocka_unit_test(test_polygon),
        cmocka_unit_test(test_store),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
