"""Lets a worker report a quick test that passes in one message, without its start, set-up, teardown and end.

pytest-xdist sends each of these to the main process. That takes about 1.4 ms, as long as many of these tests.
Every failure and every skip is still reported. So is everything with `-v`, `--passed`, `--durations` or `--junitxml`.
"""

import pytest
from _pytest.runner import runtestprotocol

NEED_ALL_REPORTS = ("passed", "durations", "xmlpath")


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    if not (item.get_closest_marker("quick") and _is_brief(item.config)):
        return None
    reports = runtestprotocol(item, log=False, nextitem=nextitem)
    has_passed = all(report.passed for report in reports)
    for report in reports:
        if report.when == "call" or not has_passed:
            item.ihook.pytest_runtest_logreport(report=report)
    return True


def _is_brief(config: pytest.Config) -> bool:
    needs_all = any(config.getoption(name) is not None for name in NEED_ALL_REPORTS)
    return hasattr(config, "workerinput") and config.getoption("verbose") <= 0 and not needs_all
