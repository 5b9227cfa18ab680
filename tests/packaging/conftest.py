import os
import shutil
import subprocess

import pytest

from moonlib.server import ROOT, moon_binary


@pytest.fixture(scope="session", name="programs")
def fixture_programs(tmp_path_factory):
    """Returns a folder with copies of the programs under test, which make will not rebuild."""
    folder = tmp_path_factory.mktemp("bin")
    for name in ("moon", "moonctl"):
        shutil.copy(os.path.join(os.path.dirname(moon_binary()), name), folder)
    return folder


@pytest.fixture(scope="session", name="tools")
def fixture_tools(programs):
    subprocess.run([f"{ROOT}/tests/packaging/fetch-tools"], check=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{programs}:{ROOT}/build/packaging/bin", prepend=":")
        yield
