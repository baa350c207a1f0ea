"""The first act: three processes start and find each other."""

from examples.demo.remote_replica import ReplicaGoneError
from examples.demo.stage import Stage


async def find_one_another(stage: Stage) -> None:
    """Start all replicas. Give them each other's addresses, unless multicast is asked for and works."""
    cluster, display = stage.cluster, stage.display
    place = stage.store.place
    display.act(f"Three replicas start, each as a process with its own {place}, and look for each other")
    if cluster.discovers:
        try:
            await cluster.discover()
        except (ReplicaGoneError, TimeoutError) as error:
            display.say(f"no multicast on 127.0.0.1 ({error}); they get each other's addresses instead")
            cluster.discovers = False
    if not cluster.discovers:
        await cluster.connect()
    for replica in cluster:
        display.say(f"{replica.replica_id} is process {replica.process_id} and listens at {replica.address}")
    how = "by multicast on 127.0.0.1" if cluster.discovers else "by their addresses"
    display.check(f"all three are connected with each other {how}", holds=cluster.is_whole())
