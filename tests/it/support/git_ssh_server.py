"""An SSH server that runs `git upload-pack` for one key. Prints its port, and ends with its input.

Arguments: a directory with `host`, `client.pub` and the repositories; the highest protocol version.
"""

import asyncio
import os
import shlex
import sys

import asyncssh


async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)


async def upload_pack(session):
    program, path = shlex.split(session.command)
    assert program == "git-upload-pack"
    protocol = session.env.get("GIT_PROTOCOL", "") if sys.argv[2] == "2" else ""
    git = await asyncio.create_subprocess_exec(
        "git",
        "upload-pack",
        os.path.basename(path),
        env={"PATH": os.environ["PATH"], "GIT_PROTOCOL": protocol},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    requests = asyncio.create_task(copy(session.stdin, git.stdin))
    await asyncio.gather(copy(git.stdout, session.stdout), copy(git.stderr, session.stderr))
    requests.cancel()
    session.exit(await git.wait())


async def main():
    os.chdir(sys.argv[1])
    server = await asyncssh.listen(
        "127.0.0.1",
        0,
        server_host_keys=["host"],
        authorized_client_keys="client.pub",
        process_factory=upload_pack,
        encoding=None,
    )
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.read)


asyncio.run(main())
