"""Logs in to the session `dev` with each of the given keys, and prints the user's name."""

import sys

import paramiko  # type: ignore

for key in sys.argv[1:]:
    with paramiko.SSHClient() as client:
        client.load_host_keys("known")
        proxy = paramiko.ProxyCommand("hoist session proxy dev")
        client.connect("dev.hoist", sock=proxy, key_filename=key, look_for_keys=False, banner_timeout=120)
        assert key in client.open_sftp().listdir()
        print(client.exec_command("id -un")[1].read().decode(), end="")
