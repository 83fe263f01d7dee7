"""The limits for one route, in FastAPI, Flask and Django, through each framework's test client."""

import asyncio
import functools
import logging
import re
import types
import warnings
from unittest import mock

from support import ROOT, until
from test_frameworks import needs
from test_middleware_count import CountCase

from leasehold import AsyncClient, InvalidArgumentError
from leasehold.middleware import ASGIRateLimit, WSGIRateLimit

PATIENT = {"timeout": 30}


class RouteCase(CountCase):
    def setUp(self):
        super().setUp()
        self.async_client = AsyncClient(self.member.url, timeout=30)
        self.addCleanup(lambda: asyncio.run(self.async_client.close()))
        self.async_quota = self.async_client.quota(self.name)

    def check_limit(self, get, limits=1):
        """The limit is five requests, and each response has the headers of all stacked `limits`."""
        responses = [get() for _ in range(6)]
        self.assertEqual([one.status_code for one in responses], [200] * 5 + [429])
        listed = responses[0].headers
        values = listed.getlist("ratelimit") if hasattr(listed, "getlist") else [listed["ratelimit"]]
        self.assertEqual(", ".join(values).count(";r=4;"), limits)
        self.assertEqual(responses[5].headers["content-type"], "application/problem+json")
        self.assertGreater(int(responses[5].headers["retry-after"]), 3600)
        self.assertIn(b'"code": "QUOTA_EXCEEDED"', getattr(responses[5], "content", None) or responses[5].data)


@needs("fastapi", "httpx")
class FastAPITest(RouteCase):
    def setUp(self):
        super().setUp()
        import fastapi

        from leasehold.middleware.fastapi import enable_rate_limits, rate_limit

        self.fastapi, self.app = fastapi, fastapi.FastAPI()
        enable_rate_limits(self.app)
        self.rate_limit = functools.partial(rate_limit, self.async_quota, **PATIENT)

    def depends(self, **options):
        return self.fastapi.Depends(self.rate_limit(**options))

    def browse(self, app=None, **options):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # Starlette prefers another HTTP client.
            from fastapi.testclient import TestClient
        return TestClient(app or self.app, **options)

    def test_stacked_limits_under_the_middleware_with_the_routes_own_response(self):
        def user(request: self.fastapi.Request, name: str):
            request.state.team = "team"
            return name

        by_user = self.depends(key=self.fastapi.Depends(user))
        by_team = self.depends(key=lambda request: (request.native.state.team, request.native.path_params["id"]))
        self.app.get("/{id}", dependencies=[by_user, by_team])(lambda id: self.fastapi.Response("own"))
        self.app.add_middleware(ASGIRateLimit, quota=self.async_quota, key=lambda request: request.path, **PATIENT)
        browser = self.browse()
        self.check_limit(lambda: browser.get("/7?name=alice"), limits=3)
        self.assertEqual((self.used("alice"), self.used("team, 7")), (5, 5))
        rejected = browser.get("/8?name=alice")
        self.assertEqual((rejected.status_code, rejected.json()["detail"]), (429, f"{self.name} is used up"))
        self.assertEqual(
            [one["name"] for one in self.app.openapi()["paths"]["/{id}"]["get"]["parameters"]], ["id", "name"]
        )

    def test_count(self):
        async def user(request):
            return (await request.native.json())["user"]

        @self.app.post("/", dependencies=[self.depends(key=user, count=[401])])
        async def login(form: dict):
            if form["result"] == "stream":
                return self.fastapi.responses.StreamingResponse(iter("ab"))
            if form["result"] != 200:
                raise self.fastapi.HTTPException(form["result"]) if form["result"] else KeyError()

        browser = self.browse(raise_server_exceptions=False)
        for result, status, used in ((200, 200, 0), ("stream", 200, 0), (404, 404, 0), (401, 401, 1), (None, 500, 2)):
            response = browser.post("/", json={"user": "bob", "result": result})
            self.assertEqual((response.status_code, self.used("bob")), (status, used))
            self.assertEqual("ratelimit" in response.headers, status != 500)

    def test_the_example_of_the_readme(self):
        [source] = re.findall(r"^```python fastapi\n(.*?)^```", (ROOT / "python/README.md").read_text(), re.S | re.M)
        source = source.replace('AsyncClient("http://127.0.0.1:7420").quota("api")', "quota, timeout=30")
        exec(source, scope := {"quota": self.async_quota})
        browser = self.browse(scope["app"])
        self.check_limit(lambda: browser.get("/search", headers={"x-user": "alice"}))
        self.assertEqual(self.used("alice"), 5)

    def test_wrong_use(self):
        self.fails("INVALID_ARGUMENT", self.rate_limit.func, self.quota)
        with self.assertRaisesRegex(TypeError, "use_rate_limit_in_depends"):
            self.rate_limit()(lambda: "a route")
        bare = self.fastapi.FastAPI(dependencies=[self.depends()])
        bare.get("/")(lambda: "unlimited")
        self.app.mount("/inner", bare)
        for app, path in ((bare, "/"), (self.app, "/inner/")):
            with self.assertRaisesRegex(InvalidArgumentError, r"enable_rate_limits\(app\)"):
                self.browse(app).get(path)


@needs("flask", "asgiref")
class FlaskTest(RouteCase):
    def setUp(self):
        super().setUp()
        import flask.views

        from leasehold.middleware.flask import rate_limit

        self.flask, self.app = flask, flask.Flask(__name__)
        self.rate_limit = functools.partial(rate_limit, self.quota, **PATIENT)
        self.get = functools.partial(self.app.test_client().get, buffered=True)

    def test_stacked_limits_under_the_middleware(self):
        self.app.before_request(lambda: setattr(self.flask.g, "user", "alice"))

        @self.app.get("/<id>")
        @self.rate_limit(key=lambda request: self.flask.g.user)
        @self.rate_limit(key=lambda request: request.native.view_args["id"])
        async def view(id):
            return {"id": id}

        self.app.wsgi_app = WSGIRateLimit(self.app.wsgi_app, self.quota, key=lambda request: request.path, **PATIENT)
        self.check_limit(lambda: self.get("/7"), limits=3)
        self.assertEqual((self.used("alice"), self.used("7"), self.get("/8").status_code), (5, 5, 429))

    def test_a_blueprint_and_a_class(self):
        class Page(self.flask.views.MethodView):
            decorators = (self.rate_limit(key=lambda request: "class"),)

            def get(self):
                return "page"

        blueprint = self.flask.Blueprint("part", __name__)
        blueprint.before_request(self.rate_limit()(lambda: None))
        blueprint.add_url_rule("/", view_func=Page.as_view("page"))
        self.app.register_blueprint(blueprint)
        self.check_limit(lambda: self.get("/"), limits=2)

    def test_count(self):
        @self.app.get("/<result>")
        @self.rate_limit(key=lambda request: "bob", count=[401])
        def login(result):
            return {"ok": "ok", "late": "late", "stream": iter("ab")}.get(result) or self.flask.abort(int(result))

        @self.app.after_request
        def change_status(response):
            return self.flask.Response(status=401) if self.flask.request.path == "/late" else response

        self.app.logger.disabled = True
        for result, status, used in (
            ("ok", 200, 0),
            ("stream", 200, 0),
            (404, 404, 0),
            (401, 401, 1),
            ("late", 401, 2),
        ):
            response = self.get(f"/{result}")
            self.assertEqual((response.status_code, "ratelimit" in response.headers), (status, True))
            until(lambda used=used: self.used("bob") == used)
        self.assertEqual(self.get("/raises").status_code, 500)
        self.get("/stream", buffered=False).close()
        until(lambda: not self.quota._quota._transport.refunds.busy)
        self.assertEqual(self.used("bob"), 4)

    def test_wrong_use(self):
        self.fails("INVALID_ARGUMENT", self.rate_limit.func, self.async_quota)
        blueprint = self.flask.Blueprint("part", __name__)
        for target in (self.flask.views.MethodView, blueprint):
            self.fails("INVALID_ARGUMENT", self.rate_limit(), target)

        @self.rate_limit()
        @blueprint.get("/above")
        @self.rate_limit()
        def above():
            return "unlimited"

        @self.app.get("/limited", endpoint="limited")
        @self.rate_limit()
        @self.app.get("/free")
        def both():
            return "intended"

        self.app.register_blueprint(blueprint)
        self.app.testing = True
        with self.assertRaisesRegex(InvalidArgumentError, "part.above would never run"):
            self.get("/above")
        self.assertEqual(["ratelimit" in self.get(path).headers for path in ("/limited", "/free")], [True, False])


@needs("django")
class DjangoTest(RouteCase):
    def setUp(self):
        super().setUp()
        import django.conf
        import django.http
        import django.test
        import django.utils.decorators
        import django.views

        from leasehold.middleware.django import rate_limit

        if not django.conf.settings.configured:
            django.conf.settings.configure(LOGGING_CONFIG=None)
            django.setup()
        self.enter(mock.patch.object(logging.getLogger("django.request"), "disabled", True))
        self.django, self.rate_limit = django, functools.partial(rate_limit, **PATIENT)

    def serve(self, view, asgi=False):
        """Returns a function that requests the view with a path parameter."""
        from asgiref.sync import async_to_sync
        from django.urls import path

        urls = types.ModuleType("urls")
        urls.urlpatterns = [path("<id>", view)]
        settings = self.django.test.override_settings(ROOT_URLCONF=urls, ALLOWED_HOSTS=["testserver"])
        settings.enable()
        self.addCleanup(settings.disable)
        browser = (self.django.test.AsyncClient if asgi else self.django.test.Client)(raise_request_exception=False)

        async def get(id):
            return await browser.get(f"/{id}")

        return async_to_sync(get) if asgi else lambda id: browser.get(f"/{id}")

    def test_functions_and_classes(self):
        respond, method_decorator = self.django.http.HttpResponse, self.django.utils.decorators.method_decorator

        def view(*_, id):
            return respond(id)

        async def async_view(*_, id):
            return respond(id)

        for function, quota in ((view, self.quota), (async_view, self.async_quota)):
            outer = self.rate_limit(quota, key=lambda request: ("outer", request.path))
            inner = self.rate_limit(quota, key=lambda request: request.native.resolver_match.kwargs["id"])
            views = {"function": outer(inner(function))}
            for name in ("get", "dispatch"):
                page = type("Page", (self.django.views.View,), {"get": function})
                views[name] = method_decorator([outer, inner], name=name)(page).as_view()
            views["as_view"] = outer(inner(type("Page", (self.django.views.View,), {"get": function}).as_view()))
            for name, limited in views.items():
                for asgi in (False, True):
                    with self.subTest(id := f"{function.__name__}-{name}-{asgi}"):
                        self.check_limit(functools.partial(self.serve(limited, asgi), id), limits=2)
                        self.assertEqual(self.used(id), 5)

    def test_count(self):
        http = self.django.http

        @self.rate_limit(self.quota, key=lambda request: "bob", count=[401])
        def login(request, id):
            return http.StreamingHttpResponse(iter("ab")) if id == "stream" else http.HttpResponse(status=int(id))

        get = self.serve(login)
        self.assertEqual(b"".join(get("stream")), b"ab")
        until(lambda: self.used("bob") == 0)
        self.assertEqual([get(id).status_code for id in (200, 401, "raises")], [200, 401, 500])
        get("stream").close()
        until(lambda: not self.quota._quota._transport.refunds.busy)
        self.assertEqual(self.used("bob"), 3)

    def test_count_with_an_async_stream(self):
        async def chunks():
            yield b"a"

        @self.rate_limit(self.async_quota, key=lambda request: "bob", count=[401])
        async def login(request, id):
            return self.django.http.StreamingHttpResponse(chunks())

        async def read(response):
            return [chunk async for chunk in response]

        response = self.serve(login, asgi=True)("stream")
        self.assertEqual((self.used("bob"), asyncio.run(read(response))), (1, [b"a"]))
        until(lambda: self.used("bob") == 0)

    def test_wrong_use(self):
        async def async_view(request): ...

        self.fails("INVALID_ARGUMENT", self.rate_limit, self.name)
        self.fails("INVALID_ARGUMENT", self.rate_limit(self.quota), async_view)
        self.fails("INVALID_ARGUMENT", self.rate_limit(self.async_quota), lambda request: None)
        self.fails("INVALID_ARGUMENT", self.rate_limit(self.quota), self.django.views.View)
        method = self.rate_limit(self.quota)(lambda self, request: None)
        self.assertIn("method_decorator", str(self.fails("INVALID_ARGUMENT", method, self.django.views.View(), None)))
