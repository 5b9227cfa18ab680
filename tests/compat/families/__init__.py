"""What the differential tests know of each family of commands: one file per family, found by listing this folder. It
may hold any of these:

GENERATORS        command → functions that draw its arguments, by the pools of draw.py. Subcommands with keys stand under
                  their full name, as COMMAND LIST gives it: OBJECT|ENCODING. **Every data command needs one**, or a line in
                  one of the next three
NOT_IN_REFERENCE  command → the version that brought it: redis-server 7.0 does not know it, tests/system tests it
TESTED_ELSEWHERE  command → where, and why not here
COMING            command → with what it comes: Moon lacks it still. Who brings it takes it out
BESIDE            commands of other families that give this one's something to work on
WEIGHTS           how often a command is drawn, 1.0 if not named. What empties the key space is rare, what fills it frequent
BLOCKING          commands that wait
ONE_SLOT          commands whose keys are drawn from one slot, as those of blocking ones are
SPREAD_FREELY     commands that split by key: theirs lie anywhere
RULES             command → when two replies are the same, if not byte for byte (compare.py)
ALONE             command → what checks a reply that is drawn by chance or comes in portions (pair.py)
NOT_REPLACED      commands whose arguments are never replaced by junk, because the reference goes wrong on it
NOT_NESTED        commands that are not compared inside of EXEC and scripts
DIFFERENCES       between 7.0 and the 7.4 that Moon follows, each with its reason; one that is never met is an error
INFO_DIFFERENCES  (command in lower case, what COMMAND INFO tells of it) → why 7.0 tells otherwise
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
    """The dictionaries of that name as one."""
    joined = {}
    for name, module in modules().items():
        own = getattr(module, what, {})
        twice = joined.keys() & own.keys()
        assert not twice, f"families/{name}.py: {what} of {twice} is another family's, too"
        joined.update(own)
    return joined


@functools.cache
def listing(what):
    """The lists or sets of that name as one list."""
    return [item for module in modules().values() for item in getattr(module, what, ())]
