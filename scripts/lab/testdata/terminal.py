"""Runs a command on a terminal, answers its questions, and prints what it wrote.

Usage: terminal.py PROGRAM [ARGUMENT...]
"""

import fcntl
import os
import pty
import re
import struct
import sys
import termios
import time

ROWS, COLUMNS = 50, 120

# The prompts that the output can end with.
QUESTION = re.compile(rb"\[y/N\] \Z")
SECRET = re.compile(rb"(Value of \S+|Repeat the value|[Pp]assphrase( for [^:\n]+)?): \Z")
SHELL = re.compile(rb"root@\w+:~# \Z")


def read(terminal: int) -> bytes:
    try:
        return os.read(terminal, 65536)
    except OSError:  # Linux reports the end of a terminal's output as an error
        return b""


def echoes(terminal: int) -> bool:
    local_modes: int = termios.tcgetattr(terminal)[3]
    return bool(local_modes & termios.ECHO)


def answer(terminal: int, screen: bytes) -> None:
    if QUESTION.search(screen):
        os.write(terminal, b"y\n")
    elif SHELL.search(screen):
        os.write(terminal, b"exit\n")
    elif SECRET.search(screen):
        while echoes(terminal):  # a program prints the prompt before it hides the input
            time.sleep(0.01)
        os.write(terminal, b"only an example\n")


def main() -> int:
    pid, terminal = pty.fork()
    if pid == 0:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        os.execvpe(sys.argv[1], sys.argv[1:], os.environ | {"TERM": "xterm", "NO_COLOR": "1", "PAGER": "cat"})

    written = b""
    while data := read(terminal):
        written += data
        answer(terminal, written[-200:])

    sys.stdout.buffer.write(written)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


sys.exit(main())
