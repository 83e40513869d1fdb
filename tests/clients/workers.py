# Starts a Dask worker on each of two nodes, and adds up numbers of which each worker has half.
import socket

from dask_jobqueue import SLURMCluster
from distributed import Client

if __name__ == "__main__":
    options = dict(cores=1, memory="600MB", walltime="00:05:00", interface="eth0", job_extra_directives=["--gpus=2"])
    with SLURMCluster(scheduler_options={"dashboard_address": None}, **options) as cluster, Client(cluster) as client:
        cluster.scale(jobs=2)
        client.wait_for_workers(2, timeout=180)
        hosts = client.run(socket.gethostname)
        halves = [client.submit(sum, range(start, 1000, 2), workers=[worker]) for start, worker in enumerate(hosts)]
        print(sorted(hosts.values()), client.submit(sum, halves).result(timeout=60))
