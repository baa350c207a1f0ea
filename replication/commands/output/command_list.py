"""The list of commands in `--help`."""

import click


def list_by_job(parent: click.Group, jobs: dict[str, dict[str, str]], formatter: click.HelpFormatter) -> None:
    """Write the names and summaries of the commands of each job, and then those of all other commands."""
    if added := sorted(set(parent.commands).difference(*jobs.values())):
        jobs = jobs | {"Other commands": {name: parent.commands[name].get_short_help_str() for name in added}}
    width = max(map(len, parent.commands))
    for job, summaries in jobs.items():
        with formatter.section(job):
            formatter.write_dl([(name.ljust(width), summary) for name, summary in summaries.items()])
