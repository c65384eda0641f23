"""A Django project whose tasks run on Stonelog. Any of its processes may be killed.

    pip install ./python django gunicorn
    mkdir /tmp/shop && cp -r python/examples/django_shop /tmp/shop && cd /tmp/shop/django_shop
    python manage.py migrate
    gunicorn --workers 4 shop.wsgi
    python manage.py stonelog_worker --processes 2
    curl -d address=anna@example.org 127.0.0.1:8000/signup   # prints the task's id
    curl 127.0.0.1:8000/result/ID
    python manage.py createsuperuser                         # for 127.0.0.1:8000/admin/
"""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
    execute_from_command_line()
