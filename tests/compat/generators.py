"""Generates seeded random commands of all families (families/). draw.py has the value pools and probabilities, and compare.py compares the
replies."""
import families
from draw import Draw

GENERATORS = families.mapping("GENERATORS")
FAMILIES = {name: list(module.GENERATORS) for name, module in families.modules().items() if hasattr(module, "GENERATORS")}
SPOIL_CHANCE = 0.05


def is_blocking(name):
    return name in families.listing("BLOCKING")


def keys_are_tagged(name, args):
    """Returns whether the command's keys were picked from one slot. A junk argument that replaces one must then be in that slot too."""
    return (is_blocking(name) or name in families.listing("ONE_SLOT")) and sum(str(a).startswith("{t}") for a in args if not isinstance(a, bytes)) > 0


def needs_equal_scores(name, args):
    """Returns whether the command writes a key of lex_key() or reads one by a lexicographic range. Junk in place of a score, a source or
    the key would make such ranges undefined."""
    return (name in ("ZADD", "RENAME") and "y" in args[0]) or "LEX" in name or "BYLEX" in args


def asks_for_time(name):
    """Returns whether a junk "*" could be taken as XADD's ID, which would then depend on the time."""
    return name == "XADD"


def draw_command(d, name):
    """Returns a random command as [name, argument, …], with arguments of type bytes, str or int."""
    args = d.one(*GENERATORS[name])(d)
    if d.chance(SPOIL_CHANCE):
        may_replace = (not is_blocking(name) and not needs_equal_scores(name, args) and not asks_for_time(name)
                       and name not in families.listing("NOT_REPLACED"))
        args = d.spoil(args, keys_are_tagged(name, args), may_replace)
    words = [d.case(word) for word in name.split("|")]
    for arg in args:
        # The generators write options in capitals, but users may write them in any case.
        plain = isinstance(arg, str) and arg.isalpha() and arg.isupper() and len(arg) > 1
        words.append(d.case(arg) if plain and arg != "ABC" else arg)
    return words


def draw_sequence(seed, length, names=None, exclude=()):
    """Returns `length` random commands with the given names, or with any name if `names` is None."""
    d = Draw(seed)
    chosen = [n for n in (names or GENERATORS) if n not in exclude]
    weights = [families.mapping("WEIGHTS").get(name, 1.0) for name in chosen]
    return [draw_command(d, name) for name in d.rng.choices(chosen, weights, k=length)]
