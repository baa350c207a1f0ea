"""Two writers of one document."""

from crdts import Json


def two_replicas(start, **options):
    """Return two replicas of a document. The clock of the second one is later."""
    ana = Json("z-ana")
    ana.set(start, **options)
    ben = ana.copy("ben")
    ana.use_time(lambda: 1.0)
    ben.use_time(lambda: 2.0)
    return ana, ben


def merged(ana, ben):
    ana.merge(ben)
    ben.merge(ana)
    assert repr(ana.value) == repr(ben.value)
    return ana.value


def concurrently(start, first, later, **options):
    ana, ben = two_replicas(start, **options)
    ana.set(first, **options)
    ben.set(later, **options)
    return merged(ana, ben)


def by_form(start, first, later, **options):
    """Return the document after `first` was saved, and then `later` from a form that showed `start`."""
    document = Json("office")
    document.set(start, **options)
    document.set(first, **options)
    document.set(later, was=start, **options)
    return document.value
