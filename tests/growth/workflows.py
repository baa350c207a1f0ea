"""Stories about workflows: ended and waiting ones, a long one, a crowd, a fan-out, and a line behind a limit."""

from calliope.domain import WorkflowRun, Workflows
from tests.growth.bench import quiet
from tests.growth.parts import Added, fill


async def add_one(number: int) -> int:
    return number + 1


async def counting(run: WorkflowRun, steps: int, waits: bool) -> int:
    number = 0
    while number < steps:
        number = await run.step(add_one, number)
        run.report(Added(number))
    if waits:
        await run.receive(Added)
    return number


async def fanning_out(run: WorkflowRun, count: int, limit: int | None) -> None:
    children = [run.child(counting, 0, False, id=f"{run.id} {number}") for number in range(count)]
    await run.gather(*children, limit=limit)


async def worker_in(bench, **options):
    functions = {"counting": counting, "fanning out": fanning_out}
    workflows = Workflows(await bench.enter(bench.journal()), "counting", functions, **options)
    await bench.enter(workflows.running())
    return workflows


async def stored_workflows(waits, bench, size):
    async def run_for_a_client(workflows):
        """Only a worker that has caught up runs a workflow that it has not started itself."""
        await Workflows(workflows._journal, "counting").execute("of a client", "counting", 1, False)

    workflows = await worker_in(bench)
    start = workflows.start if waits else workflows.execute
    await fill(lambda number: start(f"stored {number}", counting, 0, waits), size)
    await quiet()
    workflows = await bench.restarted(lambda: worker_in(bench), run_for_a_client)
    await bench.each("execute", lambda number: workflows.execute(f"new {number}", counting, 3, False))
    await bench.each("status", lambda _: workflows.status("stored 0"))
    await bench.each("all(prefix)", lambda _: workflows.all(prefix="of a").run_collect())
    await bench.idle()


async def long_workflow(bench, size):
    workflows = await worker_in(bench)
    with bench.counting("step", size):
        await workflows.execute("long", counting, size, False)
    await bench.each("result", lambda _: workflows.result("long"))
    await bench.each("progress", lambda _: workflows.progress("long", Added))
    with bench.counting("reports", size):
        await workflows.reports("long", Added).run_collect()
    await bench.each("all", lambda _: workflows.all().run_collect())


async def wide_workflow(bench, size):
    workflows = await worker_in(bench)
    for name, limit in (("child", None), ("child with a limit", 10)):
        with bench.counting(name, size):
            await workflows.execute(name, fanning_out, size, limit)
    with bench.counting("all(parent)", size):
        await workflows.all(parent="child").run_collect()


async def workflow_line(bench, size):
    workflows = await worker_in(bench, limits={"counting": 5})
    await bench.crowd("execute", lambda number: workflows.execute(str(number), counting, 1, False), size)


async def workflow_crowd(bench, size):
    workflows = await worker_in(bench)
    await bench.crowd("start", lambda number: workflows.start(str(number), counting, 1, True), size)
    await quiet()

    async def finish(number):
        await workflows.signal(str(number), Added(1))
        await workflows.result(str(number))

    await bench.crowd("signal and result", finish, size)
