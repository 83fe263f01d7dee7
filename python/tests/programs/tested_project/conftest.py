import service  # noqa: F401

pytest_plugins = ["leasehold.testing.plugin"]
