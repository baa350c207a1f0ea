"""`repeat`: lets a failed run begin again, as it was.

The repetition is a run of the same job, so it never overlaps with another one, and its function sees the same ids. It
is recorded as started by no runner. Schedulers treat that like an interrupted run whose lease has ended.
"""

from calliope.domain.jobs.events import JobCancelled, JobEvent, JobScheduled, JobStarted, RepeatedRun
from calliope.domain.jobs.history import FailedRun
from calliope.domain.jobs.job import Job
from calliope.domain.jobs.streams import JobStreams
from calliope.domain.reacting.delivering import derived_id
from calliope.errors import CalliopeError


async def repeat(streams: JobStreams, job: Job, failed: FailedRun) -> None:
    """Ask the schedulers to repeat a failed run.

    Raises:
        ExpectedVersionError: the job has changed since it was loaded; nothing was written.
        CalliopeError: the job is running, or retention has deleted how the run began; nothing was written.
    """
    run, job_id = failed.run, job.job_id
    if job.running is not None:
        raise CalliopeError(f"job {job_id!r} is running, or waits for a repetition; try again when that run has ended")
    if not run.id or run.call is None:
        raise CalliopeError(f"the run of job {job_id!r} cannot be repeated: retention has deleted how it began")
    events: list[JobEvent] = []
    scheduling = await streams.scheduling_of(job)
    if not job.is_open:  # schedulers look at an ended job only after it is scheduled again
        home = None if scheduling is None else scheduling.data.home
        unchanged = JobScheduled(job_id, job.task, job.schedule, job.missed, job.since, job.data, home=home)
        events.append(streams.with_replaced(unchanged, job))
        if job.cancelled:
            events.append(JobCancelled(job_id))
    # The end of a run is stored once for each `run_id`, so the repetition needs its own.
    run_id = derived_id(run.id, job.version)
    events.append(JobStarted(job_id, run_id, failed.planned, "", RepeatedRun(run.id, run.call)))
    origin = None if scheduling is None else scheduling.metadata.get("correlation_id")
    metadata = None if origin is None else {"correlation_id": origin}
    await streams.stream_of(job).persist(events, expected_version=job.version, metadata=metadata)
