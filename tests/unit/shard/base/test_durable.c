/* Replaces a real file, and notes at each sync what a power failure could leave under its name. */
#include "shard/base/durable.h"

#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static char folder[] = "/tmp/moon-durable-XXXXXX", path[64];
static struct {
    struct stat synced, named;
} syncs[2];
static uint32_t syncs_count, failing_sync;

int fsync(int fd) /* This takes the place of libc's. */
{
    assert_true(syncs_count < 2);
    assert_int_equal(fstat(fd, &syncs[syncs_count].synced), 0);
    assert_int_equal(stat(path, &syncs[syncs_count].named), 0);
    errno = EIO;
    return ++syncs_count == failing_sync ? -1 : 0;
}

static bool replace(uint32_t failing)
{
    syncs_count = 0;
    failing_sync = failing;
    assert_int_equal(truncate(path, 0), 0);
    return durable_replace(path, BYTES_LIT("new"), false);
}

static void test_the_file_is_synced_before_it_gets_its_name_and_the_folder_afterwards(void **state)
{
    (void)state;
    struct stat parent;
    assert_true(replace(0));
    assert_int_equal(syncs_count, 2);
    assert_int_equal(syncs[0].synced.st_size, 3);
    assert_int_equal(syncs[0].named.st_size, 0);
    assert_int_equal(stat(folder, &parent), 0);
    assert_int_equal(syncs[1].synced.st_ino, parent.st_ino);
    assert_int_equal(syncs[1].named.st_ino, syncs[0].synced.st_ino);
}

static void test_a_failed_sync_is_reported(void **state)
{
    (void)state;
    struct stat file;
    assert_false(replace(2));
    assert_false(replace(1));
    assert_int_equal(errno, EIO);
    assert_int_equal(stat(path, &file), 0);
    assert_int_equal(file.st_size, 0);
}

static int set_up(void **state)
{
    (void)state;
    if (mkdtemp(folder) == NULL) return -1;
    (void)snprintf(path, sizeof path, "%s/file", folder);
    return close(creat(path, 0600));
}

static int tear_down(void **state)
{
    (void)state;
    return unlink(path) == 0 ? rmdir(folder) : -1; /* That fails if a temporary file is left. */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_file_is_synced_before_it_gets_its_name_and_the_folder_afterwards),
        cmocka_unit_test(test_a_failed_sync_is_reported),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
