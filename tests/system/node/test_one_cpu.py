"""Two threads on one CPU. The node compares their CPU time with what one thread had, and other processes would change both at random.
So `test full` runs this on a quiet machine."""
import os
import threading

import pytest

from moonlib.together import client_of, let_pass, of_threads, together
from system.node.test_threads import active, node_of


@pytest.mark.full
@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="one CPU gets one thread")
def test_a_thread_that_gets_no_cpu_of_its_own_is_dropped():
    done, seen = threading.Event(), []
    with node_of(2, "load") as node, node.client() as c:
        for thread in of_threads(node.pid, "comm"):
            os.sched_setaffinity(thread, {min(os.sched_getaffinity(0))})

        def leave_the_cpu():
            """Beside the clients, one thread would get so little of it that a second one looks like a gain."""
            os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})

        def load(client):
            leave_the_cpu()
            while not done.is_set():
                client.call("EVAL", "for i = 1, 500000 do end", 0)

        def watch():
            leave_the_cpu()
            try:
                for _ in range(200):
                    seen.append(active(c))
                    let_pass(0.02, "the threads are sampled")
            finally:
                done.set()

        together(watch, *[client_of(node, load)] * 6)
    assert seen.count(1) > len(seen) / 2
