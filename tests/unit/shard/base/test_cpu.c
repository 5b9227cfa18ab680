#include "shard/base/cgroup.h"
#include "shard/base/cpu.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static char root[64];

static int make_root(void **state)
{
    (void)state;
    snprintf(root, sizeof root, "/tmp/moon-test-cpu-XXXXXX");
    return mkdtemp(root) != NULL ? 0 : -1;
}

static int remove_root(void **state)
{
    (void)state;
    char command[96];
    snprintf(command, sizeof command, "rm -r %s", root);
    return system(command);
}

/* Writes the file <root>/<path>, and creates its parent directories. */
static void put(const char *path, const char *text)
{
    char full[256];
    snprintf(full, sizeof full, "%s/%s", root, path);
    for (char *slash = strchr(full + 1, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = '\0';
        assert_true(mkdir(full, 0755) == 0 || errno == EEXIST);
        *slash = '/';
    }
    FILE *f = fopen(full, "w");
    assert_non_null(f);
    fputs(text, f);
    fclose(f);
}

static void test_no_quota(void **state)
{
    (void)state;
    put("cpu.max", "max 100000\n");
    put("cpu/cpu.cfs_quota_us", "-1\n");
    put("cpu/cpu.cfs_period_us", "100000\n");
    assert_int_equal(cgroup_cpus_of("", root), UINT32_MAX);
    assert_int_equal(cgroup_cpus_of("0::/\n", root), UINT32_MAX);
    assert_int_equal(cgroup_cpus_of("0::/a/b\n3:cpu,cpuacct:/a/b\n", root), UINT32_MAX);
    assert_int_equal(cgroup_cpus_of("no such form", root), UINT32_MAX);
    assert_int_equal(cgroup_cpus_of("0:", root), UINT32_MAX);
}

static void test_version_2_takes_the_smallest_on_the_way_up(void **state)
{
    (void)state;
    put("system.slice/cpu.max", "350000 100000\n");
    put("system.slice/moon.service/cpu.max", "max 100000\n");
    assert_int_equal(cgroup_cpus_of("0::/system.slice/moon.service\n", root), 4);
    put("system.slice/moon.service/cpu.max", "150000 100000\n");
    assert_int_equal(cgroup_cpus_of("0::/system.slice/moon.service\n", root), 2);
    assert_int_equal(cgroup_cpus_of("0::/system.slice/other.service\n", root), 4);
    put("system.slice/moon.service/cpu.max", "1000 100000\n");
    assert_int_equal(cgroup_cpus_of("0::/system.slice/moon.service\n", root), 1);
}

static void test_version_1(void **state)
{
    (void)state;
    put("cpu/docker/12/cpu.cfs_quota_us", "200000\n");
    put("cpu/docker/12/cpu.cfs_period_us", "100000\n");
    static const char groups[] = "5:cpuset:/docker/12\n4:cpuacct,cpu:/docker/12\n0::/\n";
    assert_int_equal(cgroup_cpus_of(groups, root), 2);
    assert_int_equal(cgroup_cpus_of("4:cpuacct:/docker/12\n", root), UINT32_MAX);
    assert_int_equal(cgroup_cpus_of("4:cpuset:/docker/12\n", root), UINT32_MAX);
}

/* In a container, the cgroup path is the host's and does not exist, so the limits at the cgroup
 * root apply. */
static void test_the_root_counts_where_the_path_is_not_there(void **state)
{
    (void)state;
    put("cpu/cpu.cfs_quota_us", "300000\n");
    assert_int_equal(cgroup_cpus_of("4:cpu,cpuacct:/kubepods/pod7/99\n", root), 3);
}

static void assert_list(const char *text, uint64_t expected)
{
    cpu_set_t set;
    uint64_t found = 0;
    assert_true(cpu_parse_list(text, &set));
    for (size_t i = 0; i < 64; i++)
        found |= (uint64_t)(CPU_ISSET(i, &set) != 0) << i;
    assert_int_equal(found, expected);
}

static void test_lists(void **state)
{
    (void)state;
    assert_list("0", 1);
    assert_list("1,3", 0xa);
    assert_list("0-3", 0xf);
    assert_list("0-7:2,1", 0x57);
    static const char *const bad[] = {
        "",    "a",  "1,", "1-",   "3-1",    "0-3:", "0-3:0",
        "1 2", "-1", ",1", "4096", "0-4096", "1:2",  "99999999999999999999"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        cpu_set_t set;
        if (cpu_parse_list(bad[i], &set)) fail_msg("%s is no list", bad[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_quota),
        cmocka_unit_test(test_version_2_takes_the_smallest_on_the_way_up),
        cmocka_unit_test(test_version_1),
        cmocka_unit_test(test_the_root_counts_where_the_path_is_not_there),
        cmocka_unit_test(test_lists),
    };
    return cmocka_run_group_tests(tests, make_root, remove_root);
}
