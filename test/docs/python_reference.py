"""Prints the generated regions of docs/reference/python.md as JSON. Usage: python_reference.py SOURCE_FOLDER.

It parses the package instead of importing it, so it needs no web framework, and sees the docstrings of fields.

A docstring is Markdown, with links relative to the repository's root. It may end with an `Args:` or an `Attributes:`
section. A public name in backticks, such as `Lease.ensure`, becomes a link.
"""

import ast
import json
import posixpath
import re
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

COLUMNS = 120

SECTIONS = {
    "client": "Client Duration",
    "locks": """Client.lease Client.acquire LeaseOptions BlockOptions LeaseBlock Lease Lease.* Renewal lease_name
        Client.get Client.list Client.revoke LeaseInfo LeaseHolder""",
    "leaders": "Client.lead Decision",
    "schedules": """Client.schedule ScheduleOptions MissedMode ScheduledRun Schedule Schedule.* Client.pause_schedule
        Client.resume_schedule Client.trigger_schedule Client.skip_schedule""",
    "jobs": "Client.run_once RunResult",
    "records": """Client.get_job Client.list_jobs Client.delete_job JobStatus JobSummary JobInfo JobSchedule JobSlot
        JobRun JobSpan JobWindow RecordedFailure""",
    "partitions": "Client.partitions PartitionDecision partition_of",
    "rate-limits": """Client.quota Quota Key Quota.try_take Quota.take Client.take_all QuotaItem Admission Limit
        Quota.get_key KeyState Quota.reset Quota.pause Quota.resume Quota.block Quota.unblock""",
    "quota-settings": """Client.set_quota QuotaSettings Plan Client.update_quota QuotaUpdate PlanUpdate Client.get_quota
        Client.list_quotas QuotaInfo Client.delete_quota""",
    "middleware": """WSGIRateLimit ASGIRateLimit RateLimitOptions RequestKey Request Response rate_limit_key
        address_key""",
    "one-route": "fastapi.rate_limit fastapi.enable_rate_limits flask.rate_limit django.rate_limit",
    "plans": """Quota.set_plan PlanChange PendingPlan Quota.subscribe Subscription Quota.set_anchor Quota.assignments
        Assignment Quota.grant Quota.reserve Reservation Reservation.* Quota.usage Usage PlanUsage Period""",
    "shards": """Client.pool Pool Pool.shard_of Shard ShardWorker Pool.route Pool.serve ServeOptions ServeDecision
        ServingWorker ServingWorker.* Client.update_pool PoolUpdate""",
    "shutdown": "Client.close",
    "errors": """LeaseholdError InvalidArgumentError LeaseHeldError LeaseLostError JobFailedError JobFailure
        QuotaExceededError UsageDroppedError BillingLostError LostCorrection ShardUnavailableError RouteFailure""",
    "testing": "leasehold_server clean_server TestServer TestServer.* ServerError",
}
"""The entries of each region, in order. `Class.*` stands for all methods of a class."""

PACKAGES = "leasehold", "leasehold.middleware", "leasehold.testing"
FRAMEWORKS = "fastapi", "flask", "django"
NOT_EXPORTED = {
    "Duration": "leasehold.client",
    "Key": "leasehold.quota",
    "RequestKey": "leasehold.middleware._request",
    "leasehold_server": "leasehold.testing.plugin",
}
"""Names that the page describes although no `__all__` has them, each with a module that knows it."""

CONSTRUCTED = "Client", "WSGIRateLimit", "ASGIRateLimit", "TestServer"
"""The classes that users construct. The constructors of the others are internal."""

type Function = ast.FunctionDef | ast.AsyncFunctionDef

problems: list[str] = []
described_under: dict[tuple[ast.stmt, str], str] = {}
"""The first class that has listed each field. Classes that inherit the same field link to that one."""


@dataclass
class Definition:
    module: str
    node: ast.stmt
    doc: str


@dataclass
class Members:
    """The public members of a class, with those of its bases that have no entry of their own."""

    fields: dict[str, Definition] = field(default_factory=dict)
    methods: dict[str, Definition] = field(default_factory=dict)
    bases: list[str] = field(default_factory=list)


# Reading the source


def path_of(module: str) -> Path:
    path = Path(sys.argv[1], *module.split("."))
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


@cache
def body_of(module: str) -> list[ast.stmt]:
    return ast.parse(path_of(module).read_text(encoding="utf-8")).body


def definitions_in(module: str, body: list[ast.stmt]) -> Iterator[tuple[str, Definition]]:
    """Yields what the statements define. The docstring of an assignment is the string that follows it."""
    for node, following in zip(body, [*body[1:], None], strict=True):
        doc = ast.get_docstring(ast.Module([following], [])) if following else None
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield node.name, Definition(module, node, ast.get_docstring(node) or "")
            case ast.TypeAlias(name=target) | ast.AnnAssign(target=target) | ast.Assign(targets=[target]):
                for one in target.elts if isinstance(target, ast.Tuple) else [target]:
                    yield ast.unparse(one), Definition(module, node, doc or "")


@cache
def resolve(module: str, name: str) -> Definition | None:
    """Finds what a name means in a module, through any relative imports."""
    for node in body_of(module):
        if isinstance(node, ast.ImportFrom) and node.level and any(one.name == name for one in node.names):
            levels = node.level - (path_of(module).name == "__init__.py")
            return resolve(f"{module.rsplit('.', levels)[0]}.{node.module}", name)
    return dict(definitions_in(module, body_of(module))).get(name)


def exports_of(module: str) -> list[str]:
    exports = resolve(module, "__all__")
    assert exports and isinstance(exports.node, ast.Assign), f"{module} has no __all__"
    return list(ast.literal_eval(exports.node.value))


@cache
def public() -> dict[str, Definition]:
    modules = {name: module for module in PACKAGES for name in exports_of(module)} | NOT_EXPORTED
    for framework in FRAMEWORKS:
        module = f"leasehold.middleware.{framework}"
        modules |= {f"{framework}.{name}": module for name in exports_of(module)}
    return {name: found for name, module in modules.items() if (found := resolve(module, name.split(".")[-1]))}


def members_of(definition: Definition) -> Members:
    members, node = Members(), definition.node
    if not isinstance(node, ast.ClassDef):
        return members
    for name in map(ast.unparse, node.bases):
        if name in public() or name.endswith("Error"):
            members.bases.append(name)
        elif base := resolve(definition.module, name):
            inherited = members_of(base)
            members.fields |= inherited.fields
            members.methods |= inherited.methods
    for name, member in definitions_in(definition.module, node.body):
        if name == "__init__" and isinstance(member.node, ast.FunctionDef):
            members.methods[name] = member
            for target, attribute in definitions_in(member.module, member.node.body):
                if re.fullmatch(r"self\.[a-z]\w*", target):
                    members.fields.setdefault(target.removeprefix("self."), attribute)
        elif not name.startswith("_"):
            is_function = isinstance(member.node, ast.FunctionDef | ast.AsyncFunctionDef)
            is_method = is_function and "@property" not in ast.unparse(member.node)
            (members.methods if is_method else members.fields)[name] = member
    return members


@cache
def entries() -> dict[str, Definition]:
    """Every public name and method."""
    found = dict(public())
    for owner, definition in public().items():
        found |= {f"{owner}.{name}": one for name, one in members_of(definition).methods.items() if name != "__init__"}
    return found


def split_doc(doc: str) -> tuple[str, dict[str, str]]:
    """Returns the prose of a docstring, and the items of its `Args:` or `Attributes:` section."""
    prose, *section = re.split(r"^(?:Args|Attributes):\n", doc, flags=re.MULTILINE)
    parts = re.split(r"^ {4}(\w+): ", "".join(section), flags=re.MULTILINE)
    return prose.strip(), dict(zip(parts[1::2], parts[2::2], strict=True))


def function_of(definition: Definition) -> Function:
    assert isinstance(definition.node, ast.FunctionDef | ast.AsyncFunctionDef)
    return definition.node


def parameters_of(function: Function) -> dict[str, tuple[ast.arg, ast.expr | None]]:
    """The parameters with their defaults, without `self` and `**options`."""
    args = function.args
    defaults = [None] * (len(args.args) - len(args.defaults)) + args.defaults + args.kw_defaults
    pairs = zip(args.args + args.kwonlyargs, defaults, strict=True)
    return {arg.arg: (arg, default) for arg, default in pairs if arg.arg != "self"}


# Writing Markdown


def link(name: str, label: str = "") -> str:
    return f"[`{label or name}`](#{name.lower().replace('.', '')})"


def linked(text: str, current: str) -> str:
    """Links the public names in the text of the entry `current`. A field links to its class."""

    def replace(match: re.Match[str]) -> str:
        name = match[1]
        owner, _, member = name.partition(".")
        if owner.startswith("Async") and owner in public():
            return f"[`{name}`](#asyncio)"
        if name in entries():
            return match[0] if name == current else link(name)
        if owner in public():
            if member not in members_of(public()[owner]).fields:
                problems.append(f"{current} refers to {name}, which does not exist")
            return link(owner, name)
        return match[0]

    text = re.sub(r"(?<=\]\()[\w/-]+\.md", lambda path: posixpath.relpath(path[0], "docs/reference"), text)
    return re.sub(r"(?<!\[)`([\w.]+)`", replace, text)


def wrapped(text: str) -> str:
    """Fills a paragraph or a list item. It never breaks a line inside code."""
    text = re.sub(r"`[^`]*`", lambda code: code[0].replace(" ", "\0"), " ".join(text.split()))
    indent = "  " if text.startswith("- ") else ""
    lines = textwrap.fill(text, COLUMNS, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return lines.replace("\0", " ")


def paragraphs(text: str, current: str) -> list[str]:
    if not text:
        problems.append(f"{current} has no description")
    blocks = linked(text, current).split("\n\n")
    return ["\n".join(map(wrapped, re.split(r"\n(?=- )", block))) for block in blocks]


def item(name: str, kind: str, text: str, current: str) -> str:
    if not text:
        problems.append(f"{current}.{name} has no description")
    kind = kind and f" ({link(kind) if kind in public() else f'`{kind}`'})"
    return wrapped(f"- `{name}`{kind}: {linked(text, current)}")


def code(module: str, expression: ast.expr) -> str:
    """An annotation or a default, with the values of the aliases and constants that the page does not describe."""

    def expand(match: re.Match[str]) -> str:
        found = None if match[0] in public() else resolve(module, match[0])
        return (
            ast.unparse(found.node.value) if found and isinstance(found.node, ast.TypeAlias | ast.Assign) else match[0]
        )

    return re.sub(r"(?<![.'])\b[A-Z]\w+", expand, ast.unparse(expression)).replace("'", '"')


def options_of(function: Function) -> str | None:
    """The TypedDict of `**options`."""
    match function.args.kwarg:
        case ast.arg(annotation=ast.Subscript(value=ast.Name("Unpack"), slice=ast.Name(name))):
            return name
    return None


def signature(name: str, definition: Definition) -> str:
    function, module, parts = function_of(definition), definition.module, []
    for arg, default in parameters_of(function).values():
        if arg in function.args.kwonlyargs[:1]:
            parts.append("*")
        assert arg.annotation, f"{name}.{arg.arg} has no type"
        parts.append(f"{arg.arg}: {code(module, arg.annotation)}" + (f" = {code(module, default)}" if default else ""))
    if function.args.kwarg and (options := options_of(function)):
        parts.append(f"**{function.args.kwarg.arg}: Unpack[{options}]")
    result = f" -> {code(module, function.returns)}" if function.returns and function.name != "__init__" else ""
    text = f"{name}({', '.join(parts)}){result}"
    if len(text) > COLUMNS:
        text = f"{name}(\n{''.join(f'    {part},\n' for part in parts)}){result}"
    return f"```text syntax\n{text}\n```"


def arguments(name: str, definition: Definition, prose: str, described: dict[str, str]) -> list[str]:
    """Lists the described parameters. An optional or keyword-only one must be among them, or be named in the prose."""
    function = function_of(definition)
    parameters = parameters_of(function)
    problems.extend(f"{name} describes {one}, which it does not take" for one in described if one not in parameters)
    items = []
    for one, (arg, default) in parameters.items():
        if one in described or ((default or arg in function.args.kwonlyargs) and f"`{one}`" not in prose):
            items.append(item(one, "", described.get(one, ""), name))
    if function.args.kwarg and (options := options_of(function)):
        items.append(f"- `**{function.args.kwarg.arg}`: See {link(options)}.")
    return ["\n".join(items)]


def type_of(member: Definition) -> str:
    match member.node:
        case ast.AnnAssign(annotation=annotation) | ast.FunctionDef(returns=ast.expr() as annotation):
            return code(member.module, annotation)
    return ""


def class_blocks(name: str, definition: Definition) -> list[str]:
    members, (prose, attributes) = members_of(definition), split_doc(definition.doc)
    blocks = paragraphs(prose, name)
    if name in CONSTRUCTED:
        constructor = members.methods["__init__"]
        details, described = split_doc(constructor.doc)
        blocks = [signature(name, constructor), *blocks, *(paragraphs(details, name) if details else [])]
        blocks += arguments(name, constructor, prose + details, described)
        blocks += ["Attributes:"] if members.fields else []
    problems.extend(
        f"{name} describes {one}, which it does not have" for one in attributes if one not in members.fields
    )
    if members.bases:
        bases = linked(" and ".join(f"`{base}`" for base in members.bases), name)
        blocks.append(f"It derives from {bases}." if name.endswith("Error") else f"It has the fields of {bases}, and:")
    items = []
    for one, member in members.fields.items():
        first = described_under.setdefault((member.node, one), name)
        text = attributes.get(one, member.doc) if first == name else f"See `{first}.{one}`."
        items.append(item(one, type_of(member), text, name))
    blocks.append("\n".join(items))
    return blocks


def entry(name: str) -> str:
    definition = entries()[name]
    prose, described = split_doc(definition.doc)
    match definition.node:
        case ast.ClassDef():
            blocks = class_blocks(name, definition)
        case ast.TypeAlias(value=value) | ast.Assign(value=value):
            blocks = [f"`{code(definition.module, value)}`", *paragraphs(prose, name)]
        case ast.FunctionDef(decorator_list=[ast.Attribute(attr="fixture")]):
            blocks = paragraphs(prose, name)
        case _:
            blocks = [signature(name.split(".")[-1], definition), *paragraphs(prose, name)]
            blocks += arguments(name, definition, prose, described)
    return "\n\n".join(block for block in [f"### {name}", *blocks] if block)


def async_differences() -> str:
    """Lists what the docstrings of the `Async` classes add to "See `Client.lease`.", and the calls without `await`."""
    items, immediate = [], []
    for name, definition in entries().items():
        if not name.startswith("Async"):
            problems.extend([f"Async{name} is missing"] if has_only_blocking_form(name) else [])
            continue
        twin = name.removeprefix("Async")
        text, count = re.subn(rf"^(?:See `{twin}`|`{twin}` for asyncio)\.\s*", "", definition.doc)
        if twin in entries() and definition.node is entries()[twin].node:  # Both inherit it.
            text = ""
        elif twin not in entries() or not count:
            problems.append(f"the docstring of {name} must start by referring to {twin}")
            continue
        if "." in name:
            function = function_of(definition)
            added = parameters_of(function).keys() - parameters_of(function_of(entries()[twin])).keys()
            problems.extend(f"{name}.{one} has no description" for one in sorted(added) if f"`{one}`" not in text)
            if isinstance(function, ast.FunctionDef) and "`async for`" not in text:
                immediate.append(link(twin, name))
        if text:
            items.append(wrapped(f"- {link(twin, name)}: {linked(text, name)}"))
    return "\n\n".join([wrapped(f"Call these without `await`: {', '.join(immediate)}."), "\n".join(items)])


def has_only_blocking_form(name: str) -> bool:
    return f"Async{name.partition('.')[0]}" in public() and f"Async{name}" not in entries()


def names_in(section: str) -> Iterator[str]:
    for name in section.split():
        if name.endswith(".*"):
            yield from (one for one in entries() if one.startswith(name[:-1]))
        elif name in entries():
            yield name
        else:
            problems.append(f"SECTIONS has {name}, which is not public")


def main() -> None:
    sections = {region: list(names_in(section)) for region, section in SECTIONS.items()}
    placed = [name for names in sections.values() for name in names]
    for name in entries():
        if placed.count(name) != 1 and not name.startswith("Async"):
            problems.append(f"{name} needs one place in SECTIONS of {Path(__file__).name}")
    regions = {region: "\n\n".join(map(entry, names)) for region, names in sections.items()}
    regions["asyncio"] = async_differences()
    if problems:
        sys.exit("\n".join(problems))
    json.dump(regions, sys.stdout)


if __name__ == "__main__":
    main()
