"""Runs a command on a terminal, answers yes to its questions, and prints what it wrote.

Usage: terminal.py PROGRAM [ARGUMENT...]
"""

import fcntl
import os
import pty
import struct
import sys
import termios

ROWS, COLUMNS = 50, 120
QUESTION = b"[y/N] "


def read(terminal: int) -> bytes:
    try:
        return os.read(terminal, 65536)
    except OSError:  # Linux reports the end of a terminal's output as an error
        return b""


def main() -> int:
    pid, terminal = pty.fork()
    if pid == 0:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        os.execvpe(sys.argv[1], sys.argv[1:], os.environ | {"TERM": "xterm", "NO_COLOR": "1", "PAGER": "cat"})

    written = b""
    while data := read(terminal):
        written += data
        if written.endswith(QUESTION):
            os.write(terminal, b"y\n")

    sys.stdout.buffer.write(written)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


sys.exit(main())
