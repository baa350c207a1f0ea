"""Each release is recorded in every place that CONTRIBUTING names, and releases are ordered by their numbers."""

import re
from pathlib import Path

import calliope
from tests.helpers.samples import STORED
from tests.integration.releases.driver import COMMITS, LAST_RELEASE

HERE = Path(__file__).parent
CHANGELOG = (HERE.parents[1] / "CHANGELOG.md").read_text(encoding="utf-8")


def numbers(release):
    """As text, "0.10.0" would come before "0.9.0"."""
    return tuple(map(int, release.split(".")))


def test_the_changelog_begins_with_this_release_and_goes_back_by_number():
    releases = re.findall(r"^## (\S+)$", CHANGELOG, re.MULTILINE)
    assert releases == sorted(releases, key=numbers, reverse=True)
    assert releases[:2] == [calliope.__version__, LAST_RELEASE]


def test_each_release_has_its_lists_and_its_samples():
    commits = dict(re.findall(r"^## (\S+)\n\n\S+, commit (\w+)\.", CHANGELOG, re.MULTILINE))
    for kind in ("api", "commands"):
        assert {file.stem.rpartition("_")[2] for file in HERE.glob(f"released_{kind}_*.txt")} == commits.keys()
    assert list(COMMITS) == sorted((each for each in commits if numbers(each) >= (0, 3, 0)), key=numbers)
    for release, commit in COMMITS.items():
        assert commit.startswith(commits[release])
        assert (STORED / commit[:7]).is_dir()
