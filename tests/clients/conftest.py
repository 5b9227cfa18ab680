"""The fixture `served` provides the servers that a client program talks to. The long form also uses redis-server, because a check that
fails there is itself wrong."""
import pytest

from moonlib.certs import Certificates
from moonlib.setups import FULL
from served import Served


@pytest.fixture(name="certs", scope="session")
def fixture_certs(tmp_path_factory):
    certs = Certificates(tmp_path_factory.mktemp("certs"))
    certs.pair = certs.make("server", "DNS:localhost,IP:127.0.0.1")
    certs.make("client", "DNS:client")
    return certs


@pytest.fixture(name="served", scope="module", params=("redis", 1, 4) if FULL else (4,))
def fixture_served(request, certs, tmp_path_factory):
    served = Served(request.param, certs, str(tmp_path_factory.mktemp("data")))
    yield served
    served.stop()
