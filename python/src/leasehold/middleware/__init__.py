"""Rate-limit middleware for ASGI and WSGI applications. The modules `fastapi`, `flask` and `django` limit one route."""

from ._asgi import ASGIRateLimit
from ._options import RateLimitOptions
from ._request import Request, Response, address_key, rate_limit_key
from ._wsgi import WSGIRateLimit

__all__ = ["ASGIRateLimit", "RateLimitOptions", "Request", "Response", "WSGIRateLimit", "address_key", "rate_limit_key"]
