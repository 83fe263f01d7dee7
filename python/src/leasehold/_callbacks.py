"""The module that the pickles of 0.5.0 name for `WrongKindError`."""

from ._runtime.callbacks import WrongKindError

__all__ = ["WrongKindError"]
