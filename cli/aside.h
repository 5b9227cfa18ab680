/* cli/aside.h: the files that a node has set aside (node/data/persistence/aside.h), for `moonctl data`. */
#ifndef MOON_CLI_ASIDE_H
#define MOON_CLI_ASIDE_H

#include "cli/cli.h"

enum cli_exit aside_list(const char *dir);
enum cli_exit aside_remove(const char *dir, const char *name, bool yes, bool dry_run);
/* argv is "restore DIR NAME OPTION…", where the options are those of `moonctl restore`. */
enum cli_exit aside_restore(int argc, char **argv);

#endif
