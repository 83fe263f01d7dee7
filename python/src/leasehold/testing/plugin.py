"""The pytest plugin. It has no entry point, so it runs only in projects that list it in `pytest_plugins`."""

import os

import pytest

from ._process import COMMAND_VARIABLE
from ._server import TestServer, clean_server

_OPTION = "leasehold_test_server"
_SERVER = pytest.StashKey[TestServer]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini(_OPTION, f"the leasehold command, if it is not on the PATH; {COMMAND_VARIABLE} overrides it")


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Runs before the test's fixtures, so that in any order they use the test server, and follow the reset."""
    if "leasehold_server" in getattr(item, "fixturenames", ()):
        _server_for(item)


@pytest.fixture
def leasehold_server(request: pytest.FixtureRequest) -> TestServer:
    """A pytest fixture: an empty `TestServer`, to which every client of this process is connected."""
    return _server_for(request.node)


def _server_for(item: pytest.Item) -> TestServer:
    if _SERVER not in item.stash:
        option = None if os.environ.get(COMMAND_VARIABLE) else item.config.getini(_OPTION)
        item.stash[_SERVER] = clean_server(option or None, cwd=item.config.rootpath if option else None)
    return item.stash[_SERVER]


def pytest_runtest_teardown(item: pytest.Item) -> None:
    if _SERVER in item.stash:
        del item.stash[_SERVER]  # A plugin may run the same item again.
