#include "node/part.h"

const struct worker_part workspace_part = {.state_bytes = 0};
