"""`python -m benchmarks.regions [WORD]`: replication between regions, each figure beside its physical limit.

Whole nodes run in virtual time, 150 ms and 100 Mbit/s apart. So the figures count bytes and round trips, and not what
a processor or a disk adds. A word selects the rows that contain it.
"""

import argparse

from tests.simulation.distances import ROWS
from tests.simulation.regions import in_regions


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("word", nargs="?", default="")
    word = parser.parse_args().word
    if not (rows := {name: row for name, row in ROWS.items() if word in name}):
        parser.error(f"no row contains {word!r}; try 'crossings', 'keys' or 'files'")
    print("| | limit | measured | times the limit |\n|---|---|---|---|")
    for name, row in rows.items():
        measured = in_regions(row.measure)
        print(f"| {name} | {row.limit:.3g} | {measured:.3g} | {measured / row.limit:.2f} |", flush=True)


if __name__ == "__main__":
    main()
