/* tests/fuzz/fuzz_workspace.c: fuzzes the arguments of WS CREATE, which are the input split at
 * spaces. A workspace id that parses must survive being written and parsed again. */
#include "engines/workspace/workspace.h"
#include "shard/resp/fields.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes rest = bytes_view(data, size), argv[16];
    struct workspace_definition def;
    struct scope again;
    char id[SCOPE_ID_TEXT];
    uint32_t argc = 0;
    assert(scope_of(rest).len + scope_strip(rest).len == size);
    while (rest.len > 0 && argc < COUNT_OF(argv))
        argv[argc++] = fields_cut(&rest, ' ');
    if (workspace_parse(argv, argc, &def) != NULL || def.scope.len == 0) return 0;
    bool read = scope_from_id(scope_id(scope_bytes(&def.scope), id), &again);
    assert(read && bytes_equal(scope_bytes(&again), scope_bytes(&def.scope)));
    (void)workspace_token_fits(&def, argv[argc - 1]);
    return 0;
}
