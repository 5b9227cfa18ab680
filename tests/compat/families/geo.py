"""Generators for the geo commands. Members are found in a different order than in Redis, which promises none. test_geo.py tests ASC, DESC
and ANY."""
from compare import Change, same_bag, same_tree

EDGES = [("180.1", "0"), ("0", "85.06"), ("abc", "0"), ("0", ""), ("nan", "1"), ("inf", "1")]
NAMES = [f"place{i}" for i in range(30)]


def fine(d, low, high):
    """Returns a coordinate that almost never repeats, because COUNT may pick any of several members at the same distance."""
    return f"{low + (high - low) * d.rng.random():.6f}"


def place(d):
    return list(d.one(*EDGES)) if d.chance(0.02) else d.one(
        lambda: [fine(d, 12, 18), fine(d, 36, 39)], lambda: [fine(d, 12, 18), fine(d, 36, 39)], lambda: [fine(d, -180, 180), fine(d, -85, 85)],
        lambda: [d.one("-180", fine(d, 179.9, 180), fine(d, -180, -179.9)), fine(d, -20, 20)],
        lambda: [fine(d, -180, 180), d.one("-85.05112878", fine(d, 84, 85))])()  # Redis does not find members at exactly 180 or 85.05112878.


def key(d):
    return d.key("g")


def unit(d):
    return d.one("m", "km", "ft", "mi", "KM", "km") if d.chance(0.98) else d.one("", "cm")


def length(d):
    if d.chance(0.04):
        return d.one("-1", "abc", "", "nan", "0")
    return d.one(1, 50, 100.5, 300, 1000, 5000, 12000, 30000)


def extras(d):
    words = d.some(["WITHCOORD"], ["WITHDIST"], ["WITHHASH"], ["ASC"], ["DESC"], ["COUNT", d.one(1, 3, 10, 0, -1, "x")], ["ANY"] if d.chance(0.05) else [])
    # With ANY and a count below the total, each server may pick other members.
    return [10000 if word in (1, 3, 10) else word for word in words] if "ANY" in words else words


def area(d):
    center = ["FROMMEMBER", d.one(*NAMES)] if d.chance(0.4) else ["FROMLONLAT", *place(d)]
    shape = ["BYRADIUS", length(d), unit(d)] if d.chance(0.5) else ["BYBOX", length(d), length(d), unit(d)]
    if d.chance(0.02):
        return center + d.one(center, [], ["BYRADIUS"])
    return center + shape if d.chance(0.8) else shape + center


GENERATORS = {
    "GEOADD": [lambda d: [key(d), *d.some(["NX"], ["XX"], ["CH"], probability=0.1), *d.several(lambda: [*place(d), d.one(*NAMES)], 1, 6)],
               lambda d: [key(d), *d.many(lambda: [*place(d), f"many{d.below(2000)}"])] if d.chance(0.1) else [key(d), *place(d), d.one(*NAMES)]],
    "GEODIST": [lambda d: [key(d), d.one(*NAMES), d.one(*NAMES), *d.maybe(0.5, lambda: unit(d))]],
    "GEOHASH": [lambda d: [key(d), *d.several(lambda: d.one(*NAMES), 0, 4)]],
    "GEOPOS": [lambda d: [key(d), *d.several(lambda: d.one(*NAMES), 0, 4)]],
    "GEORADIUS": [lambda d: [key(d), *place(d), length(d), unit(d), *extras(d), *d.maybe(0.15, lambda: d.one("STORE", "STOREDIST"), lambda: key(d))]],
    "GEORADIUSBYMEMBER": [lambda d: [key(d), d.one(*NAMES), length(d), unit(d), *extras(d), *d.maybe(0.15, lambda: d.one("STORE", "STOREDIST"), lambda: key(d))]],
    "GEORADIUSBYMEMBER_RO": [lambda d: [key(d), d.one(*NAMES), length(d), unit(d), *extras(d)]],
    "GEORADIUS_RO": [lambda d: [key(d), *place(d), length(d), unit(d), *extras(d), *d.maybe(0.05, "STORE", lambda: key(d))]],
    "GEOSEARCH": [lambda d: [key(d), *area(d), *extras(d)]],
    "GEOSEARCHSTORE": [lambda d: [key(d), key(d), *area(d), *d.some(["ASC"], ["DESC"], ["COUNT", d.one(1, 3, 10)], ["STOREDIST"], ["WITHDIST"], probability=0.1)]],
}

WEIGHTS = {"GEOADD": 8, "GEOSEARCHSTORE": 0.4}


def cuts_a_tie(oracle, moon):
    """Returns whether the replies differ only in the names of members at the last coordinates. COUNT may keep any of those."""
    def unnamed(node):
        last = node.held[-1].held[1:]
        return sorted(repr(place.held[1:] if place.held[1:] == last else place.held) for place in node.held)

    return all(place.is_aggregate and place.held[-1].is_aggregate for place in oracle.held + moon.held) and unnamed(oracle) == unnamed(moon)


def same_places(oracle, moon):
    def by_name(node):
        return sorted(node.held, key=lambda place: place.held[0].held if place.is_aggregate else place.held)

    if not oracle.is_aggregate or not moon.is_aggregate or len(oracle.held) != len(moon.held):
        return same_bag(oracle, moon)
    return oracle.kind == moon.kind and (all(map(same_tree, by_name(oracle), by_name(moon))) or cuts_a_tie(oracle, moon))


def has_17_decimals(oracle, moon):
    """Returns whether the reference's text is Moon's coordinate, rounded to 17 decimals."""
    try:
        return oracle.kind == moon.kind and oracle.kind in "$," and (b"%.17f" % float(moon.held)).rstrip(b"0") == oracle.held
    except (TypeError, ValueError):
        return False


RULES = dict.fromkeys(["GEORADIUS", "GEORADIUSBYMEMBER", "GEORADIUSBYMEMBER_RO", "GEORADIUS_RO", "GEOSEARCH"], same_places)
DIFFERENCES = [Change("geo-digits", lambda fact, oracle, moon: fact == "leaf" and has_17_decimals(oracle, moon))]
