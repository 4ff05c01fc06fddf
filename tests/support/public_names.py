"""List the public names that a module defines, with their members and signatures.

The list is made from the source, because `inspect` formats annotations differently in each version
of Python. It omits the values of constants, which may change.
"""

import ast
import re

Function = ast.FunctionDef | ast.AsyncFunctionDef
ALIAS_VALUES = (ast.Name, ast.Attribute, ast.Subscript)  # examples: Settings.read, Literal["a"]
INDENT = "    "


def list_public_definitions(source: str) -> list[str]:
    """Return one line for each public name of a module, and for each public member of a class."""
    return _format_statements(ast.parse(source).body)


def list_lost_lines(released: str, current: str) -> list[str]:
    """Compare two versions of surface.txt, and return the released lines that are gone."""
    current_lines = _qualify_lines(current)
    return [
        line
        for line in _qualify_lines(released)
        if line not in current_lines
        and not any(_adds_optional_parameters(line, new) for new in current_lines)
    ]


def _qualify_lines(text: str) -> list[str]:
    """Prefix each line with its section and class, since several classes can have the same line."""
    section = owner = ""
    lines = []
    for line in filter(None, text.splitlines()):
        if line.startswith("#"):
            section = line
        elif line.startswith(INDENT):
            lines.append(f"{section}: {owner}: {line.strip()}")
        else:
            owner = line
            lines.append(f"{section}: {line}")
    return lines


def _adds_optional_parameters(old: str, new: str) -> bool:
    """Whether `new` is the signature `old` with more parameters at its end, all with defaults."""
    head, _, tail = old.rpartition(")")
    separator = "" if head.endswith("(") else ", "
    added = re.fullmatch(rf"{re.escape(head)}{separator}(.+)\){re.escape(tail)}", new)
    if not added or " def " not in old:
        return False
    parameters = ast.parse(f"def added({added[1]}): ...").body[0].args
    return len(parameters.defaults) == len(parameters.args) and all(parameters.kw_defaults)


def _is_public(name: str) -> bool:
    return not name.startswith("_") or name.endswith("__")


def _format_statements(statements: list[ast.AST]) -> list[str]:
    return [line for statement in statements for line in _format_statement(statement)]


def _format_statement(statement: ast.AST) -> list[str]:
    if isinstance(statement, ast.ClassDef):
        return _format_class(statement) if _is_public(statement.name) else []
    if isinstance(statement, Function):
        return [_format_function(statement)] if _is_public(statement.name) else []
    if isinstance(statement, ast.Assign | ast.AnnAssign):
        return [_format_variable(name, statement.value) for name in _list_assigned_names(statement)]
    # A statement such as `if` or `try` can contain definitions.
    return _format_statements(list(ast.iter_child_nodes(statement)))


def _list_assigned_names(assignment: ast.Assign | ast.AnnAssign) -> list[str]:
    targets = assignment.targets if isinstance(assignment, ast.Assign) else [assignment.target]
    return [
        node.id
        for target in targets
        for node in ast.walk(target)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and _is_public(node.id)
    ]


def _format_variable(name: str, value: ast.expr | None) -> str:
    is_alias = isinstance(value, ALIAS_VALUES) and not name.isupper()
    return f"{name} = {ast.unparse(value)}" if is_alias else name


def _format_function(function: Function) -> str:
    """Show decorators such as @property, but not @mcp.tool(...), which schemas.txt covers."""
    words = [f"@{node.id}" for node in function.decorator_list if isinstance(node, ast.Name)]
    words.append("async def" if isinstance(function, ast.AsyncFunctionDef) else "def")
    words.append(f"{function.name}({ast.unparse(function.args)})")
    if function.returns:
        words.append(f"-> {ast.unparse(function.returns)}")
    return " ".join(words)


def _format_class(definition: ast.ClassDef) -> list[str]:
    decorators = "".join(f"@{ast.unparse(node)} " for node in definition.decorator_list)
    bases = f"({', '.join(map(ast.unparse, definition.bases))})" if definition.bases else ""
    members = []
    for statement in definition.body:
        if isinstance(statement, ast.AnnAssign) and _list_assigned_names(statement):
            members.append(ast.unparse(statement))  # a field, with its type and default
        else:
            members += _format_statement(statement)
    members += _list_instance_attributes(definition)
    return [f"{decorators}class {definition.name}{bases}", *(INDENT + line for line in members)]


def _list_instance_attributes(definition: ast.ClassDef) -> list[str]:
    """Return the public attributes that the methods of a class set. Example: self.api."""
    targets = {
        ast.unparse(node)
        for node in ast.walk(definition)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if _is_public(node.attr)
    }
    return sorted(target for target in targets if target.startswith("self."))
