"""The limits for one route, in FastAPI, Flask and Django, through each framework's test client."""

import asyncio
import functools
import logging
import re
import types
import unittest
import warnings
from unittest import mock

from support import ROOT, until
from test_frameworks import needs
from test_middleware_count import CountCase

from leasehold import AsyncClient, InvalidArgumentError
from leasehold.middleware import ASGIRateLimit, WSGIRateLimit
from leasehold.middleware._headers import merge_headers

PATIENT = {"timeout": 30, "trusted_proxies": []}


class RouteCase(CountCase):
    def setUp(self):
        super().setUp()
        self.async_client = AsyncClient(self.member.url, timeout=30)
        self.addCleanup(lambda: asyncio.run(self.async_client.close()))
        self.async_quota = self.async_client.quota(self.name)

    def check_limit(self, get):
        """The limit is five requests, and stacked limits with the same balance share one item."""
        responses = [get() for _ in range(6)]
        self.assertEqual([one.status_code for one in responses], [200] * 5 + [429])
        listed = responses[0].headers
        values = listed.getlist("ratelimit") if hasattr(listed, "getlist") else [listed["ratelimit"]]
        self.assertEqual(", ".join(values).count(";r=4;"), 1)
        self.assertEqual(responses[5].headers["content-type"], "application/problem+json")
        self.assertGreater(int(responses[5].headers["retry-after"]), 3600)
        self.assertIn(b'"code": "QUOTA_EXCEEDED"', getattr(responses[5], "content", None) or responses[5].data)

    def check_charged_once(self, get):
        with self.assertNoLogs("leasehold"):
            self.assertEqual([get().status_code, get().status_code, self.used("alice")], [200, 200, 2])

    def check_rejection_is_not_billed(self, serve, client):
        """`serve` gets the quotas of two limits, in the order of their decisions, and returns a request."""
        blocking = self.connect(self.member.url)
        blocking.set_quota(billed := f"{self.name}-billed", per_key=True, allowances="100/month")
        get = serve(client.quota(billed), client.quota(self.name))
        self.assertEqual([get().status_code for _ in range(7)], [200] * 5 + [429] * 2)
        self.assertEqual([row.billable for row in blocking.quota(billed).usage()], [5])


class MergeTest(unittest.TestCase):
    def test_headers_merge_as_in_node(self):
        earlier = [("ratelimit", '"a";r=0;t=9, "a:day";r=0;t=70'), ("ratelimit-policy", '"a";q=1')]
        later = [("Retry-After", "5"), ("RateLimit", '"b";r=0;t=5'), ("RateLimit-Policy", '"a";q=1, "b";q=2')]
        lists = [("ratelimit", f'{earlier[0][1]}, "b";r=0;t=5'), ("ratelimit-policy", '"a";q=1, "b";q=2')]
        self.assertEqual(merge_headers(earlier, later), [("Retry-After", "70"), *lists])
        dated = [("Retry-After", "Fri, 01 Jan 2100 00:00:00 GMT")]
        self.assertEqual(merge_headers(earlier, dated), dated + earlier)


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
        self.check_limit(lambda: browser.get("/7?name=alice"))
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

    def test_a_rejection_does_not_inherit_cache_control(self):
        def cacheable(response: self.fastapi.Response):
            response.headers["cache-control"] = "max-age=60"

        self.app.get("/", dependencies=[self.fastapi.Depends(cacheable), self.depends(key=lambda _: "a")])(lambda: "")
        browser = self.browse()
        self.assertEqual([browser.get("/").headers["cache-control"] for _ in range(6)][4:], ["max-age=60", "no-store"])

    def test_a_sub_application_with_its_parents_exception_handlers(self):
        from leasehold.middleware.fastapi import enable_rate_limits

        self.app.add_exception_handler(429, lambda request, error: self.fastapi.Response("own", 418))
        child = self.fastapi.FastAPI(exception_handlers=self.app.exception_handlers)
        enable_rate_limits(child)
        child.get("/", dependencies=[self.depends(key=lambda _: "a")])(lambda: "")
        self.app.mount("/child", child)
        browser = self.browse()
        self.check_limit(lambda: browser.get("/child/"))

    def test_a_rejection_passes_dependencies_and_exception_handlers_unchanged(self):
        fastapi, seen = self.fastapi, []

        def transaction(response: fastapi.Response):
            response.set_cookie("a", "1")
            response.set_cookie("b", "2")
            try:
                yield
            except fastapi.HTTPException as error:
                seen.append(error.status_code)
                raise
            except Exception as error:
                raise fastapi.HTTPException(500) from error

        def own_error():
            raise fastapi.HTTPException(429)

        def handle(request, error):
            return fastapi.Response("own", 418)

        async def handle_async(request, error):
            return handle(request, error)

        from leasehold.middleware.fastapi import enable_rate_limits

        limits = [fastapi.Depends(transaction), self.depends(key=lambda request: request.path)]
        for at, (handled, handler) in enumerate([(fastapi.HTTPException, handle), (429, handle), (429, handle_async)]):
            inner = fastapi.FastAPI()
            enable_rate_limits(inner)
            inner.add_exception_handler(handled, handler)
            inner.get("/", dependencies=limits)(lambda: "ok")
            inner.get("/own")(own_error)
            self.app.mount(f"/{at}", inner)
            browser = self.browse()
            self.check_limit(functools.partial(browser.get, f"/{at}/"))
            self.assertEqual(dict(browser.get(f"/{at}/").cookies), {"a": "1", "b": "2"})
            self.assertEqual(browser.get(f"/{at}/own").status_code, 418)
        self.assertEqual(seen, [429] * 6)

    def test_stacked_quotas_are_listed_in_the_order_of_their_decisions(self):
        names = [f"{self.name}-{at}" for at in range(3)]
        for name in names:
            asyncio.run(self.async_client.set_quota(name, per_key=True, rates="9/d"))
        outer, *inner = map(self.async_client.quota, names)
        options = {"key": lambda request: "alice", **PATIENT}
        limits = [self.fastapi.Depends(self.rate_limit.func(quota, **options)) for quota in inner]
        self.app.get("/", dependencies=limits)(lambda: "ok")
        self.app.add_middleware(ASGIRateLimit, quota=outer, **options)
        [listed] = self.browse().get("/").headers.get_list("ratelimit")
        self.assertEqual(re.findall('"(.*?)"', listed), names)

    def test_fastapi_runs_a_limit_on_a_router_and_its_route_once(self):
        limit = self.depends(key=lambda request: "alice")
        router = self.fastapi.APIRouter(dependencies=[limit])
        router.get("/", dependencies=[limit])(lambda: "ok")
        self.app.include_router(router)
        with self.assertNoLogs("leasehold"):
            self.check_limit(functools.partial(self.browse().get, "/"))

    def test_middleware_that_is_added_twice_charges_once(self):
        self.app.get("/")(lambda: "ok")
        for _ in range(2):
            self.app.add_middleware(ASGIRateLimit, quota=self.async_quota, key=lambda request: "alice", **PATIENT)
        self.check_charged_once(functools.partial(self.browse().get, "/"))

    def test_a_later_limits_rejection_is_not_billed(self):
        def serve(*quotas):
            limits = [
                self.fastapi.Depends(self.rate_limit.func(quota, **PATIENT, key=lambda _: "a")) for quota in quotas
            ]
            self.app.get("/", dependencies=limits)(lambda: "ok")
            return functools.partial(self.browse().get, "/")

        self.check_rejection_is_not_billed(serve, self.async_client)

    def test_a_repeat_with_count_is_judged_after_the_middleware_has_ended(self):
        options = {"key": lambda _: "alice", **PATIENT}
        self.app.get("/{code}", dependencies=[self.depends(count=[401, 403], **options)])(
            lambda code: self.fastapi.Response(status_code=int(code))
        )
        self.app.add_middleware(ASGIRateLimit, quota=self.async_quota, count=[401], **options)
        for status, used in (200, 0), (401, 1), (403, 2):
            self.assertEqual((self.browse().get(f"/{status}").status_code, self.used("alice")), (status, used))

    def test_a_retry_with_a_copy_of_the_scope_is_charged_again(self):
        self.app.get("/", dependencies=[self.depends(key=lambda request: "alice")])(lambda: "ok")

        async def retry(scope, receive, send):
            await self.app(dict(scope), receive, mock.AsyncMock())
            await self.app(dict(scope), receive, send)

        outer = ASGIRateLimit(retry, self.async_quota, key=lambda request: "all", **PATIENT)
        with self.assertNoLogs("leasehold"):
            self.assertEqual((self.browse(outer).get("/").status_code, self.used("alice")), (200, 2))

    def test_the_example_of_the_tour(self):
        page = (ROOT / "examples/python-client.md").read_text()
        [source] = re.findall(r"^```python program\n(from fastapi.*?)^```", page, re.S | re.M)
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
        self.check_limit(lambda: self.get("/7"))
        self.assertEqual((self.used("alice"), self.used("7"), self.get("/8").status_code), (5, 5, 429))

    def test_a_limit_on_a_class_and_its_method_charges_once(self):
        limit = self.rate_limit(key=lambda request: "alice")
        page = type("Page", (self.flask.views.MethodView,), {"decorators": [limit], "get": limit(lambda _: "page")})
        self.app.add_url_rule("/", view_func=page.as_view("page"))
        self.check_charged_once(lambda: self.get("/"))

    def test_a_later_limits_rejection_is_not_billed(self):
        def serve(*quotas):
            first, second = (self.rate_limit.func(quota, **PATIENT) for quota in quotas)
            self.app.get("/")(first(second(lambda: "ok")))
            return lambda: self.get("/")

        self.check_rejection_is_not_billed(serve, self.connect(self.member.url))

    def test_a_rejection_passes_after_request_but_not_error_handlers(self):
        self.app.get("/")(self.rate_limit()(lambda: "ok"))
        self.app.register_error_handler(429, lambda error: ("own", 418))
        self.app.after_request(lambda response: response.headers.add("x-after", "1") or response)
        self.check_limit(lambda: self.get("/"))
        self.assertEqual(self.get("/").headers["x-after"], "1")

    def test_a_blueprint_and_a_class(self):
        class Page(self.flask.views.MethodView):
            decorators = (self.rate_limit(key=lambda request: "class"),)

            def get(self):
                return "page"

        blueprint = self.flask.Blueprint("part", __name__)
        blueprint.before_request(self.rate_limit()(lambda: None))
        blueprint.add_url_rule("/", view_func=Page.as_view("page"))
        self.app.register_blueprint(blueprint)
        self.check_limit(lambda: self.get("/"))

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
        self.enterContext(mock.patch.object(logging.getLogger("django.request"), "disabled", True))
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
                        self.check_limit(functools.partial(self.serve(limited, asgi), id))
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

    def test_a_limit_on_a_class_and_its_method_charges_once(self):
        limit = self.rate_limit(self.quota, key=lambda request: "alice")
        page = type("Page", (self.django.views.View,), {"get": lambda *_, id: self.django.http.HttpResponse()})
        for name in ("get", "dispatch"):
            page = self.django.utils.decorators.method_decorator(limit, name=name)(page)
        self.check_charged_once(functools.partial(self.serve(page.as_view(), asgi=True), "id"))

    def test_a_later_limits_rejection_is_not_billed(self):
        def serve(*quotas):
            first, second = map(self.rate_limit, quotas)
            return functools.partial(self.serve(first(second(lambda _, id: self.django.http.HttpResponse()))), "id")

        self.check_rejection_is_not_billed(serve, self.connect(self.member.url))

    def test_a_rejection_passes_djangos_middleware(self):
        self.enterContext(
            self.django.test.override_settings(MIDDLEWARE=["django.middleware.security.SecurityMiddleware"])
        )
        get = self.serve(self.rate_limit(self.quota)(lambda request, id: self.django.http.HttpResponse()))
        self.check_limit(lambda: get("id"))
        self.assertEqual(get("id").headers["x-content-type-options"], "nosniff")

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
