"""Probes a service that has `before`: logs in by its steps, and reuses the session.

Services with the same steps share one login. Three rules keep an account from being locked, and an expired
session from looking like an outage:

1. A session is used for `login_reuse`. If the service has never accepted it, then for `login_retry` too,
   because some servers refuse a login with a response that looks like success.
2. After a failed response to a reused session, the probe logs in and asks again. It stops doing so once
   FRUITLESS_MAX new sessions have failed in the same way.
3. After a refused login, no request is made for `login_retry`, and each probe repeats the refusal.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from typing import Final
from urllib.parse import urljoin, urlsplit

from msgspec import Struct
from msgspec.structs import replace
from yarl import URL

from watchtower.core.formatting import clean, duration_text, joined, milliseconds, without_secrets
from watchtower.core.model import EVIDENCE_TEXT_MAX, Basis, Opinion, ResultKind
from watchtower.core.probing.conditions import Condition, is_negative
from watchtower.core.probing.excerpts import SECRET_MIN, mask_secrets
from watchtower.core.secret import Secret
from watchtower.core.settings import Service
from watchtower.core.targets import url_endpoint
from watchtower.probes.evaluation import failure_of
from watchtower.probes.failures import FAILURES, ProtocolError, failure, timed_out
from watchtower.probes.kinds.http import SYSTEM_CA, HttpTarget, keeping, login
from watchtower.probes.kinds.http.steps import FORM, Step, filled_body, filled_form, filled_header, filled_url
from watchtower.probes.net.body import BODY_BYTES_MAX, EVALUATED_BYTES_MAX
from watchtower.probes.net.http import REDIRECTS, Cookies, HttpRequest, HttpResponse, Visit, new_request
from watchtower.probes.probe import ConditionTimeoutError, Failure, Observation, ProbeRun, auxiliary_run
from watchtower.probes.tools import Tools

Exchange = Callable[[Visit, Tools, ProbeRun, int], Awaitable[tuple[Observation, HttpResponse | None]]]
"""Makes a request, and reads up to so many bytes. There is no response if TLS fails. Raises FAILURES."""

FRUITLESS_MAX: Final = 2
"""One is too few: where an account has only one session, another peer's login can end a new one at once."""
_REFUSALS: Final = (*range(200, 402), 403, 422, 423, 429)
"""Statuses with which a server may have counted a failed login. Others are retried with each probe."""
_UNAUTHORIZED: Final = (401, 403)
_SPARE_S: Final = 0.05
"""The steps end this long before the deadline, so that the reason can name the one that hangs."""
_IDLE_MAX_S: Final = 86_400.0
_PLACE_MAX: Final = 45


class _Session:
    """What one run of the steps has produced. It has no repr because it holds secrets."""

    def __init__(self, began_boot: float) -> None:
        self.began_boot = began_boot
        self.values: dict[str, Secret] = {}
        self.cookies = Cookies()
        self.facts: dict[str, float | str] = {}
        """A line for each step."""
        self.is_accepted = False
        self.is_discarded = False
        self.requests: dict[HttpTarget, HttpRequest] = {}
        """That of each service, which counts its uses for `connection: reuse`."""

    def spellings(self) -> list[str]:
        """The kept values, in every form in which they can be recognized."""
        forms = (form for value in self.values.values() for form in keeping.spellings(value.reveal()))
        return [form for form in forms if len(form) >= SECRET_MIN]


class _Failed(Struct, frozen=True):
    """A login that has failed. `facts` are those of its steps."""

    reason: Failure
    facts: dict[str, float | str]
    at_boot: float
    is_refusal: bool = False


class _Login:
    """The steps that some services share, and their latest outcome."""

    def __init__(self, steps: Sequence[Step], targets: Sequence[HttpTarget]) -> None:
        self.steps, self.targets = steps, targets
        self.secrets = [
            form for step in steps for one in keeping.credentials(step) for form in keeping.spellings(one)
        ]
        self.field_names = {name for step in steps for name, _ in keeping.sent_fields(step)}
        self.lock = asyncio.Lock()
        self.outcome: _Session | _Failed | None = None
        self.running = 0
        """The index of the step that runs."""
        self.used_boot = 0.0
        self.fruitless: Counter[tuple[str, Hashable]] = Counter()
        """How many new sessions have failed, by service and kind of failure. "" stands for any service."""


class _Logins:
    """The logins of one process."""

    def __init__(self, tools: Tools) -> None:
        self._clock = tools.clock
        self._by_steps: dict[Hashable, _Login] = {}

    def of(self, service: HttpTarget) -> _Login:
        """The login of a service. One that a change of the configuration has left unused is dropped."""
        now_boot = self._clock.now().boot
        key = service.before, tuple(_step_target(step, service) for step in service.before)
        if key not in self._by_steps:
            entries = self._by_steps.items()
            self._by_steps = {old: one for old, one in entries if now_boot - one.used_boot < _IDLE_MAX_S}
            self._by_steps[key] = _Login(*key)
        found = self._by_steps[key]
        found.used_boot = now_boot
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
        run, name, fruitless = self._run, self._service.name, self._login.fruitless
        run.mask(self._login.secrets)
        while True:
            session = await self._session()
            if isinstance(session, _Failed):
                return Observation(text=session.reason.text, kept=session.facts, failure=session.reason)
            observed, symptom = await self._call(session)
            if symptom is None:
                return observed
            if session.began_boot >= run.begun.boot:
                fruitless.update([(name, symptom), ("", symptom)])
                return observed
            if fruitless[name if session.is_accepted else "", symptom] >= FRUITLESS_MAX:
                return observed
            session.is_discarded = True
            if run.left_s() < run.budget_s / 2:  # a login would get the blame for the timeout
                return observed

    # ---- The service's own request

    async def _call(self, session: _Session) -> tuple[Observation, Hashable]:
        """What the service answers, and the kind of failure if a new session might mend it."""
        run, target = self._run, self._target
        run.restart_timings()
        run.mask(session.spellings())
        if target not in session.requests:
            session.requests[target] = self._request(replace(target, login_page="up"), (), session)
        visit = Visit(session.requests[target], session.cookies, session.spellings())
        observed, answer = await self._exchange(visit, self._tools, run, BODY_BYTES_MAX)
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
            note = f", despite the login in {self._label(self._last_login_step())}"
            observed = replace(observed, failure=replace(reason, text=_with_note(reason.text, note)))
        return observed, (answer.status, bool(page))

    def _accept(self, session: _Session) -> None:
        session.is_accepted = True
        for key in [key for key in self._login.fruitless if key[0] in ("", self._service.name)]:
            del self._login.fruitless[key]

    def _login_page(self, asked: URL, answer: HttpResponse) -> str:
        """How the response shows that the service wants a login, or "". Such pages have a good status."""
        reached = answer.request.url
        if answer.status in REDIRECTS:
            with contextlib.suppress(ValueError):
                reached = URL(urljoin(str(reached), answer.headers.location()))
        fields = login.password_fields(answer.body.raw)
        conditions = self._service.expect
        if reached == asked:
            is_form = fields & self._login.field_names and not _requires(conditions, "body")
            return "shows the login form" if is_form else ""
        is_login = login.leads_to_login(asked, reached) or (fields and reached.path != asked.path)
        if is_login and not _requires(conditions, "url", "header.location"):
            return f"redirects to the login at {self._place(str(reached), self._target)}"
        return ""

    def _last_login_step(self) -> int:
        steps = self._login.steps
        return max((at for at, step in enumerate(steps) if keeping.credentials(step)), default=len(steps) - 1)

    # ---- The steps

    async def _session(self) -> _Session | _Failed:
        """The session to use. If another service is logging in, this waits and shares the outcome."""
        shared, run = self._login, self._run
        try:
            async with asyncio.timeout(run.left_s() - _SPARE_S / 2):
                await shared.lock.acquire()
        except TimeoutError:
            reason = timed_out(run)
            return self._failed(shared.running, reason, {})
        try:
            if (outcome := self._current()) is None:
                outcome = shared.outcome = await self._log_in()
        finally:
            shared.lock.release()
        if isinstance(outcome, _Failed) and outcome.is_refusal:
            note = f"; the login is retried every {duration_text(self._target.login_retry_s)}"
            basis = Basis.CONTENT if outcome.at_boot >= run.begun.boot else Basis.EARLIER
            text = _with_note(outcome.reason.text, note)
            return replace(outcome, reason=replace(outcome.reason, text=text, basis=basis))
        return outcome

    def _current(self) -> _Session | _Failed | None:
        outcome, target, begun_boot = self._login.outcome, self._target, self._run.begun.boot
        if isinstance(outcome, _Failed):
            lasts_s = target.login_retry_s if outcome.is_refusal else 0.0
            return outcome if begun_boot <= outcome.at_boot + lasts_s else None
        if outcome is None or outcome.is_discarded or outcome.cookies.is_full():
            return None
        lasts_s = (
            target.login_reuse_s if outcome.is_accepted else max(target.login_reuse_s, target.login_retry_s)
        )
        return outcome if begun_boot <= outcome.began_boot + lasts_s else None

    async def _log_in(self) -> _Session | _Failed:
        session = _Session(self._tools.clock.now().boot)
        for index, step in enumerate(self._login.steps):
            self._login.running = index
            budget_s = max(self._run.left_s() - _SPARE_S, 0.0)
            with auxiliary_run(self._tools.clock, budget_s, step.expect) as step_run:
                step_run.secrets = self._run.secrets
                reason, status = await self._step(index, session, step_run)
            self._run.adopt(step_run)
            if reason is not None:
                facts = session.facts | ({"ip": step_run.ip} if step_run.ip else {})
                return replace(
                    self._failed(index, reason, facts), is_refusal=self._is_refusal(reason, status)
                )
            keeps = f", keeps {joined(name for name, _ in step.keep)}" if step.keep else ""
            outcome = f"HTTP {status} in {milliseconds(step_run.elapsed_s())}{keeps}"
            session.facts[f"step.{index + 1}"] = clean(f"{self._request_line(index)}: {outcome}")
        return session

    async def _step(self, index: int, session: _Session, run: ProbeRun) -> tuple[Failure | None, int]:
        """Why the step has failed, and its status or 0."""
        step, target, status = self._login.steps[index], self._login.targets[index], 0
        try:
            async with asyncio.timeout(run.budget_s):
                await self._tools.check_files(target, run)
                visit = Visit(self._request(target, step.form, session), session.cookies, session.spellings())
                observed, answer = await self._exchange(visit, self._tools, run, EVALUATED_BYTES_MAX)
            if answer is None:
                return observed.failure, 0
            status = answer.status
            # The values come first, so that a failed condition cannot show them.
            missing = _keep(step, answer, session, run)
            reason = _judged(replace(self._service, expect=step.expect, warn=()), observed, run)
        except FAILURES as error:
            return failure(error, run), status
        except ConditionTimeoutError:
            text = "a condition or pattern takes too much CPU time"
            return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text), status
        if self._shows_form_again(index, answer):
            return Failure(Opinion.DOWN, ResultKind.STATUS, "shows the login form again"), status
        if reason is None and missing is not None:
            return (observed.default or missing), status
        return reason, status

    def _shows_form_again(self, index: int, answer: HttpResponse) -> bool:
        """Whether the step has filled in a password field, and is back at that field."""
        step = self._login.steps[index]
        paths = {urlsplit(one.url).path or "/" for one in self._login.steps[: index + 1]}
        if answer.request.hops and answer.request.url.raw_path not in paths:
            return False
        sent = {name for name, _ in keeping.sent_fields(step)}
        is_shown = bool(sent & login.password_fields(answer.body.raw))
        return is_shown and answer.status < 500 and not _requires(step.expect, "body")

    def _is_refusal(self, reason: Failure, status: int) -> bool:
        """Whether the running step's failure may count towards a lockout."""
        if reason.opinion is not Opinion.DOWN or reason.basis is not Basis.CONTENT or status not in _REFUSALS:
            return False
        *earlier, step = self._login.steps[: self._login.running + 1]
        return any(map(keeping.credentials, [*earlier, step] if status in _UNAUTHORIZED else [step]))

    def _failed(self, index: int, reason: Failure, facts: dict[str, float | str]) -> _Failed:
        """The text is masked here, because other services show it too, and do not know these secrets."""
        text = mask_secrets(reason.text, self._run.secrets)
        facts = facts | {f"step.{index + 1}": clean(f"{self._request_line(index)}: {text}")}
        # The service itself was not tried, so this does not show that it is unreachable.
        reason = replace(reason, text=clean(f"{self._label(index)}: {text}"), unmet="", is_unanswered=False)
        return _Failed(reason, facts, self._tools.clock.now().boot)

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
    run.mask(session.spellings())
    return missing


def _judged(service: Service, observed: Observation, run: ProbeRun) -> Failure | None:
    """The failure of a response. Raises ConditionTimeoutError."""
    answered = replace(observed, facts={**observed.facts, "reachable": True})
    return failure_of(service, answered, run.begun.wall, run.secrets)


def _requires(conditions: Iterable[Condition], *fields: str) -> bool:
    """Whether a condition says what one of `fields` must hold, and so knows better than a guess."""
    return any(one.field in fields and not is_negative(one) for line in conditions for one in line.clauses)


def _with_note(text: str, note: str) -> str:
    return clean(text, EVIDENCE_TEXT_MAX - len(note)) + note
