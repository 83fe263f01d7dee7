"""Sends the requests on stdin through the WSGI middleware, and prints the responses. Argument: a member's URL."""

import json
import sys

from leasehold import Client
from leasehold.middleware import WSGIRateLimit


def hello(environ, start_response):
    start_response("200 OK", [("content-type", "text/plain")])
    return [b"hello"]


def respond(client, quota, key, cost):
    options = {"cost": cost, "timeout": 30, "without_key": "refuse", "when_missing": "deny"}
    app = WSGIRateLimit(hello, client.quota(quota), key=None if key is None else lambda request: key, **options)
    started = []
    body = b"".join(app({"REQUEST_METHOD": "GET"}, lambda *arguments: started.extend(arguments)))
    headers = {name: value for name, value in started[1] if name != "content-length"}
    return {"status": int(started[0][:3]), "headers": headers, "body": body.decode()}


with Client(sys.argv[1]) as client:
    print(json.dumps([respond(client, **request) for request in json.load(sys.stdin)]))
