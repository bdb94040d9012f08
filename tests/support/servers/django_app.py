"""A Django site with its stock login form, and the token login of Django REST framework.

Run as `django_app.py FOLDER PORT PASSWORD [PEM]`. `/control` reports and changes what a test needs.
"""

# ruff: noqa: E402 - Django must be configured before most of it can be imported
from __future__ import annotations

import logging
import ssl
import sys
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

import django
from django.conf import settings

FOLDER, PORT, PASSWORD, *PEM = sys.argv[1:]
FORM = '<title>Shop</title><form method="post">{% csrf_token %}{{ form.as_p }}</form>'
settings.configure(
    SECRET_KEY="for this test only",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{FOLDER}/django.sqlite"}},
    INSTALLED_APPS=[
        *(f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions")),
        "rest_framework.authtoken",
    ],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "OPTIONS": {"loaders": [("django.template.loaders.locmem.Loader", {"login.html": FORM})]},
        }
    ],
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],  # the default takes half a second
    LOGIN_REDIRECT_URL="/orders/",
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": ["rest_framework.authentication.TokenAuthentication"],
        "DEFAULT_PERMISSION_CLASSES": ["rest_framework.permissions.IsAuthenticated"],
        "DEFAULT_RENDERER_CLASSES": ["rest_framework.renderers.JSONRenderer"],
    },
)
django.setup()

from django.contrib.auth.decorators import login_required
from django.contrib.auth.models import User
from django.contrib.auth.signals import user_login_failed
from django.contrib.auth.views import LoginView
from django.contrib.sessions.models import Session
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.urls import path
from rest_framework.authtoken.models import Token
from rest_framework.authtoken.views import obtain_auth_token
from rest_framework.decorators import api_view
from rest_framework.response import Response

refused, secrets = [], set()


def count_refusal(request, **_):
    refused.append(request.path)


@login_required
def orders(request):
    return HttpResponse("<title>Shop</title><h1>3 orders</h1>")


@api_view()
def api_orders(request):
    return Response({"orders": [1, 2, 3]})


def control(request):
    if password := request.GET.get("password"):
        user = User.objects.get()
        user.set_password(password)
        user.save()
    if "log_out" in request.GET:
        Session.objects.all().delete()
        Token.objects.all().delete()
    return JsonResponse({"refused": refused, "secrets": sorted(secrets)})


urlpatterns = [
    path("accounts/login/", LoginView.as_view(template_name="login.html")),
    path("orders/", orders),
    path("api/token/", obtain_auth_token),
    path("api/orders/", api_orders),
    path("control", control),
]


class Handler(WSGIRequestHandler):
    def get_environ(self):
        """Also note the cookies and tokens that come in."""
        secrets.update(pair.partition("=")[2] for pair in self.headers.get("Cookie", "").split("; ") if pair)
        secrets.update(self.headers.get("Authorization", "").split()[1:])
        return super().get_environ() | ({"HTTPS": "on"} if PEM else {})

    def log_message(self, *_):
        pass


class Server(ThreadingMixIn, WSGIServer):
    request_queue_size = 64


call_command("migrate", verbosity=0)
User.objects.create_user("probe", password=PASSWORD)
user_login_failed.connect(count_refusal)
server = Server(("127.0.0.1", int(PORT)), Handler)
server.set_app(get_wsgi_application())
logging.disable(logging.WARNING)
if PEM:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(PEM[0])
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
