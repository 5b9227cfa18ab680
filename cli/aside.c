/* moonctl data list, restore and delete, for the copies of its data that a node has set aside. Each
 * copy is a data directory under DIR/aside, so it is restored like any directory backup. The node
 * may be running. */
#include "cli/aside.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <unistd.h>

#include "cli/backup/store.h"
#include "cli/output.h"
#include "shard/resp/fields.h"

#define NEXT_LIST "`moonctl data list DIR` shows the names."

static struct store_path path_in(const char *dir, const char *name, const char *rest)
{
    struct store_path p;
    snprintf(p.text, sizeof p.text, "%s/aside/%s%s", dir, name, rest);
    return p;
}

static uint64_t bytes_of_copy(struct store *s, const char *name)
{
    struct buf files = {.tag = MEM_CONN};
    uint64_t sum = 0;
    if (store_list(s, store_path("%s/log", name).text, &files) != CLI_OK) files.len = 0;
    EACH_IN (const struct store_name, n, &files) {
        sum += n->bytes;
    }
    buf_free(&files);
    return sum;
}

/* Returns the copy's description, or NULL if there is no finished copy of that name. */
static const char *about_of(const char *dir, const char *name)
{
    bool is_plain = name[0] != '.' && strchr(name, '/') == NULL && strstr(name, ".part") == NULL;
    return is_plain ? cli_read_file(path_in(dir, name, "/ABOUT").text) : NULL;
}

/* The keys of a damaged WAL were never counted. */
static double keys_of(struct bytes about)
{
    return fields_text(about, "keys").len > 0 ? fields_number(about, "keys") : (double)NAN;
}

enum cli_exit aside_list(const char *dir)
{
    struct store s;
    struct buf names = {.tag = MEM_CONN};
    if (access(dir, R_OK) != 0)
        return cli_fail(CLI_NOT_FOUND, NULL, "data: cannot read %s: %s", dir, strerror(errno));
    enum cli_exit code = store_open(&s, path_in(dir, "", "").text);
    if (code != CLI_OK) return code;
    code = store_list(&s, "", &names);
    if (code != CLI_OK && code != CLI_NOT_FOUND) return store_fail(&s, code, "data");
    output_begin("data.list");
    output_table("copies", "name reason keys position size_bytes");
    EACH_IN (struct store_name, n, &names) {
        n->text[strcspn(n->text, "/")] = 0;
        const char *text = about_of(dir, n->text);
        if (text == NULL) continue;
        struct bytes about = bytes_of(text);
        OUTPUT_ROW(AS_WORDS(n->text, STYLE_PLAIN), AS_TEXT(fields_text(about, "reason")),
                   AS_NUMBER(keys_of(about)), AS_TEXT(fields_text(about, "position")),
                   AS_BYTES(bytes_of_copy(&s, n->text)));
    }
    output_end();
    if (names.len == 0) fprintf(stderr, "nothing is set aside in %s\n", dir);
    buf_free(&names);
    store_close(&s);
    return CLI_OK;
}

static enum cli_exit no_such_copy(const char *dir, const char *name)
{
    return cli_fail(CLI_NOT_FOUND, NEXT_LIST, "data: nothing is set aside as %.80s in %s", name,
                    dir);
}

enum cli_exit aside_remove(const char *dir, const char *name, bool yes, bool dry_run)
{
    struct store s;
    const char *about = about_of(dir, name);
    if (about == NULL) return no_such_copy(dir, name);
    double keys = keys_of(bytes_of(about));
    if (isnan(keys))
        printf("%s has keys that may exist nowhere else\n", name);
    else
        printf("%s has %.0f keys, which may exist nowhere else\n", name, keys);
    (void)fflush(stdout);
    if (dry_run) return CLI_OK;
    if (!yes && !cli_confirm("Delete it?")) return CLI_REFUSED;
    enum cli_exit code = store_open(&s, path_in(dir, "", "").text);
    if (code != CLI_OK) return code;
    code = store_remove_all(&s, name, NULL, NULL);
    code = code == CLI_OK ? CLI_OK : store_fail(&s, code, "data");
    store_close(&s);
    return code;
}

enum cli_exit aside_restore(int argc, char **argv)
{
    if (argc < 3 || argv[1][0] == '-' || argv[2][0] == '-')
        return cli_fail(CLI_USAGE, NEXT_LIST,
                        "data: restore takes a directory and a name, and then the options of "
                        "`moonctl restore`");
    if (about_of(argv[1], argv[2]) == NULL) return no_such_copy(argv[1], argv[2]);
    argv[2] = cli_keep(bytes_of(path_in(argv[1], argv[2], "").text));
    argv[1] = argv[0];
    return cli_restore(argc - 1, argv + 1);
}
