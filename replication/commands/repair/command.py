"""The command: shows and saves what only the losing side of a fork has, and writes it again."""

import sys
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

import anyio
import click

from calliope.copying.record_files import folders_of
from calliope.journal import Journal
from calliope.stores.replica.record_files import files_in, noted_folder
from replication.commands.journals import existing
from replication.commands.output import Listing, echo, format_option, note, progress, safe
from replication.commands.repair.findings import INCOMPLETE, Finding
from replication.commands.repair.repairing import Repair
from replication.errors import ReplicationError
from replication.node import Node

SUMMARY_MAX = 100
"""Characters. The saved file has the whole value."""


@click.command("repair")
@click.argument("losing")
@click.argument("kept")
@click.option("--save", type=click.Path(dir_okay=False, path_type=Path), help="Save everything here, as JSON lines.")
@click.option("--write", is_flag=True, help="Write the changes again in KEPT. Needs --save.")
@click.option("--force", is_flag=True, help="Write although KEPT has not removed the writers. Changes may count twice.")
@click.option("--losing-archive", metavar="ARCHIVE", help="The archive of LOSING.")
@click.option("--kept-archive", metavar="ARCHIVE", help="The archive of KEPT.")
@format_option
def repair(
    losing: str,
    kept: str,
    save: Path | None,
    losing_archive: str | None,
    kept_archive: str | None,
    form: str,
    *,
    write: bool,
    force: bool,
) -> None:
    """Show and save what only the journal LOSING has, and write it again in the journal KEPT.

    LOSING belongs to a stopped replica whose writes cannot reach the cluster: its log has forked, or it was removed or
    revoked. It is never changed. KEPT belongs to any replica of the cluster. Both are paths, or URLs of any store.

    Without --write nothing is changed, and KEPT may be in use or a restored backup.

    With --write, replicated events, changes of keys and expiry times are written as new ones. First remove the losing
    replica, let the node of KEPT catch up, and stop it. It passes the changes on at its next start. Run the command
    again after an interruption: nothing is written twice. The exit code is 1 if something was left out or is unknown.

    Plain streams, timers and jobs are shown and saved, but not written: `calliope copy --plain-only` keeps them.
    """
    if write and save is None:
        raise click.UsageError("--write needs --save FILE, which keeps what cannot be written.")
    named = (losing, losing_archive), (kept, kept_archive)
    one, other = [existing(url, read_only=True, archive=archive) for url, archive in named]
    node = partial(Node.open, kept, offline=True, archive=kept_archive) if write else None
    findings = anyio.run(partial(_repair, losing, one, other, save, node, force=force))
    headers = ["outcome", "kind", "name", "content"]
    Listing("item", headers, _cells, Finding.line, form).show(findings, lambda each: list(map(_one_line, each.reasons)))
    for line in _advice(findings, save, has_written=write):
        (echo if form == "text" else note)(safe(line))
    if write and any(each.outcome in INCOMPLETE for each in findings):
        sys.exit(1)


async def _repair(
    url: str, losing: Journal, kept: Journal, save: Path | None, open_node: Callable[..., Node] | None, *, force: bool
) -> list[Finding]:
    async with losing:
        async with kept:
            progress.show("comparing the journals")
            found = await Repair.of(losing, kept)
            findings = await found.findings(save)
            kept_folder = await noted_folder(kept.store)
        if open_node is None or not found.has_lost_entries:
            return findings
        found.check_writable(force=force)
        folders = folders_of(url, await noted_folder(losing.store), "put it there; nothing was written")
        async with open_node(replica_id=found.kept_replica_id, files=kept_folder) as node:
            progress.show("writing")
            await _carry_files([file for folder in folders for file in files_in(folder)], node)
            found = await Repair.of(losing, node.journal)  # only now can no other node change the journal
            await found.write(node)
            return await found.findings(save)


async def _carry_files(files: list[Path], node: Node) -> None:
    """Add the files of the losing side before its records. The node collects those that no record needs."""
    for file in files:
        try:
            added = await node.files.add(file)
        except ValueError as error:
            raise ReplicationError(f"the kept journal cannot take {file}, so no change was written: {error}") from None
        if added.id != file.name:
            raise ReplicationError(f"{file} is damaged, so no change was written: replace or delete it")


def _cells(finding: Finding) -> list[str]:
    summary = finding.summary if len(finding.summary) <= SUMMARY_MAX else f"{finding.summary[: SUMMARY_MAX - 1]}…"
    return [finding.outcome, finding.kind, _one_line(finding.name), _one_line(summary)]


def _one_line(text: str) -> str:
    return text.replace("\n", "\\n").replace("\t", "\\t")


def _advice(findings: list[Finding], save: Path | None, *, has_written: bool) -> list[str]:
    """Return the result and the next steps."""
    counts = Counter(each.outcome for each in findings if each.outcome != "lost")
    lines = [", ".join(f"{count:,} {outcome}" for outcome, count in counts.items()) or "only the logs differ"]
    if not findings:
        lines = ["the kept journal has everything that the losing one has"]
    if save is not None:
        lines.append(f"Saved in {save}. Fields marked as personal are encrypted there; all other data are readable.")
    if has_written:
        lines.append("Start the node of the kept journal to pass the changes on. Start no node on the losing journal.")
        lines.append("Repair into no other journal before it has received these changes: they would count twice.")
    elif counts["writable"] or counts["partly writable"]:
        lines.append("Nothing was written. To write the changes again, add --save FILE --write.")
    if counts["local"]:
        lines.append("A new replica does not receive what is local: keep it with `calliope copy --plain-only`.")
    if any(each.kind == "store of keys" for each in findings):
        lines.append("Keep the key store, and give it to the new replica: it may have the only copy of some keys.")
    return lines
