#include "shard/base/file_mode.h"

static mode_t inherited;

void file_mode_restrict(void)
{
    inherited = umask(0);
    (void)umask(inherited | S_IWGRP | S_IRWXO);
}

mode_t file_mode_shared(mode_t mode)
{
    return mode & ~inherited;
}
