"""A Django application that answers with the size of a request's body."""

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(ALLOWED_HOSTS=["shop.test"], ROOT_URLCONF=__name__, SECRET_KEY="test")


def size(request):
    text = f"{len(request.body)} bytes"
    return HttpResponse(text, headers={"Content-Length": str(len(text))})


urlpatterns = [path("", size)]
application = get_wsgi_application()
