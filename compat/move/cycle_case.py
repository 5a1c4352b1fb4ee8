"""A complete migration with one rollback."""

from hosts import Deployment
from move_commands import perform, start
from workload import Workload
from zookeeper_files import Files


def cycle(deployment: Deployment) -> str:
    start(deployment)
    workload = Workload(deployment)
    before = [Files(host) for host in deployment.hosts]
    workload.survive("check")

    perform(deployment, "cut")
    sealed = [Files(host) for host in deployment.hosts]
    workload.verify("cut")
    for files in before:
        files.expect_only_appends()
    for files in sealed:
        files.expect_unchanged()

    # ZooKeeper must also accept a session that Ostler has opened.
    workload.add("c")
    workload.survive("back")
    for files in sealed:
        files.expect_kept()

    workload.survive("cut", "finish")
    return workload.summary()
