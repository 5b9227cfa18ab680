/* moonctl completion. The completion scripts call `moonctl --words` and `moonctl VERB --words`, so
 * they never become outdated. */
#include <stdio.h>

#include "cli/args.h"
#include "cli/cli.h"

static const char *const scripts[] = {
    "_moonctl() {\n"
    "    local verb=() typed=${COMP_WORDS[COMP_CWORD]}\n"
    "    ((COMP_CWORD > 1)) && verb=(\"${COMP_WORDS[1]}\")\n"
    "    ((COMP_CWORD > 2)) && [[ $typed != -* ]] && return\n"
    "    mapfile -t COMPREPLY < <(compgen -W \"$(moonctl \"${verb[@]}\" --words 2>/dev/null)\" -- "
    "\"$typed\")\n"
    "}\n"
    "complete -o default -F _moonctl moonctl\n",

    "#compdef moonctl\n"
    "_moonctl() {\n"
    "    local -a verb\n"
    "    ((CURRENT > 2)) && verb=($words[2])\n"
    "    if ((CURRENT > 3)) && [[ $PREFIX != -* ]]; then _files; return; fi\n"
    "    compadd -- $(moonctl $verb --words 2>/dev/null)\n"
    "}\n"
    "if [[ $funcstack[1] == _moonctl ]]; then _moonctl; else compdef _moonctl moonctl; fi\n",

    "complete -c moonctl -n __fish_use_subcommand -f\n"
    "complete -c moonctl -a '(set -l typed (commandline -opc); moonctl $typed[2] --words "
    "2>/dev/null)'\n",
};

enum cli_exit cli_completion(int argc, char **argv)
{
    struct args args = {.usage = "moonctl completion bash|zsh|fish",
                        .epilogue =
                            "Prints the script by which that shell completes verbs and options.\n"
                            "\nexamples:\n"
                            "  source <(moonctl completion bash)\n"
                            "  source <(moonctl completion zsh)\n"
                            "  moonctl completion fish | source\n"};
    const char *word;
    enum cli_exit code;
    if (!args_read(&args, argc, argv, &word, 1, &code)) return code;
    int shell = args_action(&args, word);
    if (shell < 0) return CLI_USAGE;
    fputs(scripts[shell], stdout);
    return CLI_OK;
}
