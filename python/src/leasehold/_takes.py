"""The module that the pickles of 0.4.0 and 0.5.0 name for `Admission`."""

from ._quotas.takes import Admission

__all__ = ["Admission"]
