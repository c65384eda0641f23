"""Turns rustdoc's JSON of a crate into lines of Rust, each of which uses one part of the API.

It knows only the syntax that our crates use. Anything else raises, or gives a line that the
release itself fails, so nothing is left out silently.
"""

# Of the traits that the compiler implements, programs rely on these.
AUTO_TRAITS = {"Send", "Sync", "Unpin"}
UNSTABLE_TRAITS = {"StructuralPartialEq", "TrivialClone", "Drop"}
# rustdoc does not know the public path of a hidden item, or of an item of another crate.
OTHER_PATHS = {
    "object_store::ObjectStore": "stonelog::object_store::ObjectStore",
    "object_store::Path": "stonelog::object_store::path::Path",
    "openraft::IOFlushed": "openraft::storage::IOFlushed",
    "openraft::RaftLogStorage": "openraft::storage::RaftLogStorage",
    "stonelog::Findings": "stonelog::recovery::Findings",
    "stonelog::Head": "stonelog::store::Head",
    "stonelog::OffsetRanges": "stonelog::manifest::OffsetRanges",
    "stonelog::Pending": "stonelog::recovery::unfinished::Pending",
    "stonelog::State": "stonelog::manifest::State",
}


def only(tagged):
    """Returns the tag and the contents of one of serde's enums."""
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))


def walk(document, module=None, prefix=None):
    """Yields each public path with its item. An item of another crate is None."""
    index = document["index"]
    module = module or index[str(document["root"])]
    prefix = prefix or module["name"]
    for item in (index[str(number)] for number in module["inner"]["module"]["items"]):
        # The cluster turns that feature on, but it promises nothing.
        if 'Some("internals")' in " ".join(it["other"] for it in item["attrs"] if "other" in it):
            continue
        name = item["name"]
        if export := item["inner"].get("use"):
            name, item = export["name"], index.get(str(export["id"]))
            if export["is_glob"]:
                yield from walk(document, item, prefix) if item else ()
                continue
        yield f"{prefix}::{name}", item
        if item and "module" in item["inner"]:
            yield from walk(document, item, f"{prefix}::{name}")


def public_paths(document):
    """Maps the path of each definition to its shortest public path."""
    found = sorted(walk(document), key=lambda pair: -len(pair[0]))
    summaries = document["paths"]
    return {tuple(summaries[str(item["id"])]["path"]): path for path, item in found if item}


def is_exhaustive(item):
    return "non_exhaustive" not in item["attrs"]


def listed(parts, before="", after=""):
    text = ", ".join(parts)
    return text and f"{before}{text}{after}"


class Syntax:
    """Writes types and bounds. `own` replaces `Self`, and `elided` each elided lifetime."""

    def __init__(self, document, paths, own=None, elided="'_"):
        self.document, self.paths, self.own, self.elided = document, paths, own, elided

    def definition(self, path):
        summary = self.document["paths"].get(str(path["id"]))
        # rustdoc has no summary of some items of the crate itself, such as hidden ones.
        return tuple(summary["path"]) if summary else ("stonelog", path["path"].rpartition("::")[2])

    def path(self, path, more_arguments=()):
        crate, *modules, name = definition = self.definition(path)
        if definition in self.paths:
            text = self.paths[definition]
        elif crate in ("alloc", "core", "std"):
            text = f"std::{modules[0]}::{name}"
        else:
            text = f"{crate.removesuffix('_core') if crate == 'serde_core' else crate}::{name}"
        return OTHER_PATHS.get(text, text) + self.arguments(path["args"], more_arguments)

    def arguments(self, arguments, more=()):
        if arguments and (call := arguments.get("parenthesized")):
            return f"({', '.join(map(self.type, call['inputs']))}){self.result(call['output'])}"
        angled = arguments["angle_bracketed"] if arguments else {"args": [], "constraints": []}
        parts = [
            self.type(it["type"]) if "type" in it else self.lifetime(it["lifetime"]) for it in angled["args"]
        ]
        for constraint in angled["constraints"]:
            kind, value = only(constraint["binding"])
            rest = f" = {self.type(value['type'])}" if kind == "equality" else f": {self.bounds(value)}"
            parts.append(constraint["name"] + rest)
        return listed([*parts, *more], "<", ">")

    def lifetime(self, name):
        return self.elided if name in (None, "'_") else name

    def result(self, output):
        return f" -> {self.type(output)}" if output else ""

    def bounds(self, bounds):
        return " + ".join(map(self.bound, bounds))

    def bound(self, bound):
        kind, value = only(bound)
        if kind == "outlives":
            return self.lifetime(value)
        if kind == "use":
            return f"use<{', '.join(only(it)[1] for it in value)}>"
        binder = listed((it["name"] for it in value["generic_params"]), "for<", "> ")
        return binder + "?" * (value["modifier"] == "maybe") + self.path(value["trait"])

    def type(self, tagged):
        kind, value = only(tagged)
        if kind in ("primitive", "generic"):
            return {"Self": self.own, "never": "!"}.get(value, value)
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
        lifetime, target = self.lifetime(value["lifetime"]), self.type(value["type"])
        needs_brackets = target.startswith(("dyn ", "impl ")) and " + " in target
        start = "&" + f"{lifetime} " * (lifetime != "'_") + "mut " * value["is_mutable"]
        return f"{start}({target})" if needs_brackets else start + target

    def generics(self, *all_generics, more=()):
        """Returns the parameters in angle brackets, and the where clause."""
        parameters, clauses = list(more), []
        for generics in all_generics:
            for parameter in generics["params"]:
                kind, value = only(parameter["kind"])
                if kind == "lifetime":
                    parameters.insert(0, parameter["name"])
                elif not value["is_synthetic"]:
                    bounds = self.bounds(value["bounds"])
                    parameters.append(parameter["name"] + (bounds and f": {bounds}"))
            for predicate in (it["bound_predicate"] for it in generics["where_predicates"]):
                clauses.append(f"{self.type(predicate['type'])}: {self.bounds(predicate['bounds'])}")
        return listed(parameters, "<", ">"), listed(clauses, " where ")


class Crate:
    def __init__(self, document, paths):
        self.document, self.paths = document, paths
        self.syntax = Syntax(document, paths)

    def items(self, numbers):
        return [self.document["index"][str(number)] for number in numbers if number is not None]

    def lines(self):
        for path, item in walk(self.document):
            yield f"use {path} as _;"
            kind, value = only(item["inner"]) if item else ("foreign", None)
            if kind == "function":
                yield self.call(path, value)
            elif kind == "constant":
                yield f"const _: {self.syntax.type(value['type'])} = {path};"
            elif kind == "trait":
                yield from self.trait(path, value)
            elif kind in ("struct", "enum"):
                shape = self.struct if kind == "struct" else self.enum
                yield from shape(path, item, value)
                yield from self.implementations(self.items(value["impls"]))
            else:
                assert kind in ("foreign", "module", "type_alias", "extern_crate"), item

    def call(self, path, function, own=None, outer=(), more=()):
        """Calls a function with the released types, and expects the released result."""
        syntax = Syntax(self.document, self.paths, own)
        inputs = [syntax.type(kind) for _, kind in function["sig"]["inputs"]]
        output = function["sig"]["output"]
        result = syntax.result(output)
        # What a method returns borrows from `self`, but a free function has no such rule.
        first_name, first_type = (function["sig"]["inputs"] or [("", {})])[0]
        if first_name == "self" and not first_type.get("borrowed_ref", {"lifetime": "none"})["lifetime"]:
            borrowing = Syntax(self.document, self.paths, own, "'this")
            if borrowing.result(output) != result:
                inputs[0] = inputs[0].replace("&", "&'this ", 1)
                result, more = borrowing.result(output), ["'this", *more]
        parameters, clause = syntax.generics(*outer, function["generics"], more=more)
        names = [f"a{place}" for place in range(len(inputs))]
        arguments = ", ".join(f"{name}: {kind}" for name, kind in zip(names, inputs))
        explicit = [it["name"] for it in function["generics"]["params"] if self.is_named_type(it)]
        body = f"{path}{listed(explicit, '::<', '>')}({', '.join(names)})"
        keyword = "const fn" if function["header"]["is_const"] else "fn"
        if function["header"]["is_async"]:
            # The future of a generic function is `Send` only for some arguments.
            is_generic = any(it["params"] for it in (*outer, function["generics"]))
            output = result.removeprefix(" -> ") or "()"
            result = f" -> impl Future<Output = {output}>" + " + Send" * (not is_generic)
        return f"{keyword} f{parameters}({arguments}){result}{clause} {{ {body} }}"

    @staticmethod
    def is_named_type(parameter):
        return not parameter["kind"].get("type", {"is_synthetic": True})["is_synthetic"]

    def with_value(self, path, value, body):
        """A function that has a reference `it` to the struct or enum."""
        parameters, clause = self.syntax.generics(value["generics"])
        arguments = listed((it["name"] for it in value["generics"]["params"]), "<", ">")
        return f"fn f{parameters}(it: &{path}{arguments}){clause} {{ {body} }}"

    def fields(self, kind):
        """Returns the types of the public fields by name, and whether there are no others."""
        shape, value = only(kind)
        numbers = value["fields"] if isinstance(value, dict) else value or []
        is_whole = None not in numbers and not (isinstance(value, dict) and value["has_stripped_fields"])
        return {
            it["name"]: self.syntax.type(it["inner"]["struct_field"]) for it in self.items(numbers)
        }, is_whole

    def struct(self, path, item, value):
        fields, is_whole = self.fields(value["kind"])
        for name, kind in fields.items():
            yield self.with_value(path, value, f"let _: &{kind} = &it.{name};")
        if is_whole and is_exhaustive(item):
            pattern = ", ".join(f"{name}: _" for name in fields)
            yield self.with_value(path, value, f"let {path} {{ {pattern} }} = it;")

    def enum(self, path, item, value):
        variants = self.items(value["variants"])
        for variant in variants:
            fields, is_whole = self.fields(variant["inner"]["variant"]["kind"])
            parts = [f"{name}: a{place}" for place, name in enumerate(fields)]
            pattern = ", ".join(parts if is_whole and is_exhaustive(variant) else [*parts, ".."])
            checks = "".join(f" let _: &{kind} = a{place};" for place, kind in enumerate(fields.values()))
            body = f"if let {path}::{variant['name']} {{ {pattern} }} = it {{{checks} }}"
            yield self.with_value(path, value, body)
        if is_exhaustive(item) and not value["has_stripped_variants"]:
            pattern = " | ".join(f"{path}::{variant['name']} {{ .. }}" for variant in variants)
            yield self.with_value(path, value, f"let ({pattern}) = it;")

    def trait(self, path, value):
        """Calls each method, and implements the trait with its required methods and with all."""
        methods = {it["name"]: it["inner"]["function"] for it in self.items(value["items"])}
        for name, method in methods.items():
            yield self.call(f"T::{name}", method, "T", more=[f"T: {path}"])
        required = {name: method for name, method in methods.items() if not method["has_body"]}
        for chosen in required, methods:
            bodies = " ".join(self.stub(name, method) for name, method in chosen.items())
            yield f"#[derive(Debug)] struct Own; impl {path} for Own {{ {bodies} }}"

    def stub(self, name, method):
        syntax = Syntax(self.document, self.paths, "Self")
        parameters, clause = syntax.generics(method["generics"])
        inputs = ", ".join(
            f"{'self' if it == 'self' else '_'}: {syntax.type(kind)}" for it, kind in method["sig"]["inputs"]
        )
        return (
            f"fn {name}{parameters}({inputs}){syntax.result(method['sig']['output'])}{clause} {{ loop {{}} }}"
        )

    def implementations(self, items):
        traits = {}
        for block in (item["inner"]["impl"] for item in items):
            if block["blanket_impl"] or block["is_negative"]:
                continue
            own = self.syntax.type(block["for"])
            if not block["trait"]:
                yield from self.members(own, block)
            elif bound := self.implemented_trait(own, block):
                traits.setdefault((own, *self.syntax.generics(block["generics"])), []).append(bound)
        for (own, parameters, clause), bounds in traits.items():
            # One type cannot be asked for two forms of a generic trait without ambiguity.
            groups = [[it] for it in bounds if "<" in it] + [[it for it in bounds if "<" not in it]]
            for group in filter(None, groups):
                yield f"fn f{parameters}(it: {own}) -> impl {' + '.join(sorted(group))}{clause} {{ it }}"

    def members(self, own, block):
        for item in self.items(block["items"]):
            kind, value = only(item["inner"])
            path = f"<{own}>::{item['name']}"
            if kind == "function":
                yield self.call(path, value, own, [block["generics"]])
            else:
                yield f"const _: {Syntax(self.document, self.paths, own).type(value['type'])} = {path};"

    def implemented_trait(self, own, block):
        definition = self.syntax.definition(block["trait"])
        is_internal = definition[0].startswith("stonelog") and definition not in self.paths
        is_unused = (
            definition[-1] not in AUTO_TRAITS if block["is_synthetic"] else definition[-1] in UNSTABLE_TRAITS
        )
        if is_internal or is_unused:
            return None
        syntax = Syntax(self.document, self.paths, own)
        types = [
            (it["name"], it["inner"]["assoc_type"])
            for it in self.items(block["items"])
            if "assoc_type" in it["inner"]
        ]
        return syntax.path(block["trait"], [f"{name} = {syntax.type(it['type'])}" for name, it in types])
