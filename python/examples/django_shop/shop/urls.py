from django.contrib import admin
from django.contrib.staticfiles.urls import staticfiles_urlpatterns
from django.db import transaction
from django.http import Http404, HttpRequest, JsonResponse
from django.tasks import TaskResultStatus
from django.tasks.exceptions import TaskResultDoesNotExist
from django.urls import path

from .tasks import send_welcome


def signup(request: HttpRequest) -> JsonResponse:
    with transaction.atomic():
        # Save your own rows here. The task runs if and only if they commit.
        result = send_welcome.enqueue(request.POST.get("address", ""))
    return JsonResponse({"id": result.id}, status=202)


def show_result(request: HttpRequest, task_id: str) -> JsonResponse:
    try:
        result = send_welcome.get_result(task_id)
    except TaskResultDoesNotExist as error:
        raise Http404 from error
    value = result.return_value if result.status == TaskResultStatus.SUCCESSFUL else None
    return JsonResponse({"status": result.status, "attempts": result.attempts, "value": value})


urlpatterns = [
    path("signup", signup),
    path("result/<task_id>", show_result),
    path("admin/", admin.site.urls),
    *staticfiles_urlpatterns(),
]
