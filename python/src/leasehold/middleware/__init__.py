"""Rate-limit middleware for ASGI and WSGI applications."""

from ._asgi import ASGIRateLimit
from ._options import RateLimitOptions
from ._request import Request, address_key, rate_limit_key
from ._wsgi import WSGIRateLimit

__all__ = ["ASGIRateLimit", "RateLimitOptions", "Request", "WSGIRateLimit", "address_key", "rate_limit_key"]
