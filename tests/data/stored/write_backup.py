"""Write a backup with an archive and a closed stream as `backup-1.tar.gz`. Run it only for a new format."""

import asyncio
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope.copying import back_up
from tests.data.stored.write_archive import write

if __name__ == "__main__":
    with TemporaryDirectory() as name, tarfile.open(Path(__file__).with_name("backup-1.tar.gz"), "w:gz") as sample:
        folder = Path(name)
        asyncio.run(write(folder))
        asyncio.run(back_up(folder / "j.db", folder / "backup", archive=folder / "old.db"))
        sample.add(folder / "backup", "backup")
