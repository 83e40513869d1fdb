#!/usr/bin/env python3
"""Copies the tar archive of a data root from standard input to standard output, with zeros in place of programs.

The repository must not contain other projects' binaries. All other bytes stay as the release wrote them.
"""

import io
import sys
import tarfile

ELF_MAGIC = b"\x7fELF"


def has_program(name: str, content: bytes) -> bool:
    return content.startswith(ELF_MAGIC) or ("/blobs/" in name and ELF_MAGIC in content)


def main() -> None:
    with (
        tarfile.open(fileobj=sys.stdin.buffer, mode="r|") as source,
        tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as copy,
    ):
        for member in source:
            file = source.extractfile(member) if member.isfile() else None
            content = file.read() if file else b""
            if has_program(member.name, content):
                content = bytes(len(content))

            copy.addfile(member, io.BytesIO(content))


if __name__ == "__main__":
    main()
