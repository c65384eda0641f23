"""The admin's pages: the queues with the finished tasks, one task, and the jobs of a queue.

The last one reads the queue, because a task that waits, has crashed or is unknown has no row.
Invariant: arguments, results and errors are users' text, and never become HTML.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Any

from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.urls import path
from django.utils.html import format_html

from .._errors import Error
from .._jobs import JobInfo
from . import _operating
from ._backend import StonelogBackend, all_backends
from ._calls import Call, TaskId, parse_id, time_of
from ._compat import InvalidTask
from ._finding import Place
from ._history import History
from ._operating import State
from .models import Result

_PAGE = 100
_TITLES = {"waiting": "Due", "delayed": "Delayed", "running": "Running", "failed": "Failed"}
_TIMES = ("pushed_at", "due_at", "taken_at", "failed_at")


def _printable(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()


def _block(text: str) -> Any:
    style = "margin: 0; padding: 0; white-space: pre-wrap; overflow-wrap: anywhere"
    return format_html('<pre style="{}">{}</pre>', style, _printable(text or "-"))


def _arguments(call: Call) -> str:
    named = (f"{name}={value!r}" for name, value in call.kwargs.items())
    return _printable(", ".join([*map(repr, call.args), *named]))


def _queues_of(backend: StonelogBackend) -> list[dict[str, Any]]:
    try:
        names = backend._queue_names()
    except OSError as error:
        return [{"backend": backend.alias, "error": error}]
    return [{"backend": backend.alias, "name": name, **_counts(backend, name)} for name in names]


def _counts(backend: StonelogBackend, name: str) -> dict[str, Any]:
    try:
        queue = backend._named.find(name)
        if queue is None:
            return {"counts": dict.fromkeys(_TITLES, 0)}
        stats = queue.stats()
    except (Error, OSError) as error:
        return {"error": error}
    wait = stats.oldest_due and timedelta(seconds=round(stats.oldest_due.total_seconds()))
    counts = stats.waiting - stats.delayed, stats.delayed, stats.running, stats.failed
    return {"stats": stats, "counts": dict(zip(_TITLES, counts)), "wait": wait}


def _listed_task(queue_name: str, job: JobInfo) -> dict[str, Any]:
    try:
        call = Call.decode(job.data)
        task, arguments = _printable(call.task), _arguments(call)
    except InvalidTask:
        task, arguments = "-", repr(job.data[:200])
    return {
        "id": str(_operating.task_id_of(queue_name, job)),
        # This form of id finds any job at once.
        "choice": str(TaskId.of(queue_name, job.id, job.data)),
        "task": task[:200],
        "arguments": arguments[:200],
        "job": job,
        **{name: _local(getattr(job, name)) for name in _TIMES},
    }


def _local(time: datetime | None) -> datetime | None:
    return None if time is None else time_of(time.timestamp())


def _attempted(rows: Any) -> Any:
    """A task from another directory has a row before its first attempt."""
    return rows.exclude(status="READY", history__contains='"worker_ids":[]')


def _page_of(place: Place, state: State, number: int) -> dict[str, Any]:
    page = _operating.newest(place.queue, state, (number - 1) * _PAGE, _PAGE)
    tasks = [_listed_task(place.name, job) for job in page.jobs]
    rows = _attempted(Result.objects).filter(id__in=[task["id"] for task in tasks])
    return {
        "tasks": tasks,
        "with_row": set(rows.values_list("id", flat=True)),
        "total": page.total,
        "is_cut": page.is_cut,
        "previous_page": number - 1,
        "next_page": number + 1 if number * _PAGE < page.total else None,
    }


def _retry_rows(backend: StonelogBackend, ids: Iterable[str]) -> int:
    found = filter(None, map(backend._find_job, filter(None, map(parse_id, ids))))
    return sum(place.queue.retry_failed([job.id]) for place, job in found)


def _wanted_queue(request: HttpRequest) -> tuple[StonelogBackend, str]:
    name = request.GET.get("queue")
    for backend in all_backends():
        if backend.alias == request.GET.get("backend") and name in backend._named.names():
            return backend, name
    raise Http404("There is no such queue.")


def _wanted_page(request: HttpRequest) -> int:
    text = request.GET.get("page", "1")
    if not text.isdecimal() or len(text) > 9 or int(text) < 1:
        raise Http404("There is no such page.")
    return int(text)


class ResultAdmin(admin.ModelAdmin):  # type: ignore[misc]
    list_display = ("task", "summary", "queue_name", "status", "finished_at")
    list_filter = ("status", "queue_name")
    search_fields = ("=id", "task")
    ordering = ("-finished_at",)
    show_full_result_count = False
    actions = ("retry",)
    fields = readonly_fields = (
        *("status", "arguments", "tracebacks", "return_value"),
        *("attempts", "finished_at", "queue_name", "backend", "id"),
    )

    def get_queryset(self, request: HttpRequest) -> Any:
        return _attempted(super().get_queryset(request))

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: Result | None = None) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Result | None = None) -> bool:
        return False

    def has_retry_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("stonelog.retry_result"))

    @admin.display(description="arguments")  # type: ignore[untyped-decorator]
    def summary(self, row: Result) -> str:
        text = _arguments(Call.decode(row.call.encode()))
        return text if len(text) <= 60 else f"{text[:59]}…"

    def arguments(self, row: Result) -> Any:
        return _block(_arguments(Call.decode(row.call.encode())))

    def attempts(self, row: Result) -> int:
        return len(History.decode(row.history).worker_ids)

    def return_value(self, row: Result) -> Any:
        text = json.dumps(History.decode(row.history).return_value, ensure_ascii=False, indent=2)
        return _block(text if row.status == "SUCCESSFUL" else "")

    def tracebacks(self, row: Result) -> Any:
        return _block("\n".join(text for _, text in History.decode(row.history).errors))

    @admin.action(  # type: ignore[untyped-decorator]
        description="Retry selected failed tasks", permissions=["retry"]
    )
    def retry(self, request: HttpRequest, rows: Any) -> None:
        ids = rows.exclude(status="SUCCESSFUL").values_list("id", flat=True)
        try:
            counts = (_retry_rows(each, ids.filter(backend=each.alias)) for each in all_backends())
            self._tell_retried(request, sum(counts))
        except Error as error:
            self.message_user(request, str(error), messages.ERROR)

    def _tell_retried(self, request: HttpRequest, count: int) -> None:
        if count:
            self.message_user(request, f"{count} task{'s' * (count > 1)} will run again.")
        else:
            self.message_user(request, "No failed task was selected.", messages.WARNING)

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> HttpResponse:
        def queues() -> list[dict[str, Any]]:
            return [queue for backend in all_backends() for queue in _queues_of(backend)]

        self._record_failures(request)
        # The template calls it, and so only after the check of permissions.
        context = {"title": "Tasks", "queues": queues, **(extra_context or {})}
        return super().changelist_view(request, context)

    def change_view(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        self._record_failures(request)
        return super().change_view(request, *args, **kwargs)

    def _record_failures(self, request: HttpRequest) -> None:
        if self.has_view_permission(request):
            for backend in all_backends():
                _operating.record_failures(backend)

    def get_urls(self) -> list[Any]:
        view = self.admin_site.admin_view(self._jobs_view)
        lists = [
            path(f"{state}/", view, {"state": state}, name=f"stonelog_result_{state}")
            for state in _TITLES
        ]
        return [*lists, *super().get_urls()]

    def _jobs_view(self, request: HttpRequest, state: State) -> HttpResponse:
        may_retry = state == "failed" and self.has_retry_permission(request)
        may_remove = state != "running" and request.user.has_perm("stonelog.remove_result")
        removes = "remove" in request.POST
        may_act = request.method != "POST" or (may_remove if removes else may_retry)
        if not self.has_view_permission(request) or not may_act:
            raise PermissionDenied
        backend, name = _wanted_queue(request)
        context = self.admin_site.each_context(request)
        context.update(title=f"{_TITLES[state]} tasks of {name}", opts=self.opts, state=state)
        context.update(may_retry=may_retry, may_remove=may_remove)
        try:
            place = Place(name, backend._named.open(name))
            if request.method == "POST":
                (self._remove if removes else self._retry_jobs)(request, place, state)
                return HttpResponseRedirect(request.get_full_path())
            context.update(_page_of(place, state, _wanted_page(request)))
        except Error as error:
            self.message_user(request, str(error), messages.ERROR)
        request.current_app = self.admin_site.name
        return TemplateResponse(request, "admin/stonelog/result/jobs.html", context)

    def _retry_jobs(self, request: HttpRequest, place: Place, state: State) -> None:
        chosen = _operating.chosen(place, request.POST.getlist("id"))
        jobs = place.queue.jobs(state) if "all" in request.POST else chosen
        self._tell_retried(request, _operating.retry(place.queue, jobs))

    def _remove(self, request: HttpRequest, place: Place, state: State) -> None:
        jobs = _operating.chosen(place, request.POST.getlist("id"))
        count = _operating.remove(place, jobs, are_failed=state == "failed")
        if count:
            verb = "discarded" if state == "failed" else "cancelled"
            self.message_user(request, f"{count} task{'s were' if count > 1 else ' was'} {verb}.")
        if count < max(1, len(request.POST.getlist("id"))):
            text = "Only selected tasks that are still in this list can be removed."
            self.message_user(request, text, messages.WARNING)


admin.site.register(Result, ResultAdmin)
