"""A shop in Django: orders and their events commit together, and a worker counts the sales in a model.

    python -m examples.django_shop migrate
    python -m examples.django_shop worker &
    gunicorn --preload --workers 2 examples.django_shop.wsgi &
    curl -d product=tea localhost:8000/orders
    curl localhost:8000/sales

The files `django_shop.db` and `django_shop_journal.db` are created in the current folder. The tests use neither:

    python -m examples.django_shop test examples.django_shop
"""
