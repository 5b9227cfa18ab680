"""Describes each family of commands for the differential tests. Each family is one file, found by listing this folder, and may define
any of these:

GENERATORS        command → functions that generate its arguments from the pools of draw.py. Subcommands with keys go by
                  their full name, as COMMAND LIST gives it: OBJECT|ENCODING. **Every data command needs one**, or a line in
                  one of the next three
NOT_IN_REFERENCE  command → the version that added it: Debian 12's Redis does not know it, tests/system tests it
TESTED_ELSEWHERE  command → where, and why not here
COMING            command → the feature that will bring it: Moon still lacks it. Remove the line when you add it
BESIDE            commands of other families that give this one's something to work on
WEIGHTS           how often a command is picked, 1.0 by default. Those that empty the keyspace are rare, those that fill it frequent
BLOCKING          blocking commands
ONE_SLOT          commands whose keys are picked from one slot, as those of blocking ones are
SPREAD_FREELY     commands that are split by key, so their keys may be in any slots
RULES             command, or "command WITHSCORES" → when two replies are the same, if not byte for byte (compare.py)
ALONE             command → the check of a reply that is random or comes in batches (pair.py)
NOT_REPLACED      commands whose arguments are never replaced by junk, because the reference goes wrong on it
NOT_NESTED        commands that are not compared inside of EXEC and scripts
DIFFERENCES       from Redis 8.8, or between it and an older reference (compare.py); one that is never met is an error
INFO_DIFFERENCES  (command in lower case, a field of COMMAND INFO) → why Redis 8.8 reports it differently
"""
import functools
import importlib
import pkgutil


@functools.cache
def modules():
    """Maps names to modules. They are loaded late, because the families import modules that need this function."""
    return {m.name: importlib.import_module(f"{__name__}.{m.name}") for m in pkgutil.iter_modules(__path__)}


@functools.cache
def mapping(what):
    """Merges the dictionaries named `what` from all families."""
    joined = {}
    for name, module in modules().items():
        own = getattr(module, what, {})
        twice = joined.keys() & own.keys()
        assert not twice, f"families/{name}.py: {what} of {twice} is another family's, too"
        joined.update(own)
    return joined


@functools.cache
def listing(what):
    """Concatenates the lists or sets named `what` from all families."""
    return [item for module in modules().values() for item in getattr(module, what, ())]
