"""Writes or checks the pickles of whichever client is on the path: `pickles.py write|read FILE`."""

import dataclasses
import importlib
import inspect
import pickle
import pkgutil
import sys
from pathlib import Path

import leasehold

# They are caught inside the library.
INTERNAL = {"JobHeldError"}
ARGUMENTS = {"limits": (), "failure": None, "retry_after": 1.5, "headers": {"retry-after": "2"}, "hint": None}


def modules():
    """Except those that need a framework."""
    yield leasehold
    for module in pkgutil.walk_packages(leasehold.__path__, "leasehold."):
        if module.name.rpartition(".")[2] not in ("django", "fastapi", "flask", "plugin"):
            yield importlib.import_module(module.name)


def definitions():
    """Every exported class and function, and every error that a caller can get, by name."""
    found = {}
    for module in modules():
        for name, value in vars(module).items():
            is_error = inspect.isclass(value) and issubclass(value, leasehold.LeaseholdError)
            is_exported = name in getattr(module, "__all__", ())
            is_own = getattr(value, "__module__", "").startswith("leasehold") and hasattr(value, "__qualname__")
            if is_own and (is_error or is_exported) and name not in INTERNAL:
                found[name] = value
    return found


def example(kind):
    """An instance of a result or an error, or None."""
    if not (dataclasses.is_dataclass(kind) or (inspect.isclass(kind) and issubclass(kind, Exception))):
        return None
    parameters = inspect.signature(kind.__init__).parameters.values()
    names = [one.name for one in parameters if one.kind is one.POSITIONAL_OR_KEYWORD and one.name != "self"]
    return kind(**{name: ARGUMENTS.get(name, 7) for name in names})


def write(path):
    rows = {}
    public = {name for module in modules() if "._" not in module.__name__ for name in getattr(module, "__all__", ())}
    for name, value in definitions().items():
        instance = example(value)
        state = None if instance is None else (getattr(instance, "args", None), vars(instance))
        # Only the library can name a private class.
        rows[name] = pickle.dumps(value) if name in public else None, pickle.dumps(instance), state
    Path(path).write_bytes(pickle.dumps(rows))


def read(path):
    """Prints the names that this client lacks. All others must load, and have the attributes of a new instance."""
    known = definitions()
    for name, (reference, pickled, state) in pickle.loads(Path(path).read_bytes()).items():
        if name not in known:
            print(name)
            continue
        assert reference is None or pickle.loads(reference) is known[name], name
        if (loaded := pickle.loads(pickled)) is not None:
            assert issubclass(known[name], type(loaded)), name
            assert getattr(loaded, "args", None) == state[0] and state[1].items() <= vars(loaded).items(), name
            for attribute in dir(example(known[name])):
                if not attribute.startswith("__"):
                    getattr(loaded, attribute)


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2])
