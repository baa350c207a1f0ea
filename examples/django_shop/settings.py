"""The settings of the shop."""

import sys

IS_TEST = sys.argv[1:2] == ["test"]

INSTALLED_APPS = ["examples.django_shop"]
ROOT_URLCONF = "examples.django_shop.views"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "django_shop.db",
        "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 60},  # several processes write
        "CONN_MAX_AGE": 0 if IS_TEST else 60,  # a server cannot drop a test database that has connections
    }
}

JOURNAL = "memory://" if IS_TEST else "django_shop_journal.db"  # Django replaces only its own databases
