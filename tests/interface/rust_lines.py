"""Turns rustdoc's JSON of a crate into lines of text. Each begins with the path of a public item.

It knows only the syntax that our crates use. Anything else raises, so nothing is left out silently.
"""

# Of the traits that the compiler implements, programs rely on these.
AUTO_TRAITS = {"Send", "Sync", "Unpin"}
UNSTABLE_TRAITS = {"StructuralPartialEq", "TrivialClone", "Drop"}


def only(tagged):
    """Returns the tag and the contents of one of serde's enums."""
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))


def is_hidden(item):
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def shown_items(document, numbers):
    items = [document["index"][str(number)] for number in numbers if number is not None]
    return [item for item in items if not is_hidden(item)]


def walk(document, module=None, prefix=None):
    """Yields each public path with its item. An item of another crate is None."""
    index = document["index"]
    module = module or index[str(document["root"])]
    prefix = prefix or module["name"]
    for item in shown_items(document, module["inner"]["module"]["items"]):
        name = item["name"]
        if export := item["inner"].get("use"):
            name, item = export["name"], index.get(str(export["id"]))
            if item and is_hidden(item):
                continue
            if export["is_glob"]:
                yield from walk(document, item, prefix) if item else ()
                continue
        yield f"{prefix}::{name}", item
        if item and "module" in item["inner"]:
            yield from walk(document, item, f"{prefix}::{name}")


def public_paths(document):
    """Maps the path of each definition to its shortest public path."""
    found = sorted(walk(document), key=lambda pair: (len(pair[0]), pair[0]), reverse=True)
    summaries = document["paths"]
    return {tuple(summaries[str(item["id"])]["path"]): path for path, item in found if item}


def openness(item):
    return " #[non_exhaustive]" if "non_exhaustive" in item["attrs"] else ""


def listed(parts, before="", after=""):
    text = ", ".join(parts)
    return text and f"{before}{text}{after}"


class Syntax:
    """Writes types, bounds and signatures. They do not depend on how the source imports a name."""

    def __init__(self, document, paths):
        self.document, self.paths = document, paths

    def definition(self, path):
        summary = self.document["paths"].get(str(path["id"]))
        # rustdoc has no summary of some private items of the crate itself.
        return tuple(summary["path"]) if summary else ("stonelog", path["path"].rpartition("::")[2])

    def is_private(self, path):
        definition = self.definition(path)
        return definition[0].startswith("stonelog") and definition not in self.paths

    def name(self, path):
        crate, *modules, name = definition = self.definition(path)
        if self.is_private(path):
            return f"private::{name}"
        if crate not in ("alloc", "core", "std"):
            return self.paths.get(definition, f"{crate}::{name}")
        is_ambiguous = name in ("Error", "Result", "Write") and modules[0] != "result"
        return f"{modules[0]}::{name}" if is_ambiguous else name

    def path(self, path, more_arguments=()):
        return self.name(path) + self.arguments(path["args"], more_arguments)

    def arguments(self, arguments, more=()):
        if arguments and (call := arguments.get("parenthesized")):
            return f"({', '.join(map(self.type, call['inputs']))}){self.result(call['output'])}"
        angled = arguments["angle_bracketed"] if arguments else {"args": [], "constraints": []}
        parts = [self.type(it["type"]) if "type" in it else it["lifetime"] for it in angled["args"]]
        for constraint in angled["constraints"]:
            kind, value = only(constraint["binding"])
            rest = f" = {self.type(value['type'])}" if kind == "equality" else f": {self.bounds(value)}"
            parts.append(constraint["name"] + rest)
        return listed([*parts, *more], "<", ">")

    def result(self, output):
        return f" -> {self.type(output)}" if output else ""

    def bounds(self, bounds):
        return " + ".join(map(self.bound, bounds))

    def bound(self, bound):
        kind, value = only(bound)
        if kind == "outlives":
            return value
        if kind == "use":
            return f"use<{', '.join(only(it)[1] for it in value)}>"
        binder = listed((it["name"] for it in value["generic_params"]), "for<", "> ")
        return binder + "?" * (value["modifier"] == "maybe") + self.path(value["trait"])

    def type(self, tagged):
        kind, value = only(tagged)
        if kind in ("primitive", "generic"):
            return "!" if value == "never" else value
        if kind == "resolved_path":
            return self.path(value)
        if kind == "tuple":
            return f"({', '.join(map(self.type, value))}{',' * (len(value) == 1)})"
        if kind == "slice":
            return f"[{self.type(value)}]"
        if kind == "array":
            return f"[{self.type(value['type'])}; {value['len']}]"
        if kind == "borrowed_ref":
            return self.reference(value)
        if kind == "impl_trait":
            return f"impl {self.bounds(value)}"
        if kind == "dyn_trait":
            bounds = [self.path(it["trait"]) for it in value["traits"]]
            return f"dyn {' + '.join([*bounds, value['lifetime']] if value['lifetime'] else bounds)}"
        if kind == "function_pointer":
            inputs = ", ".join(self.type(it) for _, it in value["sig"]["inputs"])
            return f"fn({inputs}){self.result(value['sig']['output'])}"
        assert kind == "qualified_path", tagged
        return f"<{self.type(value['self_type'])} as {self.path(value['trait'])}>::{value['name']}"

    def reference(self, value):
        lifetime, target = value["lifetime"], self.type(value["type"])
        needs_brackets = target.startswith(("dyn ", "impl ")) and " + " in target
        start = "&" + f"{lifetime} " * bool(lifetime) + "mut " * value["is_mutable"]
        return f"{start}({target})" if needs_brackets else start + target

    def generics(self, *all_generics):
        """Returns the parameters in angle brackets, and the where clause."""
        parameters, clauses = [], []
        for generics in all_generics:
            for parameter in generics["params"]:
                kind, value = only(parameter["kind"])
                if kind == "lifetime":
                    parameters.append(parameter["name"])
                elif not value["is_synthetic"]:
                    bounds = self.bounds(value["bounds"])
                    default = f" = {self.type(value['default'])}" if value["default"] else ""
                    parameters.append(parameter["name"] + (bounds and f": {bounds}") + default)
            for predicate in (it["bound_predicate"] for it in generics["where_predicates"]):
                clauses.append(f"{self.type(predicate['type'])}: {self.bounds(predicate['bounds'])}")
        return listed(parameters, "<", ">"), listed(clauses, " where ")

    def function(self, function, *outer_generics):
        """Callers do not use the names of parameters, so these are left out."""
        header, signature = function["header"], function["sig"]
        qualifiers = "".join(f"{word} " for word in ("const", "async", "unsafe") if header[f"is_{word}"])
        parameters, clause = self.generics(*outer_generics, function["generics"])
        inputs = ", ".join(self.input(name, kind) for name, kind in signature["inputs"])
        return f"{qualifiers}fn{parameters}({inputs}){self.result(signature['output'])}{clause}"

    def input(self, name, kind):
        text = self.type(kind)
        if name != "self":
            return text
        return text.replace("Self", "self") if text.endswith("Self") else f"self: {text}"


class Crate:
    def __init__(self, document, paths):
        self.document, self.paths = document, paths
        self.syntax = Syntax(document, paths)

    def items(self, numbers):
        return shown_items(self.document, numbers)

    def lines(self):
        for path, item in walk(self.document):
            if item is None:
                yield f"{path} from another crate"
            elif (shortest := self.syntax.name({"id": item["id"]})) != path:
                yield f"{path} is {shortest}"
            else:
                yield from self.item(path, item)

    def item(self, path, item, *outer_generics):
        kind, value = only(item["inner"])
        if kind == "function":
            yield f"{path} {self.syntax.function(value, *outer_generics)}"
        elif kind in ("constant", "assoc_const"):
            yield f"{path} const {self.syntax.type(value['type'])}"
        elif kind == "type_alias":
            parameters, _ = self.syntax.generics(value["generics"])
            yield f"{path} type{parameters} = {self.syntax.type(value['type'])}"
        elif kind == "trait":
            yield from self.trait(path, value)
        elif kind in ("struct", "enum"):
            parameters, clause = self.syntax.generics(value["generics"])
            head = f"{path} {kind}{parameters}{clause}{openness(item)}"
            yield from self.struct(path, head, value) if kind == "struct" else self.enum(path, head, value)
            yield from self.implementations(path, self.items(value["impls"]))
        else:
            assert kind in ("module", "extern_crate"), item
            yield f"{path} {kind}"

    def fields(self, kind):
        """Returns the types of the public fields by name, and whether there are others."""
        _, value = only(kind)
        is_named = isinstance(value, dict)
        numbers = value["fields"] if is_named else value or []
        types = {it["name"]: self.syntax.type(it["inner"]["struct_field"]) for it in self.items(numbers)}
        return types, len(types) < len(numbers) or (is_named and value["has_stripped_fields"])

    def struct(self, path, head, value):
        fields, has_others = self.fields(value["kind"])
        yield head + " with private fields" * has_others
        yield from (f"{path}.{name} {kind}" for name, kind in fields.items())

    def enum(self, path, head, value):
        variants = self.items(value["variants"])
        yield head + " with hidden variants" * (len(variants) < len(value["variants"]))
        for variant in variants:
            fields, has_others = self.fields(variant["inner"]["variant"]["kind"])
            parts = [f"{name}: {kind}" for name, kind in fields.items()] + [".."] * has_others
            yield f"{path}::{variant['name']} variant{listed(parts, ' { ', ' }')}{openness(variant)}"

    def trait(self, path, value):
        parameters, clause = self.syntax.generics(value["generics"])
        bounds = self.syntax.bounds(value["bounds"])
        yield f"{path} trait{parameters}{bounds and ': '}{bounds}{clause}"
        for item in self.items(value["items"]):
            kind, member = only(item["inner"])
            if kind == "function":
                duty = "provided" if member["has_body"] else "required"
                yield f"{path}::{item['name']} {duty} {self.syntax.function(member)}"
            elif kind == "assoc_type":
                bounds = self.syntax.bounds(member["bounds"])
                yield f"{path}::{item['name']} type{bounds and ': '}{bounds}"
            else:
                yield from self.item(f"{path}::{item['name']}", item)

    def implementations(self, path, items):
        traits = {}
        for block in (item["inner"]["impl"] for item in items):
            if not block["trait"]:
                for member in self.items(block["items"]):
                    yield from self.item(f"{path}::{member['name']}", member, block["generics"])
            elif self.is_promised(block):
                own = self.syntax.type(block["for"])
                parameters, clause = self.syntax.generics(block["generics"])
                traits.setdefault((own, parameters, clause), []).append(self.implemented_trait(block))
        for (own, parameters, clause), names in traits.items():
            target = "" if own == path else f" for {own}"
            yield f"{path} impl{parameters} {' + '.join(sorted(names))}{target}{clause}"

    def is_promised(self, block):
        if block["blanket_impl"] or block["is_negative"] or self.syntax.is_private(block["trait"]):
            return False
        name = self.syntax.definition(block["trait"])[-1]
        return name in AUTO_TRAITS if block["is_synthetic"] else name not in UNSTABLE_TRAITS

    def implemented_trait(self, block):
        members = [it for it in self.items(block["items"]) if "assoc_type" in it["inner"]]
        types = [f"{it['name']} = {self.syntax.type(it['inner']['assoc_type']['type'])}" for it in members]
        return self.syntax.path(block["trait"], types)
