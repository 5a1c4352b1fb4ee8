"""An application of compat/app across a cut: no restart, no new session and no lost record."""

import apps
from hosts import Deployment
from inspector import Inspector
from move_commands import perform, start
from waiting import wait_for

# Each load regularly creates a topic or collection, which needs the coordination service and adds a child here.
CREATED = {"kafka": "/kafka/brokers/topics", "solr": "/collections"}


def application(name: str, deployment: Deployment) -> str:
    module = apps.load(name)
    module.prepare()
    start(deployment)
    cluster = module.Cluster(deployment.directory, deployment.address)
    deployment.stack.callback(cluster.stop)
    cluster.start()

    def sessions_after_progress(creations: int) -> dict[str, int]:
        with Inspector(deployment.hosts[0].port) as inspector:
            enough = len(inspector.children(CREATED[name])) + creations
            wait_for(f"new children of {CREATED[name]}", lambda: len(inspector.children(CREATED[name])) >= enough)
            return {member: inspector.owner(path) for member, path in cluster.paths().items()}

    before = sessions_after_progress(1)
    assert all(before.values()), f"members without a session: {before}"
    perform(deployment, "cut")
    # The second creation shows that the first is complete.
    after = sessions_after_progress(2)
    assert after == before, f"the sessions changed from {before} to {after}"
    problems, figures = cluster.finish()
    assert not problems, "; ".join(problems)
    return ", ".join(f"{what}: {value}" for what, value in figures.items())
