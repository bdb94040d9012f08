"""Probes a service that has `before`: logs in by its steps, and reuses the session.

Services with the same steps share one login. These rules keep an account from being locked, and an expired
session from looking like an outage:

1. A session is used for `login_reuse`.
2. After a failed response to a reused session, the probe logs in and asks again. Once FRUITLESS_MAX sessions
   have failed in the same way, the next login waits. It waits as after a refusal if the steps show no
   evidence of success, because some servers refuse a login with a response that looks like one.
3. After a refused login, no password is sent for a pause, and probes repeat the refusal. Each requests
   the page of the login without one. If that has changed, as after maintenance, one more login is tried.
4. That pause is `login_retry`. If the login has worked, the server is more likely at fault than the password.
   The pause is then a minute, and doubles with each refusal until it is `login_retry`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Sequence
from typing import Final
from urllib.parse import urljoin, urlsplit

from msgspec import Struct
from msgspec.structs import replace
from yarl import URL

from watchtower.core.formatting import clean, duration_text, joined, milliseconds, span, without_secrets
from watchtower.core.model import Basis, Opinion, ResultKind
from watchtower.core.probing.conditions import Condition, is_negative
from watchtower.core.probing.excerpts import SECRET_MIN, mask_secrets
from watchtower.core.records.certificates import Validity
from watchtower.core.secret import Secret
from watchtower.core.settings import Service
from watchtower.core.targets import url_endpoint
from watchtower.probes.evaluation import failure_of
from watchtower.probes.failures import FAILURES, ProtocolError, failure, timed_out, with_note
from watchtower.probes.kinds.http import SERVER_ERRORS, SYSTEM_CA, HttpTarget, keeping, login
from watchtower.probes.kinds.http.steps import FORM, Step, filled_body, filled_form, filled_header, filled_url
from watchtower.probes.net.body import BODY_BYTES_MAX, EVALUATED_BYTES_MAX
from watchtower.probes.net.http import REDIRECTS, Cookies, HttpRequest, HttpResponse, Visit, new_request
from watchtower.probes.probe import ConditionTimeoutError, Failure, Observation, ProbeRun, auxiliary_run
from watchtower.probes.tools import Tools

Exchange = Callable[[Visit, Tools, ProbeRun, int], Awaitable[tuple[Observation, HttpResponse | None]]]
"""Makes a request, and reads up to so many bytes. There is no response if TLS fails. Raises FAILURES."""
_Certificate = tuple[str, tuple[Validity, ...], bool]
"""A server, its chain, and whether that was verified."""

FRUITLESS_MAX: Final = 2
"""One is too few: where an account has only one session, another peer's login can end a new one at once."""
_PAUSE_S: Final = 60.0
"""Between logins that do not help but cannot lock the account, and after a 429 without `Retry-After`.

It is also the first pause after a login that has worked is refused.
"""
_DOUBLINGS_MAX: Final = 11
"""That exceeds the longest `login_retry`."""
_NO_LOGIN_THERE: Final = (404, 405, 410)
_ANSWERED: Final = (ResultKind.STATUS, ResultKind.CONDITION, ResultKind.PROTOCOL)
_UNAUTHORIZED: Final = (401, 403)
_SPARE_S: Final = 0.05
"""The steps end this long before the deadline, so that the reason can name the one that hangs."""
_IDLE_MAX_S: Final = 86_400.0
_PLACE_MAX: Final = 45


class _Session:
    """What one run of the steps has produced. It has no repr because it holds secrets."""

    def __init__(self, began_boot: float) -> None:
        self.began_boot = self.ready_boot = began_boot
        self.values: dict[str, Secret] = {}
        self.cookies = Cookies()
        self.facts: dict[str, float | str] = {}
        """A line for each step."""
        self.certificates: list[_Certificate] = []
        self.accepted_by: set[str] = set()
        """The services that have succeeded with it."""
        self.symptoms: set[Hashable] = set()
        """How other services have failed with it."""
        self.is_discarded = False
        self.requests: dict[HttpTarget, HttpRequest] = {}
        """That of each service, which counts its uses for `connection: reuse`."""

    def spellings(self) -> list[str]:
        """The kept values, in every form in which they can be recognized."""
        forms = (form for value in self.values.values() for form in keeping.spellings(value.reveal()))
        return [form for form in forms if len(form) >= SECRET_MIN]


class _Failed(Struct, frozen=True, kw_only=True):
    """A login that has failed at the step `index`, and is not tried again for `pause_s` at most."""

    reason: Failure
    index: int
    facts: dict[str, float | str] = {}
    certificates: Sequence[_Certificate] = ()
    at_boot: float
    took_s: float = 0.0
    pause_s: float = 0.0
    page: Hashable = None
    """How the page of the step looked then. None if a change must not end the pause."""


class _Login:
    """The steps that some services share, and their latest outcome."""

    def __init__(self, steps: Sequence[Step], targets: Sequence[HttpTarget]) -> None:
        self.steps, self.targets = steps, targets
        self.secrets = [
            form for step in steps for one in keeping.credentials(step) for form in keeping.spellings(one)
        ]
        self.field_names = {name for step in steps for name, _ in keeping.sent_fields(step)}
        self.with_password = [index for index, step in enumerate(steps) if keeping.credentials(step)]
        self.lock = asyncio.Lock()
        self.outcome: _Session | _Failed | None = None
        self.running = 0
        """The index of the step that runs."""
        self.used_boot = 0.0
        self.fruitless: Counter[Hashable] = Counter()
        """By kind of failure, how many sessions have had it since one of the `failing` services recovered."""
        self.failing: set[str] = set()
        self.served: set[str] = set()
        """The services that have succeeded with any of its sessions."""
        self.is_proven = False
        """Whether the steps have ever shown that the password is right."""
        self.refusals = 0
        """How often it was refused since the steps last succeeded."""

    def count_refusal(self) -> float:
        """Record a refusal, and return the pause of rule 4."""
        self.refusals += 1
        return _doubled_pause_s(self.refusals - 1) if self.is_proven or self.served else math.inf

    def fruitless_pause_s(self, service: str, symptom: Hashable) -> float:
        """The pause of rule 4 for hidden refusals. Other services may succeed without the login."""
        doublings = max(self.fruitless[symptom] - FRUITLESS_MAX, 0)
        return _doubled_pause_s(doublings) if service in self.served else math.inf

    def may_be_refused(self, passed: int) -> bool:
        """Whether the first `passed` steps send a password, and could succeed although it is refused."""
        sent = [index for index in self.with_password if index < passed]
        return bool(sent) and not any(map(_proves_login, self.steps[sent[-1] : passed]))


class _Logins:
    """The logins of one process."""

    def __init__(self, tools: Tools) -> None:
        self._clock = tools.clock
        self._by_steps: OrderedDict[Hashable, _Login] = OrderedDict()
        """The least recently used first."""

    def of(self, service: HttpTarget) -> _Login:
        """The login of a service. One that a change of the configuration has left unused is dropped."""
        now_boot = self._clock.now().boot
        key = service.before, tuple(_step_target(step, service) for step in service.before)
        if key not in self._by_steps:
            self._by_steps[key] = _Login(*key)
        found = self._by_steps[key]
        found.used_boot = now_boot
        self._by_steps.move_to_end(key)
        while now_boot - next(iter(self._by_steps.values())).used_boot > _IDLE_MAX_S:
            self._by_steps.popitem(last=False)
        return found

    async def close(self) -> None:
        """Forget the sessions."""
        self._by_steps.clear()


async def probe(target: HttpTarget, tools: Tools, run: ProbeRun, exchange: Exchange) -> Observation:
    """Request the URL in a session. Only that request counts as the response time."""
    if run.service is None:
        raise ValueError("steps need the run of a service")
    return await _Probe(run.service, target, tools, run, exchange).observe()


class _Probe:
    """One probe of one service."""

    def __init__(
        self, service: Service, target: HttpTarget, tools: Tools, run: ProbeRun, exchange: Exchange
    ) -> None:
        self._service, self._target, self._tools, self._run = service, target, tools, run
        self._exchange = exchange
        self._login = tools.shared(_Logins).of(target)

    async def observe(self) -> Observation:
        run = self._run
        run.mask(self._login.secrets)
        while True:
            session = await self._session()
            for server, chain, is_verified in session.certificates:
                run.note_certificate(server, chain, is_verified=is_verified)
            if isinstance(session, _Failed):
                return Observation(text=session.reason.text, kept=session.facts, failure=session.reason)
            observed, symptom = await self._call(session)
            if symptom is None or not self._is_worth_a_login(session, symptom):
                return observed
            session.is_discarded = True
            # Asking again now would hide a service that fails some requests. The recheck logs in instead.
            if observed.is_server_error and self._service.confirm.failures > 1:
                return observed
            if run.left_s() < run.budget_s / 2:  # a login would get the blame for the timeout
                return observed

    # ---- The service's own request

    async def _call(self, session: _Session) -> tuple[Observation, Hashable]:
        """What the service answers, and the kind of failure if a new session might mend it."""
        run, target = self._run, self._target
        run.restart_timings()
        run.mask(session.spellings())
        try:
            if target not in session.requests:
                session.requests[target] = self._request(target, (), session)
            visit = self._visit(session.requests[target], session)
            observed, answer = await self._exchange(visit, self._tools, run, BODY_BYTES_MAX)
        except FAILURES as error:
            return self._unanswered(failure(error, run), session)
        observed = replace(observed, kept={**session.facts, **observed.kept})
        if answer is None:
            return observed, None
        if page := self._login_page(visit.request.url, answer):
            reason: Failure | None = Failure(Opinion.DOWN, ResultKind.STATUS, page)
        else:
            reason = _judged(self._service, observed, run)
        if reason is None or reason.opinion is Opinion.DEGRADED:
            self._accept(session)
        if reason is None or reason.opinion is not Opinion.DOWN or reason.basis is not Basis.CONTENT:
            return observed, None
        if page or answer.status in _UNAUTHORIZED:
            step = max(self._login.with_password, default=len(self._login.steps) - 1)
            text = with_note(reason.text, f", despite the login in {self._label(step)}")
            observed = replace(observed, failure=replace(reason, text=text))
        return observed, (answer.status, bool(page))

    def _unanswered(self, reason: Failure, session: _Session) -> tuple[Observation, Hashable]:
        """Like `_call`, without a last response. An expired session can end in a loop of redirects."""
        run = self._run
        if reason.kind is ResultKind.TIMEOUT and run.overhead_s > run.budget_s / 2:
            reason = replace(reason, text=with_note(reason.text, f"; the login took {span(run.overhead_s)}"))
        facts = session.facts | ({"ip": run.ip} if run.ip else {})
        symptom = reason.kind if reason.kind is ResultKind.PROTOCOL else None
        return Observation(text=reason.text, kept=facts, failure=reason), symptom

    def _accept(self, session: _Session) -> None:
        """A service that has never failed may not need the login, so its success proves nothing."""
        shared, name = self._login, self._service.name
        session.accepted_by.add(name)
        shared.served.add(name)
        if name in shared.failing:
            shared.failing.remove(name)
            shared.fruitless.clear()

    def _is_worth_a_login(self, session: _Session, symptom: Hashable) -> bool:
        """Record a failure with this session, and decide by rule 2."""
        shared, name, begun_boot = self._login, self._service.name, self._run.begun.boot
        shared.failing.add(name)
        if name in session.accepted_by:
            return True
        if symptom not in session.symptoms:
            session.symptoms.add(symptom)
            shared.fruitless[symptom] += 1
        if session.ready_boot >= begun_boot:
            return False
        pause_s = _PAUSE_S
        if shared.may_be_refused(len(shared.steps)):
            pause_s = min(shared.fruitless_pause_s(name, symptom), self._target.login_retry_s)
        return shared.fruitless[symptom] < FRUITLESS_MAX or begun_boot >= session.began_boot + pause_s

    def _login_page(self, asked: URL, answer: HttpResponse) -> str:
        """How the response shows that the service wants a login, or "". Such pages have a good status."""
        conditions = self._service.expect
        fields = login.password_fields(answer.body.raw)
        has_our_field = bool(fields & self._login.field_names)
        reached = URL(f"{answer.request.url}{answer.request.fragment}", encoded=True)
        if answer.status in REDIRECTS:
            with contextlib.suppress(ValueError):
                reached = URL(urljoin(str(reached), answer.headers.location()))
        if reached == asked:
            return "shows the login form" if has_our_field and not _requires(conditions, "body") else ""
        is_likely = login.leads_to_login(asked, reached)
        is_certain = (
            has_our_field or login.names_login(asked, reached) or (is_likely and reached.host != asked.host)
        )
        is_login = is_certain or ((is_likely or fields) and not _requires(conditions, "body", "json"))
        if is_login and not _requires(conditions, "url", "header.location"):
            return f"redirects to the login at {self._place(str(reached), self._target)}"
        return ""

    # ---- The steps

    async def _session(self) -> _Session | _Failed:
        """The session to use. If another service is logging in, this waits and shares the outcome."""
        shared, run = self._login, self._run
        try:
            async with asyncio.timeout(run.left_s() - _SPARE_S / 2):
                await shared.lock.acquire()
        except TimeoutError:
            return self._failed(shared.running, timed_out(run))
        try:
            outcome = await self._current_or_new()
        finally:
            shared.lock.release()
        if isinstance(outcome, _Failed) and outcome.pause_s:
            note = f"; the login is retried after {duration_text(self._pause_s(outcome))}"
            return replace(outcome, reason=replace(outcome.reason, text=with_note(outcome.reason.text, note)))
        return outcome

    async def _current_or_new(self) -> _Session | _Failed:
        old, run = self._login.outcome, self._run
        if isinstance(old, _Session) and self._is_usable(old):
            return old
        if not isinstance(old, _Failed):
            return await self._log_in()
        if old.at_boot >= run.begun.boot:
            has_more_time = old.reason.kind is ResultKind.TIMEOUT and run.left_s() > old.took_s
            return await self._log_in() if has_more_time else old
        if run.begun.boot >= old.at_boot + self._pause_s(old):
            return await self._log_in()
        page = await self._page(old.index)
        if isinstance(page, Failure):
            return self._failed(old.index, page)
        return old if old.page in (None, page) or page is None else await self._log_in(is_early=True)

    def _pause_s(self, failed: _Failed) -> float:
        return min(failed.pause_s, self._target.login_retry_s)

    def _is_usable(self, session: _Session) -> bool:
        if session.is_discarded or session.cookies.is_full():
            return False
        lasts_s = self._target.login_reuse_s
        if session.symptoms and self._login.may_be_refused(len(self._login.steps)):
            lasts_s = max(lasts_s, self._target.login_retry_s)
        return self._run.begun.boot <= session.began_boot + lasts_s

    async def _log_in(self, *, is_early: bool = False) -> _Session | _Failed:
        """Run the steps, and store the outcome for all who share them."""
        shared, session = self._login, _Session(self._tools.clock.now().boot)
        for index, step in enumerate(shared.steps):
            with self._run_of(index, step.expect) as run:
                reason, answer, facts = await self._step(index, session, run)
            session.certificates += ((*one, run.is_verified) for one in run.certificates.items())
            if reason is not None:
                failed = self._failed(index, reason)
                shared.outcome = failed = replace(
                    failed,
                    facts=session.facts | failed.facts | facts,
                    certificates=session.certificates,
                    took_s=failed.at_boot - session.began_boot,
                    pause_s=self._pause_after(index, reason, answer),
                )
                page = await self._page(index) if failed.pause_s and not is_early else None
                shared.outcome = replace(failed, page=None if isinstance(page, Failure) else page)
                return shared.outcome
            keeps = f", keeps {joined(name for name, _ in step.keep)}" if step.keep else ""
            outcome = f"HTTP {answer and answer.status} in {milliseconds(run.elapsed_s())}{keeps}"
            session.facts[f"step.{index + 1}"] = clean(f"{self._request_line(index)}: {outcome}")
        session.ready_boot = self._tools.clock.now().boot
        shared.outcome, shared.refusals = session, 0
        shared.is_proven = not shared.may_be_refused(len(shared.steps))
        return session

    @contextlib.contextmanager
    def _run_of(self, index: int, expect: tuple[Condition, ...] = ()) -> Iterator[ProbeRun]:
        """The run for a request of a step, which has timings of its own."""
        self._login.running = index
        with auxiliary_run(self._tools.clock, max(self._run.left_s() - _SPARE_S, 0.0), expect) as run:
            run.secrets = self._run.secrets
            yield run
        self._run.adopt(run)

    async def _ask(self, visit: Visit, run: ProbeRun) -> tuple[Observation, HttpResponse | None]:
        async with asyncio.timeout(run.budget_s):
            await self._tools.check_files(visit.request.target, run)
            return await self._exchange(visit, self._tools, run, EVALUATED_BYTES_MAX)

    async def _step(
        self, index: int, session: _Session, run: ProbeRun
    ) -> tuple[Failure | None, HttpResponse | None, dict[str, float | str]]:
        """Why the step has failed, its response, and the facts that describe a failure."""
        step, answer = self._login.steps[index], None
        try:
            request = self._request(self._login.targets[index], step.form, session)
            observed, answer = await self._ask(self._visit(request, session), run)
            if answer is None:
                return observed.failure, None, dict(observed.kept)
            # The values come first, so that a failed condition cannot show them.
            missing = _keep(step, answer, session, run)
            of_step = replace(self._service, expect=step.expect, warn=())
            reason = _judged(of_step, replace(observed, warnings=()), run)
        except FAILURES as error:
            reason = failure(error, run)
        except ConditionTimeoutError:
            reason = Failure(
                Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "a condition or pattern takes too long"
            )
        else:
            if self._shows_form_again(index, answer):
                reason = Failure(Opinion.DOWN, ResultKind.STATUS, "shows the login form again")
            elif reason is None and missing is not None:
                reason = observed.default or missing
        return reason, answer, {"ip": run.ip} if run.ip else {}

    async def _page(self, index: int) -> Failure | Hashable:
        """How the URL of a step answers a request without secrets. None for a server error."""
        target = self._login.targets[index]
        url = re.split(r"\?|\{\{", target.url)[0]
        bare = replace(target, url=url, method="GET", headers=(), body="")
        session = _Session(0.0)
        with self._run_of(index) as run:
            try:
                observed, answer = await self._ask(
                    self._visit(self._request(bare, (), session), session), run
                )
            except FAILURES as error:
                return failure(error, run)
        if answer is None:
            return observed.failure
        if answer.status in SERVER_ERRORS:
            return None
        # The size tells two pages apart, although a token in each changes with every request.
        return answer.status, len(answer.request.hops), len(answer.body.raw).bit_length()

    def _shows_form_again(self, index: int, answer: HttpResponse) -> bool:
        """Whether the step has filled in a password field, and is back at that field."""
        step = self._login.steps[index]
        paths = {urlsplit(one.url).path or "/" for one in self._login.steps[: index + 1]}
        if answer.request.hops and answer.request.url.raw_path not in paths:
            return False
        sent = {name for name, _ in keeping.sent_fields(step)}
        is_shown = bool(sent & login.password_fields(answer.body.raw))
        return is_shown and answer.status not in SERVER_ERRORS and not _requires(step.expect, "body")

    def _pause_after(self, index: int, reason: Failure, answer: HttpResponse | None) -> float:
        """Record this failure of a step, and return the pause: 0 unless it may count towards a lockout."""
        status = answer.status if answer else 0
        if reason.kind not in _ANSWERED or reason.basis is not Basis.CONTENT or status in SERVER_ERRORS:
            return 0.0
        was_sent_before = self._login.may_be_refused(index)
        if not (was_sent_before or index in self._login.with_password):
            return 0.0
        if answer and status == 429:
            seconds = answer.headers.get("retry-after")
            return max(float(seconds), 1.0) if re.fullmatch("[0-9]{1,6}", seconds) else _PAUSE_S
        is_unread = answer and status in _NO_LOGIN_THERE and not (answer.request.hops or was_sent_before)
        return 0.0 if is_unread else self._login.count_refusal()

    def _failed(self, index: int, reason: Failure) -> _Failed:
        """The text is masked here, because other services show it too, and do not know these secrets."""
        text = mask_secrets(reason.text, self._run.secrets)
        # The service itself was not tried, so this does not show that it is unreachable.
        reason = replace(reason, text=clean(f"{self._label(index)}: {text}"), unmet="", is_unanswered=False)
        line: dict[str, float | str] = {f"step.{index + 1}": clean(f"{self._request_line(index)}: {text}")}
        return _Failed(reason=reason, index=index, facts=line, at_boot=self._tools.clock.now().boot)

    # ---- Requests and their names

    def _request(
        self, target: HttpTarget, form: tuple[tuple[str, Secret], ...], session: _Session
    ) -> HttpRequest:
        """The request with the kept values in it. Raises ProtocolError."""
        values = session.values
        try:
            headers = {
                name.title(): filled_header(name, one.reveal(), values) for name, one in target.headers
            }
        except ValueError as error:
            raise ProtocolError(str(error)) from None
        body = filled_body(target.body, headers.get("Content-Type", ""), values)
        if form:
            # Browsers send these with a form, and checks against CSRF require one of them.
            origin = URL(target.url).origin()
            headers = {"Content-Type": FORM, "Origin": str(origin), "Referer": f"{origin}/"} | headers
            body = filled_form(form, values)
        filled = replace(
            target,
            url=filled_url(target.url, values),
            headers=tuple((name, Secret(value)) for name, value in headers.items()),
            body=body,
            hidden=(*target.hidden, *values.values()),
        )
        return new_request(filled, self._tools.roots, self._tools.user_agent)

    def _visit(self, request: HttpRequest, session: _Session) -> Visit:
        return Visit(request, session.cookies, session.spellings(), self._target.hostname())

    def _label(self, index: int) -> str:
        return f"step {index + 1}, {self._request_line(index)}"

    def _request_line(self, index: int) -> str:
        target = self._login.targets[index]
        return f"{target.method} {self._place(target.url, target)}"

    def _place(self, url: str, target: HttpTarget) -> str:
        """The path of a URL, after its host if that is not the service's."""
        parts = urlsplit(url)
        hidden = (one.reveal() for one in target.hidden)
        shown = urlsplit(without_secrets(f"{parts.scheme}://host{parts.path}", hidden)).path or "/"
        host = "" if parts.hostname == self._target.hostname() else parts.hostname or ""
        return clean(mask_secrets(host + shown, self._run.secrets), _PLACE_MAX)


def _doubled_pause_s(doublings: int) -> float:
    return _PAUSE_S * 2.0 ** min(doublings, _DOUBLINGS_MAX)


def _step_target(step: Step, service: HttpTarget) -> HttpTarget:
    """A step with the service's network settings. What weakens TLS or identifies us stays at its origin."""
    is_same_host = urlsplit(step.url).hostname == service.hostname()
    is_own = url_endpoint(step.url) == url_endpoint(service.url)
    return HttpTarget(
        url=step.url,
        method=step.method,
        headers=step.headers,
        body=step.body.reveal() if step.body else "",
        follow_redirects=step.follow_redirects,
        proxy=service.proxy,
        ip=service.ip,
        resolver=service.resolver,
        address=service.address if is_own else (service.address[0] if is_same_host else "", 0),
        http_version=service.http_version if is_own else "1.1",
        ca="" if step.ca == SYSTEM_CA else step.ca or service.ca,
        verify=service.verify or not is_own or bool(step.ca),
        legacy_tls=service.legacy_tls and is_own,
        cert=service.cert if is_own else "",
        key=service.key if is_own else "",
        hidden=tuple(one for one in service.hidden if one.reveal() in step.url),
    )


def _keep(step: Step, answer: HttpResponse, session: _Session, run: ProbeRun) -> Failure | None:
    """Add the values of the step to the session, and mask them. Returns the failure of the first missing."""
    missing = None
    for name, source in step.keep:
        try:
            session.values[name] = keeping.kept_value(name, source, answer, session.cookies)
        except FAILURES as error:
            missing = missing or failure(error, run)
    run.mask((*session.spellings(), *keeping.tokens_in(answer)))
    return missing


def _judged(service: Service, observed: Observation, run: ProbeRun) -> Failure | None:
    """The failure of a response. Raises ConditionTimeoutError."""
    answered = replace(observed, facts={**observed.facts, "reachable": True})
    return failure_of(service, answered, run.begun.wall, run.secrets)


def _requires(conditions: Iterable[Condition], *fields: str) -> bool:
    """Whether a condition says what one of `fields` must hold, and so knows better than a guess."""
    clauses = (one for line in conditions for one in line.clauses)
    return any(one.field.startswith(fields) and not is_negative(one) for one in clauses)


def _proves_login(step: Step) -> bool:
    """Whether the step would fail after a refused login. Servers set cookies for anybody."""
    has_value = any(not source.field.startswith("cookie.") for _, source in step.keep)
    return has_value or _requires(step.expect, "body", "json", "header.", "url")
