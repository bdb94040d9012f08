"""`watchtower import kubernetes`, from the text of manifests to services, report and exit code."""

from __future__ import annotations

import json

import pytest
import yaml
from support.cli.commands import in_process

from watchtower.config.loader import load
from watchtower.importers.inventory import read_services
from watchtower.revisions.discovered import read_entry

ALB, NGINX = "alb.ingress.kubernetes.io/", "nginx.ingress.kubernetes.io/"
TRAEFIK = "traefik.ingress.kubernetes.io/"
TRAEFIK_API = "traefik.io/v1alpha1"
GATEWAY_API = "gateway.networking.k8s.io/v1"


def manifest(kind, spec, annotations=None, name="web", api=GATEWAY_API):
    metadata = {"name": name, "namespace": "shop", "annotations": annotations}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec}


def ingress(hosts="a.test", paths="/", notes=None, tls=None, name="web"):
    """Each path has a backend of its own, unless it is written like `/api=core`."""
    pairs = [(path, to or f"web{path[1:]}") for path, _, to in (one.partition("=") for one in paths.split())]
    http = {"paths": [{"path": path, "backend": {"service": {"name": to}}} for path, to in pairs]}
    spec = {"rules": [{"host": host, "http": http} for host in hosts.split(" ")], "tls": tls}
    return manifest("Ingress", spec, notes, name, "networking.k8s.io/v1")


def route(hosts="a.test", rule=None, **parent):
    spec = {"hostnames": hosts.split(), "parentRefs": [{"name": "edge"} | parent], "rules": [rule or {}]}
    return manifest("HTTPRoute", spec)


def traefik(match, service="web", middlewares=(), notes=None, **spec):
    entry = {"match": match, "services": [{"name": service}], "middlewares": middlewares}
    return manifest("IngressRoute", {"routes": [entry], **spec}, notes, api=TRAEFIK_API)


def middleware(name, **spec):
    return manifest("Middleware", spec, name=name, api="traefik.containo.us/v1alpha1")


def openshift(admitted=None, **spec):
    routers = [
        {"host": host, "conditions": [{"type": "Admitted", "status": status}]}
        for host, status in (admitted or {}).items()
    ]
    route = manifest("Route", {"to": {"kind": "Service", "name": "web"}, **spec}, api="route.openshift.io/v1")
    return route | {"status": {"ingress": routers}}


def weighted(path, **weights):
    backends = [{"name": name, "weight": weight} for name, weight in weights.items()]
    return route(rule={"matches": [{"path": {"value": path}}], "backendRefs": backends})


def gateway(host="", port=443, class_name="envoy"):
    listeners = [
        {"name": "plain", "protocol": "HTTP", "port": 80, "hostname": host},
        {"name": "tls", "protocol": "HTTPS", "port": port, "hostname": host},
    ]
    return manifest("Gateway", {"gatewayClassName": class_name, "listeners": listeners}, name="edge")


def listener_set(host, port):
    listeners = [{"name": "own", "protocol": "HTTPS", "port": port, "hostname": host}]
    return manifest("ListenerSet", {"parentRef": {"name": "edge"}, "listeners": listeners}, name="edge")


def moved(one, namespace):
    return one | {"metadata": one["metadata"] | {"namespace": namespace}}


def shared_gateway():
    """Only its plain listener is open to other namespaces."""
    shared = moved(gateway(), "infra")
    shared["spec"]["listeners"][0]["allowedRoutes"] = {"namespaces": {"from": "All"}}
    return shared


def imported(objects, *options):
    done = in_process("import", "kubernetes", "-", *options, typed=json.dumps(objects))
    assert done.returncode == 0, done.stderr
    return yaml.safe_load(done.stdout)["services"], done.stderr


@pytest.mark.parametrize(
    ("objects", "urls"),
    [
        ([ingress("a.test b.test", tls=[{"hosts": ["b.test"]}])], "http://a.test https://b.test"),
        ([ingress("a.test x.a.test", tls=[{"hosts": ["*.test"]}])], "https://a.test http://x.a.test"),
        ([ingress(tls=[{}])], "https://a.test"),
        (
            [ingress(tls=[{}]), ingress("a.test b.test", "/x")],
            "https://a.test https://a.test/x http://b.test/x",
        ),
        (
            [ingress(tls=[{}]), ingress(paths="/x", notes={"kubernetes.io/ingress.class": "inside"})],
            "https://a.test http://a.test/x",
        ),
        (
            [ingress(tls=[{}]), ingress(paths="/x", notes={TRAEFIK + "router.entrypoints": "web"})],
            "https://a.test http://a.test/x",
        ),
        (
            [ingress(notes={ALB + "actions.web": '{"type": "forward", "to": "fixed-response"}'})],
            "http://a.test",
        ),
        ([moved(route(), None), gateway(port=8443)], "https://a.test:8443"),
        ([route(), moved(gateway(port=8443), None)], "https://a.test:8443"),
        ([route(), moved(gateway(port=8443), "other")], "https://a.test"),
        ([route(namespace="infra"), shared_gateway()], "http://a.test"),
        ([ingress(paths="")], "http://a.test"),
        ([ingress(paths="/* /api/* /bücher")], "http://a.test http://a.test/api/ http://a.test/b%C3%BCcher"),
        ([ingress(notes={ALB + "certificate-arn": "arn"})], "https://a.test"),
        ([ingress(notes={ALB + "listen-ports": '[{"HTTP": 80}, {"HTTPS":8443}]'})], "https://a.test:8443"),
        ([ingress(notes={NGINX + "force-ssl-redirect": "false"})], "http://a.test"),
        (
            [ingress(paths="/ /api", notes={"watchtower/path": "/api/up"})],
            "http://a.test http://a.test/api/up",
        ),
        (
            [ingress(paths="/ /api", notes={"watchtower/path": "/apiary"})],
            "http://a.test/apiary http://a.test/api",
        ),
        ([ingress(paths="/ /(x|y)", notes={"watchtower/path": "/x"})], "http://a.test http://a.test/x"),
        ([ingress(), route()], "https://a.test"),
        ([ingress(paths="/api/v1=x /hook/=x /api=x /=y")], "http://a.test http://a.test/api"),
        ([ingress("a.test b.test", "/x=x /=x")], "http://a.test http://b.test"),
        (
            [ingress(paths="/=y /c/=x /api/=x", notes={"watchtower/path": "/api/up"})],
            "http://a.test http://a.test/api/up",
        ),
        (
            [ingress(paths="/=x"), ingress(paths="/api=x", notes={"watchtower/path": "/api/up"})],
            "http://a.test/api/up",
        ),
        ([ingress(paths="/=x"), moved(ingress(paths="/b=x"), "other")], "http://a.test http://a.test/b"),
        (
            [
                ingress(paths="/one=web"),
                weighted("/two", web=9, canary=1),
                traefik("Host(`a.test`) && PathPrefix(`/three`)"),
                openshift(host="a.test", path="/four", alternateBackends=[{"name": "a", "weight": 5}]),
            ],
            "http://a.test/one",
        ),
        ([weighted("/", blue=1, green=0), weighted("/next", green=1)], "https://a.test https://a.test/next"),
        ([traefik("Host(`a.test`, `b.test`)", tls={})], "https://a.test https://b.test"),
        ([traefik('host("a.test")', tls=None, entryPoints=["web"])], "http://a.test"),
        ([traefik("Host(`a.test`)", entryPoints=["web", "websecure"])], "https://a.test"),
        (
            [traefik("(Host(`a.test`) || Host(`b.test`))\n && (PathPrefix(`/long`) || Path(`/x`))")],
            "http://a.test/x http://b.test/x",
        ),
        ([traefik("Host(`a.test`) || Host(`b.test`) && Path(`/x`)")], "http://a.test http://b.test/x"),
        ([traefik("Host(`a.test`) && !(PathPrefix(`/x`) || Host(`b.test`))")], "http://a.test"),
        ([traefik("Host(`a.test`) && Method(`POST`, `GET`) && !Header(`A`, `b`)")], "http://a.test"),
        ([traefik(r"HostRegexp(`^a\.test$`)")], "http://a.test"),
        (
            [traefik("Host(`a.test`) && (PathPrefix(`/api`) || PathPrefix(`/dashboard`))", "api@internal")],
            "http://a.test/dashboard/",
        ),
        (
            [traefik("Host(`a.test`) && PathRegexp(`^/v[0-9]`)", notes={"watchtower/path": "/v1/up"})],
            "http://a.test/v1/up",
        ),
        ([openshift(host="a.test", path="/x", tls={"termination": "edge"})], "https://a.test/x"),
        ([openshift(host="w.a.test", wildcardPolicy="Subdomain") | {"apiVersion": "v1"}], "http://w.a.test"),
        ([openshift({"b.test": "True"}, host="a.test")], "http://b.test"),
        (
            [openshift({"a.x.test": "True", "a.y.test": "True", "a.z.test": "False"}, subdomain="a")],
            "http://a.x.test http://a.y.test",
        ),
        ([route(sectionName="http")], "http://a.test"),
        ([route(), gateway(port=8443)], "https://a.test:8443"),
        ([route(), gateway(port=8443, class_name="traefik")], "https://a.test"),
        ([route(sectionName="plain"), gateway()], "http://a.test"),
        ([route(""), gateway("g.test")], "https://g.test"),
        ([route(""), gateway("g.test"), listener_set("s.test", 8443)], "https://g.test"),
        (
            [route("", kind="ListenerSet"), gateway("g.test"), listener_set("s.test", 8443)],
            "https://s.test:8443",
        ),
        (
            [route(kind="ListenerSet"), gateway(class_name="traefik"), listener_set("", 8443)],
            "https://a.test",
        ),
        ([route("*.test"), gateway("g.test")], "https://g.test"),
        ([route("x.y.test"), gateway("*.test")], "https://x.y.test"),
        (
            [route() | {"status": {"parents": [{"parentRef": {"sectionName": "plain"}}]}}, gateway()],
            "https://a.test",
        ),
    ],
)
def test_urls(objects, urls):
    services, _ = imported(objects)
    assert [one["url"] for one in services.values()] == urls.split()
    assert imported(objects[::-1])[0] == services


@pytest.mark.parametrize(
    ("objects", "reason", "code"),
    [
        ([ingress("")], "it has no host", 3),
        ([ingress("*.a.test")], "a wildcard", 3),
        ([ingress("*.known.test")], "a wildcard", 0),
        ([ingress("a.${DOMAIN}")], "a variable", 3),
        ([ingress("me@a.test")], "not a valid host", 3),
        ([ingress(paths="/__secret_0123456789ab__")], "a placeholder", 3),
        ([ingress("w.known.test", "/other(/|$)(.*)")], "a pattern", 3),
        ([ingress("w.known.test", "/api(/|$)(.*)")], "a pattern", 0),
        ([ingress(paths="/.well-known/acme-challenge/x")], "a temporary challenge", 0),
        ([ingress(paths="/shop.Cart/*")], "gRPC", 3),
        ([ingress(notes={NGINX + "backend-protocol": "GRPCS"})], "gRPC", 3),
        ([ingress(notes={NGINX + "canary": "true"})], "a canary", 0),
        ([ingress(notes={"watchtower/ignore": True})], "Opted out: Ingress shop/web", 0),
        ([ingress() | {"spec": "text"}], "`spec` is not a mapping", 3),
        ([route(""), gateway("*.a.test")], "a wildcard", 3),
        ([route(), gateway("b.test")], "no listener", 3),
        ([route("")], "no Gateway in the input", 3),
        ([route(kind="Service")], "service mesh", 0),
        ([route(kind="ServiceEntry")], "service mesh", 0),
        ([route() | {"apiVersion": "policy.linkerd.io/v1beta3"}], "service mesh", 0),
        ([route(namespace="infra", sectionName="tls"), shared_gateway()], "no listener", 3),
        ([ingress("__HOST__")], "not a valid host", 3),
        ([ingress() | {"spec": {"rules": [{"host": "a.test"}], "tls": "yes"}}], "`tls` is not a mapping", 3),
        ([ingress(notes={ALB + "actions.web": '{"type": "fixed-response"}'})], "a fixed response", 0),
        ([route(rule={"matches": [{"method": "POST"}]})], "methods", 3),
        ([route(rule={"filters": [{"requestRedirect": {"scheme": "https"}}]})], "only redirects", 0),
        ([manifest("IngressRoute", {}, api="contour.heptio.com/v1beta1")], "not supported", 3),
        ([manifest("Route", {}, api="serving.knative.dev/v1")], "not supported", 3),
        ([manifest("IngressRouteTCP", {}, api=TRAEFIK_API)], "not HTTP", 3),
        ([manifest("IngressRouteUDP", {}, api=TRAEFIK_API)], "not HTTP", 3),
        ([traefik("PathPrefix(`/x`)")], "it has no host", 3),
        ([traefik("HostRegexp(`{any:[a-z]+}.a.test`)")], "*.a.test/: a wildcard", 3),
        ([traefik(r"HostRegexp(`^.+\.known\.test$`)")], "a wildcard", 0),
        ([traefik(r"HostRegexp(`.*other\.test`)")], "*other.test/: a wildcard", 3),
        ([traefik("HostRegexp(`.+`)")], "a wildcard", 3),
        ([traefik("Host(`a.test`) && Host(`b.test`)")], "two hosts", 3),
        ([traefik("Host(`a.test`) && Path(`/x/{id:[0-9]+}`)")], "a pattern", 3),
        ([traefik("Host(`a.test`) && PathRegexp(`^/x`)")], "a pattern", 3),
        ([traefik("Host(`a.test`) && Headers(`X-A`, `b`)")], "only certain", 3),
        ([traefik("Host(`a.test`) && ClientIP(`10.0.0.0/8`)")], "only certain", 3),
        ([traefik("Host(`a.test`) && !Method(`GET`)")], "only certain", 3),
        ([traefik("Host(`a.test`) && !Path(`/`)")], "only certain", 3),
        ([traefik("Host(`a.test`) && PathPrefix(`/shop.Cart`)")], "gRPC", 3),
        ([traefik("Host(`a.test`)", "noop@internal")], "a fixed response", 0),
        ([traefik("Host(`a.test`")], "not a valid rule", 3),
        ([traefik("Host('a.test')")], "not a valid rule", 3),
        ([traefik("(" * 5000 + "Host(`a.test`)" + ")" * 5000)], "too large", 3),
        ([traefik(" && ".join(["(Path(`/a`) || Path(`/b`))"] * 40))], "too large", 3),
        ([openshift(subdomain="a")], "until a router admits it", 3),
        ([openshift({"a.test": "False"}, host="a.test")], "no router has admitted it", 3),
        ([ingress("w.known.test", "/api")], "already monitored: 1 endpoint", 0),
    ],
)
def test_what_is_skipped_has_a_reason_and_an_exit_code(objects, reason, code, tmp_path):
    (tmp_path / "watchtower.yaml").write_text("services: {known: 'https://W.known.test/api/up'}")
    done = in_process(
        "import", "kubernetes", "-", "--fail-on-missing", typed=json.dumps(objects), cwd=tmp_path
    )
    assert (done.returncode, yaml.safe_load(done.stdout)) == (code, {"services": {}})
    assert reason in done.stderr


def test_a_service_covers_only_the_path_that_it_reaches(tmp_path):
    (file := tmp_path / "w.yaml").write_text("services: {a.test: 'https://a.test/api/up', b: 'tls://b.test'}")
    services, _ = imported([ingress(paths="/ /api /ap"), ingress("b.test")], "--missing", f"--config={file}")
    assert list(services) == ["a-test-2", "a.test_ap", "b.test"]


def test_http_does_not_cover_a_host_with_a_certificate(tmp_path):
    (file := tmp_path / "w.yaml").write_text("services: {a: 'http://a.test', b: 'http://b.test'}")
    services, _ = imported([ingress(tls=[{}]), ingress("b.test")], "--missing", f"--config={file}")
    assert list(services) == ["a.test"]


def test_a_name_outlasts_tls_annotations_and_the_kind():
    changed = ingress(tls=[{}], notes={"watchtower/path": "/up"}, name="renamed")
    for objects in ([ingress()], [changed], [route(), gateway(port=8443)]):
        assert list(imported(objects)[0]) == ["a.test"]


def test_a_later_ingress_does_not_take_over_a_service():
    first, later = ingress(), ingress(notes={"watchtower/status": "5xx"}, name="a")
    first["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z"
    later["metadata"]["creationTimestamp"] = "2026-02-01T00:00:00Z"
    assert imported([later, first])[0] == imported([first])[0]


def test_a_status_goes_with_the_annotated_path():
    services, _ = imported(
        [ingress(paths="/ /api", notes={"watchtower/path": "/api/me", "watchtower/status": 401})]
    )
    assert [one.get("expect") for one in services.values()] == [None, ["status == 401"]]


def test_the_scheme_option_yields_to_declared_tls():
    objects = [ingress(), ingress("b.test", tls=[{}]), route("c.test")]
    for scheme in ("http", "https"):
        urls = [one["url"] for one in imported(objects, "--scheme", scheme)[0].values()]
        assert urls == [f"{scheme}://a.test", "https://b.test", f"{scheme}://c.test"]


@pytest.mark.parametrize(
    "objects",
    [
        [ingress(notes={ALB + "actions.web": '{"type": "fixed-response"}'})],
        [route("", namespace="infra"), moved(gateway("a.test"), "infra")],
        [traefik("Host(`a.test`) &")],
        [openshift({"a.test": "False"})],
    ],
)
def test_a_host_that_is_out_of_service_is_not_gone(objects, tmp_path):
    done = in_process("import", "kubernetes", "-", typed=json.dumps([*objects, ingress("b.test")]))
    (file := tmp_path / "found.yaml").write_text(done.stdout)
    services, unconverted = read_services(file, file.read_text())
    assert (list(services), unconverted) == (["b.test"], ["a.test"])


def test_what_leads_to_a_probed_backend_needs_no_service(tmp_path):
    objects = [ingress(paths="/=x /api=x /v(1|2)=x")]
    assert imported(objects)[1] == "1 service\n"
    (file := tmp_path / "w.yaml").write_text("services: {mine: 'http://a.test/api/up'}")
    assert imported(objects, "--fail-on-missing", f"--config={file}")[0] == {}


def test_a_default_backend_is_probed_only_for_a_host_without_paths():
    objects = [ingress(paths="/x"), ingress("b.test", ""), ingress("b.test", "/x=rest")]
    for one in objects[:2]:
        one["spec"]["defaultBackend"] = {"service": {"name": "rest"}}
    services, report = imported(objects)
    assert list(services) == ["a.test_x", "b.test"]
    assert "default backend" in report


_FORWARD = middleware("gate", forwardAuth={"address": "http://gate"})
_CIRCLE = middleware("all", chain={"middlewares": [{"name": "all"}, {"name": "gate"}]})
_POLICY = {"oidc": {}, "targetRefs": [{"kind": "HTTPRoute", "name": "web"}]}


@pytest.mark.parametrize(
    ("objects", "login"),
    [
        ([ingress(notes={NGINX + "auth-signin": "https://sso.test/?key=hunter2"})], "`auth-signin`"),
        ([ingress(notes={ALB + "auth-type": "cognito"})], "`auth-type`"),
        ([ingress(notes={ALB + "auth-type": "none"})], ""),
        ([ingress(notes={"haproxy-ingress.github.io/oauth": "oauth2_proxy"})], "`oauth`"),
        ([ingress(paths="/=wiki-oauth2-proxy")], "the backend oauth2-proxy"),
        ([ingress(paths="/=keycloak")], ""),
        ([openshift(host="a.test", port={"targetPort": "oauth"})], "the backend oauth"),
        (
            [ingress(notes={TRAEFIK + "router.middlewares": "x@file, shop-gate@kubernetescrd"}), _FORWARD],
            "shop-gate",
        ),
        ([traefik("Host(`a.test`)", middlewares=[{"name": "all"}]), _FORWARD, _CIRCLE], "shop-all"),
        ([traefik("Host(`a.test`)", middlewares=[{"name": "authelia@file"}])], "authelia@file"),
        ([traefik("Host(`a.test`)", middlewares=[{"name": "auth"}]), middleware("auth", headers={})], ""),
        (
            [route(rule={"filters": [{"extensionRef": {"kind": "Middleware", "name": "gate"}}]}), _FORWARD],
            "shop-gate",
        ),
        ([route(), manifest("SecurityPolicy", _POLICY, api="gateway.envoyproxy.io/v1alpha1")], "Policy web"),
        ([ingress(notes={NGINX + "auth-url": "x", "watchtower/status": "302"})], ""),
        ([ingress(notes={NGINX + "auth-url": "x", "watchtower/path": "/up"})], "`auth-url`"),
        ([ingress(notes={NGINX + "auth-url": "x", "watchtower/path": "/up"}), ingress(paths="/up=web")], ""),
    ],
)
def test_a_login_is_foreseen(objects, login):
    services, report = imported(objects)
    assert list(services) == ["a.test"]
    assert f"{login}), so its probe may not" in report if login else "login" not in report
    assert "hunter2" not in report


def test_a_guessed_listener_is_reported():
    assert "lacks the listeners of: shop/web" in imported([route()])[1]
    assert "guessed" not in imported([route(), gateway(), ingress("b.test")])[1]


def test_the_output_loads_and_can_be_synced(tmp_path):
    services, _ = imported([ingress(notes={"watchtower/status": "302, 2XX"})])
    assert read_entry(services["a.test"]).statuses == ("2xx", "302")
    (file := tmp_path / "w.yaml").write_text(json.dumps({"services": services}))
    service = load(file, peer=None, environ={}, is_peer=False).services["a.test"]
    assert (service.severity, service.target.follow_redirects) == ("warning", 0)
    assert service.labels == (("namespace", "shop"),)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("path", "/x/${ADMIN_TOKEN}"),
        ("path", "/x?x=${file:secret}"),
        ("path", "/x?x=__secret_0123456789ab__"),
        ("path", "/elsewhere"),
        ("path", "@b.test/"),
        ("path", "/x/\n    exec: [id]"),
        ("status", "200 or body contains x"),
        ("ignore", "maybe"),
        ("severity", "critical"),
    ],
)
def test_a_wrong_annotation_changes_nothing(key, value):
    services, report = imported([ingress(paths="/x", notes={f"watchtower/{key}": value})])
    assert services == imported([ingress(paths="/x")])[0]
    assert f"`watchtower/{key}` is ignored" in report


def test_each_form_of_input_gives_the_same():
    objects = [ingress(), ingress("b.test")]
    bare = [{key: one[key] for key in ("metadata", "spec")} for one in objects]
    for text in (
        json.dumps({"kind": "List", "items": objects}, indent="\t").encode("utf-8-sig"),
        json.dumps({"apiVersion": "networking.k8s.io/v1", "kind": "IngressList", "items": bare}),
        "\n".join(map(json.dumps, objects)),
        "Pulled: chart\r\n---\r\n# Source: empty\r\n---\r\n" + yaml.dump_all([{"kind": "Secret"}, *objects]),
    ):
        done = in_process("import", "kubernetes", "-", "--json", typed=text)
        assert json.loads(done.stdout)["services"] == imported(objects)[0]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "standard input is empty"),
        ('{"kind": "List", "items": []}', "found no Ingress"),
        (json.dumps([ingress(), ingress() | {"kind": None}]), "no valid `kind`"),
        ("kind: Service", "only Service"),
        ("NAME  HOSTS\nweb  a.test", "`-o json`"),
        ('{"kind": "Status", "code": 403}', "an error of the Kubernetes API"),
        ('{"kind": "IngressList", "metadata": {"continue": "x"}}', "only one page"),
        (yaml.dump({"items": [ingress()]}), "truncated"),
        (json.dumps([ingress()])[:-9], "at line"),
        ("\n// all\n" + json.dumps([ingress()], indent=1), "a comment in line 2"),
        ("kind: Ingress\nmetadata:\n  name:\u00a0web", "NO-BREAK SPACE"),
        ("kind: Ingress\nmetadata: {{ .Values.x }}", "render it first"),
    ],
)
def test_a_failed_source_is_not_an_empty_list(text, cause):
    done = in_process("import", "kubernetes", "-", typed=text)
    assert (done.returncode, done.stdout) == (1, "")
    assert cause in done.stderr
