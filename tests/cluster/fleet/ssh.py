#!/usr/bin/python3 -IS
"""Stands in for ssh on the laptop, so that a test can stop a command at an exact step.

If input matches the regular expression in ~/hold, that file becomes ~/held, and the input waits until it is gone.
"""

import os
import re
import sys
import time

HOLD = os.path.expanduser("~/hold")
HELD = os.path.expanduser("~/held")


def wait_if_held(chunk: bytes) -> None:
    try:
        with open(HOLD, "rb") as pattern:
            if not re.search(pattern.read(), chunk, re.MULTILINE):
                return
        os.rename(HOLD, HELD)
    except FileNotFoundError:
        return

    while os.path.exists(HELD):
        time.sleep(0.05)


def forward_input(target: int) -> None:
    # The client must see the end of the output when ssh exits.
    os.close(1)
    os.close(2)

    with open(target, "wb") as output:
        while chunk := os.read(0, 1 << 16):
            wait_if_held(chunk)
            output.write(chunk)
            output.flush()


reader, writer = os.pipe()
if os.fork() == 0:
    os.close(reader)
    forward_input(writer)
else:
    os.dup2(reader, 0)
    os.execv("/usr/bin/ssh", ["ssh", *sys.argv[1:]])
