/* shard/base/file_mode.h: who may use the files that Moon creates. They are created with the widest
 * modes, and one umask decides. Only files that hold secrets ask for less. */
#ifndef MOON_BASE_FILE_MODE_H
#define MOON_BASE_FILE_MODE_H

#include <sys/stat.h>

#define FILE_MODE 0666
#define FOLDER_MODE 0777
#define SECRET_FILE_MODE 0600

/* Adds to the umask, so that the group can at most read, and others can do nothing. Call it once,
 * before any thread starts. */
void file_mode_restrict(void);
/* Applies the umask that the process was started with, for what is meant to be used by others. */
mode_t file_mode_shared(mode_t mode);

#endif
