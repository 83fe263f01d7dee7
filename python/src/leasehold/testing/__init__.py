"""A real Leasehold server for tests. For pytest, put `pytest_plugins = ["leasehold.testing.plugin"]` in conftest.py."""

from ._process import ServerError
from ._server import TestServer, clean_server

__all__ = ["ServerError", "TestServer", "clean_server"]
