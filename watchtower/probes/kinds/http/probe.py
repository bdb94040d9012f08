"""The HTTP probe: follows redirects within limits and turns the last response into facts.

Only the facts that a condition uses are computed. An endless response is evaluated as soon as its conditions
are met, or at the deadline. Requests and errors are in net/http.py, the transfer in net/curl.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import re
import socket
from collections.abc import Awaitable
from functools import partial
from itertools import chain, zip_longest
from typing import Any, Final

import pycurl
from msgspec import Struct
from msgspec.structs import replace
from yarl import URL

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean, milliseconds, plural, without_secrets
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.conditions import Clause, Repeated, is_negative
from watchtower.core.probing.health import is_health_url
from watchtower.probes.attempts import ADDRESSES_MAX, Attempts, ip_of, tried
from watchtower.probes.failures import (
    CLIENT_CERT_REQUIRED,
    FAILURES,
    LOCAL_ERRORS,
    REFUSALS,
    ProtocolError,
    failure,
    reason_of,
    with_redirect,
)
from watchtower.probes.kinds.http import NO_BODY, SERVER_ERRORS, SYSTEM_CA, HttpTarget, health, reads_body
from watchtower.probes.kinds.http.login import LoginWatch
from watchtower.probes.net import tls
from watchtower.probes.net.body import BODY_BYTES_MAX, EVALUATED_BYTES_MAX
from watchtower.probes.net.certificate_cache import usable_for_s
from watchtower.probes.net.certificates import (
    BY_DATE,
    UNSPECIFIED,
    WRONG_NAME,
    Certificate,
    pems_of,
    verification_failure,
    with_weakest,
)
from watchtower.probes.net.charsets import Decoder
from watchtower.probes.net.connection import Resolver, try_each
from watchtower.probes.net.curl import ENOUGH, SLOW_AFTER_S, Easy, sent_certificate
from watchtower.probes.net.http import (
    REDIRECTS,
    Cookies,
    HandshakeError,
    HttpRequest,
    HttpResponse,
    HungUpError,
    VerificationError,
    Visit,
    client_cert_expired,
    error_of,
    first_request,
    redirected,
)
from watchtower.probes.probe import (
    ConditionTimeoutError,
    Failure,
    Observation,
    ProbeRun,
    auxiliary_run,
    json_facts,
    unmet,
)
from watchtower.probes.tools import Tools

EARLY_MS: Final = 5
SPARE_S: Final = 0.2
"""This long before the deadline, an endless response is evaluated as received so far."""
_SURVEY_S: Final = 1.0
"""How long the addresses of a host are tried again, to learn the error of each."""
_STREAMS: Final = (
    "text/event-stream",
    "multipart/x-mixed-replace",
    "audio/",
    "video/",
    "application/x-ndjson",
    "application/jsonl",
    "application/json-seq",
    "application/stream+json",
    "application/ogg",
)
_PAGES: Final = ("text/html", "text/css", "text/xml", "text/javascript", "image/", "font/")
"""Content types that always end, however slowly, and are read in full."""
_EITHER: Final = "application/"
"""These types may be documents or streams, so they count as endless only while they keep growing."""
_FAMILIES: Final = {"": socket.AF_UNSPEC, "4": socket.AF_INET, "6": socket.AF_INET6}
_HOP_MAX: Final = 80
_LOGINS: Final = ("Basic", "Digest", "Bearer", "Negotiate", "NTLM")
_SCHEME: Final = re.compile(r"(?:^|,)\s*([A-Za-z]+)(?=\s|,|$)")
_QUOTED: Final = re.compile(r'"[^"]*"')
_TRICKLE: Final = 3
"""A late response of another type counts as endless once it has come in this many chunks."""
_VERSIONS: Final = {
    pycurl.CURL_HTTP_VERSION_1_0: "1.0",
    pycurl.CURL_HTTP_VERSION_1_1: "1.1",
    pycurl.CURL_HTTP_VERSION_2_0: "2",
    pycurl.CURL_HTTP_VERSION_3: "3",
}


async def probe(target: HttpTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Request the URL. By default, a status of 2xx or 3xx succeeds."""
    if target.before:
        from watchtower.probes.kinds.http import sessions  # noqa: PLC0415 - few services have steps

        return await sessions.probe(target, tools, run, _visit)
    body_max = EVALUATED_BYTES_MAX if is_health_url(target.url) else BODY_BYTES_MAX
    fetching = fetch(target, tools, run, body_max=body_max, watches_login=target.login_page != "up")
    return await observe(fetching, target, tools, run)


async def _visit(
    visit: Visit, tools: Tools, run: ProbeRun, body_max: int
) -> tuple[Observation, HttpResponse | None]:
    """Make a request of a session. There is no response if TLS fails. Raises FAILURES."""
    target, answer = visit.request.target, None

    async def fetching() -> HttpResponse:
        nonlocal answer
        answer = await fetch(target, tools, run, body_max=body_max, visit=visit)
        return answer

    observed = await observe(fetching(), target, tools, run)
    return observed, answer


async def observe(
    fetching: Awaitable[HttpResponse], target: HttpTarget, tools: Tools, run: ProbeRun
) -> Observation:
    """Await a `fetch` of the target, and describe its response.

    No response is judged here. The caller checks the conditions against the facts, and `default` is the
    failure that applies unless one names the status.
    """
    try:
        answer = await fetching
    except VerificationError as error:
        return await _observe_rejected_certificate(error, tools, run)
    except (HandshakeError, HungUpError) as error:
        return await _observe_client_refusal(error, tools, run)
    login_note = _handle_401(answer, target, tools) if answer.status == 401 else ""

    # The facts come first, so that parsing does not count as response time.
    facts = _facts(answer, run, tools.clock.now().wall) if run.conditions else {}
    reading = health.read(target, answer.status, answer.headers, answer.body, run)
    facts.update(reading.facts)
    if facts and (login_note or run.redirect_note):
        facts["status.note"] = f"{login_note} {run.redirect_note}" if run.redirect_note else login_note

    status = f"HTTP {answer.status}"
    hops = answer.request.hops
    redirects = f" after {plural(len(hops), 'redirect')}" if hops else ""
    is_success = 200 <= answer.status < 400
    return Observation(
        text=f"{status} in {milliseconds(run.elapsed_s())}{redirects}{login_note}",
        facts=facts,
        kept={**_kept(answer, run), **reading.kept},
        default=None if is_success else _status_failure(status + login_note, reading.cause, run),
        cause=reading.cause,
        warnings=reading.warnings,
        is_server_error=answer.status in SERVER_ERRORS,
    )


def _status_failure(status: str, cause: Failure | None, run: ProbeRun) -> Failure:
    """The failure for an error status. Components precede the redirect, because alerts cut a long reason."""
    if cause is None:
        return Failure(Opinion.DOWN, ResultKind.STATUS, with_redirect(status, run))
    note = f"; {run.redirect_note}" if run.redirect_note else ""
    return Failure(Opinion.DOWN, ResultKind.STATUS, f"{status}: {cause.text}{note}")


def _handle_401(answer: HttpResponse, target: HttpTarget, tools: Tools) -> str:
    """Forget the refused token, so that the next probe gets a new one. Returns what to add to the status."""
    if (client := target.token_client()) is not None:
        tools.tokens.forget(client)
    explanation = _explain_401(answer, target)
    file_problem = tools.tokens.file_problems.get(target.bearer_file)
    return f"{explanation}, and {file_problem}" if explanation and file_problem else explanation


def _sent_login(target: HttpTarget) -> str:
    """The authentication scheme that the probe is configured to use, or ""."""
    for name, value in reversed(target.headers):
        if name.title() == "Authorization":
            return value.reveal().partition(" ")[0].title()
    if target.digest is not None:
        return "Digest"
    return "Bearer" if target.oauth2 or target.bearer_file else ""


def _explain_401(answer: HttpResponse, target: HttpTarget) -> str:
    """The explanation of a 401: which authentication the server wants, and why it did not get it."""
    wants = f", requires {' or '.join(answer.logins)} authentication" if answer.logins else ""
    sent = _sent_login(target)
    if not sent:
        return wants
    if not answer.request.is_own:
        return f"{wants}, and credentials are not sent to another origin"
    if not answer.logins or sent in answer.logins:
        return f", the configured {sent} login is refused" if sent in _LOGINS else ", the login is refused"
    return f"{wants}, not {sent}" if sent in _LOGINS else wants


async def fetch(
    target: HttpTarget,
    tools: Tools,
    run: ProbeRun,
    *,
    body_max: int = BODY_BYTES_MAX,
    stays_on_host: bool = False,
    watches_login: bool = False,
    visit: Visit | None = None,
) -> HttpResponse:
    """Follow redirects and return the last response. Raises FAILURES.

    With `stays_on_host`, a redirect to another host is the last response. A `visit` brings the first
    request, and keeps the cookies. `watches_login` sets the `login_host` of the run.
    """
    first = visit.request if visit else first_request(target, tools.roots, tools.user_agent)
    # The cookies are added to a copy for each hop, so that one which a redirect has deleted is not sent on.
    bare = await _authorized(first, tools, run)
    cookies = visit.cookies if visit else Cookies()
    request = bare.with_cookies(cookies) if visit else bare
    shown = None
    login = LoginWatch(request.url) if watches_login else None
    for _ in range(target.follow_redirects + 1):
        if request.is_tls and target.verify and not target.ca:
            tools.system_trust()
        easy = tools.engine().take(request.next_options())
        easy.response.body_max = body_max
        if _needs_body(run):
            easy.response.body_max = EVALUATED_BYTES_MAX
            easy.response.conditions = run.conditions
        try:
            is_whole, certificate = await _exchange(request, easy, tools, run)
            _note_certificate(request, certificate, run, is_verified=target.verify)
            shown = _with_earliest(certificate, shown)
            status = easy.getinfo(pycurl.RESPONSE_CODE)
            is_redirect = target.follow_redirects and status in REDIRECTS
            location = easy.response.headers().location() if is_redirect else ""
            if visit or location:
                cookies.take(str(request.url), easy.response.headers().all("set-cookie"))
            if visit:
                run.mask(cookies.secrets())
            step = redirected(bare, status, location, stays_on_host=stays_on_host)
            if step is None:
                answer = _answer(request, easy, status, shown, is_whole=is_whole)
                if login and (request.hops or status in REDIRECTS):
                    run.login_host = _login_host(login, answer)
                return answer
        finally:
            tools.engine().release(easy)
        if visit:
            visit.check_redirect(step)
        bare, request = step, step.with_cookies(cookies)
        if login:
            login.redirected(status, request.url)
            run.login_host = login.host
        hops = request.hops
        count = "a redirect" if len(hops) == 1 else f"{len(hops)} redirects"
        last = _public(request.url, target)
        run.redirect_note = f"after {count} to {clean(last, _HOP_MAX)}"
    run.redirect_note = ""
    raise ProtocolError(f"more than {target.follow_redirects} redirects, the last one to {last}")


def _login_host(login: LoginWatch, answer: HttpResponse) -> str:
    """The host of the login that the last response comes from, or that it redirects to; else ""."""
    request = answer.request
    login.answered(answer.status, answer.body.raw)
    if request.target.login_page == "unknown":
        return login.host
    with contextlib.suppress(ProtocolError):
        if unfollowed := redirected(request, answer.status, answer.headers.location()):
            login.redirected(answer.status, unfollowed.url)
    return "" if login.is_guess else login.host


async def _exchange(
    request: HttpRequest, easy: Easy, tools: Tools, run: ProbeRun
) -> tuple[bool, Certificate | None]:
    """Perform one request. Returns whether the response was read to its end, and the server's certificate."""
    target = request.target
    address = await _resolve(request, easy, tools, run)
    if not request.is_tls:
        return await _transfer(request, easy, tools, run), None
    if target.connection == "reuse" and tools.certificates.must_read(run):
        easy.setopt(pycurl.FRESH_CONNECT, 1)
        easy.setopt(pycurl.FORBID_REUSE, 1)
    elif target.connection == "reuse" and run.service is not None:
        easy.setopt(pycurl.MAXLIFETIME_CONN, max(1, int(usable_for_s(run.service))))
    server = target, request.host, request.port, address
    cached = tools.certificates.get(server, run)
    easy.setopt(pycurl.OPT_CERTINFO, int(cached is None))
    is_whole = await _transfer(request, easy, tools, run)
    if cached is not None:
        run.has_missed_certificate |= run.ip != address
        return is_whole, cached
    certificate = _certificate(request, easy, tools)
    # A proxy hides the server's address, and a reused connection has the certificate of an older handshake.
    if certificate and run.ip == address and target.proxy is None and target.connection == "fresh":
        tools.certificates.put(server, certificate, run)
    return is_whole, certificate


def _certificate(request: HttpRequest, easy: Easy, tools: Tools) -> Certificate | None:
    """The server's certificate, from this request or from the handshake of a reused connection."""
    if not request.is_tls:
        return None
    known = tools.engine().remember(easy, sent_certificate(easy))
    return with_weakest(known, request.target.ca, request.roots) if known is not None else None


def _note_certificate(
    request: HttpRequest, certificate: Certificate | None, run: ProbeRun, *, is_verified: bool
) -> None:
    if certificate is not None:
        server = f"{request.host}:{request.port}"
        run.note_certificate(server, certificate.validities, is_verified=is_verified)


def _with_earliest(now: Certificate | None, before: Certificate | None) -> Certificate | None:
    """The certificate of this hop, with the one that expires first on any hop so far."""
    if now is None or before is None or now.ends_wall <= before.ends_wall:
        return now or before
    return replace(now, weakest=before.weakest or before)


async def _authorized(request: HttpRequest, tools: Tools, run: ProbeRun) -> HttpRequest:
    """The request with its current token, if it needs one. Raises LocalError if none can be obtained."""
    if request.target.bearer_file:
        return request.as_bearer(await tools.tokens.from_file(request.target.bearer_file, run))
    service = request.target
    if (client := service.token_client()) is None:
        return request
    return request.as_bearer(await tools.tokens.token(client, run, partial(_ask_for_token, service, tools)))


async def _ask_for_token(
    service: HttpTarget, tools: Tools, question: HttpTarget, run: ProbeRun
) -> tuple[int, bytes]:
    """Perform the token request of `service`. Raises FAILURES; those of TLS name the key that mends them."""
    # Use the service's network settings, but always verify: the request contains the client secret.
    target = replace(question, proxy=service.proxy, ip=service.ip, resolver=service.resolver)
    await tools.check_files(target, run)
    try:
        answer = await fetch(target, tools, run)
    except VerificationError as error:
        if error.is_of_proxy or error.verify_code in (UNSPECIFIED, *BY_DATE):
            raise
        fix = f"`{SYSTEM_CA}` or its CA file" if target.ca else "its CA file"
        raise ProtocolError(f"its certificate is not trusted; set `auth.oauth2.ca` to {fix}") from None
    except (HandshakeError, HungUpError, EOFError) as error:
        text = failure(error, run).text
        if not isinstance(error, EOFError):
            with contextlib.suppress(HandshakeError, HungUpError):
                text = (await _observe_client_refusal(error, tools, run)).text
        if text.endswith(CLIENT_CERT_REQUIRED):
            text += "; set `auth.oauth2.cert`"
        elif service.cert and target.uses_tls() and not target.cert:  # some servers close without an alert
            text += "; it may need `auth.oauth2.cert`"
        raise ProtocolError(text) from None
    return answer.status, answer.body.raw


async def _resolve(request: HttpRequest, easy: Easy, tools: Tools, run: ProbeRun) -> str:
    """Give libcurl the addresses to connect to, and return the first. Raises FAILURES."""
    host, port = request.endpoint
    found = [host]
    run.new_connection()
    run.by_proxy = request.target.proxy is not None
    if not request.has_address:
        target = request.target
        found = await _addresses(host, port, tools.resolver, run, ip=target.ip, server=target.resolver)
        listed = ",".join(f"[{one}]" if ":" in one else one for one in found)
        easy.setopt(pycurl.RESOLVE, [f"+{host}:{port}:{listed}"])
    run.note_address(found[0], port)
    return found[0]


async def _transfer(request: HttpRequest, easy: Easy, tools: Tools, run: ProbeRun) -> bool:
    """Run a resolved request. Returns whether the response was read to its end. Raises FAILURES."""
    began_boot = run.enter("connect")
    # Let libcurl time out first, because it then reports the phases.
    easy.setopt(pycurl.TIMEOUT_MS, max(1, int(run.left_s(began_boot) * 1000) - EARLY_MS))
    poller = _Poller(request, easy, tools, run)
    try:
        code, message = await tools.engine().run(easy, request.ca_file, poller.check)
    except asyncio.CancelledError:
        _record_timings(request, easy, run, began_boot, is_complete=False)
        _record_reach(request, easy, run)
        _record_attempts(request, easy, run, poller.surveyed, is_timeout=True)
        raise
    finally:
        poller.stop()
    if code == pycurl.E_OPERATION_TIMEDOUT and _is_endless(easy, run):
        code = ENOUGH
    error = error_of(code, message, easy)
    _record_timings(request, easy, run, began_boot, is_complete=error is None)
    _record_reach(request, easy, run)
    if error is None:
        return code != ENOUGH
    if isinstance(error, VerificationError):
        error.request = request
        error.seen = sent_certificate(easy)
    if isinstance(error, HandshakeError | HungUpError):
        error.request = request
    if code == pycurl.E_OPERATION_TIMEDOUT:
        _record_attempts(request, easy, run, poller.surveyed, is_timeout=True)
    elif code == pycurl.E_COULDNT_CONNECT and isinstance(error, OSError):
        began_s = run.elapsed_s()
        await poller.survey(min(_SURVEY_S, run.diagnosis_budget_s()))
        run.overhead_s += run.elapsed_s() - began_s
        _record_attempts(request, easy, run, poller.surveyed, is_timeout=False)
        if request.target.http_version == "3" and 0 < len(tried(run.attempts)) < len(run.attempts):
            # QUIC reports a closed port without an errno, so this one is of an address without a route.
            error = ConnectionRefusedError()
    raise error


async def _addresses(
    host: str, port: int, resolver: Resolver, run: ProbeRun, *, ip: str, server: str
) -> list[str]:
    """Addresses of `host` in the family `ip`, best first, from `server` or else the system resolver.

    libcurl's resolver is bypassed so that nothing is cached and DNS failures can be classified and timed.
    Raises socket.gaierror if there are none, UnicodeError for an invalid name.
    """
    if server and not is_address(host):
        began_s = run.elapsed_s()
        from watchtower.probes.net.dns import resolve_at  # noqa: PLC0415 - dnspython takes 4 MB

        run.overhead_s += run.elapsed_s() - began_s
        run.enter("resolve")
        found, run.unresolved = await resolve_at(host, resolver, ip=ip, server=server)
        run.enter("")
        run.resolved = found
        return found[:ADDRESSES_MAX]
    infos = await resolver.lookup(host, port, _FAMILIES[ip])
    return [ip_of(info[4]) for info in infos]


class _Poller(Struct):
    """Watches a slow transfer: ends it once enough of its response has come, or learns why none comes."""

    request: HttpRequest
    easy: Easy
    tools: Tools
    run: ProbeRun
    age_s: float = SLOW_AFTER_S
    timer: asyncio.TimerHandle | None = None
    late_survey: asyncio.TimerHandle | asyncio.Task[None] | None = None
    surveyed: Attempts | None = None

    def check(self) -> None:
        """Check now, then at intervals of half the transfer's age, and last SPARE_S before the deadline."""
        if self.late_survey is None and len(self.run.resolved) > 1:
            left_s = self.run.left_s()
            wait_s = max(left_s - _SURVEY_S, left_s / 2)
            self.late_survey = asyncio.get_running_loop().call_later(wait_s, self._survey_unless_connected)
        if _is_enough(self.request, self.easy, self.tools, self.run):
            self.tools.engine().end(self.easy)
        elif (pause_s := min(self.age_s / 2, self.run.left_s() - SPARE_S)) > 0:
            self.age_s += pause_s
            self.timer = asyncio.get_running_loop().call_later(pause_s, self.check)

    def _survey_unless_connected(self) -> None:
        if self.easy.sockets and not self.easy.is_connected():
            self.late_survey = asyncio.create_task(self.survey(_SURVEY_S))

    async def survey(self, within_s: float) -> None:
        """Try the addresses of a host that has several, because libcurl reports one error for all."""
        if len(self.run.resolved) < 2 or self.request.target.http_version == "3":
            return
        self.surveyed = {}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await try_each(self.run.resolved[:ADDRESSES_MAX], self.request.endpoint[1], self.surveyed)

    def stop(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
        if self.late_survey is None:
            return
        if isinstance(self.late_survey, asyncio.Task) and self.late_survey.done():
            self.late_survey.result()  # a bug in it fails the probe
        else:
            self.late_survey.cancel()


def _is_endless(easy: Easy, run: ProbeRun) -> bool:
    """Whether the response is a stream, and not a page that is slow or hangs."""
    if not easy.response.has_head or easy.response.headers().all("content-length"):
        return False
    if _has_type(_STREAMS, easy):
        return True
    if _has_type(_EITHER, easy):
        return easy.response.is_growing(run.elapsed_s()) and easy.response.pieces >= _TRICKLE
    return not _has_type(_PAGES, easy) and (easy.response.pieces >= _TRICKLE or _needs_body(run))


def _has_type(types: str | tuple[str, ...], easy: Easy) -> bool:
    """Whether the Content-Type is one of `types`."""
    return easy.response.headers().get("content-type").lower().startswith(types)


def _is_enough(request: HttpRequest, easy: Easy, tools: Tools, run: ProbeRun) -> bool:
    """Whether the partial response meets every condition, whatever follows."""
    if not _is_endless(easy, run):
        return False
    status = easy.getinfo(pycurl.RESPONSE_CODE)
    is_redirect = request.target.follow_redirects and status in REDIRECTS
    if is_redirect or run.left_s() <= SPARE_S:
        return True
    clauses = [clause for condition in run.conditions for clause in condition.clauses]
    is_timed = not clauses or any(clause.field in ("time", "time.transfer") for clause in clauses)
    is_timed |= _has_type(_EITHER, easy) and not _needs_body(run)
    if not all(map(_is_settled, clauses)) or (is_timed and not _has_type(_STREAMS, easy)):
        return False  # the duration is irrelevant only for a declared stream
    certificate = _certificate(request, easy, tools)
    try:
        answer = _answer(request, easy, status, certificate, is_whole=False)
        return not unmet(run.conditions, _facts(answer, run, tools.clock.now().wall))
    except (ProtocolError, ConditionTimeoutError):
        return False


def _is_settled(clause: Clause) -> bool:
    """Whether a clause that holds for the start of the body also holds for all of it."""
    return clause.field != "body" or (clause.op in ("contains", "~", "exists") and not clause.negated)


def _needs_body(run: ProbeRun) -> bool:
    return bool(run.conditions) and any(
        reads_body(clause) for condition in run.conditions for clause in condition.clauses
    )


def _record_timings(
    request: HttpRequest, easy: Easy, run: ProbeRun, began_boot: float, *, is_complete: bool
) -> None:
    """Copy libcurl's phase timings and the current phase to the run."""
    info = easy.getinfo
    at = info(pycurl.PRIMARY_IP)
    if at:
        run.note_address(at, info(pycurl.PRIMARY_PORT))
    spent: dict[str, float] = {}
    since_us = info(pycurl.NAMELOOKUP_TIME_T)
    for phase, until_us in _phase_ends(request, easy):
        if not until_us:
            in_tls = phase == "connect" and request.is_tls and easy.was_connected
            run.add_timings("tls" if in_tls else phase, began_boot, spent)
            return
        spent[phase] = max(until_us - since_us, 0) / 1e6
        since_us = max(until_us, since_us)
    if is_complete:
        spent["transfer"] = max(info(pycurl.TOTAL_TIME_T) - since_us, 0) / 1e6
    run.add_timings("" if is_complete else "transfer", began_boot, spent)


def _record_reach(request: HttpRequest, easy: Easy, run: ProbeRun) -> None:
    """Record whether the transfer got as far as the server. The phase must be up to date."""
    if (proxy := request.target.proxy) is None:
        run.is_reached |= run.phase != "connect" or easy.was_connected
    elif easy.getinfo(pycurl.HTTP_CONNECTCODE) // 100 == 2:
        run.is_reached = True
    elif easy.response.has_head:
        # Without a tunnel, an HTTP proxy reports its own errors like those of the server.
        is_tunnel = request.is_tls or proxy.reveal().startswith("socks")
        run.is_reached |= is_tunnel or easy.getinfo(pycurl.RESPONSE_CODE) < 400


def _record_attempts(
    request: HttpRequest, easy: Easy, run: ProbeRun, surveyed: Attempts | None, *, is_timeout: bool
) -> None:
    """Record the addresses that a transfer has tried, unless it has connected to one."""
    if run.phase != "connect" or easy.was_connected or (is_timeout and run.by_proxy):
        return
    ips = run.resolved[:ADDRESSES_MAX] or [run.ip]
    if is_timeout:
        # libcurl opens a socket for each address. It begins with IPv6, and alternates between the families.
        turns = zip_longest([ip for ip in ips if ":" in ip], [ip for ip in ips if ":" not in ip])
        ips = [ip for ip in chain.from_iterable(turns) if ip][: len(easy.sockets)]
    run.attempts = dict.fromkeys(ips, 0)
    for ip, number in (surveyed or {}).items():
        run.is_reached |= number == errno.EISCONN and request.target.proxy is None
        # A shortage in the survey must not hide the failure that libcurl has seen.
        if number not in LOCAL_ERRORS:
            run.attempts[ip] = 0 if number == errno.EISCONN else number


def _phase_ends(request: HttpRequest, easy: Easy) -> list[tuple[str, int]]:
    """The phases before the body, each with the microsecond of its end, 0 when it has not ended."""
    info = easy.getinfo
    first_byte = ("first_byte", info(pycurl.STARTTRANSFER_TIME_T) if easy.response.has_head else 0)
    if first_byte[1] and info(pycurl.NUM_CONNECTS) == 0:
        return [first_byte]
    connect = ("connect", info(pycurl.CONNECT_TIME_T))
    if not request.is_tls:
        return [connect, first_byte]
    if request.target.proxy is not None and not info(pycurl.HTTP_CONNECTCODE):
        connect = ("connect", 0)  # connecting lasts until the proxy has opened its tunnel
    return [connect, ("tls", info(pycurl.APPCONNECT_TIME_T)), first_byte]


def _answer(
    request: HttpRequest,
    easy: Easy,
    status: int,
    certificate: Certificate | None,
    *,
    is_whole: bool,
) -> HttpResponse:
    version = _VERSIONS.get(easy.getinfo(pycurl.INFO_HTTP_VERSION), "")
    wanted = request.target.http_version
    if wanted not in ("1.1", version):
        raise ProtocolError(f"speaks HTTP/{version or '?'}, not HTTP/{wanted}")
    headers = easy.response.headers()
    return HttpResponse(
        status=status,
        version=version,
        headers=headers,
        body=easy.response.body(is_whole=is_whole),
        certificate=certificate,
        request=request,
        logins=_logins(headers.all("www-authenticate")) if status == 401 else (),
    )


def _logins(challenges: list[str]) -> tuple[str, ...]:
    """The authentication schemes offered (RFC 9110, 11.6.1); if none is known, the first one."""
    summary = {word.casefold() for line in challenges for word in _SCHEME.findall(_QUOTED.sub("", line))}
    unknown = [clean(line.partition(" ")[0], 20) for line in challenges[:1]]
    return tuple(one for one in _LOGINS if one.casefold() in summary) or tuple(filter(None, unknown))


async def _observe_client_refusal(
    error: HandshakeError | HungUpError, tools: Tools, run: ProbeRun
) -> Observation:
    """The result for a server that refuses the client certificate or requires one; else re-raises `error`.

    libcurl does not expose the server's certificate then, and may miss its alert, so a separate handshake is
    made.
    """
    request = error.request
    is_late = run.phase in ("tls", "first_byte")
    is_known = is_late if isinstance(error, HungUpError) else reason_of(error) in REFUSALS
    if request is None or not request.is_tls or not is_known or run.by_proxy:
        raise error
    target = request.target
    seen, refused = await tls.diagnose_client_refusal(request.host, pems_of(target), tools, run)
    if not refused:
        raise error
    text = with_redirect(f"TLS failed: {refused}", run)
    certificate = with_weakest(seen, target.ca, tools.roots) if seen is not None else None
    return Observation(
        text=text,
        kept={"ip": run.ip, **(certificate.kept() if certificate else {})},
        failure=Failure(Opinion.DOWN, ResultKind.TLS, text),
    )


async def _observe_rejected_certificate(error: VerificationError, tools: Tools, run: ProbeRun) -> Observation:
    """The result for a certificate that failed verification, with its details."""
    run.enter("")
    if error.seen is None and not error.is_of_proxy:
        await _fetch_certificate(error, tools, run.diagnosis_budget_s())
    elif error.verify_code == UNSPECIFIED:
        error.verify_code = WRONG_NAME
    seen, now_wall = error.seen, tools.clock.now().wall
    if error.is_of_proxy:
        text = f"through the proxy: {verification_failure(error, error.request.endpoint[0], seen, now_wall)}"
    else:
        text = verification_failure(error, error.request.host, seen, now_wall)
        _note_certificate(error.request, seen, run, is_verified=False)
    text = with_redirect(text, run)
    return Observation(
        text=text,
        kept={"ip": run.ip, **(seen.details() if seen else {})},
        failure=Failure(Opinion.DOWN, ResultKind.TLS, text),
    )


async def _fetch_certificate(error: VerificationError, tools: Tools, budget_s: float) -> None:
    """Add the server's certificate and chain to `error`, by a handshake that verifies only the name.

    OpenSSL checks chain, name and dates in that order, but libcurl checks the name last. So that all kinds
    report the same reason, a wrong name takes precedence over a date. Raises SSLError if it was the client
    certificate that was refused.
    """
    easy = tools.engine().take(error.request.options)
    easy.setopt(pycurl.SSL_VERIFYPEER, 0)
    easy.setopt(pycurl.CONNECT_ONLY, 1)
    try:
        with auxiliary_run(tools.clock, budget_s) as auxiliary:
            async with asyncio.timeout(budget_s):
                await _resolve(error.request, easy, tools, auxiliary)
                await _transfer(error.request, easy, tools, auxiliary)
    except VerificationError as again:
        error.seen = again.seen
        if again.seen is None and error.request.target.http_version != "3":
            raise client_cert_expired() from None
        if error.verify_code in (UNSPECIFIED, *BY_DATE):
            error.verify_code = WRONG_NAME
    except FAILURES:  # expected: there is no response to a bare handshake
        error.seen = sent_certificate(easy)
        if error.verify_code == UNSPECIFIED and error.seen is not None:  # QUIC gives no reason
            wrong_date = error.seen.wrong_date(tools.clock.now().wall)
            error.verify_code = wrong_date or easy.getinfo(pycurl.SSL_VERIFYRESULT)
    finally:
        tools.engine().release(easy)


def _facts(answer: HttpResponse, run: ProbeRun, now_wall: float) -> dict[str, Any]:
    facts: dict[str, Any] = {"status": answer.status, "ip": run.ip, **run.times()}
    fields = {clause.field for line in run.conditions for clause in line.clauses}
    has_json = any(field.startswith("json") for field in fields)
    if has_json or "body" in fields:
        facts |= _body_facts(answer, run, has_json=has_json)
    request = answer.request
    facts["redirects"] = len(request.hops)
    if "url" in fields:
        facts["url"] = f"{request.url}{request.mark}{request.fragment}"
        facts["url.hidden"] = tuple(secret.reveal() for secret in request.target.hidden)
        facts["url.shown"] = _public(request.url, request.target)
        if request.fragment:
            facts["url.shown"] += "#***"
    if request.hops:
        facts["redirects.shown"] = f"{len(request.hops)}, ending at {_public(request.url, request.target)}"
    for field in fields:
        if field.startswith("header.") and (values := answer.headers.all(field.removeprefix("header."))):
            facts[field] = values[0] if len(values) == 1 else Repeated(tuple(values))
    if answer.certificate is not None:
        facts |= answer.certificate.facts(now_wall)
    return facts


def _body_facts(answer: HttpResponse, run: ProbeRun, *, has_json: bool) -> dict[str, Any]:
    """The facts of the body. It is decoded only if a condition or a failure needs its text."""
    if answer.request.method == "HEAD":
        # What must not be in the body would always be absent.
        clauses = (one for line in run.conditions for one in line.clauses)
        unproven = dict.fromkeys(filter(is_negative, clauses), NO_BODY)
        return {
            "body": "",
            "body.shown": f"empty: {NO_BODY}",
            "body.searched": unproven,
            "json.error": NO_BODY,
        }
    body = answer.body
    decoder = Decoder(body.raw, answer.headers.get("content-type"))
    if not has_json and not body.cut:
        wanted = {
            one: not one.negated for line in run.conditions for one in line.clauses if one.field == "body"
        }
        if all(
            one.op == "contains" and decoder.contains(body.raw, str(one.value)) is is_wanted
            for one, is_wanted in wanted.items()
        ):
            return {"body": "", "body.searched": wanted}
    text = decoder.decode(body.raw)
    facts = {"body": text, "body.cut": body.cut, "body.searched": body.searched}
    return facts | _json(text, body.cut) if has_json else facts


def _json(text: str, cut: str) -> dict[str, Any]:
    """The JSON facts; those of a truncated document are unknown."""
    found = json_facts(text)
    return {"json.error": cut, "json.unclear": cut} if cut and "json" not in found else found


def _kept(answer: HttpResponse, run: ProbeRun) -> dict[str, float | str]:
    hops = answer.request.hops
    return {
        "status": float(answer.status),
        "ip": run.ip,
        "http.version": answer.version,
        "redirects": float(len(hops)),
        "body.bytes": float(len(answer.body.raw)),
        **({"redirected.to": _route(answer.request)} if hops else {}),
        **(answer.certificate.kept() if answer.certificate else {}),
    }


def _public(url: URL, target: HttpTarget) -> str:
    """A URL for messages. A redirect to https or to a trailing slash repeats the secrets of the path."""
    address = without_secrets(str(url.with_query(None)), (secret.reveal() for secret in target.hidden))
    return clean(f"{address}?***" if url.query_string else address)


def _route(request: HttpRequest) -> str:
    """Where each redirect has led."""
    return clean(" > ".join(_public(url, request.target) for url in request.hops))
