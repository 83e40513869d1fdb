"""Submits a training with submitit and prints the job's id, or prints the result and the log of the job in the argument.

The training stops halfway until it is preempted, and only ends if it continues from its checkpoint.
"""

import sys
import time
from pathlib import Path

import submitit


class Training:
    def __init__(self):
        self.epochs = 0

    def __call__(self):
        print(f"training from epoch {self.epochs}", flush=True)
        self.epochs += 5
        Path("halfway").touch()
        while self.epochs < 10:
            time.sleep(0.1)
        return self.epochs

    def checkpoint(self):
        return submitit.helpers.DelayedSubmission(self)


if len(sys.argv) == 1:
    executor = submitit.SlurmExecutor(folder="runs")
    executor.update_parameters(time=30, gres="gpu:2", nodelist="m1")
    print(executor.submit(Training()).job_id)
else:
    job = submitit.SlurmJob(folder="runs", job_id=sys.argv[1])
    print(job.result(), [line for line in job.stdout().splitlines() if line.startswith("training")])
