"""The first attempt of a take, an acquire or a release, in a straight line on an idle connection or session.

It completes only the usual case: a prompt grant, admission or denial. It interprets no failure and has no timeout.
Anything else goes to the retry loop, together with the attempt if that has been sent.
"""

from __future__ import annotations

import time
from functools import partial

from .._runtime.core import lock
from .._runtime.failures import is_io_failure
from ..errors import LeaseholdError
from .call import Call, Reply
from .http import FIRST_WAIT, POST_BYTES_MAX
from .messages import encode_request, encode_session_request, encode_upgrade, reply_of
from .retries import send
from .sending import FirstAttempt
from .state import ClientState

_DECISIONS = (None, "QUOTA_EXCEEDED", "LEASE_HELD")
# A session that has responded this recently is not checked for a close. A member announces one, unless it crashes.
_FRESH = 0.001


async def send_first(client: ClientState, call: Call, timeout: float, cleanup: bool) -> Reply:
    """Like `send`."""
    state = client.state
    first = FirstAttempt(state, state.lanes.cleanups if cleanup else state.lanes.calls)
    try:
        if not _start(client, first, call, timeout):
            first.close()
            return await send(client, call, timeout, cleanup, None)
        reply = None
        if len(first.lane.admitted) > 1:  # By its next turn, a busy process usually has the response.
            await state.runtime.pass_turn()
            reply = _finish(client, first, call)
        if first.failure is None and first.response is None and first.connection is not None:
            await state.runtime.ready(first.connection.socket, False, timeout if timeout < FIRST_WAIT else FIRST_WAIT)
            reply = _finish(client, first, call)
        if reply is not None:
            return reply
        return await send(client, call, timeout, cleanup, None, first)
    except BaseException:
        first.close()
        raise


def _start(client: ClientState, first: FirstAttempt, call: Call, timeout: float) -> bool:
    """Returns whether the request may have been sent."""
    state, lane, secrets, now = first.state, first.lane, client.secrets, time.monotonic()
    if call.attempts or call.maybe_executed or call.background or now >= secrets.fresh_until:
        return False
    if state.activity.draining or client.disconnected or (call.abort is not None and call.abort.requested):
        return False
    connections = state.connections
    with lock():
        endpoint = first.endpoint = connections.endpoints[0]
        first.opened_with = endpoint, secrets.credential, secrets.context
        idle = connections.idle[endpoint]
        if connections.sessions.may_carry(call) and connections.sessions.newest(first.opened_with, now) is not None:
            idle = connections.sessions.idle
        if not idle or not lane.try_enter(first):
            return False
        connection = first.connection = idle[-1]
        del idle[-1]
    session = connection.session
    if not ((session is not None and now - connection.idle_since < _FRESH) or connection.reusable()):
        return False
    call.update_fields()
    remaining = timeout if call.logged or not call.repeatable else min(timeout, call.patience)
    if session is None:
        request = encode_request(client, endpoint, call, 1, remaining)
    else:
        request = encode_session_request(client, call, remaining)
    if len(request) > POST_BYTES_MAX:
        return False
    if call.attempts is not None:
        call.attempts = 1
    call.maybe_executed, first.sent, first.started = True, client.clock.now(), now
    try:
        connection.post(request if session is None else session.frame(request))
    except OSError as error:
        if not is_io_failure(error):
            raise
        first.failure = error
    return True


def _finish(client: ClientState, first: FirstAttempt, call: Call) -> Reply | None:
    """Returns None unless a decision has arrived."""
    state, connection, endpoint = first.state, first.connection, first.endpoint
    assert connection is not None
    if first.failure is not None:
        return None
    try:
        response = first.response = connection.poll()
        if response is None or response[0] not in (200, 409, 429):
            return None
        reply = reply_of(client, call, endpoint, response, first.sent, earlier=False)
    except LeaseholdError:
        return None  # The retry loop decodes the response again.
    except OSError as error:
        if not is_io_failure(error):
            raise
        first.failure = error
        return None
    if (code := reply.code) not in _DECISIONS:
        return None
    connections, now = state.connections, time.monotonic()
    with lock():
        first.lane.answered_at = connections.answered_at[endpoint] = now
        if (idle := connections.place_for(connection, endpoint)) is not None:
            sessions = connections.sessions
            if connection.session is None and client.uses_sessions and sessions.wants_another(call, reply.headers, now):
                sessions.start_upgrade(connection, first.opened_with, partial(encode_upgrade, client, endpoint), now)
                first.connection = None
            else:
                first.connection = None
                idle.append(connection)
        if first.connection is None and not first.lane.queue:
            first.lane.admitted.discard(first)
        else:
            first.close()
    client.secrets.accepted()
    state.budget.earn()
    if call.logged and code != "QUOTA_EXCEEDED":
        state.write_patience.answered(min(now - first.started, FIRST_WAIT))  # Any more was a stall.
    if call.observer is not None:
        call.observer.answered()
    return reply
