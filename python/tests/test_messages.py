"""The client reads a problem's fields, and its text only if an older member sends none."""

import json

from support import ROOT, Case, Stub, problem
from test_middleware import get, hello

from leasehold._transport.call import Reply
from leasehold.middleware import WSGIRateLimit

MESSAGES = json.loads((ROOT / "protocol/vectors/messages.json").read_text(encoding="utf-8"))


def reply_of(name, **body):
    return Reply(400, {}, {"detail": MESSAGES[name]["detail"], **body}, 0, code=MESSAGES[name]["code"])


class MessagesTest(Case):
    def test_the_text_gives_the_facts_unless_there_are_fields(self):
        for name in ("costTooLarge", "sequenceRemoved", "sequenceUnsupported"):
            self.assertEqual(reply_of(name).error()._facts, MESSAGES[name]["facts"])
            self.assertEqual(reply_of(name, header="Other").error()._facts, {"header": "Other"})
        for name in ("unknownField", "unknownParameter"):
            self.assertEqual([reply_of(name).rejects(one) for one in ("novel", "nov")], [True, False])

    def test_a_cost_that_is_too_large_gets_429_whatever_the_text(self):
        message = MESSAGES["costTooLarge"]
        for fields in ({"detail": message["detail"]}, {"detail": "reworded", **message["facts"]}):
            stub = Stub(self, lambda _, fields=fields: problem(400, message["code"], **fields))
            status, _, body = get(WSGIRateLimit(hello, self.connect(stub.url).quota("api"), cost=11))
            shown = [json.loads(body)[name] for name in ("detail", "cost", "limit")]
            self.assertEqual((status, shown), (429, [fields["detail"], 11, 10]))
