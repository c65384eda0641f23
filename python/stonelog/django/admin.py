"""The admin's pages: the queues with the finished tasks, one task, and a queue's failed tasks.

The last one reads the queue, because a task that has crashed or is unknown has no row.
Invariant: arguments, results and errors are users' text, and never become HTML.
"""

from __future__ import annotations

import itertools
import json
from collections.abc import Iterable
from datetime import timedelta
from typing import Any

from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.tasks.exceptions import InvalidTask
from django.template.response import TemplateResponse
from django.urls import path
from django.utils.html import format_html

from .._errors import Error
from .._jobs import JobInfo
from .._queue import Queue
from ._backend import StonelogBackend, all_backends
from ._calls import Call, TaskId, time_of
from ._history import History
from .models import Result

_PAGE = 100
_RETRY_STEP = 10_000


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
            return {}
        stats = queue.stats()
    except (Error, OSError) as error:
        return {"error": error}
    wait = stats.oldest_due and timedelta(seconds=round(stats.oldest_due.total_seconds()))
    return {"stats": stats, "due": stats.waiting - stats.delayed, "wait": wait}


def _failed_task(queue_name: str, job: JobInfo) -> dict[str, Any]:
    try:
        call = Call.decode(job.data)
        task, arguments = _printable(call.task), _arguments(call)
    except InvalidTask:
        task, arguments = "-", repr(job.data[:200])
    return {
        "id": str(TaskId.of(queue_name, job.id, job.data)),
        "task": task[:200],
        "arguments": arguments[:200],
        "attempts": job.attempts,
        "failed_at": time_of((job.failed_at or job.pushed_at).timestamp()),
        "reason": job.reason,
    }


def _failed_page(queue_name: str, queue: Queue, page: int) -> dict[str, Any]:
    jobs = itertools.islice(queue.jobs("failed"), (page - 1) * _PAGE, page * _PAGE)
    tasks = [_failed_task(queue_name, job) for job in jobs]
    rows = Result.objects.filter(id__in=[task["id"] for task in tasks])
    total = queue.stats().failed
    return {
        "tasks": tasks,
        "with_row": set(rows.values_list("id", flat=True)),
        "total": total,
        "previous_page": page - 1,
        "next_page": page + 1 if page * _PAGE < total else None,
    }


def _retry(backend: StonelogBackend, ids: Iterable[str]) -> int:
    count = 0
    for task_id in filter(None, map(TaskId.parse, ids)):
        if found := backend._find_job(task_id):
            name, job = found
            count += backend._named.open(name).retry_failed([job.id])
    return count


def _retry_all(queue: Queue) -> int:
    ids = [job.id for job in queue.failed()]
    starts = range(0, len(ids), _RETRY_STEP)
    return sum(queue.retry_failed(ids[start : start + _RETRY_STEP]) for start in starts)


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
            count = sum(_retry(each, ids.filter(backend=each.alias)) for each in all_backends())
            self._tell_retried(request, count)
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

        # The template calls it, and so only after the check of permissions.
        context = {"title": "Tasks", "queues": queues, **(extra_context or {})}
        return super().changelist_view(request, context)

    def get_urls(self) -> list[Any]:
        view = self.admin_site.admin_view(self._failed_view)
        return [path("failed/", view, name="stonelog_result_failed"), *super().get_urls()]

    def _failed_view(self, request: HttpRequest) -> HttpResponse:
        may_retry = self.has_retry_permission(request)
        if not self.has_view_permission(request) or (request.method == "POST" and not may_retry):
            raise PermissionDenied
        backend, name = _wanted_queue(request)
        context = self.admin_site.each_context(request)
        context.update(title=f"Failed tasks of {name}", opts=self.opts, may_retry=may_retry)
        try:
            queue = backend._named.open(name)
            if request.method == "POST":
                ids = request.POST.getlist("id")
                count = _retry_all(queue) if "all" in request.POST else _retry(backend, ids)
                self._tell_retried(request, count)
                return HttpResponseRedirect(request.get_full_path())
            context.update(_failed_page(name, queue, _wanted_page(request)))
        except Error as error:
            self.message_user(request, str(error), messages.ERROR)
        request.current_app = self.admin_site.name
        return TemplateResponse(request, "admin/stonelog/result/failed.html", context)


admin.site.register(Result, ResultAdmin)
