"""Runs a command in a terminal, and answers its questions for a user's name and password."""

import os
import pty
import re
import sys

ANSWERS = {rb"(?i)username[^:\n]*: ?$": b"ann\n", rb"(?i)password[^:\n]*: ?$": b"ann-secret\n"}
line = b""


def read(terminal: int) -> bytes:
    global line
    output = os.read(terminal, 4096)
    line = (line + output).rpartition(b"\n")[2]
    for question, answer in ANSWERS.items():
        if re.search(question, line):
            os.write(terminal, answer)
            line = b""
    return output


sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:], read)))
