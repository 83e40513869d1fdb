"""JupyterHub with one job in Hoist's queue for each user's notebooks.

Needs jupyterhub, jupyterlab, batchspawner and configurable-http-proxy where the nodes have them too, Slurm's command names,
and a partition with node_files. Run as root on a machine of the cluster: jupyterhub -f jupyterhub_config.py
"""

import socket

import batchspawner  # noqa: F401  It adds the route at which a notebook server reports its port.
from traitlets.config import Config

c: Config = get_config()  # type: ignore[name-defined]  # noqa: F821

c.JupyterHub.spawner_class = "batchspawner.SlurmSpawner"
c.Authenticator.allow_all = True

# Notebook servers call the hub by this machine's name, and the hub calls them by the name that squeue shows. A script on
# one node has that node's network, so no port has to be forwarded.
c.JupyterHub.hub_ip = "0.0.0.0"
c.JupyterHub.hub_connect_ip = socket.gethostname()

c.SlurmSpawner.exec_prefix = "runuser --preserve-environment -u {username} --"
# sbatch and the job get only these variables of the hub's. PATH has to lead to Hoist's sbatch and to batchspawner.
c.SlurmSpawner.env_keep = ["PATH", "LANG", "HOIST_HOST"]
c.SlurmSpawner.req_gres = "gpu:1"
c.SlurmSpawner.req_runtime = "1:00:00"
# The job may have to wait for a GPU.
c.SlurmSpawner.start_timeout = 3600
c.SlurmSpawner.http_timeout = 120
