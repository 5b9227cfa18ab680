"""Formats measured figures as tables and charts, and inserts them into the pages of the manual. It measures nothing itself."""
import dataclasses
import html
import math
import re
import sys


def number(value):
    """Formats a number with three significant digits, because more would be noise."""
    digits = 2 - math.floor(math.log10(abs(value))) if value else 0
    return f"{round(value, digits):,.{max(digits, 0)}f}"


def table(head, rows):
    return "\n".join(["| " + " | ".join(head) + " |", "|---" * len(head) + "|", *("| " + " | ".join(row) + " |" for row in rows)])


@dataclasses.dataclass
class Row:
    name: str
    costs: tuple  # Moon's cost, and then those of the peers. Lower is better.
    more: tuple   # further cells of the row

    @property
    def ratio(self):
        best = min(self.costs[1:])
        return self.costs[0] / best if best > 0 else math.inf


class Counts:
    """A table of whole numbers, without a peer."""

    def __init__(self, what, columns):
        self.head, self.rows = [what, *columns], []

    def add(self, name, counts):
        self.rows.append([name, *map(str, counts)])
        print(f"  {name}: {', '.join(map(str, counts))}", file=sys.stderr, flush=True)

    def markdown(self):
        return table(self.head, self.rows)


class Comparison:
    """A table of costs. Each row also shows the ratio of Moon's cost to that of the best peer."""

    def __init__(self, what, sides, more=()):
        self.head, self.rows = [what, *sides, "Ratio", *more], []

    def add(self, name, costs, *more):
        self.rows.append(Row(name, tuple(costs), more))
        print(f"  {name}: {', '.join([*map(number, costs), *more])}", file=sys.stderr, flush=True)

    def row(self, name):
        return next(row for row in self.rows if row.name == name)

    def markdown(self):
        def cells(row):
            ratio = f"**{row.ratio:.2f}**" if round(row.ratio, 2) > 1 else f"{row.ratio:.2f}"
            filled = [row.name, *map(number, row.costs), ratio, *row.more]
            return filled + [""] * (len(self.head) - len(filled))

        return table(self.head, map(cells, self.rows))

    def chart(self, title):
        """An SVG with one bar for each ratio. A bar that would leave the axis ends in an arrow."""
        left, width, top, step = 290, 400, 52, 20
        end = min(2.0, max(1.25, math.ceil(4 * min(2.0, max(row.ratio for row in self.rows))) / 4))
        bottom = top + step * len(self.rows)
        parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{left + width + 30}" height="{bottom + 12}" font-family="sans-serif" font-size="12">',
                 f'<title>{html.escape(title)}</title><rect width="100%" height="100%" fill="#fff"/>',
                 f'<text x="10" y="20" font-size="14" font-weight="bold">{html.escape(title)}</text>']
        for i, row in enumerate(self.rows):
            y, length = top + step * i, width * min(row.ratio, end) / end
            colour = "#c2410c" if round(row.ratio, 2) > 1 else "#2563eb"
            parts += [f'<text x="{left - 8}" y="{y + 14}" text-anchor="end">{html.escape(row.name)}</text>',
                      f'<rect x="{left}" y="{y + 3}" width="{max(length, 1):.1f}" height="14" fill="{colour}"/>']
            if row.ratio > end:
                parts.append(f'<path d="M{left + width} {y + 3}l12 7l-12 7z" fill="{colour}"/>')
        for quarter in range(int(end * 4) + 1):
            x, stroke = left + width * quarter / 4 / end, 'stroke="#111"' if quarter == 4 else 'stroke="#888" stroke-opacity="0.4"'
            parts += [f'<path d="M{x:.1f} {top - 4}V{bottom}" {stroke}/>', f'<text x="{x:.1f}" y="{top - 10}" text-anchor="middle">{quarter / 4:g}</text>']
        return "\n".join([*parts, "</svg>\n"])


def fill(page, places):
    """Returns the page's text with the content between each `<!-- figures: NAME -->` and `<!-- end -->` replaced."""
    for name, text in places.items():
        page, count = re.subn(rf"(<!-- figures: {name} -->\n).*?(<!-- end -->)", lambda m, text=text: f"{m[1]}\n{text}\n\n{m[2]}", page, flags=re.S)
        if count != 1:
            raise ValueError(f"the page has {count} places for the figures {name!r}")
    return page
