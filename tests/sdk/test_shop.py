"""The example application: the same program on a node and on a cluster, from the checkout and from an installed wheel."""
import shutil
import sys

import pytest

from moonlib.cluster import start_cluster
from moonlib.packages import PYTHON_SDK, ROOT, python_with, run, url_of

SHOP = ROOT / "cli/examples/shop.py"
PRINTED = """2 lamps; the cheapest is {'title': 'Desk lamp', 'price': 39, 'stock': 3}
3 of 6 orders accepted
in stock: 0
buyers in the graph: 3
parcels shipped: 3
"""


def check_on_both(node, *program, **more):
    with start_cluster(3) as cluster:
        cluster.wait_ok()
        for each in (node, *cluster.nodes):
            assert run(*program, url_of(each), **more) == PRINTED
            assert each.client().call("DBSIZE") == 0


def test_from_the_checkout(node):
    check_on_both(node, sys.executable, SHOP, PYTHONPATH=str(PYTHON_SDK))


@pytest.mark.full
@pytest.mark.timeout(600)
def test_from_a_wheel(node, tmp_path):
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", tmp_path, PYTHON_SDK)
    check_on_both(node, python_with(tmp_path, *tmp_path.glob("*.whl")), shutil.copy(SHOP, tmp_path), cwd=tmp_path)
