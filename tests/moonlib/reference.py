"""Says how the reference server at hand differs from Redis 8.8, which Moon follows.

`test full` compares with Redis 8.8 itself. The usual run has Debian's Redis, which is 7.0 on Debian 12 and 8.0 on Debian 13, and must skip
what has changed since. CHANGES and FAULTS_OF_8_0 list all of that. Run as a program, this module provides Redis 8.8 and Valkey 9.1.
"""
import functools
import os
import re
import subprocess
import sys

from moonlib.server import ROOT, reference_binary

NEWEST = (8, 8)
PEERS = {"redis-server": NEWEST, "valkey-server": (9, 1)}
PEERS_FOLDER = os.path.join(ROOT, "build", "tools", "newest")

# Each change is listed under the oldest of these versions that has it. So 7.0 lacks both parts, and 8.0 the second.
CHANGES = {
    (8, 0): {
        "acl-words": "NOPERM names the user, and ACL HELP has other words",
        "bit-range-checked": "BITCOUNT and BITPOS check their range before they look for the key",
        "blocking-in-scripts": "scripts may call blocking commands and WAIT, which then do not wait",
        "claiming-consumer": "XCLAIM and XAUTOCLAIM make their consumer also if there is nothing for it",
        "cluster-words": "errors about ports and unserved slots have other words, and CLUSTER HELP has more commands in another order",
        "endless-timeout": "a huge timeout of a blocking command is called out of range, not negative",
        "geo-digits": "coordinates have the shortest text that reads back equal, not 17 decimals",
        "list-listpack": "a small list is a listpack, not a quicklist",
        "lpos-rank": "LPOS refuses RANK -9223372036854775808",
        "lua-number-digits": "redis.call() passes a number in its shortest form, not with 17 digits",
        "lua-error-words": "redis.log() and redis.set_repl() word their errors differently",
        "queueing-when-full": "at maxmemory, MULTI queues commands that need no memory",
        "rank-withscore": "ZRANK and ZREVRANK take WITHSCORE",
        "scan-cursor": "an empty or negative cursor is refused",
        "score-digits": "doubles have the shortest text that reads back equal, and integers up to 2^62 all digits",
        "settings": "more settings exist, and some take more values",
        "set-listpack": "a small set of strings is a listpack, not a hash table",
        "woken-reads-all-keys": "a woken client runs its command on all its keys, not only on the one that woke it",
        "xread-unbalanced": "the error for unbalanced keys and IDs names the command and `+`",
    },
    NEWEST: {
        "command-facts": "COMMAND INFO and COMMAND DOCS have newer arguments, tips, key flags and histories",
        "lrem-count": "LREM refuses the count -9223372036854775808",
        "sort-numbers": "SORT refuses an empty string as a number, and one with a leading space or a NUL",
        "unknown-command": "the error for an unknown command without arguments ends after its name",
        "zero-checksum": "RESTORE takes a payload whose checksum is zero",
    },
}
# Redis 8.0 has these faults, and neither 7.0 nor 8.8 does.
FAULTS_OF_8_0 = {
    "function-flush": "it can crash in FUNCTION FLUSH",
    "increment-drops-ttl": "its replicas lose a field's TTL by HINCRBYFLOAT",
    "indented-bound": "a score range whose bound begins with a space is refused",
    "negative-offset": "a range of a large sorted set with a negative LIMIT offset is not empty",
}
SINCE = {name: version for version, changes in CHANGES.items() for name in changes}


def version_of(binary):
    said = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True, timeout=60).stdout
    return tuple(map(int, re.search(r" v=(\d+)\.(\d+)", said).groups()))


@functools.cache
def reference_version():
    return version_of(reference_binary())


def reference_lacks(change):
    """Returns whether the reference is too old for that entry of CHANGES."""
    return reference_version() < SINCE[change]


def reference_has_fault(name):
    return FAULTS_OF_8_0[name] and reference_version() == (8, 0)


def in_newest_words(raw):
    """Rewrites the error texts of an older reference as Redis 8.8 has them."""
    if reference_lacks("unknown-command"):
        raw = raw.replace(b"', with args beginning with: \r\n", b"'\r\n")
    if reference_lacks("cluster-words"):
        raw = raw.replace(b"Invalid TCP b", b"Invalid b")
    if reference_lacks("lua-error-words"):
        raw = raw.replace(b"Invalid debug level", b"Invalid log level").replace(b"set_repl() requires two arguments", b"set_repl() requires one argument")
    return raw


def newest(name):
    """Returns the path of one of PEERS, which is installed if need be."""
    link = os.path.join(PEERS_FOLDER, name)
    if os.path.exists(link):
        return link
    found = subprocess.run([os.path.join(ROOT, "tests", "bench", "peers")], stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
    for path in found.split(":"):
        if os.path.basename(path) == name and version_of(path) == PEERS[name]:
            os.makedirs(PEERS_FOLDER, exist_ok=True)
            if os.path.lexists(link):
                os.remove(link)
            os.symlink(path, link)
            return link
    raise LookupError(f"`test full` compares Moon with {name} {'.'.join(map(str, PEERS[name]))}, which is missing. Install micromamba, which "
                      f"then gets it from conda-forge, or put that version on the PATH.")


if __name__ == "__main__":
    try:
        print(*map(newest, PEERS), sep="\n")
    except LookupError as error:
        sys.exit(str(error))
